//! Tracks recent and baseline write latency, so that shard copying can back off when it slows down client writes.
//!
//! ```text
//!   requests ─► WriteLatencies: latency histogram ─► once a second ─► LatencyTracker: recent p99, and baseline p99 without copying
//! ```

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Histogram buckets per doubling of the latency. Percentiles are accurate to one bucket, or 19 %.
const STEPS: f64 = 4.0;
/// Upper bound of the first bucket, in microseconds.
const SHORTEST_US: f64 = 64.0;
/// Number of buckets, enough for latencies of over a minute.
const BUCKETS: usize = 84;
/// Per-second decay factor of the recent histogram, which gives a window of about three seconds.
const RECENT: f64 = 0.7;
/// Per-second decay factor of the baseline histogram, which gives a window of about a minute.
const BASELINE: f64 = 1.0 - 1.0 / 60.0;
/// Minimum number of writes needed to compute the baseline percentile.
const BASELINE_COUNT_MIN: f64 = 20.0;
/// Lower bound on the baseline latency. Clients do not notice differences below it.
const BASELINE_MIN: Duration = Duration::from_millis(2);

/// Latency histogram of the writes that finished since the last [`LatencyTracker::update`].
pub struct WriteLatencies([AtomicU32; BUCKETS]);

impl Default for WriteLatencies {
    fn default() -> WriteLatencies {
        WriteLatencies([const { AtomicU32::new(0) }; BUCKETS])
    }
}

impl WriteLatencies {
    pub fn record(&self, took: Duration) {
        self.0[bucket(took)].fetch_add(1, Ordering::Relaxed);
    }

    fn take(&self) -> [u32; BUCKETS] {
        std::array::from_fn(|bucket| self.0[bucket].swap(0, Ordering::Relaxed))
    }
}

fn bucket(took: Duration) -> usize {
    let steps = (took.as_micros() as f64 / SHORTEST_US).log2() * STEPS;
    // `steps` is negative for latencies below the first bound, and -inf for zero.
    (steps.ceil().max(0.0) as usize).min(BUCKETS - 1)
}

/// A histogram whose counts decay exponentially.
struct Decaying([f64; BUCKETS]);

impl Decaying {
    fn add(&mut self, counts: &[u32; BUCKETS], kept: f64) {
        self.0.iter_mut().zip(counts).for_each(|(sum, count)| *sum = *sum * kept + f64::from(*count));
    }

    /// Returns the upper bound of the bucket holding the 99th percentile, or `None` if the count is below `least`.
    fn p99(&self, least: f64) -> Option<Duration> {
        let all: f64 = self.0.iter().sum();
        let mut longer = all * 0.01;
        let bucket = self.0.iter().rposition(|count| {
            longer -= count;
            longer < 0.0
        });
        let us = SHORTEST_US * (bucket? as f64 / STEPS).exp2();
        (all >= least).then(|| Duration::from_micros(us as u64))
    }
}

/// Recent and baseline latency of client writes. The baseline is only updated while no shard is being copied.
pub struct LatencyTracker {
    recent: Decaying,
    baseline: Decaying,
}

impl Default for LatencyTracker {
    fn default() -> LatencyTracker {
        LatencyTracker { recent: Decaying([0.0; BUCKETS]), baseline: Decaying([0.0; BUCKETS]) }
    }
}

impl LatencyTracker {
    /// Consumes the counts in `writes`; call once a second. Returns the recent p99 (zero without recent writes) and the
    /// baseline p99, or `None` until there are enough writes for a baseline.
    pub fn update(&mut self, writes: &WriteLatencies, is_copying: bool) -> Option<(Duration, Duration)> {
        let counts = writes.take();
        self.recent.add(&counts, RECENT);
        if !is_copying && counts.iter().any(|count| *count > 0) {
            self.baseline.add(&counts, BASELINE);
        }
        let baseline = self.baseline.p99(BASELINE_COUNT_MIN)?.max(BASELINE_MIN);
        // Ignore old writes once their total weight has decayed below 0.5.
        Some((self.recent.p99(0.5).unwrap_or_default(), baseline))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Simulates one second of writes, given as (count, latency in ms). Returns the recent and baseline p99 in ms.
    fn second(
        foreground: &mut LatencyTracker,
        is_copying: bool,
        took: &[(u64, u64)],
    ) -> Option<(u128, u128)> {
        let writes = WriteLatencies::default();
        took.iter().for_each(|(count, took)| (0..*count).for_each(|_| writes.record(ms(*took))));
        let (late, baseline) = foreground.update(&writes, is_copying)?;
        Some((late.as_millis(), baseline.as_millis()))
    }

    fn is_near(got: u128, wanted: u128) -> bool {
        (wanted..=wanted * 6 / 5).contains(&got)
    }

    #[test]
    fn a_duration_is_told_within_a_fifth_of_it_and_the_longest_and_shortest_have_a_place() {
        for us in [64, 100, 999, 5_000, 123_456, 60_000_000] {
            let told = SHORTEST_US * (bucket(Duration::from_micros(us)) as f64 / STEPS).exp2();
            assert!((us as f64..us as f64 * 1.2).contains(&told), "{us}: {told}");
        }
        assert_eq!((bucket(Duration::ZERO), bucket(Duration::MAX)), (0, BUCKETS - 1));
    }

    #[test]
    fn the_slowest_hundredth_counts() {
        let mut foreground = LatencyTracker::default();
        let (late, _) = second(&mut foreground, false, &[(995, 5), (5, 700)]).unwrap();
        assert!(is_near(late, 5), "{late}");
        let mut foreground = LatencyTracker::default();
        let (late, _) = second(&mut foreground, false, &[(980, 5), (20, 700)]).unwrap();
        assert!(is_near(late, 700), "{late}");
    }

    #[test]
    fn what_is_usual_is_learned_in_quiet_times_only() {
        let mut foreground = LatencyTracker::default();
        assert_eq!(second(&mut foreground, true, &[(100, 10)]), None, "it was never quiet");
        assert_eq!(second(&mut foreground, false, &[(5, 10)]), None, "too few");
        let (_, baseline) = second(&mut foreground, false, &[(100, 10)]).unwrap();
        assert!(is_near(baseline, 10), "{baseline}");
        for _ in 0..60 {
            let (late, baseline) = second(&mut foreground, true, &[(100, 80)]).unwrap();
            assert!(is_near(late, 80) && is_near(baseline, 10), "{late} {baseline}");
        }
        // The machine slows down while nothing is being copied, so the higher latency becomes the baseline.
        let told: Vec<_> = (0..120).filter_map(|_| second(&mut foreground, false, &[(100, 80)])).collect();
        assert!(is_near(told[119].1, 80), "{told:?}");
    }

    #[test]
    fn after_a_burst_and_in_silence_nobody_is_hurt() {
        let mut foreground = LatencyTracker::default();
        second(&mut foreground, false, &[(100, 10)]);
        second(&mut foreground, true, &[(3, 900)]);
        let told: Vec<_> = (0..30).map(|_| second(&mut foreground, true, &[]).unwrap().0).collect();
        assert!(is_near(told[0], 900) && told[29] == 0, "{told:?}");
        // The baseline has a floor, so that doubling a near-zero latency does not count as slow.
        let mut foreground = LatencyTracker::default();
        assert_eq!(second(&mut foreground, false, &[(100, 0)]).unwrap(), (0, 2));
    }
}
