//! The endpoints below `/api/v1/admin/backups`.

use super::admin::CommandId;
use super::error::{ApiError, Kind};
use super::json::answer;
use super::params::Typed;
use crate::app::App;
use axum::extract::State;
use axum::response::Response;
use backup::{Error, Service};
use std::sync::Arc;

type Shared = State<Arc<App>>;
type Reply = Result<Response, ApiError>;

/// Responds with the result of `request`, which blocks.
async fn respond<T: serde::Serialize + Send + 'static>(
    app: &App,
    request: impl FnOnce(&Service) -> Result<T, Error> + Send + 'static,
) -> Reply {
    app.database()?;
    let service = app.backups.get().expect("BUG: the database is open without backups").clone();
    let result = tokio::task::spawn_blocking(move || request(&service)).await;
    Ok(answer(&result.map_err(|_| database::Error::Panicked)??))
}

pub async fn list(app: Shared, Typed(request): Typed<api::ListBackups>) -> Reply {
    respond(&app, move |service| service.list(&request)).await
}

pub async fn create(app: Shared, id: CommandId, Typed(request): Typed<api::CreateBackup>) -> Reply {
    respond(&app, move |service| service.create(id.bytes(), &request)).await
}

pub async fn verify(app: Shared, id: CommandId, Typed(request): Typed<api::VerifyBackup>) -> Reply {
    respond(&app, move |service| service.verify(id.bytes(), &request)).await
}

pub async fn restore(app: Shared, id: CommandId, Typed(request): Typed<api::RestoreBackup>) -> Reply {
    let change = (!request.dry_run)
        .then(|| format!("restore of {}", request.namespace.as_deref().unwrap_or("all namespaces")));
    let response = match request.dry_run {
        true => respond(&app, move |service| service.preview_restore(&request)).await,
        false => respond(&app, move |service| service.restore(id.bytes(), &request)).await,
    };
    Ok(super::audit::with_changes(response?, change))
}

pub async fn prune(app: Shared, id: CommandId, Typed(request): Typed<api::PruneBackups>) -> Reply {
    match request.dry_run {
        true => respond(&app, move |service| service.prunable(&request)).await,
        false => respond(&app, move |service| service.prune(id.bytes(), &request)).await,
    }
}

pub async fn schedule(app: Shared, id: CommandId, Typed(request): Typed<api::ScheduleBackups>) -> Reply {
    respond(&app, move |service| service.schedule(id.bytes(), &request)).await
}

#[derive(serde::Deserialize)]
pub struct CancelRequest {
    job: u64,
}

pub async fn cancel(app: Shared, id: CommandId, Typed(request): Typed<CancelRequest>) -> Reply {
    respond(&app, move |service| service.cancel(id.bytes(), request.job)).await
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        let message = error.to_string();
        match error {
            Error::Invalid(_) => ApiError::bad_data(message),
            Error::NotFound(_) => ApiError::new(Kind::NotFound, message),
            Error::Conflict(_) | Error::Damaged { .. } => ApiError::new(Kind::Conflict, message),
            Error::Store { .. } | Error::Denied { .. } => ApiError::busy(message, 10),
            Error::Data(error) => error.into(),
            Error::Control(error) => error.into(),
        }
    }
}
