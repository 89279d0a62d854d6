//! Endpoints for administration. They only translate between HTTP and the database's methods.

use super::audit::with_changes;
use super::backups::folders::warn_of_loss;
use super::error::{ApiError, Kind};
use super::json::answer;
use super::namespace::Addressed;
use super::params::{Empty, NoParams, Params, Tolerant, Typed};
use super::warning::Warning;
use crate::app::App;
use crate::config::ShardCount;
use api::{LeaseRequest, OperationRequest, PauseRequest, PurgeRequest, Throttle};
use axum::extract::{Extension, FromRequestParts, Path, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use database::{Error, namespace};
use std::convert::Infallible;
use std::sync::Arc;

type Shared = State<Arc<App>>;
type Reply = Result<Response, ApiError>;

/// The `Idempotency-Key` header, if the request has one. A command that is repeated with the same key applies once.
pub struct CommandId(Option<HeaderValue>);

impl<S: Sync> FromRequestParts<S> for CommandId {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<CommandId, Infallible> {
        Ok(CommandId(parts.headers.get("idempotency-key").filter(|key| !key.is_empty()).cloned()))
    }
}

impl CommandId {
    pub fn bytes(&self) -> Option<&[u8]> {
        self.0.as_ref().map(HeaderValue::as_bytes)
    }
}

/// `POST /api/v1/admin/cluster/{operation}`
pub async fn start_operation(
    app: Shared,
    Path(operation): Path<String>,
    id: CommandId,
    Typed(request): Typed<OperationRequest>,
) -> Reply {
    let db = app.database()?;
    if request.dry_run {
        let mut plan = db.cluster.plan_operation(&operation, &request).await?;
        plan.warnings.extend(warn_of_loss(&app, plan.leaving.as_deref()).await);
        return Ok(with_changes(answer(&api::PlanAnswer { plan }), []));
    }
    let mut started = db.cluster.start_operation(id.bytes(), &operation, &request).await?;
    let leaving = started.job.as_ref().and_then(|job| job.leaving.as_deref());
    started.warnings.extend(warn_of_loss(&app, leaving).await);

    let OperationRequest { node, old, new, factor, lost, .. } = request;
    let words = [
        Some(operation),
        node,
        old,
        new,
        factor.map(|factor| factor.to_string()),
        lost.then(|| "--lost".to_owned()),
    ];
    let words = Vec::from_iter(words.into_iter().flatten());
    Ok(with_changes(answer(&started), [format!("started `cluster {}`", words.join(" "))]))
}

/// `POST /api/v1/admin/cluster/throttle`
pub async fn throttle(
    app: Shared,
    id: CommandId,
    Extension(warning): Extension<Warning>,
    params: Params,
) -> Reply {
    // An absent rate resets the limit, which a misspelled name must not do.
    let throttle: Throttle = params.parse_with(params.has("bytes_per_second").then_some(&warning))?;
    app.database()?.cluster.throttle(id.bytes(), &throttle).await?;
    let rate = throttle
        .bytes_per_second
        .map_or("the configured rate".to_owned(), |rate| format!("{rate} bytes per second"));
    Ok(with_changes(answer(&throttle), [format!("limited moves to {rate}")]))
}

/// `GET /api/v1/admin/jobs`
pub async fn jobs(app: Shared, _: NoParams) -> Reply {
    Ok(answer(&app.database()?.cluster.jobs().await))
}

/// `GET /api/v1/admin/jobs/{id}`
pub async fn job(app: Shared, Path(job): Path<String>, _: NoParams) -> Reply {
    Ok(answer(&app.database()?.cluster.job(&job).await?))
}

/// `POST /api/v1/admin/jobs/{id}/{step}`
pub async fn change_job(
    app: Shared,
    Path((job, step)): Path<(String, String)>,
    id: CommandId,
    _: NoParams,
) -> Reply {
    Ok(answer(&app.database()?.cluster.change_job(id.bytes(), &job, &step).await?))
}

/// `GET /api/v1/admin/cluster/autopilot` and `GET /api/v1/admin/cluster/lease`
pub async fn autopilot(app: Shared, _: NoParams) -> Reply {
    Ok(answer(&app.database()?.cluster.autopilot()))
}

/// `POST /api/v1/admin/cluster/autopilot`
pub async fn pause_autopilot(app: Shared, id: CommandId, Tolerant(request): Tolerant<PauseRequest>) -> Reply {
    let autopilot = app.database()?.cluster.pause_autopilot(id.bytes(), request.paused).await?;
    let verb = if request.paused { "paused" } else { "resumed" };
    Ok(with_changes(answer(&autopilot), [format!("{verb} the autopilot")]))
}

/// `POST /api/v1/admin/cluster/lease`
pub async fn hold_lease(app: Shared, id: CommandId, Tolerant(lease): Tolerant<LeaseRequest>) -> Reply {
    Ok(answer(&app.database()?.cluster.hold_lease(id.bytes(), lease).await?))
}

/// `GET /api/v1/admin/namespaces`
pub async fn namespaces(app: Shared, addressed: Addressed, _: NoParams) -> Reply {
    let mut all = app.database()?.namespaces.list();
    addressed.visible().iter().for_each(|names| all.retain(|one| names.contains(&one.name)));
    Ok(answer(&all))
}

/// `POST /api/v1/admin/namespaces`: applies a partial update such as `{"default":{"retention":"30d"}}`.
pub async fn apply_namespaces(app: Shared, id: CommandId, mut params: Params) -> Reply {
    #[derive(serde::Deserialize)]
    struct Options {
        #[serde(default)]
        dry_run: bool,
    }
    let (db, wanted) = (app.database()?, params.take_groups()?);
    let Options { dry_run } = params.parse().map_err(|error| {
        let settings = r#"settings have the form {"default":{"retention":"30d"}} or default.retention=30d"#;
        ApiError::bad_data(format!("{error} ({settings})"))
    })?;
    let mut done = db.namespaces.apply(id.bytes(), &wanted, dry_run).await?;
    if dry_run {
        let rules_of =
            |namespace: &str| app.ruler.get().map(|ruler| ruler.expressions(namespace)).unwrap_or_default();
        done.rollups = db.namespaces.preview_rollups(&wanted, &db.usage, rules_of).await?;
    }
    let changes = done.changes.iter().map(|one| format!("set {}.{}={}", one.namespace, one.setting, one.to));
    let created = done.created.iter().map(|name| format!("created {name}"));
    Ok(with_changes(answer(&done), created.chain(changes).filter(|_| !dry_run)))
}

/// `GET /api/v1/admin/tenancy`
pub async fn tenancy(app: Shared, _: NoParams) -> Reply {
    Ok(answer(&api::Tenancy { mode: app.database()?.catalog.tenancy().word().to_owned(), merge: false }))
}

/// `POST /api/v1/admin/tenancy`
pub async fn set_tenancy(app: Shared, id: CommandId, Typed(tenancy): Typed<api::Tenancy>) -> Reply {
    app.database()?.namespaces.set_tenancy(id.bytes(), &tenancy).await?;
    Ok(with_changes(answer(&tenancy), [format!("set the tenancy to {}", tenancy.mode)]))
}

#[derive(serde::Deserialize)]
pub struct DeleteRequest {
    /// Confirms that the namespace's series are deleted with it.
    #[serde(default)]
    delete_series: bool,
}

/// `DELETE /api/v1/admin/namespaces/{name}`
pub async fn delete_namespace(
    app: Shared,
    Path(name): Path<String>,
    id: CommandId,
    Typed(request): Typed<DeleteRequest>,
) -> Reply {
    match app.database()?.namespaces.delete(id.bytes(), &name, request.delete_series).await {
        Ok(()) => {
            let change = format!("deleted the namespace `{name}`");
            Ok(with_changes(answer(&api::NamespaceDeleted { deleted: true }), [change]))
        }
        Err(error @ Error::Invalid(_)) if name != namespace::DEFAULT => {
            Err(ApiError { status: Some(StatusCode::NOT_FOUND), ..error.into() })
        }
        Err(error) => Err(error.into()),
    }
}

/// `POST /api/v1/admin/purge`
pub async fn purge(app: Shared, Typed(request): Typed<PurgeRequest>) -> Reply {
    let is_done = !request.dry_run;
    let purged = app.database()?.retention.purge(request).await?;
    Ok(with_changes(
        answer(&purged),
        purged.removes.iter().filter(|_| is_done).map(|one| format!("purged {}: {one}", one.namespace)),
    ))
}

#[derive(serde::Deserialize)]
pub struct SnapshotRequest {
    /// Whether to include only the data that is already in blocks.
    #[serde(default)]
    skip_head: bool,
}

/// `POST /api/v1/admin/tsdb/snapshot`: as in Prometheus, copies this node's data to `snapshots/` in its data directory.
pub async fn snapshot(app: Shared, Tolerant(request): Tolerant<SnapshotRequest>) -> Reply {
    let snapshot = app.database()?.local.snapshot(!request.skip_head).await?;
    Ok(with_changes(answer(&snapshot), [format!("took the snapshot {}", snapshot.name)]))
}

/// `GET /api/v1/admin/tsdb/snapshots`
pub async fn snapshots(app: Shared, _: NoParams) -> Reply {
    Ok(answer(&app.database()?.local.snapshots().await?))
}

/// `DELETE /api/v1/admin/tsdb/snapshots/{name}`
pub async fn delete_snapshot(app: Shared, Path(name): Path<String>, _: Typed<Empty>) -> Reply {
    Ok(answer(&app.database()?.local.delete_snapshot(&name).await?))
}

/// `POST /api/v1/admin/cluster/create`: tells a node that is waiting to join a cluster to create one instead.
///
/// Safe to retry: a 409 carries the node and cluster ids in `data`, and means the node has already created or joined it.
pub async fn create_cluster(app: Shared, Tolerant(request): Tolerant<api::CreateCluster>) -> Reply {
    if let Some(shards) = request.shards.filter(|shards| ShardCount::new(*shards).is_none()) {
        return Err(
            Error::Invalid(format!("`shards` must be a power of two from 1 to 1024, not {shards}")).into()
        );
    }

    let node = app.node().ok_or_else(|| ApiError::busy(app.phase().reason(), 1))?;
    if node.facts().cluster.is_none() {
        crate::node::check::new_token(&app.config)
            .map_err(|error| database::Error::Invalid(error.to_string()))?;
    }
    let result = node.create(request.shards).await.map_err(ApiError::from);
    let facts = node.facts();
    let ids =
        api::Created { cluster: facts.cluster.map(|id| format!("{id:032x}")), node: facts.node.to_string() };
    match result {
        Err(error) if error.kind == Kind::Conflict => {
            let (kind, _) = error.kind.wire();
            let body = serde_json::json!({ "status": "error", "errorType": kind, "error": error.message, "data": ids });
            Ok((error.status(), axum::Json(body)).into_response())
        }
        result => result.map(|()| answer(&ids)),
    }
}

/// `POST /-/reload`. The response lists the settings that changed and those that need a restart.
pub async fn reload(app: Shared, _: NoParams) -> Response {
    match crate::reload::run(&app.config, &app.security) {
        Ok(reloaded) => {
            let keys = reloaded.changed.join(", ");
            let mut text = String::new();
            for (keys, what) in [(reloaded.changed, "changed"), (reloaded.restart, "after a restart")] {
                if !keys.is_empty() {
                    text.push_str(&format!("{what}: {}\n", keys.join(", ")));
                }
            }
            let change =
                format!("reloaded the configuration of one node{}", if keys.is_empty() { "" } else { ": " });
            with_changes(text.into_response(), [change + &keys])
        }
        // Same wording as Prometheus.
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("failed to reload config: {error:#}\n"))
            .into_response(),
    }
}
