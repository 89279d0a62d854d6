//! Notices a pair of senders that no setting handles, by looking at one written series every few seconds.

use crate::namespace::{Catalog, Namespace, NamespaceId};
use crate::read::Queries;
use crate::resources::Environment;
use api::{Problem, ProblemKind};
use common::terminal::shell_word;
use common::time::print_duration_ms;
use model::{Account, Batch, Labels, Matcher, Samples, Selection, Share, Source, TimeRange, labels};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
const ADVICE_LIFETIME: Duration = Duration::from_secs(300);
/// Age up to which samples are examined.
const RECENT_MS: i64 = 300_000;
/// Number of samples that must show the rhythm of two senders.
const RHYTHM_SAMPLES: usize = 8;
/// Maximum number of series that one look may select.
const SERIES_MAX: usize = 1_000;
/// Labels that only pairs use.
const REPLICA_LABELS: [&str; 2] = ["__replica__", "prometheus_replica"];
/// Labels that commonly name a pair.
const GROUP_LABELS: [&str; 2] = ["cluster", "prometheus"];

pub struct PairDetector {
    env: Arc<Environment>,
    catalog: Arc<Catalog>,
    queries: Arc<Queries>,
    /// Whether `offered` is set.
    has_series: AtomicBool,
    /// A series and its namespace.
    offered: Mutex<Option<(NamespaceId, Labels)>>,
    suggestion: Mutex<Option<Problem>>,
    /// Advice from the write routes by its setting, with the time at which it ends.
    reported: Mutex<BTreeMap<&'static str, (Duration, Problem)>>,
}

impl PairDetector {
    pub(super) fn new(
        env: Arc<Environment>,
        catalog: Arc<Catalog>,
        queries: Arc<Queries>,
    ) -> Arc<PairDetector> {
        let (has_series, offered, suggestion, reported) = Default::default();
        Arc::new(PairDetector { env, catalog, queries, has_series, offered, suggestion, reported })
    }

    /// Takes one series of a write if the next look needs it. Otherwise this only loads a flag.
    pub(super) fn offer(&self, namespace: &Namespace, batch: &Batch) {
        if self.has_series.load(Relaxed) || batch.series.is_empty() {
            return;
        }
        let bytes = batch.labels(&batch.series[self.env.now().as_micros() as usize % batch.series.len()]);
        self.has_series.store(true, Relaxed);
        *self.offered.lock() = (bytes.len() < 1 << 16 && labels::is_canonical(bytes))
            .then(|| (namespace.id.clone(), Labels::from_canonical(bytes)));
    }

    /// Returns advice if this node has seen senders that need a setting.
    pub(crate) fn suggestions(&self) -> Vec<Problem> {
        let mut reported = self.reported.lock();
        reported.retain(|_, (until, _)| self.env.now() < *until);
        let reported = reported.values().map(|(_, problem)| problem.clone());
        self.suggestion.lock().clone().into_iter().chain(reported).collect()
    }

    /// Shows the problem that `setting` would solve for a while. `describe` is called only if it is not shown yet.
    pub fn suggest(&self, setting: &'static str, describe: impl FnOnce() -> Problem) {
        let until = self.env.now() + ADVICE_LIFETIME;
        let mut reported = self.reported.lock();
        reported.entry(setting).or_insert_with(|| (until, describe().with_reason(setting))).0 = until;
    }

    pub(crate) async fn run(self: Arc<Self>) {
        // The series that last showed a pair. It is examined until it no longer does.
        let mut evidence = None;
        loop {
            self.env.sleep(INTERVAL).await;
            let offered = self.offered.lock().take();
            self.has_series.store(false, Relaxed);
            let mut found = None;
            if evidence.is_some() || offered.is_some() {
                let detector = self.clone();
                let look = move || {
                    [evidence, offered]
                        .into_iter()
                        .flatten()
                        .find_map(|one| Some((detector.advise(&one.0, &one.1)?, one)))
                };
                found = self.env.blocking("pair detection", look).await.ok().flatten();
            }
            (*self.suggestion.lock(), evidence) = found.unzip();
        }
    }

    fn advise(&self, id: &NamespaceId, series: &Labels) -> Option<Problem> {
        let namespace = self.catalog.find(&id.name).filter(|found| found.id == *id)?;
        let suggest = |setting: &str, cause: &str, effect: &str, value: String| {
            let fix = format!("{effect} with `sarsen ns apply {} {setting}={value}`", shell_word(&id.name));
            Some(
                Problem::new(ProblemKind::Suggestion, cause, fix)
                    .with_reason(setting)
                    .in_namespace(&*id.name),
            )
        };
        let range = TimeRange::new(self.env.clock().now().0 - RECENT_MS, i64::MAX);
        let account = self.env.resources.ledger.account(Share::Queries);
        if let Some((replica, _)) =
            series.iter().find(|(name, _)| REPLICA_LABELS.contains(name) || *name == "replica")
            && namespace.config.ha_replica_label.is_none()
        {
            let source = self.queries.plan_stored(&namespace).open_cluster(&self.env.cluster, INTERVAL);
            let times = sample_times(&source, series, replica, range, &account)?;
            // The series of one sender, such as those of a database's replicas, share the times of their scrapes.
            let has_own_times =
                |other: &Vec<i64>| other.iter().all(|time| times[0].binary_search(time).is_err());
            let is_pair =
                times.iter().skip(1).any(|other| REPLICA_LABELS.contains(&replica) || has_own_times(other));
            if is_pair {
                let group: Vec<&str> =
                    GROUP_LABELS.into_iter().filter(|name| series.get(name).is_some()).collect();
                let cause = format!(
                    "two senders write the same series with different values of the label {replica}, so sums count them twice"
                );
                let value = format!("{replica} ha_group_labels={}", group.join(","));
                return suggest("ha_replica_label", &cause, "store one", value);
            }
        }
        if namespace.config.dedup_interval.is_some() {
            return None;
        }
        let local = self.queries.plan_stored(&namespace).open(|_| self.env.engine.clone());
        let interval_ms = shared_interval_ms(sample_times(&local, series, "", range, &account)?.first()?)?;
        let cause = "two senders write series with equal labels, which can cause false counter resets";
        suggest("dedup_interval", cause, "read one sample per scrape", print_duration_ms(interval_ms))
    }
}

/// Returns the sample times of each series that equals `series`, except in the label `ignored`.
fn sample_times(
    source: &dyn Source,
    series: &Labels,
    ignored: &str,
    range: TimeRange,
    account: &Account,
) -> Option<Vec<Vec<i64>>> {
    let common = series.with(ignored, "");
    let matchers = common.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
    let selection =
        Selection { matchers, range, series_max: SERIES_MAX, shards: None, account: account.clone() };
    let (set, mut all) = (source.select(&selection).ok()?, Vec::new());
    for index in (0..set.len()).filter(|index| set.labels(*index).with(ignored, "") == common).take(4) {
        let mut samples = Samples::default();
        set.read(index, range, &mut samples).ok()?;
        all.extend(Some(samples.timestamps).filter(|times| !times.is_empty()));
    }
    Some(all)
}

/// Returns the scrape interval, if the last times alternate between two senders that both have this interval.
fn shared_interval_ms(times: &[i64]) -> Option<i64> {
    let times: &[i64; RHYTHM_SAMPLES] = times.last_chunk()?;
    let interval_ms = (times[2].checked_sub(times[0])?.checked_add(500)?) / 1000 * 1000;
    let alternates = |&[a, b, c]: &[i64; 3]| {
        let (first, second, interval_ms) = (b.abs_diff(a), c.abs_diff(b), interval_ms as u64);
        (first + second).abs_diff(interval_ms) <= interval_ms / 50
            && first.abs_diff(second) > interval_ms / 25
    };
    times.array_windows().all(alternates).then_some(interval_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_interleaved_senders_are_told_from_one() {
        let pair =
            |offset: i64| (0..5).flat_map(|n| [n * 15_000, n * 15_000 + offset + n]).collect::<Vec<_>>();
        assert_eq!([1, 4_000, 14_000].map(|offset| shared_interval_ms(&pair(offset))), [Some(15_000); 3]);
        assert_eq!(shared_interval_ms(&pair(4_000)[..7]), None);
        assert_eq!(shared_interval_ms(&(0..9).map(|n| n * 15_000 + n % 2 * 20).collect::<Vec<_>>()), None);
        assert_eq!(shared_interval_ms(&(0..9).map(|n| n * n * 1_000).collect::<Vec<_>>()), None);
        assert_eq!(shared_interval_ms(&(0..9).collect::<Vec<_>>()), None);
    }
}
