//! Tests of the repair of local damage.

use super::*;
use model::{AppendOptions, Sink};

fn damage(number: u64, i: u32, range: TimeRange) -> Damage {
    Damage { number, shard: id(i).shard(SHARDS), range, what: "a page fails its checksum".to_owned() }
}

#[test]
fn damage_is_repaired_only_after_a_majority_of_the_others_was_pulled() {
    let mut net = Net::new(3, 3, 2);
    let all = Memory::new(SHARDS);
    let old = WALL - 90 * 24 * 3_600_000;
    // The first and third nodes acknowledged the row, and the first has lost it.
    put(&net, &all, 1, old, 1.0, 0b100);
    put(&net, &all, 1, old + 1, 2.0, 0b110);
    let range = TimeRange::new(old - 1_000, old + WINDOW_MS);
    net.nodes[0].replica.damage_at(damage(5, 1, range));
    net.kill(2);
    net.run(400_000);
    assert_eq!(net.nodes[0].replica.damage().len(), 1, "what only the third node has is not here yet");
    assert_eq!(net.nodes[0].repair.progress(net.now()).damages, 1);
    assert_eq!(net.nodes[0].repair.exhausted().count(), 0);
    net.start(2);
    net.nodes[2].replica.put(&series(1), &[(old, 1.0), (old + 1, 2.0)]);
    net.run(70_000);
    assert_eq!(net.nodes[0].replica.damage(), []);
    assert!(net.converged(&all));
    let progress = net.nodes[0].repair.progress(net.now());
    assert_eq!((progress.damages, progress.repaired), (0, 1));
    assert_eq!(net.errors(), [""; 0]);
}

#[test]
fn damage_waits_for_a_replica_that_is_being_dropped() {
    let mut net = Net::new(3, 3, 2);
    let all = Memory::new(SHARDS);
    let shard = id(1).shard(SHARDS);
    let [damaged, _, leaving] = net.holders(shard)[..] else { panic!("the shard lacks three copies") };
    // The damaged and the leaving replica acknowledged the row.
    let old = WALL - 90 * 24 * 3_600_000;
    put(&net, &all, 1, old, 1.0, 0b100);
    net.nodes[damaged].replica.damage_at(damage(5, 1, TimeRange::new(old, old)));

    let begin = Change::Begin { shard, from: Some(net.nodes[leaving].view.me), to: None };
    for node in 0..3 {
        let view = Arc::make_mut(&mut net.nodes[node].view);
        view.placement = view.placement.change(&[begin]).unwrap();
        net.start(node);
    }
    net.kill(leaving);
    net.run(100_000);
    assert_eq!(net.nodes[damaged].replica.damage().len(), 1);

    net.start(leaving);
    net.nodes[leaving].replica.put(&series(1), &[(old, 1.0)]);
    net.run(100_000);
    assert_eq!(net.nodes[damaged].replica.damage(), []);
    assert!(net.nodes[damaged].replica.content() == all.content());
}

#[test]
fn damage_heals_within_a_minute_though_nothing_else_is_due() {
    let mut net = Net::new(3, 3, 3);
    let all = Memory::new(SHARDS);
    let old = WALL - 90 * 24 * 3_600_000;
    net.run(200_000);
    put(&net, &all, 1, old, 1.0, 0b110);
    let holder = net.holders(id(1).shard(SHARDS))[0];
    net.nodes[holder].replica.damage_at(damage(5, 1, TimeRange::new(old, old + 10)));
    net.run(15_000);
    assert_eq!(net.nodes[holder].replica.damage(), []);
    assert!(net.converged(&all));
}

#[test]
fn damage_inside_other_damage_needs_no_further_requests() {
    let requests = |blocks: i64| {
        let mut net = Net::new(3, 3, 3);
        let all = Memory::new(SHARDS);
        net.run(200_000);

        // The node has lost its log, and several blocks of one window.
        let old = (WALL / WINDOW_MS - 1_000) * WINDOW_MS;
        let block = |n: i64| TimeRange::new(old + n * 600_000, old + n * 600_000 + 599_999);
        (0..10).for_each(|n| put(&net, &all, 1, block(n).min.0, 1.0, 0b110));
        net.nodes[0].replica.damage_at(damage(100, 1, TimeRange::ALL));
        (0..blocks).for_each(|n| net.nodes[0].replica.damage_at(damage(n as u64, 1, block(n))));

        net.questions.clear();
        net.run(20_000);
        assert_eq!(net.nodes[0].replica.damage(), []);
        assert!(net.converged(&all));
        net.questions[&(0, 1)] + net.questions[&(0, 2)]
    };
    assert_eq!(requests(10), requests(0));
}

#[test]
fn damage_of_all_replicas_at_different_places_heals_without_loss() {
    let mut net = Net::new(3, 3, 4);
    let all = Memory::new(SHARDS);
    let old = WALL - 90 * 24 * 3_600_000;
    // The replicas take turns: each window is lost on a different one.
    for window in 0..30 {
        let from = (old.div_euclid(WINDOW_MS) + window) * WINDOW_MS;
        let loser = (window % 3) as usize;
        for i in 0..8 {
            put(&net, &all, i, from + i64::from(i), f64::from(i), 0b111 & !(1 << loser));
        }
        let holder = net.holders(id(1).shard(SHARDS))[loser];
        for shard in 0..SHARDS as u16 {
            let range = TimeRange::new(from, from + WINDOW_MS - 1);
            let number = window as u64 * 10 + u64::from(shard);
            let damage = Damage { number, shard: Shard(shard), range, what: "rotten".to_owned() };
            net.nodes[holder].replica.damage_at(damage);
        }
    }
    net.run(60_000);
    assert!(net.converged(&all));
    assert!(net.nodes.iter().all(|node| node.replica.damage().is_empty()));
    assert_eq!(net.errors(), [""; 0]);
    assert!(net.logs.iter().all(|log| log.1 == Level::Info), "{:?}", net.logs);
}

#[test]
fn damage_at_the_same_place_of_all_replicas_is_merged_and_stays_open() {
    let mut net = Net::new(3, 3, 5);
    let all = Memory::new(SHARDS);
    let old = WALL - 90 * 24 * 3_600_000;
    for (t, on) in [(old, 0b001), (old + 1, 0b010), (old + 2, 0b100)] {
        put(&net, &all, 1, t, t as f64, on);
    }
    for node in &net.nodes {
        node.replica.damage_at(damage(9, 1, TimeRange::new(old, old + 5)));
    }
    net.run(60_000);
    assert!(net.converged(&all), "the union of what is left");
    assert!(net.nodes.iter().all(|node| node.replica.damage().len() == 1 && node.repair.exhausted().eq([9])));

    // One undamaged replica is no proof, but two are.
    net.nodes[0].replica.mark_repaired(9).unwrap();
    net.run(200_000);
    assert_eq!(net.nodes[2].replica.damage().len(), 1);
    net.nodes[1].replica.mark_repaired(9).unwrap();
    net.run(70_000);
    assert_eq!(net.nodes[2].replica.damage(), []);
}

#[test]
fn a_copy_that_has_moved_away_fills_damage_but_proves_nothing() {
    let mut net = Net::new(5, 2, 8);
    let all = Memory::new(SHARDS);
    let old = WALL - 90 * 24 * 3_600_000;
    put(&net, &all, 1, old, 1.0, 0b00);
    let holders = net.holders(id(1).shard(SHARDS));
    let former = (0..5).find(|node| !holders.contains(node)).unwrap();
    net.nodes[former].replica.put(&series(1), &[(old, 1.0)]);
    holders
        .iter()
        .for_each(|node| net.nodes[*node].replica.damage_at(damage(9, 1, TimeRange::new(old, old))));
    net.run(60_000);
    for node in holders.iter().map(|node| &net.nodes[*node]) {
        assert!(node.replica.content() == all.content() && node.repair.exhausted().eq([9]));
    }
}

#[test]
fn pending_damage_is_not_repaired_and_does_not_keep_peers_from_being_repaired() {
    let mut net = Net::new(3, 3, 7);
    let range = TimeRange::new(WALL - WINDOW_MS, WALL);
    net.nodes[0].replica.damage_at(damage(Damage::PENDING, 1, range));
    net.nodes[1].replica.damage_at(damage(9, 1, range));
    net.run(60_000);
    assert_eq!((net.nodes[0].replica.damage().len(), net.nodes[1].replica.damage().len()), (1, 0));
    assert_eq!(net.nodes[0].repair.exhausted().count(), 0);
}

#[test]
fn a_lonely_node_keeps_its_damage() {
    let mut net = Net::new(1, 1, 6);
    net.nodes[0].replica.damage_at(damage(1, 1, TimeRange::ALL));
    net.run(100_000);
    assert_eq!(net.nodes[0].replica.damage().len(), 1);
    assert!(net.nodes[0].repair.exhausted().eq([1]));
    assert_eq!(net.logs, []);
}

#[test]
fn rows_are_durable_before_their_damage_is_crossed_out() {
    let (replica, batch) =
        (Memory::new(SHARDS), testing::batch(&[(testing::labels("m", &[]), vec![(1, 1.0)])]));
    replica.damage_at(damage(5, 1, TimeRange::ALL));
    replica.append(&batch, AppendOptions::replicated(i64::MAX)).unwrap();
    assert_eq!(
        perform(&replica, RepairWork::CloseDamage { number: 5 }),
        Done::DamageClosed { was_open: true }
    );
    assert!(replica.has_durably(batch.series[0].id, 1, 1.0));
}
