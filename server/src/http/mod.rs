//! The HTTP API: Prometheus's API, matched exactly, plus Sarsen's own endpoints.
//!
//! ```text
//! serve ── accept loop ── front ── count ── access ── write      receive the body, then `Database::write`
//!                                                 ├── endpoint   parse parameters, then `Database::query`
//!                                                 └── admin
//! ```

pub mod access;
mod acts;
mod admin;
pub(crate) mod attempt;
mod audit;
mod backups;
pub mod body;
mod cardinality;
mod cold;
mod deletion;
mod endpoint;
pub mod error;
mod export;
mod features;
mod federate;
mod front;
mod graphite;
pub mod grpc;
mod gzip;
mod health;
pub mod histogram;
mod import;
mod influx;
pub mod json;
mod linger;
mod lookup;
mod loss;
mod m3;
pub mod namespace;
mod otlp;
mod page;
pub mod params;
pub(crate) mod peers;
mod pieces;
mod push;
mod queries;
mod query;
mod read;
mod ruler;
mod rules;
mod scope;
mod scraping;
mod search;
pub mod serve;
mod socket;
pub mod status;
mod target;
mod text;
mod tree;
mod usage;
mod warning;
pub(crate) mod write;

use crate::app::App;
use crate::security::accounts::Role;
use access::Access;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, delete, get, post};
use database::Database;
use endpoint::{Handler, Read, TextHandler};
use error::ApiError;
use namespace::Addressed;
use params::NoParams;
use std::sync::Arc;
use tokio::time::Instant;
use warning::Warning;

const JSON: &str = "application/json";

/// Returns every route with its access rule.
///
/// A handler that reads series takes [`Read`], one that writes them opens a [`write::RequestWriter`], and one that administers
/// takes [`params::Typed`] or [`params::Tolerant`]. Tests walk this table and check each route's treatment of parameters.
pub fn routes() -> Vec<(&'static str, Access, MethodRouter<Arc<App>>)> {
    let answer = |content_type, handler: Handler| move |read: Read| read.answer(content_type, handler);
    let read_only = |handler: Handler| get(answer(JSON, handler));
    let read = |handler: Handler| read_only(handler).post(answer(JSON, handler));
    let stream = |handler: TextHandler| {
        let answer = move |read: Read| read.answer_text(JSON, handler);
        get(answer).post(answer)
    };
    let lines = |handler: Handler| get(answer(search::LINES, handler)).post(answer(search::LINES, handler));
    let drain = |app: State<Arc<App>>, _: NoParams| health::drain(app);
    let pushes = || post(push::push).put(push::push).delete(push::forget);
    let probes = vec![
        ("/-/healthy", get(health::healthy)),
        // VictoriaMetrics's health path, which its tools check before importing.
        ("/health", get(influx::health_by_client)),
        ("/influx/health", get(influx::health)),
        ("/-/ready", get(health::ready)),
        ("/ping", get(influx::ping)),
        ("/influx/ping", get(influx::ping)),
    ];
    let writing = vec![
        ("/api/v1/write", post(write::remote_write)),
        // The remote write paths of Mimir and M3, for senders already configured for them.
        ("/api/v1/push", post(write::remote_write)),
        ("/api/v1/prom/remote/write", post(write::remote_write)),
        ("/api/v1/import/prometheus", post(import::prometheus)),
        ("/api/v1/import", post(import::lines)),
        ("/metrics/job/{*group}", pushes()),
        ("/metrics/job@base64/{*group}", pushes()),
        // VictoriaMetrics's paths for Pushgateway-style pushes.
        ("/api/v1/import/prometheus/metrics/job/{*group}", pushes()),
        ("/api/v1/import/prometheus/metrics/job@base64/{*group}", pushes()),
        // The OTLP paths of the specification, Prometheus, Mimir and VictoriaMetrics.
        ("/v1/metrics", post(otlp::metrics)),
        ("/api/v1/otlp/v1/metrics", post(otlp::metrics)),
        ("/otlp/v1/metrics", post(otlp::metrics)),
        ("/opentelemetry/v1/metrics", post(otlp::metrics)),
        // The line protocol paths of InfluxDB, VictoriaMetrics and M3.
        ("/write", post(influx::write)),
        ("/api/v2/write", post(influx::write)),
        ("/query", get(influx::query).post(influx::query)),
        ("/influx/write", post(influx::write)),
        ("/influx/api/v2/write", post(influx::write)),
        ("/influx/query", get(influx::query).post(influx::query)),
        ("/api/v1/influxdb/write", post(influx::write)),
    ];
    let reading = vec![
        ("/api/v1/read", post(read::remote_read)),
        ("/api/v1/prom/remote/read", post(read::remote_read)),
        ("/api/v1/export", get(export::export).post(export::export)),
        ("/api/v1/query", stream(query::instant)),
        ("/api/v1/query_range", stream(query::range)),
        ("/api/v1/query_exemplars", read(query::exemplars)),
        ("/api/v1/format_query", read(query::format)),
        ("/api/v1/parse_query", read(query::parse)),
        ("/api/v1/series", stream(lookup::series)),
        ("/api/v1/labels", stream(lookup::labels)),
        ("/api/v1/label/{name}/values", stream(lookup::label_values)),
        ("/api/v1/metadata", read_only(lookup::metadata)),
        ("/api/v1/search/metric_names", lines(search::metric_names)),
        ("/api/v1/search/label_names", lines(search::label_names)),
        ("/api/v1/search/label_values", lines(search::label_values)),
        ("/api/v1/rules", read_only(rules::rules)),
        ("/api/v1/alerts", read_only(rules::alerts)),
        ("/api/v1/alertmanagers", get(rules::alertmanagers)),
        ("/api/v1/targets", get(scraping::targets)),
        ("/api/v1/targets/metadata", read_only(scraping::metadata)),
        ("/api/v1/scrape_pools", get(scraping::pools)),
        ("/api/v1/features", get(features::features)),
        ("/api/v1/status/buildinfo", get(status::buildinfo)),
        ("/api/v1/status/tsdb", read_only(status::tsdb)),
        ("/api/v1/status/cardinality", read(cardinality::cardinality)),
        ("/api/v1/status/namespaces", get(usage::namespaces)),
        ("/api/v1/status/usage", read_only(usage::metrics)),
        ("/api/v1/status/problems", get(status::problems)),
        ("/api/v1/status/queries", get(queries::list)),
        ("/api/v1/status/senders", get(status::senders)),
        ("/api/v1/status/user", get(access::user)),
        ("/", get(status::index)),
        ("/graph", get(rules::graph)),
        ("/ui/{file}", get(page::file)),
        ("/federate", get(federate::federate)),
        ("/graphite/render", stream(graphite::render)),
        ("/graphite/metrics/find", stream(graphite::find)),
        ("/graphite/metrics/expand", stream(graphite::expand)),
        ("/graphite/tags/autoComplete/tags", stream(graphite::tags)),
        ("/graphite/tags/autoComplete/values", stream(graphite::values)),
        ("/graphite/functions", read(graphite::functions)),
        ("/graphite/version", read(graphite::version)),
        ("/graphite/events/get_data", read(graphite::events)),
    ];
    let monitoring = vec![
        ("/api/v1/status/runtimeinfo", get(status::runtimeinfo)),
        ("/api/v1/status/config", get(status::config)),
        ("/api/v1/status/flags", get(status::flags)),
        ("/api/v1/status/tsdb/blocks", read_only(status::blocks)),
        ("/api/v1/status/walreplay", get(status::wal_replay)),
        ("/api/v1/status/node", get(status::node)),
        ("/api/v1/status/cluster", get(status::cluster)),
        ("/api/v1/status/events", get(status::events)),
        ("/api/v1/status/placement", get(status::placement)),
        ("/api/v1/status/digests", read_only(status::digests)),
        ("/api/v1/admin/jobs", get(admin::jobs)),
        ("/api/v1/admin/jobs/{id}", get(admin::job)),
        ("/metrics", get(status::metrics)),
    ];
    let removing = vec![
        ("/api/v1/admin/queries/{id}/stop", post(queries::stop)),
        ("/api/v1/admin/tsdb/delete_series", post(deletion::delete_series).put(deletion::delete_series)),
    ];
    let namespaces = vec![("/api/v1/admin/namespaces", get(admin::namespaces).post(admin::apply_namespaces))];
    let settings = vec![
        ("/api/v1/admin/tenancy", get(admin::tenancy).post(admin::set_tenancy)),
        ("/api/v1/admin/cluster/autopilot", get(admin::autopilot).post(admin::pause_autopilot)),
        ("/api/v1/admin/cluster/lease", get(admin::autopilot).post(admin::hold_lease)),
    ];
    let managing_rules = vec![
        // Mimir's ruler API. mimirtool puts `/prometheus` before it.
        ("/config/v1/rules", get(ruler::list)),
        ("/config/v1/rules/{file}", get(ruler::get).post(ruler::put).delete(ruler::delete)),
        ("/config/v1/rules/{file}/{group}", get(ruler::get).delete(ruler::delete)),
        ("/prometheus/config/v1/rules", get(ruler::list)),
        ("/prometheus/config/v1/rules/{file}", get(ruler::get).post(ruler::put).delete(ruler::delete)),
        ("/prometheus/config/v1/rules/{file}/{group}", get(ruler::get).delete(ruler::delete_unless_managed)),
        ("/api/v1/admin/rules", post(ruler::load)),
        ("/api/v1/admin/rules/backfill", post(ruler::backfill)),
    ];
    let administration = vec![
        ("/api/v1/admin/namespaces/{name}", delete(admin::delete_namespace)),
        ("/api/v1/admin/purge", post(admin::purge)),
        (
            "/api/v1/admin/tsdb/clean_tombstones",
            post(deletion::clean_tombstones).put(deletion::clean_tombstones),
        ),
        ("/api/v1/admin/tsdb/snapshot", post(admin::snapshot).put(admin::snapshot)),
        ("/api/v1/admin/tsdb/snapshots", get(admin::snapshots)),
        ("/api/v1/admin/tsdb/snapshots/{name}", delete(admin::delete_snapshot)),
        ("/api/v1/admin/backups", get(backups::list)),
        ("/api/v1/admin/backups/create", post(backups::create)),
        ("/api/v1/admin/backups/verify", post(backups::verify)),
        ("/api/v1/admin/backups/restore", post(backups::restore)),
        ("/api/v1/admin/backups/prune", post(backups::prune)),
        ("/api/v1/admin/backups/schedule", post(backups::schedule)),
        ("/api/v1/admin/backups/cancel", post(backups::cancel)),
        ("/api/v1/admin/cold", get(cold::status)),
        ("/api/v1/admin/cold/set", post(cold::set)),
        ("/api/v1/admin/cold/off", post(cold::turn_off)),
        ("/api/v1/admin/cold/discard", post(cold::discard)),
        ("/api/v1/admin/cluster/create", post(admin::create_cluster)),
        ("/api/v1/admin/cluster/accept-gaps", post(loss::accept_gaps)),
        ("/api/v1/admin/cluster/accept-loss", post(loss::accept)),
        ("/api/v1/admin/cluster/throttle", post(admin::throttle)),
        ("/api/v1/admin/cluster/{operation}", post(admin::start_operation)),
        ("/api/v1/admin/jobs/{id}/{step}", post(admin::change_job)),
        ("/drain", get(drain).post(drain)),
        ("/-/reload", post(admin::reload).put(admin::reload)),
    ];
    let groups = [
        (Access::Probe, probes),
        (Access::Namespaced(Role::Write), writing),
        (Access::Namespaced(Role::Read), reading),
        (Access::Namespaced(Role::Admin), removing),
        (Access::Only(Role::Read), monitoring),
        (Access::ListedSetting, namespaces),
        (Access::Setting, settings),
        (Access::NamespacedSetting, managing_rules),
        (Access::Only(Role::Admin), administration),
    ];
    let each = |(access, group): (Access, Vec<_>)| {
        group.into_iter().map(move |(path, methods)| (path, access, methods))
    };
    groups.into_iter().flat_map(each).collect()
}

impl App {
    /// Returns the database, or a 503 error with the startup progress.
    pub(crate) fn database(&self) -> Result<&Arc<Database>, ApiError> {
        self.opened().ok_or_else(|| ApiError::busy(self.phase().reason(), 1).by(Rejected("starting")))
    }

    /// Shows in the status and the log that a request has reached a limit of this node. Ignores other reasons.
    fn report_limit(&self, addressed: Option<&Addressed>, route: &str, reason: &'static str) {
        if reason.starts_with("limits.") {
            let namespace = addressed.and_then(|addressed| addressed.namespace().ok());
            let namespace = namespace.filter(|name| self.opened().is_some_and(|db| db.catalog.has(name)));
            self.resources.rejections.record_limit(
                self.clock.running_ms(),
                namespace.as_deref(),
                route,
                reason,
            );
        }
    }

    /// Like [`App::database`], for the ruler.
    fn ruler(&self) -> Result<&Arc<::rules::ruler::Ruler>, ApiError> {
        self.database().map(|_| self.ruler.get().expect("BUG: the database is open without a ruler"))
    }
}

pub fn router(app: Arc<App>) -> Router {
    let routes = routes().into_iter().fold(Router::new(), |router, (path, access, methods)| {
        let guarded = move |State(app): State<Arc<App>>, mut request: Request, next| async move {
            let warning = Warning::default();
            request.extensions_mut().insert(warning.clone());
            let mut response = count(&app, path, access.guard(&app, path, request, next)).await;
            warning.report(&app.metrics, path, &mut response);
            response
        };
        router.route(path, methods.layer(middleware::from_fn_with_state(app.clone(), guarded)))
    });
    let routes =
        routes.fallback(|| async { (StatusCode::NOT_FOUND, "404 page not found\n") }).with_state(app.clone());
    // Nest the routes in an outer router, so that `front` can rewrite the path before routing.
    Router::new().fallback_service(routes).layer(middleware::from_fn_with_state(app, front::run))
}

/// Response extension with the reason why a whole request was rejected: a limit's key, or
/// the node's state. Used as a metric label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejected(pub &'static str);

impl Rejected {
    /// Too few replicas or voters have answered. The node cannot know whether the fault is its own.
    const UNAVAILABLE: Rejected = Rejected("unavailable");
    const PLAIN_HTTP: Rejected = Rejected("plain_http");
    const RATE: Rejected = Rejected("samples_per_second_max");
}

/// Awaits `answer` and records the request's metrics under its route.
async fn count(app: &App, path: &'static str, answer: impl Future<Output = Response>) -> Response {
    let started = Instant::now();
    let mut response = answer.await;
    // A load balancer decides only for new connections, and senders keep theirs for days.
    let lacks_replicas = response.extensions().get() == Some(&Rejected::UNAVAILABLE);
    let view = app.node().and_then(|node| node.view());
    if view.is_some_and(|view| (lacks_replicas || view.is_sick(view.me)) && !view.is_alone()) {
        response
            .headers_mut()
            .insert(axum::http::header::CONNECTION, axum::http::HeaderValue::from_static("close"));
    }
    // Senders drop their samples after a 429, so throttling is sent as 503. It is not a failure of the node.
    let is_throttled =
        matches!(response.extensions().get(), Some(&Rejected::RATE | Rejected("query_concurrency_max")));
    app.metrics.request(path, if is_throttled { 429 } else { response.status().as_u16() }, started.elapsed());
    if let Some(Rejected(reason)) = response.extensions().get() {
        app.metrics.rejected(path, reason);
        app.report_limit(response.extensions().get(), path, reason);
    }
    tracing::debug!(
        path,
        status = response.status().as_u16(),
        seconds = started.elapsed().as_secs_f64(),
        "request"
    );
    response
}

fn json_response(body: Vec<u8>) -> Response {
    ([(axum::http::header::CONTENT_TYPE, JSON)], body).into_response()
}
