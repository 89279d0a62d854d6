//! Tests of how quickly an unresponsive node is detected, and of the consequences.

use super::*;
use cluster_core::health::Problem;

/// Returns a three-node cluster with data, in which one node is silently cut off without any connection error.
fn frozen(seed: u64, pick: impl Fn(&Network) -> u16) -> (Network, u16) {
    let mut network = three(seed);
    network.propose(1, Command::NoteData);
    network.until("three agree", |network| network.agree(3));
    let frozen = pick(&network);
    network.cut.extend((1..=3).filter(|n| *n != frozen).flat_map(|n| [(frozen, n), (n, frozen)]));
    (network, frozen)
}

fn shown(network: &Network, frozen: u16) -> Vec<Health> {
    let id = network.at(frozen).me();
    (1..=3).filter(|n| *n != frozen).map(|n| network.view(n).unwrap().nodes[&id].health).collect()
}

#[test]
fn a_node_that_says_nothing_is_suspected_by_all_within_two_seconds_and_no_longer_than_it_is_silent() {
    let leader = |network: &Network| network.leader().unwrap();
    let follower = |network: &Network| (1..=3).find(|n| !network.at(*n).leads()).unwrap();
    for pick in [&leader as &dyn Fn(&Network) -> u16, &follower] {
        // Some messages take three seconds in this network. With this seed, none is in flight when the node is cut off.
        let (mut network, frozen) = frozen(30, pick);
        network.run(2_000);
        assert_eq!(shown(&network, frozen), [Health::Suspect; 2]);
        network.cut.clear();
        network.until("three agree", |network| network.agree(3));
    }
}

#[test]
fn a_suspicion_decides_nothing() {
    let (mut network, frozen) = frozen(41, |network| (1..=3).find(|n| !network.at(*n).leads()).unwrap());
    let leader = network.leader().unwrap();
    let before = (network.view(leader).unwrap().placement.clone(), network.at(leader).membership().clone());
    network.run(9_000);
    assert_eq!(shown(&network, frozen), [Health::Suspect; 2]);
    assert_eq!(
        (network.view(leader).unwrap().placement.clone(), network.at(leader).membership().clone()),
        before
    );
}

#[test]
fn slow_answers_are_no_silence() {
    let mut network = three(42);
    network.until("three agree", |network| network.agree(3));
    network.delay = 300;
    for _ in 0..600 {
        network.run(100);
        let well = |n: u16| network.view(n).unwrap().nodes.values().all(|peer| peer.health == Health::Up);
        assert!((1..=3).all(well), "after {} ms", network.now);
    }
}

#[test]
fn all_learn_who_takes_no_writes_and_whose_samples_are_damaged() {
    let mut network = three(43);
    let id = network.at(3).me();
    let shown = |network: &Network| -> Vec<(bool, bool)> {
        let of =
            |n| network.view(n).map(|view| (view.has(id, Problem::ReadOnly), view.has(id, Problem::Damaged)));
        (1..=3).filter_map(of).collect()
    };
    let report = NodeReport { disk_total: 100, disk_free: 50, ..NodeReport::default() };
    network.step(3, Event::Report(NodeReport { disk_free: 0, damage: 1, ..report }));
    network.until("all know", |network| shown(network) == [(true, true); 3]);
    network.step(3, Event::Report(report));
    network.until("all know that it is over", |network| shown(network) == [(false, false); 3]);
}

/// Returns for each other node whether its view says that node `n` is still heard.
fn still_heard(network: &Network, n: u16) -> Vec<bool> {
    let id = network.at(n).me();
    (1..=3)
        .filter(|other| *other != n)
        .map(|other| network.view(other).unwrap().nodes[&id].is_still_heard)
        .collect()
}

#[test]
fn node_without_heartbeats_is_still_heard_only_if_a_peer_hears_it() {
    let (mut network, frozen) = frozen(41, |network| (1..=3).find(|n| !network.at(*n).leads()).unwrap());
    for _ in 0..300 {
        network.run(100);
        assert_eq!(still_heard(&network, frozen), [false; 2], "after {} ms", network.now);
    }

    let leader = network.leader().unwrap();
    network.cut = [(frozen, leader), (leader, frozen)].into();
    network.until("both know that it lives", |network| still_heard(network, frozen) == [true; 2]);

    network.cut.clear();
    network.until("its heartbeats arrive", |network| still_heard(network, frozen) == [false; 2]);
}
