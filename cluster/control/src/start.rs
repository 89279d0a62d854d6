//! Decides how a node starts, as a pure function of its flags and the contents of its data directory.
//!
//! ```text
//!   identity   cluster/node   Raft log    --join        decision
//!   ────────────────────────────────────────────────────────────────────────────────────────
//!   none       none           none        no            create a cluster
//!   none       none           none        yes           join one
//!   yes        none           none        no            create a cluster from a single node's directory
//!   yes        none           none        yes           refuse: it has a cluster of its own
//!   any        none           present     any           refuse: partly wiped
//!   any        creating       empty       any           create it, as the same node
//!   any        joining        no state    yes / no      join, as the same node / refuse: give --join again
//!   any        not member     a state     any           resume as a member
//!   yes        member         its own     any           resume as a member
//!   yes        member         empty       any           refuse: partly wiped (with `rejoin`: join as a new member)
//!   none       member         any         any           refuse: partly wiped
//! ```
//!
//! The node's own addresses in "--join" are ignored. Some problems can be detected only by the cluster: a fully wiped
//! directory by its address, and a stale or duplicated one by its start count ([`cluster_core::state`]).

use super::file::{Directory, NodeFile, Phase, SINGLE_NODE_ADVICE};
use crate::raft::Durable;
use cluster_core::placement::NodeId;
use cluster_core::state::State;
use cluster_core::stop::{Reason, Stop};

/// The settings that affect how a node starts.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    /// The `--join` addresses.
    pub join: Vec<String>,
    /// This node's listen and advertised addresses.
    pub own: Vec<String>,
    /// Whether a node that has lost only its Raft log may rejoin as a new member.
    pub rejoin: bool,
}

/// The result of [`decide`]. The caller must write `file` before doing anything else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    /// The new node file, with the start count incremented.
    pub file: NodeFile,
    pub how: StartMode,
    /// The `--join` addresses, excluding this node's own.
    pub join: Vec<String>,
}

/// The way in which a node starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartMode {
    /// Create a cluster. A data directory without an identity gets it from the node file.
    Create,
    /// Join a cluster. A data directory without an identity gets it from [`super::Effect::Joined`].
    Join,
    /// Resume as an existing member.
    Open,
}

/// Decides how to start. Each call of `random_u128` returns 128 random bits.
///
/// # Errors
/// Fails if the data directory is inconsistent or conflicts with the flags.
pub fn decide(
    flags: &Flags,
    directory: Option<&Directory>,
    file: Option<&NodeFile>,
    log: &Durable,
    random_u128: &mut dyn FnMut() -> u128,
) -> Result<Start, Stop> {
    let join: Vec<String> = flags.join.iter().filter(|to| !flags.own.contains(to)).cloned().collect();
    let (joins, logged) = (!join.is_empty(), log.identity());
    let incarnation = |random_u128: &mut dyn FnMut() -> u128| random_u128() as u64 | 1;
    let wiped = |why: &str| Err(Stop::new(Reason::Wiped, why));
    let foreign = |why: String| Err(Stop::new(Reason::Foreign, why));
    let Some(file) = file else {
        if logged.is_some() {
            return wiped(&format!(
                "the data directory is partly wiped: it has a Raft log and no file cluster/node, so its start count \
                 is unknown; restore the directory, or remove this node from the cluster and let it join with an \
                 empty directory. {SINGLE_NODE_ADVICE}"
            ));
        }
        let (phase, cluster, node, disk) = match (directory, joins) {
            (None, false) => (Phase::Creating, random_u128(), NodeId(random_u128() | 1), random_u128()),
            (None, true) => (Phase::Joining, 0, NodeId(random_u128() | 1), random_u128()),
            (Some(own), false) => (Phase::Adopting, own.cluster, own.node, own.disk),
            (Some(own), true) => {
                return foreign(format!(
                    "the data directory belongs to a cluster of its own ({:032x}) and cannot join another; start \
                     without --join to keep that cluster, or with an empty data directory to join",
                    own.cluster
                ));
            }
        };
        let file = NodeFile {
            phase,
            cluster,
            node,
            disk,
            member: 0,
            incarnation: incarnation(random_u128),
            starts: 1,
            epoch: 0,
            origin: None,
        };
        let how = if joins { StartMode::Join } else { StartMode::Create };
        return Ok(Start { file, how, join });
    };

    if let Some(own) = directory {
        let same_cluster = own.cluster == file.origin.unwrap_or(file.cluster)
            || (file.phase == Phase::Joining && file.cluster == 0);
        if own.node != file.node || own.disk != file.disk || !same_cluster {
            return foreign(format!(
                "the data directory mixes files of two nodes: its identity says node {} of cluster {:032x}, and \
                 cluster/node says node {} of cluster {:032x}; restore one of the two directories completely",
                own.node, own.cluster, file.node, file.cluster
            ));
        }
    }
    let mut next = NodeFile { starts: file.starts + 1, ..*file };
    let whole = log.has_state();
    let own_log = logged.is_none_or(|found| {
        let cluster = file.cluster == 0 || found.cluster == file.cluster;
        let member = file.member == 0 || found.member == file.member;
        cluster && member && found.incarnation == file.incarnation
    });
    if !own_log {
        return foreign(format!(
            "the Raft log in cluster/raft belongs to {}, but this node is {}; restore the data directory",
            crate::raft::Identity::describe(logged),
            crate::raft::Identity::describe(Some(file.identity()))
        ));
    }
    let how = match (file.phase, logged) {
        (Phase::Member, _) if directory.is_none() => {
            return wiped(
                "the data directory is partly wiped: cluster/node exists but the identity file does not; restore the \
                 directory or copy `identity.copy` to `identity`, or remove this node from the cluster and let it join \
                 with an empty directory",
            );
        }
        (_, Some(found)) if whole => {
            // Enter `Member` only if the identity file exists. Otherwise the next start would look partly wiped.
            if directory.is_some() {
                (next.phase, next.member) = (Phase::Member, found.member);
            }
            next.cluster = found.cluster;
            StartMode::Open
        }
        (Phase::Creating | Phase::Adopting, _) => StartMode::Create,
        (Phase::Joining, _) if joins => StartMode::Join,
        (Phase::Joining, _) => {
            return Err(Stop::other(
                "this node began to join a cluster and has not finished; start it with --join and the address of a node of that \
                 cluster, or with an empty data directory to make a new one",
            ));
        }
        (Phase::Member, None) if flags.rejoin && joins => {
            next =
                NodeFile { phase: Phase::Joining, member: 0, incarnation: incarnation(random_u128), ..next };
            StartMode::Join
        }
        (Phase::Member, _) => {
            return wiped(&format!(
                "the data directory is partly wiped: this node is a member and its Raft log (cluster/raft) is gone or \
                 cut off; restore the folder, or start once with --rejoin and --join and the address of another node: \
                 it joins as a new member and keeps its samples. {SINGLE_NODE_ADVICE}"
            ));
        }
    };
    Ok(Start { file: next, how, join })
}

/// Rebuilds the committed state from a Raft log. Returns `None` if the log has no readable state.
pub fn recover_state(log: &Durable) -> Option<State> {
    let mut state = State::decode(log.state()).ok()?;
    log.committed().for_each(|(index, command)| state.replay(index, command));
    Some(state)
}
