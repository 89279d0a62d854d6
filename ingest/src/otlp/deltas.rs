//! Sums delta points to cumulative series, without state in any node's memory.
//!
//! Each series of deltas has helper series in the database, with the label `stream` as its id. A *source* is one of the
//! resources, scopes and attribute sets that map to the series.
//!
//! ```text
//! 1. write the points to             sarsen_delta_points{metric, stream, source}
//! 2. read the last hour of those, of sarsen_delta_points{metric, stream} and of sarsen_delta_totals{metric, stream}
//! 3. write the total at each point, from this request's first one on, to the totals and to the series itself
//! ```
//!
//! The first total of a run has a start timestamp, from which `increase` counts it.
//!
//! Step 3 also writes the sum of the sources to the points without a source, which are all that 0.1.0 C knows.
//!
//! A retry stores the same point again, so it is counted once. Steps 1 and 2 use majorities, so of two concurrent requests
//! at least one sees the other's points. A total that includes more points is greater, so the conflict rule keeps it. A
//! negative delta is the exception: it cannot lower totals that are already stored for later times.
//!
//! The totals are not read from the series itself, because other senders and pairs may write to that.

use crate::builder::Builder;
use crate::problems::{Problems, Reason};
use crate::series::{self, Text};
use crate::{Limits, Refusal};
use model::batch::HistogramRow;
use model::histogram::FloatHistogram;
use model::labels::METRIC_NAME;
use model::reserved::{self, METRIC, Reserved, STREAM};
use model::value::Value;
use model::{
    Account, Batch, Error, Exemplar, Labels, MatchOp, Matcher, Samples, Selection, SeriesId, SeriesKey,
    SeriesSet, TimeRange, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

const POINTS: &str = Reserved::DeltaPoints.name();
const TOTALS: &str = Reserved::DeltaTotals.name();

/// How far before a request's first point the helper series are read. A total restarts at zero after a longer pause.
const LOOKBACK_MS: i64 = 3_600_000;

/// Maximum age of a first point's start that is kept, and the age that is assumed otherwise.
const START_AGE_MAX_MS: i64 = 300_000;
const START_AGE_MS: i64 = 15_000;
/// The label with the source of points.
pub(crate) const SOURCE: &str = "source";

/// Maximum number of streams in one selector.
pub const STREAMS_PER_SELECTOR: usize = 1000;

/// The series that [`Deltas::fill`] writes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Points,
    Totals,
    /// The series that the sender named.
    Series,
}

/// The delta points of one request, by series.
pub struct Deltas {
    streams: BTreeMap<SeriesId, Stream>,
    exemplars: Vec<Exemplar>,
}

/// The translated delta points of one request.
#[derive(Debug, Default)]
pub struct Points {
    pub batch: Batch,
    /// The source of each series, by the positions of its first float and histogram.
    pub sources: HashMap<(u32, u32), u64>,
}

type Rows = Vec<(i64, Value)>;

struct Stream {
    series: Labels,
    points: Labels,
    /// The request's points by source.
    sent: BTreeMap<u64, Rows>,
    first_ms: i64,
    /// The start of the first point, and whether that begins a run.
    start_ms: i64,
    is_first: bool,
    /// The results of [`Deltas::sum`].
    sums: Rows,
    totals: Rows,
}

impl Stream {
    fn range(&self) -> TimeRange {
        TimeRange { min: Timestamp(self.first_ms - LOOKBACK_MS), max: Timestamp::MAX }
    }

    fn push(&mut self, source: u64, time: i64, start: i64, delta: Value) {
        if time < self.first_ms {
            self.first_ms = time;
            self.start_ms =
                if (time - START_AGE_MAX_MS..time).contains(&start) { start } else { time - START_AGE_MS };
        }
        self.sent.entry(source).or_default().push((time, delta));
    }

    fn sum(&mut self, points: BTreeMap<i64, Value>, totals: BTreeMap<i64, Value>) {
        self.is_first = points.keys().next() == Some(&self.first_ms) && !totals.contains_key(&self.first_ms);
        let own = BTreeSet::from_iter(self.sent.values().flatten().map(|(time, _)| *time));
        self.sums = own.into_iter().filter_map(|time| Some((time, points.get(&time)?.clone()))).collect();
        self.totals = accumulate(points, totals, self.first_ms);
    }
}

fn stream_label(id: SeriesId) -> String {
    format!("{:032x}", id.0)
}

/// Returns the selector for the helper series of at most [`STREAMS_PER_SELECTOR`] streams. The id of a stream is the
/// [hash](SeriesKey::hash) of its labels.
pub fn helpers_of(streams: impl Iterator<Item = SeriesId>) -> Result<Vec<Matcher>, go_regex::Error> {
    let ids: Vec<_> = streams.map(stream_label).collect();
    Ok(vec![reserved::delta_helpers(), Matcher::new(STREAM, MatchOp::Matches, ids.join("|"))?])
}

impl Deltas {
    /// Groups points that have their final labels.
    pub fn new(
        Points { batch, sources }: Points,
        key: SeriesKey,
        limits: &Limits,
        problems: &mut Problems,
    ) -> Result<Deltas, Refusal> {
        limits.reserve(batch.memory() + 1024 * batch.series.len())?;
        let (mut streams, mut canonical) = (BTreeMap::new(), Vec::new());
        for one in &batch.series {
            let raw = batch.labels(one);
            let bytes = match series::check(raw, &mut canonical, limits) {
                Ok(rewritten) => rewritten.unwrap_or(raw),
                Err(fault) => {
                    problems.add(fault.reason(), 1, || fault.message(raw));
                    continue;
                }
            };
            let floats = batch.timestamps.iter().zip(&batch.values).skip(one.floats_at as usize);
            let floats = floats.take(one.floats_len as usize).map(|(at, bits)| (*at, f64::from_bits(*bits)));
            if floats.clone().any(|(_, delta)| !delta.is_finite()) {
                problems
                    .add(Reason::Malformed, 1, || format!("a delta is not finite for series {}", Text(raw)));
                continue;
            }
            let id = key.hash(bytes);
            let stream = streams.entry(id).or_insert_with(|| {
                let series = Labels::from_canonical(bytes);
                let points = [
                    (METRIC_NAME, POINTS),
                    (METRIC, series.metric_name().unwrap_or_default()),
                    (STREAM, &stream_label(id)),
                ];
                let points =
                    points.iter().fold(Labels::default(), |labels, (name, value)| labels.with(name, value));
                let (sent, sums, totals) = Default::default();
                Stream {
                    series,
                    points,
                    sent,
                    first_ms: i64::MAX,
                    start_ms: 0,
                    is_first: false,
                    sums,
                    totals,
                }
            });
            let source = sources.get(&(one.floats_at, one.histograms_at)).copied().unwrap_or(0);
            for (row, (time, delta)) in one.floats().zip(floats) {
                stream.push(source, time, batch.starts.get(row).copied().unwrap_or(0), Value::Float(delta));
            }
            for row in batch.histograms.get(one.histograms()).unwrap_or_default() {
                stream.push(
                    source,
                    row.timestamp,
                    row.start,
                    Value::Histogram(Arc::new(row.histogram.clone())),
                );
            }
        }
        Ok(Deltas { streams, exemplars: batch.exemplars })
    }

    /// Replaces the content of `batch` with the current rows of every stream.
    pub fn fill(
        &self,
        target: Target,
        batch: &mut Batch,
        key: SeriesKey,
        limits: &Limits,
    ) -> Result<(), Refusal> {
        let mut builder = Builder::new(batch, key, limits);
        let mut write = |labels: &Labels, rows: &[(i64, Value)], mut first_start: i64| {
            if !rows.is_empty() {
                builder.encoded_series(labels.as_bytes())?;
            }
            rows.iter().try_for_each(|&(timestamp, ref value)| {
                match (value, std::mem::take(&mut first_start)) {
                    (Value::Float(value), start) => builder.float(timestamp, start, *value),
                    (Value::Histogram(histogram), start) => {
                        builder.histogram(HistogramRow { timestamp, start, histogram: (**histogram).clone() })
                    }
                }
            })
        };
        for Stream { series, points, sent, start_ms, is_first, sums, totals, .. } in self.streams.values() {
            let start = if *is_first { *start_ms } else { 0 };
            match target {
                Target::Points => sent.iter().try_for_each(|(source, rows)| {
                    write(&points.with(SOURCE, &format!("{source:016x}")), rows, 0)
                })?,
                Target::Totals => write(points, sums, 0)
                    .and_then(|()| write(&points.with(METRIC_NAME, TOTALS), totals, start))?,
                Target::Series => write(series, totals, start)?,
            }
        }
        if target == Target::Series {
            batch.exemplars.clone_from(&self.exemplars);
        }
        Ok(())
    }

    /// Returns the selections that find the helper series.
    pub fn selections(&self, account: &Account) -> Result<Vec<Selection>, go_regex::Error> {
        let streams: Vec<_> = self.streams.iter().collect();
        let select = |streams: &[(&SeriesId, &Stream)]| {
            let matchers = helpers_of(streams.iter().map(|(id, _)| **id))?;
            let ranges = streams.iter().map(|(_, stream)| stream.range());
            let range = ranges.min_by_key(|range| range.min).unwrap_or(TimeRange::ALL);
            Ok(Selection { matchers, range, series_max: usize::MAX, shards: None, account: account.clone() })
        };
        streams.chunks(STREAMS_PER_SELECTOR).map(select).collect()
    }

    /// Computes the totals. `sets` are the results of the selections, made after the points were stored.
    pub fn sum(&mut self, sets: &[Box<dyn SeriesSet>], account: &Account) -> Result<(), Error> {
        let mut found = HashMap::<_, BTreeMap<_, _>>::new();
        for (set, index) in sets.iter().flat_map(|set| (0..set.len()).map(move |index| (set, index))) {
            let labels = set.labels(index);
            found
                .entry(labels.with(SOURCE, "").with(METRIC_NAME, POINTS))
                .or_default()
                .insert(labels, (set, index));
        }
        let mut samples = Samples::default();
        for stream in self.streams.values_mut() {
            let [mut of_sources, mut points, mut totals] = <[BTreeMap<i64, Value>; 3]>::default();
            let mut memory = account.reserve(0)?;
            for (labels, (set, index)) in found.remove(&stream.points).unwrap_or_default() {
                set.read(index, stream.range(), &mut samples)?;
                memory.grow(3 * samples.memory() as u64)?;
                let into = match (labels.metric_name(), labels.get(SOURCE)) {
                    (Some(POINTS), Some(_)) => &mut of_sources,
                    (Some(POINTS), None) => &mut points,
                    (_, None) => &mut totals,
                    _ => continue,
                };
                let floats =
                    samples.timestamps.iter().zip(&samples.values).map(|(at, v)| (*at, Value::Float(*v)));
                for (time, value) in floats
                    .chain(samples.histograms.iter().map(|(at, _, h)| (*at, Value::Histogram(h.clone()))))
                {
                    into.entry(time).and_modify(|sum| *sum = add(sum, value.clone())).or_insert(value);
                }
                // The first total of a run is just its point, to which another source may have added since.
                let histograms = samples.histograms.iter().map(|(time, start, _)| (time, start));
                for (time, _) in samples
                    .timestamps
                    .iter()
                    .zip(&samples.starts)
                    .chain(histograms)
                    .filter(|(_, start)| **start != 0)
                {
                    into.remove(time);
                }
            }
            points.append(&mut of_sources);
            stream.sum(points, totals);
            let bytes = |(_, value): &(i64, Value)| match value {
                Value::Float(_) => size_of::<(i64, Value)>(),
                Value::Histogram(histogram) => histogram.memory(),
            };
            account.keep(stream.totals.iter().chain(&stream.sums).map(bytes).sum::<usize>() as u64)?;
        }
        Ok(())
    }
}

/// Returns the total at each of the `points` from the timestamp `from` on.
///
/// The `stored` total of the first point accounts for all earlier points. Later ones may lack a point, or include one
/// that is not among `points`.
fn accumulate(
    points: BTreeMap<i64, Value>,
    mut stored: BTreeMap<i64, Value>,
    from: i64,
) -> Vec<(i64, Value)> {
    let (mut totals, mut previous) = (Vec::new(), None);
    for (timestamp, delta) in points {
        let total = match (previous, stored.remove(&timestamp)) {
            (None, stored) => stored.unwrap_or(delta),
            (Some(previous), None) => add(&previous, delta),
            (Some(previous), Some(stored)) => {
                std::cmp::max_by(add(&previous, delta), stored, Value::cmp_conflict)
            }
        };
        if timestamp >= from {
            totals.push((timestamp, total.clone()));
        }
        previous = Some(total);
    }
    totals
}

/// Adds a delta to a total. A delta of another type begins a new total.
fn add(total: &Value, delta: Value) -> Value {
    match (total, &delta) {
        (Value::Float(total), Value::Float(delta)) => Value::Float(total + delta),
        // An empty histogram often has the scale 0, to which a sum would be reduced.
        (Value::Histogram(_), Value::Histogram(more)) if more.count() == 0.0 => total.clone(),
        (Value::Histogram(total), Value::Histogram(more)) if total.count() != 0.0 => {
            let mut sum = FloatHistogram::new(total, None);
            match sum.add(&FloatHistogram::new(more, None)) {
                Ok(_) => Value::Histogram(Arc::new(sum.to_sample())),
                Err(_) => delta,
            }
        }
        _ => delta,
    }
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "a test may panic")]
mod tests {
    use super::*;
    use proptest::prelude::*;

    type Series = BTreeMap<i64, Value>;

    fn store(series: &mut Series, rows: Vec<(i64, Value)>) {
        for (timestamp, value) in rows {
            let stored = series.remove(&timestamp).unwrap_or(value.clone());
            series.insert(timestamp, std::cmp::max_by(stored, value, Value::cmp_conflict));
        }
    }

    fn floats(series: &Series) -> Vec<f64> {
        series.values().map(|value| if let Value::Float(value) = value { *value } else { f64::NAN }).collect()
    }

    proptest! {
        /// Eight points are each sent twice. A request has three steps, and the steps of all requests are shuffled.
        #[test]
        fn totals_are_exact_in_any_interleaving_with_retries(
            deltas in prop::collection::vec(0u8..100, 8),
            steps in Just((0..16usize).flat_map(|request| [request; 3]).collect::<Vec<_>>()).prop_shuffle(),
        ) {
            let (mut points, mut totals) = (Series::new(), Series::new());
            let mut requests = vec![(0, Vec::new()); 16];
            for request in steps {
                let ((step, rows), at) = (&mut requests[request], request / 2);
                match *step {
                    0 => store(&mut points, vec![(at as i64, Value::Float(deltas[at].into()))]),
                    1 => *rows = accumulate(points.clone(), totals.clone(), at as i64),
                    _ => store(&mut totals, std::mem::take(rows)),
                }
                *step += 1;
            }
            let expected: Vec<f64> = (1..=8).map(|len| deltas[..len].iter().map(|d| f64::from(*d)).sum()).collect();
            prop_assert_eq!(floats(&totals), expected);
        }
    }

    #[test]
    fn a_total_outlives_the_lookback_and_may_fall() {
        let (mut points, mut totals) = (Series::new(), Series::new());
        for (at, delta) in (0..).zip([-5.0, 2.0, -1.0, 7.0, -3.0]) {
            store(&mut points, vec![(at, Value::Float(delta))]);
            let recent = |series: &Series| series.clone().split_off(&(at - 2));
            let rows = accumulate(recent(&points), recent(&totals), at);
            store(&mut totals, rows);
        }
        assert_eq!(floats(&totals), [-5.0, -3.0, -4.0, 3.0, 0.0]);
    }
}
