//! Deduplication: keeps one sample per interval, for pairs of senders with equal labels.
//!
//! The first sample of each aligned interval is kept, so that later samples do not change past results. A stale marker
//! takes effect only when no sender has had a sample for a whole interval.

use crate::value::{is_stale, stale};
use crate::{Histogram, Samples, TimeRange};

/// Maximum deduplication interval. A longer one is probably a mistake in the unit.
pub const INTERVAL_MS_MAX: i64 = 3_600_000;

/// Returns the range of the samples that determine the result in `range`.
pub fn widen(range: TimeRange, interval_ms: i64) -> TimeRange {
    TimeRange::new(
        range.min.0.saturating_sub(3 * interval_ms),
        range.max.0.saturating_add(jitter_ms(interval_ms)),
    )
}

/// Returns the number that stands for a histogram when samples are compared: its count, or the stale marker.
pub fn level(histogram: &Histogram) -> f64 {
    if histogram.is_stale() { stale() } else { histogram.count() }
}

/// Returns the time by which a scrape may be late.
fn jitter_ms(interval_ms: i64) -> i64 {
    interval_ms / 10
}

/// The position of a sample.
#[derive(Clone, Copy)]
enum Row {
    Float(usize),
    Histogram(usize),
}

/// Removes the duplicates in place.
pub fn thin(samples: &mut Samples, interval_ms: i64) {
    let (mut read, mut written) = ([0, 0], [0, 0]);
    let mut keep = |samples: &mut Samples, row, time| match row {
        Row::Float(from) => {
            (samples.timestamps[written[0]], samples.values[written[0]]) = (time, samples.values[from]);
            if !samples.starts.is_empty() {
                samples.starts[written[0]] = samples.starts[from];
            }
            written[0] += 1;
        }
        Row::Histogram(from) => {
            samples.histograms.swap(written[1], from);
            samples.histograms[written[1]].0 = time;
            written[1] += 1;
        }
    };
    // The last kept sample, the time of the last sample, and the stale marker that follows it.
    let (mut kept, mut last, mut marker) = (None::<(i64, f64)>, i64::MIN, None::<(Row, i64)>);
    loop {
        let (row, time, value) = match (samples.timestamps.get(read[0]), samples.histograms.get(read[1])) {
            (Some(&time), next) if next.is_none_or(|next| time < next.0) => {
                (Row::Float(read[0]), time, samples.values[read[0]])
            }
            (_, Some((time, _, histogram))) => (Row::Histogram(read[1]), *time, level(histogram)),
            (_, None) => break,
        };
        read[usize::from(matches!(row, Row::Histogram(_)))] += 1;
        if is_stale(value) {
            marker.get_or_insert((row, time.max(last.saturating_add(interval_ms))));
            continue;
        }
        last = time;
        if let Some((row, end)) =
            marker.take().filter(|(_, end)| time > end.saturating_add(jitter_ms(interval_ms)))
        {
            keep(samples, row, end);
        }
        let is_duplicate = |(kept_time, kept_value): (i64, f64)| {
            // Across a boundary, a lower value that follows closely may be an earlier reading by a clock that is ahead.
            kept_time.div_euclid(interval_ms) == time.div_euclid(interval_ms)
                || value < kept_value && time.abs_diff(kept_time) < interval_ms as u64 / 2
        };
        if !kept.is_some_and(is_duplicate) {
            keep(samples, row, time);
            kept = Some((time, value));
        }
    }
    if let Some((row, end)) = marker {
        keep(samples, row, end);
    }
    samples.timestamps.truncate(written[0]);
    samples.values.truncate(written[0]);
    samples.starts.truncate(written[0]);
    samples.histograms.truncate(written[1]);
}

/// Returns the interval for one series of a namespace that has `interval_ms`. The samples of rollups are never thinned.
pub fn interval_for(labels: &crate::Labels, interval_ms: Option<i64>) -> Option<i64> {
    interval_ms.filter(|_| labels.get(crate::rollup::RULE).is_none())
}
