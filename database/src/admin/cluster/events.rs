//! Feeds this node's view to the [history](super::history), and logs and serves the events.

use super::Cluster;
use super::history::Now;
use api::{Event, EventLevel};
use std::sync::Arc;
use std::time::Duration;

/// Interval between observations of the view.
const INTERVAL: Duration = Duration::from_millis(250);

impl Cluster {
    pub fn events(&self) -> Vec<Event> {
        self.history.lock().events().cloned().collect()
    }

    /// Records and logs the cluster's events. Never returns.
    pub(crate) async fn record_history(self: Arc<Self>) {
        loop {
            let now = Now { ms: self.env.cluster.performer().now_ms(), wall_ms: self.now_ms() };
            let has_planned_moves = self.env.cluster.outlook().copies > 0;
            let events = self.history.lock().observe(now, self.env.cluster.view(), has_planned_moves);
            for Event { kind, level, text, .. } in events {
                match level {
                    EventLevel::Warn => tracing::warn!(event = kind.word(), "{text}"),
                    _ => tracing::info!(event = kind.word(), "{text}"),
                }
            }
            self.env.sleep(INTERVAL).await;
        }
    }
}
