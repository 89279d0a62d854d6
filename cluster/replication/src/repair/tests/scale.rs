//! Tests of the cost of repair in large shards.

use super::*;
use crate::repair::message::PAGE_SERIES;
use cluster_core::health::Verdict;
use cluster_core::placement::Change;
use model::{AppendOptions, Sink};

fn rows_fetched(net: &Net, node: usize) -> u64 {
    net.nodes[node].repair.progress(net.now()).rows
}

/// Changes the verdict on the node `about` in the view of the first node.
fn judge(net: &mut Net, about: u128, verdict: Verdict) {
    Arc::make_mut(&mut net.nodes[0].view).nodes.get_mut(&NodeId(about)).unwrap().verdict = verdict;
    net.step(0, Event::View(net.nodes[0].view.clone()));
}

#[test]
fn only_the_minutes_that_differ_are_fetched() {
    let mut net = Net::new(2, 2, 1);
    let all = Memory::new(SHARDS);
    let start = (WALL / WINDOW_MS - 2) * WINDOW_MS;
    for scrape in 0..480 {
        put(
            &net,
            &all,
            1,
            start + scrape * 15_000,
            1.0,
            if [9, 400].contains(&scrape) { 0b10 } else { 0b11 },
        );
    }
    net.run(30_000);
    assert!(net.converged(&all));
    assert_eq!(rows_fetched(&net, net.holders(id(1).shard(SHARDS))[0]), 8);
}

#[test]
fn repair_waits_within_a_bound_for_hints_and_for_a_peer_that_is_catching_up() {
    for (about, intervals) in [(1, 1), (2, 6)] {
        let mut net = Net::new(2, 2, 2);
        net.nodes[1].replica.put(&series(1), &[(WALL - 200_000, 1.0)]);
        judge(&mut net, about, Verdict { is_catching_up: true, has_hints: about == 1, ..Verdict::default() });
        net.start(0);
        net.run(intervals * options().recent_interval_ms - 2_000);
        assert_eq!(rows_fetched(&net, 0), 0);
        net.run(10_000);
        assert_eq!(rows_fetched(&net, 0), 1);
    }
}

#[test]
fn a_scan_may_take_longer_than_any_timeout() {
    let mut repair = Repair::new(options(), 0);
    let mut effects = Vec::new();
    let mut ids = Vec::new();
    repair.set_upgraded([NodeId(2)].into());
    repair.step(Alone::NOW, Event::View(Arc::new(testing::view(1, 2, 2, 1))), &mut effects);
    for ms in (0..3_600_000).step_by(TICK_MS as usize) {
        let now = Now { ms, ..Alone::NOW };
        for effect in std::mem::take(&mut effects) {
            let Effect::Ask { token, request, .. } = effect else { continue };
            ids.push(RepairRequest::decode(&request).unwrap().id.unwrap());
            // The first request starts the scan, and times out.
            if ids.len() > 1 {
                repair.step(
                    now,
                    Event::Answer { token, reply: Reply::Working.encode().into() },
                    &mut effects,
                );
            }
        }
        repair.step(now, Event::Tick, &mut effects);
    }
    assert!(ids.len() > 1_000 && ids.iter().all(|id| *id == ids[0]));
    assert_eq!(repair.progress(Alone::NOW).failed, 0);
}

#[test]
fn retries_and_further_pages_are_answered_from_one_scan() {
    let view = testing::view(1, 2, 2, 1);
    let replica = Memory::new(1);
    let mut batch = model::Batch::default();
    let sample = model::Samples { timestamps: vec![1], values: vec![1.0], ..Default::default() };
    for number in 0..=PAGE_SERIES as u32 {
        batch.push(id(number), series(number).as_bytes(), &sample);
    }
    drop(replica.append(&Arc::new(batch), AppendOptions::replicated(0)).unwrap());
    let server = Server::default();
    let page = |replica: &Memory, id, from| {
        let ask = RepairQuery::Series { range: TimeRange::ALL, from, cold: Default::default() };
        let request =
            RepairRequest { epoch: view.epoch(), timeout_ms: 1, shard: Shard(0), ask, id: Some(id) };
        let (reply, _) = server.serve(0, &view, replica, NodeId(2), &request.encode()).unwrap();
        let Ok(Reply::Series { series, next }) = Reply::decode(&reply) else { panic!("no page") };
        (series.len(), next)
    };

    // A further scan would find nothing in this replica.
    let empty = Memory::new(1);
    let first = page(&replica, 1, SeriesId(0));
    assert_eq!(page(&empty, 1, SeriesId(0)), first);
    assert_eq!(page(&empty, 2, first.1.unwrap()), (1, None));
    assert_eq!(page(&empty, 3, SeriesId(0)), (0, None));
}

#[test]
fn copy_that_fails_repeatedly_says_why() {
    let mut view = testing::view(2, 1, 1, 1);
    let begin = Change::Begin { shard: Shard(0), from: None, to: Some(view.me) };
    view.placement = view.placement.change(&[begin]).unwrap();
    let filled = Notice::Filled { shard: Shard(0), since: view.placement.changed(Shard(0)) };
    let mut repair = Repair::new(options(), 0);
    let mut effects = Vec::new();
    repair.step(Alone::NOW, Event::View(Arc::new(view)), &mut effects);
    repair.step(Alone::NOW, Event::Notice(filled), &mut effects);
    assert_eq!(repair.copy_failure(), None);

    let mut warnings = Vec::new();
    for ms in (0..60_000).step_by(TICK_MS as usize) {
        let now = Now { ms, ..Alone::NOW };
        for effect in std::mem::take(&mut effects) {
            match effect {
                Effect::Ask { token, .. } => {
                    repair.step(now, Event::Failed { token, why: "reset".into() }, &mut effects)
                }
                Effect::Log { text, .. } => warnings.push(text),
                _ => {}
            }
        }
        repair.step(now, Event::Tick, &mut effects);
    }
    assert_eq!(repair.copy_failure(), Some("cannot copy shard 0 from node 1 at node-1:7421: reset"));
    assert_eq!(warnings, ["cannot compare shard 0 with node 1 at node-1:7421: reset; retrying"]);
}

#[test]
fn repaired_rows_count_as_catching_up_only_after_an_absence() {
    let rows = |offset: i64| [0, 1, 2].map(|window| (WALL - 200_000 - window * WINDOW_MS + offset, 1.0));
    for has_restarted in [false, true] {
        let mut net = Net::new(2, 2, 3);
        net.nodes.iter().for_each(|node| node.replica.put(&series(1), &rows(0)));
        net.run(10_000);
        net.delay_ms = 1_000;
        net.nodes[1].replica.put(&series(1), &rows(1));
        if has_restarted {
            net.start(0);
        }

        let mut states = Vec::new();
        for _ in 0..150 {
            net.run(TICK_MS);
            states.push(net.nodes[0].repair.progress(net.now()).is_catching_up);
        }
        assert!(rows_fetched(&net, 0) > 0);
        assert_eq!(states.contains(&true), has_restarted);
        assert_eq!(states.last(), Some(&false));
    }
}
