//! The record of a namespace's recent writes, from which rules learn whether samples are on their way. No I/O.

use ingest::pairs::range_of;
use model::labels::{METRIC_NAME, take_pair};
use model::{Batch, BatchSeries};
use prost::Message;
use std::collections::BTreeMap;
use std::ops::Range;

/// Number of seconds before the last write that are remembered.
const WINDOW_S: i64 = 180;
/// Maximum age of an arriving sample that counts as the usual delay of its sender.
const DELAY_MAX_MS: i64 = 60_000;
/// Length of the periods of which two must show a delay before it counts as usual.
const PERIOD_S: i64 = 15;
/// Time after which a delay that has not recurred, such as that of a backlog, no longer counts.
const RECENT_MS: i64 = 70_000;
/// Maximum age of the newest sample of a write that is recorded. Older samples are history.
const AGE_MAX_MS: i64 = 2 * 3_600_000;
/// Time for which a failover counts after its last sign.
const LINGER_MS: i64 = 5_000;
/// Maximum time from the start of a refused write to its retry.
const RETRY_MAX_MS: i64 = 90_000;
/// Allowance for the jitter of requests, and for the clocks of other nodes.
const SLACK_MS: i64 = 2_000;
/// Time after its last `up` for which a program counts as a scraper.
const SCRAPER_MS: i64 = 600_000;
/// Maximum number of programs that are remembered as scrapers.
const SCRAPERS_MAX: usize = 64;

/// The message in which nodes tell each other about their writes. Times are Unix times.
#[derive(Clone, PartialEq, Message)]
pub struct Arrivals {
    /// The seconds in which senders have stored samples, in ascending order.
    #[prost(message, repeated, tag = "1")]
    seconds: Vec<Second>,
    /// The start of the last write that its sender must retry.
    #[prost(int64, tag = "2")]
    refused_ms: i64,
    /// The last time at which a pair was failing over.
    #[prost(int64, tag = "3")]
    pub failover_ms: i64,
    /// The last outage of the cluster. Its start is 0 if all nodes have restarted since.
    #[prost(int64, tag = "4")]
    outage_start_ms: i64,
    #[prost(int64, tag = "5")]
    outage_end_ms: i64,
    /// The seconds in which refused writes began, in ascending order. Version 0.4.0 sends none.
    #[prost(int64, repeated, tag = "6")]
    refused_seconds: Vec<i64>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Second {
    #[prost(uint32, tag = "1")]
    unix_s: u32,
    /// The greatest delay of a write, up to [`DELAY_MAX_MS`]. Tag 3 is reserved for version 0.3.0.
    #[prost(uint32, tag = "2")]
    delay_ms: u32,
}

impl Second {
    fn start_s(&self) -> i64 {
        self.unix_s.into()
    }

    fn end_ms(&self) -> i64 {
        self.start_s() * 1000 + 999
    }
}

/// The ages of the samples of one write.
#[derive(Clone, Copy)]
pub(crate) struct Ages {
    newest_ms: i64,
    /// The greatest age of the series `up`, which a scraper stamps with its own clock.
    scrape_ms: Option<i64>,
}

impl Ages {
    /// Measures a write. Returns `None` if it is empty or history.
    pub fn of(now_ms: i64, batch: &Batch) -> Option<Ages> {
        let mut ages = Ages { newest_ms: i64::MAX, scrape_ms: None };
        for series in &batch.series {
            let times = range_of(batch, series);
            let [oldest_ms, newest_ms] =
                [times.min, times.max].map(|time| now_ms.saturating_sub(time.0).max(0));
            ages.newest_ms = ages.newest_ms.min(newest_ms);
            let age_ms = Some(if oldest_ms <= DELAY_MAX_MS { oldest_ms } else { newest_ms });
            if age_ms > ages.scrape_ms && is_up(batch, series) {
                ages.scrape_ms = age_ms;
            }
        }
        (ages.newest_ms <= AGE_MAX_MS).then_some(ages)
    }
}

/// Returns whether a series reports the outcome of scrapes. Its stale marker does not count, because that is backdated.
fn is_up(batch: &Batch, series: &BatchSeries) -> bool {
    let outcomes = [0f64, 1f64].map(f64::to_bits);
    if !batch.values[series.floats()].first().is_some_and(|value| outcomes.contains(value)) {
        return false;
    }
    let mut labels = batch.labels(series);
    while let Some((name, value, rest)) = take_pair(labels) {
        if name == METRIC_NAME.as_bytes() {
            return value == b"up";
        }
        labels = rest;
    }
    false
}

/// The programs that have recently sent `up`, with the time at which they did.
#[derive(Default)]
pub(crate) struct Scrapers(BTreeMap<u64, i64>);

impl Scrapers {
    /// Returns the time that a write of `program` is known to have taken.
    ///
    /// An old sample proves no delay, because its exporter may have stamped it. So only `up` counts for a scraper, and
    /// only the newest sample for other programs.
    pub fn delay_ms(&mut self, now_ms: i64, program: u64, ages: Ages) -> i64 {
        self.0.retain(|_, seen_ms| now_ms - *seen_ms < SCRAPER_MS);
        let is_scraper = self.0.contains_key(&program);
        if ages.scrape_ms.is_some() && (is_scraper || self.0.len() < SCRAPERS_MAX) {
            self.0.insert(program, now_ms);
        }
        ages.scrape_ms.unwrap_or(if is_scraper { 0 } else { ages.newest_ms })
    }
}

impl Arrivals {
    /// Records a write whose samples took `delay_ms` to arrive.
    pub fn record(&mut self, now_ms: i64, delay_ms: i64) {
        self.forget_after(now_ms);
        let delay_ms = if delay_ms <= DELAY_MAX_MS { delay_ms as u32 } else { 0 };
        self.add(Second { unix_s: (now_ms / 1000) as u32, delay_ms });
    }

    /// Records a write that began at `start_ms`, and that its sender must retry.
    pub fn record_refusal(&mut self, start_ms: i64) {
        self.refused_ms = start_ms;
        self.add_refusals([start_ms / 1000]);
    }

    /// Adds the record of another node, except for its outage.
    pub fn merge(&mut self, now_ms: i64, mut other: Arrivals) {
        other.seconds.sort_by_key(Second::start_s);
        other.forget_after(now_ms);
        other.seconds.into_iter().for_each(|second| self.add(second));
        self.refused_ms = self.refused_ms.max(other.refused_ms);
        self.add_refusals(other.refused_seconds);
        self.failover_ms = self.failover_ms.max(other.failover_ms);
    }

    /// Forgets the events that a wrong clock has put into the future.
    pub(crate) fn forget_after(&mut self, now_ms: i64) {
        let latest_ms = now_ms + SLACK_MS;
        while self.seconds.pop_if(|second| second.start_s() * 1000 > latest_ms).is_some() {}
        for time_ms in [&mut self.refused_ms, &mut self.failover_ms] {
            if *time_ms > latest_ms {
                *time_ms = 0;
            }
        }
    }

    fn add(&mut self, new: Second) {
        match self.seconds.binary_search_by_key(&new.unix_s, |second| second.unix_s) {
            Ok(at) => {
                let known = &mut self.seconds[at];
                known.delay_ms = known.delay_ms.max(new.delay_ms);
            }
            Err(at) => {
                self.seconds.insert(at, new);
                let oldest_s = self.last_ms() / 1000 - WINDOW_S;
                self.seconds.retain(|second| second.start_s() >= oldest_s);
            }
        }
    }

    fn add_refusals(&mut self, seconds: impl IntoIterator<Item = i64>) {
        let last_s = self.refused_ms / 1000;
        self.refused_seconds.extend(seconds);
        self.refused_seconds.retain(|second| (last_s - WINDOW_S..=last_s).contains(second));
        self.refused_seconds.sort_unstable();
        self.refused_seconds.dedup();
    }

    /// Returns the end of the last second with a write, or 0.
    pub fn last_ms(&self) -> i64 {
        self.seconds.last().map_or(0, Second::end_ms)
    }

    /// Returns the last time in which no node could take writes.
    pub fn outage(&self) -> Range<i64> {
        self.outage_start_ms.max(0)..self.outage_end_ms.max(0)
    }

    pub fn with_outage(self, outage: Range<i64>) -> Arrivals {
        Arrivals { outage_start_ms: outage.start, outage_end_ms: outage.end, ..self }
    }

    /// Returns the last time in which all writes were refused.
    ///
    /// If its first refusal is not known, it begins with the last write before it, or at 0.
    pub fn refusals(&self) -> Range<i64> {
        let before = self.seconds.iter().rfind(|second| second.start_s() * 1000 <= self.refused_ms);
        let written_ms = before.map_or(0, Second::end_ms);

        // The pause of a sender between a write and the first refusal leaves no backlog.
        let is_remembered = self.refused_ms - written_ms < WINDOW_S * 1000;
        let mut refusals_ms = self.refused_seconds.iter().map(|second| second * 1000);
        let first_ms = refusals_ms.find(|time_ms| *time_ms > written_ms).filter(|_| is_remembered);
        first_ms.unwrap_or(written_ms)..self.refused_ms
    }

    /// Returns whether a write was refused recently, and none has been stored since.
    pub fn awaits_retry(&self, now_ms: i64) -> bool {
        self.refused_ms > self.last_ms().max(now_ms - RETRY_MAX_MS)
    }

    /// Returns the longest time that samples have recently taken to arrive, with a margin.
    pub fn recent_delay_ms(&self, now_ms: i64) -> i64 {
        let recent = self.seconds.iter().rev().take_while(|second| now_ms - second.end_ms() < RECENT_MS);
        with_margin(recent.map(|second| second.delay_ms.into()).max().unwrap_or(0))
    }

    /// Like [`Arrivals::recent_delay_ms`], without a single outlier. Returns `None` if there are too few writes.
    pub fn usual_delay_ms(&self, now_ms: i64) -> Option<i64> {
        let mut by_period = BTreeMap::<i64, i64>::new();
        for second in &self.seconds {
            let delay_ms = by_period.entry(second.start_s() / PERIOD_S).or_default();
            *delay_ms = i64::from(second.delay_ms).max(*delay_ms);
        }
        Some(with_margin(second_greatest(by_period.into_values())?).min(self.recent_delay_ms(now_ms)))
    }

    pub fn is_failing_over(&self, now_ms: i64) -> bool {
        self.failover_ms > now_ms - LINGER_MS
    }
}

fn with_margin(delay_ms: i64) -> i64 {
    (delay_ms * 5 / 4).min(DELAY_MAX_MS)
}

/// Returns the greatest value that is not a single outlier.
fn second_greatest(values: impl Iterator<Item = i64>) -> Option<i64> {
    let mut values = Vec::from_iter(values);
    values.sort_unstable();
    values.into_iter().nth_back(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the record of writes, each given by its second and its delay in seconds.
    fn arrivals(writes: impl IntoIterator<Item = (i64, i64)>) -> Arrivals {
        let mut arrivals = Arrivals::default();
        for (at_s, delay_s) in writes {
            arrivals.record(at_s * 1000, delay_s * 1000);
        }
        arrivals
    }

    /// Returns the delay in seconds of a write whose samples have these names, ages in seconds, and values.
    fn delay_s(scrapers: &mut Scrapers, program: u64, samples: &[(&str, i64, f64)]) -> Option<i64> {
        let now_ms = 100_000_000;
        let mut batch = Batch::default();
        for (name, age_s, value) in samples {
            let labels = model::Labels::from_pairs([("A", "up"), (METRIC_NAME, name)]).unwrap();
            let key = model::SeriesKey::of_cluster(0);
            let sample = model::Samples {
                timestamps: vec![now_ms - age_s * 1000],
                values: vec![*value],
                ..Default::default()
            };
            batch.push(key.id(labels.as_bytes()), labels.as_bytes(), &sample);
        }
        Some(scrapers.delay_ms(now_ms, program, Ages::of(now_ms, &batch)?) / 1000)
    }

    #[test]
    fn only_a_repeated_delay_of_up_to_a_minute_is_usual() {
        let steady =
            |delay_s| arrivals((0..10).map(|step| (1000 + 10 * step, delay_s))).usual_delay_ms(1_090_000);
        assert_eq!([steady(20), steady(300)], [Some(25_000), Some(0)]);
        assert_eq!(arrivals([(1000, 4), (1020, 4), (1040, 50)]).usual_delay_ms(1_040_000), Some(5_000));
    }

    #[test]
    fn the_delay_of_a_backlog_ends_soon_after_it() {
        let writes = arrivals([(1000, 50), (1020, 40), (1040, 4), (1090, 4)]);
        assert_eq!(writes.usual_delay_ms(1_091_000), Some(5_000));
    }

    #[test]
    fn timestamps_of_exporters_are_no_delay() {
        let scrapers = &mut Scrapers::default();
        assert_eq!(delay_s(scrapers, 1, &[("sensor", 50, 1.0), ("load", 2, 1.0)]), Some(2));
        assert_eq!(delay_s(scrapers, 1, &[("sensor", 50, 1.0), ("up", 5, 0.0), ("up", 1, 1.0)]), Some(5));
        assert_eq!(delay_s(scrapers, 1, &[("sensor", 50, 1.0), ("up", 20, model::value::stale())]), Some(0));
        // Another program is slow.
        assert_eq!(delay_s(scrapers, 2, &[("sensor", 50, 1.0)]), Some(50));
    }

    #[test]
    fn history_is_no_arrival() {
        assert_eq!(delay_s(&mut Scrapers::default(), 1, &[("up", 10_000, 1.0)]), None);
    }

    #[test]
    fn a_refusal_awaits_its_retry_for_a_limited_time() {
        let mut refused = arrivals([(1000, 0)]);
        refused.record_refusal(1_030_000);
        assert_eq!([1_060_000, 1_120_000].map(|now_ms| refused.awaits_retry(now_ms)), [true, false]);
        refused.record(1_035_000, 0);
        assert!(!refused.awaits_retry(1_036_000));
    }

    #[test]
    fn refusals_begin_with_the_first_one_after_a_write_on_any_node() {
        let mut stuck = Arrivals::default();
        [990_000, 1_005_000, 1_010_000].into_iter().for_each(|start_ms| stuck.record_refusal(start_ms));
        let mut all = arrivals([(1000, 0), (1011, 0)]);
        all.merge(1_012_000, stuck);
        assert_eq!(all.refusals(), 1_005_000..1_010_000);

        all.record_refusal(1_015_000);
        assert_eq!(all.refusals(), 1_015_000..1_015_000);
    }

    #[test]
    fn refusals_without_a_known_start_begin_with_the_last_write() {
        let of_old_node = Arrivals { refused_ms: 1_030_000, ..arrivals([(1000, 0)]) };
        assert_eq!(of_old_node.refusals(), 1_000_999..1_030_000);

        let mut long = arrivals([(1000, 0)]);
        (1010..1300).for_each(|second| long.record_refusal(second * 1000));
        assert_eq!(long.refusals(), 1_000_999..1_299_000);
    }

    #[test]
    fn records_of_nodes_are_merged_without_the_future() {
        let mut own = arrivals([(1000, 1), (1020, 1)]);
        own.merge(
            1_030_000,
            Arrivals { refused_ms: i64::MAX, ..arrivals([(1010, 1), (1020, 3), (1100, 1)]) },
        );
        assert_eq!(own, arrivals([(1000, 1), (1010, 1), (1020, 3)]));
    }
}
