//! Limits the rate of new series, explains why they are refused, and slows down backfills that outrun the flushes.

use crate::namespace::Namespace;
use crate::namespace::limits::SERIES;
use crate::resources::Environment;
use api::{Problem, ProblemKind};
use ingest::{Reason, Stored};
use model::namespace::DEFAULT;
use model::{Batch, RejectReason};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::{Growth, NamespaceRefusal, SeriesLimit};

/// Maximum delay of the answer to a backfill. It stays below the timeouts of senders.
const BACKFILL_DELAY_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between updates of the rate of new series.
const RATE_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which the growth of a metric is reused, because examining it visits the metric's series.
const GROWTH_LIFETIME: Duration = Duration::from_secs(1);
/// Number of series on this node from which a metric can show the label by which it grows.
const GROWING_SERIES_MIN: u64 = 4;
/// The [reason](Problem::reason) of every problem that rejects new series.
const REASON: &str = "series_limit";

pub struct SeriesLimiter {
    env: Arc<Environment>,
    /// The key is a namespace, or `None` for the node.
    examined: Mutex<BTreeMap<Option<String>, RecentGrowth>>,
}

/// The time until which a result is reused, and the result.
type RecentGrowth = (Duration, Option<Growth>);

impl SeriesLimiter {
    pub(super) fn new(env: Arc<Environment>) -> SeriesLimiter {
        SeriesLimiter { env, examined: Mutex::default() }
    }

    /// Limits the series creation rate with a leaky bucket. While the bucket overflows, new series must wait. The level is
    /// only updated every few seconds, so the burst limit can be exceeded by the series created in between.
    pub(crate) async fn limit_creation(self: Arc<Self>) {
        let mut level = 0.0;
        loop {
            let start = self.env.now();
            let before = self.env.engine.series_created();
            self.env.sleep(RATE_INTERVAL).await;
            let settings = self.env.settings();
            let leaked = settings.series_created_rate_max as f64 * (self.env.now() - start).as_secs_f64();
            level = (level - leaked).max(0.0) + (self.env.engine.series_created() - before) as f64;
            self.env.engine.pause_new_series(level > settings.series_created_burst_max as f64);
        }
    }

    /// Returns the recent result of `examine` for a namespace or the node.
    fn recent_growth(
        &self,
        namespace: Option<&str>,
        examine: impl FnOnce() -> Option<Growth>,
    ) -> Option<Growth> {
        let key = namespace.map(str::to_owned);
        {
            let mut examined = self.examined.lock();
            examined.retain(|_, (until, _)| self.env.now() < *until);
            if let Some((_, growth)) = examined.get(&key) {
                return growth.clone();
            }
        }

        let growth = examine();
        self.examined.lock().insert(key, (self.env.now() + GROWTH_LIFETIME, growth.clone()));
        growth
    }

    /// Describes the limit of this node while it rejects new series.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let SeriesLimit { active, key, is_full } = self.env.engine.series_limit()?;
        let which = if is_full { "ones" } else { "series of fast growing metrics" };
        let cause = format!("this node has {active} active series and rejects new {which}");
        let fix = format!("add nodes, raise `{key}`, or send fewer");
        let problem = Problem::new(ProblemKind::SeriesLimit, cause, fix).with_reason(REASON);

        Some(match self.recent_growth(None, || self.env.engine.growth()) {
            Some(growth @ Growth::Explosion(_)) => {
                Problem { kind: ProblemKind::Explosion, ..explain(problem, growth) }
            }
            Some(growth) => explain(problem, growth),
            None => problem,
        })
    }

    /// Reports that a namespace has reached its `series_max`, and returns the message for its sender.
    fn report_series_max(&self, namespace: &Namespace, metric: Option<&str>) -> String {
        let name = namespace.name();
        let mut problem =
            Problem { kind: ProblemKind::SeriesMax, ..SERIES.problem(namespace).with_reason(REASON) };
        let examine = || self.env.engine.growth_of(name, metric?, GROWING_SERIES_MIN);
        if let Some(growth) = self.recent_growth(Some(name), examine) {
            problem = explain(problem, growth);
        } else if let Some(metric) = metric {
            problem.cause += &format!(", and rejects new series of metrics such as {metric:?}");
        }

        let message = problem.text();
        SERIES.report(namespace, problem, self.env.clock().running_ms());
        message
    }

    /// Completes a durable write: names the cause of refused rows, and delays a backfill while flushes are behind.
    pub(crate) async fn finish_write(&self, namespace: &Namespace, stored: &mut Stored, batch: &Batch) {
        if !stored.problems.is_empty() {
            let rejected: u64 = stored.problems.tallies().map(|(_, tally)| tally.rows).sum();
            namespace.tenant.counters.lock().rejected_samples += rejected;
        }
        if let Some(horizon) = namespace.horizon.filter(|horizon| *horizon > i64::MIN)
            && stored.problems.tally(Reason::Rejected(RejectReason::TooOld)).problems > 0
        {
            stored.problems.cause = Some(format!(
                "out of bounds: summaries have replaced the samples of `{}` up to {}, whatever its `retention` is now. It keeps {}; write older samples to another namespace",
                namespace.name(),
                common::time::print_rfc3339(horizon),
                namespace.lifetimes(self.env.clock().cut_off(Some(0)))
            ));
            stored.problems.reword(
                RejectReason::TooOld,
                "out of bounds: timestamp is older than the retention or the horizon",
            );
        }
        if stored.problems.tally(Reason::Rejected(RejectReason::SeriesLimit)).problems > 0 {
            let own = self.env.engine.namespace_refusal(namespace.name());
            stored.problems.cause = self.refusal_cause(namespace.name(), own);
            // If this node refuses nothing, the replicas have most likely reached their part of the namespace's limit.
            let has_limit = namespace.config.series_max.is_some();
            if own == Some(NamespaceRefusal::Limit) || has_limit && stored.problems.cause.is_none() {
                stored.problems.cause =
                    Some(self.report_series_max(namespace, stored.problems.refused_metric.as_deref()));
                stored.problems.reword(RejectReason::SeriesLimit, "too many series in the namespace");
            }
        }
        if self.env.engine.is_outrunning_flushes(batch) {
            let until = self.env.now() + BACKFILL_DELAY_MAX;
            while self.env.engine.is_outrunning_flushes(batch) && self.env.now() < until {
                self.env.sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn refusal_cause(&self, namespace: &str, own: Option<NamespaceRefusal>) -> Option<String> {
        let growth = self.env.engine.growth().filter(|growth| match growth {
            Growth::Explosion(storage::Explosion { namespace: name, .. })
            | Growth::Broad { namespace: name, .. } => name == namespace,
        });
        if !matches!(growth, Some(Growth::Explosion(_))) && own == Some(NamespaceRefusal::Share) {
            return Some(format!(
                "too many series: the namespace `{namespace}` has most of this node's series, and the rest is kept for others; raise `limits.series_max` and `{}`, or send fewer",
                resources::memory::KEY
            ));
        }
        let SeriesLimit { active, key, .. } = self.env.engine.series_limit()?;
        let remedy = match key {
            resources::memory::KEY => format!("add nodes or memory (`{key}`)"),
            _ => format!("add nodes, or raise `{key}`"),
        };
        Some(match growth {
            Some(Growth::Broad { label, .. }) => format!(
                "too many series: this node has {active} active series, and many metrics grow with the label {label:?}; {remedy}"
            ),
            Some(Growth::Explosion(storage::Explosion { metric, label, series, .. })) => format!(
                "too many series: the metric {metric:?} has {series} series on this node and grows by its label {label:?}; drop that label at the sender and delete the metric's series, or raise `{key}`"
            ),
            None => {
                format!("too many series: this node has {active} active series; {remedy}, or send fewer")
            }
        })
    }
}

/// Adds the label by which the refused series grow to the problem of a limit.
fn explain(problem: Problem, growth: Growth) -> Problem {
    let Problem { cause, fix, .. } = &problem;
    match growth {
        Growth::Broad { label, .. } => {
            Problem { cause: format!("{cause}: many metrics grow with the label {label:?}"), ..problem }
        }
        Growth::Explosion(storage::Explosion { namespace, metric, label, series }) => Problem {
            cause: format!(
                "{cause}: the metric {metric:?} has {series} series on this node and grows by its label {label:?}"
            ),
            fix: format!("drop that label at the sender, or {fix}"),
            namespace: Some(namespace.clone()),
            explosion: Some(api::Explosion {
                namespace: (namespace != DEFAULT).then_some(namespace),
                metric,
                label,
                series,
            }),
            ..problem
        },
    }
}
