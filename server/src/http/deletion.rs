//! Prometheus-compatible series deletion: `POST /api/v1/admin/tsdb/delete_series` and `/clean_tombstones`.

use super::admin::CommandId;
use super::endpoint::Read;
use super::error::{ApiError, Kind};
use super::json::{self, Notes, answer};
use super::json_response;
use super::params::NoParams;
use super::scope;
use crate::app::App;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;

/// Deletes the existing samples of the matching series on all nodes. With `dry_run=true` it only counts them.
pub async fn delete_series(
    State(app): State<Arc<App>>,
    id: CommandId,
    read: Read,
) -> Result<Response, ApiError> {
    let (db, params) = (app.database()?, &read.params);
    params.only(&[&["match[]", "start", "end", "dry_run"][..], &scope::PARAMS].concat())?;
    // An unset shell variable must not widen the range or turn the dry run off.
    if let Some(name) =
        ["start", "end", "dry_run"].into_iter().find(|name| params.has(name) && params.get(name).is_none())
    {
        return Err(ApiError::parameter(name, "it is empty; give it a value or omit it"));
    }
    if let Some(header) = scope::ignored_tenant_header(&read.request) {
        let text = format!(
            "the header `{header}` would not limit the deletion, because it is ignored; omit it, and name a namespace with the path prefix /ns/NAME"
        );
        return Err(ApiError::bad_data(text));
    }
    if !params.has("match[]") {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    let range = params.lookup_range()?;
    if range.max < range.min {
        return Err(ApiError::bad_data("end timestamp must not be before start time"));
    }
    let is_dry_run = params.flag("dry_run")?;
    // The series may be being deleted because a label contains a secret.
    let prepared = read.evaluate_privately(move |context, params| {
        let selectors = params.selectors(context.account())?;
        let matched = is_dry_run.then(|| context.reader.count_deletion(&selectors, range)).transpose()?;
        Ok((selectors, matched))
    });
    let (scope, (selectors, matched)) = prepared.await.map_err(|error| match error.kind {
        Kind::Unavailable | Kind::Timeout => ApiError { outcome: Some("not_committed"), ..error },
        _ => error,
    })?;
    if let Some(matched) = matched {
        return Ok(answer(&matched));
    }
    refuse_unless_allowed(&app)?;
    let warnings = db.deletions.delete(id.bytes(), &scope, &selectors, range).await?;
    if warnings.is_empty() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    accepted(warnings.join("; "))
}

/// Reclaims the disk space of deleted samples on this node now. Otherwise that happens once no new blocks have been
/// written for a while.
pub async fn clean_tombstones(State(app): State<Arc<App>>, _: NoParams) -> Result<Response, ApiError> {
    let db = app.database()?;
    refuse_unless_allowed(&app)?;
    if db.deletions.clean_tombstones().await? {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    accepted("the samples are removed, but the selectors stay in cluster/raft until every node has applied the deletion; start or remove the nodes that are down".to_owned())
}

/// Returns 202 with a warning, for a request that has taken effect but is not complete.
fn accepted(warning: String) -> Result<Response, ApiError> {
    let notes = Notes { warnings: vec![warning], ..Notes::default() };
    let body = json::success(&notes, |json| {
        json.raw("null");
        Ok(())
    })?;
    Ok((StatusCode::ACCEPTED, json_response(body)).into_response())
}

fn refuse_unless_allowed(app: &App) -> Result<(), ApiError> {
    let text = "admin APIs disabled: series cannot be deleted on this node unless it is started with --http-delete-series yes";
    if app.config.http_delete_series { Ok(()) } else { Err(ApiError::new(Kind::Unavailable, text)) }
}
