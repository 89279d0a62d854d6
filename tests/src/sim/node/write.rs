//! The write path's shell: performs what requests want, and now and then lets time go by between two steps.

use super::super::checks;
use super::super::clients::{Answer, Operation};
use super::super::network::Machine;
use super::super::values::Row;
use super::super::world::Out;
use super::calls::For;
use super::control::Waiting;
use super::engine::Then;
use super::{Process, Timer, dice, machine_of};
use crate::random::{Random, mix};
use cluster::placement::{self, NodeId, ReplicaState};
use cluster::quorum::Consistency;
use cluster::rows::Limits;
use cluster::state::Command;
use cluster::transport::frame::BYTES_MAX as FRAME_BYTES_MAX;
use cluster::write::{
    Bounds, Dictionary, Effect, Event, Header, Most, Now, Outgoing, Receiver, Reply, Request, Session, Taken,
    Terms, Try,
};
use model::{Appended, Batch, Error, Sink};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long a write may take.
const TIMEOUT_MS: u32 = 5_000;
/// What is taken that lies ahead of the wall clock.
pub(super) const FUTURE_MS: i64 = 600_000;
/// Of a hundred appends, before how many this node does something else first.
const PAUSES: u64 = 10;

/// Which append of which write.
pub type Place = (u64, usize);

/// One `Sink::append`.
struct Append {
    request: Request,
    batch: Arc<Batch>,
    only: Option<Vec<u32>>,
    /// What the caller was told at once.
    taken: Option<Taken>,
    answer: Option<Result<(), Error>>,
}

/// One request of a client: first all rows as they are, then those of unknown series with labels that were checked.
struct Write {
    operation: Operation,
    rows: Vec<Row>,
    consistency: Option<Consistency>,
    deadline_ms: u64,
    appends: Vec<Append>,
    answered: bool,
}

/// All writes of a process, and the ends of what they share.
pub struct Writes {
    all: BTreeMap<u64, Write>,
    last: u64,
    session: Session,
    dictionary: Arc<Dictionary>,
    receiver: Receiver,
    most: Most,
    lots: Random,
    /// Wait until it is agreed on that there is data.
    noting: Vec<Place>,
}

impl Writes {
    pub fn new(out: &Out<'_>) -> Writes {
        // In some runs hardly anything fits into a frame.
        let is_narrow = mix(out.env.swarm.seed ^ mix(11)).is_multiple_of(4);
        Writes {
            all: BTreeMap::new(),
            last: 0,
            session: Session::new(out.run, dice(out, 3).number() as u32),
            dictionary: Arc::new(Dictionary::new(out.env.swarm.shards)),
            receiver: Receiver::new(Limits::default()),
            most: Most::of_frame(if is_narrow { 512 } else { FRAME_BYTES_MAX }),
            lots: dice(out, 4),
            noting: Vec::new(),
        }
    }

    pub fn session(&self) -> Session {
        self.session
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }
}

impl Process {
    /// A client's rows.
    pub(super) fn write(
        &mut self,
        out: &mut Out<'_>,
        operation: Operation,
        rows: Vec<Row>,
        consistency: Option<Consistency>,
    ) {
        let Some(engine) = &self.engine else { return };
        let batch = Arc::new(out.env.values.batch(engine.replica.key(), &rows, false));
        if let Err(busy) = self.clock.compare(&batch, None) {
            return out.answer(&operation, Answer::Failed(busy.to_string()));
        }
        self.writes.last += 1;
        let number = self.writes.last;
        let deadline_ms = out.now_ms() + u64::from(TIMEOUT_MS);
        let write = Write { operation, rows, consistency, deadline_ms, appends: Vec::new(), answered: false };
        self.writes.all.insert(number, write);
        out.timer(u64::from(TIMEOUT_MS), Timer::Write { number });
        self.begin(out, number, batch, None);
    }

    fn begin(&mut self, out: &mut Out<'_>, number: u64, batch: Arc<Batch>, only: Option<Vec<u32>>) {
        let (Some(view), Some(write)) = (&self.view, self.writes.all.get_mut(&number)) else { return };
        let (oldest, newest) = self.clock.bounds(out.env.swarm.retention_ms, FUTURE_MS);
        let terms = Terms {
            consistency: write.consistency,
            bounds: Bounds { oldest, newest },
            dictionary: self.writes.dictionary.clone(),
            session: self.writes.session,
            most: self.writes.most,
        };
        let now = now(out, view, write);
        let mut effects = Vec::new();
        let request = Request::begin(terms, &batch, only.as_deref(), &now, &mut effects);
        let place = (number, write.appends.len());
        write.appends.push(Append { request, batch, only, taken: None, answer: None });
        self.perform_write(out, place, effects);
    }

    pub(super) fn step_write(&mut self, out: &mut Out<'_>, place: Place, event: Event) {
        let (Some(view), Some(write)) = (&self.view, self.writes.all.get_mut(&place.0)) else { return };
        let now = now(out, view, write);
        let mut effects = Vec::new();
        write.appends[place.1].request.step(&now, event, &mut effects);
        self.perform_write(out, place, effects);
        self.look_at_write(out, place);
    }

    fn perform_write(&mut self, out: &mut Out<'_>, place: Place, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Append(of) if self.writes.lots.number() % 100 < PAUSES => {
                    out.timer(self.writes.lots.number() % 300, Timer::Append { place, of });
                }
                Effect::Append(of) => self.append(out, place, of),
                Effect::Send(of, frame) => self.frame(out, place, of, frame),
                Effect::Note => {
                    self.writes.noting.push(place);
                    if self.writes.noting.len() == 1 {
                        self.propose(out, Command::NoteData, Waiting::FirstWrite);
                    }
                }
                Effect::Answer(outcome) => {
                    if let Some(write) = self.writes.all.get_mut(&place.0) {
                        write.appends[place.1].answer = Some(outcome);
                    }
                }
                Effect::Keep(missed) => self.hints_keep(out, missed),
            }
        }
    }

    /// What is between a decision and the own replica may take a moment, in which anything happens.
    pub(super) fn append(&mut self, out: &mut Out<'_>, place: Place, of: Try) {
        let (Some(write), Some(engine)) = (self.writes.all.get(&place.0), &self.engine) else { return };
        let (taken, durable) = match write.appends[place.1].request.append(of, &*engine.ghosted) {
            Ok(Appended { durable, written, unknown, rejected }) => {
                (Ok(Taken { written, unknown, rejected }), Some(durable))
            }
            Err(error) => (Err(error), None),
        };
        self.step_write(out, place, Event::Appended(of, taken));
        if let Some(durable) = durable {
            self.when_durable(out, durable, Then::Own { place, of });
        }
    }

    /// It is agreed on that there is data, or cannot be.
    pub(super) fn noted(&mut self, out: &mut Out<'_>, result: Result<(), ()>) {
        for place in std::mem::take(&mut self.writes.noting) {
            self.step_write(out, place, Event::Noted(result));
        }
    }

    /// The view is another one.
    pub(super) fn view_changed(&mut self, out: &mut Out<'_>) {
        let awaits = |(number, write): (&u64, &Write)| {
            let all = write.appends.iter().enumerate();
            let awaiting = all.filter(|(_, append)| append.request.awaits_view());
            awaiting.map(|(at, _)| (*number, at)).collect::<Vec<Place>>()
        };
        let places: Vec<Place> = self.writes.all.iter().flat_map(awaits).collect();
        places.into_iter().for_each(|place| self.step_write(out, place, Event::Changed));
    }

    pub(super) fn write_late(&mut self, out: &mut Out<'_>, number: u64) {
        let count = self.writes.all.get(&number).map_or(0, |write| write.appends.len());
        (0..count).for_each(|at| self.step_write(out, (number, at), Event::Late));
    }

    fn frame(&mut self, out: &mut Out<'_>, place: Place, of: Try, frame: Outgoing) {
        let Outgoing { to: node, body, after_ms } = frame;
        let peer = self.view.as_ref().and_then(|view| view.nodes.get(&node));
        match peer.and_then(|peer| machine_of(&peer.address)) {
            Some(machine) => {
                let what = For::Write { place, of, node };
                let way = (machine, Some(node));
                self.call(out, u64::from(after_ms), way, body.to_vec(), u64::from(TIMEOUT_MS), what);
            }
            // Removed for good, and not yet replaced.
            None => {
                let why = "no address".into();
                self.step_write(out, place, Event::Failed { of, node, why, is_busy: false });
            }
        }
    }

    /// A frame from another node.
    pub(super) fn write_arrived(
        &mut self,
        out: &mut Out<'_>,
        machine: Machine,
        from: NodeId,
        call: u64,
        body: &[u8],
    ) {
        let (Some(view), Some(engine)) = (&self.view, &self.engine) else {
            let reply = Reply::Failed { why: "starting".into() }.encode(1);
            return self.reply(out, machine, call, vec![reply]);
        };
        let received = self.writes.receiver.receive(view, &*engine.ghosted, from, body);
        let told = Header::decode(body).map(|(header, _)| header.epoch).ok();
        if matches!(received.reply, Reply::Appended { .. }) && told != Some(view.epoch()) {
            let (me, own) = (out.me, view.epoch());
            out.env.violated(format!("{me} knows epoch {own} and takes rows that were sent under {told:?}"));
        }
        if matches!(received.reply, Reply::Appended { .. }) && view.gone.contains_key(&from) {
            let me = out.me;
            out.env.violated(format!("{me} knows that {from} was removed, and takes rows from it"));
        }
        match received.durable {
            None => self.reply(out, machine, call, vec![received.reply.encode(received.round)]),
            Some(durable) => {
                let then = Then::Answer { machine, call, round: received.round, reply: received.reply };
                self.when_durable(out, durable, then);
            }
        }
    }

    pub(super) fn write_ended(
        &mut self,
        out: &mut Out<'_>,
        (place, of, node): (Place, Try, NodeId),
        end: Result<Arc<[Vec<u8>]>, String>,
    ) {
        let event = match end {
            Ok(chunks) => Event::Reply(of, node, chunks.concat().into()),
            Err(why) => Event::Failed { of, node, why, is_busy: false },
        };
        self.step_write(out, place, event);
    }

    /// Does what the decoder of a client's request does with what comes back.
    fn look_at_write(&mut self, out: &mut Out<'_>, (number, at): Place) {
        let Some(write) = self.writes.all.get_mut(&number) else { return };
        let append = &mut write.appends[at];
        if append.taken.is_none()
            && let Some(taken) = append.request.taken()
        {
            let unknown = taken.unknown.clone();
            append.taken = Some(taken);
            let is_refused = matches!(append.answer, Some(Err(_)));
            if !unknown.is_empty() && !is_refused {
                if at > 0 {
                    out.env.violated("a series with checked labels is unknown to the sink".into());
                }
                // The labels are canonical, as `ingest` makes sure before it says so.
                let mut checked = (*append.batch).clone();
                unknown.iter().for_each(|index| checked.series[*index as usize].checked = true);
                return self.begin(out, number, Arc::new(checked), Some(unknown));
            }
        }
        let failed = write.appends.iter().find_map(|append| append.answer.as_ref()?.as_ref().err());
        if write.answered {
        } else if let Some(error) = failed {
            write.answered = true;
            out.answer(&write.operation, Answer::Failed(error.to_string()));
        } else if write.appends.iter().all(|append| append.answer.is_some()) {
            write.answered = true;
            acknowledge(out, write);
        }
        if write.answered && write.appends.iter().all(|append| append.request.is_over()) {
            self.writes.all.remove(&number);
        }
    }
}

fn now<'a>(out: &Out<'_>, view: &'a Arc<cluster::view::View>, write: &Write) -> Now<'a> {
    let left = write.deadline_ms.saturating_sub(out.now_ms());
    Now { view, left_ms: left as u32, is_crowded: false }
}

/// The client is told that its rows are kept, and it is looked at whether that is true.
fn acknowledge(out: &mut Out<'_>, write: &Write) {
    let now = out.now_ms();
    let values = &out.env.values;
    let mut rejected = Vec::new();
    let mut kept = Vec::new();
    for Append { request, batch, only, taken, .. } in &write.appends {
        let Taken { unknown, rejected: refused, .. } = taken.clone().unwrap_or_default();
        let all = 0..batch.series.len() as u32;
        let wanted = only.clone().unwrap_or_else(|| all.collect());
        for index in wanted.iter().filter(|index| !unknown.contains(index)) {
            let series = &batch.series[*index as usize];
            let Some(view) = request.view_of(series.id) else { continue };
            let Some(number) = write
                .rows
                .iter()
                .map(|row| row.series)
                .find(|number| batch.labels(series) == values.labels(*number).as_bytes())
            else {
                continue;
            };
            for row in write.rows.iter().filter(|row| row.series == number) {
                let is_refused =
                    refused.iter().any(|r| r.series == *index && (r.rows > 1 || r.timestamp == row.t));
                if is_refused { rejected.push(*row) } else { kept.push((*row, series.id, view.clone())) }
            }
        }
    }
    // Only what others may rely on. Clients that are content with one copy have been warned.
    for (row, id, view) in &kept {
        let (env, since_ms) = (&mut *out.env, write.operation.since_ms);
        if env.ledger.may_be_gone(&env.values, row.series, row.t, since_ms) {
            env.ledger.acknowledged(&env.values, *row, since_ms, now);
            continue;
        }
        let namespace = view.namespaces.get("default").copied().unwrap_or_default();
        let consistency = write.consistency.unwrap_or(namespace.write);
        let value = out.env.values.value(*row);
        let replicas = view.placement.replicas(id.shard(view.shards()));
        let has = |replica: &&placement::Replica| {
            // A replica that acknowledged had it, although its disk may be gone by now.
            out.env.ghost(replica.node).is_some_and(|ghost| ghost.has(*id, row.t, &value))
        };
        // Before the move and after it: the product's own idea of the two is not asked.
        let before = |r: &&placement::Replica| {
            !matches!(r.state, ReplicaState::Initializing { .. } | ReplicaState::Arrived)
        };
        let after = |r: &&placement::Replica| r.state != ReplicaState::Leaving;
        let of = |set: &dyn Fn(&&placement::Replica) -> bool| {
            let all: Vec<&placement::Replica> = replicas.iter().filter(|r| set(r)).collect();
            (all.iter().filter(|r| has(r)).count(), all.len())
        };
        let sets = [of(&before), of(&after)];
        let is_enough = |consistency: Consistency| match consistency {
            Consistency::One => sets.iter().any(|(have, _)| *have > 0),
            Consistency::Majority => sets.iter().all(|(have, all)| *have > all / 2),
            Consistency::All => sets.iter().all(|(have, all)| have == all && *all > 0),
        };
        // A replica that knew, when the client asked, that this node was removed cannot have agreed.
        let agrees = |r: &&placement::Replica| {
            let told = out.env.informed.get(&(r.node, view.me));
            told.is_none_or(|since_ms| *since_ms > write.operation.since_ms)
        };
        let could = |set: &dyn Fn(&&placement::Replica) -> bool| {
            let all: Vec<&placement::Replica> = replicas.iter().filter(|r| set(r)).collect();
            all.iter().filter(|r| agrees(r)).count() > all.len() / 2
        };
        if consistency != Consistency::One && !(could(&before) && could(&after)) {
            let me = out.me;
            out.env.violated(format!("{me} was removed, and acknowledges {row:?}, whose replicas know that"));
        }
        let kept = is_enough(Consistency::Majority);
        if !is_enough(consistency) {
            let shard = id.shard(view.shards());
            out.env.violated(format!(
                "acknowledged at {}: {row:?} of {shard:?} is durable on so many of the old and of the new replicas: {sets:?} ({consistency})",
                out.me
            ));
        }
        if kept {
            out.env.ledger.acknowledged(&out.env.values, *row, since_ms, now);
            // Also when the cluster has gone on in the meantime, and a replica that acknowledged belongs to it no more.
            let shard = id.shard(view.shards());
            if let Some(why) = checks::unreadable(out.env, shard, (*id, row.t), &value) {
                out.env.violated(format!(
                    "acknowledged at {} by no majority that counts: {row:?}, {why}",
                    out.me
                ));
            }
        }
    }
    // By the true time clients send nothing too old and nothing of the future.
    if let Some(row) = rejected.first() {
        let (me, shown) = (out.me, out.clock.shown());
        out.env.violated(format!("{me}, whose clock shows {shown}, refuses {row:?} for good"));
    }
    out.answer(&write.operation, Answer::Written { rows: kept.len() });
}
