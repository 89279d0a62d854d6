//! The node's own metrics. Some are updated as events happen; the rest are read on each scrape.

mod cluster;
pub(crate) mod plain;

use crate::VERSION;
use common::credentials::Expiry;
use database::conditions::{Condition, Conditions};
use database::{BODY_UNIT_BYTES, Database, Resources};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Metrics that are updated as events happen.
pub struct Metrics {
    registry: Registry,
    requests: Family<Request, Counter>,
    request_seconds: Family<Route, Histogram, fn() -> Histogram>,
    requests_rejected: Family<Rejection, Counter>,
    /// Number of self-scrapes that could not be stored.
    pub self_scrape_failures: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Request {
    handler: &'static str,
    code: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Route {
    handler: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Rejection {
    handler: &'static str,
    reason: &'static str,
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
            self_scrape_failures: Counter::default(),
            registry: Registry::default(),
        };
        registry.register("http_requests", "Requests by route and status", metrics.requests.clone());
        registry.register_with_unit(
            "http_request_duration",
            "Time from the head of a request to the head of its answer",
            Unit::Seconds,
            metrics.request_seconds.clone(),
        );
        registry.register(
            "requests_rejected",
            "Requests turned away as a whole, by route and by the limit or the state of the node that was the reason",
            metrics.requests_rejected.clone(),
        );
        database.metrics.register(&mut registry);
        registry.register(
            "self_scrape_failures",
            "Times that the node's own metrics could not be stored",
            metrics.self_scrape_failures.clone(),
        );
        Metrics { registry, ..metrics }
    }

    /// Records a request's status and duration.
    pub fn request(&self, handler: &'static str, code: u16, took: Duration) {
        self.requests.get_or_create(&Request { handler, code }).inc();
        self.request_seconds.get_or_create(&Route { handler }).observe(took.as_secs_f64());
    }

    /// Counts a request that was rejected as a whole.
    pub fn rejected(&self, handler: &'static str, reason: &'static str) {
        self.requests_rejected.get_or_create(&Rejection { handler, reason }).inc();
    }

    /// Returns all metrics as OpenMetrics text.
    pub fn text(&self, node: NodeState) -> String {
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("BUG: writing to memory failed");
        // Values that are read at scrape time go in a temporary registry.
        let mut now = Registry::default();
        now.register_collector(Box::new(Now::read(&node)));
        if let Some(db) = node.database {
            now.register_collector(Box::new(cluster::Cluster::read(db, node.clock)));
        }
        let mut rest = String::new();
        encode(&mut rest, &now).expect("BUG: writing to memory failed");
        let end = text.len() - "# EOF\n".len();
        text.truncate(end);
        text + &rest
    }
}

/// The state that metrics are read from at scrape time.
pub struct NodeState<'a> {
    pub is_ready: bool,
    pub conditions: Conditions,
    pub certificate_expiry: Option<Expiry>,
    pub clock: &'a model::Clock,
    pub resources: &'a Resources,
    pub database: Option<&'a Arc<Database>>,
}

/// A snapshot of the metrics that are read at scrape time.
#[derive(Debug)]
struct Now {
    counters: Vec<(&'static str, &'static str, f64)>,
    gauges: Vec<(&'static str, &'static str, f64)>,
    conditions: Conditions,
}

impl Now {
    fn read(node: &NodeState) -> Now {
        let mut now = Now { counters: Vec::new(), gauges: Vec::new(), conditions: node.conditions.clone() };
        now.process();
        let ready = f64::from(node.is_ready);
        now.gauge("sarsen_ready", "Whether requests are to be sent here, as /-/ready says", ready);
        for (gate, names) in [
            (
                &node.resources.queries,
                ["sarsen_queries_running", "sarsen_queries_waiting", "sarsen_queries_refused"],
            ),
            (
                &node.resources.writes,
                ["sarsen_writes_running", "sarsen_writes_waiting", "sarsen_writes_refused"],
            ),
        ] {
            now.gauge(names[0], "Requests that have their turn", gate.taken() as f64);
            now.gauge(names[1], "Requests that wait for their turn", gate.waiting() as f64);
            now.counter(names[2], "Requests sent away after waiting in vain", gate.refused() as f64);
        }
        let dropped = crate::stderr::dropped() as f64;
        now.counter("sarsen_log_lines_dropped", "Log lines that standard error did not take", dropped);
        if let Some(expiry) = &node.certificate_expiry {
            let help = "When the first of this node's certificates from files ends";
            now.gauge("sarsen_certificate_expiry_timestamp_seconds", help, expiry.at_s as f64);
        }
        let bodies = node.resources.bodies.taken() * BODY_UNIT_BYTES;
        now.gauge("sarsen_write_bodies_bytes", "Memory of bodies of writes under way", bodies as f64);
        if let Some(db) = node.database {
            now.storage(&db.stats());
        }
        now
    }

    fn counter(&mut self, name: &'static str, help: &'static str, value: f64) {
        self.counters.push((name, help, value));
    }

    fn gauge(&mut self, name: &'static str, help: &'static str, value: f64) {
        self.gauges.push((name, help, value));
    }

    fn storage(&mut self, s: &database::Stats) {
        for (name, help, value) in [
            ("sarsen_storage_series", "Series in memory", s.series),
            ("sarsen_storage_head_samples", "Samples in memory", s.head_samples),
            ("sarsen_storage_head_bytes", "Memory of series and their samples, roughly", s.head_bytes),
            ("sarsen_storage_blocks", "Blocks on disk", s.blocks),
            ("sarsen_storage_block_bytes", "Bytes of all blocks", s.block_bytes),
            ("sarsen_storage_block_samples", "Samples in all blocks", s.block_samples),
            ("sarsen_wal_segments", "Segments of the write-ahead log", s.wal_segments),
            (
                "sarsen_wal_pending_bytes",
                "Bytes appended to the log that are not yet fsynced",
                s.wal_pending_bytes,
            ),
            ("sarsen_storage_read_only", "Whether writes are refused", u64::from(s.read_only.is_some())),
            ("sarsen_storage_suspect", "Damaged places found while opening", s.suspect.len() as u64),
        ] {
            self.gauge(name, help, value as f64);
        }
        for (name, help, value) in [
            ("sarsen_storage_series_created", "Series created", s.series_created),
            ("sarsen_storage_series_dropped", "Idle series dropped from memory", s.series_dropped),
            ("sarsen_storage_out_of_order_samples", "Samples that came late", s.out_of_order),
            ("sarsen_wal_bytes", "Bytes appended to the write-ahead log", s.wal_bytes),
            ("sarsen_wal_commits", "Commits of the log, one fsync each", s.wal_commits),
            ("sarsen_storage_flushes", "Flushes of memory to blocks", s.flushes),
            ("sarsen_storage_blocks_expired", "Blocks removed by retention", s.blocks_expired),
            ("sarsen_storage_flushed_bytes", "Bytes of the blocks that flushes wrote", s.flushed_bytes),
            ("sarsen_storage_blocks_merged", "Blocks that were merged to larger ones", s.blocks_merged),
            ("sarsen_storage_merged_bytes", "Bytes of the blocks that came out of merging", s.merged_bytes),
        ] {
            self.counter(name, help, value as f64);
        }
    }

    /// Adds the standard `process_…` metrics of Prometheus client libraries.
    fn process(&mut self) {
        let Some(p) = crate::process::Usage::read() else { return };
        self.counter("process_cpu_seconds", "User and system CPU time", p.cpu_seconds);
        self.gauge("process_resident_memory_bytes", "Resident memory", p.resident_bytes as f64);
        self.gauge("process_virtual_memory_bytes", "Virtual memory", p.virtual_bytes as f64);
        self.gauge("process_threads", "Threads", p.threads as f64);
        self.gauge("process_start_time_seconds", "Start of the process, Unix time", p.start_seconds);
        self.gauge("process_open_fds", "Open file descriptors", p.open_fds as f64);
        self.gauge("process_max_fds", "Largest number of open file descriptors", p.max_fds as f64);
    }
}

impl Collector for Now {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        for &(name, help, value) in &self.counters {
            let metric = ConstCounter::new(value);
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)?;
        }
        for &(name, help, value) in &self.gauges {
            let metric = ConstGauge::new(value);
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)?;
        }
        let help = "Whether a condition is so that a person must know of; the status has a sentence for each";
        let mut family = encoder.encode_descriptor("sarsen_condition", help, None, MetricType::Gauge)?;
        for condition in Condition::ALL {
            let is_so = ConstGauge::new(u64::from(self.conditions.contains_key(condition)));
            is_so.encode(family.encode_family(&[("condition", condition.word())])?)?;
        }
        let info = prometheus_client::metrics::info::Info::new([("version", VERSION)]);
        let help = "The program that runs";
        info.encode(encoder.encode_descriptor("sarsen_build", help, None, info.metric_type())?)
    }
}
