//! The bootstrap state machine, which decides which bytes to request, from which peer, and when.

use super::budget::Budget;
use super::event::{Effect, Event, Filled, Notice, Options, Period, Progress, Report};
use super::fill::{Fill, Key, Phase, Stage, Tally};
use super::given_up::GivenUp;
use super::message::{BlockQuery, BlockRequest, PIECE_BYTES_MAX, Reply};
use super::work::{BootstrapWork, Done, sources};
use crate::Refusal;
use bytes::Bytes;
use cluster_core::jobs::CopyProgress;
use cluster_core::machine::{Level, Machine, Now};
use cluster_core::placement::{NodeId, Phase as MovePhase};
use cluster_core::view::View;
use model::{BLOCK_PAGE, Import, Shard};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Maximum number of shards whose blocks are transferred concurrently.
const FILLS_MAX: usize = 64;
/// Maximum number of a shard's queued blocks that one step tries to start. Blocks whose peers are busy are skipped.
const TRIED_MAX: usize = 16;
/// Consecutive failures after which no running shard transfer uses the peer any more.
const PEER_FAILURES: u32 = 3;
/// Consecutive epoch mismatches after which a peer is dropped. The limit is high because they are usually transient.
const MISFITS_MAX: u32 = 150;
/// Initial and maximum backoff after a failed request to a peer.
const BACK_OFF_MS: (u64, u64) = (250, 8_000);
/// Delay before retrying a peer after an epoch mismatch.
const MISFIT_MS: u64 = 200;
/// Additional time after a request's timeout before the machine itself treats the request as failed.
const GRACE_MS: u64 = 2_000;
/// Maximum number of times that a shard transfer lists the peers' blocks again without having imported one.
const ROUNDS_MAX: u32 = 3;
/// Delay before a shard transfer lists the peers' blocks again.
const ROUND_MS: u64 = 3_000;
/// Delay before a shard transfer starts again after a block has found no room on the disk.
const ROOM_MS: u64 = 30_000;
/// Interval between measurements of the transfer rate.
const RATE_MS: u64 = 1_000;

/// Identifies a shard transfer by its shard and its [`Fill::number`].
type CopyId = (Shard, u64);

/// The data that a pending request asks for.
#[derive(Clone, Debug)]
enum RequestKind {
    /// A page of the block list, in the given listing round.
    List(u32),
    Tail(Key),
    Piece(Key, Range<u64>),
}

struct Question {
    of: CopyId,
    peer: NodeId,
    what: RequestKind,
    until_ms: u64,
}

/// A pending storage operation, with the peer that supplied its data where there is one.
enum Task {
    Survey,
    Begin(Key, NodeId),
    Write(Key, NodeId, Range<u64>),
    Finish(Key),
    Abandon,
    /// The final cleanup of a shard transfer.
    End,
}

struct Work {
    /// `None` for the cleanup at startup, which belongs to no shard transfer.
    of: Option<CopyId>,
    task: Task,
}

/// Request and failure state of one peer, across all shards.
#[derive(Default)]
struct Peer {
    under_way: usize,
    failures: u32,
    misfits: u32,
    not_before_ms: u64,
}

/// A shard that is moving to this node.
struct Coming {
    /// Epoch at which the move began, which identifies the move.
    since: u64,
    /// Bytes received, set once the shard's transfer has ended.
    ended: Option<u64>,
    /// Time before which its transfer asks no peer.
    not_before_ms: u64,
}

/// The bootstrap state machine of one node.
pub struct Bootstrap {
    options: Options,
    budget: Budget,
    view: Option<Arc<View>>,
    coming: BTreeMap<Shard, Coming>,
    given_up: GivenUp,
    fills: BTreeMap<Shard, Fill>,
    peers: BTreeMap<NodeId, Peer>,
    questions: BTreeMap<u64, Question>,
    works: BTreeMap<u64, Work>,
    writes: usize,
    token: u64,
    /// Whether the obsolete partial imports from before the restart have been removed.
    is_swept: bool,
    /// Totals of the shard transfers that have ended.
    ended: Tally,
    filled: u64,
    refused: u64,
    failed: u64,
    measured: (u64, u64),
    bytes_per_s: u64,
}

impl Machine for Bootstrap {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        let now_ms = now.ms;
        match event {
            Event::Tick => self.tick(now_ms, effects),
            Event::View(view) => self.see(now_ms, view, effects),
            Event::Notice(Notice::Fetch(period)) => self.fetch(period, effects),
            Event::Notice(Notice::Latency { latency_us, usual_us }) => {
                self.budget.foreground(now_ms, latency_us, usual_us)
            }
            Event::Answer { token, reply } => self.answered(now_ms, token, reply, effects),
            Event::Failed { token, why } => {
                if let Some(question) = self.take(token) {
                    self.peer_failed(now_ms, question, &why, effects);
                }
            }
            Event::Done { token, done } => {
                if let Some(work) = self.works.remove(&token) {
                    self.done(now_ms, work, done, effects);
                }
            }
        }
        self.go(now_ms, effects);
    }
}

impl Bootstrap {
    /// Creates the state machine at startup. Request tokens start after `tokens_from`, which should differ between runs
    /// so that late responses to an earlier run are ignored.
    pub fn new(options: Options, tokens_from: u64) -> Bootstrap {
        let piece_bytes = options.piece_bytes.clamp(BLOCK_PAGE, PIECE_BYTES_MAX) / BLOCK_PAGE * BLOCK_PAGE;
        Bootstrap {
            options: Options { piece_bytes, ..options },
            budget: Budget::new(bounded(options.bytes_per_s)),
            view: None,
            coming: BTreeMap::new(),
            given_up: GivenUp::default(),
            fills: BTreeMap::new(),
            peers: BTreeMap::new(),
            questions: BTreeMap::new(),
            works: BTreeMap::new(),
            writes: 0,
            token: tokens_from,
            is_swept: false,
            ended: Tally::default(),
            filled: 0,
            refused: 0,
            failed: 0,
            measured: (0, 0),
            bytes_per_s: 0,
        }
    }

    fn tally(&self) -> Tally {
        self.fills.values().fold(self.ended, |sum, fill| Tally {
            bytes_total: sum.bytes_total + fill.tally.bytes_total,
            bytes_done: sum.bytes_done + fill.tally.bytes_done,
            blocks: sum.blocks + fill.tally.blocks,
        })
    }

    pub fn progress(&self) -> Progress {
        let Tally { bytes_total, bytes_done, blocks } = self.tally();
        let left = u128::from(bytes_total.saturating_sub(bytes_done)) * 1000;
        let eta_ms = left.checked_div(u128::from(self.bytes_per_s)).or((left == 0).then_some(0));
        let moves = self.fills.values().filter(|fill| fill.period.is_none());
        Progress {
            waiting: self.waiting().count() as u64,
            running: self.fills.len() as u64,
            filled: self.filled,
            bytes_total,
            bytes_done,
            bytes_preallocated: moves.map(Fill::preallocated_bytes).sum(),
            blocks,
            bytes_per_s: self.bytes_per_s,
            eta_ms: eta_ms.and_then(|ms| u64::try_from(ms).ok()),
            refused: self.refused,
            failed: self.failed,
        }
    }

    /// Returns the progress of each shard that is moving to this node.
    pub fn copies(&self) -> Vec<CopyProgress> {
        let of = |(&shard, coming): (&Shard, &Coming)| {
            if let Some(bytes) = coming.ended {
                return CopyProgress { shard, bytes_done: bytes, bytes_total: Some(bytes) };
            }
            let fill = self.fills.get(&shard).filter(|fill| fill.since == coming.since);
            let tally = fill.map(|fill| fill.tally).unwrap_or_default();
            let is_sized = fill.is_some_and(Fill::is_sized);
            CopyProgress {
                shard,
                bytes_done: tally.bytes_done,
                bytes_total: is_sized.then_some(tally.bytes_total),
            }
        };
        self.coming.iter().map(of).collect()
    }

    /// Returns the shards whose transfer has not started. A cancelled transfer must end before the next one starts.
    fn waiting(&self) -> impl Iterator<Item = Shard> {
        let begun = |shard: &Shard| self.fills.contains_key(shard);
        let waits = self.coming.iter().filter(move |(shard, coming)| coming.ended.is_none() && !begun(shard));
        waits.map(|(shard, _)| *shard)
    }

    fn tick(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        let late = self.questions.iter().filter(|(_, question)| question.until_ms <= now_ms);
        for token in late.map(|(token, _)| *token).collect::<Vec<_>>() {
            if let Some(question) = self.take(token) {
                self.peer_failed(now_ms, question, "it did not answer in time", effects);
            }
        }
        if let Some(view) = &self.view {
            let due = self.given_up.due(now_ms, view, &self.options);
            effects.extend((!due.is_empty()).then_some(Effect::Report(Report::Forget(due))));
        }
        let elapsed = now_ms.saturating_sub(self.measured.0);
        if elapsed >= RATE_MS {
            let done = self.tally().bytes_done;
            let rate = done.saturating_sub(self.measured.1).saturating_mul(1000) / elapsed;
            // Exponential moving average, in which the latest measurement has a weight of 1/4.
            self.bytes_per_s = if self.bytes_per_s == 0 { rate } else { (3 * self.bytes_per_s + rate) / 4 };
            self.measured = (now_ms, done);
        }
    }

    fn see(&mut self, now_ms: u64, view: Arc<View>, effects: &mut Vec<Effect>) {
        self.follow(now_ms, &view);
        self.given_up.see(now_ms, &view);
        if self.view.is_none() {
            // On the first view, remove leftover partial imports, except for shards that are still moving here.
            let all = (0..view.shards()).map(|shard| Shard(shard as u16));
            let shards: Vec<Shard> = all.filter(|shard| !self.coming.contains_key(shard)).collect();
            self.work(None, Task::Abandon, BootstrapWork::Abandon { shards, only: None }, effects);
        }
        let has_deleted = self.view.as_ref().is_some_and(|before| before.deleted < view.deleted);
        // Do not wait for requests to time out if their peer is down or removed.
        let in_vain = self.questions.iter().filter(|(_, question)| !view.is_live(question.peer));
        for token in in_vain.map(|(token, _)| *token).collect::<Vec<_>>() {
            if let Some(question) = self.take(token) {
                self.restore(question);
            }
        }
        for fill in self.fills.values_mut() {
            if has_deleted {
                let why = "series were deleted; listing the blocks of peers again";
                fill.failure.get_or_insert_with(|| why.to_owned());
            }
            let peers = BTreeSet::from_iter(sources(&view, fill.shard));
            fill.live = peers.len();
            for gone in fill.peers.difference(&peers).copied().collect::<Vec<_>>() {
                fill.leave(gone);
            }
        }
        self.view = Some(view);
    }

    /// Updates the set of shards that are moving to this node, and stops the transfers of moves that no longer exist.
    fn follow(&mut self, now_ms: u64, view: &View) {
        let placement = &view.placement;
        let mine = placement.moving().filter(|shard| placement.phase(*shard) == MovePhase::Copying(view.me));
        let moves: BTreeMap<Shard, u64> = mine.map(|shard| (shard, placement.changed(shard))).collect();
        self.coming.retain(|shard, coming| moves.get(shard) == Some(&coming.since));
        let is_needed = |fill: &Fill| match fill.period {
            Some(_) => placement.changed(fill.shard) == fill.since,
            None => moves.get(&fill.shard) == Some(&fill.since),
        };
        for fill in self.fills.values_mut().filter(|fill| !is_needed(fill)) {
            fill.is_stopped = true;
            fill.failure.get_or_insert_with(|| "the copy is no longer needed".to_owned());
        }
        let is_idle = self.fills.is_empty() && self.waiting().next().is_none();
        if is_idle && moves.keys().any(|shard| !self.coming.contains_key(shard)) {
            (self.ended, self.filled, self.measured) = (Tally::default(), 0, (now_ms, 0));
        }
        for (shard, since) in moves {
            self.coming.entry(shard).or_insert(Coming { since, ended: None, not_before_ms: 0 });
        }
    }

    /// Starts the transfer for a missing period, unless the shard has another transfer or is not here.
    fn fetch(&mut self, period: Period, effects: &mut Vec<Effect>) {
        let Period { shard, token, .. } = period;
        let number = self.token();
        let is_free = self.is_swept && !self.fills.contains_key(&shard);
        let Some(view) = self.view.as_ref().filter(|view| is_free && view.is_readable_at(view.me, shard))
        else {
            return effects.push(Effect::Report(Report::Fetched { token, samples: 0 }));
        };
        let mut fill = Fill::new(shard, view.placement.changed(shard), number, &sources(view, shard));
        fill.period = Some(period);
        self.fills.insert(shard, fill);
    }

    fn token(&mut self) -> u64 {
        self.token += 1;
        self.token
    }

    /// Returns the shard transfer identified by `of`, unless it has failed or is ending.
    fn fill(&mut self, of: CopyId) -> Option<&mut Fill> {
        let goes_on =
            |fill: &&mut Fill| fill.number == of.1 && fill.phase != Phase::Ending && fill.failure.is_none();
        self.fills.get_mut(&of.0).filter(goes_on)
    }

    fn work(&mut self, of: Option<CopyId>, task: Task, local: BootstrapWork, effects: &mut Vec<Effect>) {
        let token = self.token();
        self.writes += usize::from(matches!(task, Task::Write(..)));
        self.works.insert(token, Work { of, task });
        effects.push(Effect::Work { token, local });
    }

    fn take(&mut self, token: u64) -> Option<Question> {
        let question = self.questions.remove(&token)?;
        if let Some(peer) = self.peers.get_mut(&question.peer) {
            peer.under_way -= 1;
        }
        Some(question)
    }

    /// Sends a request if the rate limit allows it, and returns whether it did.
    fn ask(
        &mut self,
        now_ms: u64,
        (of, peer): (CopyId, NodeId),
        what: RequestKind,
        ask: BlockQuery,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(view) = &self.view else { return false };
        let len = if let BlockQuery::Piece { len, .. } = ask { len } else { 0 };
        if !self.budget.take(len) {
            return false;
        }
        let request = BlockRequest { epoch: view.epoch(), shard: of.0, ask }.encode();
        let (token, timeout_ms) = (self.token(), self.options.timeout_ms);
        self.peers.entry(peer).or_default().under_way += 1;
        let until_ms = now_ms + u64::from(timeout_ms) + GRACE_MS;
        self.questions.insert(token, Question { of, peer, what, until_ms });
        effects.push(Effect::Ask { token, peer, request, timeout_ms });
        true
    }

    fn has_room(&self) -> bool {
        self.questions.len() + self.writes < self.options.under_way_max
    }

    /// Returns the peer with the fewest pending requests among those that are below their limit and not in backoff.
    fn free(&self, now_ms: u64, peers: &[NodeId]) -> Option<NodeId> {
        let nobody = Peer::default();
        let state = |peer: &NodeId| self.peers.get(peer).unwrap_or(&nobody);
        let may = |peer: &&NodeId| {
            let peer = state(peer);
            peer.under_way < self.options.peer_max && peer.not_before_ms <= now_ms
        };
        peers.iter().filter(may).min_by_key(|peer| state(peer).under_way).copied()
    }

    fn answered(&mut self, now_ms: u64, token: u64, reply: Bytes, effects: &mut Vec<Effect>) {
        let Some(question) = self.take(token) else { return };
        let reply = match Reply::decode(reply) {
            Ok(reply) => reply,
            Err(malformed) => return self.on_invalid_data(question, &malformed.to_string(), effects),
        };
        let (of, peer) = (question.of, question.peer);
        let state = self.peers.entry(peer).or_default();
        match reply {
            Reply::Refused(Refusal::Stale { .. } | Refusal::Behind { .. }) => {
                state.not_before_ms = now_ms + MISFIT_MS;
                state.misfits += 1;
                let gives_up = state.misfits > MISFITS_MAX;
                self.restore(question);
                if gives_up {
                    self.lose(peer);
                }
                return;
            }
            Reply::Refused(Refusal::Failed { why }) => {
                return self.peer_failed(now_ms, question, &why, effects);
            }
            _ => (state.failures, state.misfits) = (0, 0),
        }
        let Some(fill) = self.fill(of) else { return };
        let shard = fill.shard;
        match (question.what.clone(), reply) {
            (_, Reply::Refused(Refusal::NotHeld { .. })) => fill.leave(peer),
            (RequestKind::List(round), Reply::Blocks { .. }) if round != fill.round => {}
            (RequestKind::List(_), Reply::Blocks { blocks, more }) => fill.listed(peer, blocks, more),
            (RequestKind::Tail(key) | RequestKind::Piece(key, _), Reply::Gone | Reply::Damaged) => {
                fill.gave_back(&question.what);
                fill.drop_peer(key.0, peer);
                self.failed += 1;
            }
            (RequestKind::Tail(key), Reply::Piece(piece)) => {
                let Some(copy) = fill.copies.get_mut(&key) else { return };
                if piece.len() as u64 != copy.tail_piece_bytes() {
                    return self.on_invalid_data(question, "a block tail has an unexpected length", effects);
                }
                copy.tail.extend_from_slice(&piece);
                if copy.tail_piece_bytes() > 0 {
                    copy.stage = Stage::Tail;
                    return;
                }
                let tail = std::mem::take(&mut copy.tail).into();
                copy.stage = Stage::Beginning;
                let (block, deleted) = (copy.block, self.view.as_ref().map_or(0, |view| view.deleted));
                let local = BootstrapWork::Begin { shard, block, tail, deleted };
                self.work(Some(of), Task::Begin(key, peer), local, effects);
            }
            (RequestKind::Piece(key, range), Reply::Piece(piece)) => {
                let Some(copy) = fill.copies.get(&key) else { return };
                if piece.len() as u64 != range.end - range.start {
                    return self.on_invalid_data(question, "a block piece has an unexpected length", effects);
                }
                let local = BootstrapWork::Write { shard, id: copy.block.id, at: range.start, piece };
                self.work(Some(of), Task::Write(key, peer, range), local, effects);
            }
            _ => self.on_invalid_data(question, "unexpected response type", effects),
        }
    }

    /// Queues an unanswered request to be sent again.
    fn restore(&mut self, question: Question) {
        let Some(fill) = self.fill(question.of) else { return };
        match &question.what {
            RequestKind::List(round) if *round == fill.round => {
                if let Some(list) = fill.lists.get_mut(&question.peer) {
                    list.is_asked = false;
                }
            }
            what => fill.gave_back(what),
        }
    }

    fn peer_failed(&mut self, now_ms: u64, question: Question, why: &str, effects: &mut Vec<Effect>) {
        self.failed += 1;
        let (peer, shard) = (question.peer, question.of.0);
        let state = self.peers.entry(peer).or_default();
        state.failures += 1;
        let pause = BACK_OFF_MS.0 << state.failures.min(16).saturating_sub(1);
        state.not_before_ms = now_ms + pause.min(BACK_OFF_MS.1);
        let failures = state.failures;
        self.restore(question);
        if failures == PEER_FAILURES {
            let text = format!(
                "cannot fetch blocks from node {peer} for now, including those of shard {}: {why}",
                shard.0
            );
            effects.push(Effect::Log { level: Level::Info, text });
        }
        if failures >= PEER_FAILURES {
            self.lose(peer);
        }
    }

    /// Stops using a peer in all running shard transfers.
    fn lose(&mut self, peer: NodeId) {
        self.fills.values_mut().for_each(|fill| fill.leave(peer));
    }

    /// Handles a response that is malformed or does not match the peer's block list. The peer is no longer used for
    /// that time window, or for the whole shard if the response was a list.
    fn on_invalid_data(&mut self, question: Question, why: &str, effects: &mut Vec<Effect>) {
        let Question { of, peer, what, .. } = question;
        let Some(fill) = self.fill(of) else { return };
        fill.gave_back(&what);
        match what {
            RequestKind::List(_) => fill.leave(peer),
            RequestKind::Tail(key) | RequestKind::Piece(key, _) => fill.drop_peer(key.0, peer),
        }
        self.refused += 1;
        let text = format!("rejected a block that node {peer} sent for shard {}: {why}", of.0.0);
        effects.push(Effect::Log { level: Level::Warn, text });
    }

    fn done(&mut self, now_ms: u64, work: Work, done: Done, effects: &mut Vec<Effect>) {
        self.writes -= usize::from(matches!(work.task, Task::Write(..)));
        let Some(of) = work.of else {
            self.is_swept = true;
            return;
        };
        if let Task::End = work.task {
            return self.filled(of, effects);
        }
        let piece_bytes = self.options.piece_bytes;
        let Some(fill) = self.fill(of) else { return };
        match (work.task, done) {
            (Task::Abandon, _) => {}
            (Task::Survey, Done::Surveyed { ids, digests }) => fill.surveyed(ids, digests),
            (Task::Begin(key, _), Done::Begun(Import::Here)) => fill.finished(key),
            (Task::Begin(key, _), Done::Begun(Import::Missing(missing))) => {
                let Some(copy) = fill.copies.get_mut(&key) else { return };
                let left: u64 = missing.iter().map(|range| range.end - range.start).sum();
                copy.todo = missing.into_iter().flat_map(|range| pieces(range, piece_bytes)).collect();
                copy.stage = Stage::Pieces;
                let here = copy.block.bytes - left;
                fill.came(key, here);
            }
            (Task::Write(key, _, range), Done::Finished) => {
                let Some(copy) = fill.copies.get_mut(&key) else { return };
                copy.under_way -= 1;
                fill.came(key, range.end - range.start);
            }
            (Task::Finish(key), Done::Finished) => fill.finished(key),
            (Task::Begin(key, peer), Done::Refused(why)) => {
                self.on_invalid_data(
                    Question { of, peer, what: RequestKind::Tail(key), until_ms: 0 },
                    &why,
                    effects,
                );
            }
            (Task::Write(key, peer, range), Done::Refused(why)) => {
                self.on_invalid_data(
                    Question { of, peer, what: RequestKind::Piece(key, range), until_ms: 0 },
                    &why,
                    effects,
                );
            }
            (Task::Finish(key), Done::Refused(why)) => {
                // Every page passed its checksum, so all peers with this file have the same bad content.
                let sources = fill.copies.get(&key).map(|copy| copy.sources.clone());
                for peer in sources.unwrap_or_default() {
                    self.on_invalid_data(
                        Question { of, peer, what: RequestKind::Tail(key), until_ms: 0 },
                        &why,
                        effects,
                    );
                }
            }
            (Task::Begin(key, _) | Task::Write(key, ..) | Task::Finish(key), Done::Interrupted) => {
                fill.postpone(key);
            }
            // The block's rows would not fit either, so the move waits for room or for its cancellation.
            (_, Done::NoRoom(why)) if fill.period.is_none() => {
                let text = format!("cannot copy shard {} for now: {why}", fill.shard.0);
                effects.push(Effect::Log { level: Level::Warn, text });
                (fill.is_stopped, fill.failure) = (true, Some(why));
                self.coming.entry(of.0).and_modify(|coming| coming.not_before_ms = now_ms + ROOM_MS);
            }
            (_, Done::NoRoom(why) | Done::Failed(why)) => fill.failure = Some(why),
            (_, done) => fill.failure = Some(format!("BUG: {done:?} does not match the pending operation")),
        }
    }

    fn end(&mut self, fill: &Fill) {
        let Tally { bytes_total, bytes_done, blocks } = &mut self.ended;
        // Bytes that will no longer arrive are left out of the total.
        *bytes_total += fill.tally.bytes_done;
        *bytes_done += fill.tally.bytes_done;
        *blocks += fill.tally.blocks;
    }

    fn filled(&mut self, (shard, number): CopyId, effects: &mut Vec<Effect>) {
        if self.fills.get(&shard).is_none_or(|fill| fill.number != number) {
            return;
        }
        let Some(fill) = self.fills.remove(&shard) else { return };
        self.end(&fill);
        if let Some(Period { token, .. }) = fill.period {
            return effects.push(Effect::Report(Report::Fetched { token, samples: fill.samples }));
        }
        self.filled += u64::from(!fill.is_stopped);
        let Tally { blocks, bytes_done: bytes, .. } = fill.tally;
        if fill.is_stopped {
            return;
        }
        let (since, missed) = (fill.since, fill.missed());
        if let Some(coming) = self.coming.get_mut(&shard).filter(|coming| coming.since == since) {
            coming.ended = Some(bytes);
        }
        effects.push(Effect::Report(Report::Filled(Filled {
            shard,
            since,
            blocks,
            bytes,
            missed,
            failure: fill.failure,
        })));
    }

    /// Starts and advances shard transfers, beginning with the shards that have the fewest live replicas.
    fn go(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        let Some(view) = self.view.clone() else { return };
        self.budget.set(bounded(view.move_bytes_per_second.unwrap_or(self.options.bytes_per_s)));
        self.budget.fill(now_ms);
        if self.is_swept && self.fills.len() < FILLS_MAX {
            let mut waiting: Vec<(usize, Shard)> =
                self.waiting().map(|shard| (sources(&view, shard).len(), shard)).collect();
            waiting.sort_unstable();
            for (_, shard) in waiting.into_iter().take(FILLS_MAX - self.fills.len()) {
                let Some(&Coming { since, not_before_ms, .. }) = self.coming.get(&shard) else { continue };
                let mut fill = Fill::new(shard, since, self.token(), &sources(&view, shard));
                fill.phase = Phase::Listing { not_before_ms };
                self.fills.insert(shard, fill);
            }
        }
        let mut order: Vec<(usize, Shard)> =
            self.fills.values().map(|fill| (fill.live, fill.shard)).collect();
        order.sort_unstable();
        for (_, shard) in order {
            // During `advance`, `self.fills` holds only the transfers of the other shards.
            let Some(mut fill) = self.fills.remove(&shard) else { continue };
            self.advance(now_ms, &view, &mut fill, effects);
            self.fills.insert(shard, fill);
        }
    }

    fn advance(&mut self, now_ms: u64, view: &View, fill: &mut Fill, effects: &mut Vec<Effect>) {
        let shard = fill.shard;
        if fill.failure.is_some() && fill.phase != Phase::Ending {
            return self.wind_up(fill, effects);
        }
        match fill.phase {
            Phase::Listing { not_before_ms } if now_ms < not_before_ms => {}
            Phase::Listing { .. } => {
                self.list(now_ms, fill, effects);
                if !fill.all_listed() {
                    return;
                }
                if fill.lists.is_empty() {
                    if fill.round < fill.fruitful_round + ROUNDS_MAX {
                        fill.round += 1;
                        fill.list_again(&sources(view, shard), now_ms + ROUND_MS);
                    } else {
                        fill.failure = Some("no other copy of the shard answers".to_owned());
                    }
                    return;
                }
                self.work(Some((shard, fill.number)), Task::Survey, fill.divide(), effects);
            }
            Phase::Surveying | Phase::Ending => {}
            Phase::Copying => {
                for id in std::mem::take(&mut fill.dropped) {
                    let local = BootstrapWork::Abandon { shards: vec![shard], only: Some(id) };
                    self.work(Some((shard, fill.number)), Task::Abandon, local, effects);
                }
                self.copy(now_ms, fill, effects);
                if !fill.copies.is_empty() || self.is_busy(fill) {
                    return;
                }
                if fill.missed() > 0 && fill.round < fill.fruitful_round + ROUNDS_MAX {
                    fill.round += 1;
                    fill.list_again(&sources(view, shard), now_ms + ROUND_MS);
                    return;
                }
                self.wind_up(fill, effects);
            }
        }
    }

    /// Whether a storage operation is pending for the shard transfer.
    fn is_busy(&self, fill: &Fill) -> bool {
        self.works.values().any(|work| work.of == Some((fill.shard, fill.number)))
    }

    /// Starts removing a shard transfer's partly imported blocks, unless a storage operation is still pending for it.
    fn wind_up(&mut self, fill: &mut Fill, effects: &mut Vec<Effect>) {
        let of = Some((fill.shard, fill.number));
        if self.is_busy(fill) {
            return;
        }
        fill.phase = Phase::Ending;
        let shards = vec![fill.shard];
        self.work(of, Task::End, BootstrapWork::Abandon { shards, only: None }, effects);
    }

    fn list(&mut self, now_ms: u64, fill: &mut Fill, effects: &mut Vec<Effect>) {
        let (of, round) = ((fill.shard, fill.number), fill.round);
        for (peer, list) in &mut fill.lists {
            let may = !list.is_complete && !list.is_asked && self.has_room();
            if may && self.free(now_ms, &[*peer]).is_some() {
                // A list from the very start makes one of the peers flush.
                let start = fill.period.filter(|period| !period.needs_flush).map(|_| 0);
                let after = list.blocks.last().map(|block| block.id).or(start);
                let ask = BlockQuery::Blocks { after };
                list.is_asked = self.ask(now_ms, (of, *peer), RequestKind::List(round), ask, effects);
            }
        }
    }

    fn copy(&mut self, now_ms: u64, fill: &mut Fill, effects: &mut Vec<Effect>) {
        let mut open: usize =
            self.fills.values().map(|other| other.begun.len()).sum::<usize>() + fill.begun.len();
        for key in fill.begun.iter().copied().collect::<Vec<_>>() {
            self.advance_copy(now_ms, fill, key, effects);
        }
        for key in fill.waiting.iter().copied().take(TRIED_MAX).collect::<Vec<_>>() {
            if open >= self.options.imports_max || !self.has_room() {
                return;
            }
            self.advance_copy(now_ms, fill, key, effects);
            if fill.copies.get(&key).is_some_and(|copy| copy.stage != Stage::Tail) {
                fill.waiting.remove(&key);
                fill.begun.insert(key);
                open += 1;
            }
        }
    }

    fn advance_copy(&mut self, now_ms: u64, fill: &mut Fill, key: Key, effects: &mut Vec<Effect>) {
        let (of, shard) = ((fill.shard, fill.number), fill.shard);
        let Some(copy) = fill.copies.get_mut(&key) else { return };
        let id = copy.block.id;
        match copy.stage {
            Stage::Tail => {
                let source = self.has_room().then(|| self.free(now_ms, &copy.sources)).flatten();
                let Some(peer) = source else { return };
                let ask = BlockQuery::Piece {
                    id,
                    at: copy.block.tail_at() + copy.tail.len() as u64,
                    len: copy.tail_piece_bytes(),
                };
                if self.ask(now_ms, (of, peer), RequestKind::Tail(key), ask, effects) {
                    copy.stage = Stage::TailAsked;
                }
            }
            Stage::Pieces => {
                while self.has_room()
                    && let Some(peer) = self.free(now_ms, &copy.sources)
                    && let Some(range) = copy.todo.pop_front()
                {
                    let ask = BlockQuery::Piece { id, at: range.start, len: range.end - range.start };
                    if !self.ask(now_ms, (of, peer), RequestKind::Piece(key, range.clone()), ask, effects) {
                        copy.todo.push_front(range);
                        break;
                    }
                    copy.under_way += 1;
                }
                if copy.todo.is_empty() && copy.under_way == 0 {
                    copy.stage = Stage::Finishing;
                    self.work(Some(of), Task::Finish(key), BootstrapWork::Finish { shard, id }, effects);
                }
            }
            Stage::TailAsked | Stage::Beginning | Stage::Finishing => {}
        }
    }
}

impl Fill {
    /// Requeues a byte range of a block whose request failed or returned bad data.
    fn gave_back(&mut self, what: &RequestKind) {
        let (RequestKind::Tail(key) | RequestKind::Piece(key, _)) = what else { return };
        let Some(copy) = self.copies.get_mut(key) else { return };
        match what {
            RequestKind::Piece(_, range) => {
                copy.under_way -= 1;
                copy.todo.push_front(range.clone());
            }
            _ => copy.stage = Stage::Tail,
        }
    }
}

/// Converts a rate limit in which 0 means no limit into a plain upper bound.
fn bounded(bytes_per_s: u64) -> u64 {
    if bytes_per_s == 0 { u64::MAX } else { bytes_per_s }
}

/// Splits a byte range into pieces of at most `piece_bytes`.
fn pieces(range: Range<u64>, piece_bytes: u64) -> impl Iterator<Item = Range<u64>> {
    let Range { start, end } = range;
    (start..end).step_by(piece_bytes as usize).map(move |at| at..(at + piece_bytes).min(end))
}
