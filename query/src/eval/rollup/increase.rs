//! Assigns each increase of a counter to the time in which it has happened, and to exactly one side of a horizon.
//!
//! ```text
//!            deleted         │ predecessors │
//!   ─────────────────────────┴──────────────┴ horizon ─────────────▶
//!                                      ●────┼────●        each side has its share
//!       ●───────────────────────────────────┼─────────●   the groups have one share, and carry the other
//! ```

use super::amount::Amount;
use super::pieces::Piece;
use model::TimeRange;
use model::downsample::Stamp;
use model::rollup::PREDECESSOR_MS;
use model::value::is_restart;

/// A time in which groups have replaced the samples of a series.
#[derive(Clone, Copy)]
pub(super) struct Replaced {
    pub times: TimeRange,
    /// Whether it ends with a [`model::rollup::Seam::Spread`].
    pub is_spread: bool,
}

/// Converts the values of a series to increases.
pub(super) struct Counter<'a> {
    pub last: Option<(Stamp, Amount)>,
    pub replaced: &'a [Replaced],
    pub use_starts: bool,
}

impl Counter<'_> {
    /// Returns the increase up to the next value. The caller removes the part that lies in a replaced time.
    #[inline]
    pub fn advance(&mut self, stamp: Stamp, value: Amount) -> Piece {
        let piece = self.increase(stamp, &value);
        self.last = Some((stamp, value));
        piece
    }

    #[inline]
    fn increase(&self, Stamp { time, start }: Stamp, value: &Amount) -> Piece {
        let instant = |amount| Piece::new(time - 1, time, amount);
        let is_recent = |earlier: i64| earlier < time && time.saturating_sub(earlier) <= PREDECESSOR_MS;
        let has_recent_predecessor = self.last.as_ref().is_some_and(|(last, _)| is_recent(last.time));
        // An older predecessor may be deleted, so it must make no difference here.
        if self.use_starts && start != 0 && is_recent(start) && !has_recent_predecessor {
            return instant(value.clone());
        }
        let Some((last, before)) = &self.last else { return instant(value.zero()) };
        let has_restarted = self.use_starts && is_restart(last.time, last.start, time, start);
        let mut after = if has_restarted && has_recent_predecessor {
            start.clamp(last.time, time - 1)
        } else {
            last.time
        };
        for Replaced { times, is_spread } in self.replaced {
            if !times.overlaps(&TimeRange::new(last.time, time)) {
                continue;
            }
            if last.time <= times.max.0 - PREDECESSOR_MS || time <= times.max.0 {
                return instant(value.zero());
            }
            if !is_spread {
                after = after.max(times.max.0);
            }
        }
        let amount = if has_restarted { value.clone() } else { value.since(before) };
        Piece { after, end: time, amount, since: Some(last.time) }
    }
}
