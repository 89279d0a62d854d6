//! Walks the resources, scopes and metrics of a request.
//!
//! ```text
//! Request              { resource_metrics = 1 }
//! ResourceMetrics      { Resource { attributes = 1 } = 1, scope_metrics = 2 }
//! ScopeMetrics         { Scope { name = 1, version = 2, attributes = 3 } = 1, metrics = 2, schema_url = 3 }
//! Metric               { name = 1, description = 2, unit = 3,
//!                        gauge = 5 | sum = 7 | histogram = 9 | exponential_histogram = 10 | summary = 11 }
//! Gauge, Sum and so on { data_points = 1, aggregation_temporality = 2, is_monotonic = 3 }
//! ```

use super::attributes::{self, Labeler, Value};
use super::deltas::Points;
use super::names::{self, Unit};
use super::point::{Kind, Point, Writer};
use super::{DeltaPolicy, Export, Fault, Options, field, fields};
use crate::builder::{Builder, Rank};
use crate::problems::{Problems, Reason};
use crate::remote_write::wire::{Cursor, Malformed, len, varint};
use crate::series::Quoted;
use crate::store::Decoded;
use crate::{Limits, Refusal, metadata};
use model::{Batch, MetricType, SeriesKey};
use std::collections::HashMap;

const RESOURCE_METRICS: u32 = len(1);
const RESOURCE: u32 = len(1);
const RESOURCE_ATTRIBUTES: u32 = len(1);
const SCOPE_METRICS: u32 = len(2);
const SCOPE: u32 = len(1);
const SCOPE_ATTRIBUTES: u32 = len(3);
const SCOPE_SCHEMA_URL: u32 = len(3);
const METRICS: u32 = len(2);
const NAME: u32 = len(1);
const VERSION: u32 = len(2);
const DESCRIPTION: u32 = len(2);
const UNIT: u32 = len(3);
const GAUGE: u32 = len(5);
const SUM: u32 = len(7);
const HISTOGRAM: u32 = len(9);
const EXPONENTIAL_HISTOGRAM: u32 = len(10);
const SUMMARY: u32 = len(11);
const DATA_POINTS: u32 = len(1);
const TEMPORALITY: u32 = varint(2);
const IS_MONOTONIC: u32 = varint(3);

const DELTA: u64 = 1;
const CUMULATIVE: u64 = 2;

/// The resource attributes that make up `job` and `instance`.
const IDENTIFYING: [&[u8]; 3] = [b"service.namespace", b"service.name", b"service.instance.id"];

const TARGET_INFO: &[u8] = b"target_info";

/// Interval between the samples of `target_info`: half of the lookback of queries.
const TARGET_INFO_INTERVAL_MS: i64 = 150_000;

/// Longest gap between two points that is filled with samples of `target_info`.
const TARGET_INFO_GAP_MS_MAX: i64 = 3_600_000;

/// Decodes a protobuf request into `batch`.
pub(super) fn decode(
    body: &[u8],
    options: &Options,
    batch: &mut Batch,
    key: SeriesKey,
    limits: &Limits,
) -> Result<(Decoded, Export), Refusal> {
    let mut deltas = Batch::default();
    let mut visitor = Visitor {
        options,
        limits,
        builder: Builder::new(batch, key, limits),
        deltas: Builder::new(&mut deltas, key, limits),
        writer: Writer::new(options, limits),
        labels: Labeler::new(options, limits),
        point: Point::default(),
        shared: Vec::new(),
        times: Vec::new(),
        described: hashbrown::HashSet::default(),
        problems: Problems::default(),
        points: 0,
        key,
        source: [0; 3],
        sources: HashMap::new(),
    };
    for resource in fields(Cursor::new(body), RESOURCE_METRICS) {
        visitor.resource(resource?)?;
    }
    let problems = std::mem::take(&mut visitor.problems);
    let (exemplars, points) = (visitor.writer.exemplars, visitor.points);
    let sources = std::mem::take(&mut visitor.sources);
    drop(visitor);
    Ok((Decoded { problems, exemplars }, Export { points, deltas: Points { batch: deltas, sources } }))
}

#[derive(Default)]
struct Metric<'a> {
    name: &'a [u8],
    description: &'a [u8],
    unit: &'a [u8],
    data: Option<(Kind, Cursor<'a>)>,
    points: u64,
    temporality: u64,
    is_monotonic: bool,
}

impl<'a> Metric<'a> {
    fn read(mut message: Cursor<'a>) -> Result<Metric<'a>, Malformed> {
        let mut metric = Metric::default();
        while !message.is_done() {
            match message.key()? {
                NAME => metric.name = message.bytes()?,
                DESCRIPTION => metric.description = message.bytes()?,
                UNIT => metric.unit = message.bytes()?,
                GAUGE => metric.data = Some((Kind::Gauge, message.message()?)),
                SUM => metric.data = Some((Kind::Sum, message.message()?)),
                HISTOGRAM => metric.data = Some((Kind::Histogram, message.message()?)),
                EXPONENTIAL_HISTOGRAM => metric.data = Some((Kind::Exponential, message.message()?)),
                SUMMARY => metric.data = Some((Kind::Summary, message.message()?)),
                key => message.unknown(key, 0b1110_1010_1110)?,
            }
        }
        let Some((kind, mut data)) = metric.data else { return Ok(metric) };
        while !data.is_done() {
            match data.key()? {
                DATA_POINTS => metric.points += data.skip_len().map(|()| 1)?,
                TEMPORALITY => metric.temporality = data.varint()?,
                IS_MONOTONIC => metric.is_monotonic = data.varint()? != 0,
                key => data.unknown(key, 0b10)?,
            }
        }
        if matches!(kind, Kind::Gauge | Kind::Summary) {
            metric.temporality = CUMULATIVE;
        }
        Ok(metric)
    }
}

struct Visitor<'a> {
    options: &'a Options<'a>,
    limits: &'a Limits,
    builder: Builder<'a>,
    deltas: Builder<'a>,
    writer: Writer<'a>,
    labels: Labeler<'a>,
    point: Point,
    /// The labels that the current resource and scope give to every point.
    shared: Vec<(Vec<u8>, Vec<u8>, Rank<'a>)>,
    /// The timestamps of the current resource's points.
    times: Vec<i64>,
    /// The names and units of the metrics whose metadata is in the batch.
    described: hashbrown::HashSet<(&'a [u8], &'a [u8]), foldhash::fast::RandomState>,
    problems: Problems,
    points: u64,
    key: SeriesKey,
    /// Hashes of the current resource, scope and metric, if deltas are summed.
    source: [u128; 3],
    sources: HashMap<(u32, u32), u64>,
}

impl<'a> Visitor<'a> {
    fn resource(&mut self, message: Cursor<'a>) -> Result<(), Refusal> {
        let resource = field(message, RESOURCE)?;
        self.source[0] = self.identify(resource, &[RESOURCE_ATTRIBUTES])?;
        self.shared.clear();
        self.times.clear();
        let (mut identity, mut has_others) = ([None; IDENTIFYING.len()], false);
        for attribute in fields(resource, RESOURCE_ATTRIBUTES) {
            let (name, value) = attributes::read(attribute?)?;
            match IDENTIFYING.iter().zip(&mut identity).find(|(known, _)| **known == name) {
                Some((_, found)) => *found = Some(value),
                None => has_others = true,
            }
            let promoted = self.options.promote_resource_attributes;
            if promoted.iter().any(|promoted| promoted == "*" || promoted.as_bytes() == name) {
                self.share(name, value, Rank::Fallback)?;
            }
        }
        let [namespace, service, instance] = identity;
        if let Some(service) = service {
            let (mut job, mut scratch) = (Vec::new(), Vec::new());
            if let Some(namespace) = namespace {
                job = [namespace.text(&mut scratch, self.limits)?, b"/"].concat();
            }
            job.extend_from_slice(service.text(&mut scratch, self.limits)?);
            self.share(b"job", Value::String(&job), Rank::Override)?;
        }
        self.share(b"instance", instance.unwrap_or(Value::Empty), Rank::Override)?;
        let of_resource = self.shared.len();
        for scope in fields(message, SCOPE_METRICS) {
            self.scope(scope?)?;
            self.shared.truncate(of_resource);
        }
        if has_others && !self.times.is_empty() {
            let outcome = self.target_info(resource);
            self.report(outcome, TARGET_INFO, 0)?;
        }
        Ok(())
    }

    /// Returns a hash of some fields that does not depend on their order.
    fn identify(&self, message: Cursor<'a>, keys: &[u32]) -> Result<u128, Malformed> {
        let mut all = keys
            .iter()
            .filter(|_| self.options.delta == DeltaPolicy::Sum)
            .flat_map(|key| fields(message, *key));
        all.try_fold(0u128, |sum, field| Ok(sum.wrapping_add(self.key.hash(field?.rest()).0)))
    }

    /// Adds a label to the following points. It is left out if its name is unusable or taken, or if there are
    /// already too many for any point.
    fn share(&mut self, name: &[u8], value: Value, rank: Rank<'a>) -> Result<(), Refusal> {
        let mut scratch = (Vec::new(), Vec::new());
        let value = value.text(&mut scratch.0, self.limits)?;
        if let Ok(name) = names::label(name, self.options, &mut scratch.1)
            && !value.is_empty()
            && self.shared.len() <= self.limits.labels_max
            && !self.shared.iter().any(|other| other.0 == name && other.2 == rank)
        {
            self.builder.budget.take(128 + name.len() + value.len())?;
            self.shared.push((name.to_vec(), value.to_vec(), rank));
        }
        Ok(())
    }

    fn scope(&mut self, message: Cursor<'a>) -> Result<(), Refusal> {
        let scope = field(message, SCOPE)?;
        self.source[1] = self.identify(scope, &[NAME, VERSION, SCOPE_ATTRIBUTES])?;
        if self.options.promote_scope_metadata && !field(scope, NAME)?.is_done() {
            for (name, value) in [
                ("otel_scope_name", field(scope, NAME)?),
                ("otel_scope_version", field(scope, VERSION)?),
                ("otel_scope_schema_url", field(message, SCOPE_SCHEMA_URL)?),
            ] {
                self.share(name.as_bytes(), Value::String(value.rest()), Rank::Override)?;
            }
            for attribute in fields(scope, SCOPE_ATTRIBUTES) {
                let (name, value) = attributes::read(attribute?)?;
                self.share(&[b"otel_scope_", name].concat(), value, Rank::Override)?;
            }
        }
        for metric in fields(message, METRICS) {
            let metric = metric?;
            self.source[2] = self.identify(metric, &[NAME, UNIT])?;
            let metric = Metric::read(metric)?;
            self.points += metric.points;
            if metric.data.is_none() {
                // The sender gets this as a warning. No point that could be counted is rejected.
                self.problems.cause.get_or_insert_with(|| {
                    let name = Quoted(metric.name.get(..200).unwrap_or(metric.name));
                    format!("metric {name} is ignored: put its points inside `gauge`, `sum`, `histogram`, `exponentialHistogram` or `summary`")
                });
            }
            if let Some((kind, data)) = metric.data.filter(|_| metric.points > 0) {
                let outcome = self.metric(&metric, kind, data);
                self.report(outcome, metric.name, metric.points)?;
            }
        }
        Ok(())
    }

    fn metric(&mut self, metric: &Metric<'a>, kind: Kind, data: Cursor<'a>) -> Result<(), Fault> {
        let policy = match (metric.temporality, self.options.delta) {
            (CUMULATIVE, _) => None,
            (DELTA, DeltaPolicy::Refuse) => return Err(Fault::Delta),
            (DELTA, policy) => Some(policy),
            _ => return Err(Fault::NoTemporality),
        };
        let (metric_type, suffix): (_, &[u8]) = match kind {
            Kind::Sum if metric.is_monotonic => (MetricType::Counter, b"total"),
            Kind::Gauge if metric.unit == b"1" => (MetricType::Gauge, b"ratio"),
            Kind::Gauge | Kind::Sum => (MetricType::Gauge, b""),
            Kind::Histogram | Kind::Exponential => (MetricType::Histogram, b""),
            Kind::Summary => (MetricType::Summary, b""),
        };
        self.limits.check_label(b"", metric.name)?;
        let unit = Unit::parse(metric.unit);
        names::metric(metric.name, &unit, suffix, self.options, &mut self.writer.name)?;
        self.writer.is_kept_delta = policy == Some(DeltaPolicy::Keep);
        if self.described.insert((metric.name, metric.unit)) {
            let Builder { batch, budget, .. } = &mut self.builder;
            let metric_type = if self.writer.is_kept_delta { MetricType::Unknown } else { metric_type };
            budget.take(64)?;
            let texts = [&self.writer.name, metric.description, &unit.text()];
            metadata::add(texts, metric_type, self.limits, budget, &mut batch.metadata)?;
        }
        let has_start = metric_type != MetricType::Gauge || policy.is_some();
        for point in fields(data, DATA_POINTS) {
            let outcome = self.point(point?, kind, has_start, policy == Some(DeltaPolicy::Sum));
            self.report(outcome, metric.name, 1)?;
        }
        Ok(())
    }

    fn point(
        &mut self,
        message: Cursor<'a>,
        kind: Kind,
        has_start: bool,
        is_summed: bool,
    ) -> Result<(), Fault> {
        self.point.read(message, kind, &mut self.labels, &mut self.builder.budget)?;
        if !has_start {
            self.point.start = 0;
        }
        let native = self.writer.native(&self.point, kind)?;
        self.limits.check_label_count(self.shared.len())?;
        for (name, value, rank) in &self.shared {
            self.limits
                .check_label(name, value)
                .map_err(|why| Fault::Attribute(Quoted(name).to_string(), why))?;
            self.labels.set.push(name, value, *rank);
        }
        self.labels.set.finish(kind.varying_label());
        let builder = if is_summed && !self.point.is_stale { &mut self.deltas } else { &mut self.builder };
        self.writer.write(&self.point, native, message, kind, &self.labels.set, builder)?;
        let attributes = if is_summed { self.identify(message, &[kind.attributes_key()])? } else { 0 };
        for one in self.deltas.batch.series.get(self.sources.len()..).unwrap_or_default() {
            let source =
                self.source.iter().fold(one.id.0 ^ attributes, |hash, part| hash.rotate_left(7) ^ part);
            self.sources.insert((one.floats_at, one.histograms_at), source as u64);
        }
        if self.times.last() != Some(&self.point.time) {
            self.builder.budget.take(size_of::<i64>())?;
            self.times.push(self.point.time);
        }
        Ok(())
    }

    /// Writes the series that carries the attributes of a resource, so that a query finds it at the time of each point.
    fn target_info(&mut self, resource: Cursor<'a>) -> Result<(), Fault> {
        self.labels.set.clear();
        for (name, value, rank) in self.shared.iter().filter(|(.., rank)| *rank == Rank::Override) {
            self.labels.set.push(name, value, *rank);
        }
        for attribute in fields(resource, RESOURCE_ATTRIBUTES) {
            let attribute = attributes::read(attribute?)?;
            if self.options.keep_identifying_resource_attributes || !IDENTIFYING.contains(&attribute.0) {
                self.labels.add(attribute)?;
            }
        }
        if !self.labels.set.contains("job") && !self.labels.set.contains("instance") {
            return Ok(());
        }
        self.labels.set.finish("");
        self.builder.series(TARGET_INFO, &self.labels.set, None)?;
        self.times.sort_unstable();
        let mut written = None;
        for (index, &time) in (1..).zip(&self.times) {
            let next = written.filter(|written| time - written <= TARGET_INFO_GAP_MS_MAX);
            let next = next.map_or(time, |written| written + TARGET_INFO_INTERVAL_MS);
            for at in (next..=time).step_by(TARGET_INFO_INTERVAL_MS as usize) {
                self.builder.float(*written.insert(at), 0, 1.0)?;
            }
            if index == self.times.len() && written != Some(time) {
                self.builder.float(time, 0, 1.0)?;
            }
        }
        if self.described.insert((TARGET_INFO, b"")) {
            let (Builder { batch, budget, .. }, texts) =
                (&mut self.builder, [TARGET_INFO, b"Target metadata", b""]);
            metadata::add(texts, MetricType::Gauge, self.limits, budget, &mut batch.metadata)?;
        }
        Ok(())
    }

    /// Records a fault that rejected this many `points`, or passes it on if it rejects the request.
    #[inline]
    fn report(&mut self, outcome: Result<(), Fault>, metric: &[u8], points: u64) -> Result<(), Refusal> {
        let (reason, fault) = match outcome {
            Ok(()) => return Ok(()),
            Err(Fault::Request(refusal)) => return Err(refusal),
            Err(fault @ (Fault::MetricName | Fault::AttributeName(_))) => (Reason::InvalidLabels, fault),
            Err(fault @ (Fault::NoTemporality | Fault::Delta)) => (Reason::Temporality, fault),
            Err(fault @ (Fault::NoTime | Fault::NoValue)) => (Reason::Malformed, fault),
            Err(fault @ (Fault::BucketIndex | Fault::Histogram(_))) => (Reason::InvalidHistogram, fault),
            Err(fault @ (Fault::Limit(_) | Fault::Attribute(..))) => (Reason::Limit, fault),
        };
        self.problems.add(reason, points, || format!("metric {}: {fault}", Quoted(metric)));
        Ok(())
    }
}
