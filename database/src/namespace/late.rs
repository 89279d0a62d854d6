//! Applies `series_max` to samples that are too old to make their series active.
//!
//! A history has more series than ever existed at once. So the limit counts the series whose newest sample in a request
//! has the same minute, on the node that receives them.

use ingest::{Problems, Reason};
use model::{Batch, BatchSeries, RejectReason};
use std::collections::{HashSet, VecDeque};

const MINUTE_MS: i64 = 60_000;
/// Number of minutes that are remembered. The queues of a sender are at similar times.
const MINUTES_MAX: usize = 4;

#[derive(Default)]
pub(crate) struct LateSeries {
    /// The hashes of the admitted series by minute, in the order in which the minutes appeared.
    minutes: VecDeque<(i64, HashSet<u32>)>,
}

impl LateSeries {
    /// Removes the series above `max` from `batch` whose samples are all before `active_since`.
    pub fn limit(&mut self, batch: &mut Batch, max: u64, active_since: i64, problems: &mut Problems) {
        let Batch { series, timestamps, values, histograms, .. } = batch;
        series.retain(|one| {
            let floats =
                one.floats().last().filter(|row| !model::value::is_stale(f64::from_bits(values[*row])));
            let newest = floats
                .map(|row| timestamps[row])
                .max(one.histograms().last().map(|row| histograms[row].timestamp));
            let is_admitted =
                newest.is_none_or(|time| time >= active_since || self.admit(one, time / MINUTE_MS, max));
            if !is_admitted {
                let reason = RejectReason::SeriesLimit;
                let rows = one.floats_len + one.histograms_len;
                problems.add(Reason::Rejected(reason), rows.into(), || {
                    format!("{}, at the time of these late samples", reason.as_str())
                });
            }
            is_admitted
        });
    }

    fn admit(&mut self, series: &BatchSeries, minute: i64, max: u64) -> bool {
        let hash = series.id.0 as u32;
        if let Some((_, known)) = self.minutes.iter_mut().find(|(known, _)| *known == minute) {
            return known.contains(&hash) || (known.len() as u64) < max && known.insert(hash);
        }
        self.minutes.truncate(MINUTES_MAX - 1);
        self.minutes.push_front((minute, HashSet::from([hash])));
        true
    }
}
