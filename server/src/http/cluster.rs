//! Endpoints for cluster status and namespace administration.

use super::commands::{CommandId, catch_up};
use super::endpoint::Context;
use super::error::ApiError;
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
use cluster::state::Command;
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
pub async fn apply_namespaces(
    State(app): State<Arc<App>>,
    id: CommandId,
    mut params: Params,
) -> Result<Response, ApiError> {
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
        catch_up(&db).await?;
    }
    let view = db.cluster.view();
    let (patches, changes) = namespaces::plan(&view.namespaces, &wanted).map_err(ApiError::bad_data)?;
    let shorter = changes.iter().find(|change| change.removes).map(|change| &change.namespace);
    let hides = match shorter {
        Some(name) => {
            Some(retention::hidden_by(&app, &db, &patches[name].apply(view.namespaces[name])).await)
        }
        None => None,
    };
    // A command with an id is recorded even if it changes nothing now, so that its repetition changes nothing either.
    if !dry_run && (!changes.is_empty() || id.bytes().is_some()) {
        for (name, patch) in patches {
            id.propose(&db, Command::PatchNamespace { name, patch }).await?;
        }
    }
    Ok(answer(&api::NamespaceChanges { applied: !dry_run, changes, hides }))
}

/// `DELETE /api/v1/admin/namespaces/{name}`
pub async fn delete_namespace(
    State(app): State<Arc<App>>,
    Path(name): Path<String>,
    id: CommandId,
    _: NoParams,
) -> Result<Response, ApiError> {
    let db = app.database()?;
    if let Some(why) = namespaces::refuse_deletion(&db.cluster.view().namespaces, &name) {
        let status = (name != namespaces::DEFAULT).then_some(StatusCode::NOT_FOUND);
        return Err(ApiError { status, ..ApiError::bad_data(why) });
    }
    id.propose(&db, Command::DeleteNamespace { name }).await?;
    Ok(answer(&api::NamespaceDeleted { deleted: true }))
}
