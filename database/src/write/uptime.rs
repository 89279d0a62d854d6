//! The last time in which the cluster could not take writes, as far as this node knows. No I/O.

use std::ops::Range;

/// Minimum pause between two observations that shows that the process was frozen.
const FREEZE_MIN_MS: i64 = 10_000;
/// Minimum time of service that separates two outages. A node that starts takes a while to miss its peers.
const SERVICE_MIN_MS: i64 = 30_000;

#[derive(Default)]
pub(super) struct Uptime {
    /// Unix times. The outage before the start of the process begins at 0.
    outage: Range<i64>,
    observed_ms: i64,
}

impl Uptime {
    /// Records whether every shard has a majority, and returns the last outage. Call this every second.
    pub fn observe(&mut self, now_ms: i64, has_majority: bool) -> Range<i64> {
        if !has_majority || now_ms - self.observed_ms >= FREEZE_MIN_MS {
            if self.observed_ms - self.outage.end >= SERVICE_MIN_MS {
                self.outage.start = self.observed_ms;
            }
            self.outage.end = now_ms;
        }
        // The clock may have been set back.
        self.outage = self.outage.start.min(now_ms)..self.outage.end.min(now_ms);
        self.observed_ms = now_ms;
        self.outage.clone()
    }

    /// Adopts the last outage of a peer that has been serving for longer. This node's own was then none of the cluster.
    pub fn merge(&mut self, outage: Range<i64>) {
        if outage.end < self.outage.end {
            self.outage = outage;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(uptime: &mut Uptime, seconds: Range<i64>, has_majority: bool) -> Range<i64> {
        let mut outage = 0..0;
        for second in seconds {
            outage = uptime.observe(second * 1000, has_majority);
        }
        outage.start / 1000..outage.end / 1000
    }

    #[test]
    fn a_start_a_freeze_and_a_lost_majority_are_outages() {
        let uptime = &mut Uptime::default();
        assert_eq!(run(uptime, 1000..1005, true), 0..1000);
        run(uptime, 1005..1011, false);
        assert_eq!(run(uptime, 1011..1101, true), 0..1010);
        assert_eq!(run(uptime, 1170..1301, true), 1100..1170);
        run(uptime, 1301..1321, false);
        assert_eq!(run(uptime, 1321..1400, true), 1300..1320);
    }

    #[test]
    fn a_restart_beside_a_serving_peer_is_no_outage() {
        let uptime = &mut Uptime::default();
        run(uptime, 1000..1005, true);
        uptime.merge(0..1_003_000);
        uptime.merge(400_000..500_000);
        assert_eq!(run(uptime, 1005..1010, true), 400..500);
    }
}
