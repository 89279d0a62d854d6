//! Counters of writes and queries.

use ingest::{Reason, Stored};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// Counters with one label.
type ByLabel = Family<[(&'static str, &'static str); 1], Counter>;

#[derive(Default)]
pub struct Metrics {
    samples: ByLabel,
    rejected: ByLabel,
    rejected_samples: ByLabel,
    skipped_samples: ByLabel,
    exemplars: Counter,
    exemplars_dropped: Counter,
    query_samples: Counter,
    query_queue_seconds: Counter<f64, AtomicU64>,
    pub query_cache_hits: Counter,
    pub(crate) query_panics: Counter,
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        for (name, help, family) in [
            ("ingest_samples", "Samples stored, by type", &self.samples),
            (
                "ingest_rejected",
                "Permanently rejected series, lines or histograms, by reason",
                &self.rejected,
            ),
            (
                "ingest_rejected_samples",
                "Permanently rejected samples and histograms, by reason",
                &self.rejected_samples,
            ),
            (
                "ingest_skipped_samples",
                "Samples dropped by relabelling, or sent by a standby replica",
                &self.skipped_samples,
            ),
        ] {
            registry.register(name, help, family.clone());
        }
        for (name, help, counter) in [
            ("ingest_exemplars", "Exemplars stored", &self.exemplars),
            ("ingest_exemplars_dropped", "Exemplars received but not stored", &self.exemplars_dropped),
            ("query_samples_read", "Samples read by queries", &self.query_samples),
            (
                "query_cache_hits",
                "Range queries that reused steps from the result cache",
                &self.query_cache_hits,
            ),
            ("query_panics", "Queries that panicked because of a bug", &self.query_panics),
        ] {
            registry.register(name, help, counter.clone());
        }
        let help = "Time that queries spent in the queue";
        registry.register_with_unit("query_queue", help, Unit::Seconds, self.query_queue_seconds.clone());
        // Initialize every label value to zero, so that `rate` sees the first increment.
        for kind in ["float", "histogram"] {
            drop(self.samples.get_or_create(&[("type", kind)]));
        }
        self.skipped(0, 0);
        for reason in Reason::ALL {
            let label = [("reason", reason.as_str())];
            drop(self.rejected.get_or_create(&label));
            drop(self.rejected_samples.get_or_create(&label));
        }
    }

    pub(crate) fn stored(&self, stored: &Stored) {
        self.samples.get_or_create(&[("type", "float")]).inc_by(stored.written.samples);
        self.samples.get_or_create(&[("type", "histogram")]).inc_by(stored.written.histograms);
        self.exemplars.inc_by(stored.written.exemplars);
        self.exemplars_dropped.inc_by(stored.exemplars_received.saturating_sub(stored.written.exemplars));
        for (reason, tally) in stored.problems.tallies() {
            let label = [("reason", reason.as_str())];
            self.rejected.get_or_create(&label).inc_by(tally.problems);
            self.rejected_samples.get_or_create(&label).inc_by(tally.rows);
        }
    }

    pub(crate) fn skipped(&self, relabeled: u64, standby: u64) {
        self.skipped_samples.get_or_create(&[("reason", "relabeling")]).inc_by(relabeled);
        self.skipped_samples.get_or_create(&[("reason", "standby")]).inc_by(standby);
    }

    pub(crate) fn query(&self, samples_read: u64, queued: Duration) {
        self.query_samples.inc_by(samples_read);
        self.query_queue_seconds.inc_by(queued.as_secs_f64());
    }
}
