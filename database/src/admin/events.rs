//! Feeds this node's view to the [history](super::history), and logs and serves the events.

use super::history::Now;
use crate::Database;
use api::{Event, EventLevel};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between observations of the view.
const INTERVAL: Duration = Duration::from_millis(250);

impl Database {
    pub fn events(&self) -> api::Events {
        api::Events { events: self.history.lock().events().cloned().collect() }
    }

    /// Records and logs the cluster's events. Never returns.
    pub(crate) async fn record_history(&self) {
        let started = Instant::now();
        loop {
            let now = Now { ms: started.elapsed().as_millis() as u64, wall_ms: self.now_ms() };
            let has_planned_moves = self.cluster.outlook().copies > 0;
            let events = self.history.lock().observe(now, self.cluster.view(), has_planned_moves);
            for Event { kind, level, text, .. } in events {
                match level {
                    EventLevel::Warn => tracing::warn!(event = kind.word(), "{text}"),
                    _ => tracing::info!(event = kind.word(), "{text}"),
                }
            }
            sleep(INTERVAL).await;
        }
    }
}
