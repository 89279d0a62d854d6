//! Replicates one piece of a batch, from the local append to the last replica's reply.
//!
//! ```text
//! begin ─► Appending ─► Held ── release ──► Sent ──► Decided ──► Over (missed rows become hints)
//!             ▲          │ new placement      │ a replica has a newer placement
//!             ├──────────┘                    ▼
//!             └──── this node caught up ── Awaiting
//! ```
//!
//! Invariant: rows that this node acknowledges under a placement are in its local replica before the node adopts the
//! next placement. A node that copies a shard from it relies on this.

use super::pieces::indices;
use super::{AppendSummary, AttemptId, Coordinator, Effect, Outgoing, WriteOptions};
use cluster_core::health::Problem;
use cluster_core::placement::NodeId;
use cluster_core::view::View;
use model::{AppendOptions, AppendOrigin, Appended, Batch, BatchSeries, Busy, Error, Replica, Written};
use planted::plant;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The inputs shared by all pieces into which a client's batch was split.
pub(super) struct Conditions {
    pub options: WriteOptions,
    /// The latest view given to the write.
    pub view: Arc<View>,
    pub now_ms: u64,
    /// Whether [`Event::Deadline`](super::Event::Deadline) has arrived.
    pub is_late: bool,
    /// Whether [`Event::MemoryPressure`](super::Event::MemoryPressure) has arrived.
    pub is_short_of_memory: bool,
}

/// The result of replicating one piece of a batch. It is `Some` exactly once, and [`PieceWrite::finish`] must follow.
pub(super) type Decision = Option<Result<(), Error>>;

/// The replication of rows that fit into one frame, across all attempts.
pub(super) struct PieceWrite {
    attempt: AttemptId,
    batch: Arc<Batch>,
    /// Indices of the series to write, or `None` for the whole batch.
    only: Option<Vec<u32>>,
    destination: Destination,
    /// The series index of each rejection in the first local append.
    rejections: Vec<u32>,
    stores_rows: bool,
    /// Frames for the peers, held back until [`PieceWrite::release`] is called.
    held: Vec<Outgoing>,
    stage: PieceStage,

    /// Whether a frame failed because of overload.
    is_busy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PieceStage {
    Appending,
    Held,
    Sent,
    /// The attempt has failed. Waiting for this node to reach the epoch that a replica reported.
    Awaiting,
    /// The result is known, but replicas may still reply.
    Decided,
    Over,
}

enum Destination {
    /// This node is the only node, so its engine takes the batch unchanged.
    Local { view: Arc<View>, durable: Option<Result<(), Error>> },
    /// The rows go to the replicas of each shard.
    Replicas(Box<Coordinator>),
}

impl Destination {
    fn new(conditions: &Conditions, batch: &Arc<Batch>, only: Option<&[u32]>) -> Destination {
        let (view, now_ms) = (conditions.view.clone(), conditions.now_ms);
        let bounds = conditions.options.bounds;
        // Storage checks only the longest retention, which is all that a single namespace without details has.
        let is_plain = view.namespaces.len() <= 1 && view.details.namespaces.is_empty();
        match view.is_alone() && bounds != super::Bounds::RESTORED && (is_plain || bounds.contain(batch)) {
            true => Destination::Local { view, durable: None },
            false => Destination::Replicas(
                Coordinator::begin(&conditions.options, view, now_ms, batch, only).into(),
            ),
        }
    }
}

fn moved() -> Error {
    Error::Busy(Busy::PlacementChanging)
}

impl PieceWrite {
    pub fn begin(
        piece: usize,
        batch: Arc<Batch>,
        only: Option<Vec<u32>>,
        conditions: &Conditions,
        effects: &mut Vec<Effect>,
    ) -> PieceWrite {
        let attempt = AttemptId { piece, number: 1 };
        effects.push(Effect::Append(attempt));
        PieceWrite {
            attempt,
            destination: Destination::new(conditions, &batch, only.as_deref()),
            batch,
            only,
            rejections: Vec::new(),
            stores_rows: false,
            held: Vec::new(),
            stage: PieceStage::Appending,

            is_busy: false,
        }
    }

    /// Starts another attempt under the current placement.
    fn restart(&mut self, conditions: &Conditions, effects: &mut Vec<Effect>) {
        self.destination = Destination::new(conditions, &self.batch, self.only.as_deref());
        self.attempt.number += 1;
        self.stage = PieceStage::Appending;
        effects.push(Effect::Append(self.attempt));
    }

    /// Appends the local rows. See [`AppendOptions::is_admitted`].
    pub fn append(&self, replica: &dyn Replica, is_admitted: bool) -> Result<Appended, Error> {
        let Destination::Replicas(coordinator) = &self.destination else {
            let only = self.only.as_deref();
            return replica
                .append(&self.batch, AppendOptions { only, origin: AppendOrigin::Client, is_admitted });
        };

        let (batch, series) = coordinator.local();
        if series.is_empty() {
            return Ok(Appended {
                durable: Box::pin(std::future::ready(Ok(()))),
                written: Written::default(),
                unknown: Vec::new(),
                rejected: Vec::new(),
                is_admitted,
            });
        }

        let origin = AppendOrigin::Replica { deleted: coordinator.view().deleted };
        replica.append(batch, AppendOptions { only: Some(series), origin, is_admitted })
    }

    /// Prepares the frames after the local append, and returns that append's result extended to all shards.
    ///
    /// # Errors
    /// Fails if the append failed and there is no other replica.
    pub fn on_appended(&mut self, result: Result<AppendSummary, Error>) -> Result<AppendSummary, Error> {
        let mut summary;
        (summary, self.held) = match &mut self.destination {
            Destination::Local { .. } => (result?, Vec::new()),
            Destination::Replicas(coordinator) => coordinator.on_local(result),
        };
        self.stage = PieceStage::Held;
        if self.attempt.number == 1 {
            self.stores_rows = summary.written != Written::default() || !self.held.is_empty();
            self.rejections = summary.rejected.iter().map(|rejection| rejection.series).collect();
            if !summary.unknown.is_empty() {
                // Unknown series are resubmitted separately, so retries exclude them.
                let unknown: BTreeSet<u32> = summary.unknown.iter().copied().collect();
                let all = indices(&self.batch, self.only.as_deref());
                self.only = Some(all.filter(|index| !unknown.contains(index)).collect());
            }
            if let Destination::Replicas(coordinator) = &self.destination {
                let (batch, _) = coordinator.local();
                summary.written = Written::default();
                for series in indices(batch, self.only.as_deref()).map(|index| &batch.series[index as usize])
                {
                    summary.written.floats += u64::from(series.floats_len);
                    summary.written.histograms += u64::from(series.histograms_len);
                }
            }
        }
        Ok(summary)
    }

    /// Continues after the local append of a retry.
    pub fn resume(
        &mut self,
        summary: &AppendSummary,
        conditions: &Conditions,
        effects: &mut Vec<Effect>,
    ) -> Decision {
        let is_accepted =
            |index: &u32| !self.rejections.contains(index) && !self.batch.series[*index as usize].checked;
        if summary.rejected.len() > self.rejections.len() || !summary.unknown.iter().all(is_accepted) {
            // Fail before sending, so that the client retries and learns of the new rejections.
            self.abandon();
            return Some(Err(moved()));
        }
        plant!(ForgetUnknown, return self.release(conditions, effects));
        if summary.unknown.is_empty() {
            return self.release(conditions, effects);
        }
        // This node has become a replica of series that the first attempt knew, so their labels are canonical.
        let mut batch = Batch::clone(&self.batch);
        for &index in &summary.unknown {
            let series = &mut batch.series[index as usize];
            let labels = self.batch.whole_labels(series);
            *series = BatchSeries {
                checked: true,
                labels_at: batch.bytes.len() as u32,
                labels_len: labels.len() as u32,
                ..*series
            };
            batch.bytes.extend_from_slice(&labels);
        }
        self.batch = Arc::new(batch);
        self.restart(conditions, effects);
        None
    }

    /// Sends the held frames, or restarts if the placement has changed since the local append.
    pub fn release(&mut self, conditions: &Conditions, effects: &mut Vec<Effect>) -> Decision {
        let has_moved = conditions.view.epoch() > self.view().epoch();
        plant!(KeepPlacement, let has_moved = false);
        if has_moved {
            // The shards may have other replicas now, and a later shard move expects the rows to be on those.
            self.restart(conditions, effects);
            return None;
        }
        self.stage = PieceStage::Sent;
        let held = self.held.drain(..).filter(|_| !conditions.is_late);
        effects.extend(held.map(|frame| Effect::Send(self.attempt, frame)));
        self.advance(conditions, effects)
    }

    pub fn on_durable(&mut self, result: Result<(), Error>) {
        match &mut self.destination {
            Destination::Local { durable, .. } => *durable = Some(result),
            Destination::Replicas(coordinator) => coordinator.on_durable(result.as_ref().copied()),
        }
    }

    /// Handles a peer's reply and returns a follow-up frame, if one is needed.
    pub fn on_reply(&mut self, node: NodeId, reply: &[u8]) -> Option<Outgoing> {
        let Destination::Replicas(coordinator) = &mut self.destination else { return None };
        coordinator.on_reply(node, reply)
    }

    pub fn on_failed(&mut self, node: NodeId, why: &str, is_busy: bool) {
        self.is_busy |= is_busy;
        if let Destination::Replicas(coordinator) = &mut self.destination {
            coordinator.on_failed(node, why);
        }
    }

    /// Restarts if this node has reached the epoch that a replica reported. The remaining replicas could still complete
    /// the current attempt, but one of them may have just failed, and waiting for it would use up the timeout.
    pub fn on_view(&mut self, conditions: &Conditions, effects: &mut Vec<Effect>) {
        if self.awaits_view() && self.newer_epoch().is_some_and(|epoch| epoch <= conditions.view.epoch()) {
            self.restart(conditions, effects);
        }
    }

    fn newer_epoch(&self) -> Option<u64> {
        let Destination::Replicas(coordinator) = &self.destination else { return None };
        coordinator.newer_epoch()
    }

    /// Moves to the next stage if the quorum status or the deadline allows.
    pub fn advance(&mut self, conditions: &Conditions, effects: &mut Vec<Effect>) -> Decision {
        let outcome = match (self.stage, &mut self.destination) {
            (PieceStage::Awaiting, _) if conditions.is_late => Err(moved()),
            (PieceStage::Sent, Destination::Local { durable, .. }) => durable.take()?,
            (PieceStage::Sent, Destination::Replicas(coordinator)) => {
                if conditions.is_late {
                    coordinator.on_deadline();
                }
                let Some(outcome) = coordinator.outcome() else {
                    self.on_view(conditions, effects);
                    return None;
                };
                match (outcome, coordinator.newer_epoch()) {
                    // The same rows may be accepted under the newer placement.
                    (Err(_), Some(_)) if !conditions.is_late => {
                        self.stage = PieceStage::Awaiting;
                        self.on_view(conditions, effects);
                        return None;
                    }
                    (Err(Error::Unavailable { .. }), _) if self.is_busy => {
                        Err(Error::Busy(Busy::PeerQueueFull))
                    }
                    (outcome, _) => outcome,
                }
            }
            _ => {
                self.finish(conditions, effects);
                return None;
            }
        };
        self.stage = PieceStage::Decided;
        Some(outcome)
    }

    /// Ends the write once it has a result and no replica is pending, and stores missed rows as hints.
    pub fn finish(&mut self, conditions: &Conditions, effects: &mut Vec<Effect>) {
        if self.stage != PieceStage::Decided {
            return;
        }
        if let Destination::Replicas(coordinator) = &mut self.destination {
            if conditions.is_late || conditions.is_short_of_memory {
                coordinator.on_deadline();
            }
            // Such a replica would be sent the frame again and again until the deadline.
            for node in
                coordinator.waiting().into_iter().filter(|node| conditions.view.has(*node, Problem::Behind))
            {
                coordinator.on_failed(node, "has an older placement");
            }
            if !coordinator.waiting().is_empty() {
                return;
            }
            let missed = coordinator.missed();
            if !missed.is_empty() {
                effects.push(Effect::StoreHints(missed));
            }
        }
        self.stage = PieceStage::Over;
    }

    pub fn abandon(&mut self) {
        self.stage = PieceStage::Over;
    }

    pub fn attempt(&self) -> AttemptId {
        self.attempt
    }

    pub fn batch(&self) -> &Batch {
        &self.batch
    }

    /// Returns the view of the current attempt.
    pub fn view(&self) -> &Arc<View> {
        match &self.destination {
            Destination::Local { view, .. } => view,
            Destination::Replicas(coordinator) => coordinator.view(),
        }
    }

    /// Returns whether any replica has accepted, or may accept, any of these rows.
    pub fn stores_rows(&self) -> bool {
        self.stores_rows
    }

    pub fn is_held(&self) -> bool {
        self.stage == PieceStage::Held
    }

    pub fn awaits_view(&self) -> bool {
        matches!(self.stage, PieceStage::Sent | PieceStage::Awaiting) && self.newer_epoch().is_some()
    }

    pub fn is_over(&self) -> bool {
        self.stage == PieceStage::Over
    }

    pub fn is_local(&self) -> bool {
        matches!(self.destination, Destination::Local { .. })
    }
}
