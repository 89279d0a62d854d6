//! Tests of bootstrapping a replica of all shards from two peers, with real engines and messages but no network.

use crate::engines::{CLUSTER, SHARDS, WINDOWS, digests, nodes, open, two_copies, write};
use cluster_core::machine::{Machine, Now};
use cluster_core::placement::{Change, NodeId};
use cluster_core::view::View;
use cluster_replication::bootstrap::{Bootstrap, Effect, Event, Filled, Options, Report, perform, serve};
use disk::{CrashVfs, RealVfs};
use model::Shard;
use std::collections::VecDeque;
use std::sync::Arc;
use storage::Engine;

const ME: u128 = 3;

/// Returns a view in which nodes 1 and 2 hold every shard and node 3 is becoming a third replica.
fn view(me: u128) -> View {
    let begin = |shard: u32| Change::Begin { shard: Shard(shard as u16), from: None, to: Some(NodeId(ME)) };
    let placement = two_copies().change(&(0..SHARDS).map(begin).collect::<Vec<_>>()).unwrap();
    View::at_rest(CLUSTER, NodeId(me), &nodes(3), 3, placement)
}

/// Bootstraps all shards of `to`, stopping early after `events_max` events.
fn fill(
    to: &Engine,
    from: &[Arc<Engine>],
    events_max: usize,
) -> (Vec<Filled>, cluster_replication::bootstrap::Progress) {
    let options = Options { piece_bytes: 64 << 10, bytes_per_s: 1 << 40, ..Options::default() };
    let mut bootstrap = Bootstrap::new(options, 0);
    let mut events = VecDeque::from([Event::View(Arc::new(view(ME)))]);
    let (mut effects, mut filled) = (Vec::new(), Vec::new());
    for number in 0..events_max {
        if filled.len() == SHARDS as usize {
            break;
        }
        let event = events.pop_front().unwrap_or(Event::Tick);
        bootstrap.step(Now::at(number as u64), event, &mut effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Ask { token, peer, request, .. } => {
                    let engine = &from[peer.0 as usize - 1];
                    let reply = serve(&view(peer.0), &**engine, NodeId(ME), &request).unwrap().into();
                    events.push_back(Event::Answer { token, reply });
                }
                Effect::Work { token, local } => {
                    events.push_back(Event::Done { token, done: perform(to, local) });
                }
                Effect::Report(Report::Filled(one)) => filled.push(one),
                Effect::Report(report) => panic!("{report:?}"),
                Effect::Log { text, .. } => panic!("{text}"),
            }
        }
    }
    (filled, bootstrap.progress())
}

/// Returns two engines that flushed the same rows to blocks independently. The last window is empty.
fn sources() -> Vec<Arc<Engine>> {
    let source = |node: u128| {
        let engine = open(Arc::new(CrashVfs::new()), "/data".as_ref(), node);
        write(&engine, 0..WINDOWS - 1, 15_000);
        engine.flush_all().unwrap();
        // The second engine has an extra block for one window, with rows that the first engine also has.
        if node == 2 {
            write(&engine, 1..2, 60_000);
            engine.flush_all().unwrap();
        }
        engine
    };
    vec![source(1), source(2)]
}

fn is_whole(filled: &[Filled]) -> bool {
    filled.len() == SHARDS as usize && filled.iter().all(|one| one.missed == 0 && one.failure.is_none())
}

#[test]
fn a_copy_filled_with_files_of_two_others_is_equal_to_them() {
    let from = sources();
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("data");
    let to = open(Arc::new(RealVfs), &dir, ME);
    // The target already has some rows of a window that the sources hold in blocks.
    write(&to, 2..3, 30_000);
    let (filled, progress) = fill(&to, &from, 100_000);
    assert!(is_whole(&filled), "{filled:?}");
    assert_eq!(digests(&to), digests(&from[0]));
    assert!(to.verify().is_empty() && progress.refused == 0);
    let blocks = |engine: &Engine| engine.blocks().into_iter().map(|block| block.id).collect::<Vec<_>>();
    let ids = from.iter().map(|engine| blocks(engine));
    let counts = ids.map(|theirs| blocks(&to).iter().filter(|id| theirs.contains(id)).count());
    assert!(counts.clone().all(|count| count > 0), "one gave everything: {:?}", counts.collect::<Vec<_>>());
    // A second bootstrap adds no blocks, and the data survives a restart.
    let before = blocks(&to);
    assert!(is_whole(&fill(&to, &from, 100_000).0));
    assert_eq!(blocks(&to), before);
    drop(to);
    let to = open(Arc::new(RealVfs), &dir, ME);
    assert_eq!(digests(&to), digests(&from[0]));
}

#[test]
fn a_copy_that_loses_power_again_and_again_is_filled_all_the_same() {
    let from = sources();
    let mut vfs = CrashVfs::new();
    let (mut rounds, mut last) = (0, 0);
    loop {
        let to = open(Arc::new(vfs.clone()), "/data".as_ref(), ME);
        let (filled, _) = fill(&to, &from, 40 + 3 * rounds as usize);
        let blocks = to.blocks().len();
        assert!(blocks >= last, "{blocks} blocks after {last}");
        if is_whole(&filled) {
            assert_eq!(digests(&to), digests(&from[0]));
            assert!(to.verify().is_empty());
            break;
        }
        rounds += 1;
        assert!(rounds < 200, "it does not end");
        drop(to);
        // Simulate a power failure up to 39 disk operations before the end, depending on the round.
        let journal = vfs.journal();
        let exploration = disk::crash::Exploration { subsets_max: 2, samples: 1, seed: rounds };
        let after = journal.len() - (rounds as usize * 7) % journal.len().clamp(1, 40);
        let crash = journal.states(&exploration).filter(|crash| crash.after <= after).last().unwrap();
        vfs = crash.vfs;
        last = open(Arc::new(vfs.clone()), "/data".as_ref(), ME).blocks().len();
    }
    assert!(rounds > 3, "{rounds} rounds");
}

#[test]
fn bytes_of_a_copy_grow_linearly_with_the_series() {
    let [small, large] = [2_000, 20_000].map(|series| {
        let disks = [(); 3].map(|()| disk::FaultVfs::new(CrashVfs::new()));
        let engines = [0, 1, 2].map(|at| open(Arc::new(disks[at].clone()), "/data".as_ref(), at as u128 + 1));
        for source in &engines[..2] {
            crate::engines::write_series(source, series, 0..1, 120_000);
        }
        let (filled, progress) = fill(&engines[2], &engines[..2], 100_000);
        assert!(is_whole(&filled), "{filled:?}");
        assert_eq!(digests(&engines[2]), digests(&engines[0]));
        [disks.iter().map(|disk| disk.bytes_read()).sum(), progress.bytes_done]
    });
    assert!(large[0] <= 12 * small[0] && large[1] <= 12 * small[1], "{small:?} and {large:?}");
}
