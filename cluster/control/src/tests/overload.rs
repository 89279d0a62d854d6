//! Tests that the autopilot tells an overloaded node from a sick one.

use super::network::LOSS_GRACE_MS;
use super::*;
use cluster_core::health::Problem;
use cluster_core::probe::{Evidence, Measurements, Report};

/// Lets all nodes learn that node 4 answers far more slowly than the others, and whether its own work explains that.
fn report_laggard(network: &mut Network, is_overloaded: bool) {
    let laggard = network.at(4).me();
    let measurements = Measurements { laggard: Some(laggard), ..Measurements::default() };
    for reporter in 1..=4 {
        let node = network.at(reporter).me();
        let report = if node == laggard {
            Report { is_overloaded, ..Report::default() }
        } else {
            Report { measurements: Some(measurements.clone()), ..Report::default() }
        };
        for n in 1..=4 {
            network.step(
                n,
                Event::Probed { node, evidence: Evidence::Reported(report.clone()), occupancy: None },
            );
        }
    }
}

#[test]
fn an_overloaded_node_among_distant_ones_is_not_sick_and_keeps_its_shards() {
    let mut network = three(51);
    network.add(4, &[1]);
    network.until("four agree", |network| network.agree(4));
    network.propose(1, Command::NoteData);
    network.until("all have their share, and nothing moves", |network| {
        let view = network.view(1).unwrap();
        let shared = view.nodes.keys().all(|id| !view.held_by(*id).is_empty());
        network.agree(4) && view.has_data && shared && view.placement.moving().next().is_none()
    });
    let laggard = network.at(4).me();
    let epoch = network.view(1).unwrap().epoch();

    network.delay = 300;
    report_laggard(&mut network, true);
    for _ in 0..3 * LOSS_GRACE_MS / 1_000 {
        network.run(1_000);
        for view in (1..=4).map(|n| network.view(n).unwrap()) {
            assert!(view.has(laggard, Problem::Overloaded));
            assert_eq!(view.epoch(), epoch);
            // Only a sickness costs a node its readiness.
            assert!(view.nodes.values().all(|peer| peer.sickness().is_none()), "{view:?}");
        }
    }

    // The same delays empty the node once its own work no longer explains them.
    report_laggard(&mut network, false);
    network.until("the slow node is empty", |network| network.view(1).unwrap().held_by(laggard).is_empty());
}
