//! Downsampling: summaries of fixed intervals, which speed up queries and outlive the samples.
//!
//! ```text
//!           1 h summaries          5 min summaries               samples, and summaries of both
//! ├───────────────────────────┼───────────────────────────┼───────────────────────────────────────┤
//! 5 years ago             1 year ago                   horizon                                    now
//! ```
//!
//! An interval is left-open like a PromQL range, and aligned to the epoch. A [`Summary`] is stored as rows of its own
//! series in a [lane](crate::Lane) of timestamps, so storage and replication treat it like samples.
//! `docs/format/summaries.md` has the layout, and `docs/decisions/0013-summaries.md` the reasons.

mod estimate;
mod lookup;
mod pauses;
mod resolution;
mod rows;
mod source;
mod summary;
#[cfg(test)]
mod tests;

pub use estimate::{Curve, Times};
pub use pauses::{Pause, Pauses};
pub use resolution::{DAY_MS, Resolution, TIMES, floor_day};
pub(crate) use resolution::{ROWS, SAMPLES};
pub use source::{Downsampled, Tiers};
pub use summary::{Stamp, Summary, Values, coarsen, summarize, summarized_rows};

/// A resolution at which summaries are kept, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tier {
    pub resolution: Resolution,
    /// `i64::MAX` means forever.
    pub retention_ms: i64,
}

/// The downsampling settings of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Downsampling {
    /// Finest first. Each resolution is a multiple of the previous one.
    pub tiers: Vec<Tier>,
    /// The end of the last day whose samples have been replaced by summaries, or `i64::MIN`.
    pub horizon: i64,
    /// The interval by which samples are [deduplicated](crate::dedup) before they are summarized.
    pub dedup_ms: Option<i64>,
}

/// Returns the timestamp from which samples must be kept. A node that has missed the last move of the horizon still
/// reads the day before it.
pub fn held_from(horizon: i64) -> i64 {
    horizon.saturating_sub(DAY_MS)
}

impl Tier {
    /// Returns the end of the last day that has expired at the time `now`.
    pub fn expired_until(&self, now: i64) -> i64 {
        if self.retention_ms == i64::MAX {
            i64::MIN
        } else {
            floor_day(now.saturating_sub(self.retention_ms))
        }
    }
}

impl Downsampling {
    /// Returns the data that queries see at the time `now`, which is `None` if the clock is suspect.
    pub fn visible(&self, now: Option<i64>) -> Tiers {
        let visible = |tier: &Tier| (tier.resolution, now.map_or(i64::MIN, |now| tier.expired_until(now)));
        Tiers { horizon: self.horizon, resolutions: self.tiers.iter().map(visible).collect() }
    }
}
