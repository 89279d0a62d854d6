//! Reads data points and writes their series.
//!
//! ```text
//! all         { start_time_unix_nano = 2, time_unix_nano = 3 }
//! number      { as_double = 4, exemplars = 5, as_int = 6, attributes = 7, flags = 8 }
//! histogram   { count = 4, sum = 5, bucket_counts = 6, explicit_bounds = 7, exemplars = 8, attributes = 9, flags = 10 }
//! exponential { attributes = 1, count = 4, sum = 5, scale = 6, zero_count = 7, positive = 8, negative = 9, flags = 10,
//!               exemplars = 11, zero_threshold = 14 }
//! summary     { count = 4, sum = 5, quantile_values { quantile = 1, value = 2 } = 6, attributes = 7, flags = 8 }
//! Buckets     { offset = 1, bucket_counts = 2 }
//! Exemplar    { time_unix_nano = 2, as_double = 3, span_id = 4, trace_id = 5, as_int = 6, filtered_attributes = 7 }
//! ```

use super::attributes::{self, Labeler};
use super::{Fault, Options, fields};
use crate::builder::{Builder, LabelSet};
use crate::limits::Budget;
use crate::remote_write::wire::{Cursor, Malformed, fixed64, len, varint};
use crate::{Limits, Refusal, exemplars};
use model::batch::HistogramRow;
use model::histogram::{CUSTOM_BUCKETS_SCHEMA, Counts, EXPONENTIAL_SCHEMAS, Invalid, ResetHint, Span};
use model::{Exemplar, Histogram, Labels, value};

/// Wire types, for patterns that match a field's number and type separately.
const VARINT: u32 = varint(0);
const FIXED: u32 = fixed64(0);
const LEN: u32 = len(0);

/// The flag of a point that marks the end of its series.
const NO_RECORDED_VALUE: u64 = 1;

/// The zero threshold of points that have none, as in Prometheus.
const ZERO_THRESHOLD: f64 = 1e-128;

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Gauge,
    Sum,
    Histogram,
    Exponential,
    Summary,
}

impl Kind {
    /// Returns the key of the attributes in a point.
    pub fn attributes_key(self) -> u32 {
        match self {
            Kind::Gauge | Kind::Sum | Kind::Summary => len(7),
            Kind::Histogram => len(9),
            Kind::Exponential => len(1),
        }
    }

    /// Returns the label that distinguishes the series of one point.
    pub fn varying_label(self) -> &'static str {
        match self {
            Kind::Histogram => "le",
            Kind::Summary => "quantile",
            _ => "",
        }
    }
}

/// The fields of a point of any kind. It is reused, to keep its allocations.
#[derive(Default)]
pub(super) struct Point {
    /// Timestamp in milliseconds.
    pub time: i64,
    /// Start timestamp in milliseconds, or 0 if unset.
    pub start: i64,
    pub is_stale: bool,
    /// The value of a number, or else the sum.
    value: Option<f64>,
    count: u64,
    /// The explicit bounds of a histogram, or the quantiles of a summary.
    bounds: Vec<f64>,
    /// The values of the quantiles.
    quantile_values: Vec<f64>,
    /// The buckets between explicit bounds, or the exponential buckets above zero.
    positive: Buckets,
    negative: Buckets,
    scale: i32,
    zero_count: u64,
    zero_threshold: f64,
    /// The key of the exemplars, if there are any.
    exemplars: Option<u32>,
}

#[derive(Default)]
struct Buckets {
    offset: i32,
    counts: Vec<u64>,
}

fn millis(nanoseconds: u64) -> i64 {
    (nanoseconds / 1_000_000) as i64
}

/// Reads a repeated number field, packed or not, into a reused vector whose growth is charged to `budget`.
fn repeated<'a, T>(
    message: &mut Cursor<'a>,
    key: u32,
    into: &mut Vec<T>,
    budget: &mut Budget,
    read: impl Fn(&mut Cursor<'a>) -> Result<T, Malformed>,
) -> Result<(), Refusal> {
    if key & 7 != LEN {
        return push(into, read(message)?, budget);
    }
    let mut packed = message.message()?;
    while !packed.is_done() {
        push(into, read(&mut packed)?, budget)?;
    }
    Ok(())
}

#[inline]
fn push<T>(into: &mut Vec<T>, item: T, budget: &mut Budget) -> Result<(), Refusal> {
    if into.len() == into.capacity() {
        budget.take(size_of_val(into.as_slice()))?;
    }
    into.push(item);
    Ok(())
}

impl Point {
    /// Replaces the content of `self`, and that of `labels` with the point's attributes.
    pub fn read<'a>(
        &mut self,
        mut message: Cursor<'a>,
        kind: Kind,
        labels: &mut Labeler<'a>,
        budget: &mut Budget,
    ) -> Result<(), Fault> {
        use Kind::{Exponential, Gauge, Histogram, Sum, Summary};
        self.clear();
        labels.set.clear();
        while !message.is_done() {
            let key = message.key()?;
            match (kind, key >> 3, key & 7) {
                (_, 2, FIXED) => self.start = millis(message.fixed64()?),
                (_, 3, FIXED) => self.time = millis(message.fixed64()?),
                (Gauge | Sum | Summary, 7, LEN) | (Histogram, 9, LEN) | (Exponential, 1, LEN) => {
                    labels.add(attributes::read(message.message()?)?)?;
                }
                (Gauge | Sum | Summary, 8, VARINT) | (Histogram | Exponential, 10, VARINT) => {
                    self.is_stale = message.varint()? & NO_RECORDED_VALUE != 0;
                }
                (Sum, 5, LEN) | (Histogram, 8, LEN) | (Exponential, 11, LEN) => {
                    self.exemplars = Some(key);
                    message.skip_len()?;
                }
                (Gauge | Sum, 4, FIXED) | (Histogram | Exponential | Summary, 5, FIXED) => {
                    self.value = Some(message.double()?);
                }
                (Gauge | Sum, 6, FIXED) => self.value = Some(message.fixed64()? as i64 as f64),
                (Histogram | Exponential | Summary, 4, FIXED) => self.count = message.fixed64()?,
                (Histogram, 6, FIXED | LEN) => {
                    repeated(&mut message, key, &mut self.positive.counts, budget, Cursor::fixed64)?;
                }
                (Histogram, 7, FIXED | LEN) => {
                    repeated(&mut message, key, &mut self.bounds, budget, Cursor::double)?;
                }
                (Exponential, 6, VARINT) => self.scale = message.sint32()?,
                (Exponential, 7, FIXED) => self.zero_count = message.fixed64()?,
                (Exponential, 8, LEN) => self.positive.read(message.message()?, budget)?,
                (Exponential, 9, LEN) => self.negative.read(message.message()?, budget)?,
                (Exponential, 14, FIXED) => self.zero_threshold = message.double()?,
                (Summary, 6, LEN) => self.read_quantile(message.message()?, budget)?,
                _ => message.unknown(key, 0b1100)?,
            }
        }
        if self.start >= self.time {
            self.start = 0;
        }
        match self.value {
            _ if self.time == 0 => Err(Fault::NoTime),
            None if matches!(kind, Gauge | Sum) && !self.is_stale => Err(Fault::NoValue),
            _ => Ok(()),
        }
    }

    fn or_stale(&self, value: f64) -> f64 {
        if self.is_stale { value::stale() } else { value }
    }

    fn clear(&mut self) {
        (self.time, self.start, self.is_stale, self.value, self.exemplars) = (0, 0, false, None, None);
        (self.count, self.scale, self.zero_count, self.zero_threshold) = (0, 0, 0, 0.0);
        self.bounds.clear();
        self.quantile_values.clear();
        for buckets in [&mut self.positive, &mut self.negative] {
            buckets.offset = 0;
            buckets.counts.clear();
        }
    }

    fn read_quantile(&mut self, mut message: Cursor, budget: &mut Budget) -> Result<(), Refusal> {
        let (mut quantile, mut value) = (0.0, 0.0);
        while !message.is_done() {
            let key = message.key()?;
            match (key >> 3, key & 7) {
                (1, FIXED) => quantile = message.double()?,
                (2, FIXED) => value = message.double()?,
                _ => message.unknown(key, 0b110)?,
            }
        }
        push(&mut self.bounds, quantile, budget)?;
        push(&mut self.quantile_values, value, budget)
    }
}

impl Buckets {
    fn read(&mut self, mut message: Cursor, budget: &mut Budget) -> Result<(), Refusal> {
        while !message.is_done() {
            let key = message.key()?;
            match (key >> 3, key & 7) {
                (1, VARINT) => self.offset = message.sint32()?,
                (2, VARINT | LEN) => repeated(&mut message, key, &mut self.counts, budget, Cursor::varint)?,
                _ => message.unknown(key, 0b110)?,
            }
        }
        Ok(())
    }

    /// Converts to native buckets, whose indexes are higher by `shift`. Gaps of more than two buckets are left out.
    fn sparse(&self, shift: i64) -> Result<(Vec<Span>, Vec<i64>), Fault> {
        let (mut spans, mut counts, mut next) = (Vec::<Span>::new(), Vec::new(), 0);
        for (index, &count) in (i64::from(self.offset) + shift..).zip(&self.counts) {
            if count == 0 {
                continue;
            }
            if i32::try_from(index + 1).is_err() {
                return Err(Fault::BucketIndex);
            }
            let gap = index - next;
            match spans.last_mut() {
                Some(span) if gap <= 2 => {
                    span.length += gap as u32 + 1;
                    counts.resize(counts.len() + gap as usize, 0);
                }
                _ => spans.push(Span { offset: gap as i32, length: 1 }),
            }
            counts.push(count as i64);
            next = index + 1;
        }
        Ok((spans, counts))
    }
}

/// Writes the series of the current metric's points.
pub(super) struct Writer<'a> {
    /// The translated name of the metric.
    pub name: Vec<u8>,
    /// Whether the points are deltas that are stored unchanged.
    pub is_kept_delta: bool,
    /// Number of exemplars seen.
    pub exemplars: u64,
    options: &'a Options<'a>,
    limits: &'a Limits,
    /// The bits and text of the latest bounds. Consecutive points nearly always have the same ones.
    bounds: Vec<(u64, String)>,
    /// The name with a suffix.
    suffixed: Vec<u8>,
}

impl<'a> Writer<'a> {
    pub fn new(options: &'a Options<'a>, limits: &'a Limits) -> Writer<'a> {
        let (name, bounds, suffixed) = Default::default();
        Writer { name, is_kept_delta: false, exemplars: 0, options, limits, bounds, suffixed }
    }

    fn is_native(&self, kind: Kind) -> bool {
        kind == Kind::Exponential || kind == Kind::Histogram && self.options.convert_histograms_to_nhcb
    }

    /// Returns the point as a valid native histogram, if it is stored as one.
    pub fn native(&self, point: &Point, kind: Kind) -> Result<Option<Histogram>, Fault> {
        if !self.is_native(kind) || point.is_stale {
            return Ok(None);
        }
        let is_exponential = kind == Kind::Exponential;
        let (positive_spans, positive) = match &point.positive {
            buckets if is_exponential => buckets.sparse(1)?,
            buckets if buckets.counts.is_empty() && point.bounds.is_empty() => {
                Buckets { offset: 0, counts: vec![point.count] }.sparse(0)?
            }
            buckets => buckets.sparse(0)?,
        };
        let (negative_spans, negative) = point.negative.sparse(1)?;
        let (schema, zero_threshold) = match point.zero_threshold {
            _ if !is_exponential => (CUSTOM_BUCKETS_SCHEMA, 0.0),
            _ if point.scale < *EXPONENTIAL_SCHEMAS.start() => {
                return Err(Invalid::InvalidSchema(point.scale).into());
            }
            threshold if threshold > 0.0 => (point.scale, threshold),
            _ => (point.scale, ZERO_THRESHOLD),
        };
        let mut histogram = Histogram {
            reset_hint: if self.is_kept_delta { ResetHint::Gauge } else { ResetHint::Unknown },
            schema,
            zero_threshold,
            sum: point.value.unwrap_or(0.0),
            counts: Counts::Integer { count: point.count, zero: point.zero_count, positive, negative },
            positive_spans,
            negative_spans,
            custom_values: point.bounds.clone(),
        };
        histogram.validate()?;
        histogram.reduce_resolution(*EXPONENTIAL_SCHEMAS.end());
        Ok(Some(histogram))
    }

    /// Adds the series and exemplars of a point. `native` is the result of [`Writer::native`].
    pub fn write(
        &mut self,
        point: &Point,
        native: Option<Histogram>,
        message: Cursor,
        kind: Kind,
        labels: &LabelSet,
        builder: &mut Builder,
    ) -> Result<(), Refusal> {
        let mut bounds: &[f64] = &[];
        if let Some(histogram) = native {
            builder.series(&self.name, labels, None)?;
            builder.histogram(HistogramRow { timestamp: point.time, start: point.start, histogram })?;
        } else if matches!(kind, Kind::Gauge | Kind::Sum) || self.is_native(kind) {
            builder.series(&self.name, labels, None)?;
            builder.float(point.time, point.start, point.or_stale(point.value.unwrap_or(0.0)))?;
        } else {
            self.classic(point, kind, labels, builder)?;
            bounds = point.bounds.get(..point.positive.counts.len()).unwrap_or(&point.bounds);
        }
        for exemplar in point.exemplars.into_iter().flat_map(|key| fields(message, key)) {
            self.exemplars += 1;
            let Some(exemplar) = read_exemplar(exemplar?, point.time, self.limits)? else { continue };
            // The buckets are the last series of the batch.
            let buckets_above = bounds.len() - bounds.partition_point(|bound| *bound < exemplar.value);
            let Builder { batch, budget, .. } = &mut *builder;
            let Some(series) = batch.series.iter().nth_back(buckets_above) else { continue };
            let labels = batch.bytes.get(series.labels_at as usize..).unwrap_or_default();
            let labels = labels.get(..series.labels_len as usize).unwrap_or_default();
            budget.take(size_of::<Exemplar>() + labels.len() + exemplar.labels.as_bytes().len())?;
            let index = batch.exemplars.len();
            batch.exemplars.push(exemplar);
            exemplars::set_series(&mut batch.exemplars, index, labels, self.limits);
        }
        Ok(())
    }

    /// Adds the series of a summary or of a histogram with explicit bounds.
    fn classic(
        &mut self,
        point: &Point,
        kind: Kind,
        labels: &LabelSet,
        builder: &mut Builder,
    ) -> Result<(), Refusal> {
        let Writer { name, suffixed, bounds: texts, .. } = self;
        let mut add = |suffix: &str, bound: Option<&str>, start: i64, value: f64| {
            suffixed.clone_from(name);
            suffixed.extend_from_slice(suffix.as_bytes());
            builder.series(suffixed, labels, bound)?;
            builder.float(point.time, start, point.or_stale(value))
        };
        if let Some(sum) = point.value.or((kind == Kind::Summary).then_some(0.0)) {
            add("_sum", None, point.start, sum)?;
        }
        add("_count", None, point.start, point.count as f64)?;
        if kind == Kind::Summary {
            for (index, (quantile, value)) in point.bounds.iter().zip(&point.quantile_values).enumerate() {
                add("", bound_text(texts, index, *quantile), 0, *value)?;
            }
            return Ok(());
        }
        let mut total = 0u64;
        for (index, (bound, count)) in point.bounds.iter().zip(&point.positive.counts).enumerate() {
            total = total.saturating_add(*count);
            add("_bucket", bound_text(texts, index, *bound), point.start, total as f64)?;
        }
        add("_bucket", Some("+Inf"), point.start, point.count as f64)
    }
}

/// Returns `bound` as its shortest decimal without an exponent, and caches the text at `index`.
fn bound_text(cache: &mut Vec<(u64, String)>, index: usize, bound: f64) -> Option<&str> {
    if cache.get(index).is_none_or(|(bits, _)| *bits != bound.to_bits()) {
        let text = match bound {
            f64::INFINITY => "+Inf".to_owned(),
            f64::NEG_INFINITY => "-Inf".to_owned(),
            _ => bound.to_string(),
        };
        cache.truncate(index);
        cache.push((bound.to_bits(), text));
    }
    cache.get(index).map(|(_, text)| text.as_str())
}

/// Reads an exemplar, leaving its series unset. Its attributes are dropped if they make the labels too long.
fn read_exemplar(mut message: Cursor, point_time: i64, limits: &Limits) -> Result<Option<Exemplar>, Refusal> {
    let (mut timestamp, mut value, mut trace, mut span) = (0, None, &[][..], &[][..]);
    let (mut attributes, mut scratch) = (Vec::new(), Vec::new());
    while !message.is_done() {
        let key = message.key()?;
        match (key >> 3, key & 7) {
            (2, FIXED) => timestamp = millis(message.fixed64()?),
            (3, FIXED) => value = Some(message.double()?),
            (4, LEN) => span = message.bytes()?,
            (5, LEN) => trace = message.bytes()?,
            (6, FIXED) => value = Some(message.fixed64()? as i64 as f64),
            // One attribute more than can fit is enough to drop them.
            (7, LEN) if attributes.len() > exemplars::CHARACTERS_MAX => message.skip_len()?,
            (7, LEN) => {
                let (name, value) = attributes::read(message.message()?)?;
                attributes.push((name, value.text(&mut scratch, limits)?.to_vec()));
            }
            _ => message.unknown(key, 0b1111_1100)?,
        }
    }
    let is_set = |id: &[u8]| id.len() <= 16 && id.iter().any(|byte| *byte != 0);
    let hex = |id: &[u8]| id.iter().map(|byte| format!("{byte:02x}")).collect::<String>().into_bytes();
    let ids = [(&b"trace_id"[..], trace), (b"span_id", span)].into_iter().filter(|(_, id)| is_set(id));
    let ids: Vec<_> = ids.map(|(name, id)| (name, hex(id))).collect();
    let labels = |more: &[(&[u8], Vec<u8>)]| {
        let pairs = ids.iter().map(|(name, id)| (*name, id.as_slice()));
        exemplars::labels(pairs.chain(more.iter().map(|(name, value)| (*name, value.as_slice()))))
    };
    let timestamp = if timestamp == 0 { point_time } else { timestamp };
    let labels = labels(&attributes).or_else(|| labels(&[]));
    Ok(value.zip(labels).map(|(value, labels)| Exemplar {
        series: Labels::default(),
        timestamp,
        value,
        labels,
    }))
}
