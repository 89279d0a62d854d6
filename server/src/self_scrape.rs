//! Stores the node's own metrics, so that a new user's first query returns data and incidents have a history.
//!
//! The `/metrics` text goes through the same parser and sink as other samples. It is labelled `job="sarsen"` and
//! `instance="host:port"`, and an `up` sample is added.

use crate::app::{App, Database};
use crate::time;
use ingest::exposition;
use model::{Batch, Sink};
use std::future::Future;
use std::sync::Arc;

/// Scrapes immediately and then at every interval, until `stopped` resolves. `instance` must be unique per node, so it
/// cannot be a wildcard address such as `0.0.0.0:7420`.
pub async fn run(app: Arc<App>, instance: String, stopped: impl Future<Output = ()>) {
    let interval = app.config.self_scrape_interval;
    if interval.is_zero() {
        return;
    }
    let mut stopped = std::pin::pin!(stopped);
    let mut tick = tokio::time::interval(interval);
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            () = &mut stopped => return,
        }
        let Some(db) = app.opened() else { continue };
        // Do not timestamp samples with a clock that may be wrong.
        if app.clock.doubt().is_some() {
            continue;
        }
        if let Err(reason) = scrape(&app, db, &instance).await {
            app.metrics.self_scrape_failures.inc();
            tracing::debug!(reason, "the node's own metrics could not be stored");
        }
    }
}

/// Returns the sink for the node's own metrics.
///
/// Until a cluster's first write, shards are simply reassigned whenever a node joins; afterwards they must be moved.
/// A self-scrape must not be that first write, because more nodes may be about to join. So until a client has written,
/// the samples go to the local engine only. Queries find those in shards that this node holds, and repair replicates
/// them. The node holds every shard if the cluster has no more nodes than the replication factor.
fn sink(db: &Database) -> Arc<dyn Sink> {
    match db.cluster.view().has_data {
        true => db.cluster.sink(None),
        false => db.engine.clone(),
    }
}

async fn scrape(app: &App, db: &Database, instance: &str) -> Result<(), String> {
    let text = format!("up 1\n{}", app.metrics.text(app));
    let label = |name: &str, value: &str| (name.to_string(), value.to_string());
    let options = exposition::Options {
        default_timestamp: time::now().0,
        extra_labels: vec![label("job", "sarsen"), label("instance", instance)],
        ..exposition::Options::default()
    };
    let sink = sink(db);
    let mut batch = Batch::default();
    let format = exposition::Format::OpenMetrics;
    let decoded = exposition::parse(text.as_bytes(), format, &options, &mut batch, sink.key(), &app.ingest())
        .map_err(|e| e.to_string())?;
    let mut batch = Arc::new(batch);
    let stored = ingest::store(&*sink, &mut batch, decoded, &app.ingest()).map_err(|e| e.to_string())?;
    if let Some(problem) = stored.problems.spelled_out().first() {
        return Err(problem.message.clone());
    }
    stored.durable.await.map_err(|e| e.to_string())
}
