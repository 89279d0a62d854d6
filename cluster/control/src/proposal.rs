//! Submits proposals to the leader, retries them, and tracks the calls between controllers.

use super::controller::Controller;
use super::event::*;
use super::message::{Answer, Call};
use crate::event::{CALL_TIMEOUT_MS, PROPOSE_TIMEOUT_MS};
use crate::raft::{Dropped, Member};
use cluster_core::placement::NodeId;
use cluster_core::quorum::Consistency;
use cluster_core::state::{Command, CommandRequest, Fault, Outcome, Refusal};
use cluster_core::view::Health;
use planted::plant;
use std::collections::BTreeMap;

/// Delay before repeating a join that was accepted but not followed by a snapshot, or was temporarily rejected.
const JOIN_AGAIN_MS: u64 = 5_000;
/// Delay before following a redirect to the leader.
const HINT_MS: u64 = 50;

/// The origin of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// An [`Event::Local`], with its token.
    Local(u64),
    /// The registration of this process's start.
    Register,
    /// This node's request to join.
    Join,
    /// The autopilot, which makes the leader's automatic changes.
    Own,
}

/// A pending proposal from this node.
struct Proposal {
    request: CommandRequest,
    owner: Owner,
    /// Time at which the proposal fails, or `None` to retry indefinitely.
    deadline_ms: Option<u64>,
    /// Earliest time of the next attempt.
    next_ms: u64,
    way: Route,
    /// The leader, as reported by a peer. The next attempt goes there.
    hint: Option<Target>,
    tries: usize,
    /// The command's log index and result. A success is reported once this node has applied that index, or at the
    /// deadline.
    answer: Option<(u64, Result<Outcome, Refusal>)>,
    why: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Route {
    Idle,
    Raft,
    Call,
}

impl Proposal {
    /// Returns whether the proposal is waiting for its next attempt.
    fn idle(&self) -> bool {
        self.way == Route::Idle && self.answer.is_none()
    }
}

/// The purpose of a pending call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Proposal(u64),
    Heartbeat,
    /// Checks whether a peer responds.
    Greeting(NodeId),
    /// Checks that a `--join` address does not belong to another cluster.
    Probe(String),
    /// Looks for a cluster at a `--join` address.
    Search(String),
    /// Asks a peer for a newer state.
    Poll,
    /// Asks which node is at the address that the process with this boot id claims from another member.
    Identify(u128),
}

/// An operation that is pending in the Raft member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waiting {
    Proposal(u64),
    Request {
        id: u64,
        joins: bool,
    },
    Read {
        token: u64,
    },
    Change,
    /// A command whose result is not needed.
    Unheeded,
}

/// The controller's unfinished operations. Their keys come from one counter.
#[derive(Default)]
pub(super) struct Pending {
    proposals: BTreeMap<u64, Proposal>,
    waiting: BTreeMap<u64, Waiting>,
    /// The purpose of each call, and the time at which it was sent.
    calls: BTreeMap<u64, (Purpose, u64)>,
    count: u64,
}

impl Pending {
    /// Registers an operation of the Raft member, and returns its token.
    pub fn begin(&mut self, waiting: Waiting) -> u64 {
        self.count += 1;
        self.waiting.insert(self.count, waiting);
        self.count
    }

    pub fn end(&mut self, token: u64) -> Option<Waiting> {
        self.waiting.remove(&token)
    }

    pub fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    pub fn is_changing_voters(&self) -> bool {
        self.waiting.values().any(|waiting| *waiting == Waiting::Change)
    }

    /// Returns the origin and the command of each pending proposal.
    pub fn proposals(&self) -> impl Iterator<Item = (Owner, &Command)> {
        self.proposals.values().map(|proposal| (proposal.owner, &proposal.request.command))
    }

    pub fn has_call(&self, matches: impl Fn(&Purpose) -> bool) -> bool {
        self.calls.values().any(|(purpose, _)| matches(purpose))
    }

    /// Moves the next attempt of all idle proposals to `at_ms`.
    pub fn retry_at(&mut self, at_ms: u64) {
        self.proposals
            .values_mut()
            .filter(|proposal| proposal.idle())
            .for_each(|proposal| proposal.next_ms = at_ms);
    }

    /// Passes a committed result to the local callers that wait for the request with this token.
    pub fn on_commit(&mut self, token: u128, index: u64, result: &Result<Outcome, Refusal>) {
        for proposal in self.proposals.values_mut() {
            if matches!(proposal.owner, Owner::Local(_)) && proposal.request.token == token {
                proposal.answer = Some((index, result.clone()));
            }
        }
    }
}

impl Controller {
    pub(super) fn propose_local(&mut self, token: u64, id: Option<u128>, command: Command) {
        if self.pending.proposals.len() >= self.options.proposals_max {
            return self.out.push(Effect::Done { token, result: Err(ControlError::Busy) });
        }
        let noted = command == Command::NoteData && self.state.as_ref().is_some_and(|state| state.has_data());
        if noted {
            return self.out.push(Effect::Done { token, result: Ok(Outcome::Done) });
        }
        self.propose(command, Owner::Local(token), Some(self.now_ms + PROPOSE_TIMEOUT_MS));
        plant!(IgnoreCommandId, return);
        if let (Some(id), Some(proposal)) = (id, self.pending.proposals.get_mut(&self.pending.count)) {
            proposal.request.token = id;
        }
    }

    pub(super) fn propose_join(&mut self) {
        let command = Command::AddNode {
            id: self.file.node,
            disk: self.file.disk,
            incarnation: self.file.incarnation,
            cluster: self.file.cluster,
            profile: self.profile.clone(),
        };
        self.report_progress(format!("asking to join through {}", self.joining.addresses.join(", ")));
        self.propose(command, Owner::Join, None);
    }

    /// Directs the next attempt of the proposal just created to `target`.
    pub(super) fn ask_first(&mut self, target: Target) {
        if let Some(proposal) = self.pending.proposals.get_mut(&self.pending.count) {
            proposal.hint = Some(target);
        }
    }

    pub(super) fn propose_start(&mut self) {
        let (node, disk) = (self.file.node, self.file.disk);
        let command = Command::RegisterStart { node, disk, profile: self.profile.clone() };
        self.propose(command, Owner::Register, None);
    }

    pub(super) fn propose(&mut self, command: Command, owner: Owner, deadline_ms: Option<u64>) {
        self.pending.count += 1;
        // The token is unique, because the boot id is random and the counter only increases.
        let token = self.profile.boot.wrapping_add(u128::from(self.pending.count));
        let proposal = Proposal {
            request: CommandRequest { token, command },
            owner,
            deadline_ms,
            next_ms: self.now_ms,
            way: Route::Idle,
            hint: None,
            tries: 0,
            answer: None,
            why: "no leader is known".into(),
        };
        self.pending.proposals.insert(self.pending.count, proposal);
    }

    /// Sends the proposals that are due, and completes those that are finished or have timed out.
    pub(super) fn drive_proposals(&mut self) {
        let keys: Vec<u64> = self.pending.proposals.keys().copied().collect();
        for key in keys {
            let Some(proposal) = self.pending.proposals.get(&key) else { continue };
            let applied = self.state.as_ref().map_or(0, |state| state.applied());
            let late = proposal.deadline_ms.is_some_and(|deadline| self.now_ms >= deadline);
            // A rejected command changed nothing, so there is no need to wait until it is applied locally.
            let seen = proposal.answer.as_ref().is_some_and(|(at, result)| applied >= *at || result.is_err());
            if seen || late {
                self.end(key);
            } else if proposal.idle() && self.now_ms >= proposal.next_ms {
                self.send_proposal(key);
            }
        }
    }

    fn end(&mut self, key: u64) {
        let Some(proposal) = self.pending.proposals.remove(&key) else { return };
        let result = match proposal.answer {
            Some((_, answer)) => answer.map_err(ControlError::Refused),
            None => Err(self.no_leader(proposal.why)),
        };
        match (proposal.owner, result) {
            (Owner::Local(token), result) => self.out.push(Effect::Done { token, result }),
            // A node that cannot register or join must stop.
            (Owner::Register | Owner::Join, Err(why)) => self.stop(why),
            (Owner::Own | Owner::Register | Owner::Join, _) => {}
        }
    }

    /// Returns `NoMajority` if too few voters are reachable to elect a leader, and `NoLeader` otherwise.
    fn no_leader(&self, why: String) -> ControlError {
        let voters = &self.membership().voters;
        let state = self.state.as_ref();
        let is_away = |id: &NodeId| {
            let shown = self.detector.shown(self.now_ms, *id, self.leads());
            *id != self.file.node && shown != Health::Up
        };
        let nodes = voters.iter().filter_map(|voter| state?.node_of_member(*voter)).filter(is_away);
        let address = |id: NodeId| state?.nodes().get(&id).map(|node| node.profile.address.clone());
        let away: Vec<String> = nodes.filter_map(address).collect();
        match Consistency::Majority.need(voters.len()).saturating_sub(voters.len() - away.len()) {
            0 => ControlError::NoLeader(why),
            need => ControlError::NoMajority { away, voters: voters.len(), need },
        }
    }

    fn send_proposal(&mut self, key: u64) {
        let leads = self.leads();
        let target = if leads { None } else { self.target(key) };
        let retry_ms = self.options.retry_ms;
        let Some(proposal) = self.pending.proposals.get_mut(&key) else { return };
        proposal.next_ms = self.now_ms + retry_ms;
        if proposal.owner == Owner::Own && matches!(proposal.request.command, Command::MoveShards { .. }) {
            // Moves must apply to the exact state they were computed from. A node removal does not change the epoch, so
            // a move committed after it could assign a shard to that node. Drop the proposal; the autopilot replans.
            proposal.tries += 1;
            if proposal.tries > 1 || !self.member.as_ref().is_some_and(Member::is_settled) {
                return drop(self.pending.proposals.remove(&key));
            }
        }
        if leads {
            proposal.way = Route::Raft;
            let request = proposal.request.clone();
            self.submit(request, Waiting::Proposal(key));
        } else if let Some(target) = target {
            proposal.way = Route::Call;
            proposal.tries += 1;
            let request = proposal.request.clone();
            let request = self.adapt_request(request, &target);
            let body = Call::Propose(request).encode(self.file.cluster);
            self.call(target, body, Purpose::Proposal(key));
        }
    }

    /// Chooses the recipient of the next attempt: the hinted leader, the known leader, or each node in turn.
    fn target(&mut self, key: u64) -> Option<Target> {
        let own = self.file.node;
        let leader = self.leader().1.filter(|leader| *leader != own);
        let mut all: Vec<Target> = self.members().filter(|id| *id != own).map(Target::Node).collect();
        let proposal = self.pending.proposals.get_mut(&key)?;
        if matches!(proposal.owner, Owner::Join | Owner::Register) {
            all.extend(self.joining.addresses.iter().cloned().map(Target::Address));
        }
        let hint = proposal.hint.take();
        // Try the known leader only on every other attempt, because it may be long gone.
        let next = match (hint, leader) {
            (Some(hint), _) => return Some(hint),
            (None, Some(leader)) if proposal.tries.is_multiple_of(2) => return Some(Target::Node(leader)),
            _ => proposal.tries,
        };
        (!all.is_empty()).then(|| all.swap_remove(next % all.len()))
    }

    pub(super) fn call(&mut self, to: Target, body: Vec<u8>, purpose: Purpose) {
        self.pending.count += 1;
        let (id, timeout_ms) = (self.pending.count, CALL_TIMEOUT_MS);
        self.pending.calls.insert(id, (purpose, self.now_ms));
        self.out.push(Effect::Call { to, id, body, timeout_ms });
    }

    /// Fails the calls whose completion was never reported. A call to an address also needs time to connect.
    pub(super) fn expire_calls(&mut self) {
        let is_late = |(purpose, sent_ms): &(Purpose, u64)| {
            let timeouts = if matches!(purpose, Purpose::Heartbeat | Purpose::Greeting(_)) { 2 } else { 5 };
            sent_ms + timeouts * CALL_TIMEOUT_MS <= self.now_ms
        };
        let late = self.pending.calls.iter().filter(|(_, call)| is_late(call));
        let late: Vec<u64> = late.map(|(id, _)| *id).collect();
        for id in late {
            self.failed(id, "no answer in time".into(), false);
        }
    }

    pub(super) fn failed(&mut self, id: u64, why: String, is_own_address: bool) {
        match self.pending.calls.remove(&id) {
            Some((Purpose::Proposal(key), _)) => self.again(key, self.options.retry_ms, why),
            Some((Purpose::Search(address), _)) => self.found_none(address, why),
            // The leader itself may be the node that has moved.
            Some((Purpose::Identify(boot), _)) if is_own_address => {
                self.inquiries.answer(boot, self.file.node);
            }
            Some((
                Purpose::Heartbeat
                | Purpose::Greeting(_)
                | Purpose::Probe(_)
                | Purpose::Poll
                | Purpose::Identify(_),
                _,
            ))
            | None => {}
        }
    }

    fn again(&mut self, key: u64, after_ms: u64, why: String) {
        let Some(proposal) = self.pending.proposals.get_mut(&key) else { return };
        proposal.way = Route::Idle;
        proposal.next_ms = self.now_ms + after_ms;
        proposal.why.clone_from(&why);
        if proposal.owner == Owner::Join {
            self.report_progress(format!(
                "waiting to join through {}: {why}; trying again every {} ms",
                self.joining.addresses.join(", "),
                self.options.retry_ms
            ));
        }
    }

    pub(super) fn replied(&mut self, id: u64, body: &[u8]) {
        let Some((purpose, sent_ms)) = self.pending.calls.remove(&id) else { return };
        if let Purpose::Greeting(node) = purpose {
            return self.detector.pinged(self.now_ms, node, sent_ms);
        }
        let answer = match Answer::decode(body) {
            Ok(answer) => answer,
            Err(why) => {
                match purpose {
                    Purpose::Proposal(key) => self.again(key, self.options.retry_ms, why.to_string()),
                    Purpose::Search(address) => self.found_none(address, why.to_string()),
                    Purpose::Heartbeat
                    | Purpose::Greeting(_)
                    | Purpose::Probe(_)
                    | Purpose::Poll
                    | Purpose::Identify(_) => {}
                }
                return;
            }
        };
        match (purpose, answer) {
            (Purpose::Search(address), Answer::Cluster(cluster)) => self.found(address, cluster),
            (Purpose::Search(address), _) => self.found_none(address, "it has no cluster yet".into()),
            (Purpose::Heartbeat, Answer::Health(table, outlook)) => self.tell(table, outlook),
            (Purpose::Poll, Answer::State(Some(state))) if !self.leads() => self.learn(&state),
            (Purpose::Identify(boot), Answer::Node(node)) => self.inquiries.answer(boot, node),
            (Purpose::Probe(address), Answer::Foreign(cluster)) => self.foreign(&address, cluster),
            (Purpose::Proposal(key), Answer::Foreign(cluster)) => self.refused_as_foreign(key, cluster),
            (Purpose::Heartbeat | Purpose::Probe(_), Answer::Stop(refusal)) => self.stop(refusal),
            (Purpose::Proposal(key), Answer::Taken { index, result, state }) => {
                self.taken(key, index, result, state);
            }
            (Purpose::Proposal(key), Answer::NotLeader(leader)) => self.redirected(key, leader),
            (Purpose::Proposal(key), Answer::Busy) => {
                self.again(key, self.options.retry_ms, "the leader is busy".into());
            }
            (Purpose::Proposal(key), _) => {
                self.again(key, self.options.retry_ms, "unexpected response type".into());
            }
            _ => {}
        }
    }

    fn refused_as_foreign(&mut self, key: u64, cluster: u128) {
        match self.pending.proposals.get(&key).map(|proposal| proposal.owner) {
            // A joining node asks only the --join addresses, so one of them belongs to another cluster.
            Some(Owner::Join) => self.foreign("a node there", cluster),
            _ => self.again(key, self.options.retry_ms, format!("it belongs to cluster {cluster:032x}")),
        }
    }

    fn redirected(&mut self, key: u64, leader: Option<(NodeId, String)>) {
        let after_ms = if leader.is_some() { HINT_MS } else { self.options.retry_ms };
        let why = match &leader {
            Some((node, address)) => format!("node {node} at {address} is reported as the leader"),
            None => "the node that was asked knows no leader".into(),
        };
        self.again(key, after_ms, why);
        let own = self.file.node;
        let nodes = self.state.as_ref().map(|state| state.nodes());
        let known = |id: &NodeId, address: &String| {
            nodes.and_then(|nodes| nodes.get(id)).is_some_and(|node| node.profile.address == *address)
        };
        // A leader with this node's id is an earlier process, or the original of a copy, which must refuse the join.
        let is_original = |address: &String| self.state.is_none() && *address != self.profile.address;
        let leader = leader.filter(|(id, address)| *id != own || is_original(address));
        // Use the address if the leader is not in the local state or its address has changed.
        let hint = leader.map(|(id, address)| match known(&id, &address) {
            true => Target::Node(id),
            false => Target::Address(address),
        });
        if let Some(proposal) = self.pending.proposals.get_mut(&key) {
            proposal.hint = hint;
        }
    }

    fn taken(&mut self, key: u64, index: u64, result: Result<Outcome, Refusal>, state: Option<Vec<u8>>) {
        let Some(proposal) = self.pending.proposals.get(&key) else { return };
        match (proposal.owner, result, state) {
            (Owner::Join, Ok(Outcome::Member(number)), Some(state)) => {
                self.on_join_accepted(number, &state);
                // Repeat the request until a snapshot arrives, because the leader may have changed meanwhile.
                let why = "the leader has not sent the cluster's state yet".to_owned();
                match self.has_joined() {
                    true => drop(self.pending.proposals.remove(&key)),
                    false => self.again(key, JOIN_AGAIN_MS, why),
                }
            }
            (Owner::Join, Err(Refusal { fault: Fault::Limit | Fault::Conflict, text }), _) => {
                // The rejection is temporary but is cached under the token, so retry with a new token.
                self.pending.proposals.remove(&key);
                self.propose_join();
                let newest = self.pending.count;
                self.again(newest, JOIN_AGAIN_MS, text);
            }
            (Owner::Register, result, Some(state)) => {
                self.learn(&state);
                self.answered(key, index, result);
            }
            (_, result, _) => self.answered(key, index, result),
        }
    }

    pub(super) fn answered(&mut self, key: u64, index: u64, result: Result<Outcome, Refusal>) {
        if let Some(proposal) = self.pending.proposals.get_mut(&key) {
            proposal.answer = Some((index, result));
        }
    }

    /// Handles an operation that the Raft member rejected or whose outcome is unknown.
    pub(super) fn dropped(&mut self, token: u64, why: Dropped) {
        let retry_ms = self.options.retry_ms;
        match self.pending.waiting.remove(&token) {
            Some(Waiting::Proposal(key)) => match why {
                Dropped::Size { .. } => {
                    let text = why.to_string();
                    self.answered(key, 0, Err(Refusal::new(Fault::Limit, text)));
                }
                why => self.again(key, retry_ms, why.to_string()),
            },
            Some(Waiting::Request { id, .. }) => match why {
                Dropped::NotLeader { .. } => self.respond(id, Answer::NotLeader(None)),
                Dropped::Size { .. } => {
                    let result = Err(Refusal::new(Fault::Limit, why));
                    self.respond(id, Answer::Taken { index: 0, result, state: None });
                }
                _ => self.respond(id, Answer::Busy),
            },
            Some(Waiting::Read { token }) => {
                let result = match why {
                    Dropped::Busy => Err(ControlError::Busy),
                    why => Err(self.no_leader(why.to_string())),
                };
                self.out.push(Effect::Done { token, result });
            }
            Some(Waiting::Change | Waiting::Unheeded) | None => {}
        }
    }
}
