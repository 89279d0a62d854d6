//! The operator's `/metrics`, `/healthz` and `/readyz` endpoints.

use crate::plan::{Action, Plan};
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Response, StatusCode, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Kind {
    kind: String,
}

/// Labels of a per-cluster metric. Depending on the metric, `what` is a reason, phase, step, group or drill.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    namespace: String,
    cluster: String,
    what: String,
}

impl Labels {
    fn new(namespace: &str, cluster: &str, what: &str) -> Labels {
        Labels { namespace: namespace.into(), cluster: cluster.into(), what: what.into() }
    }
}

/// The gauges that are derived from a cluster's status. Indexes `Metrics::status`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StatusGauge {
    Phase,
    Replacements,
    Initializing,
    Limited,
}

/// One cluster's gauge values, by gauge and `what` label.
type Values = BTreeMap<(StatusGauge, String), i64>;

pub struct Metrics {
    registry: Registry,
    reconciles: Counter,
    errors: Family<Kind, Counter>,
    seconds: Histogram,
    actions: Family<Kind, Counter>,
    deferred: Family<Labels, Counter>,
    status: [Family<Labels, Gauge>; 4],
    drills: Family<Labels, Gauge>,
    /// The values last exported, by namespace and cluster. Used to remove stale series.
    exported: Mutex<BTreeMap<(String, String), Values>>,
    pub is_leader: AtomicBool,
}

/// Registers a new metric and returns its handle.
fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

impl Default for Metrics {
    fn default() -> Metrics {
        let mut registry = Registry::with_prefix("sarsen_operator");
        let seconds = Histogram::new(exponential_buckets(0.001, 4.0, 8));
        registry.register("reconcile_duration_seconds", "Reconcile time, including actions", seconds.clone());
        Metrics {
            seconds,
            reconciles: register(&mut registry, "reconcile", "Completed cluster reconciles"),
            errors: register(&mut registry, "reconcile_errors", "Failed reconciles and actions, by kind"),
            actions: register(&mut registry, "actions", "Successful actions, by kind"),
            deferred: register(&mut registry, "gate_deferred", "Reconciles that deferred work, by reason"),
            status: [
                register(&mut registry, "cluster_phase", "1 for the current phase of a cluster"),
                register(&mut registry, "replacements", "Instances that are being replaced, by step"),
                register(&mut registry, "shards_initializing", "Shard copies being filled, by group"),
                register(
                    &mut registry,
                    "scaling_limited",
                    "1 while a cluster cannot add the instances that it needs",
                ),
            ],
            drills: register(&mut registry, "drill_failed", "Whether a drill's last completed run failed"),
            exported: Mutex::default(),
            is_leader: AtomicBool::new(false),
            registry,
        }
    }
}

impl Metrics {
    /// Records a reconcile and updates the cluster's gauges from its plan.
    pub fn reconciled(&self, namespace: &str, cluster: &str, plan: &Plan, took: Duration) {
        self.reconciles.inc();
        self.seconds.observe(took.as_secs_f64());
        for deferral in &plan.deferrals {
            self.deferred.get_or_create(&Labels::new(namespace, cluster, deferral.reason.word())).inc();
        }
        let mut values = Values::from([((StatusGauge::Phase, plan.status.phase.clone()), 1)]);
        for replacement in &plan.status.replacements {
            *values.entry((StatusGauge::Replacements, replacement.step.clone())).or_default() += 1;
        }
        for group in &plan.status.groups {
            values.insert((StatusGauge::Initializing, group.name.clone()), group.initializing_shards.into());
        }
        let mut conditions = plan.status.conditions.iter();
        if let Some(limited) = conditions.find(|it| it.type_ == "ScalingLimited" && it.status == "True") {
            values.insert((StatusGauge::Limited, limited.reason.clone()), 1);
        }
        self.export(namespace, cluster, values);
    }

    /// Removes the gauges of a deleted cluster.
    pub fn forget(&self, namespace: &str, cluster: &str) {
        self.export(namespace, cluster, Values::new());
    }

    /// Sets a cluster's gauges, and removes its series that are not in `values`.
    fn export(&self, namespace: &str, cluster: &str, values: Values) {
        let (mut exported, key) = (self.exported.lock(), (namespace.to_owned(), cluster.to_owned()));
        for ((gauge, what), value) in &values {
            self.status[*gauge as usize].get_or_create(&Labels::new(namespace, cluster, what)).set(*value);
        }
        let before = exported.remove(&key).unwrap_or_default();
        for (gauge, what) in before.into_keys().filter(|series| !values.contains_key(series)) {
            self.status[gauge as usize].remove(&Labels::new(namespace, cluster, &what));
        }
        if !values.is_empty() {
            exported.insert(key, values);
        }
    }

    /// Records whether a drill's latest completed run failed. `None` removes the series, for a drill that is deleted or
    /// has no completed run.
    pub fn drilled(&self, namespace: &str, cluster: &str, drill: &str, failed: Option<bool>) {
        let labels = Labels::new(namespace, cluster, drill);
        match failed {
            Some(failed) => drop(self.drills.get_or_create(&labels).set(failed.into())),
            None => drop(self.drills.remove(&labels)),
        }
    }

    /// Counts a successful action.
    pub fn acted(&self, action: &Action) {
        self.actions.get_or_create(&Kind { kind: action.kind().into() }).inc();
    }

    /// Counts an error of the given kind.
    pub fn failed(&self, what: &str) {
        self.errors.get_or_create(&Kind { kind: what.into() }).inc();
    }

    /// Encodes all metrics in the OpenMetrics text format.
    pub fn text(&self) -> String {
        let mut out = String::new();
        text::encode(&mut out, &self.registry).expect("BUG: writing to a String failed");
        out
    }
}

/// Serves the endpoints until the process exits.
pub async fn serve(listener: TcpListener, metrics: Arc<Metrics>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // Avoid a busy loop on errors such as running out of file descriptors.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let metrics = metrics.clone();
        tokio::spawn(async move {
            let service = service_fn(|request: hyper::Request<Incoming>| {
                let (status, body) = match request.uri().path() {
                    "/metrics" => (StatusCode::OK, metrics.text()),
                    "/healthz" => (StatusCode::OK, "ok\n".into()),
                    // A standby process is also ready, because it can take over at any time.
                    "/readyz" if metrics.is_leader.load(Ordering::Relaxed) => {
                        (StatusCode::OK, "leads\n".into())
                    }
                    "/readyz" => (StatusCode::OK, "stands by\n".into()),
                    _ => (StatusCode::NOT_FOUND, "not found; try /metrics, /healthz or /readyz\n".into()),
                };
                let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
                let response = Response::builder()
                    .status(status)
                    .header(header::CONTENT_TYPE, if body.ends_with("# EOF\n") { kind } else { "text/plain" })
                    .body(Full::new(Bytes::from(body)));
                async move { Ok::<_, Infallible>(response.expect("BUG: invalid response")) }
            });
            let connection = hyper::server::conn::http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(Duration::from_secs(10))
                .serve_connection(TokioIo::new(stream), service);
            let _ = connection.await;
        });
    }
}
