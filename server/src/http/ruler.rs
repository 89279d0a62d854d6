//! The routes that change rules: Mimir's ruler API, in which a "namespace" is a rule file, and Sarsen's own.

use super::audit::with_changes;
use super::body::{self, Bounds};
use super::error::{ApiError, Kind};
use super::json::{Notes, answer, answer_with_notes, raw_data};
use super::namespace::Addressed;
use super::params::{NoParams, Params, Typed};
use crate::app::App;
use axum::body::Body;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use database::{Scope, block_if};
use model::labels::METRIC_NAME;
use model::{Matcher, Share, TimeRange};
use rules::ruler::Load;
use rules::ruler::status::NO_ALERTMANAGER;
use rules::spec::{parse_file, parse_group, to_yaml};
use rules::{Failure, GroupSpec, Invalid};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

type Shared = State<Arc<App>>;
type Reply = Result<Response, ApiError>;

/// Memory for parsing rules, as a multiple of their text.
const PARSING_FACTOR: u64 = 16;

/// Timeout for the query that looks for other writers of recorded metrics.
const OVERLAP_TIMEOUT: Duration = Duration::from_secs(5);

/// The namespace whose rules a request is about.
pub struct Tenant(String);

impl FromRequestParts<Arc<App>> for Tenant {
    type Rejection = ApiError;

    async fn from_request_parts(request: &mut Parts, _: &Arc<App>) -> Result<Tenant, ApiError> {
        let name = Addressed::of(request).namespace()?;
        if name.contains('|') {
            return Err(ApiError::bad_data("rules belong to one namespace; name only one"));
        }
        Ok(Tenant(name.into_owned()))
    }
}

/// The names in the path.
#[derive(Deserialize)]
pub struct Names {
    file: String,
    group: Option<String>,
}

impl Names {
    /// Drops the parameters that Grafana passes on from its own request. Names must repeat those of the path.
    fn filter(&self, params: Params) -> Params {
        params.without(|name, value| match name {
            "namespace" => value == self.file,
            "group" => Some(value) == self.group.as_deref(),
            _ => name == "subtype",
        })
    }

    /// Returns the error for a missing file or group. Grafana recognizes a ruler by these words.
    fn not_found(&self) -> ApiError {
        let text = if self.group.is_some() { "group does not exist" } else { "no rule groups found" };
        ApiError::new(Kind::NotFound, text)
    }
}

impl From<Invalid> for ApiError {
    fn from(invalid: Invalid) -> ApiError {
        ApiError::bad_data(invalid.0)
    }
}

fn yaml(text: String) -> Response {
    ([(header::CONTENT_TYPE, "application/yaml")], text).into_response()
}

fn accepted() -> Response {
    (StatusCode::ACCEPTED, raw_data("null")).into_response()
}

/// `GET /config/v1/rules`
pub async fn list(app: Shared, Tenant(namespace): Tenant, _: NoParams) -> Reply {
    let files = app.ruler()?.listed_files(&namespace, None).await;
    Ok(yaml(block_if(true, || to_yaml(&files))))
}

/// `GET /config/v1/rules/{file}` and `GET /config/v1/rules/{file}/{group}`
pub async fn get(app: Shared, Tenant(namespace): Tenant, Path(names): Path<Names>, _: NoParams) -> Reply {
    let files = app.ruler()?.listed_files(&namespace, Some(&names.file)).await;
    let text = match &names.group {
        None => (!files.is_empty()).then(|| to_yaml(&files)),
        Some(name) => files.values().flatten().find(|group| group.name == *name).map(to_yaml),
    };
    text.map(yaml).ok_or_else(|| names.not_found())
}

/// `POST /config/v1/rules/{file}`: creates or replaces the group in the body.
pub async fn put(
    app: Shared,
    Tenant(namespace): Tenant,
    Path(names): Path<Names>,
    request: Parts,
    body: Body,
) -> Reply {
    names.filter(Params::of_url(&request)?).only(&[])?;
    let (limits, account, mut bytes) =
        (&app.config.limits, app.database()?.catalog.account(&namespace, Share::Queries), Vec::new());
    let bounds = Bounds {
        bytes_max: limits.query_form_bytes_max.0,
        key: "limits.query_form_bytes_max",
        rate_min: limits.body_rate_min.0,
        account: &account,
        waits_in: None,
    };
    let _body = body::receive(&request.headers, body, &mut bytes, bounds).await?;
    account.keep(PARSING_FACTOR * bytes.len() as u64)?;
    let text = str::from_utf8(&bytes).map_err(|_| ApiError::bad_data("the rule group is not UTF-8"))?;
    let group = block_if(true, || parse_group(&names.file, text))?;
    let change = format!("set the rules {}: {}", names.file, group.name);
    app.ruler()?.put_group(&namespace, &names.file, group).await?;
    Ok(with_changes(accepted(), [change]))
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Delete {
    force: bool,
}

/// `DELETE /config/v1/rules/{file}` and `DELETE /config/v1/rules/{file}/{group}`
pub async fn delete(
    app: Shared,
    Tenant(namespace): Tenant,
    Path(names): Path<Names>,
    params: Params,
) -> Reply {
    let Delete { force } = names.filter(params).parse()?;
    let is_deleted = app.ruler()?.delete(&namespace, &names.file, names.group.as_deref(), force).await?;
    let change =
        format!("deleted the rules {}: {}", names.file, names.group.as_deref().unwrap_or("all groups"));
    is_deleted.then(|| with_changes(accepted(), [change])).ok_or_else(|| names.not_found())
}

/// `DELETE /prometheus/config/v1/rules/{file}/{group}`. `mimirtool rules sync` deletes every listed group that it does not
/// have, and stops at a refusal. So a group that a program manages is kept with a warning.
pub async fn delete_unless_managed(app: Shared, tenant: Tenant, names: Path<Names>, params: Params) -> Reply {
    // The command line says whether it wants to force the deletion.
    let is_explicit = params.has("force");
    match delete(app, tenant, names, params).await {
        Err(error) if error.kind == Kind::Conflict && !is_explicit => {
            Ok(with_changes(super::deletion::accepted(format!("the group is kept: {}", error.message))?, []))
        }
        reply => reply,
    }
}

/// `POST /api/v1/admin/rules`: replaces whole files, given as `{"files":{"NAME":"TEXT"}}`.
pub async fn load(app: Shared, Tenant(namespace): Tenant, mut params: Params) -> Reply {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Options {
        owner: String,
        prune: bool,
        skip_invalid: bool,
        dry_run: bool,
    }
    let _memory = app
        .database()?
        .catalog
        .account(&namespace, Share::Queries)
        .reserve(PARSING_FACTOR * params.memory() as u64)?;
    let files = params.take_group("files")?;
    let Options { owner, prune, skip_invalid, dry_run } = params.parse()?;
    let load = Load { files, owner, prune, skip_invalid, dry_run, ..Load::default() };
    let is_by_user = load.owner.is_empty() && !dry_run;
    let overlap = if is_by_user { find_overlap(&app, &namespace, &load).await } else { None };
    let loaded = app.ruler()?.load(&namespace, &load).await?;
    let describe = |one: &api::GroupChange| {
        format!("{} the rules {}: {}", if one.to.is_some() { "set" } else { "deleted" }, one.file, one.group)
    };
    let mut notes = Notes { warnings: Vec::from_iter(overlap), ..Notes::default() };
    if !dry_run && app.ruler()?.lacks_alertmanager(&namespace).await {
        notes.warnings.push(NO_ALERTMANAGER.to_owned());
    } else {
        notes.warnings.extend(app.ruler()?.delivery_problem());
    }
    Ok(with_changes(
        answer_with_notes(&loaded, &notes),
        loaded.changes.iter().filter(|_| !dry_run).map(describe),
    ))
}

/// Returns a warning if `load` begins to record a metric that has current samples already. It is best effort.
async fn find_overlap(app: &App, namespace: &str, load: &Load) -> Option<String> {
    let db = app.opened()?;
    let ruler = app.ruler.get()?;
    let recorded =
        |groups: Vec<GroupSpec>| groups.into_iter().flat_map(|group| group.rules).map(|rule| rule.record);
    let names = block_if(true, || {
        let loaded = BTreeSet::from_iter(ruler.files(namespace, None).into_values().flat_map(recorded));
        let wanted = load.files.iter().flat_map(|(name, text)| parse_file(name, text)).flat_map(recorded);
        BTreeSet::from_iter(wanted.filter(|name| !name.is_empty() && !loaded.contains(name)))
    });
    names.first()?;
    let selector = Matcher::any_of(METRIC_NAME, names.iter().map(String::as_str)).ok()?;
    let query = format!("group by ({METRIC_NAME}) ({{{selector}}})");
    let scope = Scope {
        namespace: namespace.to_owned().into(),
        account: db.catalog.account(namespace, Share::Queries),
        deadline: Some(db.env.deadline(OVERLAP_TIMEOUT)),
        ..Scope::default()
    };
    let now = app.clock.now();
    let answer =
        db.queries.run(scope, move |reader| reader.instant(&query, now, Default::default())).await.ok()?;
    let query::Value::Vector(found) = answer.value else { return None };
    let (example, ..) = found.first()?;
    Some(format!(
        "{} of the newly recorded metrics already have samples from the last 5 minutes, such as {example}. If a Prometheus still records and sends them, sums count both; drop them there with `write_relabel_configs`",
        found.len()
    ))
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Backfill {
    /// The name under which the file is or will be loaded. It determines the times of the turns.
    file: String,
    text: String,
    start: String,
    end: Option<String>,
    dry_run: bool,
}

/// `POST /api/v1/admin/rules/backfill`
pub async fn backfill(app: Shared, Tenant(namespace): Tenant, Typed(request): Typed<Backfill>) -> Reply {
    let time = |name, text: &str| {
        common::time::parse_human_time(text, app.clock.now().0)
            .ok_or_else(|| ApiError::parameter(name, format_args!("{text:?} is not a time")))
    };
    let now_ms = app.clock.now().0;
    let end_ms = request.end.as_deref().map_or(Ok(now_ms), |text| time("end", text))?;
    let (start_ms, end_ms) = (time("start", &request.start)?.max(0), end_ms.min(now_ms));
    if end_ms < start_ms {
        return Err(ApiError::parameter("start", "it must be before `end`, and in the past"));
    }
    let _memory = app
        .database()?
        .catalog
        .account(&namespace, Share::Queries)
        .reserve(PARSING_FACTOR * request.text.len() as u64)?;
    let mut all = Vec::new();
    for spec in block_if(true, || parse_file(&request.file, &request.text))? {
        let range = TimeRange::new(start_ms, end_ms);
        all.extend(
            app.ruler()?.backfill(&namespace, &request.file, spec, range, request.dry_run).await.map_err(
                |failure| match failure {
                    Failure::Temporary(why) => ApiError::busy(why, 5),
                    Failure::Permanent(why) => ApiError::new(Kind::Execution, why),
                },
            )?,
        );
    }
    let [start, end] = [start_ms, end_ms].map(common::time::print_rfc3339);
    let change = format!("backfilled the rules {} from {start} to {end}", request.file);
    Ok(with_changes(answer(&all), (!request.dry_run).then_some(change)))
}
