//! One Raft member, as a state machine that takes events and returns effects.

use super::history::History;
use super::message::{self, Refused};
use super::record::{self, Batch, Durable, Identity, Snapshot};
use cluster_core::loss::Position;
use planted::plant;
use protobuf::Message as _;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType, Message, MessageType,
};
use raft::{Config, GetEntriesContext, RawNode, ReadState, SnapshotStatus, StateRole};
use std::collections::BTreeMap;

const COMMAND_BYTES_MAX: usize = 4 << 20;
/// Maximum total size of uncommitted commands, in bytes.
const UNCOMMITTED_BYTES_MAX: u64 = 32 << 20;
/// Maximum number of pending reads.
const READS_MAX: usize = 4096;
/// Minimum election timeout in round trips. An election takes two, and the new leader's first heartbeat a third.
const ELECTION_ROUND_TRIPS: usize = 3;
/// Maximum factor by which a long round trip extends the election timeout.
const SLOWDOWN_MAX: usize = 6;

/// Minimum election timeout, in ticks. The actual timeout is random, between this value and twice this value.
const ELECTION_TICKS: usize = 10;
/// Interval between the leader's heartbeats, in ticks.
const HEARTBEAT_TICKS: usize = 2;
/// Interval between retries of a read-index request, in ticks.
const READ_RETRY_TICKS: u32 = 4;
/// Timeout for a read, in ticks.
const READ_TIMEOUT_TICKS: u32 = 80;

/// Timeouts and other settings of a member.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Number of entries delivered since the last snapshot that triggers [`Effect::SnapshotWanted`].
    pub snapshot_entries: u64,
    /// Random seed. Must differ on each start of a member, because it also distinguishes this run's read requests from
    /// those of earlier runs.
    pub seed: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options { snapshot_entries: 4096, seed: 0 }
    }
}

/// A membership change. Only one can be in progress at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a learner, which replicates the log but does not vote, or demotes a voter to learner.
    AddLearner {
        /// Member id, which must never have been used by a different member.
        member: u64,
        /// Id of the member's Raft log.
        incarnation: u64,
    },
    /// Promotes a learner to voter.
    Promote { member: u64 },
    /// Removes a member permanently.
    Remove { member: u64 },
}

/// The reason why a proposal, membership change or read failed or has an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Dropped {
    /// This member is not the leader.
    #[error("this node is not the leader; ask {}", leader.map_or("again when there is a leader".into(), |id| format!("member {id}")))]
    NotLeader {
        /// The leader's member id, if known.
        leader: Option<u64>,
    },
    /// Too many requests are pending, or a membership change or leadership transfer is in progress.
    #[error("the control plane is busy; try again")]
    Busy,
    /// Leadership was lost, so the command may or may not commit. Retry it with the same idempotency token.
    #[error("leadership was lost before the command committed; retry with the same token")]
    Unknown,
    /// The command is empty or too long.
    #[error("a command must have 1 to {max} bytes, but has {got}")]
    Size { max: usize, got: usize },
    /// The membership change is not valid in the current configuration.
    #[error("{0}")]
    Change(&'static str),
    /// No leader confirmed the read in time.
    #[error("no leader confirmed the read in time; try again")]
    TimedOut,
}

/// The members of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Sorted ids of the voting members.
    pub voters: Vec<u64>,
    /// Sorted ids of the non-voting members.
    pub learners: Vec<u64>,
}

impl Membership {
    fn of(node: &RawNode<History>) -> Membership {
        let ConfState { mut voters, mut learners, .. } = node.raft.prs().conf().to_conf_state();
        voters.sort_unstable();
        learners.sort_unstable();
        Membership { voters, learners }
    }
}

/// An action that the member's owner must perform. Effects must be performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Write the batch to the log, then call [`Member::persisted`].
    Persist(Batch),
    /// Send a message. Delivery need not be reliable.
    Send {
        /// The recipient's member id.
        to: u64,
        /// Input for the recipient's [`Member::receive`].
        bytes: Vec<u8>,
    },
    /// Apply a committed command to the state machine.
    Commit {
        /// Log index. Indexes of consecutive commands may have gaps.
        index: u64,
        command: Vec<u8>,
        /// The proposal's token, if this member proposed the command in the current term.
        token: Option<u64>,
    },
    /// Replace the state machine with a snapshot.
    Restore {
        /// Last log index included in the snapshot.
        index: u64,
        /// The bytes that some member passed to [`Member::snapshot`].
        state: Vec<u8>,
    },
    /// A read may proceed: the state machine now contains everything committed before the read was requested.
    Read { token: u64 },
    /// A proposal, membership change or read failed.
    Dropped { token: u64, why: Dropped },
    /// The membership has changed or was restored from a snapshot.
    Changed {
        /// The change's token, if this member proposed it in the current term.
        token: Option<u64>,
        /// The new membership.
        membership: Membership,
    },
    /// The leader or the term has changed.
    Leader {
        term: u64,
        /// The leader's member id, if known. May be this member.
        leader: Option<u64>,
    },
    /// The owner should call [`Member::snapshot`], because the log is long or a follower needs a snapshot.
    SnapshotWanted {
        /// Last delivered log index.
        index: u64,
    },
}

/// A batch that must be durable before the member continues, with the work that is deferred until then.
#[derive(Default)]
struct Waiting {
    sequence: u64,
    /// Number of the Raft library's corresponding `Ready`.
    number: u64,
    messages: Vec<Message>,
    restore: Option<Snapshot>,
    committed: Vec<Entry>,
    /// Whether the batch changes nothing but the commit index.
    is_commit_only: bool,
}

struct Read {
    token: u64,
    /// Prefix of the context that identifies this read's read-index requests. The attempt number follows it.
    context: [u8; 24],
    age: u32,
    /// The read index, once known. The read completes when this index has been delivered.
    index: Option<u64>,
}

/// One member of the Raft group.
pub struct Member {
    identity: Identity,
    options: Options,
    node: RawNode<History>,
    /// Cache of the library's configuration, which is slow to read.
    membership: Membership,
    rng: disk::Rng,
    ticks: usize,
    /// Factor by which the Raft library's clock is slowed down, to lengthen the election timeout.
    slowdown: usize,
    sequence: u64,
    waiting: Option<Waiting>,
    delivered: u64,
    /// Value of `delivered` at the last [`Effect::SnapshotWanted`].
    wanted: u64,
    incarnations: BTreeMap<u64, u64>,
    /// Pending proposals: log index to (term, token).
    proposals: BTreeMap<u64, (u64, u64)>,
    reads: Vec<Read>,
    read_count: u64,
    /// For each peer that is installing a snapshot, the number of ticks waited so far.
    installing: BTreeMap<u64, usize>,
    leader: (u64, u64),
    effects: Vec<Effect>,
}

impl Member {
    /// Creates the first and only member of a new cluster, with `state` as the initial state machine.
    pub fn create(identity: Identity, state: Vec<u8>, options: Options) -> (Member, Vec<Effect>) {
        // Start from a snapshot instead of an empty log, so that later members must receive the initial state first.
        let members = ConfState { voters: vec![identity.member], ..ConfState::default() };
        let incarnations = BTreeMap::from([(identity.member, identity.incarnation)]);
        let snapshot = Snapshot { index: 1, term: 1, members, incarnations, state };
        Member::begin(identity, snapshot, options)
    }

    /// Creates a member with an empty log for an existing cluster. It sends nothing until a leader contacts it.
    pub fn join(identity: Identity, options: Options) -> (Member, Vec<Effect>) {
        Member::begin(identity, Snapshot::default(), options)
    }

    fn begin(identity: Identity, snapshot: Snapshot, options: Options) -> (Member, Vec<Effect>) {
        assert!(identity.member != 0 && identity.incarnation != 0, "BUG: an identity of zeros");
        let mut durable = Durable { identity: Some(identity), ..Durable::default() };
        durable.install(snapshot);
        durable.finish().expect("BUG: a snapshot contradicts itself");
        let records = whole(&identity, &durable);
        let mut member = Member::new(identity, durable, options);
        member.persist(records, true, true);
        member.waiting = Some(Waiting { sequence: 1, ..Waiting::default() });
        let effects = member.finish();
        (member, effects)
    }

    /// Restores a member from its log. Returns `None` if the log is empty or holds only an identity. In that case
    /// creating or joining was interrupted before it had any effect, and must be repeated.
    pub fn open(durable: Durable, options: Options) -> Option<(Member, Vec<Effect>)> {
        let identity = durable.identity?;
        if durable.last_index() == 0 && durable.hard_state.term == 0 {
            return None;
        }
        let mut member = Member::new(identity, durable, options);
        let effects = member.finish();
        Some((member, effects))
    }

    fn new(identity: Identity, durable: Durable, options: Options) -> Member {
        let config = Config {
            id: identity.member,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            // Delivery starts at the snapshot, which never exceeds the commit index.
            applied: durable.snapshot.index,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 64,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            ..Config::default()
        };
        let snapshot = durable.snapshot.clone();
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, History::new(durable), &logger)
            .expect("BUG: a replayed log contradicts itself");
        let mut member = Member {
            identity,
            options,
            membership: Membership::of(&node),
            node,
            rng: disk::Rng(options.seed ^ identity.incarnation),
            ticks: 0,
            slowdown: 1,
            sequence: 0,
            waiting: None,
            delivered: 0,
            wanted: 0,
            incarnations: BTreeMap::new(),
            proposals: BTreeMap::new(),
            reads: Vec::new(),
            read_count: 0,
            installing: BTreeMap::new(),
            leader: (0, 0),
            effects: Vec::new(),
        };
        if snapshot.index > 0 {
            member.restore(snapshot);
        }
        member
    }

    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns whether this member believes that it is the leader.
    pub fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Returns the current term and its leader, if known.
    pub fn leader(&self) -> (u64, Option<u64>) {
        (self.node.raft.term, Some(self.node.raft.leader_id).filter(|id| *id != 0))
    }

    /// Returns the last log index delivered to the state machine.
    pub fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Returns whether this member is the leader and has delivered its whole log. If so, its next proposal is either
    /// applied directly to the current state or dropped.
    pub fn is_settled(&self) -> bool {
        self.leads() && self.delivered == self.node.raft.raft_log.last_index()
    }

    /// Returns the commands in the log that have not been delivered yet, with their indexes. The member must have a
    /// [`Member::position`], as a leader always has.
    pub fn undelivered(&self) -> Vec<(u64, Vec<u8>)> {
        let entries =
            self.node.raft.raft_log.entries(self.delivered + 1, None, GetEntriesContext::empty(false));
        let entries = entries.expect("BUG: an undelivered entry is not in the log");
        record::commands(&entries).map(|(index, command)| (index, command.to_vec())).collect()
    }

    /// Returns the member's progress, or `None` while it installs a snapshot.
    pub fn position(&self) -> Option<Position> {
        let (raft, delivered) = (&self.node.raft, self.delivered);
        let (last_term, last_index) = (raft.raft_log.last_term(), raft.raft_log.last_index());
        let position = Position { term: raft.term, last_term, last_index, delivered };
        (delivered + 1 >= raft.raft_log.first_index()).then_some(position)
    }

    /// Replaces the log with a snapshot of `state` in which this member is the only voter, and the other `members` (ids
    /// with their incarnations) are learners. They get the snapshot once this member leads.
    ///
    /// This overrides consensus. The caller must ensure that the old voters have no majority, and that `index` and
    /// `term` exceed those of all `members`.
    ///
    /// # Errors
    /// Fails, without changing anything, if the snapshot does not lie ahead of this member or does not include it.
    pub fn recover(
        &mut self,
        (index, term): (u64, u64),
        members: BTreeMap<u64, u64>,
        state: Vec<u8>,
    ) -> Result<Vec<Effect>, &'static str> {
        let (own, raft) = (self.identity.member, &self.node.raft);
        let learners = members.keys().copied().filter(|member| *member != own).collect();
        let conf = ConfState { voters: vec![own], learners, ..ConfState::default() };
        let is_included = members.get(&own) == Some(&self.identity.incarnation);
        let snapshot = Snapshot { index, term, members: conf, incarnations: members, state };
        if !is_included || !snapshot.is_possible() || index <= raft.raft_log.last_index() || term <= raft.term
        {
            return Err("the recovered state does not fit this node's Raft log");
        }
        // Take the same path as a leader's snapshot. The reply is addressed to no member, and is dropped.
        let mut message = Message { to: own, term, ..Message::default() };
        message.set_msg_type(MessageType::MsgSnapshot);
        message.set_snapshot(snapshot.to_message());
        self.node.step(message).map_err(|_| "the Raft library rejects the recovered state")?;
        self.membership = Membership::of(&self.node);
        Ok(self.finish())
    }

    /// Adapts the election timeout to the round trip between the voters, given in ticks.
    pub fn set_round_trip(&mut self, ticks: usize) {
        let slowdown = (ELECTION_ROUND_TRIPS * ticks).div_ceil(ELECTION_TICKS);
        plant!(FixedElectionTimeout, let slowdown = 1);
        self.slowdown = slowdown.clamp(1, SLOWDOWN_MAX);
    }

    /// Returns the membership as of the last delivered entry.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns whether a member is known to have all committed entries. Always false on a follower.
    pub fn is_caught_up(&self, member: u64) -> bool {
        let raft = &self.node.raft;
        self.leads() && raft.prs().get(member).is_some_and(|peer| peer.matched >= raft.raft_log.committed)
    }

    /// Advances the logical clock by one tick.
    pub fn tick(&mut self) -> Vec<Effect> {
        if self.node.raft.election_elapsed == 0 {
            // Override the library's random timeout, which is not reproducible.
            let timeout = ELECTION_TICKS + self.rng.next_u64() as usize % ELECTION_TICKS;
            self.node.raft.set_randomized_election_timeout(timeout);
        }
        self.ticks += 1;
        if self.ticks.is_multiple_of(self.slowdown) {
            // Start no election while a sync is pending: the library assumes that a candidate's log is durable.
            if self.is_log_durable() || self.leads() {
                self.node.tick();
            }
            self.unstick();
        }
        // Send heartbeats at the normal rate even if the Raft clock is slowed: a follower may time out sooner.
        if self.slowdown > 1 && self.ticks.is_multiple_of(HEARTBEAT_TICKS) {
            self.node.ping();
        }
        let mut again = Vec::new();
        let mut failed = Vec::new();
        for (place, read) in self.reads.iter_mut().enumerate() {
            read.age += 1;
            if read.age >= READ_TIMEOUT_TICKS {
                failed.push(read.token);
            } else if read.index.is_none() && read.age.is_multiple_of(READ_RETRY_TICKS) {
                again.push(place);
            }
        }
        again.into_iter().for_each(|place| self.ask(place));
        self.reads.retain(|read| read.age < READ_TIMEOUT_TICKS);
        failed.into_iter().for_each(|token| self.drop_one(token, Dropped::TimedOut));
        self.finish()
    }

    /// Handles a message from member `from`.
    ///
    /// # Errors
    /// Fails, without changing anything, if the message is malformed, misaddressed or inconsistent with the log.
    pub fn receive(&mut self, from: u64, bytes: &[u8]) -> Result<Vec<Effect>, Refused> {
        let message = message::open(&self.identity, &self.incarnations, &self.node, from, bytes)?;
        // As in `tick`, start no election while a sync is pending.
        let campaign_now = message.get_msg_type() == MessageType::MsgTimeoutNow;
        let is_snapshot = message.get_msg_type() == MessageType::MsgSnapshot;
        if self.is_log_durable() || !campaign_now {
            // The library rejects only stale messages and those from removed members.
            let _ = self.node.step(message);
        }
        if is_snapshot {
            self.membership = Membership::of(&self.node);
        }
        Ok(self.finish())
    }

    /// Reports that a message to `member` could not be delivered.
    pub fn unreachable(&mut self, member: u64) -> Vec<Effect> {
        self.node.report_unreachable(member);
        self.finish()
    }

    /// Proposes a command. Completes with an [`Effect::Commit`] or [`Effect::Dropped`] that has the token.
    pub fn propose(&mut self, command: Vec<u8>, token: u64) -> Vec<Effect> {
        let got = command.len();
        if got == 0 || got > COMMAND_BYTES_MAX {
            self.drop_one(token, Dropped::Size { max: COMMAND_BYTES_MAX, got });
        } else if self.may_propose(token) {
            let result = self.node.propose(Vec::new(), command);
            self.proposed(token, result);
        }
        self.finish()
    }

    /// Proposes a membership change. Completes with an [`Effect::Changed`] or [`Effect::Dropped`] that has the token.
    pub fn change(&mut self, change: Change, token: u64) -> Vec<Effect> {
        if self.may_propose(token) {
            if self.node.raft.has_pending_conf() {
                self.drop_one(token, Dropped::Busy);
            } else if let Err(why) = self.check(change) {
                self.drop_one(token, Dropped::Change(why));
            } else {
                let (member, kind, context) = match change {
                    Change::AddLearner { member, incarnation } => {
                        (member, ConfChangeType::AddLearnerNode, incarnation.to_le_bytes().to_vec())
                    }
                    Change::Promote { member } => (member, ConfChangeType::AddNode, Vec::new()),
                    Change::Remove { member } => (member, ConfChangeType::RemoveNode, Vec::new()),
                };
                let mut single = ConfChangeSingle { node_id: member, ..ConfChangeSingle::default() };
                single.set_change_type(kind);
                let changes = ConfChangeV2 { changes: vec![single].into(), ..ConfChangeV2::default() };
                let result = self.node.propose_conf_change(context, changes);
                self.proposed(token, result);
            }
        }
        self.finish()
    }

    fn check(&self, change: Change) -> Result<(), &'static str> {
        let Membership { voters, learners } = self.membership();
        let own = self.identity.member;
        match change {
            Change::AddLearner { member, incarnation } => match self.incarnations.get(&member) {
                _ if member == 0 || incarnation == 0 => Err("a member's id and incarnation must not be zero"),
                _ if member == own => Err("the leader cannot give up its vote; hand over leadership first"),
                Some(known) if *known != incarnation => Err(
                    "this member id belongs to another Raft log; a node that lost its log must join under a new id",
                ),
                _ => Ok(()),
            },
            Change::Promote { member } if !learners.contains(&member) => {
                Err("only a learner can be promoted; add it as one first")
            }
            Change::Promote { member } if !self.is_caught_up(member) => {
                Err("the learner is still behind; promote it when it has caught up")
            }
            Change::Remove { member } if member == own => {
                Err("the leader cannot remove itself; hand over leadership first")
            }
            Change::Remove { member } if !voters.contains(&member) && !learners.contains(&member) => {
                Err("there is no such member")
            }
            _ => Ok(()),
        }
    }

    /// Campaigns without waiting for the election timeout if this member is the only voter and no sync is pending.
    pub fn lead_alone(&mut self) -> Vec<Effect> {
        let raft = &self.node.raft;
        let alone = self.membership.voters == [self.identity.member];
        if alone && raft.state == StateRole::Follower && self.waiting.is_none() {
            // Fails only for a member that is not allowed to campaign.
            let _ = self.node.campaign();
        }
        self.finish()
    }

    /// Starts a leadership transfer. Does nothing unless this member is the leader and `to` is a voter.
    pub fn hand_over(&mut self, to: u64) -> Vec<Effect> {
        if self.leads() && self.membership().voters.contains(&to) {
            self.node.transfer_leader(to);
        }
        self.finish()
    }

    /// Requests a linearizable read. Completes with an [`Effect::Read`] or [`Effect::Dropped`] that has the token.
    pub fn read(&mut self, token: u64) -> Vec<Effect> {
        if self.reads.len() >= READS_MAX {
            self.drop_one(token, Dropped::Busy);
        } else {
            self.read_count += 1;
            // The seed makes the context unique across restarts.
            let parts = [self.identity.member, self.options.seed, self.read_count].map(u64::to_le_bytes);
            let context = std::array::from_fn(|at| parts[at / 8][at % 8]);
            self.reads.push(Read { token, context, age: 0, index: None });
            self.ask(self.reads.len() - 1);
        }
        self.finish()
    }

    /// Reports that all batches up to and including `sequence` are durable.
    pub fn persisted(&mut self, sequence: u64) -> Vec<Effect> {
        if let Some(waiting) = self.waiting.take_if(|waiting| waiting.sequence <= sequence) {
            self.node.on_persist_ready(waiting.number);
            if let Some(snapshot) = waiting.restore {
                let index = snapshot.index;
                self.restore(snapshot);
                self.node.advance_apply_to(index);
            }
            self.send(waiting.messages);
            // A snapshot that has arrived meanwhile covers these entries, and has already replaced the membership.
            if self.node.snap().is_none() {
                self.deliver(waiting.committed);
            }
        }
        self.finish()
    }

    /// Compacts the log, given the state machine as of `index`. Does nothing if later entries have been delivered.
    pub fn snapshot(&mut self, index: u64, state: Vec<u8>) -> Vec<Effect> {
        let history = self.node.store();
        if index == self.delivered && index > history.durable.snapshot.index {
            let term = history.term_at(index).expect("BUG: a delivered entry is not in the log");
            let members = self.node.raft.prs().conf().to_conf_state();
            let snapshot = Snapshot { index, term, members, incarnations: self.incarnations.clone(), state };
            self.node.mut_store().install(snapshot);
            let records = whole(&self.identity, &self.node.store().durable);
            self.persist(records, false, true);
        }
        self.finish()
    }

    fn is_log_durable(&self) -> bool {
        self.waiting.as_ref().is_none_or(|waiting| waiting.is_commit_only)
    }

    fn may_propose(&mut self, token: u64) -> bool {
        let leads = self.leads();
        if !leads {
            let (_, leader) = self.leader();
            self.drop_one(token, Dropped::NotLeader { leader });
        }
        leads
    }

    fn proposed(&mut self, token: u64, result: raft::Result<()>) {
        match result {
            Ok(()) => {
                let raft = &self.node.raft;
                self.proposals.insert(raft.raft_log.last_index(), (raft.term, token));
            }
            Err(_) => self.drop_one(token, Dropped::Busy),
        }
    }

    fn drop_one(&mut self, token: u64, why: Dropped) {
        self.effects.push(Effect::Dropped { token, why });
    }

    /// Sends a read-index request for `reads[place]`. The reply to any attempt completes the read. Each attempt has its
    /// own context, so that the leader cannot count a late acknowledgement towards a later attempt.
    fn ask(&mut self, place: usize) {
        plant!(ForgetEarlierAttempts, self.reads[place].context[23] = self.reads[place].age as u8);
        let read = &self.reads[place];
        self.node.read_index([&read.context[..], &read.age.to_le_bytes()].concat());
    }

    /// Marks a snapshot transfer as failed after one election timeout without a response. Otherwise the leader would
    /// never resume replication to that peer.
    fn unstick(&mut self) {
        let raft = &self.node.raft;
        let mut installing = BTreeMap::new();
        if self.leads() {
            for (id, peer) in raft.prs().iter() {
                if peer.state == raft::ProgressState::Snapshot {
                    installing.insert(*id, self.installing.get(id).unwrap_or(&0) + 1);
                }
            }
        }
        for (id, ticks) in &installing {
            if *ticks % ELECTION_TICKS == 0 {
                self.node.report_snapshot(*id, SnapshotStatus::Failure);
            }
        }
        self.installing = installing;
    }

    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            let bytes = message::seal(&self.identity, &self.incarnations, &message);
            self.effects.push(Effect::Send { to: message.to, bytes });
        }
    }

    fn persist(&mut self, records: Vec<Vec<u8>>, sync: bool, whole: bool) {
        self.sequence += 1;
        self.effects.push(Effect::Persist(Batch { sequence: self.sequence, records, sync, whole }));
    }

    fn restore(&mut self, snapshot: Snapshot) {
        self.delivered = snapshot.index;
        self.incarnations = snapshot.incarnations;
        self.effects.push(Effect::Restore { index: snapshot.index, state: snapshot.state });
        self.effects.push(Effect::Changed { token: None, membership: self.membership.clone() });
        // The outcome of proposals at indexes covered by the snapshot is unknown.
        let later = self.proposals.split_off(&(self.delivered + 1));
        let covered = std::mem::replace(&mut self.proposals, later);
        covered.into_values().for_each(|(_, token)| self.drop_one(token, Dropped::Unknown));
    }

    /// Processes the library's `Ready`s until one needs a sync, and returns the accumulated effects.
    fn finish(&mut self) -> Vec<Effect> {
        self.note_leader();
        while self.waiting.is_none() && self.node.has_ready() {
            self.step();
        }
        self.note_leader();
        let (delivered, history) = (self.delivered, self.node.store());
        let length = delivered - history.durable.snapshot.index.min(delivered);
        let asked = history.snapshot_wanted.take();
        if (asked && length > 0) || length >= self.options.snapshot_entries && delivered > self.wanted {
            self.wanted = delivered;
            self.effects.push(Effect::SnapshotWanted { index: delivered });
        }
        std::mem::take(&mut self.effects)
    }

    fn step(&mut self) {
        let mut ready = self.node.ready();
        let mut sync = ready.must_sync();
        let mut records: Vec<Vec<u8>> = ready.entries().iter().map(record::entry).collect();
        let history = self.node.mut_store();
        let (mut voted, mut committed_more) = (false, false);
        if let Some(state) = ready.hs() {
            let known = &history.durable.hard_state;
            voted = state.term != known.term || state.vote != known.vote;
            // Entries are delivered only once their commit index is durable. A member that restarts alone must recover
            // all that it has acted on, because the others may be lost for good.
            committed_more = state.commit > known.commit;
            history.durable.hard_state = state.clone();
            // The hard state must follow the entries that its commit index may cover.
            records.push(record::hard_state(state));
        }
        let restore = (!ready.snapshot().is_empty()).then(|| {
            Snapshot::from_message(ready.snapshot()).expect("BUG: a snapshot was received unchecked")
        });
        if let Some(snapshot) = &restore {
            history.install(snapshot.clone());
        }
        history.append(ready.entries());
        if restore.is_some() {
            records = whole(&self.identity, &history.durable);
        }
        let mut messages = ready.take_messages();
        let mut held = ready.take_persisted_messages();
        if voted {
            // A sole voter becomes leader immediately, so its messages may carry a term that is not yet durable.
            held.append(&mut messages);
            sync = true;
        }
        let number = ready.number();
        let committed = ready.take_committed_entries();
        let read_states = ready.take_read_states();
        self.node.advance_append_async(ready);
        self.send(messages);
        if !records.is_empty() {
            self.persist(records, sync || committed_more, restore.is_some());
        }
        if sync || committed_more {
            let sequence = self.sequence;
            self.waiting =
                Some(Waiting { sequence, number, messages: held, restore, committed, is_commit_only: !sync });
        } else {
            self.node.on_persist_ready(number);
            self.send(held);
            self.deliver(committed);
        }
        self.answer(read_states);
    }

    fn deliver(&mut self, committed: Vec<Entry>) {
        for entry in committed {
            let index = entry.index;
            self.delivered = index;
            let token = match self.proposals.remove(&index) {
                Some((term, token)) if term == entry.term => Some(token),
                Some((_, token)) => {
                    self.drop_one(token, Dropped::Unknown);
                    None
                }
                None => None,
            };
            match entry.get_entry_type() {
                EntryType::EntryNormal if entry.data.is_empty() => {
                    // A new leader's no-op entry, or a membership change discarded because another was pending.
                    if let Some(token) = token {
                        self.drop_one(token, Dropped::Busy);
                    }
                }
                EntryType::EntryNormal => {
                    self.effects.push(Effect::Commit { index, command: entry.data.to_vec(), token });
                }
                _ => self.apply_change(&entry, token),
            }
            self.node.advance_apply_to(index);
        }
        let delivered = self.delivered;
        let done = self.reads.extract_if(.., |read| read.index.is_some_and(|index| index <= delivered));
        self.effects.extend(done.map(|read| Effect::Read { token: read.token }));
    }

    fn apply_change(&mut self, entry: &Entry, token: Option<u64>) {
        let mut changes = ConfChangeV2::default();
        // An invalid change fails identically on every member, so it is safe to ignore.
        if changes.merge_from_bytes(&entry.data).is_ok() && self.node.apply_conf_change(&changes).is_ok() {
            for change in changes.get_changes() {
                match change.get_change_type() {
                    ConfChangeType::RemoveNode => drop(self.incarnations.remove(&change.node_id)),
                    ConfChangeType::AddLearnerNode => {
                        if let Ok(incarnation) = entry.context.as_ref().try_into() {
                            self.incarnations.insert(change.node_id, u64::from_le_bytes(incarnation));
                        }
                    }
                    ConfChangeType::AddNode => {}
                }
            }
        }
        self.membership = Membership::of(&self.node);
        if self.leads() && !self.membership.voters.contains(&self.identity.member) {
            // An earlier leader proposed this member's removal or demotion. The library would not step down by itself.
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, 0);
        }
        self.effects.push(Effect::Changed { token, membership: self.membership.clone() });
    }

    fn answer(&mut self, states: Vec<ReadState>) {
        for state in states {
            if let Some(place) =
                self.reads.iter().position(|read| state.request_ctx.starts_with(&read.context))
            {
                if state.index <= self.delivered {
                    let read = self.reads.remove(place);
                    self.effects.push(Effect::Read { token: read.token });
                } else {
                    self.reads[place].index.get_or_insert(state.index);
                }
            }
        }
    }

    fn note_leader(&mut self) {
        let (term, leader) = self.leader();
        let now = (term, leader.unwrap_or(0));
        if now != self.leader {
            self.leader = now;
            if !self.leads() {
                let lost = std::mem::take(&mut self.proposals);
                lost.into_values().for_each(|(_, token)| self.drop_one(token, Dropped::Unknown));
            }
            self.effects.push(Effect::Leader { term, leader });
        }
    }
}

/// Returns records that contain the member's complete state. The snapshot precedes the entries, so that if the write is
/// cut short, replay still keeps the later entries from earlier segments.
pub(super) fn whole(identity: &Identity, durable: &Durable) -> Vec<Vec<u8>> {
    let mut records = vec![record::identity(identity)];
    if durable.snapshot.index > 0 {
        records.push(record::snapshot(&durable.snapshot));
    }
    records.extend(durable.entries.iter().map(record::entry));
    records.push(record::hard_state(&durable.hard_state));
    records
}
