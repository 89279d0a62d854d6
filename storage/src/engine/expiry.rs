//! Time-based retention. Expired samples are hidden immediately and deleted after a grace period.
//!
//! ```text
//!  cut-off readings  │ minimum │ minimum │  …  │ minimum │ now     the last `retention_grace` of running time
//!                    └─────────┴─────────┴─ … ─┴─────────┘
//!  deleted: before the minimum of all readings     hidden from reads: before the current cut-off
//! ```
//!
//! A wrong clock or retention setting can be corrected, but deleting a file cannot be undone. So a file is deleted only
//! if it was expired throughout the grace period. Downtime and time with a doubted clock are not counted.
//!
//! The same holds for the size limit ([`super::size`]): the highest limit of the grace period is in force.
//!
//! The readings are persisted, so that a frequently restarted node also frees space:
//!
//! ```text
//! <dir>/retention   a note (`crate::note`) with its write time and the readings: docs/format/retention.md
//! ```

use super::blocks::Fate;
use super::flush::{Maintained, Maintenance};
use super::{Engine, Options};
use crate::Result;
use crate::faults::{Mistake, planted};
use crate::note::{self, Note};
use crate::shard::{Change, ShardStore, State};
use disk::Vfs;
use model::{Clock, Samples, TimeRange, Timestamp};
use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

const FILE: &str = "retention";
const TITLE: &str = "sarsen retention";
/// Number of readings that the grace period is divided into.
const READINGS: u64 = 24;
/// Maximum running time between saves of the readings.
const SAVE_MS: u64 = 15 * 60_000;
/// Minimum running time between saves of the readings.
const SAVE_MIN_MS: u64 = 5_000;

/// The most conservative values observed during one interval of running time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reading {
    /// Earliest retention cut-off.
    cut_off: i64,
    /// The highest limits.
    limits: Limits,
    ran_ms: u64,
}

/// The settings whose lowering removes data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Limits {
    /// `i64::MAX` means forever.
    retention_ms: i64,
    /// `u64::MAX` means unlimited, and 0 that an older release did not record it.
    bytes: u64,
}

impl Limits {
    fn max(self, other: Limits) -> Limits {
        Limits { retention_ms: self.retention_ms.max(other.retention_ms), bytes: self.bytes.max(other.bytes) }
    }
}

/// The readings that cover the last grace period.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    readings: VecDeque<Reading>,
    /// Running time of the last observation.
    counted_ms: u64,
    unsaved_ms: u64,
    /// Whether a limit was raised or first set since the last save. That is saved at once, to survive a crash.
    is_raised: bool,
}

/// The amount of data in a time range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// Number of samples. Blocks that are partly in the range count in proportion to the overlap.
    pub samples: u64,
    /// Size of the blocks, prorated like `samples`.
    pub bytes: u64,
    /// Timestamp of the oldest sample.
    pub oldest: Option<Timestamp>,
}

/// The limits that were lowered during the last grace period. At least one field is `Some`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortened {
    /// The retention in milliseconds. The data beyond it is already hidden.
    pub retention_ms: Option<Lowered<i64>>,
    /// The size limit. The data beyond it is visible until it is deleted.
    pub bytes: Option<Lowered<u64>>,
}

/// A lowered limit that can still be raised again without loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lowered<T> {
    /// The previous limit; `None` means unlimited.
    pub was: Option<T>,
    /// Running time until the files are deleted.
    pub left_ms: u64,
    /// Timestamp before which data is beyond the new limit.
    pub before: Timestamp,
}

impl Expiry {
    /// Reads the saved readings and the time at which they were saved.
    fn read(vfs: &dyn Vfs, dir: &Path) -> Result<Option<(Timestamp, Expiry)>> {
        Ok(match note::read(vfs, dir, FILE, TITLE)? {
            Note::Body(body) => Expiry::parse(&body),
            Note::Missing | Note::Damaged => None,
        })
    }

    /// Restores the saved readings and tells `clock` when the directory was last in use. Without a note, the newest
    /// sample provides that time.
    pub fn open(vfs: &dyn Vfs, options: &Options, clock: &Clock, shards: &[ShardStore]) -> Result<Expiry> {
        let newest = |shard: &ShardStore| {
            let state = shard.state.lock();
            state.blocks.iter().map(|block| block.meta().span.max.0).chain(state.head.newest).max()
        };
        let (at, mut expiry) = match Expiry::read(vfs, &options.dir)? {
            Some((at, expiry)) => (Some(at), expiry),
            None => (shards.iter().filter_map(newest).max().map(Timestamp), Expiry::default()),
        };
        if let Some(at) = at {
            clock.kept(at);
        }
        expiry.counted_ms = clock.running_ms();
        // Record the configured limits now, because they may be changed right after startup.
        let mut limits = Limits {
            retention_ms: options.retention_ms.unwrap_or(i64::MAX),
            bytes: options.retention_bytes.unwrap_or(u64::MAX),
        };
        // If the previous size limit is unknown, data beyond the configured one shows that it was higher.
        let total =
            |bytes: fn(&State) -> u64| shards.iter().map(|shard| bytes(&shard.state.lock())).sum::<u64>();
        let in_blocks = total(|state| state.blocks.iter().map(|block| block.meta().bytes).sum());
        let in_heads = total(|state| state.head.rows_bytes() as u64);
        let is_new_limit = options.retention_bytes.is_some() && expiry.bytes_max() == 0;
        if is_new_limit && in_blocks.max(in_heads) > limits.bytes {
            limits.bytes = u64::MAX;
        }
        expiry.see(
            expiry.counted_ms,
            clock.cut_off(options.retention_ms),
            limits,
            options.retention_grace_ms,
        );
        Ok(Expiry { unsaved_ms: 0, is_raised: expiry.is_raised || is_new_limit, ..expiry })
    }

    fn render(&self, now: Timestamp) -> String {
        let reading = |Reading { cut_off, limits: Limits { retention_ms, bytes }, ran_ms }: &Reading| {
            format!("reading = {cut_off} {retention_ms} {ran_ms} {bytes}\n")
        };
        format!("time = {now}\n{}", self.readings.iter().map(reading).collect::<String>())
    }

    fn parse(body: &str) -> Option<(Timestamp, Expiry)> {
        let mut lines = body.lines();
        let at = Timestamp(lines.next()?.strip_prefix("time = ")?.parse().ok()?);
        let reading = |line: &str| {
            let mut numbers = line.strip_prefix("reading = ")?.split(' ');
            let (cut_off, retention_ms) = (numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
            let (ran_ms, bytes) =
                (numbers.next()?.parse().ok()?, numbers.next().unwrap_or("0").parse().ok()?);
            Some(Reading { cut_off, limits: Limits { retention_ms, bytes }, ran_ms })
        };
        let readings = lines.map(reading).collect::<Option<_>>()?;
        Some((at, Expiry { readings, ..Expiry::default() }))
    }

    /// Records the current cut-off and limits. Without a cut-off the clock is doubted, and the elapsed time is ignored.
    fn see(&mut self, running_ms: u64, cut_off: Option<i64>, limits: Limits, grace_ms: u64) {
        let elapsed_ms = running_ms.saturating_sub(std::mem::replace(&mut self.counted_ms, running_ms));
        let piece_ms = grace_ms.div_ceil(READINGS);
        let (cut_off, elapsed_ms) = match cut_off {
            // A long gap between observations counts as at most one interval.
            Some(cut_off) => (cut_off, elapsed_ms.min(piece_ms)),
            None => (self.readings.back().map_or(i64::MIN, |last| last.cut_off), 0),
        };
        self.unsaved_ms += elapsed_ms.max(1);
        self.is_raised |= self.readings.back().is_some_and(|last| last.limits.max(limits) != last.limits);
        match self.readings.back_mut().filter(|last| last.ran_ms + elapsed_ms <= piece_ms) {
            Some(last) => {
                last.cut_off = last.cut_off.min(cut_off);
                last.limits = last.limits.max(limits);
                last.ran_ms += elapsed_ms;
            }
            None => self.readings.push_back(Reading { cut_off, limits, ran_ms: elapsed_ms }),
        }
        while self.readings.front().is_some_and(|first| self.ran_ms() - first.ran_ms >= grace_ms) {
            self.readings.pop_front();
        }
    }

    /// Returns the highest size limit of the grace period, or 0 if none is recorded.
    fn bytes_max(&self) -> u64 {
        self.readings.iter().map(|reading| reading.limits.bytes).max().unwrap_or(0)
    }

    fn ran_ms(&self) -> u64 {
        self.readings.iter().map(|reading| reading.ran_ms).sum()
    }

    /// Returns the timestamp before which samples were expired throughout the grace period.
    fn removable(&self, cut_off: i64, grace_ms: u64) -> i64 {
        match self.ran_ms() >= grace_ms {
            true => self.readings.iter().map(|reading| reading.cut_off).fold(cut_off, i64::min),
            false => i64::MIN,
        }
    }

    /// Returns the timestamp before which the previous run may have deleted data, capped at the cut-off `expired`.
    pub fn removable_at_start(vfs: &dyn Vfs, options: &Options, expired: i64) -> Result<i64> {
        let (_, expiry) = Expiry::read(vfs, &options.dir)?.unwrap_or_default();
        Ok(expiry.removable(expired, options.retention_grace_ms))
    }

    /// If `limit` was higher than `now` during the grace period, returns its highest value and the running time left.
    fn lowered<T: Ord + Copy>(&self, limit: fn(&Limits) -> T, now: T, grace_ms: u64) -> Option<(T, u64)> {
        let limits = || self.readings.iter().map(|reading| limit(&reading.limits));
        let last = limits().rposition(|limit| limit > now)?;
        let since_ms: u64 = self.readings.range(last + 1..).map(|reading| reading.ran_ms).sum();
        Some((limits().max()?, grace_ms.saturating_sub(since_ms)))
    }
}

impl Engine {
    /// Returns the current retention; `i64::MAX` means forever.
    pub(super) fn retention_ms(&self) -> i64 {
        self.kept.retention_ms.load(Relaxed)
    }

    /// Returns the earliest timestamp that is visible to reads.
    pub(super) fn cut_off(&self) -> i64 {
        self.time.cut_off(self.retention()).unwrap_or(i64::MIN)
    }

    fn limits(&self) -> Limits {
        Limits { retention_ms: self.retention_ms(), bytes: self.bytes_max() }
    }

    fn retention(&self) -> Option<i64> {
        Some(self.retention_ms()).filter(|retention_ms| *retention_ms < i64::MAX)
    }

    /// Clips `range` to the retention. Expired samples are hidden even before they are deleted.
    pub fn visible(&self, range: TimeRange) -> TimeRange {
        TimeRange { min: range.min.max(Timestamp(self.cut_off())), max: range.max }
    }

    /// Returns the timestamp before which data may be deleted, or `i64::MIN` while the clock is doubted.
    pub(super) fn removable(&self) -> i64 {
        if planted(Mistake::RemoveAtOnce) {
            return (self.clock)().0.saturating_sub(self.retention_ms());
        }
        self.expiry.lock().removable(self.cut_off(), self.options.retention_grace_ms)
    }

    /// Returns the earliest and latest timestamp accepted from a client.
    pub(super) fn accepted(&self) -> (i64, i64) {
        self.time.bounds(self.retention(), self.options.future_max_ms)
    }

    /// Records the current cut-off, and periodically saves the readings.
    pub(super) fn read_cut_off(&self) -> Result<()> {
        let (limits, cut_off) = (self.limits(), self.time.cut_off(self.retention()));
        let grace_ms = self.options.retention_grace_ms;
        let mut expiry = self.expiry.lock();
        expiry.see(self.time.running_ms(), cut_off, limits, grace_ms);
        let often = if grace_ms == 0 { SAVE_MS } else { (grace_ms / READINGS).clamp(SAVE_MIN_MS, SAVE_MS) };
        match expiry.unsaved_ms >= often || expiry.is_raised {
            true => self.save_expiry(&mut expiry),
            false => Ok(()),
        }
    }

    fn save_expiry(&self, expiry: &mut Expiry) -> Result<()> {
        // Do not save a doubted time: it would make the correct time look wrong after a restart.
        if expiry.unsaved_ms > 0 && self.time.doubt().is_none() {
            note::write(&*self.vfs, &self.options.dir, FILE, TITLE, &expiry.render(self.time.now()))?;
            (expiry.unsaved_ms, expiry.is_raised) = (0, false);
        }
        Ok(())
    }

    /// Saves the readings at shutdown, unless the engine was opened read-only or its disk has failed.
    pub(super) fn close_expiry(&self) -> Result<()> {
        if self.failed().is_some() { Ok(()) } else { self.save_expiry(&mut self.expiry.lock()) }
    }

    /// Deletes the blocks that are entirely expired or over the size limit, and sweeps all leftover files. Returns the
    /// size of the expired blocks in bytes.
    pub(super) fn expire(&self, maintenance: &Maintenance, done: &mut Maintained) -> Result<u64> {
        let bytes_max = self.expiry.lock().bytes_max().max(self.bytes_max());
        let (removable, mut bytes) = (self.removable().max(self.oversize(bytes_max)), 0);
        let before = TimeRange::new(i64::MIN, removable.saturating_sub(1));
        self.exemplars.lock().latest.expire(removable);
        for shard in self.shards.iter().filter(|_| removable > i64::MIN) {
            let mut remove = shard.state.lock().blocks.to_vec();
            remove.retain(|block| block.meta().span.max < Timestamp(removable));
            if remove.is_empty() {
                continue;
            }
            let (count, size) =
                (remove.len() as u64, remove.iter().map(|block| block.meta().bytes).sum::<u64>());
            let change = Change { remove, differs: Some(before), ..Change::default() };
            // If compaction replaced one of them meanwhile, the next maintenance run tries again.
            if self.change(shard, change, Fate::Removed, |_| ()).is_some() {
                bytes += size;
                done.expired += count;
                self.counters.blocks_expired.fetch_add(count, Relaxed);
            }
        }
        self.sweep(maintenance)?;
        Ok(bytes)
    }

    /// Deletes the data beyond the retention and the size limit without the grace period, and returns its amount. Does
    /// nothing while the clock is doubted.
    pub fn purge(&self) -> Result<Amount> {
        let mut maintenance = self.maintenance.lock();
        let Some(cut_off) = self.time.cut_off(self.retention()) else { return Ok(Amount::default()) };
        let hidden = self.hidden();
        {
            let (limits, ran_ms) = (self.limits(), self.options.retention_grace_ms);
            let mut expiry = self.expiry.lock();
            expiry.readings = [Reading { cut_off, limits, ran_ms }].into();
            expiry.unsaved_ms += 1;
        }
        // Remove blocks first, because that needs no free space and makes room for the flush.
        let bytes = self.expire(&maintenance, &mut Maintained::default())?;
        self.look_at_space(&mut maintenance)?;
        self.purge_heads(&mut maintenance, cut_off)?;
        Ok(Amount { bytes, ..hidden })
    }

    /// Flushes the heads if they contain expired samples, because a flush drops those.
    fn purge_heads(&self, maintenance: &mut Maintenance, cut_off: i64) -> Result<()> {
        let is_old =
            |shard: &ShardStore| shard.state.lock().head.oldest().is_some_and(|oldest| oldest < cut_off);
        match self.shards.iter().any(is_old) {
            true => self.flush_everything(maintenance, &mut Maintained::default()),
            false => Ok(()),
        }
    }

    /// Returns the amount of data in `range`, including hidden data.
    pub fn amount(&self, range: TimeRange) -> Amount {
        let mut all = Amount::default();
        let mut saw = |t: i64| {
            let t = Timestamp(t.max(range.min.0));
            all.oldest = Some(all.oldest.map_or(t, |oldest| oldest.min(t)));
        };
        let (mut samples, mut bytes) = (0, 0);
        for shard in &self.shards {
            let (head, blocks) = self.view_shard(shard, range, |head| {
                head.series.iter().filter_map(|series| series.snapshot(range)).collect::<Vec<_>>()
            });
            for snapshot in head {
                let (mut straight, mut side) = (Samples::default(), Vec::new());
                snapshot.runs(range, &mut straight, &mut side);
                for run in side.iter().chain([&straight]) {
                    let times = run.timestamps.iter().copied().chain(run.histograms.iter().map(|row| row.0));
                    times.filter(|t| range.contains(*t)).for_each(|t| {
                        samples += 1;
                        saw(t);
                    });
                }
            }
            for block in &blocks {
                let (meta, span) = (block.meta(), block.meta().span);
                let within = span.intersection(range);
                let share = |count: u64| {
                    let part = u128::from(within.max.0.abs_diff(within.min.0)) + 1;
                    let whole = u128::from(span.max.0.abs_diff(span.min.0)) + 1;
                    (u128::from(count) * part / whole) as u64
                };
                samples += share(meta.samples);
                bytes += share(meta.bytes);
                saw(span.min.0);
            }
        }
        Amount { samples, bytes, ..all }
    }

    /// Returns the amount of visible data that the given retention would hide.
    pub fn hidden_by(&self, retention_ms: Option<i64>) -> Amount {
        let cut_off =
            retention_ms.map_or(i64::MIN, |retention_ms| self.time.now().0.saturating_sub(retention_ms));
        let range =
            self.visible(TimeRange { min: Timestamp::MIN, max: Timestamp(cut_off.saturating_sub(1)) });
        if range.min <= range.max && cut_off > i64::MIN { self.amount(range) } else { Amount::default() }
    }

    /// Returns the amount of data before `end`, including hidden data.
    pub fn amount_before(&self, end: Timestamp) -> Amount {
        end.0.checked_sub(1).map_or_else(Amount::default, |last| self.amount(TimeRange::new(i64::MIN, last)))
    }

    /// Returns the amount of data that is beyond the retention or the size limit, but not deleted yet.
    pub fn hidden(&self) -> Amount {
        self.amount_before(Timestamp(self.cut_off().max(self.oversize(self.bytes_max()))))
    }

    /// Returns details if the retention or the size limit was lowered during the last grace period.
    pub fn shortened(&self) -> Option<Shortened> {
        let (now, grace_ms) = (self.limits(), self.options.retention_grace_ms);
        let (retention_ms, bytes) = {
            let expiry = self.expiry.lock();
            let retention_ms = expiry.lowered(|limits| limits.retention_ms, now.retention_ms, grace_ms);
            (retention_ms, expiry.lowered(|limits| limits.bytes, now.bytes, grace_ms))
        };
        let retention_ms = retention_ms.map(|(was, left_ms)| Lowered {
            was: (was < i64::MAX).then_some(was),
            left_ms,
            before: Timestamp(self.cut_off()),
        });
        let bytes = bytes.map(|(was, left_ms)| Lowered {
            was: (was < u64::MAX).then_some(was),
            left_ms,
            before: Timestamp(self.oversize(now.bytes)),
        });
        (retention_ms.is_some() || bytes.is_some()).then_some(Shortened { retention_ms, bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const DAY: u64 = 24 * HOUR;

    fn limits(retention_ms: i64) -> Limits {
        Limits { retention_ms, bytes: u64::MAX }
    }

    /// Simulates `hours` hours with an observation every five minutes and an advancing cut-off.
    fn run(expiry: &mut Expiry, hours: u64, cut_off: i64, retention_ms: i64) {
        for step in 0..hours * 12 {
            let running_ms = expiry.counted_ms + HOUR / 12;
            expiry.see(running_ms, Some(cut_off + step as i64), limits(retention_ms), DAY);
        }
    }

    #[test]
    fn nothing_goes_before_the_reason_has_held_for_the_whole_grace() {
        let mut expiry = Expiry::default();
        run(&mut expiry, 23, 1_000, 5);
        assert_eq!(expiry.removable(2_000, DAY), i64::MIN);
        run(&mut expiry, 2, 2_000, 5);
        assert!((1_000..1_100).contains(&expiry.removable(3_000, DAY)));
        // The clock is far ahead for 23 hours.
        run(&mut expiry, 23, 1_000_000, 5);
        assert!(expiry.removable(1_000_000, DAY) < 3_000);
        assert_eq!(expiry.removable(500, DAY), 500, "it is right again");
        run(&mut expiry, 3, 1_000_000, 5);
        assert!(expiry.removable(2_000_000, DAY) >= 1_000_000);
        assert!(expiry.readings.len() <= READINGS as usize + 2, "{}", expiry.readings.len());
    }

    #[test]
    fn time_without_a_reading_does_not_count() {
        let mut expiry = Expiry::default();
        expiry.see(10 * DAY, Some(1), limits(1), DAY);
        assert!(expiry.ran_ms() <= HOUR);
        for step in 1..1_000 {
            expiry.see(10 * DAY + step * HOUR, None, limits(1), DAY);
        }
        assert!(expiry.ran_ms() <= HOUR);
    }

    #[test]
    fn a_shorter_retention_can_be_taken_back_for_the_grace() {
        let mut expiry = Expiry::default();
        run(&mut expiry, 30, 1_000, i64::MAX);
        let shortened = |expiry: &Expiry, now| expiry.lowered(|limits| limits.retention_ms, now, DAY);
        assert_eq!(shortened(&expiry, i64::MAX), None);
        assert_eq!(shortened(&expiry, 7), Some((i64::MAX, DAY)));
        run(&mut expiry, 20, 9_000, 7);
        let Some((i64::MAX, left_ms)) = shortened(&expiry, 7) else { panic!("{expiry:?}") };
        assert!((3 * HOUR..=5 * HOUR).contains(&left_ms), "{left_ms}");
        run(&mut expiry, 6, 9_000, 7);
        assert_eq!(shortened(&expiry, 7), None);
    }

    #[test]
    fn the_format_page_shows_the_text_that_is_written_and_it_is_read_again() {
        let mut expiry = Expiry::default();
        expiry.readings.push_back(Reading { cut_off: i64::MIN, limits: limits(i64::MAX), ran_ms: HOUR });
        expiry.readings.push_back(Reading {
            cut_off: 1_697_408_000_000,
            limits: Limits { retention_ms: 2_592_000_000, bytes: 50 << 30 },
            ran_ms: 5_000,
        });
        let body = expiry.render(Timestamp(1_700_000_000_000));
        let (at, again) = Expiry::parse(&body).unwrap();
        assert_eq!((at.0, &again.readings), (1_700_000_000_000, &expiry.readings));
        let page = include_str!("../../../docs/format/retention.md");
        assert!(page.contains(&body), "docs/format/retention.md does not show:\n{body}");
        assert!(Expiry::parse(&body.replace("reading", "other")).is_none());
        let (_, older) = Expiry::parse("time = 1\nreading = 2 3 4\n").unwrap();
        assert_eq!((older.ran_ms(), older.bytes_max()), (4, 0));
    }
}
