//! The operator's `/metrics`, `/healthz` and `/readyz` endpoints.

use crate::plan::{Action, Plan};
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Response, StatusCode, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Kind {
    kind: String,
}

/// Labels of a per-cluster metric. Depending on the metric, `what` is a reason, phase, step, group or drill.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Of {
    namespace: String,
    cluster: String,
    what: String,
}

pub struct Metrics {
    registry: Registry,
    looks: Counter,
    errors: Family<Kind, Counter>,
    seconds: Histogram,
    actions: Family<Kind, Counter>,
    deferred: Family<Of, Counter>,
    phases: Family<Of, Gauge>,
    steps: Family<Of, Gauge>,
    initializing: Family<Of, Gauge>,
    drills: Family<Of, Gauge>,
    /// The gauge series last exported for each cluster, used to remove stale series.
    said: Mutex<BTreeMap<(String, String), BTreeSet<String>>>,
    /// Whether this process is the elected leader.
    pub leads: AtomicBool,
}

impl Default for Metrics {
    fn default() -> Metrics {
        let mut registry = Registry::with_prefix("sarsen_operator");
        let metrics = Metrics {
            looks: Counter::default(),
            errors: Family::default(),
            seconds: Histogram::new(exponential_buckets(0.001, 4.0, 8)),
            actions: Family::default(),
            deferred: Family::default(),
            phases: Family::default(),
            steps: Family::default(),
            initializing: Family::default(),
            drills: Family::default(),
            said: Mutex::default(),
            leads: AtomicBool::new(false),
            registry: Registry::default(),
        };
        registry.register("reconcile", "Looks at a cluster", metrics.looks.clone());
        registry.register(
            "reconcile_errors",
            "Looks and actions that failed, by what failed",
            metrics.errors.clone(),
        );
        registry.register(
            "reconcile_duration_seconds",
            "Time of a look with what was done",
            metrics.seconds.clone(),
        );
        registry.register("actions", "What was done, by kind", metrics.actions.clone());
        registry.register(
            "gate_deferred",
            "What was put off, by the gate that was closed",
            metrics.deferred.clone(),
        );
        registry.register("cluster_phase", "1 for the phase that a cluster is in", metrics.phases.clone());
        registry.register(
            "replacements",
            "Instances that are being replaced, by step",
            metrics.steps.clone(),
        );
        registry.register(
            "shards_initializing",
            "Copies that are being made, by group",
            metrics.initializing.clone(),
        );
        registry.register(
            "drill_failed",
            "1 for a drill whose latest run that was not cut short has failed, 0 for one that has passed",
            metrics.drills.clone(),
        );
        Metrics { registry, ..metrics }
    }
}

impl Metrics {
    /// Records a reconcile and updates the cluster's gauges from its plan.
    pub fn look(&self, namespace: &str, cluster: &str, plan: &Plan, took: Duration) {
        self.looks.inc();
        self.seconds.observe(took.as_secs_f64());
        let of = |what: &str| Of { namespace: namespace.into(), cluster: cluster.into(), what: what.into() };
        for deferral in &plan.deferrals {
            self.deferred.get_or_create(&of(deferral.reason.word())).inc();
        }
        let status = &plan.status;
        let mut steps: BTreeMap<&str, i64> = BTreeMap::new();
        for replacement in &status.replacements {
            *steps.entry(&replacement.step).or_default() += 1;
        }
        let mut now = BTreeSet::new();
        now.insert(format!("phase {}", status.phase));
        self.phases.get_or_create(&of(&status.phase)).set(1);
        for (step, count) in &steps {
            now.insert(format!("step {step}"));
            self.steps.get_or_create(&of(step)).set(*count);
        }
        for group in &status.groups {
            now.insert(format!("group {}", group.name));
            self.initializing.get_or_create(&of(&group.name)).set(i64::from(group.initializing_shards));
        }
        let key = (namespace.to_owned(), cluster.to_owned());
        let before =
            self.said.lock().expect("BUG: a holder panicked").insert(key, now.clone()).unwrap_or_default();
        self.take_back(before.difference(&now), &of);
    }

    /// Removes the gauges of a deleted cluster.
    pub fn forget(&self, namespace: &str, cluster: &str) {
        let of = |what: &str| Of { namespace: namespace.into(), cluster: cluster.into(), what: what.into() };
        let key = (namespace.to_owned(), cluster.to_owned());
        let before = self.said.lock().expect("BUG: a holder panicked").remove(&key).unwrap_or_default();
        self.take_back(before.iter(), &of);
    }

    fn take_back<'a>(&self, said: impl Iterator<Item = &'a String>, of: &dyn Fn(&str) -> Of) {
        for said in said {
            match said.split_once(' ') {
                Some(("phase", phase)) => drop(self.phases.remove(&of(phase))),
                Some(("step", step)) => drop(self.steps.remove(&of(step))),
                Some((_, group)) => drop(self.initializing.remove(&of(group))),
                None => {}
            }
        }
    }

    /// Records whether a drill's latest completed run failed. `None` removes the series, for a drill that is deleted or
    /// has no completed run.
    pub fn drilled(&self, namespace: &str, cluster: &str, drill: &str, failed: Option<bool>) {
        let of = Of { namespace: namespace.into(), cluster: cluster.into(), what: drill.into() };
        match failed {
            Some(failed) => drop(self.drills.get_or_create(&of).set(failed.into())),
            None => drop(self.drills.remove(&of)),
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
        text::encode(&mut out, &self.registry).expect("BUG: a string takes everything");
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
                    "/readyz" if metrics.leads.load(Ordering::Relaxed) => (StatusCode::OK, "leads\n".into()),
                    "/readyz" => (StatusCode::OK, "stands by\n".into()),
                    _ => (StatusCode::NOT_FOUND, "/metrics, /healthz and /readyz are here\n".into()),
                };
                let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
                let response = Response::builder()
                    .status(status)
                    .header(header::CONTENT_TYPE, if body.ends_with("# EOF\n") { kind } else { "text/plain" })
                    .body(Full::new(Bytes::from(body)));
                async move { Ok::<_, Infallible>(response.expect("BUG: a valid response")) }
            });
            let connection = hyper::server::conn::http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(Duration::from_secs(10))
                .serve_connection(TokioIo::new(stream), service);
            let _ = connection.await;
        });
    }
}
