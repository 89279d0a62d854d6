//! Endpoints of the autopilot, which rebuilds the replicas of lost nodes unless it is paused or an external operator
//! holds the lease.

use super::commands::CommandId;
use super::error::ApiError;
use super::operations::answer;
use super::params::{NoParams, Typed};
use crate::app::App;
use api::{LeaseRequest, PauseRequest};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use cluster::node::Status;
use cluster::state::Command;
use std::sync::Arc;

/// Maximum length of a lease holder's name, in characters.
const HOLDER_CHARS_MAX: usize = 60;

fn lease_command(LeaseRequest { holder, ttl_s }: LeaseRequest) -> Result<Command, ApiError> {
    if holder.is_empty() || holder.chars().count() > HOLDER_CHARS_MAX || holder.contains(char::is_control) {
        return Err(ApiError::bad_data(format!(
            "the holder of a lease has a name of 1 to {HOLDER_CHARS_MAX} printable characters"
        )));
    }
    Ok(Command::HoldLease { holder, ttl_ms: ttl_s.saturating_mul(1000) })
}

/// `GET /api/v1/admin/cluster/autopilot` and `GET /api/v1/admin/cluster/lease`
pub async fn get(State(app): State<Arc<App>>, _: NoParams) -> Response {
    match app.database() {
        Ok(db) => answer(&describe(&db.cluster.status())),
        Err(error) => error.into_response(),
    }
}

/// `POST /api/v1/admin/cluster/autopilot`
pub async fn pause(
    State(app): State<Arc<App>>,
    id: CommandId,
    Typed(ask): Typed<PauseRequest>,
) -> Result<Response, ApiError> {
    changed(&app, &id, Command::PauseAutopilot { paused: ask.paused }).await
}

/// `POST /api/v1/admin/cluster/lease`
pub async fn hold(
    State(app): State<Arc<App>>,
    id: CommandId,
    Typed(ask): Typed<LeaseRequest>,
) -> Result<Response, ApiError> {
    changed(&app, &id, lease_command(ask)?).await
}

async fn changed(app: &App, id: &CommandId, command: Command) -> Result<Response, ApiError> {
    let db = app.database()?;
    id.propose(&db, command).await?;
    Ok(answer(&describe(&db.cluster.status())))
}

/// Returns the autopilot's state in API form. The cluster status includes it too.
pub fn describe(status: &Status) -> api::Autopilot {
    let lease = status.view.lease.as_ref();
    let held = &status.outlook.held;
    api::Autopilot {
        paused: status.view.autopilot_paused,
        lease: lease.map(|(holder, ttl_ms)| api::Lease { holder: holder.clone(), ttl_s: ttl_ms / 1000 }),
        held: (!held.is_empty()).then(|| held.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_has_a_holder_that_can_be_shown() {
        let hold = |holder: &str, ttl_s| lease_command(LeaseRequest { holder: holder.into(), ttl_s });
        let asked = hold("operator/0", 30).unwrap();
        assert_eq!(asked, Command::HoldLease { holder: "operator/0".into(), ttl_ms: 30_000 });
        for holder in ["", "a\u{1b}[2J", &"é".repeat(HOLDER_CHARS_MAX + 1)] {
            assert!(hold(holder, 30).unwrap_err().message.contains("printable"), "{holder:?}");
        }
    }
}
