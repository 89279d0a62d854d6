//! Time-based retention. Expired samples are hidden immediately and deleted after a grace period.
//!
//! ```text
//!  cut-off history   │ minimum │ minimum │  …  │ minimum │ now     the last `retention_grace` of uptime
//!                    └─────────┴─────────┴─ … ─┴─────────┘
//!  deleted: before the minimum of the history      hidden from reads: before the current cut-off
//! ```
//!
//! A wrong clock or retention setting can be corrected, but deleting a file cannot be undone. So a file is deleted only
//! if it was expired throughout the grace period. Downtime and time with a suspect clock are not counted.
//!
//! The same holds for the size limit ([`super::size`]): the highest limit of the grace period is in force.
//!
//! This history is persisted, so that a frequently restarted node also frees space:
//!
//! ```text
//! <dir>/retention   a state file (`crate::note`) with its write time and the history: docs/format/retention.md
//! ```

use crate::Result;
use crate::directory::{Directory, RETENTION_FILE};
use crate::engine::Options;
use crate::engine::summaries::summarize::held_from;
use crate::shard::{ShardStore, State};
use model::{Clock, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use planted::plant;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};

/// Number of intervals that the grace period is divided into. The retention history has one entry per interval.
const READINGS: u64 = 24;
/// Maximum uptime between saves of the retention history.
const SAVE_MS: u64 = 15 * 60_000;
/// Minimum uptime between saves of the retention history.
const SAVE_MIN_MS: u64 = 5_000;

/// One entry of the retention history: the settings that kept the most data during one interval of uptime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HistoryEntry {
    /// Earliest retention cut-off.
    cut_off: i64,
    /// The longest retention and the largest size limit during the interval.
    limits: Limits,
    ran_ms: u64,
}

/// The retention period and the size limit. Lowering either removes data.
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

/// The history of retention cut-offs and limits during the last grace period.
#[derive(Debug, Default)]
struct Expiry {
    readings: VecDeque<HistoryEntry>,
    /// Uptime at which the history was last updated.
    counted_ms: u64,
    unsaved_ms: u64,
    /// Whether a limit was raised or first set, or the clock was doubted, since the last save. The next save then
    /// happens as soon as possible, to survive a crash.
    is_urgent: bool,
}

impl Expiry {
    /// Loads the saved retention history, and tells `clock` when the data directory was last in use. If no history was
    /// saved, the newest sample provides that time.
    fn open(dir: &Directory, options: &Options, clock: &Clock, shards: &[ShardStore]) -> Result<Expiry> {
        let newest = |shard: &ShardStore| shard.state.lock().newest();
        let (at, mut expiry) = match dir.read_note(RETENTION_FILE, Expiry::parse)?.valid() {
            Some((at, expiry)) => (Some(at), expiry),
            None => (shards.iter().filter_map(newest).max().map(Timestamp), Expiry::default()),
        };
        if let Some(at) = at {
            clock.record_last_use(at);
        }
        expiry.counted_ms = clock.running_ms();
        // Record the configured limits now, because they may be changed right after startup.
        let mut limits = Limits {
            retention_ms: options.retention_ms.unwrap_or(i64::MAX),
            bytes: options.retention_bytes.unwrap_or(u64::MAX),
        };
        // If no size limit was recorded and the data exceeds the configured limit, assume that there was no limit
        // before, so that the grace period applies. The limit of a new replica affects the data of other nodes too.
        let total =
            |bytes: fn(&State) -> u64| shards.iter().map(|shard| bytes(&shard.state.lock())).sum::<u64>();
        let in_blocks = total(|state| state.blocks.iter().map(|block| block.meta().bytes).sum());
        let in_heads = total(|state| state.head.rows_bytes() as u64);
        let is_new_limit = options.retention_bytes.is_some() && expiry.bytes_max() == 0;
        if is_new_limit && (options.is_replicated || in_blocks.max(in_heads) > limits.bytes) {
            limits.bytes = u64::MAX;
        }
        expiry.record(
            expiry.counted_ms,
            clock.cut_off(options.retention_ms).map(|cut_off| cut_off.min(held_from(&options.downsampling))),
            limits,
            options.retention_grace_ms,
        );
        Ok(Expiry { unsaved_ms: 0, is_urgent: expiry.is_urgent || is_new_limit, ..expiry })
    }

    fn render(&self, now: Timestamp) -> String {
        let reading =
            |HistoryEntry { cut_off, limits: Limits { retention_ms, bytes }, ran_ms }: &HistoryEntry| {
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
            Some(HistoryEntry { cut_off, limits: Limits { retention_ms, bytes }, ran_ms })
        };
        let readings = lines.map(reading).collect::<Option<_>>()?;
        Some((at, Expiry { readings, ..Expiry::default() }))
    }

    /// Records the current retention cut-off and limits. `cut_off` is `None` while the system clock is suspect; that
    /// time does not count toward the grace period.
    fn record(&mut self, running_ms: u64, cut_off: Option<i64>, limits: Limits, grace_ms: u64) {
        let elapsed_ms = running_ms.saturating_sub(std::mem::replace(&mut self.counted_ms, running_ms));
        let piece_ms = grace_ms.div_ceil(READINGS);
        self.is_urgent |= cut_off.is_none();
        let (cut_off, elapsed_ms) = match cut_off {
            // A long gap between updates advances the grace period by at most one history interval.
            Some(cut_off) => (cut_off, elapsed_ms.min(piece_ms)),
            None => (self.readings.back().map_or(i64::MIN, |last| last.cut_off), 0),
        };
        self.unsaved_ms += elapsed_ms.max(1);
        self.is_urgent |= self.readings.back().is_some_and(|last| last.limits.max(limits) != last.limits);
        match self.readings.back_mut().filter(|last| last.ran_ms + elapsed_ms <= piece_ms) {
            Some(last) => {
                last.cut_off = last.cut_off.min(cut_off);
                last.limits = last.limits.max(limits);
                last.ran_ms += elapsed_ms;
            }
            None => self.readings.push_back(HistoryEntry { cut_off, limits, ran_ms: elapsed_ms }),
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

    /// If `limit` was higher during the grace period than its current value `now`, returns its highest value and the
    /// uptime until the current value takes effect.
    fn lowered<T: Ord + Copy>(&self, limit: fn(&Limits) -> T, now: T, grace_ms: u64) -> Option<(T, u64)> {
        let limits = || self.readings.iter().map(|reading| limit(&reading.limits));
        let last = limits().rposition(|limit| limit > now)?;
        let since_ms: u64 = self.readings.range(last + 1..).map(|reading| reading.ran_ms).sum();
        Some((limits().max()?, grace_ms.saturating_sub(since_ms)))
    }
}

/// The retention and the size limit, with their values during the last grace period.
pub(in crate::engine) struct Retention {
    dir: Directory,
    clock: Clock,
    /// `i64::MAX` means forever.
    ms: AtomicI64,
    /// Maximum total size of all blocks. `u64::MAX` means unlimited.
    bytes_max: AtomicU64,
    /// Timestamp from which samples do not expire, because their summaries are not agreed yet.
    held_from: AtomicI64,
    /// See [`crate::engine::Engine::set_replicated`].
    pub is_replicated: AtomicBool,
    grace_ms: u64,
    future_max_ms: i64,
    expiry: Mutex<Expiry>,
    /// Held while the file is written. Readers of `expiry` must not wait for the disk.
    saving: Mutex<()>,
}

/// The highest value of a lowered limit during the grace period, and the uptime until that value no longer applies.
type Previous<T> = Option<(T, u64)>;

impl Retention {
    pub fn open(
        dir: &Directory,
        options: &Options,
        clock: &Clock,
        shards: &[ShardStore],
    ) -> Result<Retention> {
        Ok(Retention {
            expiry: Mutex::new(Expiry::open(dir, options, clock, shards)?),
            saving: Mutex::new(()),
            dir: dir.clone(),
            clock: clock.clone(),
            ms: options.retention_ms.unwrap_or(i64::MAX).into(),
            bytes_max: options.retention_bytes.unwrap_or(u64::MAX).into(),
            held_from: held_from(&options.downsampling).into(),
            is_replicated: options.is_replicated.into(),
            grace_ms: options.retention_grace_ms,
            future_max_ms: options.future_max_ms,
        })
    }

    /// Returns the timestamp before which the previous process may have deleted data, but no later than the retention
    /// cut-off at time `now`.
    pub fn removable_at_start(dir: &Directory, options: &Options, now: i64) -> Result<i64> {
        let (_, expiry) = dir.read_note(RETENTION_FILE, Expiry::parse)?.valid().unwrap_or_default();
        let cut_off = options.retention_ms.map_or(i64::MIN, |retention| now.saturating_sub(retention));
        Ok(expiry.removable(cut_off.min(held_from(&options.downsampling)), options.retention_grace_ms))
    }

    /// Returns the time at which the previous run last saved its readings.
    pub fn last_use(dir: &Directory) -> Result<Option<i64>> {
        Ok(dir.read_note(RETENTION_FILE, Expiry::parse)?.valid().map(|(at, _)| at.0))
    }

    /// Saves the current time in a directory that has none. After a crash, the newest sample would otherwise stand in
    /// for it, however old that sample is.
    pub fn save_first_use(&self) {
        if self.clock.doubt().is_none() {
            // A full disk must not prevent the start. Maintenance retries, and reports the error.
            let saved = self.dir.write_note(RETENTION_FILE, &Expiry::default().render(self.clock.now()));
            self.expiry.lock().is_urgent |= saved.is_err();
        }
    }

    /// Returns the retention; `i64::MAX` means forever.
    pub fn ms(&self) -> i64 {
        self.ms.load(Relaxed)
    }

    pub fn set_ms(&self, ms: Option<i64>) {
        let ms = ms.unwrap_or(i64::MAX);
        if self.ms.swap(ms, Relaxed) < ms {
            self.record_limits();
        }
    }

    /// Adds the limits to the history. A raised one cannot wait for the maintenance, because it may be lowered first.
    fn record_limits(&self) {
        let (limits, cut_off) = (self.limits(), self.trusted_cut_off());
        self.expiry.lock().record(self.clock.running_ms(), cut_off, limits, self.grace_ms);
    }

    pub fn hold_from(&self, first: i64) {
        self.held_from.store(first, Relaxed);
    }

    /// Returns the configured size limit; `u64::MAX` means unlimited.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max.load(Relaxed)
    }

    pub fn set_bytes_max(&self, max: Option<u64>) {
        let max = max.unwrap_or(u64::MAX);
        if self.bytes_max.swap(max, Relaxed) < max {
            self.record_limits();
        }
    }

    /// Returns the highest size limit of the grace period.
    pub fn effective_bytes_max(&self) -> u64 {
        self.expiry.lock().bytes_max().max(self.bytes_max())
    }

    fn limits(&self) -> Limits {
        Limits { retention_ms: self.ms(), bytes: self.bytes_max() }
    }

    fn finite_ms(&self) -> Option<i64> {
        Some(self.ms()).filter(|ms| *ms < i64::MAX)
    }

    /// Returns the oldest timestamp that is within the retention or held for its summaries, or `None` while the system
    /// clock is suspected to be wrong.
    pub fn trusted_cut_off(&self) -> Option<i64> {
        Some(self.clock.cut_off(self.finite_ms())?.min(self.held_from.load(Relaxed)))
    }

    /// Returns the earliest timestamp that is visible to reads.
    pub fn cut_off(&self) -> i64 {
        self.trusted_cut_off().unwrap_or(i64::MIN)
    }

    /// Returns the timestamp before which data may be deleted, or `i64::MIN` while the system clock is suspected to be
    /// wrong.
    pub fn removable(&self) -> i64 {
        plant!(RemoveAtOnce, return self.clock.now().0.saturating_sub(self.ms()));
        self.expiry.lock().removable(self.cut_off(), self.grace_ms)
    }

    /// Returns the earliest and latest timestamp accepted from a client.
    pub fn accepted(&self) -> (i64, i64) {
        self.clock.bounds(self.finite_ms(), self.future_max_ms)
    }

    /// Adds the current cut-off to the retention history, and periodically saves the history to disk.
    pub fn observe(&self) -> Result<()> {
        self.record_limits();

        let grace_ms = self.grace_ms;
        let expiry = self.expiry.lock();
        let often = if grace_ms == 0 { SAVE_MS } else { (grace_ms / READINGS).clamp(SAVE_MIN_MS, SAVE_MS) };
        let is_due = expiry.unsaved_ms >= often || expiry.is_urgent;
        drop(expiry);
        if is_due { self.save() } else { Ok(()) }
    }

    pub fn save(&self) -> Result<()> {
        let _saving = self.saving.lock();
        let mut expiry = self.expiry.lock();
        let saved_ms = expiry.unsaved_ms;
        // Do not save a time that may be wrong: it would make the correct time look wrong after a restart.
        if saved_ms > 0 && self.clock.doubt().is_none() {
            let text = expiry.render(self.clock.now());
            MutexGuard::unlocked(&mut expiry, || self.dir.write_note(RETENTION_FILE, &text))?;
            expiry.unsaved_ms -= saved_ms;
            expiry.is_urgent &= expiry.unsaved_ms > 0;
        }
        Ok(())
    }

    /// Treats `cut_off` and the current limits as if they had applied for the whole grace period.
    pub fn skip_grace(&self, cut_off: i64) {
        let mut expiry = self.expiry.lock();
        expiry.readings = [HistoryEntry { cut_off, limits: self.limits(), ran_ms: self.grace_ms }].into();
        expiry.unsaved_ms += 1;
    }

    /// Returns the previous retention and size limit, where they were higher during the grace period.
    pub fn lowered(&self) -> (Previous<i64>, Previous<u64>) {
        let (now, expiry) = (self.limits(), self.expiry.lock());
        let retention_ms = expiry.lowered(|limits| limits.retention_ms, now.retention_ms, self.grace_ms);
        (retention_ms, expiry.lowered(|limits| limits.bytes, now.bytes, self.grace_ms))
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

    /// Simulates `hours` hours, recording an advancing retention cut-off every five minutes.
    fn run(expiry: &mut Expiry, hours: u64, cut_off: i64, retention_ms: i64) {
        for step in 0..hours * 12 {
            let running_ms = expiry.counted_ms + HOUR / 12;
            expiry.record(running_ms, Some(cut_off + step as i64), limits(retention_ms), DAY);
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
        expiry.record(10 * DAY, Some(1), limits(1), DAY);
        assert!(expiry.ran_ms() <= HOUR);
        for step in 1..1_000 {
            expiry.record(10 * DAY + step * HOUR, None, limits(1), DAY);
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
        expiry.readings.push_back(HistoryEntry { cut_off: i64::MIN, limits: limits(i64::MAX), ran_ms: HOUR });
        expiry.readings.push_back(HistoryEntry {
            cut_off: 1_697_408_000_000,
            limits: Limits { retention_ms: 2_592_000_000, bytes: 50 << 30 },
            ran_ms: 5_000,
        });
        let body = expiry.render(Timestamp(1_700_000_000_000));
        let (at, again) = Expiry::parse(&body).unwrap();
        assert_eq!((at.0, &again.readings), (1_700_000_000_000, &expiry.readings));
        let page = include_str!("../../../../docs/format/retention.md");
        assert!(page.contains(&body), "docs/format/retention.md does not show:\n{body}");
        assert!(Expiry::parse(&body.replace("reading", "other")).is_none());
        let (_, older) = Expiry::parse("time = 1\nreading = 2 3 4\n").unwrap();
        assert_eq!((older.ran_ms(), older.bytes_max()), (4, 0));
    }
}
