//! Reports on samples hidden by the retention, and `POST /api/v1/admin/purge`, which deletes them without waiting for
//! the grace period.

mod shortened;

pub use shortened::Shortening;

use super::error::{ApiError, Kind};
use super::operations::{answer, run_blocking};
use super::params::Typed;
use crate::app::{App, Database};
use crate::time::print_rfc3339;
use crate::{clock, namespaces};
use axum::extract::State;
use axum::response::Response;
use cluster::view::Namespace;
use common::time::print_duration_ms;
use model::clock::{Clock, Standing};
use std::sync::Arc;
use std::time::Duration;
use storage::Amount;

/// `POST /api/v1/admin/purge`: immediately deletes this node's expired samples.
pub async fn purge(
    State(app): State<Arc<App>>,
    Typed(api::PurgeRequest { dry_run, trust_clock }): Typed<api::PurgeRequest>,
) -> Result<Response, ApiError> {
    let db = app.database()?;
    if dry_run && trust_clock && db.engine.clock().doubt().is_some() {
        // Confirming the clock would let expiry begin. While it is doubted, nothing is hidden yet.
        let namespace = db.cluster.view().namespaces.get(namespaces::DEFAULT).copied().unwrap_or_default();
        return Ok(answer(&hidden_by(&app, &db, &namespace).await.amount));
    }
    if trust_clock && !dry_run {
        db.engine.clock().confirm();
    }
    if let Some(doubt) = db.engine.clock().doubt() {
        return Err(ApiError::new(
            Kind::Conflict,
            format!(
                "{doubt}, so what is past the retention is not certain; set the clock right, or say that it is with `--trust-clock`"
            ),
        ));
    }
    let engine = db.engine.clone();
    let work = move || if dry_run { Ok(engine.hidden()) } else { engine.purge() };
    let amount = run_blocking(work).await?;
    if !dry_run {
        tracing::info!(
            samples = amount.samples,
            bytes = amount.bytes,
            "what was past the retention was removed on request"
        );
    }
    Ok(answer(&describe_amount(amount)))
}

fn describe_amount(Amount { samples, bytes, oldest }: Amount) -> api::Amount {
    api::Amount { samples, bytes, oldest: oldest.map(print_rfc3339) }
}

/// Returns how much of this node's data the retention of `namespace` would hide, and the grace period before deletion.
pub(super) async fn hidden_by(app: &App, db: &Database, namespace: &Namespace) -> api::Hidden {
    let (engine, retention_ms) =
        (db.engine.clone(), i64::try_from(namespace.retention_ms).ok().filter(|&ms| ms > 0));
    let hidden = tokio::task::spawn_blocking(move || engine.hidden_by(retention_ms)).await;
    api::Hidden { amount: describe_amount(hidden.unwrap_or_default()), removed_after: grace(app) }
}

/// Formats `retention_grace` as a duration string.
fn grace(app: &App) -> String {
    let grace: Duration = app.config.retention_grace;
    print_duration_ms(i64::try_from(grace.as_millis()).unwrap_or(i64::MAX))
}

/// Converts the clock's state to the API type.
pub fn describe_clock(machine: &Clock) -> api::Clock {
    let (standing, doubt) = match machine.standing() {
        Standing::Confirmed => ("confirmed", None),
        Standing::Unconfirmed => ("unconfirmed", None),
        Standing::Doubted(doubt) => ("doubted", Some(clock::sentence(doubt))),
    };
    let nodes = machine
        .nodes()
        .into_iter()
        .map(|(node, ahead_ms)| (cluster::placement::NodeId(node).to_string(), ahead_ms))
        .collect();
    api::Clock {
        now: print_rfc3339(machine.now()),
        standing: standing.to_owned(),
        doubt,
        nodes_ahead_ms: nodes,
    }
}
