//! Endpoints for cluster status and namespace administration.

use super::endpoint::Context;
use super::error::{ApiError, Kind};
use super::json::{self, Notes};
use super::operations::answer;
use super::overview;
use super::params::{NoParams, Params};
use super::retention;
use crate::app::{App, Database};
use crate::namespaces::{self, Wanted};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use cluster::control::ControlError;
use cluster::node::Error;
use cluster::state::{Command, Fault, Outcome, Refusal};
use cluster::view::View;
use model::Replica;
use std::sync::Arc;

/// `/api/v1/status/cluster`: the state of the nodes, replicas and control plane.
pub async fn status(State(app): State<Arc<App>>) -> Response {
    match app.database() {
        Ok(db) => answer(&overview::cluster(&db.cluster.status(), &view(&db))),
        Err(error) => error.into_response(),
    }
}

/// Returns the cluster view, updated with this node's current read-only and damage state.
pub fn view(db: &Database) -> View {
    let mut view = View::clone(&db.cluster.view());
    if let Some(own) = view.nodes.get_mut(&view.me) {
        own.is_read_only = db.engine.read_only().is_some();
        own.is_damaged = !db.engine.damage().is_empty();
    }
    view
}

/// `/api/v1/status/placement`: the nodes that hold each shard.
pub async fn placement(State(app): State<Arc<App>>) -> Response {
    match app.database() {
        Ok(db) => answer(&overview::placement(&db.cluster.view())),
        Err(error) => error.into_response(),
    }
}

/// `/api/v1/status/digests`: a digest of the samples between `start` and `end` for each shard that this node holds.
/// Two nodes with equal digests hold the same samples.
pub fn digests(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let (db, range) = (context.unrestricted()?, params.lookup_range()?);
    let view = db.cluster.view();
    let held = view.held_by(view.me);
    // Exclude expired samples, which different nodes delete at different times.
    let range = db.engine.visible(range);
    let digest = |shard| Ok((shard, db.engine.digest(shard, range)?));
    let digests = held.iter().map(digest).collect::<Result<Vec<_>, ApiError>>()?;
    json::success(&Notes::default(), |json| {
        json.raw("{");
        for (i, (shard, digest)) in digests.iter().enumerate() {
            json.raw(if i > 0 { "," } else { "" }).raw(&format!("\"{}\":\"{digest:?}\"", shard.0));
        }
        json.raw("}");
        Ok(())
    })
}

/// `GET /api/v1/admin/namespaces`
pub async fn namespaces(State(app): State<Arc<App>>, _: NoParams) -> Response {
    let db = match app.database() {
        Ok(db) => db,
        Err(error) => return error.into_response(),
    };
    let view = db.cluster.view();
    let all = view.namespaces.iter().map(|(name, namespace)| {
        let [retention, durability, write_consistency, read_consistency] =
            namespaces::SETTINGS.map(|setting| namespaces::get(namespace, setting));
        api::Namespace { name: name.clone(), retention, durability, write_consistency, read_consistency }
    });
    answer(&all.collect::<Vec<_>>())
}

/// `POST /api/v1/admin/namespaces`: applies a partial update such as `{"default":{"retention":"30d"}}` and returns the
/// diff. With `dry_run=true` nothing is changed.
pub async fn apply_namespaces(State(app): State<Arc<App>>, mut params: Params) -> Result<Response, ApiError> {
    #[derive(serde::Deserialize)]
    struct Ask {
        #[serde(default)]
        dry_run: bool,
    }
    let db = app.database()?;
    let wanted: Wanted = params.take_groups()?;
    let Ask { dry_run } = params.parse().map_err(|error| {
        let settings = r#"settings have the form {"default":{"retention":"30d"}} or default.retention=30d"#;
        ApiError::bad_data(format!("{} ({settings})", error.message))
    })?;
    if !dry_run {
        try_to_catch_up(&db).await;
    }
    let (changed, changes) =
        namespaces::apply(&db.cluster.view().namespaces, &wanted).map_err(ApiError::bad_data)?;
    let shorter =
        changes.iter().find(|change| change.removes).and_then(|change| changed.get(&change.namespace));
    let hides = match shorter {
        Some(namespace) => Some(retention::hidden_by(&app, &db, namespace).await),
        None => None,
    };
    if !dry_run {
        for (name, namespace) in changed {
            propose(&db, Command::ApplyNamespace { name, namespace }).await?;
        }
    }
    Ok(answer(&api::NamespaceChanges { applied: !dry_run, changes, hides }))
}

/// `DELETE /api/v1/admin/namespaces/{name}`
pub async fn delete_namespace(
    State(app): State<Arc<App>>,
    Path(name): Path<String>,
    _: NoParams,
) -> Result<Response, ApiError> {
    let db = app.database()?;
    if let Some(why) = namespaces::refuse_deletion(&db.cluster.view().namespaces, &name) {
        let status = (name != namespaces::DEFAULT).then_some(StatusCode::NOT_FOUND);
        return Err(ApiError { status, ..ApiError::bad_data(why) });
    }
    propose(&db, Command::DeleteNamespace { name }).await?;
    Ok(answer(&api::NamespaceDeleted { deleted: true }))
}

/// Waits until this node has applied all committed control plane changes. If no leader responds in time, returns
/// anyway, and the local view may be stale.
pub(super) async fn try_to_catch_up(db: &Database) {
    let _ = db.cluster.catch_up().await;
}

/// Proposes `command` to the control plane and waits for its outcome.
pub(super) async fn propose(db: &Database, command: Command) -> Result<Outcome, ApiError> {
    db.cluster.propose(command).await.map_err(failed)
}

/// Converts a control plane error to an API error.
pub(super) fn failed(error: Error) -> ApiError {
    let message = error.to_string();
    match error {
        Error::Control(ControlError::Refused(Refusal { fault, .. })) => match fault {
            Fault::NotFound => ApiError::new(Kind::NotFound, message),
            Fault::Conflict => ApiError::new(Kind::Conflict, message),
            Fault::Invalid | Fault::Limit | Fault::Directory(_) => ApiError::bad_data(message),
        },
        Error::Refused(_) => ApiError::new(Kind::Internal, message),
        Error::Control(ControlError::NoMajority { .. }) => ApiError::busy(message, 60),
        // The command may or may not have been committed. Retrying is safe because it is idempotent.
        _ => ApiError::busy(format!("{message}; reads and writes go on meanwhile"), 5),
    }
}
