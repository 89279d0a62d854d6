//! The limits of a namespace. They are for the whole cluster, but no request waits for another node:
//!
//! * Each node admits the active series of its own shards ([`series_on_node`]).
//! * Each node has the whole allowance of samples, and subtracts what the others report every second ([`RateLimiter`]).
//! * Concurrent queries are divided among the nodes in proportion to their demand ([`queries_on_node`]).

use super::Namespace;
use crate::Error;
use api::{Problem, ProblemKind};
use common::terminal::shell_word;
use common::time::print_duration_ms;
use std::sync::atomic::Ordering::Relaxed;

/// Time for which a namespace can save up its rate of samples, in seconds.
const BURST_S: f64 = 10.0;
/// Time for which a limit is reported after its last refusal, or after the wait that it has imposed.
const REPORTED_MS: u64 = 60_000;
/// The key of the node's limit of which each namespace has a fair share.
const DISK: &str = "limits.disk_free_min";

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

/// The last refusal by one limit on this node.
pub(crate) struct Reached {
    /// The value that the limit had.
    max: String,
    /// Running time until which a client was told to wait.
    wait_until_ms: u64,
    problem: Problem,
}

impl Limit {
    /// Describes this limit as the cause of refusals.
    pub fn problem(&self, namespace: &Namespace) -> Problem {
        let Limit { setting, what } = self;
        let name = namespace.name();
        let max = namespace.config.get(setting);
        let cause = format!("the namespace `{name}` has reached its limit of {max} {what}");
        let fix = format!("raise it with `sarsen ns apply {} {setting}=N`", shell_word(name));
        Problem::new(ProblemKind::Throttled, cause, fix).with_reason(*setting).in_namespace(name)
    }

    /// Reports `problem` for a while after the running time `wait_until_ms`.
    pub fn report(&self, namespace: &Namespace, problem: Problem, wait_until_ms: u64) {
        let reached = Reached { max: namespace.config.get(self.setting), wait_until_ms, problem };
        namespace.tenant.reached.lock().insert(self.setting, reached);
    }

    /// Counts and reports a refused request, and returns its message.
    pub fn refuse(&self, namespace: &Namespace, wait_until_ms: u64) -> String {
        namespace.tenant.counters.lock().refused_requests += 1;
        let problem = self.problem(namespace);
        let message = problem.text();
        self.report(namespace, problem, wait_until_ms);
        message
    }

    /// Like [`Limit::refuse`], for a request that can succeed later.
    pub fn overloaded(&self, namespace: &Namespace, now_ms: u64, retry_after_s: u32) -> Error {
        let message = self.refuse(namespace, now_ms + 1000 * u64::from(retry_after_s));
        Error::Overloaded { message, key: self.setting, retry_after_s }
    }
}

impl Namespace {
    /// Returns the limits whose refusals still have an effect. A client waits as it was told, even if the limit changes.
    pub(crate) fn reached_limits(&self, now_ms: u64) -> Vec<Problem> {
        let mut reached = self.tenant.reached.lock();
        let is_changed = |setting: &str, one: &Reached| self.config.get(setting) != one.max;
        reached.retain(|setting, one| {
            now_ms < one.wait_until_ms + if is_changed(setting, one) { 0 } else { REPORTED_MS }
        });

        let mut problems = Vec::from_iter(self.full_disk());
        for (setting, one) in &*reached {
            let mut problem = one.problem.clone();
            if *setting == RATE.setting {
                problem.cause += ", so its samples arrive late";
                if let Some(wait_ms) = one.wait_until_ms.checked_sub(now_ms) {
                    let wait = print_duration_ms(wait_ms.next_multiple_of(1000) as i64);
                    problem.cause += &format!(": senders have to wait for {wait} more");
                }
            }
            if is_changed(setting, one) {
                "the limit has changed since; restart the senders to end their wait"
                    .clone_into(&mut problem.fix);
            }
            problems.push(problem);
        }
        problems
    }

    /// Fails if the namespace has used up its share of this node's disk.
    pub(crate) fn check_disk(&self) -> Result<(), Error> {
        let Some(problem) = self.full_disk() else { return Ok(()) };
        self.tenant.counters.lock().refused_requests += 1;
        Err(Error::Overloaded { message: problem.text(), key: DISK, retry_after_s: 60 })
    }

    fn full_disk(&self) -> Option<Problem> {
        self.tenant.fills_disk.load(Relaxed).then(|| {
            let name = self.name();
            let cause = format!(
                "the disk is nearly full, and the rest is kept for namespaces that are smaller than `{name}`"
            );
            let fix = "add space, or shorten its retention and run `sarsen ns purge`";
            Problem::new(ProblemKind::Throttled, cause, fix).with_reason(DISK).in_namespace(name)
        })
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
