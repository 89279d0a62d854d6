//! The replicated state and its commands. Accepted input must re-encode to the same bytes, and applying a decoded
//! command must leave a state that round-trips.

use cluster_core::Feature;
use cluster_core::details::DetailsPatch;
use cluster_core::jobs::{Kind, Step};
use cluster_core::pairs::Election;
use cluster_core::placement::{NodeId, NodeState};
use cluster_core::state::{Cluster, Command, CommandRequest, Profile, State, Table};
use cluster_core::view::Namespace;

fn profile(n: u128) -> Profile {
    Profile {
        address: format!("n{n}:7421"),
        http_address: format!("n{n}:7420"),
        zone: format!("eu/z{n}").parse().expect("a path"),
        capacity: 10,
        standby: false,
        starts: 2,
        boot: n,
    }
}

pub(super) fn first() -> State {
    let cluster = Cluster { id: super::CLUSTER, shards: 4, origin: None };
    State::create(cluster, 3, NodeId(1), (101, 1001), profile(1), false).expect("a possible cluster")
}

fn commands() -> Vec<Command> {
    let id = NodeId(2);
    let namespace = Namespace { retention_ms: 3_600_000, ..Namespace::default() };
    let name = "scratch".to_owned();
    let cluster = super::CLUSTER;
    let mut all = vec![
        Command::AddNode { id, disk: 102, incarnation: 1002, cluster, profile: profile(2) },
        Command::RegisterStart { node: NodeId(1), disk: 101, profile: Profile { starts: 3, ..profile(1) } },
        Command::SetNodeState { id, state: NodeState::Up },
        Command::ApplyNamespace { name: name.clone(), namespace },
        Command::Put { table: Table::Tombstones, id: 0, revision: 0, bytes: vec![4] },
        Command::SetReplicationFactor { factor: 2 },
        Command::RaiseFeatures { version: 1 },
    ];
    let mut state = first();
    apply(&mut state, &all);
    all.extend(state.adoption());
    all.push(Command::NoteData);
    let start = |kind, lost| Command::StartJob {
        kind,
        lost,
        epoch: lost.then_some(300),
        at_ms: 5,
        by: "ada".to_owned(),
        copies: 2,
        bytes: 300,
    };
    let change = |id, step| Command::ChangeJob { id, revision: 1, step, at_ms: 6 };
    all.extend([
        start(Kind::Drain(NodeId(1)), false),
        change(1, Step::Cancel),
        start(Kind::ReplicationFactor { from: 2, to: 1 }, false),
        change(2, Step::Pause),
        start(Kind::Rebalance, false),
        change(3, Step::Fail("nothing can move".to_owned())),
        start(Kind::Remove(NodeId(1)), true),
        start(Kind::Replace { old: NodeId(1), new: NodeId(2) }, false),
        start(Kind::Add(NodeId(9)), false),
        start(Kind::Heal(NodeId(9)), false),
        change(4, Step::Resume),
        change(4, Step::Finish),
    ]);
    all.push(Command::Delete { table: Table::Tombstones, id: 1, revision: 1 });
    let patch = DetailsPatch {
        rollups: Default::default(),
        namespace: "default".to_owned(),
        set: [("dedup_interval".to_owned(), "15s".to_owned())].into(),
        reset: vec!["ha_group_labels".to_owned()],
        elect: [("{}".to_owned(), Election::first("a"))].into(),
        horizon: Some(1_767_225_600_000),
        clears_horizon: false,
    };
    let created = DetailsPatch { namespace: name.clone(), ..patch.clone() };
    all.extend([
        Command::RaiseFeatures { version: Feature::Details.version() },
        Command::PatchDetails { patch },
    ]);
    all.push(Command::AdvanceExpiry { step: cluster_core::expiry::Step { now_ms: 5, ..Default::default() } });
    all.push(Command::CreateNamespace { patch: created });
    let event = Some(cluster_core::backups::Event::Start(Box::default()));
    all.push(Command::ChangeBackups {
        change: cluster_core::backups::Change { event, ..Default::default() },
    });
    let (namespace, set) = ("default".to_owned(), [("group".to_owned(), vec![1, 2].into())].into());
    all.push(Command::PatchRules {
        patch: cluster_core::rules::RulesPatch { namespace, set, ..Default::default() },
    });
    all.push(Command::RaiseFeatures { version: Feature::AtomicChanges.version() });
    all.push(Command::ApplyNamespaces {
        changes: vec![cluster_core::namespaces::NamespaceChange::new("other")],
    });
    all.push(Command::RaiseFeatures { version: Feature::Gaps.version() });
    let range = model::TimeRange::new(0, 7_199_999);
    let damage = model::Damage { number: 1, shard: model::Shard(0), range, what: String::new() };
    let gaps = vec![
        cluster_core::gaps::Gap::new(NodeId(1), &damage),
        cluster_core::gaps::Gap::new(NodeId(2), &damage),
    ];
    all.extend([
        Command::RecordGaps { gaps },
        Command::AcceptGaps { through: 1 },
        Command::WithdrawGaps { ids: vec![1] },
    ]);
    let rollups = [("rule".to_owned(), [model::TimeRange::new(1, 7_200_000)].into_iter().collect())].into();
    let patch = DetailsPatch { namespace: name.clone(), rollups, ..DetailsPatch::default() };
    all.push(Command::PatchDetails { patch: patch.clone() });
    all.push(Command::IfUnchanged {
        namespace: name.clone(),
        fingerprint: 1,
        patch: Some(patch),
        deletion: None,
    });
    all.push(Command::DeleteNamespace { name });
    let nodes = vec![cluster_core::wire::Id::of(&NodeId(1))];
    all.push(Command::AcceptLoss { loss: cluster_core::loss::Loss { nodes, at_ms: 7, epoch_min: 9 } });
    all
}

fn apply(state: &mut State, commands: &[Command]) {
    for (command, token) in commands.iter().zip(1..) {
        // Rejected commands are recorded in the state too.
        let _ = state.apply(state.applied() + 1, &CommandRequest { token, command: command.clone() });
    }
}

pub fn check(bytes: &[u8]) -> bool {
    let decoded = State::decode(bytes);
    if let Ok(state) = &decoded {
        assert_eq!(state.encode(), bytes);
        let _ = state.adoption();
    }
    let request = CommandRequest::decode(bytes);
    if let Ok(request) = &request {
        assert_eq!(request.encode(), bytes);
        let mut state = first();
        apply(&mut state, &commands());
        let _ = state.apply(state.applied() + 1, request);
        assert_eq!(State::decode(&state.encode()).as_ref(), Ok(&state));
    }
    decoded.is_ok() || request.is_ok()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let mut state = first();
    let mut seeds = vec![state.encode()];
    apply(&mut state, &commands());
    seeds.push(state.encode());
    seeds.extend(commands().into_iter().map(|command| CommandRequest { token: 99, command }.encode()));
    seeds
}
