//! All restrictions of a read, as one value.
//!
//! ```text
//! Restricted ─► Federated ─► for each namespace: Deduplicated ─► Confined ─► Downsampled ─► Prefetched ─► stored series
//! ```
//!
//! Invariant: queries, their fragments and the result cache apply the same restrictions, because all use a plan.

mod confined;
mod dedup;
mod envelope;
mod federated;
mod partial;
mod prefetched;
mod restricted;

pub use envelope::fragment_runner;
pub(super) use restricted::{Restricted, union};

use crate::namespace::{Namespace, NamespaceId, Snapshot};
use crate::resources::{Purpose, Scope};
use cluster_core::quorum::Consistency;
use cluster_node::{Node, ReadOptions};
use confined::{Confined, Expired};
use federated::Federated;
use model::downsample::{DAY_MS, Tiers};
use model::rollup::Rollup;
use model::{Clock, Matcher, Source, TimeRange};
use prefetched::Prefetched;
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct ReadPlan {
    pub scope: Scope,
    /// One for each namespace. There is at least one.
    parts: Vec<Part>,
}

struct Part {
    namespace: NamespaceId,
    expired: Expired,
    dedup_ms: Option<i64>,
    consistency: Consistency,
    rolled_up: Arc<[Rollup]>,
}

/// Plans with equal keys read the same samples within [`ReadPlan::cacheable`].
#[derive(Clone, Default, PartialEq)]
pub(super) struct CacheKey {
    pub namespaces: Vec<NamespaceId>,
    pub labels: Vec<(String, String)>,
    /// The filters as text. A compiled regular expression is large.
    pub filters: Vec<String>,
    pub tiers: Vec<Tiers>,
}

impl CacheKey {
    pub fn new(namespaces: Vec<NamespaceId>, scope: &Scope) -> CacheKey {
        let print = |filter: &Vec<Matcher>| crate::namespace::selector::print(filter);
        CacheKey {
            namespaces,
            labels: scope.labels.clone(),
            filters: scope.filters.iter().map(print).collect(),
            tiers: Vec::new(),
        }
    }

    /// Returns the latest time up to which summaries stand in for samples.
    pub fn horizon(&self) -> i64 {
        self.tiers.iter().map(|tiers| tiers.horizon).fold(i64::MIN, i64::max)
    }

    pub fn memory(&self) -> usize {
        let texts = self.labels.iter().flat_map(|(name, value)| [name, value]).chain(&self.filters);
        size_of_val(&self.namespaces[..])
            + size_of_val(&self.tiers[..])
            + texts.map(|text| size_of::<String>() + text.len()).sum::<usize>()
    }
}

impl ReadPlan {
    pub fn new(mut scope: Scope, namespaces: &[Arc<Namespace>], all: &Snapshot, clock: &Clock) -> ReadPlan {
        if scope.purpose == Purpose::Query {
            scope.hide_alert_state();
        }
        let part = |namespace: &Arc<Namespace>| Part {
            namespace: namespace.id.clone(),
            expired: Expired::of(
                namespace,
                !all.has_several(),
                scope.as_of.or_else(|| clock.cut_off(Some(0))),
            ),
            rolled_up: namespace.config.rolled_up.clone(),
            dedup_ms: namespace.config.dedup_interval.filter(|_| scope.purpose != Purpose::State),
            consistency: scope.consistency.unwrap_or(namespace.config.read_consistency),
        };
        ReadPlan { parts: namespaces.iter().map(part).collect(), scope }
    }

    /// Applies the plan to the series that `stored` returns for a consistency level.
    pub fn open(self, stored: impl Fn(Consistency) -> Arc<dyn Source>) -> Restricted {
        let mut parts = Vec::new();
        let mut named = Vec::new();
        for part @ Part { namespace, dedup_ms, consistency, .. } in &self.parts {
            let confined = Arc::new(Confined::new(part, stored(*consistency), self.scope.account.clone()));
            named.push((
                namespace.name.to_string(),
                dedup::deduplicate(confined.clone(), *dedup_ms, self.scope.own_metrics.clone()),
            ));
            parts.push(confined);
        }
        let source = if named.len() == 1 { named.remove(0).1 } else { Arc::new(Federated(named)) };
        Restricted { plan: self, source, parts }
    }

    /// Applies the plan to the series of the cluster.
    pub fn open_cluster(self, cluster: &Node, timeout: Duration) -> Restricted {
        let partial = self.scope.partial;
        // On a single node, the index is faster than filtering.
        let prefetch = self.scope.prefetch.clone().filter(|_| cluster.view().nodes.len() > 1);
        let namespace = self.scope.namespace.clone();
        let failure = Arc::default();
        self.open(|level| {
            let mut stored =
                cluster.source(ReadOptions { consistency: Some(level), partial, timeout: Some(timeout) });
            if partial {
                let shards = cluster.view().shards();
                stored = Arc::new(partial::Partial { stored, shards, failure: Arc::clone(&failure) });
            }
            match prefetch.clone() {
                Some(prefetch) => Arc::new(Prefetched { stored, namespace: namespace.to_string(), prefetch }),
                None => stored,
            }
        })
    }

    /// Returns `None` if results cannot be cached: deduplication reads samples beyond those whose digests are compared.
    pub(super) fn cache_key(&self) -> Option<CacheKey> {
        let namespaces =
            self.parts.iter().map(|part| part.dedup_ms.is_none().then(|| part.namespace.clone()));
        let tiers = self.parts.iter().map(|part| part.expired.tiers.clone()).collect();
        Some(CacheKey { tiers, ..CacheKey::new(namespaces.collect::<Option<_>>()?, &self.scope) })
    }

    /// Returns the time in which nothing has expired, given the samples that storage shows. Digests include expired rows.
    pub(super) fn cacheable(&self, stored: TimeRange) -> TimeRange {
        let first = |Part { expired, .. }: &Part| match expired.clip_for_all(TimeRange::ALL).min.0 {
            // A summary expires with its first sample.
            first if first < expired.tiers.horizon => first + DAY_MS,
            first => first.max(stored.min.0),
        };
        TimeRange::new(self.parts.iter().map(first).fold(i64::MIN, i64::max), stored.max.0)
    }

    /// Returns the stored rows that a read of `range` depends on, in whole windows of digests.
    pub(super) fn rows(&self, range: TimeRange) -> Vec<TimeRange> {
        let mut all = Vec::new();
        for tiers in self.parts.iter().map(|part| &part.expired.tiers) {
            all.extend(
                (range.max.0 > tiers.horizon)
                    .then(|| TimeRange::new(range.min.0.max(tiers.horizon), range.max.0)),
            );
            if range.min.0 <= tiers.horizon {
                // Old summaries rarely change, so all old ranges share their digests.
                all.extend(tiers.stored(TimeRange::new(i64::MIN, tiers.horizon)).flatten());
            }
        }
        all
    }

    /// Returns the rollups of all parts.
    pub(super) fn rolled_up(&self) -> impl Iterator<Item = &Rollup> {
        self.parts.iter().flat_map(|part| part.rolled_up.iter())
    }

    /// Returns the strictest consistency level of all parts.
    pub(super) fn consistency(&self) -> Option<Consistency> {
        self.parts.iter().map(|part| part.consistency).max_by_key(|level| *level as u8)
    }

    /// Returns the latest time up to which summaries stand in for samples, if they do.
    pub(super) fn summarized_until(&self) -> Option<i64> {
        self.parts.iter().map(|part| part.expired.tiers.horizon).max().filter(|horizon| *horizon > i64::MIN)
    }
}
