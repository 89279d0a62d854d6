//! The problems of the data and the cluster, as this node sees them.
//!
//! Every problem is derived from the current state, so none can outlive its cause.

use crate::database::Database;
use crate::resources::Environment;
use api::{Problem, ProblemKind};
use cluster_core::cold::Cold;
use cluster_core::safety;
use cluster_core::view::View;
use model::Replica;
use std::collections::BTreeSet;

impl Database {
    /// Returns the current problems. Cheap enough to call on every readiness probe.
    pub fn problems(&self) -> Vec<Problem> {
        // A new snapshot also discards the records of deleted namespaces.
        let view = self.catalog.snapshot().view.clone();
        let messages = [
            (ProblemKind::ReadOnly, self.env.engine.read_only()),
            (ProblemKind::Gap, safety::gaps(&view)),
            (ProblemKind::ColdObjectLost, view.details.cold.as_ref().and_then(Cold::describe_faults)),
            (ProblemKind::WorkRestarted, self.env.resources.supervisor.message()),
        ];
        let messages =
            messages.into_iter().filter_map(|(kind, text)| Some(Problem::from_message(kind, &text?)));
        let single = [
            self.cluster.sickness(),
            damage(&self.env.engine.damage()),
            self.writes.series.problem(),
            self.cluster.overdue_backup(),
            self.cluster.failing_backup(),
            self.cluster.missing_backup(),
            self.retention.metadata_limit(),
            self.local.missing_settings(),
            open_nodes(&view),
            suspended_size_limit(&self.env, &view),
        ];
        let several = [
            self.retention.hidden_data(),
            self.retention.failing_rollups(),
            self.usage.reached_limits(),
            self.writes.detector.suggestions(),
            self.env.resources.rejections.problems(self.env.clock().running_ms()),
        ];
        messages.chain(single.into_iter().flatten()).chain(several.into_iter().flatten()).collect()
    }
}

/// Summarizes the damage, if any. Entries are deduplicated, because one damaged location may affect many shards.
fn damage(found: &[model::Damage]) -> Option<Problem> {
    let places: BTreeSet<&str> = found.iter().map(|damage| damage.what.as_str()).collect();
    let first = places.first()?;
    let more = match places.len() {
        1 => String::new(),
        count => format!("; and {} more, which `sarsen status` lists", count - 1),
    };
    Some(Problem::new(
        ProblemKind::Damage,
        format!("samples on this node's disk are damaged, unreadable or missing: {first}{more}"),
        "check the disk, and restore a backup unless other copies repair them",
    ))
}

/// Warns if some nodes require no credentials although others do. Clients without credentials can read the warning, so
/// it names no address.
fn open_nodes(view: &View) -> Option<Problem> {
    let open = safety::open_nodes(view).len();
    let all = view.nodes.len();
    (open > 0).then(|| {
        Problem::new(
            ProblemKind::OpenNode,
            format!("{open} of {all} nodes serve all data without credentials, unlike the others"),
            "`sarsen cluster nodes` names them: restart them with --web-config-file",
        )
    })
}

fn suspended_size_limit(env: &Environment, view: &View) -> Option<Problem> {
    (view.has_cold_blocks() && env.settings().configured_size_limit(view).is_some()).then(|| {
        let cause = "`retention_bytes` removes nothing, because the oldest blocks are in the cold tier";
        let fix = "remove the setting, and limit the local size with `sarsen cold set --after`";
        Problem::new(ProblemKind::ConfigurationIgnored, cause, fix).with_reason("retention_bytes")
    })
}
