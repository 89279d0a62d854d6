//! The write path: decode, append, wait for the fsync.
//!
//! Decoding and appending run on the caller's runtime thread. A batch takes well under a millisecond and holds no lock
//! for long, so handing it to another thread would cost as much as it saves.

use crate::{Database, Deadline, Error, Scope};
use ingest::store::Decoded;
use ingest::{Refusal, Stored, exposition};
use model::{Batch, SeriesKey, Sink, Timestamp};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

impl Database {
    /// Fails while series are created too fast. Call this once per request, before receiving its body.
    pub fn admit_write(&self) -> Result<(), Error> {
        if !self.is_creating_too_fast.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (rate, key) = (self.settings().series_created_rate_max, "limits.series_created_rate_max");
        let message = format!("more than {rate} new series per second (`{key}`)");
        Err(Error::Overloaded { message, key, retry_after_s: 1 })
    }

    /// Fills `batch` with `decode` inside the write gate, stores it, and waits until it is durable.
    ///
    /// `assigned_time` is the timestamp that this node gave to samples without one; the clock check ignores those.
    pub async fn write(
        &self,
        scope: &Scope,
        batch: &mut Arc<Batch>,
        assigned_time: Option<Timestamp>,
        decode: impl FnOnce(&mut Batch, SeriesKey, &ingest::Limits) -> Result<Decoded, Refusal>,
    ) -> Result<Stored, Error> {
        scope.check_namespace()?;
        let (start, settings, sink) = (Instant::now(), self.settings(), self.cluster.sink(scope.consistency));
        let permit = self.resources.writes.enter(1).await?;
        let appended = catch_unwind(AssertUnwindSafe(|| {
            // If the sink still holds a reference to the batch, allocate a new one.
            if Arc::get_mut(batch).is_none() {
                *batch = Arc::default();
            }
            let rows = Arc::get_mut(batch).expect("BUG: the batch is shared");
            // Keep `bytes`: decompression overwrites it, and would have to zero-fill it again if it were cleared.
            rows.clear_rows();
            let decoded = decode(rows, sink.key(), &settings.ingest)?;
            ingest::add_labels(rows, &scope.labels, sink.key(), &settings.ingest)?;
            self.engine.clock().compare(rows, assigned_time)?;
            Ok(ingest::store(&*sink, batch, decoded, &settings.ingest)?)
        }));
        drop(permit);
        let mut stored = appended.unwrap_or(Err(Error::Panicked))?;
        let timeout = scope.deadline.map_or(settings.write_timeout, Deadline::remaining);
        let durable = tokio::time::timeout(timeout, stored.wait(batch)).await;
        self.latencies.record(start.elapsed());
        durable.unwrap_or(Err(model::Error::Busy(model::Busy::WriteTimeout)))?;
        self.resources.metrics.stored(&stored);
        self.finish_write(&mut stored, batch).await;
        Ok(stored)
    }

    /// Stores this node's own metrics, given as OpenMetrics text. They bypass the gate and the ingest counters.
    ///
    /// Until a cluster's first write, shards are simply reassigned whenever a node joins; afterwards they must be moved.
    /// This must not be that first write, because more nodes may be about to join. So until a client has written, the
    /// samples go to the local engine only. Queries find those in shards that this node holds, and repair replicates them.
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
