//! One [`Sink::append`](model::Sink::append), from its rows to the answer of the last replica.
//!
//! ```text
//!                               ┌─ the cluster knows of no data yet ► Note ► Changed ─┐
//!                               │                                                     ▼
//! begin ─► Append ─► Appended ──┴─► Send ─► Reply, Failed, Durable ─► Answer ─► Keep (hints)
//!            ▲                       │                  │
//!            │    the placement is a newer one by now   │
//!            ├───────────────────────┘                  │
//!            └─ Changed: this node has it, too ◄── a replica knows a newer placement
//! ```
//!
//! It decides and does nothing itself. Between any two events anything may happen: another placement may come, or the time may be up.
//!
//! Invariants
//!
//! * What this node acknowledges under a placement is in its own replica before it works under the next one. A node that makes a copy of a shard relies on
//!   that.
//! * Nothing goes out, and nothing is acknowledged, before the cluster knows that there is data: until then a placement may be replaced as a whole.

use super::{
    Bounds, Context, Coordinator, Dictionary, Local, Missed, Most, Outgoing, Piece, Session, pieces,
};
use crate::faults::{Mistake, planted};
use crate::machine::{Machine, Now};
use crate::placement::NodeId;
use crate::quorum::Consistency;
use crate::view::View;
use bytes::Bytes;
use model::{Appended, Batch, Error, Rejection, Replica, SeriesId, Written};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How often rows are sent, of which a replica says that there is a newer placement.
const ATTEMPTS: u8 = 3;

/// What does not change while a request is carried out.
#[derive(Clone)]
pub struct Terms {
    /// How many replicas must have the rows. `None`: as many as the namespace says.
    pub consistency: Option<Consistency>,
    /// Which times are let in.
    pub bounds: Bounds,
    /// This node's numbers.
    pub dictionary: Arc<Dictionary>,
    /// To which they belong.
    pub session: Session,
    /// What fits into a frame.
    pub most: Most,
    /// When the request must be over.
    pub deadline_ms: u64,
}

/// A try to write a part of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Try {
    part: usize,
    number: u32,
}

/// Rows that the own replica has taken: the lists of [`model::Appended`].
#[derive(Clone, Debug, Default)]
pub struct Taken {
    /// How many.
    pub written: Written,
    /// Series that are to come again with labels that were checked.
    pub unknown: Vec<u32>,
    /// What will never be accepted.
    pub rejected: Vec<Rejection>,
}

/// What has happened.
#[derive(Debug)]
pub enum Event {
    /// What the own replica said to [`Effect::Append`].
    Appended(Try, Result<Taken, Error>),
    /// What it took is durable, or will not be.
    Durable(Try, Result<(), Error>),
    /// A replica has answered.
    Reply(Try, NodeId, Bytes),
    /// One cannot be reached, or will not answer.
    Failed {
        /// To what.
        of: Try,
        /// Which node.
        node: NodeId,
        /// For people.
        why: String,
        /// It, or this node, has too much to do.
        is_busy: bool,
    },
    /// [`Effect::Note`] has failed. When it succeeds, the view changes.
    NotNoted,
    /// The view is another one.
    Changed(Arc<View>),
    /// Answered requests that wait for slow replicas hold too much memory. These replicas get hints instead.
    Crowded,
    /// The time is up.
    Late,
}

/// What is to be done, in this order.
#[derive(Debug)]
pub enum Effect {
    /// [`Request::append`], and then to wait until the rows are durable.
    Append(Try),
    /// To send a frame.
    Send(Try, Outgoing),
    /// To have the cluster agree on it that there is data.
    Note,
    /// To tell the sender.
    Answer(Result<(), Error>),
    /// To keep what nodes have missed, as hints.
    Keep(Vec<Missed>),
}

/// One request.
pub struct Request {
    terms: Terms,
    /// The newest view that the request was given.
    view: Arc<View>,
    /// More than one if the rows do not fit into a frame.
    parts: Vec<Portion>,
    /// How many of them have come out. They go out one after the other, so that all of them need no more room in the queues to other nodes than one.
    decided: usize,
    /// The worst that came out.
    outcome: Result<(), Error>,
    gate: Gate,
    is_late: bool,
    is_crowded: bool,
}

/// Whether anything may go out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gate {
    /// The own replica is still at it.
    Appending,
    /// The cluster must know first that there is data.
    Noting,
    Open,
    /// The request has failed as a whole.
    Shut,
}

struct Portion {
    batch: Arc<Batch>,
    /// Its series, or all of the batch.
    only: Option<Vec<u32>>,
    /// For each series of its batch the index in that of the request; `None`: it is the same.
    whole: Option<Vec<u32>>,
    copies: Copies,
    /// What the own replica said first.
    taken: Taken,
    /// Whether there is any row that a replica has taken, or may take.
    is_data: bool,
    /// Frames that wait until it is their turn.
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
    /// Until this node has a placement that a replica has.
    Awaiting(u64),
    /// Replicas may still answer.
    Decided,
    Over,
}

/// The nodes that are to get the rows.
enum Copies {
    /// This node alone, all shards: its engine takes the batch as it is.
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

    /// The epoch of a placement that a replica has, and this try has not.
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
            // That try was given up.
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
    /// Begins with the series of `batch` whose indices are in `only`, or all of them.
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

    /// Tries to write a part under the placement that there is now.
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

    /// Appends to the own replica what belongs there.
    ///
    /// # Errors
    /// As [`model::Sink::append`].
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
                // They come again, and have no part in this request.
                part.only = Some(known(&part.batch, part.only.as_deref(), &taken.unknown));
            }
            part.taken = taken;
            if self.parts.iter().all(|part| part.stage == Stage::Held) {
                self.open(now, effects);
            }
        } else if taken.rejected.len() > part.taken.rejected.len()
            || !taken.unknown.is_empty() && !planted(Mistake::ForgetUnknown)
        {
            // Only the sender can bring the labels, and has to be told what is refused. Nothing went out.
            self.decide(at, Err(moved()), now, effects);
            self.parts[at].stage = Stage::Over;
        } else {
            self.release(at, now, effects);
        }
    }

    /// The own replica has everything.
    fn open(&mut self, now: Now, effects: &mut Vec<Effect>) {
        // What was all refused, or is only metadata, must not settle the placement: it would be for nothing.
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

    /// It is the turn of this part.
    fn release(&mut self, at: usize, now: Now, effects: &mut Vec<Effect>) {
        let part = &mut self.parts[at];
        if self.view.epoch() > part.copies.view().epoch() && !planted(Mistake::KeepPlacement) {
            // Other nodes may hold the shards by now. A node that copies a shard relies on it that these have the rows.
            return self.begin_part(at, now, effects);
        }
        part.stage = Stage::Out;
        let of = Try { part: at, number: part.tries };
        let held = part.held.drain(..).filter(|_| !self.is_late);
        effects.extend(held.map(|frame| Effect::Send(of, frame)));
        self.advance(at, now, effects);
    }

    /// Looks how a part stands.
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
                // The rows are the same, and may be taken under that one.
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

    /// This is what becomes of a part. The next one may go out.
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

    /// Nothing has gone out, and nothing will.
    fn fail(&mut self, error: Error, effects: &mut Vec<Effect>) {
        self.gate = Gate::Shut;
        self.parts.iter_mut().for_each(|part| part.stage = Stage::Over);
        effects.push(Effect::Answer(Err(error)));
    }

    /// What the own replica said, as soon as it has everything.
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

    /// Whether no replica is waited for and nothing is left to do.
    pub fn is_over(&self) -> bool {
        self.parts.iter().all(|part| part.stage == Stage::Over)
    }

    /// The newest view that the request was given. A newer one must be given before any other event.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Whether the request waits for [`Event::Changed`].
    pub fn awaits_view(&self) -> bool {
        let awaits = |part: &Portion| matches!(part.stage, Stage::Awaiting(_));
        self.gate == Gate::Noting || self.parts.iter().any(awaits)
    }

    /// Whether no other node has a part in it, so that it is over with its answer.
    pub fn is_own(&self) -> bool {
        self.parts.iter().all(|part| matches!(part.copies, Copies::Own { .. }))
    }

    /// What it holds in memory.
    pub fn batches(&self) -> impl Iterator<Item = Arc<Batch>> {
        self.parts.iter().map(|part| part.batch.clone())
    }

    /// Under which view a series was written, last.
    pub fn view_of(&self, id: SeriesId) -> Option<&Arc<View>> {
        let has_it = |part: &&Portion| part.batch.series.iter().any(|series| series.id == id);
        Some(self.parts.iter().find(has_it)?.copies.view())
    }
}

/// Of what became of two parts: what passes comes before what does not, since the whole is to be sent again then.
fn worse(one: Result<(), Error>, other: Result<(), Error>) -> Result<(), Error> {
    match (&one, &other) {
        (Ok(()), _) | (Err(Error::Limit { .. }), Err(_)) => other,
        _ => one,
    }
}

/// The series of a request without those that are unknown.
fn known(batch: &Batch, only: Option<&[u32]>, unknown: &[u32]) -> Vec<u32> {
    let unknown: BTreeSet<u32> = unknown.iter().copied().collect();
    let all = 0..batch.series.len() as u32;
    let wanted: Vec<u32> = only.map_or_else(|| all.collect(), <[u32]>::to_vec);
    wanted.into_iter().filter(|index| !unknown.contains(index)).collect()
}

/// The rows that were let in, of series that are known.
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
