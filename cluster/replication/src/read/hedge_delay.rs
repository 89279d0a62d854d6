//! The adaptive hedging delay: how long a replica may be silent before another replica is also asked.

/// Number of recent measurements to keep.
const SILENCES: usize = 128;

/// Ring buffer with the longest gap between chunks of each recent response, in milliseconds.
#[derive(Clone, Debug)]
pub struct HedgeDelay {
    recent: [u32; SILENCES],
    count: usize,
    next: usize,
    min_ms: u64,
    max_ms: u64,
}

impl HedgeDelay {
    /// Creates an estimator whose delay is clamped to `min_ms..=max_ms`.
    pub fn new(min_ms: u64, max_ms: u64) -> HedgeDelay {
        HedgeDelay { recent: [0; SILENCES], count: 0, next: 0, min_ms, max_ms }
    }

    /// Records the longest gap observed during one response.
    pub fn note(&mut self, silence_ms: u64) {
        self.recent[self.next] = u32::try_from(silence_ms).unwrap_or(u32::MAX);
        self.next = (self.next + 1) % SILENCES;
        self.count = (self.count + 1).min(SILENCES);
    }

    /// Returns the clamped 95th percentile of the recorded gaps, or the maximum if there are none.
    pub fn hedge_after_ms(&self) -> u64 {
        let mut recent = self.recent[..self.count].to_vec();
        recent.sort_unstable();
        let at = recent.len() * 19 / 20;
        let p95 =
            recent.get(at.min(recent.len().saturating_sub(1))).map_or(self.max_ms, |ms| u64::from(*ms) + 1);
        p95.clamp(self.min_ms, self.max_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_answer_in_twenty_is_hedged_and_bounds_hold() {
        let mut hedge_delay = HedgeDelay::new(20, 1000);
        assert_eq!(hedge_delay.hedge_after_ms(), 1000, "nothing is known yet");
        (0..128).for_each(|i| hedge_delay.note(if i % 32 == 0 { 5000 } else { 60 }));
        assert_eq!(hedge_delay.hedge_after_ms(), 61);
        (0..200).for_each(|_| hedge_delay.note(1));
        assert_eq!(hedge_delay.hedge_after_ms(), 20);
        (0..200).for_each(|_| hedge_delay.note(9000));
        assert_eq!(hedge_delay.hedge_after_ms(), 1000);
    }
}
