//! The rate limiter for block transfers.
//!
//! It is a token bucket with an adaptive rate (additive increase, multiplicative decrease). While client latency is
//! elevated, the rate halves at each step, down to a sixteenth of the limit. Afterwards it grows by a sixteenth per
//! step.

/// Client latency, in percent of its baseline, above which the rate is reduced.
const HURT_PERCENT: u64 = 150;
/// Number of steps into which the rate limit is divided.
const PARTS: u64 = 16;
/// Minimum interval between rate changes, so that each change can take effect.
const CHANGE_MS: u64 = 1_000;
/// Capacity of the bucket, as time at the current rate.
const BURST_MS: u64 = 250;

/// A token bucket of the bytes that may be requested.
#[derive(Debug)]
pub(super) struct Budget {
    bytes_per_s: u64,
    parts: u64,
    changed_ms: u64,
    /// Tokens in thousandths of a byte, so that short ticks are not rounded away. Negative after a request that was
    /// larger than the balance.
    allowance: i128,
    filled_ms: u64,
}

impl Budget {
    pub fn new(bytes_per_s: u64) -> Budget {
        Budget { bytes_per_s, parts: PARTS, changed_ms: 0, allowance: 0, filled_ms: 0 }
    }

    /// Sets the rate limit. 0 pauses transfers.
    pub fn set(&mut self, bytes_per_s: u64) {
        self.bytes_per_s = bytes_per_s;
    }

    /// Returns the current rate, after any reduction for client latency.
    pub fn bytes_per_s(&self) -> u64 {
        (u128::from(self.bytes_per_s) * u128::from(self.parts) / u128::from(PARTS)) as u64
    }

    /// Adjusts the rate according to the recent client latency and its baseline.
    pub fn foreground(&mut self, now_ms: u64, latency_us: u64, usual_us: u64) {
        if now_ms.saturating_sub(self.changed_ms) < CHANGE_MS {
            return;
        }
        let hurt = u128::from(latency_us) * 100 > u128::from(usual_us) * u128::from(HURT_PERCENT);
        self.parts = if hurt { (self.parts / 2).max(1) } else { (self.parts + 1).min(PARTS) };
        self.changed_ms = now_ms;
    }

    pub fn fill(&mut self, now_ms: u64) {
        let elapsed = now_ms.saturating_sub(self.filled_ms);
        self.filled_ms = self.filled_ms.max(now_ms);
        let rate = i128::from(self.bytes_per_s());
        self.allowance = (self.allowance + rate * i128::from(elapsed)).min(rate * i128::from(BURST_MS));
    }

    /// Deducts `bytes` and returns true if the balance is positive. Otherwise returns false.
    pub fn take(&mut self, bytes: u64) -> bool {
        let may = self.allowance > 0;
        if may {
            self.allowance -= i128::from(bytes) * 1000;
        }
        may
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the bytes that the budget admits within `ms`, in requests of `piece` bytes.
    fn through(budget: &mut Budget, from_ms: u64, ms: u64, piece: u64) -> u64 {
        let mut bytes = 0;
        for now in (from_ms..from_ms + ms).step_by(7) {
            budget.fill(now);
            while budget.take(piece) {
                bytes += piece;
            }
        }
        bytes
    }

    #[test]
    fn the_limit_holds_whatever_the_size_of_pieces_and_what_was_saved_is_little() {
        for piece in [1_000, 40_000, 3_000_000] {
            let mut budget = Budget::new(1_000_000);
            budget.fill(1_000_000);
            let bytes = through(&mut budget, 1_000_000, 10_000, piece);
            assert!((9_900_000..=10_300_000 + piece).contains(&bytes), "{bytes} in pieces of {piece}");
        }
        let mut paused = Budget::new(0);
        assert_eq!(through(&mut paused, 0, 10_000, 1), 0);
    }

    #[test]
    fn it_yields_at_once_and_recovers_slowly() {
        let mut budget = Budget::new(16_000);
        let pace = |budget: &mut Budget, second: u64, latency| {
            budget.foreground(second * 1_000, latency, 1_000);
            budget.bytes_per_s()
        };
        assert_eq!(
            [1, 2, 3, 4, 5, 6].map(|s| pace(&mut budget, s, 1_501)),
            [8_000, 4_000, 2_000, 1_000, 1_000, 1_000]
        );
        assert_eq!([7, 8, 9].map(|s| pace(&mut budget, s, 1_500)), [2_000, 3_000, 4_000]);
        assert_eq!(pace(&mut budget, 9, 9_000), 4_000, "twice in a second");
        let _ = (10..40).map(|s| pace(&mut budget, s, 0)).max();
        assert_eq!(budget.bytes_per_s(), 16_000);
    }
}
