//! Per-minute digests of a shard's most recent data, updated as rows arrive.
//!
//! ```text
//!  unknown │ floor                                                    newest
//!          ▼  ┌──────┬──────┬──────┬─ … ─┬──────┬──────┐
//!             │ sum  │ sum  │mixed │     │ sum  │ sum  │     a ring, by minute
//!             └──────┴──────┴──────┴─ … ─┴──────┴──────┘
//! ```
//!
//! Every read compares replicas by digest, and nearly all reads cover recent data. So the hash of each row is added to
//! its minute on arrival. This costs 3 ns per row, and a read of the last hour then compares sixty sums without reading
//! any row.
//!
//! Only in-order rows that are later than every block are certainly new. Any other row may repeat a timestamp, and the
//! sum then includes both rows. Equal sums still prove equal samples, which is all that a read needs. A change that the
//! sum does not reflect, such as a deletion, marks its minute as *mixed*.
//!
//! Recent blocks store a digest for each minute. It replaces a sum that is mixed or may have repeated rows, for example
//! after a restart or an import ([`super::Head::restore_minutes`]).
//!
//! Invariant: the samples of an unmixed minute, in the head and blocks, are the merge of the rows in its sum.

use model::{Digest, Lane, TimeRange};

/// Digest granularity. In-flight rows make the newest minute differ between replicas; a short interval keeps the
/// follow-up comparison small.
pub const MINUTE_MS: i64 = 60_000;

/// Number of minutes in the ring: enough for two 2-hour windows, 8 KiB per shard.
const MINUTES: i64 = 256;
/// Time that the ring covers.
pub const RING_MS: i64 = MINUTES * MINUTE_MS;

/// Maximum distance ahead of the clock at which a row still advances the ring. A later timestamp is assumed to be
/// wrong, and advancing to it would evict the useful minutes.
const AHEAD_MS: i64 = 15 * MINUTE_MS;

#[derive(Clone, Copy, Default)]
struct Minute {
    sum: Digest,
    /// Whether `sum` may include several rows of one series and timestamp.
    may_repeat: bool,
    is_mixed: bool,
}

/// Ring buffer of one shard's per-minute digests.
pub struct Minutes {
    ring: Box<[Minute]>,
    /// Earliest minute whose digest can be known.
    floor: i64,
    /// Latest minute in the ring.
    newest: i64,
    /// First and last minute of the rows that were too far in the future to be added to a digest.
    uncounted: (i64, i64),
    /// Rows at or before this timestamp may already be in a block.
    sealed: i64,
}

impl Default for Minutes {
    fn default() -> Minutes {
        let ring = vec![Minute::default(); MINUTES as usize].into();
        let uncounted = (i64::MAX, i64::MIN);
        Minutes { ring, floor: i64::MIN, newest: i64::MIN, uncounted, sealed: i64::MIN }
    }
}

fn minute_of(t: i64) -> i64 {
    t.div_euclid(MINUTE_MS)
}

fn slot_of(minute: i64) -> usize {
    (minute & (MINUTES - 1)) as usize
}

impl Minutes {
    /// Records that blocks contain rows up to timestamp `last` that are not included in the per-minute digests.
    pub fn start_after(&mut self, last: i64) {
        self.floor = self.floor.max(minute_of(last) + 1);
    }

    /// Records that blocks may have rows up to timestamp `last`.
    pub fn seal(&mut self, last: i64) {
        self.sealed = self.sealed.max(last);
    }

    /// Prefetches the newest minute by returning a value stored in it.
    #[inline]
    pub fn prefetch(&self) -> usize {
        usize::from(self.ring[slot_of(self.newest)].is_mixed)
    }

    /// Adds a row to the sum of its minute.
    #[inline]
    pub fn count(&mut self, now: i64, t: i64, digest: Digest, is_in_order: bool) {
        let minute = minute_of(t);
        if minute > self.newest {
            self.advance(now, minute);
        }
        if minute > self.newest || self.newest - minute >= MINUTES {
            return;
        }
        let slot = &mut self.ring[slot_of(minute)];
        slot.sum += digest;
        slot.may_repeat |= !is_in_order || t <= self.sealed;
    }

    /// Advances the ring to `minute`, unless that is too far ahead of `now`.
    #[cold]
    fn advance(&mut self, now: i64, minute: i64) {
        if minute > minute_of(now.saturating_add(AHEAD_MS)) {
            self.uncounted = (self.uncounted.0.min(minute), self.uncounted.1.max(minute));
            return;
        }
        for fresh in (minute - MINUTES).max(self.newest) + 1..=minute {
            self.ring[slot_of(fresh)] = Minute::default();
        }
        self.newest = minute;
    }

    /// Invalidates the digests of the minutes in `range`, after a change that they do not reflect.
    pub fn mark_mixed(&mut self, now: i64, range: TimeRange) {
        if Lane::of(range) == Lane::Summaries {
            return;
        }
        let (first, last) = (minute_of(range.min.0), minute_of(range.max.0));
        if last > self.newest {
            self.advance(now, last);
        }
        if last > self.newest {
            // The range ends too far in the future for the ring buffer, so mark the minutes beyond the buffer as
            // unknown.
            self.uncounted.0 = self.uncounted.0.min(first.max(self.newest.saturating_add(1)));
        }
        for minute in first.max(self.newest.saturating_sub(MINUTES - 1))..=last.min(self.newest) {
            self.ring[slot_of(minute)].is_mixed = true;
        }
    }

    /// Replaces each sum that is not exact with the result of `digest` for its minute, if there is one.
    pub fn restore(&mut self, digest: impl Fn(TimeRange) -> Option<Digest>) {
        for minute in self.first()..=self.newest {
            let slot = &mut self.ring[slot_of(minute)];
            if (slot.is_mixed || slot.may_repeat)
                && let Some(first) = minute.checked_mul(MINUTE_MS)
                && let Some(sum) = digest(TimeRange::new(first, first.saturating_add(MINUTE_MS - 1)))
            {
                *slot = Minute { sum, ..Minute::default() };
            }
        }
    }

    /// Returns the digest of `range` if it consists of whole minutes whose digests are known.
    pub fn digest(&self, range: TimeRange) -> Option<Digest> {
        self.sum_if(range, |minute| !minute.may_repeat)
    }

    /// Like [`Minutes::digest`], but may include rows that repeat a timestamp.
    pub fn sum(&self, range: TimeRange) -> Option<Digest> {
        self.sum_if(range, |_| true)
    }

    fn sum_if(&self, range: TimeRange, accepts: impl Fn(Minute) -> bool) -> Option<Digest> {
        let (first, last) = (minute_of(range.min.0), minute_of(range.max.0));
        let is_whole =
            range.min.0.rem_euclid(MINUTE_MS) == 0 && range.max.0.rem_euclid(MINUTE_MS) == MINUTE_MS - 1;
        let is_counted = last < self.uncounted.0 || self.uncounted.1 < first;
        if !is_whole || !is_counted || first < self.first() || range.overlaps(&Lane::Summaries.rows()) {
            return None;
        }
        let mut sum = Digest::default();
        // Minutes after `newest` are empty.
        for minute in first..=last.min(self.newest) {
            let minute = self.ring[slot_of(minute)];
            if minute.is_mixed || !accepts(minute) {
                return None;
            }
            sum += minute.sum;
        }
        Some(sum)
    }

    /// Returns the earliest timestamp for which digests may be known.
    pub fn known_from(&self) -> i64 {
        self.first().saturating_mul(MINUTE_MS)
    }

    /// Returns the last timestamp of the newest minute in the ring buffer. Later minutes are empty or have no known
    /// digest.
    pub fn counted_until(&self) -> i64 {
        self.newest.saturating_mul(MINUTE_MS).saturating_add(MINUTE_MS - 1)
    }

    fn first(&self) -> i64 {
        self.floor.max(self.newest.saturating_sub(MINUTES - 1))
    }
}
