//! The limits of a namespace. They are for the whole cluster, but no request waits for another node:
//!
//! * Each node admits the active series of its own shards ([`series_on_node`]).
//! * Each node has the whole allowance of samples, and subtracts what the others report every second ([`RateLimiter`]).
//! * Concurrent queries are divided among the nodes in proportion to their demand ([`queries_on_node`]).

use super::Namespace;
use crate::Error;
use common::terminal::shell_word;

/// Time for which a namespace can save up its rate of samples, in seconds.
const BURST_S: f64 = 10.0;

pub(crate) struct Limit {
    pub setting: &'static str,
    /// The counted quantity, in the plural.
    what: &'static str,
}

pub(crate) const SERIES: Limit = Limit { setting: "series_max", what: "active series" };
pub(crate) const RATE: Limit = Limit { setting: "samples_per_second_max", what: "samples per second" };
pub(crate) const QUERIES: Limit = Limit { setting: "query_concurrency_max", what: "concurrent queries" };
pub(crate) const QUERY_SAMPLES: Limit =
    Limit { setting: "query_samples_max", what: "samples held by one query" };

impl Limit {
    /// Marks the namespace as throttled, and returns the message for a request that the limit refuses.
    pub fn reached(&self, namespace: &Namespace) -> String {
        namespace.tenant.is_throttled.store(true, std::sync::atomic::Ordering::Relaxed);
        let Limit { setting, what } = self;
        let name = namespace.name();
        let max = namespace.config.get(setting);
        format!(
            "the namespace `{name}` has reached its limit of {max} {what}; raise it with `sarsen ns apply {} {setting}=N`",
            shell_word(name)
        )
    }

    /// Counts and returns the error for a request that can succeed later.
    pub fn overloaded(&self, namespace: &Namespace, retry_after_s: u32) -> Error {
        namespace.tenant.counters.lock().refused_requests += 1;
        Error::Overloaded { message: self.reached(namespace), key: self.setting, retry_after_s }
    }
}

impl Error {
    /// Returns the delay in seconds after which a namespace may write again, if its rate of samples caused the error.
    pub fn throttled_s(&self) -> Option<u32> {
        match self {
            Error::Overloaded { key, retry_after_s, .. } if *key == RATE.setting => Some(*retry_after_s),
            _ => None,
        }
    }
}

/// Returns the limit of active series for a node that holds the part `held` of the shards. Series fall into shards at
/// random, so it has a margin of four standard deviations.
pub(crate) fn series_on_node(max: u64, held: f64) -> u64 {
    let mean = max as f64 * held;
    (mean + 4.0 * (mean * (1.0 - held)).sqrt()).ceil().max(1.0) as u64
}

/// Returns the limit of concurrent queries for a node that has `own` queries, while the others have `elsewhere`.
pub(crate) fn queries_on_node(max: u64, own: u64, elsewhere: u64) -> u64 {
    (max.saturating_mul(own) / (own + elsewhere).max(1)).max(1)
}

/// A leaky bucket. A request of any size is admitted while the bucket does not overflow.
#[derive(Default)]
pub(crate) struct RateLimiter {
    rate: u64,
    level: f64,
    at_ms: u64,
}

impl RateLimiter {
    fn leak(&mut self, rate: u64, now_ms: u64) {
        let leaked = rate as f64 * now_ms.saturating_sub(self.at_ms) as f64 / 1000.0;
        let level = if rate == self.rate { (self.level - leaked).max(0.0) } else { 0.0 };
        *self = RateLimiter { rate, level, at_ms: now_ms.max(self.at_ms) };
    }

    pub fn add(&mut self, rate: u64, now_ms: u64, samples: u64) {
        self.leak(rate, now_ms);
        self.level += samples as f64;
    }

    /// Returns the number of seconds until a request is admitted, or `None` if it is admitted now.
    pub fn wait_s(&mut self, rate: u64, now_ms: u64) -> Option<u32> {
        self.leak(rate, now_ms);
        let excess_s = self.level / rate as f64 - BURST_S;
        (excess_s > 0.0).then(|| excess_s.ceil() as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_report_to_each_other_admit_the_rate_together() {
        for offered in [[5_000, 0, 0], [3_000, 1_500, 500], [300, 300, 300]] {
            let (mut nodes, mut total) = (<[RateLimiter; 3]>::default(), 0);
            for now_ms in (0..1_000_000).step_by(1000) {
                let admitted =
                    [0, 1, 2].map(|n| if nodes[n].wait_s(1_000, now_ms).is_none() { offered[n] } else { 0 });
                total += admitted.iter().sum::<u64>();
                nodes.iter_mut().for_each(|node| node.add(1_000, now_ms, admitted.iter().sum()));
            }
            let expected = 1_000 * offered.iter().sum::<u64>().min(1_000);
            assert!((expected..=expected + 15_000).contains(&total), "{offered:?}: {total}");
        }
    }

    #[test]
    fn a_request_larger_than_the_burst_passes_and_is_paid_for_afterwards() {
        let mut limiter = RateLimiter::default();
        assert_eq!(limiter.wait_s(10, 0), None);
        limiter.add(10, 0, 1_000);
        assert_eq!((limiter.wait_s(10, 0), limiter.wait_s(10, 90_000)), (Some(90), None));
        limiter.add(10, 90_000, 1_000);
        assert_eq!(limiter.wait_s(20, 90_000), None);
    }

    #[test]
    fn a_node_gets_its_part_of_a_limit() {
        assert_eq!([1.0, 0.5, 0.0].map(|held| series_on_node(10_000, held)), [10_000, 5_200, 1]);
        assert_eq!(
            [(9, 0), (6, 2), (1, 100)].map(|(own, others)| queries_on_node(4, own, others)),
            [4, 3, 1]
        );
    }
}
