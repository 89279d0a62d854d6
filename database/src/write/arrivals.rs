//! Records the [`Arrivals`] of a namespace, and collects them from all nodes.

use super::{Origin, Pipeline, Rows};
use crate::namespace::{Ages, Arrivals, Tenant};
use cluster_core::quorum::is_available;
use cluster_node::Subject;
use prost::Message;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Time for which the answers of the other nodes are reused, which is also the timeout for them.
const LIFETIME: Duration = Duration::from_millis(500);
/// Interval at which the node checks whether the cluster can take writes.
const UPTIME_INTERVAL: Duration = Duration::from_secs(1);

impl Pipeline {
    /// Records that the rows of a sender were stored.
    pub(super) fn record_arrival(&self, origin: Origin, tenant: &Tenant, rows: &Rows) {
        let now_ms = self.env.clock().now().0;
        let Some(ages) = Ages::of(now_ms, rows.batch) else { return };
        let delay_ms = match origin {
            // These rows are only the late part of their request.
            Origin::Failover => 0,
            _ => tenant.scrapers.lock().delay_ms(now_ms, rows.program, ages),
        };
        tenant.arrivals.lock().record(now_ms, delay_ms);
        tenant.rhythm.lock().record(now_ms / 1000);
    }

    /// Returns the last time in which the cluster could not take writes.
    fn outage(&self) -> Range<i64> {
        let view = self.env.cluster.view();
        let answers = |node| node == view.me || view.answers(node);
        let has_majority = view.nodes.keys().copied().all(answers)
            || view.placement.shards().iter().all(|replicas| is_available(replicas, answers));
        self.uptime.lock().observe(self.env.clock().now().0, has_majority)
    }

    pub(crate) async fn follow_uptime(self: Arc<Self>) {
        loop {
            self.outage();
            self.env.sleep(UPTIME_INTERVAL).await;
        }
    }

    pub(crate) fn answer_about_arrivals(self: &Arc<Self>) {
        let pipeline = Arc::downgrade(self);
        self.env.cluster.answer_about(Subject::Arrivals, move |name| {
            let pipeline = pipeline.upgrade()?;
            let namespace = pipeline.catalog.find(str::from_utf8(name).ok()?)?;
            let arrivals = namespace.tenant.arrivals.lock().clone();
            Some(arrivals.with_outage(pipeline.outage()).encode_to_vec())
        });
    }

    /// Returns the recent writes to a namespace, as far as the nodes that answer know them.
    pub async fn arrivals(&self, name: &str) -> Arrivals {
        let Some(namespace) = self.catalog.find(name) else { return Arrivals::default() };
        let mut asked = namespace.tenant.arrivals_asked.lock().await;
        let mut answers = BTreeMap::new();
        if asked.is_none_or(|at| self.env.now() >= at + LIFETIME) {
            let timeout_ms = LIFETIME.as_millis() as u64;
            answers = self.env.cluster.ask_peers(Subject::Arrivals, name.as_bytes(), timeout_ms).await;
            *asked = Some(self.env.now());
        }
        let mut arrivals = namespace.tenant.arrivals.lock();
        let now_ms = self.env.clock().now().0;
        arrivals.forget_after(now_ms);
        for other in answers.into_values().filter_map(|answer| Arrivals::decode(answer?).ok()) {
            self.uptime.lock().merge(other.outage());
            arrivals.merge(now_ms, other);
        }
        arrivals.clone().with_outage(self.outage())
    }
}
