//! The endpoints below `/api/v1/admin/cold`.

use super::admin::CommandId;
use super::audit::with_changes;
use super::error::ApiError;
use super::json::answer;
use super::params::{NoParams, Typed};
use crate::app::App;
use axum::extract::State;
use axum::response::Response;
use backup::cold::Tier;
use std::sync::Arc;

type Shared = State<Arc<App>>;
type Reply = Result<Response, ApiError>;

/// Runs `work`, which blocks.
async fn with_tier<T: Send + 'static>(
    app: &App,
    work: impl FnOnce(&Tier) -> Result<T, backup::Error> + Send + 'static,
) -> Result<T, ApiError> {
    app.database()?;
    let tier = app.cold.get().expect("BUG: the database is open without the cold tier").clone();
    Ok(tokio::task::spawn_blocking(move || work(&tier)).await.map_err(|_| database::Error::Panicked)??)
}

/// `GET /api/v1/admin/cold`
pub async fn status(app: Shared, _: NoParams) -> Reply {
    let tier = app.database()?.cluster.cold().unwrap_or_default();
    Ok(answer(&api::ColdTier { failure: app.cold.get().and_then(|tier| tier.failure()), ..tier }))
}

/// `POST /api/v1/admin/cold/set`
pub async fn set(app: Shared, id: CommandId, Typed(request): Typed<api::SetCold>) -> Reply {
    let is_dry_run = request.dry_run;
    let changed = with_tier(&app, move |tier| tier.set(id.bytes(), &request)).await?;
    // A location may have a secret, so the record does not name it.
    let change = changed
        .after
        .iter()
        .filter(|_| !is_dry_run)
        .map(|after| format!("set the cold tier to take blocks after {after}"));
    Ok(with_changes(answer(&changed), change))
}

/// `POST /api/v1/admin/cold/off`
pub async fn turn_off(app: Shared, id: CommandId, Typed(request): Typed<api::TurnColdOff>) -> Reply {
    let change = (!request.dry_run).then(|| "turned the cold tier off".to_owned());
    let changed = with_tier(&app, move |tier| tier.turn_off(id.bytes(), &request)).await?;
    Ok(with_changes(answer(&changed), change))
}

/// `POST /api/v1/admin/cold/discard`
pub async fn discard(app: Shared, id: CommandId, Typed(request): Typed<api::DiscardCold>) -> Reply {
    let discarded = with_tier(&app, move |tier| tier.discard(id.bytes(), &request)).await?;
    let change = (!discarded.is_empty())
        .then(|| format!("gave up the samples of {} of the cold objects", discarded.len()));
    Ok(with_changes(answer(&discarded), change))
}
