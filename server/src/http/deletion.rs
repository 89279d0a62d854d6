//! Prometheus-compatible series deletion: `POST /api/v1/admin/tsdb/delete_series` and `/clean_tombstones`.

use super::commands::{CommandId, failed};
use super::error::{ApiError, Kind};
use super::json::{self, Notes};
use super::json_response;
use super::operations::{answer, run_blocking};
use super::params::{NoParams, Params};
use super::scope::{self, Scope};
use crate::app::App;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use cluster::node::ReadOptions;
use model::{Deletion, Matcher, Samples, Selection, SeriesId, Source, TimeRange};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Deletes the existing samples of the matching series on all nodes. With `dry_run=true` it only counts them.
pub async fn delete_series(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    id: CommandId,
    params: Params,
) -> Result<Response, ApiError> {
    let db = app.database()?;
    params.only(&[&["match[]", "start", "end", "dry_run"][..], &scope::PARAMS].concat())?;
    // An unset shell variable must not widen the range or turn the dry run off.
    if let Some(name) =
        ["start", "end", "dry_run"].into_iter().find(|name| params.has(name) && params.get(name).is_none())
    {
        return Err(ApiError::parameter(name, "it is empty; give it a value or omit it"));
    }
    if let Some(header) = scope::tenant_header(&headers) {
        let text = format!(
            "the header `{header}` would not limit the deletion, because all tenants share the same series; omit it"
        );
        return Err(ApiError::bad_data(text));
    }
    let selectors = params.selectors()?;
    if selectors.is_empty() {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    let selectors =
        Scope::new(&params, &headers, app.config.limits.labels_per_series_max)?.narrow(&selectors)?;
    if selectors.iter().map(Vec::len).sum::<usize>() > Deletion::MATCHERS_MAX {
        let most = Deletion::MATCHERS_MAX;
        return Err(ApiError::bad_data(format!("one deletion has at most {most} matchers; send several")));
    }
    let range = params.lookup_range()?;
    if range.max < range.min {
        return Err(ApiError::bad_data("end timestamp must not be before start time"));
    }
    if params.flag("dry_run")? {
        db.cluster.before_read(app.config.limits.query_timeout).await?;
        let source = db.cluster.source(ReadOptions::default());
        let found = run_blocking(move || Ok(count(&*source, &selectors, range))).await??;
        return Ok(answer(&found));
    }
    refuse_unless_allowed(&app)?;
    let late = db.cluster.delete(id.bytes(), selectors, range).await.map_err(failed)?;
    // Do not log the selectors: the series may be being deleted because a label contains a secret.
    tracing::info!(start = %range.min, end = %range.max, "deleted series on request");
    if late.is_empty() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    accepted(format!(
        "the deletion is committed, but {} may return the samples until it is applied there",
        late.join(", ")
    ))
}

/// Reclaims the disk space of deleted samples on this node now. Otherwise that happens once no new blocks have been
/// written for a while.
pub async fn clean_tombstones(State(app): State<Arc<App>>, _: NoParams) -> Result<Response, ApiError> {
    let db = app.database()?;
    let engine = db.engine.clone();
    refuse_unless_allowed(&app)?;
    run_blocking(move || engine.clean(&mut || true)).await?;
    if db.cluster.await_deletions_erased().await {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    accepted("the samples are removed, but the selectors stay in cluster/raft until every node has applied the deletion; start or remove the nodes that are away".to_owned())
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
    match app.config.http_delete_series {
        true => Ok(()),
        false => Err(ApiError::new(
            Kind::Unavailable,
            "admin APIs disabled: series cannot be deleted on this node unless it is started with --http-delete-series yes",
        )),
    }
}

fn count(
    source: &dyn Source,
    selectors: &[Vec<Matcher>],
    range: TimeRange,
) -> Result<api::Matched, model::Error> {
    let (mut seen, mut samples) = (BTreeSet::<SeriesId>::new(), Samples::default());
    let mut found = api::Matched { series: 0, samples: 0 };
    for selector in selectors {
        let selection = Selection { matchers: selector.clone(), range, series_max: usize::MAX, shards: None };
        let set = source.select(&selection)?;
        for index in (0..set.len()).filter(|index| seen.insert(set.id(*index))) {
            set.read(index, range, &mut samples)?;
            found.series += usize::from(!samples.is_empty());
            found.samples += (samples.timestamps.len() + samples.histograms.len()) as u64;
        }
    }
    Ok(found)
}
