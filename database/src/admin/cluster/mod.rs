//! The status of the cluster, and the operations on its nodes.

mod autopilot;
mod backups;
mod cold;
mod events;
mod gaps;
mod history;
mod jobs;
mod loss;
mod status;

use crate::resources::Environment;
use bytes::Bytes;
use cluster_core::health::Problem;
use cluster_core::placement::NodeId;
use cluster_core::probe::REPORTED;
use cluster_core::safety;
use cluster_core::view::View;
use cluster_node::{Status, Subject};
use history::History;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct Cluster {
    env: Arc<Environment>,
    history: Mutex<History>,
    /// The name of a backup that no node finds any more.
    missing_backup: Mutex<Option<String>>,
}

impl Cluster {
    pub(crate) fn new(env: Arc<Environment>) -> Arc<Cluster> {
        Arc::new(Cluster {
            history: Mutex::new(History::new(env.cluster.view())),
            missing_backup: Mutex::default(),
            env,
        })
    }

    /// Returns the cluster view, updated with this node's current findings about itself.
    pub fn view(&self) -> View {
        let mut view = View::clone(&self.env.cluster.view());
        if let Some(own) = view.nodes.get_mut(&view.me) {
            own.verdict.problems.retain(|problem| REPORTED.iter().all(|(reported, _)| reported != problem));
            own.verdict.problems.extend(self.env.cluster.own_problems());
        }
        view
    }

    /// Like [`cluster_node::Node::ask_about`], but does not wait for a node that is known not to answer.
    pub async fn ask(
        &self,
        subject: Subject,
        node: NodeId,
        question: &[u8],
        timeout_ms: u64,
    ) -> Option<Vec<u8>> {
        if !self.env.cluster.view().answers(node) {
            return None;
        }
        self.env.cluster.ask_about(subject, node, question, timeout_ms).await.map(Vec::from)
    }

    /// See [`cluster_node::Node::ask_peers`].
    pub async fn ask_peers(
        &self,
        subject: Subject,
        question: &[u8],
        timeout_ms: u64,
    ) -> BTreeMap<NodeId, Option<Bytes>> {
        self.env.cluster.ask_peers(subject, question, timeout_ms).await
    }

    /// Returns why this node cannot serve requests although other nodes can, if so.
    pub fn cut_off(&self) -> Option<String> {
        let problems = self.env.cluster.own_problems();
        let problem =
            [Problem::Behind, Problem::Isolated].into_iter().find(|problem| problems.contains(problem))?;
        Some(format!("this node {}; use another node", problem.predicates().0))
    }

    /// Describes the requests that fail because shards lack a majority, if any. It names no address.
    pub fn outage(&self) -> Option<String> {
        let safety::Shards { total, unavailable, .. } = safety::shards(&self.env.cluster.view());
        (unavailable > 0).then(|| {
            format!(
                "running, but {unavailable} of {total} shards lack a majority of their copies, so their writes and reads \
                 fail; `sarsen status` says why"
            )
        })
    }

    /// Describes this node's sickness, unless another problem does.
    pub(crate) fn sickness(&self) -> Option<api::Problem> {
        let view = self.view();
        let is_own = |problem: &Problem| match problem {
            Problem::ReadOnly | Problem::Damaged => false,
            Problem::Unreachable => !self.env.cluster.has_just_started(),
            _ => problem.is_sickness(),
        };
        let problems: Vec<Problem> = view.nodes.get(&view.me)?.problems().filter(is_own).collect();
        let predicates = problems.iter().map(|problem| problem.predicates().0.to_owned());
        let mut text = format!("this node {}", predicates.reduce(|all, one| format!("{all}, and {one}"))?);
        let mut fix = "check its machine and network, or replace the node";
        if view.is_own_disk_slow() {
            let latency = self.env.cluster.disk_latency();
            // The latency is that of all files, and says little while one of them is stalled.
            if !latency.is_stalled {
                let sync_ms = latency.sync.as_millis();
                text += &format!(": a sync takes {sync_ms} ms and a read {} ms", latency.read.as_millis());
            }
            fix = "check the disk, or replace the node";
        }
        Some(api::Problem::new(api::ProblemKind::Sick, text, fix))
    }

    /// Returns the cluster node's state and counters.
    pub fn node_status(&self) -> Status {
        self.env.cluster.status()
    }
}
