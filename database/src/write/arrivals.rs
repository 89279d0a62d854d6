//! Collects the [`Arrivals`] of a namespace from all nodes.

use super::Pipeline;
use crate::namespace::Arrivals;
use cluster_node::Subject;
use futures_util::future::join_all;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;

/// Time for which the answers of the other nodes are reused, which is also the timeout for them.
const LIFETIME: Duration = Duration::from_millis(500);

impl Pipeline {
    pub(crate) fn answer_about_arrivals(self: &Arc<Self>) {
        let catalog = Arc::downgrade(&self.catalog);
        self.env.cluster.answer_about(Subject::Arrivals, move |name| {
            let namespace = catalog.upgrade()?.find(str::from_utf8(name).ok()?)?;
            Some(namespace.tenant.arrivals.lock().encode_to_vec())
        });
    }

    /// Returns the recent writes to a namespace, as far as the nodes that answer know them.
    pub async fn arrivals(&self, name: &str) -> Arrivals {
        let Some(namespace) = self.catalog.find(name) else { return Arrivals::default() };
        let cluster = &self.env.cluster;
        let mut asked = namespace.tenant.arrivals_asked.lock().await;
        let mut answers = Vec::new();
        if asked.is_none_or(|at| self.env.now() >= at + LIFETIME) {
            let view = cluster.view();
            let peers = view.nodes.keys().filter(|node| **node != view.me && view.answers(**node));
            let timeout_ms = LIFETIME.as_millis() as u64;
            answers = join_all(
                peers.map(|node| cluster.ask_about(Subject::Arrivals, *node, name.as_bytes(), timeout_ms)),
            )
            .await;
            *asked = Some(self.env.now());
        }
        let mut arrivals = namespace.tenant.arrivals.lock();
        let now_ms = self.env.clock().now().0;
        arrivals.forget_after(now_ms);
        for other in answers.into_iter().filter_map(|answer| Arrivals::decode(answer?).ok()) {
            arrivals.merge(now_ms, other);
        }
        arrivals.clone()
    }
}
