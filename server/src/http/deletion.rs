//! Prometheus-compatible series deletion: `POST /api/v1/admin/tsdb/delete_series` and `/clean_tombstones`.

use super::admin::CommandId;
use super::audit::with_changes;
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
use common::time::{parse_time, print_rfc3339};
use model::TimeRange;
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
    let harmless = check_units(range, db.env.clock().now().0)?;
    if range.max < range.min {
        return Err(ApiError::bad_data("end timestamp must not be before start time"));
    }
    let is_dry_run = params.flag("dry_run")?;
    // The series may be being deleted because a label contains a secret.
    let not_committed = |error: ApiError| match error.kind {
        Kind::Unavailable | Kind::Timeout => ApiError { outcome: Some("not_committed"), ..error },
        _ => error,
    };
    let prepared = read.evaluate_privately(move |context, params| {
        let selectors = params.selectors(context.account())?;
        let found = is_dry_run.then(|| context.reader.count_visible(&selectors, range)).transpose()?;
        Ok((selectors, found))
    });
    let (scope, (selectors, found)) = prepared.await.map_err(not_committed)?;
    if let Some(found) = found {
        let mut matched = db
            .deletions
            .preview(&scope, &selectors, range, found)
            .await
            .map_err(|error| not_committed(error.into()))?;
        matched.warnings.extend(harmless);
        return Ok(with_changes(answer(&matched), []));
    }
    refuse_unless_allowed(&app)?;
    let change = db.deletions.describe(&scope, &selectors, range).await;
    let warnings = db.deletions.delete(id.bytes(), &scope, &selectors, range).await?;
    let response = match warnings.is_empty() {
        true => StatusCode::NO_CONTENT.into_response(),
        false => accepted(warnings.join("; "))?,
    };
    Ok(with_changes(response, [change]))
}

/// Returns the time that was meant, if `ms` was plainly not given in seconds.
fn intended(ms: i64, now_ms: i64) -> Option<i64> {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let plausible = now_ms - 20 * YEAR_MS..now_ms + 2 * YEAR_MS;
    let number = ms / 1000;
    // The digits of a date, from the year alone down to the second.
    let digits = number.to_string();
    let part = |at: usize, default| digits.get(at..at + 2).unwrap_or(default);
    let [century, year, hour, minute, second] = [0, 2, 8, 10, 12].map(|at| part(at, "00"));
    let date =
        parse_time(&format!("{century}{year}-{}-{}T{hour}:{minute}:{second}Z", part(4, "01"), part(6, "01")));
    // Small negative numbers are a common way to say "from the beginning".
    let ago = (number <= -60).then(|| now_ms.saturating_add(ms));
    [number, number / 1000]
        .into_iter()
        .chain(date.filter(|_| digits.len().is_multiple_of(2)))
        .chain(ago)
        .find(|time| plausible.contains(time) && !plausible.contains(&ms))
}

/// Fails if a time in the wrong unit widens the range. Returns a warning if it only makes the range empty.
fn check_units(range: TimeRange, now_ms: i64) -> Result<Option<String>, ApiError> {
    let [start, end] = [range.min.0, range.max.0].map(|ms| intended(ms, now_ms));
    let explain = |meant| {
        format!("a number is read as seconds since 1970; if you mean {}, give that", print_rfc3339(meant))
    };
    match (start, end) {
        (Some(meant), _) if range.min.0 < meant => Err(ApiError::parameter("start", explain(meant))),
        (None, Some(meant)) if range.max.0 > meant => Err(ApiError::parameter("end", explain(meant))),
        _ => Ok(start.or(end).map(explain)),
    }
}

/// Reclaims the disk space of deleted samples on this node now. Otherwise that happens once no new blocks have been
/// written for a while.
pub async fn clean_tombstones(State(app): State<Arc<App>>, _: NoParams) -> Result<Response, ApiError> {
    let db = app.database()?;
    refuse_unless_allowed(&app)?;
    let warnings = db.deletions.clean_tombstones().await?;
    if warnings.is_empty() {
        Ok(StatusCode::NO_CONTENT.into_response())
    } else {
        accepted(warnings.join("; "))
    }
}

/// Returns 202 with a warning, for a request that has taken effect but is not complete.
pub(super) fn accepted(warning: String) -> Result<Response, ApiError> {
    let notes = Notes { warnings: vec![warning], ..Notes::default() };
    let body = json::success(&notes, |json| {
        json.raw("null");
        Ok(())
    })?;
    Ok((StatusCode::ACCEPTED, json_response(body)).into_response())
}

fn refuse_unless_allowed(app: &App) -> Result<(), ApiError> {
    let text = "admin APIs disabled: series cannot be deleted on this node; set `http_delete_series` and reload every node, or start each with --http-delete-series yes";
    if app.config.http_delete_series { Ok(()) } else { Err(ApiError::new(Kind::Unavailable, text)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_unit_is_refused_only_if_it_widens_the_range() {
        let now = 1_798_000_000;
        let check = |[start, end]: [i64; 2]| {
            check_units(TimeRange::new(start * 1000, end * 1000), now * 1000)
                .ok()
                .map(|warning| warning.is_some())
        };
        assert_eq!([[0, now * 1000], [now, now * 1_000_000], [20_261_201, now]].map(check), [None; 3]);
        assert_eq!(
            [[0, 202_612_201_200], [0, 2_026_122_012], [2026, now], [-3600, now]].map(check),
            [None; 4]
        );
        assert_eq!([[now * 1000, now * 1000], [0, 20_261_201]].map(check), [Some(true); 2]);
        assert_eq!([[0, now], [1, 9_999_999_999], [0, 9_999_999_999_999]].map(check), [Some(false); 3]);
    }
}
