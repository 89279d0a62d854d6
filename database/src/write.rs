//! The write path: decode, append, wait for the fsync.
//!
//! A typical batch takes well under a millisecond and holds no lock for long, so it is decoded and appended on the
//! caller's runtime thread. For a large one, the runtime first moves its other tasks away from that thread.

use crate::limits::RATE;
use crate::pairs::Senders;
use crate::resources::Backoff;
use crate::retention::tiers;
use crate::tenant::Resolved;
use crate::{Database, Deadline, Error, Scope};
use ingest::store::Decoded;
use ingest::{Counted, Refusal, Stored, exposition};
use model::{Batch, Busy, SeriesKey, Sink, Timestamp};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

impl Database {
    /// Fills `batch` with `decode` within the write concurrency limit, stores it, and waits until it is durable.
    ///
    /// `assigned_time` is the timestamp that this node gave to samples without one; the clock check ignores those.
    /// `is_large` says that decoding may take long. If memory is short, `decode` is called again after a delay.
    /// So it is after the first election of a group of replicas. Samples that the namespace's settings drop count as
    /// written, because senders treat other counts as a failure.
    pub async fn write(
        &self,
        scope: &Scope,
        batch: &mut Arc<Batch>,
        assigned_time: Option<Timestamp>,
        is_large: bool,
        decode: impl FnMut(&mut Batch, SeriesKey, &ingest::Limits) -> Result<Decoded, Refusal>,
    ) -> Result<Stored, Error> {
        let namespace = self.resolve_for_write(scope).await?;
        if let Some(rate) = RATE.of(namespace.values()).filter(|_| !scope.is_exempt) {
            let wait_s = namespace.tenant.rate.lock().wait_s(rate, self.engine.clock().running_ms());
            wait_s.map_or(Ok(()), |wait_s| Err(RATE.overloaded(&namespace, wait_s)))?;
        }
        self.write_admitted(&namespace, scope, batch, assigned_time, is_large, decode).await
    }

    /// Like [`Database::write`], for a request that the rate limit has admitted.
    pub(crate) async fn write_admitted(
        &self,
        namespace: &Resolved,
        scope: &Scope,
        batch: &mut Arc<Batch>,
        assigned_time: Option<Timestamp>,
        is_large: bool,
        mut decode: impl FnMut(&mut Batch, SeriesKey, &ingest::Limits) -> Result<Decoded, Refusal>,
    ) -> Result<Stored, Error> {
        let sink = match scope.has_summaries {
            true => self.cluster.summary_sink(scope.consistency.unwrap_or(namespace.settings.write)),
            false => self.cluster.sink_of(&namespace.settings, namespace.horizon(), scope.consistency),
        };
        let (start, settings) = (Instant::now(), self.settings());
        let mut backoff = Backoff::new(settings.write_queue_timeout);
        let rules = self.write_rules(namespace)?.filter(|_| !scope.is_internal);
        if rules.as_ref().is_some_and(|rules| rules.pairs.is_some()) {
            self.await_lease().await;
        }
        let ((mut stored, relabeled, senders), _batch_memory) = loop {
            let permit = self.resources.writes.enter(&namespace.name).await?;
            let limits = ingest::Limits { account: scope.account.nested(), ..settings.ingest.clone() };
            let append = || {
                // If the sink still holds a reference to the batch, allocate a new one.
                if Arc::get_mut(batch).is_none() {
                    *batch = Arc::default();
                }
                let rows = Arc::get_mut(batch).expect("BUG: the batch is shared");
                // Keep `bytes`: decompression overwrites it, and would have to zero-fill it again if it were cleared.
                rows.clear_rows();
                let decoded = decode(rows, sink.key(), &limits)?;
                ingest::add_labels(rows, &scope.labels, sink.key(), &limits)?;
                if scope.has_summaries {
                    let details = namespace.view.details.of(&namespace.name);
                    tiers::check_imported(details, rows, self.engine.clock().now().0)
                        .map_err(Error::Invalid)?;
                } else if !scope.is_internal {
                    self.engine.clock().compare(rows, assigned_time)?;
                }
                let (mut relabeled, mut senders) = (Counted::default(), Senders::default());
                if let Some(relabeler) = rules.as_ref().and_then(|rules| rules.relabeler.as_ref()) {
                    relabeled =
                        relabeler.apply(rows, sink.key(), &limits, self.engine.clock().running_ms())?;
                }
                if let Some(labels) = rules.as_ref().and_then(|rules| rules.pairs.as_ref())
                    && !scope.has_summaries
                {
                    senders = self.split_senders(namespace, labels, rows, sink.key(), &limits)?;
                }
                if !senders.candidates.is_empty() {
                    return Ok((Stored::nothing(), relabeled, senders));
                }
                self.detector.offer(&namespace.name, rows);
                let samples = rows.series.iter().map(|one| u64::from(one.floats_len + one.histograms_len));
                // Relabelling and elections remove series, but leave their rows.
                let samples = if rules.is_some() {
                    samples.sum()
                } else {
                    (rows.timestamps.len() + rows.histograms.len()) as u64
                };
                self.count_samples(namespace, samples);
                ingest::assign_namespace(rows, &namespace.name, sink.key());
                Ok((ingest::store(&*sink, batch, decoded, &limits)?, relabeled, senders))
            };
            let appended = block_if(is_large, || catch_unwind(AssertUnwindSafe(append)));
            drop(permit);
            match appended.unwrap_or(Err(Error::Panicked)) {
                Err(Error::Decode(refusal)) if refusal.is_temporary() => *batch = Arc::default(),
                Ok((.., senders)) if !senders.candidates.is_empty() => {
                    self.elect_first(&namespace.name, senders.candidates).await?;
                    continue;
                }
                appended => break (appended?, limits.account),
            }
            drop(limits);
            if !backoff.wait().await {
                return Err(model::Error::Busy(Busy::Memory).into());
            }
        };
        let timeout = scope.deadline.map_or(settings.write_timeout, Deadline::remaining);
        let durable = async {
            stored.wait(batch).await?;
            self.finish_senders(namespace, scope, senders, &mut stored).await
        };
        let durable = tokio::time::timeout(timeout, durable).await;
        self.latencies.record(start.elapsed());
        let standby = durable.unwrap_or(Err(model::Error::Busy(Busy::WriteTimeout).into()))?;
        self.resources.metrics.stored(&stored);
        if rules.is_some() {
            let total = |skipped: Counted| skipped.samples + skipped.histograms;
            self.resources.metrics.skipped(total(relabeled), total(standby));
            stored.written.samples += relabeled.samples + standby.samples;
            stored.written.histograms += relabeled.histograms + standby.histograms;
        }
        self.finish_write(namespace, &mut stored, batch).await;
        Ok(stored)
    }

    fn count_samples(&self, namespace: &Resolved, samples: u64) {
        namespace.tenant.counters.lock().samples += samples;
        if let Some(rate) = RATE.of(namespace.values()) {
            namespace.tenant.rate.lock().add(rate, self.engine.clock().running_ms(), samples);
        }
    }

    /// Stores this node's own metrics, given as OpenMetrics text. They bypass the write queue and ingest counters.
    ///
    /// Until a cluster's first write, shards are simply reassigned whenever a node joins; afterwards they must be
    /// moved. This must not be that first write, because more nodes may be about to join. So until a client has
    /// written, the samples go to the local engine only. Queries find those in shards that this node holds, and repair
    /// replicates them.
    pub async fn write_own_metrics(
        &self,
        text: &str,
        extra_labels: Vec<(String, String)>,
    ) -> Result<(), Error> {
        let sink: Arc<dyn Sink> =
            if self.cluster.view().has_data { self.cluster.sink(None) } else { self.engine.clone() };
        let default_timestamp = self.engine.clock().now().0;
        let options = exposition::Options { default_timestamp, extra_labels, ..Default::default() };
        let (mut batch, format, limits) =
            (Batch::default(), exposition::Format::OpenMetrics, self.settings().ingest);
        let decoded = exposition::parse(text.as_bytes(), format, &options, &mut batch, sink.key(), &limits)?;
        let stored = ingest::store(&*sink, &mut Arc::new(batch), decoded, &limits)?;
        if let Some(problem) = stored.problems.messages().first() {
            return Err(Error::Invalid(problem.message.clone()));
        }
        Ok(stored.durable.await?)
    }
}

/// Runs `work` on this thread. If it `is_long`, the runtime's other tasks continue on another thread meanwhile.
pub fn block_if<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    let can_hand_over = || Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
    if is_long && can_hand_over() { tokio::task::block_in_place(work) } else { work() }
}
