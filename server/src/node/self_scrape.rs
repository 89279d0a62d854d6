//! Stores the node's own metrics, so that a new user's first query returns data and incidents have a history.
//!
//! The `/metrics` text goes through the same parser as other samples. It is labelled `job="sarsen"` and
//! `instance="host:port"`, and an `up` sample is added.

use crate::app::App;
use database::{Database, Error, Origin, Rows, Scope};
use ingest::exposition::{self, Format, Options};
use model::Batch;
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
        let labels = vec![("job".to_owned(), "sarsen".to_owned()), ("instance".to_owned(), instance.clone())];
        if let Err(error) = store(db, &format!("up 1\n{}", app.metrics_text()), labels).await {
            app.metrics.self_scrape_failures.inc();
            tracing::debug!(reason = %error, "the node's own metrics could not be stored");
        }
    }
}

async fn store(db: &Database, text: &str, extra_labels: Vec<(String, String)>) -> Result<(), Error> {
    let options = Options { default_timestamp: db.env.clock().now().0, extra_labels, ..Options::default() };
    let fill = &mut |batch: &mut Batch, key, limits: &ingest::Limits| {
        exposition::parse(text.as_bytes(), Format::OpenMetrics, &options, batch, key, limits)
    };
    let rows = Rows { batch: &mut Arc::default(), fill, assigned_time: None, is_large: false, program: 0 };
    let stored = db.writes.write(&db.writes.ticket(Origin::Own, Scope::default()), rows).await?;
    stored.problems.messages().first().map_or(Ok(()), |problem| Err(Error::Invalid(problem.message.clone())))
}
