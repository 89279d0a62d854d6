//! Expires the metadata of metric families that no sender describes any more, and that have no series in any shard.

use super::Retention;
use crate::Error;
use api::{Problem, ProblemKind};
use cluster_core::quorum::Consistency;
use cluster_node::ReadOptions;
use model::labels::METRIC_NAME;
use model::namespace::{self, FAMILY_SUFFIXES};
use model::{LabelQuery, Share, TimeRange};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Retention {
    /// Ends a round of expiry, and returns the number of removed families. All nodes must call it at the same interval.
    pub async fn expire_metadata(self: &Arc<Self>) -> Result<usize, Error> {
        // Nodes pass on only changes, so the others would not learn that a family is still described.
        self.env.cluster.resend_metadata();
        let mut idle = BTreeMap::<String, BTreeSet<String>>::new();
        for family in self.env.engine.age_metadata() {
            idle.entry(namespace::unqualify(&family).0.to_owned()).or_default().insert(family);
        }

        let retention = self.clone();
        let expire = move || {
            let mut unused = BTreeSet::new();
            for (namespace, families) in idle {
                unused.extend(retention.without_series(&namespace, families).into_iter().flatten());
            }
            retention.env.engine.expire_metadata(unused)
        };
        Ok(self.env.blocking("metadata", expire).await??)
    }

    /// Returns those of the qualified `families` that have no series, or `None` without a complete answer. Blocks.
    fn without_series(&self, namespace: &str, mut families: BTreeSet<String>) -> Option<BTreeSet<String>> {
        let query = LabelQuery {
            selectors: vec![vec![namespace::matcher(namespace)]],
            range: TimeRange::ALL,
            limit: None,
            shards: None,
            account: self.env.resources.ledger.account(Share::Maintenance),
        };
        let options = ReadOptions { consistency: Some(Consistency::Majority), ..ReadOptions::default() };
        let names = self.env.cluster.source(options).label_values(METRIC_NAME, &query).ok()?;
        for name in &names.items {
            for family in FAMILY_SUFFIXES.iter().filter_map(|suffix| name.strip_suffix(suffix)) {
                families.remove(&*namespace::qualify(namespace, family));
            }
        }
        names.warnings.is_empty().then_some(families)
    }

    /// Warns if metadata has recently been ignored for lack of room.
    pub(crate) fn metadata_limit(&self) -> Option<Problem> {
        let ignored = self.env.engine.ignored_metadata()?;
        let (namespace, family) = namespace::unqualify(&ignored);
        let cause = format!(
            "there is no room for the type and help text of further metrics, such as {family:?} in `{namespace}`, but their samples are stored"
        );
        let fix = "delete the series of unused metrics, or let them expire";
        Some(Problem::new(ProblemKind::MetadataLimit, cause, fix).in_namespace(namespace))
    }
}
