//! Counters of writes and queries.

use ingest::{Reason, Stored};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

#[derive(Default)]
pub struct Metrics {
    samples: Family<Kind, Counter>,
    rejected: Family<Rejected, Counter>,
    rejected_samples: Family<Rejected, Counter>,
    exemplars: Counter,
    exemplars_dropped: Counter,
    query_samples: Counter,
    query_queue_seconds: Counter<f64, AtomicU64>,
    pub(crate) query_panics: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Kind {
    r#type: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Rejected {
    reason: &'static str,
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register("ingest_samples", "Samples stored, by type", self.samples.clone());
        registry.register(
            "ingest_rejected",
            "Permanently rejected series, lines or histograms, by reason",
            self.rejected.clone(),
        );
        registry.register(
            "ingest_rejected_samples",
            "Permanently rejected samples and histograms, by reason",
            self.rejected_samples.clone(),
        );
        registry.register("ingest_exemplars", "Exemplars stored", self.exemplars.clone());
        registry.register(
            "ingest_exemplars_dropped",
            "Exemplars received but not stored",
            self.exemplars_dropped.clone(),
        );
        registry.register("query_samples_read", "Samples read by queries", self.query_samples.clone());
        registry.register_with_unit(
            "query_queue",
            "Time that queries spent in the queue",
            Unit::Seconds,
            self.query_queue_seconds.clone(),
        );
        registry.register(
            "query_panics",
            "Queries that panicked because of a bug",
            self.query_panics.clone(),
        );
        // Initialize every label value to zero, so that `rate` sees the first increment.
        for kind in ["float", "histogram"] {
            drop(self.samples.get_or_create(&Kind { r#type: kind }));
        }
        for reason in Reason::ALL {
            let label = Rejected { reason: reason.as_str() };
            drop(self.rejected.get_or_create(&label));
            drop(self.rejected_samples.get_or_create(&label));
        }
    }

    /// Counts the samples and exemplars that a write stored or rejected.
    pub(crate) fn stored(&self, stored: &Stored) {
        self.samples.get_or_create(&Kind { r#type: "float" }).inc_by(stored.written.samples);
        self.samples.get_or_create(&Kind { r#type: "histogram" }).inc_by(stored.written.histograms);
        self.exemplars.inc_by(stored.written.exemplars);
        self.exemplars_dropped.inc_by(stored.exemplars_received.saturating_sub(stored.written.exemplars));
        for (reason, tally) in stored.problems.tallies() {
            let label = Rejected { reason: reason.as_str() };
            self.rejected.get_or_create(&label).inc_by(tally.problems);
            self.rejected_samples.get_or_create(&label).inc_by(tally.rows);
        }
    }

    /// Records a query's samples read and queue time.
    pub(crate) fn query(&self, samples_read: u64, queued: Duration) {
        self.query_samples.inc_by(samples_read);
        self.query_queue_seconds.inc_by(queued.as_secs_f64());
    }
}
