//! State machine for one [`Sink::append`](model::Sink::append), from the local append to the last replica's reply.
//!
//! ```text
//!                               ┌─ first write to the cluster ──────► Note ► Changed ─┐
//!                               │                                                     ▼
//! begin ─► Append ─► Appended ──┴─► Send ─► Reply, Failed, Durable ─► Answer ─► Keep (hints)
//!            ▲                       │                  │
//!            │    the local placement has changed       │
//!            ├───────────────────────┘                  │
//!            └─ Changed: this node caught up ◄──── a replica has a newer placement
//! ```
//!
//! The state machine does no I/O. The placement may change or the deadline may pass between any two events.
//!
//! Invariants:
//!
//! * Rows that this node acknowledges under a placement are in its local replica before the node adopts the next
//!   placement. A node that copies a shard from it relies on this.
//! * Nothing is sent or acknowledged until the control plane has recorded that the cluster has data. Before that, the
//!   placement may be replaced entirely.

use super::{
    Bounds, Context, Coordinator, Dictionary, Local, Missed, Most, Outgoing, Piece, Session, pieces,
};
use bytes::Bytes;
use cluster_core::faults::{Mistake, planted};
use cluster_core::machine::{Machine, Now};
use cluster_core::placement::NodeId;
use cluster_core::quorum::Consistency;
use cluster_core::view::View;
use model::{Appended, Batch, Error, Rejection, Replica, SeriesId, Written};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of attempts when replicas report a newer placement.
const ATTEMPTS: u8 = 3;

/// The parameters of a request, fixed across its attempts.
#[derive(Clone)]
pub struct Terms {
    /// How many replicas must acknowledge the rows. `None` uses the namespace's setting.
    pub consistency: Option<Consistency>,
    /// The range of accepted timestamps.
    pub bounds: Bounds,
    /// This node's series numbers.
    pub dictionary: Arc<Dictionary>,
    /// The session in which the series numbers are valid.
    pub session: Session,
    /// Size limits of a frame.
    pub most: Most,
    /// The deadline for the whole request.
    pub deadline_ms: u64,
}

/// Identifies one attempt to write one part of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Try {
    part: usize,
    number: u32,
}

/// The result of the local append, taken from [`model::Appended`].
#[derive(Clone, Debug, Default)]
pub struct Taken {
    /// Number of accepted rows.
    pub written: Written,
    /// Indices of the series that must be resubmitted with validated labels.
    pub unknown: Vec<u32>,
    /// Permanently rejected rows.
    pub rejected: Vec<Rejection>,
}

/// An input to a [`Request`].
#[derive(Debug)]
pub enum Event {
    /// The result of [`Effect::Append`].
    Appended(Try, Result<Taken, Error>),
    /// The locally appended rows became durable, or failed to.
    Durable(Try, Result<(), Error>),
    /// A peer replied to a frame.
    Reply(Try, NodeId, Bytes),
    /// A peer is unreachable or will not reply.
    Failed {
        of: Try,
        node: NodeId,
        /// Human-readable reason.
        why: String,
        /// Whether the cause is overload of the peer or of this node.
        is_busy: bool,
    },
    /// [`Effect::Note`] failed. Success is reported as [`Event::Changed`].
    NotNoted,
    /// The view changed.
    Changed(Arc<View>),
    /// Requests that were answered but still wait for slow replicas use too much memory. Those replicas get hints
    /// instead.
    Crowded,
    /// The deadline has passed.
    Late,
}

/// An action for the caller. Effects must be performed in order.
#[derive(Debug)]
pub enum Effect {
    /// Call [`Request::append`], then wait until the rows are durable.
    Append(Try),
    /// Send a frame.
    Send(Try, Outgoing),
    /// Record in the control plane that the cluster has data.
    Note,
    /// Respond to the client.
    Answer(Result<(), Error>),
    /// Store missed rows as hints.
    Keep(Vec<Missed>),
}

/// The state of one client write. See the module documentation.
pub struct Request {
    terms: Terms,
    /// The latest view given to the request.
    view: Arc<View>,
    /// There are several parts if the rows do not fit into one frame.
    parts: Vec<Portion>,
    /// Number of parts with a result. Parts are sent one at a time, so that a request takes no more space in the peer
    /// queues than a single part.
    decided: usize,
    /// The worst result of any part so far.
    outcome: Result<(), Error>,
    gate: Gate,
    is_late: bool,
    is_crowded: bool,
}

/// Whether frames may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gate {
    /// The local appends are still running.
    Appending,
    /// Waiting for the control plane to record that the cluster has data.
    Noting,
    Open,
    /// The whole request has failed.
    Shut,
}

struct Portion {
    batch: Arc<Batch>,
    /// Indices of the series to write, or `None` for the whole batch.
    only: Option<Vec<u32>>,
    /// Maps series indices in `batch` to those in the request's batch. `None` if they are the same.
    whole: Option<Vec<u32>>,
    copies: Copies,
    /// The result of the first local append.
    taken: Taken,
    /// Whether any replica has accepted, or may accept, a row of this part.
    is_data: bool,
    /// Frames held back until it is this part's turn.
    held: Vec<Outgoing>,
    stage: Stage,
    tries: u32,
    attempts: u8,
    is_busy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Appending,
    Held,
    Out,
    /// Waiting for this node to reach the given epoch, which a replica reported.
    Awaiting(u64),
    /// The result is known, but replicas may still reply.
    Decided,
    Over,
}

/// The destination of a part's rows.
enum Copies {
    /// This node is the only node, so its engine takes the batch unchanged.
    Own { view: Arc<View>, durable: Option<Result<(), Error>> },
    /// The replicas of each shard.
    Many(Box<Coordinator>),
}

impl Copies {
    fn view(&self) -> &Arc<View> {
        match self {
            Copies::Own { view, .. } => view,
            Copies::Many(coordinator) => coordinator.view(),
        }
    }

    fn outcome(&self) -> Option<Result<(), Error>> {
        match self {
            Copies::Own { durable, .. } => durable.clone(),
            Copies::Many(coordinator) => coordinator.outcome(),
        }
    }

    /// Returns the newer epoch that a replica reported for this attempt, if any.
    fn newer_epoch(&self) -> Option<u64> {
        match self {
            Copies::Own { .. } => None,
            Copies::Many(coordinator) => coordinator.newer_epoch(),
        }
    }
}

fn moved() -> Error {
    Error::Busy { reason: "the cluster is changing its placement", retry_after_s: 1 }
}

impl Machine for Request {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        if self.gate == Gate::Shut {
            return;
        }
        let try_of = match &event {
            Event::Appended(of, _)
            | Event::Durable(of, _)
            | Event::Reply(of, ..)
            | Event::Failed { of, .. } => Some(*of),
            Event::NotNoted | Event::Changed(_) | Event::Crowded | Event::Late => None,
        };
        if let Some(Try { part, number }) = try_of
            && self.parts[part].tries != number
        {
            // The event belongs to an abandoned attempt.
            return;
        }
        match event {
            Event::Appended(of, result) => self.appended(of.part, result, now, effects),
            Event::Durable(of, result) => {
                match &mut self.parts[of.part].copies {
                    Copies::Own { durable, .. } => *durable = Some(result),
                    Copies::Many(coordinator) => coordinator.on_durable(result.as_ref().copied()),
                }
                self.advance(of.part, now, effects);
            }
            Event::Reply(of, node, reply) => {
                if let Copies::Many(coordinator) = &mut self.parts[of.part].copies
                    && let Some(next) = coordinator.on_reply(node, &reply)
                {
                    effects.push(Effect::Send(of, next));
                }
                self.advance(of.part, now, effects);
            }
            Event::Failed { of, node, why, is_busy } => {
                let part = &mut self.parts[of.part];
                part.is_busy |= is_busy;
                if let Copies::Many(coordinator) = &mut part.copies {
                    coordinator.on_failed(node, &why);
                }
                self.advance(of.part, now, effects);
            }
            Event::Changed(view) => {
                self.view = view;
                self.changed(now, effects);
            }
            Event::Crowded => self.is_crowded = true,
            Event::NotNoted => self.not_noted(effects),
            Event::Late => {
                self.is_late = true;
                self.not_noted(effects);
                for at in 0..self.parts.len() {
                    match self.parts[at].stage {
                        Stage::Awaiting(_) => self.decide(at, Err(moved()), now, effects),
                        _ => self.advance(at, now, effects),
                    }
                }
            }
        }
    }
}

impl Request {
    /// Starts a write of the series of `batch` whose indices are in `only`, or of all series.
    pub fn begin(
        terms: Terms,
        batch: &Arc<Batch>,
        only: Option<&[u32]>,
        view: Arc<View>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Request {
        let part = |batch, only, whole| Portion {
            batch,
            only,
            whole,
            copies: Copies::Own { view: view.clone(), durable: None },
            taken: Taken::default(),
            is_data: false,
            held: Vec::new(),
            stage: Stage::Appending,
            tries: 0,
            attempts: 1,
            is_busy: false,
        };
        let parts = match pieces(batch, only, &terms.most) {
            None => vec![part(batch.clone(), only.map(<[u32]>::to_vec), None)],
            Some(pieces) => {
                pieces.into_iter().map(|Piece { batch, series }| part(batch, None, Some(series))).collect()
            }
        };
        let mut request = Request {
            terms,
            view,
            parts,
            decided: 0,
            outcome: Ok(()),
            gate: Gate::Appending,
            is_late: false,
            is_crowded: false,
        };
        (0..request.parts.len()).for_each(|at| request.begin_part(at, now, effects));
        request
    }

    /// Starts an attempt to write a part under the current placement.
    fn begin_part(&mut self, at: usize, now: Now, effects: &mut Vec<Effect>) {
        let (terms, part) = (&self.terms, &mut self.parts[at]);
        part.copies = if self.view.is_alone() {
            Copies::Own { view: self.view.clone(), durable: None }
        } else {
            let context = Context {
                view: self.view.clone(),
                bounds: terms.bounds,
                consistency: terms.consistency.unwrap_or(self.view.namespace().write),
                dictionary: terms.dictionary.clone(),
                session: terms.session,
                timeout_ms: u32::try_from(terms.deadline_ms.saturating_sub(now.ms)).unwrap_or(u32::MAX),
            };
            Copies::Many(Box::new(Coordinator::begin(context, &part.batch, part.only.as_deref())))
        };
        part.tries += 1;
        part.stage = Stage::Appending;
        effects.push(Effect::Append(Try { part: at, number: part.tries }));
    }

    /// Appends an attempt's local rows to `replica`.
    ///
    /// # Errors
    /// Fails like [`model::Sink::append`].
    pub fn append(&self, what: Try, replica: &dyn Replica) -> Result<Appended, Error> {
        let part = &self.parts[what.part];
        match &part.copies {
            Copies::Own { .. } => replica.append(&part.batch, part.only.as_deref()),
            Copies::Many(coordinator) => match coordinator.local() {
                (_, []) => Ok(Appended {
                    durable: Box::pin(std::future::ready(Ok(()))),
                    written: Written::default(),
                    unknown: Vec::new(),
                    rejected: Vec::new(),
                }),
                (batch, series) => replica.append_replicated(batch, Some(series), coordinator.view().deleted),
            },
        }
    }

    fn appended(&mut self, at: usize, result: Result<Taken, Error>, now: Now, effects: &mut Vec<Effect>) {
        let part = &mut self.parts[at];
        let mut taken = match (&mut part.copies, result) {
            (Copies::Own { .. }, Ok(taken)) => taken,
            (Copies::Own { .. }, Err(error)) => return self.fail(error, effects),
            (Copies::Many(coordinator), result) => {
                let (written, local) = match result {
                    Ok(Taken { written, unknown, rejected }) => (written, Ok(Local { unknown, rejected })),
                    Err(error) => (Written::default(), Err(error)),
                };
                part.held = coordinator.on_local(local.as_ref().cloned());
                let (unknown, rejected) = (coordinator.unknown().to_vec(), coordinator.rejected().to_vec());
                Taken { written, unknown, rejected }
            }
        };
        part.stage = Stage::Held;
        if self.gate == Gate::Appending {
            part.is_data = taken.written != Written::default() || !part.held.is_empty();
            if let Copies::Many(coordinator) = &part.copies {
                taken.written = written(coordinator.local().0, part.only.as_deref(), &taken.unknown);
            }
            if !taken.unknown.is_empty() {
                // Unknown series are resubmitted separately, so retries of this request exclude them.
                part.only = Some(known(&part.batch, part.only.as_deref(), &taken.unknown));
            }
            part.taken = taken;
            if self.parts.iter().all(|part| part.stage == Stage::Held) {
                self.open(now, effects);
            }
        } else if taken.rejected.len() > part.taken.rejected.len()
            || !taken.unknown.is_empty() && !planted(Mistake::ForgetUnknown)
        {
            // A retry found unknown series or new rejections. Fail before sending anything: only the client can
            // supply the labels, and it must learn of the rejections.
            self.decide(at, Err(moved()), now, effects);
            self.parts[at].stage = Stage::Over;
        } else {
            self.release(at, now, effects);
        }
    }

    /// Starts replication once all local appends are done. The cluster's first write is recorded before that.
    fn open(&mut self, now: Now, effects: &mut Vec<Effect>) {
        // A request with only rejected rows or metadata stores nothing, so it must not pin the placement.
        let is_first = !self.view.has_data && self.parts.iter().any(|part| part.is_data);
        if !is_first || planted(Mistake::SkipNote) {
            self.gate = Gate::Open;
            return self.release(0, now, effects);
        }
        self.gate = Gate::Noting;
        match self.is_late {
            true => self.not_noted(effects),
            false => effects.push(Effect::Note),
        }
    }

    fn not_noted(&mut self, effects: &mut Vec<Effect>) {
        if self.gate == Gate::Noting {
            let reason = "the control plane has no leader that takes note of the first data";
            self.fail(Error::Busy { reason, retry_after_s: 1 }, effects);
        }
    }

    fn changed(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.gate == Gate::Noting && self.view.has_data {
            self.gate = Gate::Open;
            self.release(0, now, effects);
        }
        for at in 0..self.parts.len() {
            if matches!(self.parts[at].stage, Stage::Awaiting(epoch) if epoch <= self.view.epoch()) {
                self.begin_part(at, now, effects);
            }
        }
    }

    /// Sends a part's held frames, or restarts the part if the placement has changed since its local append.
    fn release(&mut self, at: usize, now: Now, effects: &mut Vec<Effect>) {
        let part = &mut self.parts[at];
        if self.view.epoch() > part.copies.view().epoch() && !planted(Mistake::KeepPlacement) {
            // The shards may have other replicas now. A node that copies a shard relies on those having the rows.
            return self.begin_part(at, now, effects);
        }
        part.stage = Stage::Out;
        let of = Try { part: at, number: part.tries };
        let held = part.held.drain(..).filter(|_| !self.is_late);
        effects.extend(held.map(|frame| Effect::Send(of, frame)));
        self.advance(at, now, effects);
    }

    /// Moves a part to its next stage if its quorum status allows.
    fn advance(&mut self, at: usize, now: Now, effects: &mut Vec<Effect>) {
        let (is_late, part) = (self.is_late, &mut self.parts[at]);
        let is_given_up = is_late || part.stage == Stage::Decided && self.is_crowded;
        if let (Stage::Out | Stage::Decided, true, Copies::Many(coordinator)) =
            (part.stage, is_given_up, &mut part.copies)
        {
            coordinator.on_deadline();
        }
        match (part.stage, part.copies.outcome()) {
            (Stage::Out, Some(Err(error))) => match part.copies.newer_epoch() {
                // The same rows may be accepted under the newer placement.
                Some(newer) if part.attempts < ATTEMPTS && !is_late => {
                    part.attempts += 1;
                    part.stage = Stage::Awaiting(newer);
                    if newer <= self.view.epoch() {
                        self.begin_part(at, now, effects);
                    }
                }
                _ => {
                    let is_full = part.is_busy && matches!(error, Error::Unavailable { .. });
                    let reason = "the queue to another replica is full";
                    let error = if is_full { Error::Busy { reason, retry_after_s: 1 } } else { error };
                    self.decide(at, Err(error), now, effects);
                }
            },
            (Stage::Out, Some(Ok(()))) => self.decide(at, Ok(()), now, effects),
            (Stage::Decided, _) => {
                let missed = match &part.copies {
                    Copies::Own { .. } => Vec::new(),
                    Copies::Many(coordinator) if coordinator.waiting().is_empty() => coordinator.missed(),
                    Copies::Many(_) => return,
                };
                part.stage = Stage::Over;
                if !missed.is_empty() {
                    effects.push(Effect::Keep(missed));
                }
            }
            _ => {}
        }
    }

    /// Records a part's result, then releases the next part or responds to the client.
    fn decide(&mut self, at: usize, outcome: Result<(), Error>, now: Now, effects: &mut Vec<Effect>) {
        self.parts[at].stage = Stage::Decided;
        self.decided += 1;
        if at == 0 || !planted(Mistake::FirstPartOnly) {
            self.outcome = worse(std::mem::replace(&mut self.outcome, Ok(())), outcome);
        }
        match self.decided < self.parts.len() {
            true => self.release(self.decided, now, effects),
            false => effects.push(Effect::Answer(self.outcome.clone())),
        }
        self.advance(at, now, effects);
    }

    /// Fails the whole request before any frame has been sent.
    fn fail(&mut self, error: Error, effects: &mut Vec<Effect>) {
        self.gate = Gate::Shut;
        self.parts.iter_mut().for_each(|part| part.stage = Stage::Over);
        effects.push(Effect::Answer(Err(error)));
    }

    /// Returns the combined result of the local appends, or `None` while they are still running.
    pub fn taken(&self) -> Option<Taken> {
        if self.gate == Gate::Appending {
            return None;
        }
        let mut all = Taken::default();
        for part in &self.parts {
            let whole = |index: u32| match &part.whole {
                Some(whole) => whole.get(index as usize).copied().unwrap_or(index),
                None => index,
            };
            let Taken { written, unknown: of_part, rejected } = &part.taken;
            all.written.floats += written.floats;
            all.written.histograms += written.histograms;
            all.unknown.extend(of_part.iter().map(|index| whole(*index)));
            let rejected = rejected.iter().cloned();
            all.rejected.extend(rejected.map(|one| Rejection { series: whole(one.series), ..one }));
        }
        all.unknown.sort_unstable();
        all.unknown.dedup();
        Some(all)
    }

    /// Returns whether all parts are finished and no replica is pending.
    pub fn is_over(&self) -> bool {
        self.parts.iter().all(|part| part.stage == Stage::Over)
    }

    /// Returns the latest view given to the request. A newer view must be delivered before any other event.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Returns whether the request is waiting for [`Event::Changed`].
    pub fn awaits_view(&self) -> bool {
        let awaits = |part: &Portion| matches!(part.stage, Stage::Awaiting(_));
        self.gate == Gate::Noting || self.parts.iter().any(awaits)
    }

    /// Returns whether no other node is involved, so that the request ends with its response.
    pub fn is_own(&self) -> bool {
        self.parts.iter().all(|part| matches!(part.copies, Copies::Own { .. }))
    }

    /// Returns the batches that the request keeps in memory.
    pub fn batches(&self) -> impl Iterator<Item = Arc<Batch>> {
        self.parts.iter().map(|part| part.batch.clone())
    }

    /// Returns the view of the latest attempt to write a series.
    pub fn view_of(&self, id: SeriesId) -> Option<&Arc<View>> {
        let has_it = |part: &&Portion| part.batch.series.iter().any(|series| series.id == id);
        Some(self.parts.iter().find(has_it)?.copies.view())
    }
}

/// Combines the results of two parts. A retryable error takes precedence over a permanent one, so that the client
/// resends the whole request.
fn worse(one: Result<(), Error>, other: Result<(), Error>) -> Result<(), Error> {
    match (&one, &other) {
        (Ok(()), _) | (Err(Error::Limit { .. }), Err(_)) => other,
        _ => one,
    }
}

/// Returns the indices of the request's series, excluding `unknown`.
fn known(batch: &Batch, only: Option<&[u32]>, unknown: &[u32]) -> Vec<u32> {
    let unknown: BTreeSet<u32> = unknown.iter().copied().collect();
    let all = 0..batch.series.len() as u32;
    let wanted: Vec<u32> = only.map_or_else(|| all.collect(), <[u32]>::to_vec);
    wanted.into_iter().filter(|index| !unknown.contains(index)).collect()
}

/// Counts the rows of the request's series, excluding `unknown`.
fn written(batch: &Batch, only: Option<&[u32]>, unknown: &[u32]) -> Written {
    let mut written = Written::default();
    let mut add = |index: u32, sign: i64| {
        if let Some(series) = batch.series.get(index as usize) {
            written.floats = written.floats.wrapping_add_signed(sign * i64::from(series.floats_len));
            written.histograms =
                written.histograms.wrapping_add_signed(sign * i64::from(series.histograms_len));
        }
    };
    match only {
        Some(only) => only.iter().for_each(|index| add(*index, 1)),
        None => (0..batch.series.len() as u32).for_each(|index| add(index, 1)),
    }
    unknown.iter().for_each(|index| add(*index, -1));
    written
}
