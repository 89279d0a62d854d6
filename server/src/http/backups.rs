//! The endpoints below `/api/v1/admin/backups`.

pub(super) mod folders;

use super::admin::CommandId;
use super::error::{ApiError, Kind};
use super::json::raw_data;
use super::params::Typed;
use super::peers::Question;
use crate::app::App;
use axum::extract::State;
use axum::response::Response;
use backup::{Error, Service};
use serde::{Deserialize, Serialize};
use serde_json::to_string;
use std::sync::Arc;

type Shared = State<Arc<App>>;
type Reply = Result<Response, ApiError>;

/// A request that this node runs, or passes to the node that has its folder.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Call {
    List(api::ListBackups),
    Create(api::CreateBackup),
    Verify(api::VerifyBackup),
    Restore(api::RestoreBackup),
    Prune(api::PruneBackups),
    Schedule(api::ScheduleBackups),
    Cancel(u64),
}

impl Call {
    /// Returns the answer as JSON. Blocks.
    pub fn run(&self, service: &Service, id: Option<&[u8]>) -> Result<String, ApiError> {
        let json = match self {
            Call::List(request) => to_string(&service.list(request)?),
            Call::Create(request) => to_string(&service.create(id, request)?),
            Call::Verify(request) => to_string(&service.verify(id, request)?),
            Call::Restore(request) if request.dry_run => to_string(&service.preview_restore(request)?),
            Call::Restore(request) => to_string(&service.restore(id, request)?),
            Call::Prune(request) if request.dry_run => to_string(&service.prunable(request)?),
            Call::Prune(request) => to_string(&service.prune(id, request)?),
            Call::Schedule(request) => to_string(&service.schedule(id, request)?),
            Call::Cancel(job) => to_string(&service.cancel(id, *job)?),
        };
        Ok(json.expect("BUG: an answer is not JSON"))
    }

    /// Describes the change for the record of acts. A location or a selector may have a secret, so it names neither.
    fn change(&self) -> Option<String> {
        let name = |backup: &Option<String>| {
            backup.as_ref().map_or("the latest backup".to_owned(), |name| format!("the backup {name}"))
        };
        Some(match self {
            Call::List(_)
            | Call::Restore(api::RestoreBackup { dry_run: true, .. })
            | Call::Prune(api::PruneBackups { dry_run: true, .. }) => return None,
            Call::Create(_) => "started a backup".to_owned(),
            Call::Verify(request) => format!("started to verify {}", name(&request.backup)),
            Call::Restore(request) => {
                let part = if request.selector.is_some() { "some series of " } else { "" };
                let namespace = request.namespace.as_deref().unwrap_or("all namespaces");
                let source =
                    if request.snapshots.is_some() { "snapshots".to_owned() } else { name(&request.backup) };
                format!("started a restore of {part}{namespace} from {source}")
            }
            Call::Prune(request) if request.backup.is_some() => format!("deleted {}", name(&request.backup)),
            Call::Prune(api::PruneBackups { keep: Some(keep), .. }) => {
                format!("deleted all backups but the last {keep}")
            }
            Call::Prune(_) => "pruned the backups".to_owned(),
            Call::Schedule(request) => format!("set the interval of backups to {}", request.every),
            Call::Cancel(job) => format!("canceled the backup job {job}"),
        })
    }
}

/// The error of a [`Call`] on another node.
#[derive(Serialize, Deserialize)]
pub(super) struct Failure {
    kind: Kind,
    message: String,
    retry_after_s: Option<u32>,
}

impl From<ApiError> for Failure {
    fn from(ApiError { kind, message, retry_after_s, .. }: ApiError) -> Failure {
        Failure { kind, message, retry_after_s }
    }
}

/// Runs `work`, which blocks.
async fn with_service<T: Send + 'static>(
    app: &App,
    work: impl FnOnce(&Service) -> T + Send + 'static,
) -> Result<T, ApiError> {
    app.database()?;
    let service = app.backups.get().expect("BUG: the database is open without backups").clone();
    Ok(tokio::task::spawn_blocking(move || work(&service)).await.map_err(|_| database::Error::Panicked)?)
}

async fn respond(app: &App, id: Option<&[u8]>, call: Call) -> Reply {
    let change = call.change();
    Ok(super::audit::with_changes(run_at_holder(app, id, call).await?, change))
}

async fn run_at_holder(app: &App, id: Option<&[u8]>, call: Call) -> Reply {
    let command_id = id.map(<[u8]>::to_vec);
    let Some(holder) = folders::holder(app, &call).await else {
        return Ok(raw_data(
            &with_service(app, move |service| call.run(service, command_id.as_deref())).await??,
        ));
    };
    match (Question::Backup { command_id, call: call.into() })
        .ask::<Result<String, Failure>>(app, holder)
        .await
    {
        Some(Ok(json)) => Ok(raw_data(&json)),
        Some(Err(Failure { kind, message, retry_after_s })) => {
            Err(ApiError { retry_after_s, ..ApiError::new(kind, message) })
        }
        None => {
            let text =
                format!("node {holder} has the folder, and has not answered; see `sarsen backup status`");
            Err(ApiError { outcome: Some("unknown"), ..ApiError::busy(text, 5) })
        }
    }
}

pub async fn list(app: Shared, Typed(request): Typed<api::ListBackups>) -> Reply {
    respond(&app, None, Call::List(request)).await
}

pub async fn create(app: Shared, id: CommandId, Typed(request): Typed<api::CreateBackup>) -> Reply {
    respond(&app, id.bytes(), Call::Create(request)).await
}

pub async fn verify(app: Shared, id: CommandId, Typed(request): Typed<api::VerifyBackup>) -> Reply {
    respond(&app, id.bytes(), Call::Verify(request)).await
}

pub async fn restore(app: Shared, id: CommandId, Typed(request): Typed<api::RestoreBackup>) -> Reply {
    respond(&app, id.bytes(), Call::Restore(request)).await
}

pub async fn prune(app: Shared, id: CommandId, Typed(request): Typed<api::PruneBackups>) -> Reply {
    respond(&app, id.bytes(), Call::Prune(request)).await
}

pub async fn schedule(app: Shared, id: CommandId, Typed(request): Typed<api::ScheduleBackups>) -> Reply {
    respond(&app, id.bytes(), Call::Schedule(request)).await
}

#[derive(Deserialize)]
pub struct CancelRequest {
    job: u64,
}

pub async fn cancel(app: Shared, id: CommandId, Typed(request): Typed<CancelRequest>) -> Reply {
    respond(&app, id.bytes(), Call::Cancel(request.job)).await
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
