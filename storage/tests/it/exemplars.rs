//! Tests of exemplars across restarts, deletions and retention.

use crate::world::*;
use disk::CrashVfs;
use model::{Deletion, Exemplar, Labels, Matcher, Replica, Sink, Source, TimeRange};
use std::path::Path;
use std::sync::Arc;
use storage::Engine;

fn exemplar(series: u32, timestamp: i64) -> Exemplar {
    let own = Labels::from_pairs([("trace_id", timestamp.to_string().as_str())]).unwrap();
    Exemplar { series: labels("m", series), timestamp, value: 0.5, labels: own }
}

/// Returns the timestamps of the stored exemplars, ordered by series.
fn kept(engine: &Engine) -> Vec<i64> {
    let selectors = [vec![Matcher::equal("__name__", "m")]];
    let found = engine.exemplars(&selectors, TimeRange::ALL).unwrap();
    assert!(found.items.is_sorted_by(|a, b| a < b) && found.warnings.is_empty());
    found.items.iter().map(|one| one.timestamp).collect()
}

fn delete(engine: &Engine, number: i64, series: &str, range: TimeRange) {
    let selectors = vec![vec![Matcher::equal("i", series)]];
    engine.delete(number, &[Arc::new(Deletion { number, selectors, range })]).unwrap();
}

#[test]
fn they_come_back_after_restarts_and_are_in_snapshots() {
    let mut world = World::on(Arc::new(CrashVfs::new()));
    world.set_now(5 * WINDOW);
    let mut engine = world.open();
    let all: Vec<Exemplar> = (0..3000).map(|i| exemplar(i, i64::from(i))).collect();
    assert_eq!(engine.append_exemplars(&all[..2000]).unwrap(), 2000);
    engine.maintain().unwrap();
    assert_eq!(engine.append_exemplars(&all[1000..]).unwrap(), 2000, "also those that are there already");
    let expected = kept(&engine);
    assert_eq!(expected.len(), 3000);
    for is_closed in [false, true, false] {
        match is_closed {
            true => engine.close().unwrap(),
            false => drop(engine.maintain().unwrap()),
        }
        drop(engine);
        engine = world.open();
        assert!(kept(&engine) == expected);
    }
    engine.snapshot(Path::new("/snapshot"), true).unwrap();
    world.options.dir = "/snapshot".into();
    assert!(kept(&world.open()) == expected);
}

#[test]
fn there_are_only_so_many_in_memory_and_on_the_disk() {
    let mut world = World::real();
    world.options.exemplars_max = 200;
    world.set_now(WINDOW);
    let engine = world.open();
    let all: Vec<Exemplar> = (0..300).map(|i| exemplar(i, i64::from(i))).collect();
    assert_eq!(engine.append_exemplars(&all).unwrap(), 200, "the oldest have gone again");
    let series = Labels::from_pairs([("__name__", "m"), ("long", &"x".repeat(60_000))]).unwrap();
    let folder = world.options.dir.join("exemplars");
    let mut bytes_max = 0;
    for timestamp in 300..900 {
        engine.append_exemplars(&[Exemplar { series: series.clone(), ..exemplar(0, timestamp) }]).unwrap();
        engine.maintain().unwrap();
        let bytes = world.vfs.list(&folder).unwrap().iter().map(|entry| entry.len).sum::<u64>();
        bytes_max = bytes_max.max(bytes);
    }
    assert!((15 << 20..20 << 20).contains(&bytes_max), "{bytes_max}");
    let expected = kept(&engine);
    assert_eq!(expected.last(), Some(&899));
    drop(engine);
    assert_eq!(kept(&world.open()), expected);
    world.options.exemplars_max = 0;
    let engine = world.open();
    assert_eq!((kept(&engine).len(), engine.append_exemplars(&all).unwrap()), (0, 0));
}

#[test]
fn they_go_with_the_data_of_their_series() {
    let mut world = World::real();
    world.options.retention_ms = Some(3 * WINDOW);
    world.set_now(3 * WINDOW);
    let engine = world.open();
    let windows = |series: u32| (1..=3).map(move |window| exemplar(series, window * WINDOW));
    let all: Vec<Exemplar> = (1..=2).flat_map(windows).collect();
    engine.append_exemplars(&all).unwrap();
    engine.maintain().unwrap();
    delete(&engine, 1, "1", TimeRange::new(0, 2 * WINDOW));
    assert_eq!(kept(&engine), [3, 1, 2, 3].map(|window| window * WINDOW));
    drop(engine);
    let engine = world.open();
    assert_eq!(kept(&engine), [3, 1, 2, 3].map(|window| window * WINDOW), "it is gone from the disk");
    engine.append_exemplars(&[exemplar(1, WINDOW)]).unwrap();
    delete(&engine, 2, "other", TimeRange::ALL);
    drop(engine);
    let engine = world.open();
    assert_eq!(kept(&engine), [1, 3, 1, 2, 3].map(|window| window * WINDOW), "what came later stays");

    world.set_now(5 * WINDOW);
    assert_eq!(
        kept(&engine),
        [3, 2, 3].map(|window| window * WINDOW),
        "what is past the retention is hidden"
    );
    engine.maintain().unwrap();
    world.set_now(3 * WINDOW);
    assert_eq!(kept(&engine), [3, 2, 3].map(|window| window * WINDOW), "and then removed");
    assert_eq!(engine.append_exemplars(&[exemplar(1, -1), exemplar(1, 1000 * WINDOW)]).unwrap(), 0);
}

#[test]
fn what_a_release_without_exemplars_has_deleted_does_not_come_back() {
    let world = World::real();
    world.set_now(WINDOW);
    let engine = world.open();
    engine.append_exemplars(&[exemplar(1, 1), exemplar(2, 1)]).unwrap();
    engine.close().unwrap();
    drop(engine);
    let (folder, aside) = (world.options.dir.join("exemplars"), world.options.dir.join("aside"));
    world.vfs.rename(&folder, &aside).unwrap();
    world.vfs.remove(&folder.with_extension("end")).unwrap();
    delete(&world.open(), 1, "1", TimeRange::ALL);
    world.vfs.rename(&aside, &folder).unwrap();
    let engine = world.open();
    assert_eq!(kept(&engine), [0; 0]);
    engine.append_exemplars(&[exemplar(1, 2)]).unwrap();
    engine.close().unwrap();
    drop(engine);
    assert_eq!(kept(&world.open()), [2]);
}
