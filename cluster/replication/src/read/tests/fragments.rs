//! Tests of the division into parts, and of the decision to stop waiting for an owner.

use super::*;
use crate::read::fragment::{Delegation, accept, divide, respond};
use crate::read::request::{Event, Token};
use cluster_core::view::Health;
use model::ShardSet;
use model::fragment::{Fragment, Part};

fn selection(hours: i64) -> Selection {
    let (matchers, range) = (vec![Matcher::equal("__name__", "m")], TimeRange::new(0, hours * 3_600_000));
    Selection { matchers, range, series_max: 1000, shards: None, account: Default::default() }
}

/// Returns a cluster of 64 shards, in which this node has ten series of each.
fn world(nodes: u128) -> World {
    let world = World::new(nodes, 3, 64);
    let mut counts = [0; 64];
    for labels in (0..2000).map(series) {
        let count = &mut counts[usize::from(world.shard(&labels).0)];
        if *count < 10 {
            *count += 1;
            world.nodes[&ME].put(&labels, &[(10, 1.0)]);
        }
    }
    world
}

fn parts(world: &World, node: NodeId) -> Vec<Part> {
    divide(&world.view_of(node), &world.nodes[&node], &selection(1), Consistency::Majority).parts
}

#[test]
fn every_node_divides_the_shards_evenly_among_their_replicas_in_the_same_way() {
    for nodes in [3, 4, 9] {
        let mut world = world(nodes);
        let expected = parts(&world, ME);
        world.view.nodes.get_mut(&NodeId(2)).unwrap().health = Health::Down;
        assert!(world.nodes.keys().all(|node| parts(&world, *node) == expected));
        let mut shards: Vec<Shard> = expected.iter().flat_map(|part| part.shards.iter()).collect();
        shards.sort();
        assert_eq!(shards, ShardSet::all(64).iter().collect::<Vec<_>>());
        for Part { shards, owner } in expected {
            assert!(shards.iter().all(|shard| world.replicas(shard).contains(&NodeId(owner))));
            assert!(
                shards.len() <= 64usize.div_ceil(nodes as usize) + 1,
                "{} of 64 on {nodes} nodes",
                shards.len()
            );
        }
    }
}

#[test]
fn the_size_from_which_a_selection_is_divided_follows_the_placement_and_the_range() {
    let series_min = |nodes, hours, consistency| {
        let world = world(nodes);
        divide(&world.view, &world.nodes[&ME], &selection(hours), consistency).series_min
    };
    let usual = series_min(3, 1, Consistency::Majority);
    assert_eq!(series_min(3, 1, Consistency::One), usual);
    assert!((1..usual).contains(&series_min(9, 1, Consistency::Majority)));
    assert_eq!([3, 9].map(|nodes| series_min(nodes, 10_000, Consistency::Majority)), [128, 0]);
}

#[test]
fn only_wide_selections_with_a_quorum_are_delegated() {
    let is_delegated = |world: &World, hours, consistency| {
        divide(&world.view, &world.nodes[&ME], &selection(hours), consistency).is_delegated
    };
    let (mut three, nine) = (world(3), world(9));
    assert_eq!(
        [0, 8, 100].map(|hours| is_delegated(&three, hours, Consistency::Majority)),
        [false, false, true]
    );
    assert_eq!(
        [0, 8, 100].map(|hours| is_delegated(&nine, hours, Consistency::Majority)),
        [false, true, true]
    );
    assert_eq!([&three, &nine].map(|world| is_delegated(world, 100, Consistency::One)), [false, true]);
    three.view.nodes.get_mut(&NodeId(2)).unwrap().health = Health::Down;
    assert_eq!(
        [Consistency::Majority, Consistency::All].map(|level| is_delegated(&three, 100, level)),
        [true, false]
    );
}

#[test]
fn an_owner_compares_its_part_with_few_peers() {
    let world = world(3);
    let own = parts(&world, ME).into_iter().find(|part| part.owner == ME.0).unwrap();
    let asks = Coordinator::new(&world.view, &own.shards, world.plan()).step(0, Heard::Tick);
    assert_eq!(
        asks.iter().map(|ask| (ask.node == ME, ask.mode)).collect::<Vec<_>>(),
        [(true, Mode::Whole), (false, Mode::Digests)]
    );
}

/// Delivers an owner's response without its last `lost` chunks, and then the end of the stream.
fn deliver(
    delegation: &mut Delegation,
    number: u32,
    result: Result<(ShardSet, Vec<u8>), FailureReason>,
    lost: usize,
) {
    let (token, mut chunks) = (Token { number, ..Token::default() }, Vec::new());
    let mut emit = |chunk| {
        chunks.push(chunk);
        Ok(())
    };
    respond(result, &mut emit).unwrap();
    chunks.truncate(chunks.len() - lost);
    chunks.into_iter().for_each(|chunk| delegation.step(Event::Chunk(token, chunk)));
    delegation.step(Event::Failed(token, "the connection ended".into()));
}

#[test]
fn a_part_is_evaluated_locally_unless_its_owner_replies_in_full_and_in_time() {
    let parts: Vec<Part> =
        (0..6).map(|n| Part { shards: [Shard(n)].into_iter().collect(), owner: n.into() }).collect();
    let result = |part: usize| Ok((parts[part].shards.clone(), vec![7; 600_000]));
    let mut delegation = Delegation::new(&parts, |part| part.owner != 2, 1000, 50, 60_000);
    assert_eq!(delegation.wake_at_ms(), Some(31_000));
    assert_eq!(delegation.next(1000), Some((2, None)));
    deliver(&mut delegation, 0, result(0), 0);
    deliver(&mut delegation, 1, result(1), 1);
    deliver(&mut delegation, 3, result(0), 0);
    deliver(&mut delegation, 4, Err(FailureReason::Malformed("an older release".into())), 0);
    assert_eq!(delegation.next(1100), Some((0, Some(vec![7; 600_000]))));
    assert_eq!(
        [1100, 1200, 1300].map(|now_ms| delegation.next(now_ms)),
        [1, 3, 4].map(|part| Some((part, None)))
    );
    // The first part took 100 ms.
    assert_eq!((delegation.next(1499), delegation.wake_at_ms()), (None, Some(1500)));
    assert_eq!(delegation.next(1500), Some((5, None)));
    deliver(&mut delegation, 5, result(5), 0);
    assert_eq!((delegation.next(1800), delegation.wake_at_ms()), (None, None));
}

#[test]
fn an_owner_accepts_a_fragment_only_under_its_own_placement() {
    let (view, account) = (World::new(3, 3, 4).view, model::Account::default());
    let fragment =
        Fragment { program: vec![1, 2], filters: vec![selection(1).matchers], account: account.clone() };
    let request =
        FragmentRequest { fragment, shards: ShardSet::all(2), consistency: Consistency::All, oldest: -5 };
    let encode = |epoch| Question { epoch, timeout_ms: 9, body: Body::Fragment(request.clone()) }.encode();
    assert!(Question::is_fragment(&encode(view.epoch())));
    let accepted = accept(&view, &encode(view.epoch()), &account).unwrap();
    assert_eq!(format!("{accepted:?}"), format!("{:?}", (&request, 9)));
    assert_eq!(
        accept(&view, &encode(view.epoch() + 1), &account).err(),
        Some(FailureReason::Behind(view.epoch()))
    );
}
