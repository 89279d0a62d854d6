use super::*;
use crate::placement::{Change, Domain, NodeId, NodeState, Phase};
use crate::quorum::{Consistency, blocking, is_available, readers};
use crate::state::{Cluster, Command, CommandRequest, Outcome, Profile, Refusal, State};
use crate::wire::Id;
use model::{Shard, Timestamp};
use proptest::prelude::*;
use std::collections::BTreeSet;

const SHARDS: u16 = 8;

fn apply(state: &mut State, command: Command) -> Result<Outcome, Refusal> {
    let index = state.applied() + 1;
    state.apply(index, &CommandRequest { token: index.into(), command })
}

/// Returns a cluster with data. The nodes are numbered from 1, and so are their Raft members.
fn cluster(nodes: u128, factor: u8) -> State {
    let profile = |n: u128| Profile {
        address: format!("n{n}:7421"),
        http_address: String::new(),
        zone: Domain::default(),
        capacity: 1,
        standby: false,
        starts: 1,
        boot: 1,
    };
    let cluster = Cluster { id: 1, shards: SHARDS.into(), origin: None };
    let mut state = State::create(cluster, factor, NodeId(1), (1, 1), profile(1), false).unwrap();
    for id in (2..=nodes).map(NodeId) {
        let add = Command::AddNode { id, disk: id.0, incarnation: 1, cluster: 0, profile: profile(id.0) };
        apply(&mut state, add).unwrap();
        apply(&mut state, Command::SetNodeState { id, state: NodeState::Up }).unwrap();
    }
    let adopt = state.adoption().unwrap();
    apply(&mut state, adopt).unwrap();
    apply(&mut state, Command::NoteData).unwrap();
    state
}

fn survey(state: &State, voters: &[u64]) -> Survey {
    let applied = state.applied();
    let position = Position { term: 2, last_term: 2, last_index: applied, delivered: applied };
    let (epoch, voters) = (state.placement().epoch(), voters.to_vec());
    Survey { state: state.encode(), applied, position, epoch, voters, ..Survey::default() }
}

fn plan(surveys: &[(u128, &Survey)], lost: &[u128]) -> Result<Plan, Refusal> {
    let mut all = Surveys::default();
    surveys.iter().for_each(|(node, survey)| all.add(NodeId(*node), (*survey).clone()));
    all.plan(&lost.iter().copied().map(NodeId).collect(), 5)
}

fn id(node: u128) -> Id {
    Id::of(&NodeId(node))
}

#[test]
fn samples_may_be_missing_from_the_latest_comparison_with_a_lost_copy() {
    let compared = |shard, peer, until_ms| Compared { shard, peer: id(peer), until_ms };
    let compared = vec![compared(0, 2, 100), compared(0, 3, 200), compared(1, 2, 300)];
    let plan = plan(&[(1, &Survey { compared, ..survey(&cluster(3, 3), &[1, 2, 3]) })], &[2, 3]).unwrap();
    let missing: Vec<_> = plan.shards.iter().map(|shard| shard.missing_from).collect();
    assert_eq!(missing[..3], [201, 301, i64::MIN].map(|from| Some(Timestamp(from))));
    assert!(plan.shards.len() == 8 && plan.shards.iter().all(|shard| shard.remaining == [NodeId(1)]));
}

#[test]
fn nothing_is_missing_if_every_write_needed_the_remaining_copy() {
    let plan = plan(&[(1, &survey(&cluster(2, 2), &[1]))], &[2]).unwrap();
    assert!(plan.shards.len() == 8 && plan.shards.iter().all(|shard| shard.missing_from.is_none()));
    assert_eq!(plan.recovery, None);
}

#[test]
fn samples_may_be_missing_if_the_lost_nodes_could_change_the_placement() {
    let compared = vec![Compared { shard: 0, peer: id(2), until_ms: 100 }];
    let plan = plan(&[(1, &Survey { compared, ..survey(&cluster(2, 2), &[2]) })], &[2]).unwrap();
    assert_eq!(plan.shards[0].missing_from, Some(Timestamp(101)));
}

#[test]
fn a_recovery_starts_from_the_newest_state_at_the_first_node_and_is_not_repeated() {
    let old = cluster(4, 3);
    let mut new = old.clone();
    apply(&mut new, Command::PauseAutopilot { paused: true }).unwrap();
    let (first, second) = (survey(&old, &[1, 2, 3]), survey(&new, &[1, 2, 3]));
    let (founder, recovery) = plan(&[(4, &second), (3, &first)], &[1, 2]).unwrap().recovery.unwrap();
    assert_eq!((founder, recovery.expected), (NodeId(3), first.position));
    let state = State::decode(&recovery.state).unwrap();
    assert!(state.settings().autopilot_paused && state.nodes()[&NodeId(1)].state == NodeState::Gone);
    assert!(
        state.applied() > new.applied() + 1_000 && state.placement().epoch() > 1_000 && recovery.term > 1_000
    );

    let again = plan(&[(3, &survey(&state, &[3])), (4, &second)], &[1, 2]).unwrap();
    assert_eq!((again.nodes.len(), again.shards.len(), again.recovery), (0, 0, None));
}

#[test]
fn a_loss_is_refused_if_it_is_unproven_or_unnecessary() {
    let state = cluster(3, 3);
    let quiet = survey(&state, &[1, 2, 3]);
    let hears = |node| Survey { heard: vec![id(node)], ..quiet.clone() };
    for (result, words) in [
        (plan(&[(1, &hears(3))], &[2, 3]), "node 3 (n3:7421) may still run"),
        (plan(&[(1, &quiet)], &[1, 2, 3]), "node 1 (n1:7421) may still run"),
        (plan(&[(1, &hears(9))], &[2, 3]), "run the command at node 9"),
        (plan(&[(1, &quiet)], &[2]), "does not know node 3"),
        (plan(&[(1, &quiet), (2, &quiet)], &[3]), "`sarsen cluster remove NODE --lost`"),
    ] {
        let text = result.unwrap_err().text;
        assert!(text.contains(words), "{text}");
    }
}

proptest! {
    #[test]
    fn every_shard_works_afterwards_and_reads_all_that_remains(
        factor in 1..=6u8,
        lost in proptest::collection::btree_set(2..=7u128, 1..=6),
        moves in proptest::collection::vec((0..SHARDS, 0..=7u128, 0..=7u128, any::<bool>()), 0..40),
    ) {
        let mut state = cluster(7, factor);
        for (shard, from, to, cuts_over) in moves {
            let (shard, node) = (Shard(shard), |n| (n > 0).then_some(NodeId(n)));
            let change = match cuts_over {
                true => Change::CutOver { shard, since: state.placement().changed(shard) },
                false => Change::Begin { shard, from: node(from), to: node(to) },
            };
            let from_epoch = state.placement().epoch();
            // Most random changes do not fit, and are refused.
            let _ = apply(&mut state, Command::MoveShards { from_epoch, changes: vec![change] });
        }
        let before = state.placement().clone();
        let loss = Loss { nodes: lost.iter().copied().map(id).collect(), ..Loss::default() };
        apply(&mut state, Command::AcceptLoss { loss }).unwrap();
        prop_assert_eq!(&State::decode(&state.encode()).unwrap(), &state);

        let (after, remains) = (state.placement(), |node: NodeId| !lost.contains(&node.0));
        for shard in (0..SHARDS).map(Shard) {
            prop_assert!(is_available(after.replicas(shard), remains));
            if is_available(before.replicas(shard), remains) {
                prop_assert_eq!(before.replicas(shard), after.replicas(shard));
                continue;
            }
            let nodes = before.replicas(shard).iter().map(|replica| replica.node);
            let kept: BTreeSet<NodeId> = nodes.filter(|node| remains(*node)).collect();
            let (read, need) = readers(after.replicas(shard), Consistency::Majority);
            prop_assert!(kept.iter().all(|node| read.contains(node)));
            prop_assert_eq!((need, blocking(read.len())), (kept.len().max(1), kept.len().max(1)));
            prop_assert_eq!((after.phase(shard), after.changed(shard)), (Phase::Settled, after.epoch()));
        }
    }
}
