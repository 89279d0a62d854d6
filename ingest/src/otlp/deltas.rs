//! Sums delta points to cumulative series, without state in any node's memory.
//!
//! Each series of deltas has two helper series in the database, with the label `stream` as its id:
//!
//! ```text
//! 1. write the points to             sarsen_delta_points{metric, stream}
//! 2. read the last hour of that and  sarsen_delta_totals{metric, stream}
//! 3. write the total at each point, from this request's first one on, to the totals and to the series itself
//! ```
//!
//! A retry stores the same point again, so it is counted once. Steps 1 and 2 use majorities, so of two concurrent requests
//! at least one sees the other's points. A total that includes more points is greater, so the conflict rule keeps it. A
//! negative delta is the exception: it cannot lower totals that are already stored for later times.
//!
//! The totals are not read from the series itself, because relabelling may change or drop that.

use crate::builder::Builder;
use crate::problems::{Problems, Reason};
use crate::series::{self, Text};
use crate::{Limits, Refusal};
use model::batch::HistogramRow;
use model::histogram::FloatHistogram;
use model::labels::{self, METRIC_NAME};
use model::reserved::{self, METRIC, Reserved, STREAM};
use model::value::Value;
use model::{
    Account, Batch, Error, Exemplar, Labels, MatchOp, Matcher, Samples, Selection, SeriesId, SeriesKey,
    SeriesSet, TimeRange, Timestamp,
};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

const POINTS: &str = Reserved::DeltaPoints.name();
const TOTALS: &str = Reserved::DeltaTotals.name();

/// How far before a request's first point the helper series are read. A total restarts at zero after a longer pause.
const LOOKBACK_MS: i64 = 3_600_000;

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

struct Stream {
    series: Labels,
    points: Vec<u8>,
    totals: Vec<u8>,
    /// The request's points, and after [`Deltas::sum`] the totals.
    rows: Vec<(i64, Value)>,
}

impl Stream {
    fn first_timestamp(&self) -> i64 {
        self.rows.iter().map(|(timestamp, _)| *timestamp).min().unwrap_or(i64::MAX)
    }

    fn range(&self) -> TimeRange {
        TimeRange { min: Timestamp(self.first_timestamp() - LOOKBACK_MS), max: Timestamp::MAX }
    }
}

fn stream_label(id: SeriesId) -> String {
    format!("{:032x}", id.0)
}

/// Returns the selector for the helper series of at most [`STREAMS_PER_SELECTOR`] streams. The id of a stream is the
/// [hash](SeriesKey::hash) of its labels before relabelling.
pub fn helpers_of(streams: impl Iterator<Item = SeriesId>) -> Result<Vec<Matcher>, model::regex::Error> {
    let ids: Vec<_> = streams.map(stream_label).collect();
    Ok(vec![reserved::delta_helpers(), Matcher::new(STREAM, MatchOp::Matches, ids.join("|"))?])
}

impl Deltas {
    /// Groups the points in `batch`. `extra_labels` will be set on every series, so they distinguish streams too.
    pub fn new(
        mut batch: Batch,
        extra_labels: &[(String, String)],
        key: SeriesKey,
        limits: &Limits,
        problems: &mut Problems,
    ) -> Result<Deltas, Refusal> {
        crate::add_labels(&mut batch, extra_labels, key, limits)?;
        limits.reserve(batch.memory() + 256 * batch.series.len())?;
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
                let helper = |name| {
                    let (mut helper, metric) = (Vec::new(), series.metric_name().unwrap_or_default());
                    for (name, value) in [(METRIC_NAME, name), (METRIC, metric), (STREAM, &stream_label(id))]
                    {
                        labels::push(&mut helper, name.as_bytes(), value.as_bytes());
                    }
                    helper
                };
                Stream { points: helper(POINTS), totals: helper(TOTALS), series, rows: Vec::new() }
            });
            stream.rows.extend(floats.map(|(at, delta)| (at, Value::Float(delta))));
            for row in batch.histograms.get(one.histograms()).unwrap_or_default() {
                stream.rows.push((row.timestamp, Value::Histogram(Arc::new(row.histogram.clone()))));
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
        for stream in self.streams.values().filter(|stream| !stream.rows.is_empty()) {
            builder.encoded_series(match target {
                Target::Points => &stream.points,
                Target::Totals => &stream.totals,
                Target::Series => stream.series.as_bytes(),
            })?;
            for &(timestamp, ref value) in &stream.rows {
                match value {
                    Value::Float(value) => builder.float(timestamp, 0, *value)?,
                    Value::Histogram(histogram) => {
                        builder.histogram(HistogramRow {
                            timestamp,
                            start: 0,
                            histogram: (**histogram).clone(),
                        })?;
                    }
                }
            }
        }
        if target == Target::Series {
            batch.exemplars.clone_from(&self.exemplars);
        }
        Ok(())
    }

    /// Returns the selections that find the helper series.
    pub fn selections(&self, account: &Account) -> Result<Vec<Selection>, model::regex::Error> {
        let streams: Vec<_> = self.streams.iter().collect();
        let select = |streams: &[(&SeriesId, &Stream)]| {
            let matchers = helpers_of(streams.iter().map(|(id, _)| **id))?;
            let ranges = streams.iter().map(|(_, stream)| stream.range());
            let range = ranges.min_by_key(|range| range.min).unwrap_or(TimeRange::ALL);
            let series_max = 4 * STREAMS_PER_SELECTOR;
            Ok(Selection { matchers, range, series_max, shards: None, account: account.clone() })
        };
        streams.chunks(STREAMS_PER_SELECTOR).map(select).collect()
    }

    /// Replaces the points with totals. `sets` are the results of the selections, made after the points were stored.
    pub fn sum(&mut self, sets: &[Box<dyn SeriesSet>], account: &Account) -> Result<(), Error> {
        let found: HashMap<_, _> = sets
            .iter()
            .flat_map(|set| (0..set.len()).map(move |index| (set.labels(index), (set, index))))
            .collect();
        let mut samples = Samples::default();
        for stream in self.streams.values_mut() {
            let mut read = |labels: &[u8]| {
                samples.clear();
                if let Some((set, index)) = found.get(&Labels::from_canonical(labels)) {
                    set.read(*index, stream.range(), &mut samples)?;
                }
                let floats =
                    samples.timestamps.iter().zip(&samples.values).map(|(at, v)| (*at, Value::Float(*v)));
                let histograms =
                    samples.histograms.iter().map(|(at, _, h)| (*at, Value::Histogram(h.clone())));
                let memory = account.reserve(3 * samples.memory() as u64)?;
                Ok::<_, Error>((floats.chain(histograms).collect(), memory))
            };
            let ((points, _points_memory), (totals, _totals_memory)) =
                (read(&stream.points)?, read(&stream.totals)?);
            stream.rows = accumulate(points, totals, stream.first_timestamp());
            let bytes = |(_, value): &(i64, Value)| match value {
                Value::Float(_) => size_of::<(i64, Value)>(),
                Value::Histogram(histogram) => histogram.memory(),
            };
            account.keep(stream.rows.iter().map(bytes).sum::<usize>() as u64)?;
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
        (Value::Histogram(total), Value::Histogram(more)) => {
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
