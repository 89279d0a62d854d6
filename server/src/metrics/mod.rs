//! The node's own metrics. Some are updated as events happen; the rest are read on each scrape.

pub(crate) mod plain;
mod snapshot;

pub use snapshot::NodeState;

use database::Resources;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::{encode, encode_registry};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use std::time::Duration;

type Labels<const N: usize> = [(&'static str, &'static str); N];

pub struct Metrics {
    registry: Registry,
    requests: Family<Request, Counter>,
    request_seconds: Family<Labels<1>, Histogram, fn() -> Histogram>,
    requests_rejected: Family<Labels<2>, Counter>,
    requests_warned: Family<Labels<2>, Counter>,
    pub self_scrape_failures: Counter,
    pub influx_strings_skipped: Counter,
    pub rules: rules::ruler::Metrics,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Request {
    handler: &'static str,
    code: u16,
}

impl Metrics {
    pub fn new(database: &Resources) -> Metrics {
        fn seconds() -> Histogram {
            Histogram::new([
                0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0,
            ])
        }
        let mut registry = Registry::with_prefix("sarsen");
        let metrics = Metrics {
            requests: Family::default(),
            request_seconds: Family::new_with_constructor(seconds as fn() -> Histogram),
            requests_rejected: Family::default(),
            requests_warned: Family::default(),
            self_scrape_failures: Counter::default(),
            influx_strings_skipped: Counter::default(),
            rules: Default::default(),
            registry: Registry::default(),
        };
        registry.register(
            "http_requests",
            "Requests by route and status. A 503 from a namespace's own limit counts as 429",
            metrics.requests.clone(),
        );
        registry.register_with_unit(
            "http_request_duration",
            "Time from receiving a request's headers to sending the response's headers",
            Unit::Seconds,
            metrics.request_seconds.clone(),
        );
        registry.register(
            "requests_rejected",
            "Requests rejected as a whole, by route and by the limit or node state that caused it",
            metrics.requests_rejected.clone(),
        );
        registry.register(
            "requests_warned",
            "Requests with an ignored parameter or header, or without samples, by route and reason",
            metrics.requests_warned.clone(),
        );
        database.metrics.register(&mut registry);
        registry.register(
            "ingest_influx_strings_skipped",
            "String fields of Influx lines, which are not stored",
            metrics.influx_strings_skipped.clone(),
        );
        registry.register(
            "self_scrape_failures",
            "Failed attempts to store the node's own metrics",
            metrics.self_scrape_failures.clone(),
        );
        metrics.rules.register(&mut registry);
        Metrics { registry, ..metrics }
    }

    pub fn request(&self, handler: &'static str, code: u16, took: Duration) {
        self.requests.get_or_create(&Request { handler, code }).inc();
        self.request_seconds.get_or_create(&[("handler", handler)]).observe(took.as_secs_f64());
    }

    pub fn rejected(&self, handler: &'static str, reason: &'static str) {
        let reason = reason.split_once('.').map_or(reason, |(_, name)| name);
        self.requests_rejected.get_or_create(&[("handler", handler), ("reason", reason)]).inc();
    }

    /// Counts a request that got a warning, and returns the previous count.
    pub fn warned(&self, handler: &'static str, reason: &'static str) -> u64 {
        self.requests_warned.get_or_create(&[("handler", handler), ("reason", reason)]).inc()
    }

    /// Returns all metrics as OpenMetrics text.
    pub fn text(&self, node: NodeState) -> String {
        let (mut text, mut now) = (String::new(), Registry::default());
        now.register_collector(Box::new(snapshot::Snapshot::read(node)));
        encode_registry(&mut text, &self.registry).expect("BUG: writing to memory failed");
        encode(&mut text, &now).expect("BUG: writing to memory failed");
        text
    }
}
