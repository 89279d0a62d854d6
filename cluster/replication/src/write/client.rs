//! State machine for one [`Sink::append`](model::Sink::append): splits the batch into pieces that fit into a frame,
//! holds back the cluster's first write, and replicates the pieces in order ([`PieceWrite`]).
//!
//! ```text
//!                                    ┌─ first write ─► ProposeHasData ─► ViewChanged ─┐
//!                                    │                                                ▼
//! begin ─► Append (every piece) ─► Appended ────────────────────────────────────► piece 0, piece 1, … ─► Answer
//! ```
//!
//! The state machine does no I/O. The placement may change or the deadline may pass between any two events.
//!
//! Invariant: nothing is sent or acknowledged until the control plane has recorded that the cluster has data. Before
//! that, the placement may be replaced entirely.

use super::request::{Conditions, Decision, PieceWrite};
use super::{AppendSummary, AttemptId, Effect, Event, WriteOptions, pieces};
use cluster_core::machine::{Machine, Now};
use cluster_core::view::View;
use model::{Appended, Batch, Busy, Error, Replica, SeriesId, combine_durable};
use planted::plant;
use std::sync::Arc;

/// The state of one client write. See the module documentation.
pub struct ClientWrite {
    conditions: Conditions,
    pieces: Vec<PieceWrite>,
    /// For each piece of a split batch, the indices of its series in the client's batch. Empty if it was not split.
    origins: Vec<Vec<u32>>,
    /// The combined result of appending each piece of the batch locally, in its first attempt.
    summary: AppendSummary,
    /// Number of the batch's pieces that have a result. They are sent one at a time, so that a large write takes no
    /// more space in the peer queues than a single frame.
    decided: usize,
    /// The worst result of any piece of the batch so far.
    outcome: Result<(), Error>,
    gate: Gate,
    /// See [`Appended::is_admitted`].
    is_admitted: bool,
}

/// Whether frames may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gate {
    /// The local appends are still running.
    Appending,
    /// Waiting for the control plane to record that the cluster has data.
    Proposing,
    Open,
    /// The whole write has failed.
    Failed,
}

impl Machine for ClientWrite {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        self.conditions.now_ms = now.ms;
        match event {
            _ if self.gate == Gate::Failed => {}
            // The event belongs to an abandoned attempt.
            Event::Appended(of, _)
            | Event::Durable(of, _)
            | Event::Reply(of, ..)
            | Event::Failed { of, .. }
                if self.pieces[of.piece].attempt() != of => {}
            Event::Appended(of, result) => match self.pieces[of.piece].on_appended(result) {
                Err(error) => self.fail(error, effects),
                Ok(summary) if self.gate == Gate::Appending => {
                    self.on_first_append(of.piece, summary, effects)
                }
                Ok(summary) => self.drive(of.piece, effects, |piece, conditions, effects| {
                    piece.resume(&summary, conditions, effects)
                }),
            },
            Event::Durable(of, result) => {
                self.pieces[of.piece].on_durable(result);
                self.drive(of.piece, effects, PieceWrite::advance);
            }
            Event::Reply(of, node, reply) => {
                effects
                    .extend(self.pieces[of.piece].on_reply(node, &reply).map(|next| Effect::Send(of, next)));
                self.drive(of.piece, effects, PieceWrite::advance);
            }
            Event::Failed { of, node, why, is_busy } => {
                self.pieces[of.piece].on_failed(node, &why, is_busy);
                self.drive(of.piece, effects, PieceWrite::advance);
            }
            Event::ViewChanged(view) => {
                self.conditions.view = view;
                if self.gate == Gate::Proposing && self.conditions.view.has_data {
                    self.open(effects);
                }
                (0..self.pieces.len()).for_each(|at| self.pieces[at].on_view(&self.conditions, effects));
            }
            Event::MemoryPressure => self.conditions.is_short_of_memory = true,
            Event::ProposalFailed => self.on_proposal_failed(effects),
            Event::Deadline => {
                self.conditions.is_late = true;
                self.on_proposal_failed(effects);
                (0..self.pieces.len()).for_each(|at| self.drive(at, effects, PieceWrite::advance));
            }
        }
    }
}

impl ClientWrite {
    /// Starts a write of the series of `batch` whose indices are in `only`, or of all series.
    pub fn begin(
        options: WriteOptions,
        batch: &Arc<Batch>,
        only: Option<&[u32]>,
        view: Arc<View>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> ClientWrite {
        let is_admitted = options.is_admitted;
        let split = pieces(batch, only, &options.frame_limits);
        let conditions =
            Conditions { options, view, now_ms: now.ms, is_late: false, is_short_of_memory: false };
        let mut begin = |at, batch, only| PieceWrite::begin(at, batch, only, &conditions, effects);
        let (pieces, origins) = match split {
            None => (vec![begin(0, batch.clone(), only.map(<[u32]>::to_vec))], Vec::new()),
            Some(split) => split
                .into_iter()
                .enumerate()
                .map(|(at, piece)| (begin(at, piece.batch, None), piece.series))
                .unzip(),
        };

        ClientWrite {
            conditions,
            pieces,
            origins,
            summary: AppendSummary::default(),
            decided: 0,
            outcome: Ok(()),
            gate: Gate::Appending,
            is_admitted,
        }
    }

    /// Appends an attempt's local rows to `replica`.
    ///
    /// # Errors
    /// Fails like [`model::Sink::append`].
    pub fn append(&mut self, of: AttemptId, replica: &dyn Replica) -> Result<Appended, Error> {
        // An attempt under a newer placement logs its rows again, so the limit of the log's buffer applies to it.
        let is_admitted = self.is_admitted && self.gate == Gate::Appending;
        let appended = self.pieces[of.piece].append(replica, is_admitted)?;
        self.is_admitted |= appended.is_admitted;
        Ok(appended)
    }

    /// Returns whether the local log has taken rows of this write. See [`Appended::is_admitted`].
    pub fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    /// Records the local append of one piece of the batch, and starts replication once all pieces are appended.
    fn on_first_append(&mut self, at: usize, mut summary: AppendSummary, effects: &mut Vec<Effect>) {
        if let Some(origins) = self.origins.get(at) {
            let rejected = summary.rejected.iter_mut().map(|rejection| &mut rejection.series);
            summary.unknown.iter_mut().chain(rejected).for_each(|index| *index = origins[*index as usize]);
        }
        self.summary.written.floats += summary.written.floats;
        self.summary.written.histograms += summary.written.histograms;
        self.summary.unknown.append(&mut summary.unknown);
        self.summary.rejected.append(&mut summary.rejected);
        if !self.pieces.iter().all(PieceWrite::is_held) {
            return;
        }
        // A write with only rejected rows or metadata stores nothing, so it must not mark the cluster as having data.
        let is_first = !self.conditions.view.has_data && self.pieces.iter().any(PieceWrite::stores_rows);
        plant!(SkipNote, let is_first = false);
        if !is_first || self.conditions.options.is_provisional {
            return self.open(effects);
        }
        self.gate = Gate::Proposing;
        match self.conditions.is_late {
            true => self.on_proposal_failed(effects),
            false => effects.push(Effect::ProposeHasData),
        }
    }

    fn open(&mut self, effects: &mut Vec<Effect>) {
        self.gate = Gate::Open;
        self.drive(0, effects, PieceWrite::release);
    }

    fn on_proposal_failed(&mut self, effects: &mut Vec<Effect>) {
        if self.gate == Gate::Proposing {
            self.fail(Error::Busy(Busy::NoLeaderForFirstWrite), effects);
        }
    }

    /// Advances one piece of the batch. If that gives its result, sends the next piece or responds to the client.
    fn drive(
        &mut self,
        at: usize,
        effects: &mut Vec<Effect>,
        step: impl FnOnce(&mut PieceWrite, &Conditions, &mut Vec<Effect>) -> Decision,
    ) {
        let Some(mut outcome) = step(&mut self.pieces[at], &self.conditions, effects) else { return };
        self.decided += 1;
        if let (Err(Error::SeriesRejected(rejected)), Some(origins)) = (&mut outcome, self.origins.get(at)) {
            rejected.iter_mut().for_each(|rejection| rejection.series = origins[rejection.series as usize]);
        }
        plant!(FirstPartOnly if at > 0, let outcome = Ok(()));
        self.outcome = combine_durable(std::mem::replace(&mut self.outcome, Ok(())), outcome);
        match self.decided < self.pieces.len() {
            true => self.drive(self.decided, effects, PieceWrite::release),
            false => effects.push(Effect::Answer(self.outcome.clone())),
        }
        self.pieces[at].finish(&self.conditions, effects);
    }

    /// Fails the whole write.
    fn fail(&mut self, error: Error, effects: &mut Vec<Effect>) {
        self.gate = Gate::Failed;
        self.pieces.iter_mut().for_each(PieceWrite::abandon);
        effects.push(Effect::Answer(Err(error)));
    }

    /// Takes the combined result of the local appends. The initial effects must have been performed.
    pub fn take_summary(&mut self) -> AppendSummary {
        assert_ne!(self.gate, Gate::Appending, "BUG: the local appends have not finished");
        self.summary.unknown.sort_unstable();
        self.summary.unknown.dedup();
        std::mem::take(&mut self.summary)
    }

    /// Returns whether the whole batch has a result and no replica is pending.
    pub fn is_over(&self) -> bool {
        self.pieces.iter().all(PieceWrite::is_over)
    }

    /// Returns the latest view given to the write. A newer view must be delivered before any other event.
    pub fn view(&self) -> &Arc<View> {
        &self.conditions.view
    }

    /// Returns whether the write is waiting for [`Event::ViewChanged`].
    pub fn awaits_view(&self) -> bool {
        self.gate == Gate::Proposing || self.pieces.iter().any(PieceWrite::awaits_view)
    }

    /// Returns whether no other node is involved, so that the write ends with its response.
    pub fn is_local(&self) -> bool {
        self.pieces.iter().all(PieceWrite::is_local)
    }

    /// Returns the batches that the write keeps in memory.
    pub fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.pieces.iter().map(PieceWrite::batch)
    }

    /// Returns the view of the latest attempt to write a series.
    pub fn view_of(&self, id: SeriesId) -> Option<&Arc<View>> {
        let contains = |piece: &&PieceWrite| piece.batch().series.iter().any(|series| series.id == id);
        self.pieces.iter().find(contains).map(PieceWrite::view)
    }
}
