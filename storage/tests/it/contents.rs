//! Tests of data directories with missing files, or with parts from different points in time.
#![expect(clippy::disallowed_methods, reason = "the tests take files away behind the engine's back")]

use crate::world::*;
use disk::log::{Log, Options as LogOptions};
use model::{Deletion, Matcher, Replica, TimeRange};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage::{Engine, Error};

/// A data directory with blocks and several WAL segments, and its number of samples.
struct Filled {
    world: World,
    samples: usize,
}

fn count(engine: &Engine) -> usize {
    read_all(engine).values().map(|series| series.floats.len()).sum()
}

/// Writes one window of many series, enough to rotate the WAL several times.
fn fill(engine: &Engine, world: &World, window: i64) {
    world.set_now(window * WINDOW + WINDOW / 2);
    for step in 0..20 {
        let rows = (0..200).fold(Rows::default(), |rows, series| {
            rows.floats(engine, &labels("m", series), &[(window * WINDOW + step * 10, f64::from(series))])
        });
        rows.append(engine);
        engine.commit().unwrap();
    }
}

fn filled() -> Filled {
    let mut world = World::real();
    world.options.wal.segment_bytes = 2 << 10;
    let engine = world.open();
    fill(&engine, &world, 0);
    engine.flush_all().unwrap();
    fill(&engine, &world, 1);
    assert!(engine.stats().wal_segments >= 4, "{:?}", engine.stats());
    assert!(engine.stats().blocks >= 4);
    let samples = count(&engine);
    Filled { world, samples }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().flatten() {
        let target = to.join(entry.file_name());
        match entry.path().is_dir() {
            true => copy(&entry.path(), &target),
            false => drop(fs::copy(entry.path(), target).unwrap()),
        }
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut all: Vec<PathBuf> = fs::read_dir(dir).unwrap().flatten().map(|entry| entry.path()).collect();
    all.sort();
    all
}

fn refusal(world: &mut World) -> String {
    world.options.alone = true;
    let opened = world.try_open();
    world.options.alone = false;
    match opened {
        Err(Error::Refused { why, .. }) => why,
        Err(e) => panic!("another error: {e}"),
        Ok(engine) => panic!("it was opened, and {} samples are there", count(&engine)),
    }
}

/// Removes files with `take` and checks three cases: a single node refuses to start until the files are restored, a
/// replicated node reports damage, and removing the file manifest accepts the loss.
fn check(what: &str, names: &str, take: impl Fn(&Path)) {
    let mut filled = filled();
    let dir = filled.world.options.dir.clone();
    let whole = dir.with_extension("whole");
    copy(&dir, &whole);
    take(&dir);
    for _ in 0..2 {
        let why = refusal(&mut filled.world);
        assert!(why.contains(names) && why.contains("remove the file `contents`"), "{what}: {why}");
    }
    // Restoring the files over the existing directory makes it complete again.
    copy(&whole, &dir);
    filled.world.options.alone = true;
    let engine = filled.world.open();
    assert_eq!((count(&engine), engine.stats().suspect), (filled.samples, Vec::new()), "{what}");
    fill(&engine, &filled.world, 2);
    let more = count(&engine);
    drop(engine);
    assert_eq!(count(&filled.world.open()), more, "{what}");

    fs::remove_dir_all(&dir).unwrap();
    copy(&whole, &dir);
    take(&dir);
    filled.world.options.alone = false;
    let engine = filled.world.open();
    let left = count(&engine);
    assert!(left < filled.samples, "{what}");
    let damages = engine.damage();
    assert!(!damages.is_empty() && !engine.stats().suspect.is_empty(), "{what}");
    assert!(engine.stats().suspect.iter().any(|place| place.contains(names)), "{what}: {damages:?}");
    drop(engine);
    // The damage survives restarts until it is repaired.
    let engine = filled.world.open();
    assert_eq!(engine.damage(), damages, "{what}");
    damages.iter().for_each(|damage| engine.mark_repaired(damage.number).unwrap());
    drop(engine);
    assert_eq!(filled.world.open().damage(), [], "{what}");

    fs::remove_dir_all(&dir).unwrap();
    copy(&whole, &dir);
    take(&dir);
    refusal(&mut filled.world);
    fs::remove_file(dir.join("contents")).unwrap();
    filled.world.options.alone = true;
    assert_eq!(count(&filled.world.open()), left, "{what}");
    assert_eq!(count(&filled.world.open()), left, "{what}");
}

fn remove(files: &[PathBuf]) {
    assert!(!files.is_empty());
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
}

#[test]
fn a_log_that_is_missing_is_noticed() {
    check("the folder", "wal/", |dir| fs::remove_dir_all(dir.join("wal")).unwrap());
    check("its files", "wal/", |dir| remove(&files(&dir.join("wal"))));
}

#[test]
fn a_segment_that_is_missing_is_noticed_wherever_it_was() {
    check("the first", "wal/", |dir| remove(&files(&dir.join("wal"))[..1]));
    check("one in the middle", "wal/", |dir| remove(&files(&dir.join("wal"))[1..2]));
    check("the last", "wal/", |dir| {
        remove(&files(&dir.join("wal")).split_last().map(|(last, _)| vec![last.clone()]).unwrap())
    });
}

#[test]
fn a_gap_that_grows_after_it_was_repaired_is_damage_again() {
    for is_at_the_end in [true, false] {
        let Filled { mut world, .. } = filled();
        world.options.alone = false;
        for round in 0..2 {
            let segments = files(&world.options.dir.join("wal"));
            fs::remove_file(&segments[if is_at_the_end { segments.len() - 1 } else { 1 }]).unwrap();
            let engine = world.open();
            let damages = engine.damage();
            assert!(
                damages.iter().any(|damage| damage.what.contains("wal/: missing")),
                "{is_at_the_end} {round}"
            );
            damages.iter().for_each(|damage| engine.mark_repaired(damage.number).unwrap());
            Rows::default()
                .floats(&*engine, &labels("m", 0), &[(WINDOW + 1_000 + round, 1.0)])
                .append(&engine);
            engine.commit().unwrap();
        }
    }
}

#[test]
fn blocks_that_are_missing_are_noticed() {
    check("the folder", "blocks/", |dir| fs::remove_dir_all(dir.join("blocks")).unwrap());
    check("one", "of shard 2 in blocks/", |dir| remove(&files(&dir.join("blocks/default/2"))[..1]));
}

#[test]
fn parts_of_a_directory_from_different_moments_are_noticed() {
    for older in ["blocks", "wal"] {
        for list in ["contents", "blocks", "wal"] {
            let mut filled = filled();
            let dir = filled.world.options.dir.clone();
            let before = dir.with_extension("before");
            copy(&dir, &before);
            let engine = filled.world.open();
            engine.flush_all().unwrap();
            fill(&engine, &filled.world, 2);
            drop(engine);
            // Simulate a copy that was made partly before and partly after a flush, with either version of the file
            // manifest.
            fs::remove_dir_all(dir.join(older)).unwrap();
            copy(&before.join(older), &dir.join(older));
            if list == older {
                fs::copy(before.join("contents"), dir.join("contents")).unwrap();
            }
            let why = refusal(&mut filled.world);
            assert!(why.contains("missing"), "{older} {list}: {why}");
        }
    }
}

#[test]
fn a_log_that_was_cut_off_is_damage() {
    let filled = filled();
    let last = files(&filled.world.options.dir.join("wal")).pop().unwrap();
    // A clean shutdown records the end of the WAL.
    let engine = filled.world.open();
    engine.close().unwrap();
    drop(engine);
    let file = fs::OpenOptions::new().write(true).open(&last).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
    let engine = filled.world.open();
    assert!(count(&engine) < filled.samples);
    assert!(engine.stats().suspect.iter().any(|place| place.contains("log segment")), "{:?}", engine.stats());
    let damages = engine.damage();
    fill(&engine, &filled.world, 2);
    let more = count(&engine);
    drop(engine);
    let engine = filled.world.open();
    assert_eq!((count(&engine), engine.damage()), (more, damages));
}

#[test]
fn a_directory_without_a_list_opens_whole_and_gets_one() {
    let mut filled = filled();
    let dir = filled.world.options.dir.clone();
    fs::remove_file(dir.join("contents")).unwrap();
    fs::remove_file(dir.join("wal.end")).unwrap();
    filled.world.options.alone = true;
    let engine = filled.world.open();
    assert_eq!((count(&engine), engine.stats().suspect), (filled.samples, Vec::new()));
    drop(engine);
    fs::remove_dir_all(dir.join("wal")).unwrap();
    refusal(&mut filled.world);
}

#[test]
fn a_list_that_an_older_program_has_left_behind_is_made_anew() {
    let mut filled = filled();
    let dir = filled.world.options.dir.clone();
    let before = dir.with_extension("before");
    copy(&dir, &before);
    // Simulate an older version, which deletes an expired block and flushes without updating the file manifest.
    let engine = filled.world.open();
    let expired = engine.blocks()[0].path.clone();
    engine.flush_all().unwrap();
    fill(&engine, &filled.world, 2);
    let samples = count(&engine);
    drop(engine);
    fs::remove_file(expired).unwrap();
    let (log, _) =
        Log::recover(Arc::new(disk::RealVfs), &dir.join("wal"), LogOptions::default(), &mut |_| ()).unwrap();
    log.append(&[3, 1]).unwrap();
    log.commit(log.appended()).unwrap();
    drop(log);
    for name in ["contents", "wal.end"] {
        fs::copy(before.join(name), dir.join(name)).unwrap();
    }
    filled.world.options.alone = true;
    let engine = filled.world.open();
    assert_eq!(engine.stats().suspect, [""; 0]);
    assert!(count(&engine) > 0 && count(&engine) <= samples);
    drop(engine);
    remove(&files(&dir.join("wal"))[..1]);
    refusal(&mut filled.world);
}

#[test]
fn what_is_removed_on_purpose_is_not_missed() {
    let mut filled = filled();
    filled.world.options.alone = true;
    filled.world.options.retention_ms = Some(WINDOW);
    let engine = filled.world.open();
    engine.flush_all().unwrap();
    fill(&engine, &filled.world, 4);
    engine.maintain().unwrap();
    assert!(engine.stats().blocks_expired > 0);
    drop(engine);
    // The expired blocks are not reported as missing even after the retention is extended.
    filled.world.options.retention_ms = None;
    let engine = filled.world.open();
    engine.flush_all().unwrap();
    engine.forget(model::Shard(1)).unwrap();
    engine.maintain().unwrap();
    assert!(engine.digest(model::Shard(1), TimeRange::ALL).unwrap() == model::Digest::default());
    drop(engine);
    assert_eq!(filled.world.open().stats().suspect, [""; 0]);
}

#[test]
fn a_missing_block_that_is_put_back_has_no_samples_that_were_deleted_meanwhile() {
    for restarts in [false, true] {
        let Filled { world, .. } = filled();
        let block = files(&world.options.dir.join("blocks/default/2")).remove(0);
        let bytes = fs::read(&block).unwrap();
        fs::remove_file(&block).unwrap();
        let mut engine = world.open();
        let selectors = vec![vec![Matcher::equal("__name__", "m")]];
        engine.delete(1, &[Arc::new(Deletion { number: 1, selectors, range: TimeRange::ALL })]).unwrap();
        assert!(engine.clean(&mut || true).unwrap_err().to_string().contains("missing blocks"));
        fs::write(&block, bytes).unwrap();
        if restarts {
            drop(engine);
            engine = world.open();
        }
        engine.damage().iter().for_each(|damage| _ = engine.recover(damage.number).unwrap());
        assert_eq!((count(&engine), engine.damage()), (0, vec![]));
        engine.clean(&mut || true).unwrap();
    }
}

#[test]
fn what_was_deleted_stays_away_when_the_log_has_lost_the_deletion() {
    let Filled { world, .. } = filled();
    let engine = world.open();
    let selectors = vec![vec![Matcher::equal("__name__", "m")]];
    let all = Deletion { number: 1, selectors, range: TimeRange::new(0, WINDOW + WINDOW / 2) };
    engine.delete(1, &[Arc::new(all)]).unwrap();
    assert_eq!(count(&engine), 0);
    fill(&engine, &world, 2);
    let after = count(&engine);
    drop(engine);
    // The first segments contain the deleted samples, and a later one contains the deletion record.
    let segments = files(&world.options.dir.join("wal"));
    assert!(segments.len() > 4, "{segments:?}");
    for cut in 1..segments.len() - 1 {
        let home = tempfile::tempdir().unwrap();
        let mut copied = World::real();
        copied.options = world.options.clone();
        copied.options.dir = home.path().join("data");
        copied.set_now(2 * WINDOW + WINDOW / 2);
        copy(&world.options.dir, &copied.options.dir);
        fs::remove_file(files(&copied.options.dir.join("wal")).remove(cut)).unwrap();
        // The lost segment is reported as damage, but no deleted sample may reappear.
        let there = read_all(&copied.open());
        let times = there.values().flat_map(|series| series.floats.iter().map(|row| row.0));
        let old = times.filter(|t| *t < 2 * WINDOW).count();
        assert_eq!(
            old,
            0,
            "without {cut} of {}: {old} samples are back, beside {after} new ones",
            segments.len()
        );
    }
}
