//! The status of the cluster, and the operations on its nodes.

mod autopilot;
mod backups;
mod events;
mod gaps;
mod history;
mod jobs;
mod loss;
mod status;

use crate::resources::Environment;
use cluster_core::view::View;
use cluster_node::Status;
use history::History;
use model::Replica;
use parking_lot::Mutex;
use std::sync::Arc;

pub struct Cluster {
    env: Arc<Environment>,
    history: Mutex<History>,
}

impl Cluster {
    pub(crate) fn new(env: Arc<Environment>) -> Arc<Cluster> {
        Arc::new(Cluster { history: Mutex::new(History::new(env.cluster.view())), env })
    }

    /// Returns the cluster view, updated with this node's current read-only and damage state.
    pub fn view(&self) -> View {
        let mut view = View::clone(&self.env.cluster.view());
        let is_damaged = !view.uncovered(self.env.engine.damage()).is_empty();
        if let Some(own) = view.nodes.get_mut(&view.me) {
            own.is_read_only = self.env.engine.read_only().is_some();
            own.is_damaged = is_damaged;
        }
        view
    }

    /// Returns the cluster node's state and counters.
    pub fn node_status(&self) -> Status {
        self.env.cluster.status()
    }
}
