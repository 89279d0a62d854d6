//! Lists and accepts [gaps](cluster_core::gaps).

use super::Cluster;
use crate::Error;
use cluster_core::state::Command;
use cluster_core::view::View;
use model::Lane;
use std::collections::BTreeMap;

impl Cluster {
    /// Returns the open gaps up to an id and, unless it is a dry run, gives up their samples.
    pub async fn accept_gaps(&self, request: &api::AcceptGaps) -> Result<api::Gaps, Error> {
        let through = match request.through {
            Some(through) => through,
            None if request.dry_run => u64::MAX,
            None => {
                let text =
                    "`through` is missing; set it to the highest id of the gaps, which `dry_run=true` lists";
                return Err(Error::Invalid(text.to_owned()));
            }
        };
        self.env.cluster.catch_up().await?;
        let gaps = describe(&self.env.cluster.view(), through);
        // Do not accept gaps that are recorded meanwhile.
        if let Some(through) = gaps.iter().map(|gap| gap.id).max().filter(|_| !request.dry_run) {
            tracing::warn!(gaps = %serde_json::json!(gaps), "accepting gaps");
            self.note_loss_for_backups().await?;
            self.env.cluster.propose(Command::AcceptGaps { through }).await?;
        }
        Ok(api::Gaps { gaps })
    }
}

/// Returns the open gaps with ids up to `through`, merged by their time.
pub(super) fn describe(view: &View, through: u64) -> Vec<api::Gap> {
    let mut merged = BTreeMap::new();
    for (id, gap) in view.gaps().filter(|(id, gap)| *id <= through && !gap.is_accepted) {
        let times = gap.times();
        let summaries = Lane::of(gap.rows()) == Lane::Summaries;
        let all: &mut api::Gap = merged.entry((times.min, times.max, summaries)).or_default();
        all.id = id;
        all.from_ms = (times.min.0 > i64::MIN).then_some(times.min.0);
        all.to_ms = (times.max.0 < i64::MAX).then_some(times.max.0);
        all.summaries = summaries;
        all.shards.insert(gap.shard().0);
        all.nodes.insert(gap.node().to_string());
    }
    merged.into_values().collect()
}
