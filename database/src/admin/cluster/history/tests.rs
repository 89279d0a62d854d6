use super::*;
use cluster_core::jobs::Kind;
use cluster_core::placement::{Domain, Node, Placement, Policy, compute};
use cluster_core::view::Departed;
use std::num::{NonZeroU8, NonZeroU32};

/// Returns the id `11111111000…` for 1, and so on.
fn id(number: u128) -> NodeId {
    NodeId((number * 0x1111_1111) << 96)
}

/// Returns node 1's view of a healthy cluster of `count` nodes, with the placement that follows `previous`.
fn healthy(count: u128, previous: &Placement) -> View {
    let (capacity, state) = (NonZeroU32::MIN, NodeState::Up);
    let node = |number| Node { id: id(number), domain: Domain::default(), capacity, state };
    let nodes: Vec<Node> = (1..=count).map(node).collect();
    let policy = Policy { replication_factor: NonZeroU8::new(3).unwrap(), shards: 8 };
    let placement = previous.adopt(&compute(previous, &nodes, &policy).unwrap());
    let mut view = View { leader: Some(id(1)), ..View::at_rest(1, id(1), &nodes, 3, placement) };
    for (peer, number) in view.nodes.values_mut().zip(1..) {
        peer.address = format!("n{number}:7421");
    }
    view
}

/// A history, and the view that it observes.
struct Observer {
    history: History,
    view: View,
    ms: u64,
    has_planned_moves: bool,
}

impl Observer {
    fn starting(count: u128) -> Observer {
        let view = healthy(count, &Placement::empty(8).unwrap());
        Observer { history: History::new(Arc::new(view.clone())), view, ms: 0, has_planned_moves: false }
    }

    fn settled(count: u128) -> Observer {
        let mut observer = Observer::starting(count);
        observer.run(CONNECT_MS);
        observer
    }

    fn peer(&mut self, number: u128) -> &mut Peer {
        self.view.nodes.get_mut(&id(number)).unwrap()
    }

    /// Observes the view for `ms`, and returns the new events. A verdict is shown without its explanation.
    fn run(&mut self, ms: u64) -> Vec<String> {
        let (view, mut lines) = (Arc::new(self.view.clone()), Vec::new());
        for _ in 0..ms / 250 {
            let now = Now { ms: self.ms, wall_ms: 1_000_000 + self.ms };
            for Event { kind, level, text, .. } in
                self.history.observe(now, view.clone(), self.has_planned_moves)
            {
                let text = if kind == EventKind::Verdict { text.split_once(':').unwrap().0 } else { &text };
                lines.push(format!("{} {text}", level.word()));
            }
            self.ms += 250;
        }
        lines
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_start_records_the_cluster_once_the_peers_have_connected() {
    let mut node = Observer::starting(3);
    (node.peer(2).health, node.peer(3).health) = (Health::Suspect, Health::Suspect);
    assert_eq!(
        node.run(5_000),
        [
            "info node 11111111 (n1:7421) started in a cluster of 3 nodes",
            "info node 11111111 (n1:7421) is the leader"
        ]
    );
    (node.peer(2).health, node.peer(3).health) = (Health::Up, Health::Up);
    assert_eq!(node.run(60_000), ["info SAFE"]);
}

#[test]
fn a_healthy_join_is_not_a_warning() {
    let mut node = Observer::settled(1);
    node.view = healthy(2, &node.view.placement);
    node.peer(2).verdict.problems.insert(Problem::Starting);
    node.peer(2).zone = "eu/b".parse().unwrap();
    node.has_planned_moves = true;
    assert_eq!(node.run(8_000), ["info node 22222222 (n2:7421) joined in zone eu/b"]);
    node.peer(2).verdict.problems.clear();
    assert_eq!(node.run(8_000), ["info DEGRADED"]);
    node.has_planned_moves = false;
    assert_eq!(node.run(8_000), ["info shard moves finished; this node holds 8 of 8 shards"]);
}

#[test]
fn an_epoch_without_moves_is_not_an_event() {
    let mut node = Observer::settled(3);
    node.view.placement = node.view.placement.change(&[]).unwrap();
    assert_eq!(node.run(8_000), NOTHING);
}

#[test]
fn a_joined_node_that_stays_unreachable_is_a_warning() {
    let mut node = Observer::starting(3);
    node.peer(3).verdict.problems.insert(Problem::Unreachable);
    node.run(CONNECT_MS);
    assert_eq!(node.run(2_000), ["warn DEGRADED"]);
}

#[test]
fn a_death_and_a_return_are_one_event_each() {
    for is_counted_first in [true, false] {
        let mut node = Observer::settled(3);
        node.peer(2).health = Health::Suspect;
        assert_eq!(node.run(10_000), ["warn DEGRADED"]);
        node.peer(2).health = Health::Down;
        assert_eq!(node.run(60_000), ["warn node 22222222 (n2:7421) is down"]);
        assert_eq!(node.history.silent_since_ms(id(2)), Some(1_000_000 + CONNECT_MS));
        node.peer(2).starts += u64::from(is_counted_first);
        assert_eq!(node.run(1_000), NOTHING);
        node.peer(2).health = Health::Up;
        assert_eq!(node.run(2_000), ["info node 22222222 (n2:7421) is back after 1m11s", "info SAFE"]);
        node.peer(2).starts = 2;
        assert_eq!(node.run(2_000), NOTHING);
        assert_eq!(node.history.silent_since_ms(id(2)), None);
    }
}

#[test]
fn a_brief_silence_is_not_an_event_but_a_restart_is() {
    let mut node = Observer::settled(3);
    node.peer(2).health = Health::Suspect;
    assert_eq!(node.run(750), NOTHING);
    node.peer(2).health = Health::Up;
    assert_eq!(node.run(5_000), NOTHING);
    node.peer(2).starts += 1;
    assert_eq!(node.run(5_000), ["info node 22222222 (n2:7421) restarted"]);
}

#[test]
fn an_election_is_one_event_unless_it_takes_long() {
    let mut node = Observer::settled(3);
    node.view.leader = None;
    assert_eq!(node.run(ELECTION_MS), NOTHING);
    node.view.leader = Some(id(3));
    assert_eq!(node.run(1_000), ["info node 33333333 (n3:7421) is the leader"]);
    node.view.leader = None;
    assert_eq!(
        node.run(60_000),
        ["warn the control plane has no leader; changes of the cluster wait until it has one"]
    );
    node.view.leader = Some(id(3));
    assert_eq!(node.run(1_000), ["info node 33333333 (n3:7421) is the leader"]);
}

#[test]
fn a_node_that_starts_alone_records_the_outage() {
    let mut node = Observer::starting(3);
    (node.view.leader, node.peer(2).health, node.peer(3).health) = (None, Health::Down, Health::Suspect);
    assert_eq!(
        node.run(10_000)[1..],
        [
            "warn node 22222222 (n2:7421) is down",
            "warn UNAVAILABLE",
            "warn the control plane has no leader; changes of the cluster wait until it has one"
        ]
    );
}

#[test]
fn each_stage_of_a_job_is_an_event_and_its_moves_are_not() {
    let mut node = Observer::settled(4);
    let mut change = |stage: Stage| {
        let (kind, by) = (Kind::Drain(id(4)), "ada".to_owned());
        let job =
            Job { revision: 1, kind, stage, created_ms: 500, finished_ms: 91_000, by, copies: 6, bytes: 0 };
        node.view.jobs.insert(7, job);
        node.view.placement = healthy(3, &node.view.placement).placement;
        node.run(5_000)
    };
    assert_eq!(change(Stage::Running), ["info job 7 (drain 44444444) was started by ada"]);
    assert_eq!(change(Stage::Running), NOTHING);
    assert_eq!(change(Stage::Paused), ["info job 7 (drain 44444444) was paused"]);
    assert_eq!(change(Stage::Running), ["info job 7 (drain 44444444) was resumed"]);
    assert_eq!(change(Stage::Failed("no room".into())), ["warn job 7 (drain 44444444) failed: no room"]);
    assert_eq!(change(Stage::Done), ["info job 7 (drain 44444444) finished after 1m30s"]);
    let last = node.history.events().last().unwrap();
    assert_eq!((last.job, &last.node), (Some(7), &Some(id(4).to_string())));
}

#[test]
fn a_lost_node_and_its_removal_are_events() {
    let mut node = Observer::settled(4);
    node.peer(4).state = NodeState::Lost;
    assert_eq!(
        node.run(250),
        ["warn node 44444444 (n4:7421) was declared lost; its copies are rebuilt on other nodes"]
    );
    let address = node.view.nodes.remove(&id(4)).unwrap().address;
    node.view.gone.insert(id(4), Departed { address, at_ms: 0, heir: Some(id(3)) });
    assert_eq!(node.run(250), ["info node 44444444 (n4:7421) was removed and replaced by 33333333"]);
}

#[test]
fn only_the_most_recent_events_are_kept() {
    let mut node = Observer::settled(3);
    for _ in 0..EVENTS_MAX {
        node.view.autopilot_paused ^= true;
        node.run(250);
    }
    let events: Vec<&Event> = node.history.events().collect();
    assert_eq!((events.len(), events[0].number), (EVENTS_MAX, 4));
    assert_eq!(events[0].text, "the autopilot was paused");
}
