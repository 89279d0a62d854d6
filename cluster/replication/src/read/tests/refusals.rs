//! Tests with replicas that send invalid responses, are damaged or slow, or have a different placement.

use super::*;
use crate::read::coordinator::{Coordinator, Event as ReadEvent, Mode, Outcome, ReplicaRead};
use crate::read::wire::{Chunk, VERSION};
use model::{Damage, ShardSet};
use std::assert_matches;

/// Creates three replicas. The local one lacks one sample of series 1, and all of series 2.
fn world() -> World {
    let world = World::new(3, 3, 1);
    for (node, memory) in &world.nodes {
        memory.put(&series(1), &[(10, 1.0)]);
        if *node != ME {
            memory.put(&series(1), &[(20, 2.0)]);
            memory.put(&series(2), &[(30, 3.0)]);
        }
    }
    world
}

fn refused(tamper: Tamper, why: &str) {
    for liar in [2, 3] {
        let mut world = world();
        world.tamper = Some((NodeId(liar), tamper));
        let set = world.select(world.plan(), &mut order(liar as u64)).unwrap();
        assert_eq!(content(&set).len(), 3, "the other one is believed");
        // Without the other peer, there is no quorum.
        world.fates.insert(NodeId(5 - liar), Fate::Gone);
        let error = world.select(world.plan(), &mut order(liar as u64)).err().unwrap().to_string();
        assert!(error.contains(why) && error.contains(&format!("node-{liar}:7421")), "{error}");
    }
}

fn is(chunk: &[u8], kind: u8) -> bool {
    chunk.first() == Some(&kind)
}

#[test]
fn bytes_that_make_no_sense_are_no_answer() {
    refused(|chunk| chunk[0] = b'?', "malformed");
    refused(|chunk| chunk.truncate(chunk.len() - 1), "malformed");
    refused(|chunk| chunk.clear(), "malformed");
}

#[test]
fn an_answer_that_says_less_than_it_should_is_no_answer() {
    // Drop the digests but keep their count in the end chunk.
    refused(
        |chunk| {
            if is(chunk, b'D') {
                chunk.truncate(1);
            }
        },
        "a part of it is missing",
    );
    // The header covers no shards.
    refused(
        |chunk| {
            if is(chunk, b'H') {
                *chunk = Chunk::Header { shards: Default::default(), refused: vec![] }.encode();
            }
        },
        "refused",
    );
}

#[test]
fn rows_of_series_that_were_not_asked_for_are_refused() {
    // Changing the labels changes the computed id, so the rows belong to a series that was not requested.
    let other = |chunk: &mut Vec<u8>| {
        if is(chunk, b'S') {
            let at = chunk.windows(3).position(|w| w == [1, b's', 0x12]);
            if let Some(at) = at {
                let value = at + 4;
                chunk[value] = b'9';
            }
        }
    };
    refused(other, "its answer was refused");
}

#[test]
fn a_series_given_twice_is_refused() {
    refused(
        |chunk| {
            if is(chunk, b'D') && chunk.len() > 48 {
                let first = chunk[1..25].to_vec();
                chunk[25..49].copy_from_slice(&first);
            }
        },
        "twice",
    );
}

#[test]
fn too_much_is_a_limit_that_is_named() {
    let world = world();
    let error = world.select_within(world.plan(), 60, &mut order(1)).err().unwrap();
    assert!(error.to_string().contains("limits.query_fetch_bytes_max"), "{error}");
}

#[test]
fn a_replica_under_another_placement_is_no_answer() {
    let mut world = world();
    let mut older = world.view.clone();
    older.placement = cluster_core::placement::Placement::empty(1).unwrap();
    world.views.insert(NodeId(2), older.clone());
    assert_eq!(content(&world.select(world.plan(), &mut order(1)).unwrap()).len(), 3);
    world.views.insert(NodeId(3), older);
    let error = world.select(world.plan(), &mut order(1)).err().unwrap().to_string();
    assert!(error.contains("knows only the older placement 0"), "{error}");
}

/// Returns the event of a replica that answered for all requested shards.
fn answer(ask: &ReplicaRead) -> ReadEvent {
    ReadEvent::Answered { number: ask.number, shards: ask.shards.clone(), refused: vec![] }
}

#[test]
fn newer_placement_of_a_sick_replica_ends_the_wait_for_a_silent_one() {
    let mut world = world();
    for (_, peer) in world.view.nodes.iter_mut().filter(|(node, _)| **node != ME) {
        peer.verdict.problems.insert(cluster_core::health::Problem::SlowDisk);
    }
    let mut coordinator = Coordinator::new(&world.view, &ShardSet::all(1), world.plan());
    let (own, peer): (Vec<_>, Vec<_>) =
        coordinator.step(0, ReadEvent::Tick).into_iter().partition(|ask| ask.node == ME);
    coordinator.step(1, answer(&own[0]));
    coordinator.step(1, ReadEvent::Failed { number: peer[0].number, why: FailureReason::Stale(9) });

    coordinator.step(1 + world.plan().hedge_after_ms, ReadEvent::Tick);
    assert!(coordinator.outcome().is_some() && coordinator.is_behind());
}

#[test]
fn replica_with_an_older_placement_is_asked_again_when_the_last_one_stays_silent() {
    let world = world();
    let mut coordinator = Coordinator::new(&world.view, &ShardSet::all(1), world.plan());
    let (own, peer): (Vec<_>, Vec<_>) =
        coordinator.step(0, ReadEvent::Tick).into_iter().partition(|ask| ask.node == ME);
    coordinator.step(0, answer(&own[0]));
    coordinator.step(0, ReadEvent::Failed { number: peer[0].number, why: FailureReason::Behind(0) });
    assert_eq!(coordinator.step(world.plan().hedge_after_ms, ReadEvent::Tick), []);

    let again = coordinator.step(coordinator.wake_at_ms().unwrap(), ReadEvent::Tick);
    assert_eq!(Vec::from_iter(again.iter().map(|ask| ask.node)), [peer[0].node]);
    coordinator.step(501, answer(&again[0]));
    assert_matches!(coordinator.outcome(), Some(Outcome::Done { .. }));
}

#[test]
fn only_a_newer_placement_ends_the_wait_for_a_slow_healthy_replica() {
    for (why, is_retried) in [(FailureReason::Stale(9), true), (FailureReason::Behind(0), false)] {
        let world = world();
        let mut coordinator = Coordinator::new(&world.view, &[Shard(0)].into_iter().collect(), world.plan());
        let asks = coordinator.step(0, ReadEvent::Tick);
        let (own, peer): (Vec<_>, Vec<_>) = asks.into_iter().partition(|ask| ask.node == ME);
        coordinator.step(1, answer(&own[0]));
        assert_eq!(coordinator.step(1, ReadEvent::Failed { number: peer[0].number, why }).len(), 1);
        assert!(coordinator.outcome().is_none(), "the last replica has time to answer");
        coordinator.step(1 + world.plan().hedge_after_ms, ReadEvent::Tick);
        assert_eq!(coordinator.outcome().is_some(), is_retried);
        assert!(coordinator.is_behind());
    }
}

#[test]
fn rows_are_asked_of_a_replica_that_sent_digests_if_the_first_is_slow() {
    let world = World::new(4, 3, 8);
    let is_remote = |shard: &Shard| world.view.placement.replicas(*shard).iter().all(|one| one.node != ME);
    let shards = (0..8).map(Shard).filter(is_remote).take(1).collect();
    let mut coordinator = Coordinator::new(&world.view, &shards, world.plan());
    let (rows, mut digests): (Vec<_>, Vec<_>) =
        coordinator.step(0, ReadEvent::Tick).into_iter().partition(|ask| ask.mode == Mode::Whole);
    coordinator.step(40, ReadEvent::Heard { number: rows[0].number });
    digests.extend(coordinator.step(50, ReadEvent::Tick));
    assert!(digests.len() == 2 && digests.iter().all(|ask| ask.mode == Mode::Digests));
    assert!(digests.iter().all(|ask| coordinator.step(60, answer(ask)).is_empty()));

    let again = coordinator.step(90, ReadEvent::Tick);
    assert!(again.len() == 1 && again[0].mode == Mode::Whole && again[0].node != rows[0].node);
    coordinator.step(100, answer(&again[0]));
    assert_matches!(coordinator.outcome(), Some(Outcome::Done { .. }));
}

#[test]
fn a_damaged_copy_counts_only_where_there_is_no_other() {
    let damage = |range| Damage { number: 1, shard: Shard(0), range, what: "page 7".into() };
    let mut world = world();
    world.nodes[&NodeId(2)].damage_at(damage(RANGE));
    assert_eq!(content(&world.select(world.plan(), &mut order(1)).unwrap()).len(), 3);
    assert!(world.log.borrow().iter().any(|(node, _)| *node == NodeId(3)));
    world.fates.insert(NodeId(3), Fate::Silent);
    let error = world.select(world.plan(), &mut order(1)).err().unwrap().to_string();
    assert!(error.contains("damaged: page 7") && error.contains("timed out"), "{error}");
    let plan = Plan { partial: true, ..world.plan() };
    let set = world.select(plan, &mut order(1)).unwrap();
    assert!(
        set.warnings().iter().any(|w| w.to_string().starts_with("samples may be missing: shard 0 ")),
        "{:?}",
        set.warnings()
    );

    // A single replica, first with damage outside the range being read.
    let alone = World::new(1, 1, 1);
    alone.nodes[&ME].put(&series(1), &[(10, 1.0)]);
    alone.nodes[&ME].damage_at(damage(TimeRange::new(2_000_000, 3_000_000)));
    assert!(alone.select(alone.plan(), &mut order(1)).unwrap().warnings().is_empty());
    alone.nodes[&ME].damage_at(damage(RANGE));
    let set = alone.select(alone.plan(), &mut order(1)).unwrap();
    assert_eq!(content(&set).len(), 1);
    assert_eq!(
        model::Warning::texts(set.warnings()),
        ["shard 0: samples may be missing: node-1:7421 has damaged data"]
    );
}

#[test]
fn who_is_silent_is_hedged_and_not_waited_for() {
    let mut world = world();
    for silent in [2, 3] {
        world.fates = BTreeMap::from([(NodeId(silent), Fate::Silent)]);
        // The deadline is never reached in practice, so the read must succeed by hedging.
        let plan = Plan { deadline_ms: u64::MAX, ..world.plan() };
        assert_eq!(content(&world.select(plan, &mut order(1)).unwrap()).len(), 3);
    }
}

/// Runs a select until it sends its first fetch. Returns the select and the fetch's number, target and request.
fn fetching(world: &World) -> (Select, u32, NodeId, Vec<u8>) {
    let matchers = vec![Matcher::equal("__name__", "m")];
    let selection =
        Selection { matchers, range: RANGE, series_max: 1000, shards: None, account: Default::default() };
    let plan = Plan { deadline_ms: 60_000, ..world.plan() };
    let bounds = Bounds { fetch_bytes_max: 1 << 20 };
    let mut select = Select::new(Arc::new(world.view.clone()), selection, plan, bounds);
    let mut todo: VecDeque<Effect> = select.step(0, Event::Tick).into();
    while let Some(effect) = todo.pop_front() {
        match effect {
            Effect::Own(ask) => {
                let answer = ask.perform(&world.view, &world.nodes[&ME], 1, &|| false);
                todo.extend(select.step(0, Event::Own { number: ask.number, answer }));
            }
            Effect::Send { number, to, request, .. } => {
                if let Body::Fetch { .. } = Question::decode(&request).unwrap().body {
                    return (select, number, to, request);
                }
                for chunk in world.answer(to, &request).into_iter().flatten() {
                    todo.extend(select.step(0, Event::Chunk { number, bytes: chunk }));
                }
            }
        }
    }
    panic!("nothing was fetched");
}

/// Performs the effects in `todo`, and all that follow from them, at the time `now`.
fn answer_all(world: &World, select: &mut Select, now: u64, mut todo: VecDeque<Effect>) {
    while let Some(effect) = todo.pop_front() {
        match effect {
            Effect::Own(ask) => {
                assert!(!select.is_done());
                let answer = ask.perform(&world.view, &world.nodes[&ME], 1, &|| false);
                todo.extend(select.step(now, Event::Own { number: ask.number, answer }));
            }
            Effect::Send { number, to, request, .. } => {
                for bytes in world.answer(to, &request).into_iter().flatten() {
                    todo.extend(select.step(now, Event::Chunk { number, bytes }));
                }
            }
        }
    }
}

#[test]
fn a_slow_local_disk_is_read_only_if_the_majority_needs_it() {
    let mut world = World::new(3, 3, 1);
    world.view.nodes.get_mut(&ME).unwrap().verdict.problems.insert(cluster_core::health::Problem::SlowDisk);
    let selection = Selection {
        matchers: Vec::new(),
        range: RANGE,
        series_max: 1000,
        shards: None,
        account: Default::default(),
    };
    let bounds = Bounds { fetch_bytes_max: 1 << 20 };
    let mut select = Select::new(Arc::new(world.view.clone()), selection, world.plan(), bounds);
    assert_matches!(select.step(0, Event::Tick)[..], [Effect::Send { .. }, Effect::Send { .. }]);
    assert!(select.step(60, Event::Tick).is_empty(), "the peers are only late");
    let effects = select.step(61, Event::Failed { number: 0, why: "the connection ended".into() });
    assert_matches!(effects[..], [Effect::Own(_)], "{effects:?}");
}

#[test]
fn slow_local_disk_replaces_a_peer_that_is_silent_for_half_of_the_time() {
    let mut world = World::new(3, 3, 1);
    world.view.nodes.get_mut(&ME).unwrap().verdict.problems.insert(cluster_core::health::Problem::SlowDisk);
    let mut coordinator = Coordinator::new(&world.view, &ShardSet::all(1), world.plan());
    assert_eq!(coordinator.step(0, ReadEvent::Tick).len(), 2);

    let answer = ReadEvent::Answered { number: 0, shards: ShardSet::all(1), refused: Vec::new() };
    assert_eq!(coordinator.step(60, answer), []);
    assert_eq!(coordinator.wake_at_ms(), Some(500));
    let asks = coordinator.step(500, ReadEvent::Tick);
    assert_eq!(Vec::from_iter(asks.iter().map(|ask| ask.node)), [ME]);
    assert_eq!(coordinator.wake_at_ms(), Some(500 + 500 / 3));
}

#[test]
fn a_local_result_that_arrives_during_a_fetch_changes_nothing() {
    let mut world = World::new(3, 3, 1);
    world.view.nodes.get_mut(&ME).unwrap().verdict.problems.insert(cluster_core::health::Problem::Stalled);
    for (node, memory) in &world.nodes {
        memory.put(&series(node.0 as u32), &[(10 + node.0 as i64, 1.0)]);
    }
    let matchers = vec![Matcher::equal("__name__", "m")];
    let selection =
        Selection { matchers, range: RANGE, series_max: 1000, shards: None, account: Default::default() };
    let bounds = Bounds { fetch_bytes_max: 1 << 20 };
    let mut select = Select::new(Arc::new(world.view.clone()), selection, world.plan(), bounds);
    // The peers are late, so the local copy is asked too. It answers after them, and before the fetch.
    let mut todo: VecDeque<Effect> = select.step(0, Event::Tick).into();
    todo.extend(select.step(60, Event::Tick));
    assert_matches!(todo.back(), Some(Effect::Own(_)));
    answer_all(&world, &mut select, 60, todo);
    let found = Vec::from_iter(content(&select.finish().unwrap()).into_keys());
    assert_eq!(found, [(series(2).to_string(), 12), (series(3).to_string(), 13)]);
}

#[test]
fn a_slow_fetch_is_waited_for_where_there_is_nobody_else() {
    let mut world = world();
    // One of the three nodes is known to be down.
    for node in [NodeId(2), NodeId(3)] {
        world.view.nodes.get_mut(&node).unwrap().health = cluster_core::view::Health::Up;
    }
    world.view.nodes.get_mut(&NodeId(3)).unwrap().health = cluster_core::view::Health::Down;
    let (mut select, number, to, request) = fetching(&world);
    assert_eq!(to, NodeId(2));
    for now in [100, 1_000, 10_000, 30_000] {
        assert!(select.wake_at_ms() > now && select.step(now, Event::Tick).is_empty() && !select.is_done());
    }
    for chunk in world.answer(to, &request).into_iter().flatten() {
        select.step(30_001, Event::Chunk { number, bytes: chunk });
    }
    assert_eq!(content(&select.finish().unwrap()).len(), 3);
}

#[test]
fn silent_fetch_is_given_up_after_half_of_the_time_where_another_copy_is_suspected() {
    let mut world = world();
    world.view.nodes.get_mut(&NodeId(3)).unwrap().health = cluster_core::view::Health::Suspect;
    let (mut select, ..) = fetching(&world);
    assert_eq!(select.wake_at_ms(), 30_000);
    let asked = select.step(30_000, Event::Tick);
    assert_matches!(asked[..], [Effect::Send { to: NodeId(3), .. }], "{asked:?}");
}

#[test]
fn a_silent_fetch_is_given_up_where_another_copy_is_well() {
    let world = world();
    let (mut select, _, to, _) = fetching(&world);
    assert!(select.step(500, Event::Tick).is_empty(), "half a second is not long");
    let wake = select.wake_at_ms();
    assert!(wake < 5_000);
    let asked = select.step(wake, Event::Tick);
    assert_matches!(&asked[..], [Effect::Send { to: other, .. }] if *other != to, "{asked:?}");
    assert!(!select.is_done());
}

#[test]
fn replica_whose_fetch_was_given_up_is_asked_again_if_its_substitute_fails() {
    let world = world();
    let (mut select, ..) = fetching(&world);
    let now = select.wake_at_ms();
    let [Effect::Send { number, .. }] = select.step(now, Event::Tick)[..] else { panic!("no substitute") };

    let todo = select.step(now, Event::Failed { number, why: "overloaded".to_owned() });
    answer_all(&world, &mut select, now, todo.into());
    assert_eq!(content(&select.finish().unwrap()).len(), 3);
}

#[test]
fn replica_that_was_asked_as_a_hedge_can_take_over_a_fetch() {
    let world = World::new(3, 3, 1);
    let mut coordinator = Coordinator::new(&world.view, &ShardSet::all(1), world.plan());
    let mut asks = coordinator.step(0, ReadEvent::Tick);
    asks.extend(coordinator.step(60, ReadEvent::Tick));
    assert_eq!(asks.len(), 3);

    for ask in &asks {
        let answer =
            ReadEvent::Answered { number: ask.number, shards: ShardSet::all(1), refused: Vec::new() };
        coordinator.step(61, answer);
    }
    assert!(coordinator.can_do_without(NodeId(2), |_| true));
}

#[test]
fn read_is_retried_if_the_only_peer_deletes_a_series_before_the_fetch() {
    let mut world = world();
    world.view.nodes.get_mut(&NodeId(3)).unwrap().health = cluster_core::view::Health::Down;
    let (mut select, number, to, request) = fetching(&world);

    let mut emptied = World::new(3, 3, world.view.shards());
    emptied.view = world.view.clone();
    let mut effects = Vec::new();
    for chunk in emptied.answer(to, &request).into_iter().flatten() {
        effects.extend(select.step(0, Event::Chunk { number, bytes: chunk }));
    }
    for effect in effects {
        let Effect::Send { number, .. } = effect else { panic!("{effect:?}") };
        select.step(0, Event::Failed { number, why: "connection refused".into() });
    }
    assert!(select.is_behind());
}

#[test]
fn requests_round_trip_and_every_cut_is_refused() {
    let matchers =
        vec![Matcher::equal("a", "b"), Matcher::new("c", model::MatchOp::NotMatches, "x.*|\\d").unwrap()];
    let shards: model::ShardSet = [0, 3, 64, 65_535].map(Shard).into_iter().collect();
    let selection = Selection {
        matchers: matchers.clone(),
        range: TimeRange::ALL,
        series_max: 500_000,
        shards: Some(shards.clone()),
        account: Default::default(),
    };
    let exemplars = Body::Exemplars { selectors: vec![matchers.clone(), vec![]], range: RANGE };
    let query = LabelQuery {
        selectors: vec![matchers, vec![]],
        range: RANGE,
        limit: Some(0),
        shards: Some(shards),
        account: Default::default(),
    };
    let group =
        Group { shard: Shard(9), labels: true, series: vec![model::SeriesId(1), model::SeriesId(u128::MAX)] };
    for body in [
        Body::Select { selection, mode: Mode::Digests, damaged: true, summaries: Summaries::new() },
        Body::Fetch { range: RANGE, groups: vec![group] },
        Body::Lookup { what: LookupKind::Values("é".into()), query, damaged: false },
        Body::Metadata { family: Some("up".into()) },
        Body::Metadata { family: None },
        exemplars,
    ] {
        let request = Question { epoch: 1 << 40, timeout_ms: 30_000, body };
        let bytes = request.encode();
        let again = Question::decode(&bytes).unwrap();
        assert_eq!(format!("{request:?}"), format!("{again:?}"));
        assert_eq!(again.encode(), bytes);
        assert_eq!(bytes[0], VERSION);
        for cut in 0..bytes.len() {
            assert!(Question::decode(&bytes[..cut]).is_err(), "{cut} of {}", bytes.len());
        }
    }
}

#[test]
fn digests_of_an_own_copy_that_was_given_up_meanwhile_are_passed_over() {
    let world = World::new(3, 3, 4);
    let selection = Selection {
        matchers: vec![],
        range: RANGE,
        series_max: 10,
        shards: None,
        account: Default::default(),
    };
    let bounds = Bounds { fetch_bytes_max: 1 << 20 };
    let mut select = Select::new(Arc::new(world.view.clone()), selection, world.plan(), bounds);
    select.step(0, Event::Tick);
    // Of two digest computations, the first fails and the second finishes afterwards.
    let fails = || OwnAnswer::Digests(Err(Error::Canceled));
    select.step(0, Event::Own { number: 0, answer: fails() });
    assert!(select.step(0, Event::Own { number: 1, answer: OwnAnswer::Digests(Ok(vec![7])) }).is_empty());
    assert!(!select.is_done());
}
