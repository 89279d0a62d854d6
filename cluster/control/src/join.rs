//! Creates a cluster or joins one. A joining node polls the `--join` addresses in turn, indefinitely.
//!
//! The node asks for a peer's cluster id and persists it before identifying itself. A node that has found no cluster is
//! therefore unknown to all clusters, even after lost messages or a power loss, and can safely create one on request
//! ([`super::Event::Create`]).

use super::controller::{ClusterParams, Controller};
use super::event::{ControlError, Effect, Target};
use super::file::{Directory, NodeFile, Phase};
use super::message::Call;
use super::proposal::Purpose;
use crate::raft::{self, Durable, Member};
use cluster_core::state::{Cluster, Fault, Outcome, Refusal, State};
use cluster_core::stop::Reason;
use std::collections::BTreeMap;

/// The state of finding, joining or creating a cluster.
pub(super) struct Joining {
    /// The `--join` addresses, excluding this node's own.
    pub addresses: Vec<String>,
    /// Used only if this node creates the cluster.
    make: ClusterParams,
    /// The recovered Raft log of a joining node, held until the node has a member id.
    log: Option<Durable>,
    /// Earliest time of the next call to a `--join` address.
    next_ms: u64,
    /// Number of calls that have looked for a cluster.
    count: usize,
    /// The latest reason why no cluster was found, by address.
    found_none: BTreeMap<String, String>,
    /// The addresses that a restarted member has not yet checked for belonging to another cluster.
    unchecked: Vec<String>,
}

impl Joining {
    pub fn new(addresses: Vec<String>, make: ClusterParams) -> Joining {
        Joining {
            addresses,
            make,
            log: None,
            next_ms: 0,
            count: 0,
            found_none: BTreeMap::new(),
            unchecked: Vec::new(),
        }
    }

    /// Schedules a check of each address.
    pub fn check_addresses(&mut self) {
        self.unchecked = self.addresses.clone();
    }
}

impl Controller {
    /// Creates the cluster described by `file`, after persisting `file` if it has changed.
    pub(super) fn create(&mut self, file: NodeFile) -> Result<(), Refusal> {
        let ClusterParams { shards, replication_factor } = self.joining.make;
        let cluster = Cluster { id: file.cluster, shards, origin: None };
        let has_data = file.phase == Phase::Adopting;
        let own = (file.disk, file.incarnation);
        let state =
            State::create(cluster, replication_factor, file.node, own, self.profile.clone(), has_data)?;
        if self.file != file {
            self.file = file;
            self.out.push(Effect::Remember(file));
        }
        self.joined(&state);
        let identity = raft::Identity { member: 1, ..self.file.identity() };
        let (member, effects) = Member::create(identity, state.encode(), self.options.raft);
        self.member = Some(member);
        self.perform(effects);
        Ok(())
    }

    /// Creates a cluster at the request of a user or the operator. Allowed only while the node is still searching: a
    /// node that has identified itself to a cluster may already be a member of it.
    pub(super) fn create_when_asked(&mut self, token: u64, cluster: u128, shards: Option<u32>) {
        let own = self.file.cluster;
        let result = if self.state.is_some() {
            let text = format!("this node is already a member of cluster {own:032x}");
            Err(Refusal::new(Fault::Conflict, text))
        } else if !self.file.waits() {
            let text = format!(
                "this node is joining cluster {own:032x} and may already be a member; wait for the join to finish, or \
                 start it with an empty data directory"
            );
            Err(Refusal::new(Fault::Conflict, text))
        } else {
            self.joining.log = None;
            self.joining.make.shards = shards.unwrap_or(self.joining.make.shards);
            self.create(NodeFile { phase: Phase::Creating, cluster, ..self.file }).map(|()| Outcome::Done)
        };
        self.out.push(Effect::Done { token, result: result.map_err(ControlError::Refused) });
    }

    /// Asks to join the cluster in the node file. If there is none yet, [`Controller::seek`] finds one first.
    pub(super) fn begin_join(&mut self, log: Durable) {
        self.joining.log = Some(log);
        if !self.file.waits() {
            self.propose_join();
        }
    }

    /// Queries the next address, if no cluster is known yet and an attempt is due.
    pub(super) fn seek(&mut self) {
        let asks = || self.pending.has_call(|purpose| matches!(purpose, Purpose::Search(_)));
        if self.state.is_some() || !self.file.waits() || self.now_ms < self.joining.next_ms || asks() {
            return;
        }
        if self.joining.count == 0 {
            self.report_progress(format!("looking for a cluster at {}", self.joining.addresses.join(", ")));
        }
        // The first round over the addresses has no delay.
        let is_known = self.joining.count + 1 >= self.joining.addresses.len();
        self.joining.next_ms = self.now_ms + if is_known { self.options.retry_ms } else { 0 };
        let Some(address) =
            self.joining.addresses.get(self.joining.count % self.joining.addresses.len().max(1)).cloned()
        else {
            return;
        };
        self.joining.count += 1;
        self.call(Target::Address(address.clone()), Call::Whose.encode(0), Purpose::Search(address));
    }

    /// Commits this node to the cluster found at `address` and asks to join it.
    pub(super) fn found(&mut self, address: String, cluster: u128) {
        if self.state.is_some() || !self.file.waits() || cluster == 0 {
            return;
        }
        self.file.cluster = cluster;
        self.out.push(Effect::Remember(self.file));
        self.propose_join();
        self.ask_first(Target::Address(address));
    }

    /// Records that no cluster was found at `address`, and reports progress.
    pub(super) fn found_none(&mut self, address: String, why: String) {
        if self.state.is_some() || !self.file.waits() {
            return;
        }
        self.joining.found_none.insert(address, why);
        let tried: Vec<String> = self
            .joining
            .found_none
            .iter()
            .map(|(address, why)| format!("{address}: {}", why.trim_start_matches(&format!("{address}: "))))
            .collect();
        self.report_progress(format!(
            "waiting for a cluster to join, or for the command to create one (`sarsen cluster create`): {}",
            tried.join("; ")
        ));
    }

    /// Handles the leader's acceptance of a join. May be called again until the first Raft snapshot arrives.
    pub(super) fn on_join_accepted(&mut self, number: u64, state: &[u8]) {
        let Some(state) = self.decode_state(state) else { return };
        if self.has_joined() {
            return;
        }
        let cluster = state.cluster().id;
        if self.file.cluster != 0 && self.file.cluster != cluster {
            return self.foreign("a node there", cluster);
        }
        if self.file.origin.is_some() && self.file.epoch > state.placement().epoch() {
            return self.stop_for(Reason::Other, format!(
                "this copy has placement {}, which is newer than the fork's ({}); copy all directories again while no \
                 job or deletion is running",
                self.file.epoch,
                state.placement().epoch()
            ));
        }
        self.file.cluster = cluster;
        if self.file.origin != state.cluster().origin {
            self.file.origin = state.cluster().origin;
            self.out.push(Effect::Remember(self.file));
        }
        if self.member.is_none() {
            self.joined(&state);
        }
        self.set_state(state);
        let Some(log) = self.joining.log.take() else { return };
        let identity = raft::Identity { member: number, ..self.file.identity() };
        if log.identity().is_some_and(|found| found != identity) {
            return self.stop_for(
                Reason::Foreign,
                format!(
                    "the Raft log in cluster/raft belongs to {}, but this node joined as {}; remove the node \
                 from the cluster and let it join with an empty data directory",
                    raft::Identity::describe(log.identity()),
                    raft::Identity::describe(Some(identity))
                ),
            );
        }
        let opened = Member::open(log, self.options.raft);
        let (member, effects) = opened.unwrap_or_else(|| Member::join(identity, self.options.raft));
        self.member = Some(member);
        self.perform(effects);
    }

    /// Returns whether the Raft member has delivered a snapshot, so that the node can recover from its own log.
    pub(super) fn has_joined(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.delivered() > 0)
    }

    fn joined(&mut self, state: &State) {
        let Cluster { id, shards, origin } = state.cluster();
        let (node, disk) = (self.file.node, self.file.disk);
        self.out.push(Effect::Joined(Directory { cluster: origin.unwrap_or(id), node, disk, shards }));
    }

    /// Sends a heartbeat to the next unchecked `--join` address, if that is due. Another cluster answers with its id.
    pub(super) fn check_join_address(&mut self) {
        if self.now_ms >= self.joining.next_ms && !self.joining.unchecked.is_empty() {
            self.joining.next_ms = self.now_ms + self.options.retry_ms;
            let address = self.joining.unchecked.remove(0);
            self.call(Target::Address(address.clone()), self.encode_heartbeat(), Purpose::Probe(address));
        }
    }

    /// Stops the node because a `--join` address belongs to another cluster.
    pub(super) fn foreign(&mut self, address: &str, cluster: u128) {
        self.stop_for(Reason::Foreign, format!(
            "the data directory belongs to cluster {:032x}, and --join names another ({address}, of cluster \
             {cluster:032x}); remove --join to stay in the former, or start with an empty data directory to join the \
             latter",
            self.file.cluster
        ));
    }
}
