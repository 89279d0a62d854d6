//! Status endpoints, `/` and `/metrics`.

use super::endpoint::Context;
use super::error::ApiError;
use super::json::{self, Json, Notes, answer, data, raw_data};
use super::namespace::Addressed;
use super::page;
use super::params::Params;
use crate::app::{App, Phase};
use crate::metrics::plain::plain;
use crate::problems::released::{self, Conditions};
use crate::time::print_rfc3339;
use crate::{VERSION, clock};
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use cluster_core::safety;
use database::{Cardinality, Stats, namespace};
use std::sync::Arc;

/// The Prometheus version whose API and PromQL Sarsen implements. Clients use it to decide which features to use.
pub const PROMETHEUS: &str = "3.14.0";

/// `/api/v1/status/buildinfo`. With `features`, Grafana detects the server as Mimir.
pub async fn buildinfo(State(app): State<Arc<App>>) -> Response {
    let features =
        if app.config.rule_editing_in_grafana { r#","features":{"ruler_config_api":"true"}"# } else { "" };
    raw_data(&format!(
        r#"{{"version":"{PROMETHEUS}","revision":"sarsen-{VERSION}","branch":"","buildUser":"","buildDate":"","goVersion":""{features}}}"#
    ))
}

/// `/api/v1/status/runtimeinfo`. The fields that describe Go's runtime have Go's default values.
pub async fn runtimeinfo(State(app): State<Arc<App>>) -> Response {
    let (is_loaded, loaded_at) = app.config.last_load();
    let hostname = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    answer(&serde_json::json!({
        "startTime": print_rfc3339(model::Timestamp(app.started_at)),
        "CWD": std::env::current_dir().unwrap_or_default().display().to_string(),
        "hostname": hostname.trim(),
        "serverTime": print_rfc3339(crate::time::now()),
        "reloadConfigSuccess": is_loaded,
        "lastConfigTime": print_rfc3339(loaded_at),
        "timeSeriesCount": app.opened().map_or(0, |db| db.local.series_count()),
        "corruptionCount": app.opened().map_or(0, |db| db.local.damage_count()),
        "goroutineCount": tokio::runtime::Handle::current().metrics().num_alive_tasks(),
        "GOMAXPROCS": crate::process::cpus(),
        "GOMEMLIMIT": i64::MAX,
        "GOGC": "",
        "GODEBUG": "",
        "storageRetention": setting_in_effect(&app, "retention"),
    }))
}

/// Returns a setting of the `default` namespace, or the node's configured value while the node is starting.
fn setting_in_effect(app: &App, setting: &str) -> String {
    match app.opened() {
        Some(db) => namespace::get(&db.cluster.view().namespace(), setting),
        None => {
            app.config.values().find(|(key, _)| key == setting).map(|(_, value)| value).unwrap_or_default()
        }
    }
}

/// `/api/v1/status/config`: the current configuration as YAML.
pub async fn config(State(app): State<Arc<App>>) -> Response {
    answer(&serde_json::json!({ "yaml": app.config.to_yaml() }))
}

/// `/api/v1/status/flags`: a map of all configuration keys to their values.
pub async fn flags(State(app): State<Arc<App>>) -> Response {
    data(|json| {
        json.raw("{");
        for (i, (key, value)) in app.config.values().enumerate() {
            json.raw(if i > 0 { "," } else { "" }).string(&key).raw(":").string(&value);
        }
        json.raw("}");
    })
}

/// `/api/v1/status/tsdb`
pub fn tsdb(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    context.unrestricted()?;
    // Reject VictoriaMetrics's filter parameters, which this route would otherwise silently ignore.
    if let Some(name) = ["match[]", "date", "focusLabel"].into_iter().find(|name| params.get(name).is_some())
    {
        let text = "this route covers all series in memory; /api/v1/status/cardinality takes `match[]`, `time` and `label`";
        return Err(ApiError::parameter(name, text));
    }
    let limit =
        params.int(if params.has("limit") { "limit" } else { "topN" }).unwrap_or(Some(0)).unwrap_or(10);
    let limit = usize::try_from(limit).unwrap_or(0);
    if limit == 0 {
        return Err(ApiError::bad_data("limit must be a positive number"));
    }
    if limit > 10_000 {
        return Err(ApiError::bad_data("limit must not exceed 10000"));
    }
    let several = || ApiError::bad_data("this route covers one namespace; use /api/v1/status/cardinality");
    let (stats, top) = context.reader.head_cardinality(limit).ok_or_else(several)?;
    json::success(&local_notes(context, "; /api/v1/status/cardinality covers all")?, |json| {
        write_tsdb(json, &stats, &top);
        Ok(())
    })
}

/// Returns the notes for an answer that clients of Prometheus would take for that of the whole database.
fn local_notes(context: &Context, alternative: &str) -> Result<Notes, ApiError> {
    let nodes = context.app.database()?.cluster.view().nodes.len();
    let warning = (nodes > 1).then(|| format!("this answer covers only one of {nodes} nodes{alternative}"));
    Ok(Notes { warnings: Vec::from_iter(warning), ..Notes::default() })
}

/// Appends the `data` of `/api/v1/status/tsdb`.
pub fn write_tsdb(json: &mut Json, stats: &Stats, top: &Cardinality) {
    let (min, max) = stats.head_range.unwrap_or((i64::MAX, i64::MIN));
    json.raw(&format!(
        "{{\"headStats\":{{\"numSeries\":{},\"numLabelPairs\":{},\"chunkCount\":{},\"minTime\":{min},\"maxTime\":{max}}}",
        top.series, top.label_pairs, stats.blocks
    ));
    for (key, counts) in [
        ("seriesCountByMetricName", &top.series_by_metric),
        ("labelValueCountByLabelName", &top.values_by_label),
        ("memoryInBytesByLabelName", &top.bytes_by_label),
        ("seriesCountByLabelValuePair", &top.series_by_label_pair),
    ] {
        json.raw(",\"").raw(key).raw("\":").list(counts, |json, (name, value)| {
            json.raw("{\"name\":").string(name).raw(&format!(",\"value\":{value}}}"));
        });
    }
    json.raw("}");
}

/// `/api/v1/status/tsdb/blocks`: the blocks on this node.
pub fn blocks(context: &Context, _: &Params) -> Result<Vec<u8>, ApiError> {
    let mut blocks = context.unrestricted()?.blocks();
    blocks.sort_unstable_by_key(|block| (block.span.min, block.span.max, block.id));
    json::success(&local_notes(context, "")?, |json| {
        json.raw("{\"blocks\":").list(&blocks, |json, block| {
            let id = ulid(block.id);
            // In Prometheus, `maxTime` is exclusive and compaction levels start at 1.
            json.raw(&format!(
                "{{\"ulid\":\"{id}\",\"minTime\":{},\"maxTime\":{},\"stats\":{{\"numSamples\":{},\"numFloatSamples\":{},\
                 \"numHistogramSamples\":{},\"numSeries\":{},\"numChunks\":{}}},\
                 \"compaction\":{{\"level\":{},\"sources\":[\"{id}\"]}},\"version\":1}}",
                block.span.min,
                block.span.max.0.saturating_add(1),
                block.samples,
                block.samples - block.histograms,
                block.histograms,
                block.series,
                block.chunks,
                u32::from(block.level) + 1,
            ));
        });
        json.raw("}");
        Ok(())
    })
}

/// Formats `id` as a ULID: 26 base-32 characters.
fn ulid(id: u128) -> String {
    const DIGITS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
    (0..26).rev().map(|place| char::from(DIGITS[(id >> (5 * place)) as usize % 32])).collect()
}

/// `/api/v1/status/walreplay`: progress of the current startup step, in bytes.
pub async fn wal_replay(State(app): State<Arc<App>>) -> Response {
    let (done, total, state) = match app.phase() {
        Phase::Starting { total_bytes: 0, .. } | Phase::Waiting { .. } => (0, 0, "waiting"),
        Phase::Starting { done_bytes, total_bytes, .. } => (done_bytes, total_bytes, "in progress"),
        Phase::Ready | Phase::DiskFailed { .. } | Phase::CutOff { .. } | Phase::Drained | Phase::Stopping => {
            (0, 0, "done")
        }
    };
    raw_data(&format!("{{\"min\":0,\"max\":{total},\"current\":{done},\"state\":\"{state}\"}}"))
}

/// `/api/v1/status/node`: Sarsen's own node status, used by `sarsen status`.
///
/// `brief=true` omits `storage`, whose statistics visit every series under its shard's lock. This matters for the web
/// UI, which polls every second. `cluster=true` adds the cluster's status, so that both come from the same node behind
/// a load balancer.
pub async fn node(State(app): State<Arc<App>>, params: Params) -> Result<Response, ApiError> {
    let is_brief = params.flag("brief")?;
    let stats = app.opened().filter(|_| !is_brief).map(|db| db.local.stats());
    let usage = crate::process::Usage::read();
    let phase = app.phase();
    let problems = app.own_problems();
    let conditions = app.conditions_of(&problems);
    let mut notices = released::notices(&problems);
    let explosion = problems.into_iter().find(|one| one.kind == api::ProblemKind::Explosion);
    let cluster = params.flag("cluster")?.then(|| cluster_status(&app).ok()).flatten();
    let facts = app.node().map(|node| node.facts());
    Ok(answer(&api::NodeStatus {
        memory: crate::memory::describe(&app.resources.ledger),
        version: VERSION.to_owned(),
        state: api::Phase::from_word(phase.word()),
        reason: app.reason(&phase, &conditions),
        conditions: list_conditions(conditions),
        node: facts.map(|facts| facts.node.to_string()),
        cluster: facts.and_then(|facts| facts.cluster).map(|cluster| format!("{cluster:032x}")),
        epoch: app.node().and_then(|node| node.view()).map(|view| view.epoch()),
        uptime_seconds: app.started.elapsed().as_secs(),
        data_dir: app.config.data_dir.display().to_string(),
        retention: setting_in_effect(&app, "retention"),
        durability: setting_in_effect(&app, "durability"),
        resident_bytes: usage.map(|usage| usage.resident_bytes),
        cpu_seconds: usage.map(|usage| usage.cpu_seconds),
        storage: stats.map(|stats| api::Storage {
            series: stats.series,
            head_samples: stats.head_samples,
            head_bytes: stats.head_bytes,
            blocks: stats.blocks,
            block_samples: stats.block_samples,
            block_bytes: stats.block_bytes,
            cold_bytes: stats.cold_bytes,
            summary_days: stats.summary_days.map(|[done, due, unflushed]| api::SummaryDays {
                done,
                due,
                unflushed,
            }),
            wal_segments: stats.wal_segments,
            wal_pending_bytes: stats.wal_pending_bytes,
            read_only: stats.read_only,
            suspect: stats.suspect,
        }),
        explosion: explosion.and_then(|problem| problem.explosion),
        suggestion: notices.remove(api::ProblemKind::Suggestion.notice()),
        rejections: notices.remove(api::ProblemKind::SamplesRejected.notice()),
        cluster_status: cluster.map(Box::new),
        progress: start_progress(&phase),
        clock: clock::describe(&app.clock),
    }))
}

/// `/api/v1/status/cluster`
pub async fn cluster(State(app): State<Arc<App>>) -> Result<Response, ApiError> {
    Ok(answer(&cluster_status(&app)?))
}

fn cluster_status(app: &App) -> Result<api::ClusterStatus, ApiError> {
    let status = app.database()?.cluster.status();
    let report = app.report();
    let facts = app.overview.facts(&report, None);
    let notices = app.overview.notices(&report);
    Ok(api::ClusterStatus { problems: Some(facts.list()), notices, senders: facts.senders(), ..status })
}

/// `/api/v1/status/problems`
pub async fn problems(State(app): State<Arc<App>>, addressed: Addressed) -> Response {
    let problems = app.overview.facts(&app.report(), addressed.visible().as_deref()).list();
    let safety = app.opened().map(|db| safety::assess(&db.cluster.view()).0);
    answer(&api::Problems {
        safety: safety.map(|safety| api::Safety::from_word(safety.word())).unwrap_or_default(),
        title: safety.map_or_else(|| app.phase().word().to_uppercase(), |safety| safety.title().to_owned()),
        problems,
    })
}

/// `/api/v1/status/senders`
pub async fn senders(State(app): State<Arc<App>>, addressed: Addressed) -> Response {
    answer(&app.overview.facts(&app.report(), addressed.visible().as_deref()).senders())
}

/// `/api/v1/status/events`
pub async fn events(State(app): State<Arc<App>>) -> Result<Response, ApiError> {
    Ok(answer(&api::Events { events: app.database()?.cluster.events(), acts: app.acts.list() }))
}

/// `/api/v1/status/placement`
pub async fn placement(State(app): State<Arc<App>>) -> Result<Response, ApiError> {
    Ok(answer(&app.database()?.cluster.placement()))
}

/// `/api/v1/status/digests`: two nodes with equal digests for a shard hold the same samples between `start` and `end`.
pub fn digests(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    let digests = context.unrestricted()?.digests(params.lookup_range()?)?;
    let fields: Vec<String> =
        digests.iter().map(|(shard, digest)| format!("\"{}\":\"{digest:?}\"", shard.0)).collect();
    json::success(&Notes::default(), |json| {
        json.raw("{").raw(&fields.join(",")).raw("}");
        Ok(())
    })
}

pub fn list_conditions(conditions: Conditions) -> Vec<api::Condition> {
    let list = conditions.into_iter();
    list.map(|(condition, text)| api::Condition { condition: condition.word().to_owned(), text }).collect()
}

/// Returns the startup progress, or `None` outside the `Starting` phase.
pub fn start_progress(phase: &Phase) -> Option<api::StartProgress> {
    let Phase::Starting { step, done_bytes, total_bytes } = phase.clone() else { return None };
    Some(api::StartProgress { step, done_bytes, total_bytes })
}

/// `/`: the web UI for browsers, and a plain-text summary for other clients.
pub async fn index(State(app): State<Arc<App>>, headers: HeaderMap, addressed: Addressed) -> Response {
    let body = match page::is_accepted(&headers) {
        true => page::html(app.config.http_path_prefix.text()),
        false => summary(&app, &addressed).into_response(),
    };
    ([(header::VARY, "Accept")], body).into_response()
}

fn summary(app: &App, addressed: &Addressed) -> String {
    // Conditions and the explanation of the verdict can name any namespace or metric.
    let conditions = if addressed.bound.is_some() { Default::default() } else { app.conditions() };
    let phase = app.phase();
    let mut now = format!("This node: {}.\n", app.reason(&phase, &conditions));
    if let Some(db) = app.opened() {
        let (safety, summary) = safety::assess(&db.cluster.view());
        let summary =
            if addressed.bound.is_some() { "an administrator can see the details" } else { &summary };
        now = format!("{}: {summary}.\n{now}", safety.title());
    }
    for (condition, text) in &conditions {
        now.push_str(&format!("{}: {text}.\n", condition.word()));
    }
    format!(
        "Sarsen {VERSION}, a durable database for Prometheus metrics. Open this address in a browser, or add it to \
         Grafana as a data source of the type Prometheus.\n\n{now}\n\
         /api/v1/query?query=up   the HTTP API of Prometheus\n\
         /api/v1/write            remote write, 1.0 and 2.0\n\
         /api/v1/status/node      status of this node\n\
         /api/v1/status/cluster   status of the cluster\n\
         /metrics                 its own metrics\n\
         /-/ready                 whether this node is ready for requests\n"
    )
}

/// `/metrics`: OpenMetrics if the client accepts it, and otherwise the classic text format.
pub async fn metrics(State(app): State<Arc<App>>, headers: HeaderMap) -> Response {
    let accepted =
        headers.get(header::ACCEPT).and_then(|accepted| accepted.to_str().ok()).unwrap_or_default();
    let (kind, text) = if accepted.contains("application/openmetrics-text") {
        ("application/openmetrics-text; version=1.0.0; charset=utf-8", app.metrics_text())
    } else {
        ("text/plain; version=0.0.4; charset=utf-8", plain(&app.metrics_text()))
    };
    ([(header::CONTENT_TYPE, kind), (header::VARY, "Accept")], text).into_response()
}
