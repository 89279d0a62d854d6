//! Tests of block files that change, fail or disappear while the engine uses them.

use crate::world::*;
use disk::fault::{Fault, Operation, Rule};
use disk::{CrashVfs, FaultVfs, OpenMode, RealVfs, Vfs};
use model::{Error, Labels, Recovery, Replica, Samples, Selection, SeriesSet, Shard, Source, TimeRange};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use storage::Engine;
use storage::block::Meta;

const SERIES: u32 = 20;

/// Opens an engine with one shard and two flushed windows, whose values fill several pages.
fn filled(mut world: World) -> (World, Arc<Engine>) {
    world.options.shards = 1;
    world.set_now(2 * WINDOW);
    let engine = world.open();
    fill(&engine);
    (world, engine)
}

fn fill(engine: &Engine) {
    for series in 0..SERIES {
        let noise = |t: i64| {
            let mixed = (t as u64 + 7 * u64::from(series)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            f64::from_bits(0x3ff0_0000_0000_0000 | mixed >> 12)
        };
        let rows: Vec<(i64, f64)> = (0..2 * WINDOW).map(|t| (t, noise(t))).collect();
        write(engine, &labels("m", series), &rows);
    }
    engine.flush_all().unwrap();
}

fn first(engine: &Engine) -> Meta {
    engine.blocks().into_iter().find(|meta| meta.range.min.0 == 0).unwrap()
}

fn select(engine: &Engine, range: TimeRange) -> Result<Box<dyn SeriesSet>, Error> {
    engine.select(&Selection {
        matchers: vec![],
        range,
        series_max: usize::MAX,
        shards: None,
        account: Default::default(),
    })
}

/// Returns the number of unreadable series, and checks that all other series return only samples that were written.
fn refused(set: Result<Box<dyn SeriesSet>, Error>, whole: &BTreeMap<Labels, Plain>) -> usize {
    let set = match set {
        Ok(set) => set,
        Err(Error::Corrupt { .. } | Error::Io { .. }) => return SERIES as usize,
        Err(e) => panic!("{e}"),
    };
    let (mut refused, mut samples) = (0, Samples::default());
    for i in 0..set.len() {
        match set.read(i, TimeRange::ALL, &mut samples) {
            Ok(()) => {
                let before = &whole[&set.labels(i)].floats;
                assert!(plain(&samples).floats.iter().all(|row| before.contains(row)), "other samples");
            }
            Err(Error::Corrupt { .. } | Error::Io { .. }) => refused += 1,
            Err(e) => panic!("{e}"),
        }
    }
    refused
}

/// Checks that a read detects the damaged block, that maintenance quarantines it, and that the rest is served.
fn is_set_aside(engine: &Engine, damaged: &Meta, whole: &BTreeMap<Labels, Plain>) {
    assert!(refused(select(engine, TimeRange::ALL), whole) > 0, "nobody has noticed");
    engine.maintain().unwrap();
    let damages = engine.damage();
    assert_eq!(damages.iter().map(|damage| damage.range).collect::<Vec<_>>(), [damaged.range]);
    let name = damaged.path.file_name().unwrap().to_str().unwrap();
    assert!(damages[0].what.contains(name), "{}", damages[0].what);
    assert_eq!(refused(select(engine, TimeRange::ALL), whole), 0);
    let later = TimeRange::new(WINDOW, 2 * WINDOW - 1);
    assert!(read(engine, &[], later).values().all(|plain| plain.floats.len() == WINDOW as usize));
    engine.mark_repaired(damages[0].number).unwrap();
    assert_eq!(engine.damage(), []);
}

#[test]
fn a_bit_that_flips_on_the_disk_after_it_was_read_never_gives_another_number() {
    let (world, engine) = filled(World::real());
    let (whole, meta) = (read_all(&engine), first(&engine));
    let file = world.vfs.open(&meta.path, OpenMode::Write).unwrap();
    let mut byte = [0];
    assert!(file.read_exact_at(&mut byte, meta.bytes / 2).unwrap());
    file.write_all_at(&[byte[0] ^ 16], meta.bytes / 2).unwrap();
    is_set_aside(&engine, &meta, &whole);
}

fn quarantined(world: &World) -> usize {
    world.vfs.list(Path::new("/data/quarantine")).unwrap_or_default().len()
}

/// Returns a disk, and an engine on it that quarantines unreadable blocks after `grace_ms`.
fn on_faulty_disk(grace_ms: u64) -> (FaultVfs<CrashVfs>, World, Arc<Engine>) {
    let vfs = FaultVfs::new(CrashVfs::new());
    let mut world = World::on(Arc::new(vfs.clone()));
    world.options.unreadable_grace_ms = grace_ms;
    let (world, engine) = filled(world);
    (vfs, world, engine)
}

fn bad_sector(meta: &Meta, at: u64) -> Rule {
    Rule::new(Operation::Read, Fault::Eio).path(&meta.file_name()).bytes(at..at + 512)
}

#[test]
fn a_passing_read_error_changes_no_file() {
    let (vfs, world, engine) = on_faulty_disk(u64::MAX);
    let whole = read_all(&engine);
    let blocks = engine.blocks();
    vfs.add(Rule::new(Operation::Read, Fault::Eio).path(".block"));
    assert!(refused(select(&engine, TimeRange::ALL), &whole) > 0);
    engine.scrub_step(u64::MAX).unwrap();
    engine.maintain().unwrap();
    assert_eq!(Vec::from_iter(engine.damage().iter().map(model::Damage::is_pending)), [true, true]);
    vfs.clear();
    engine.maintain().unwrap();
    assert_eq!((engine.damage(), engine.blocks(), quarantined(&world)), (vec![], blocks, 0));
    assert_eq!(read_all(&engine), whole);
}

#[test]
fn one_bad_read_is_not_damage() {
    let (vfs, _world, engine) = on_faulty_disk(0);
    let whole = read_all(&engine);
    for nth in 1..=8 {
        vfs.clear();
        vfs.add(Rule::new(Operation::Read, Fault::Flip).path(".block").nth(nth));
        assert_eq!((read_all(&engine) == whole, engine.damage()), (true, vec![]), "read {nth}");
    }
}

#[test]
fn a_sector_that_stays_unreadable_is_set_aside() {
    let (vfs, _world, engine) = on_faulty_disk(0);
    let whole = read_all(&engine);
    let meta = first(&engine);
    vfs.add(bad_sector(&meta, meta.bytes / 2));
    is_set_aside(&engine, &meta, &whole);
}

#[test]
fn a_quarantined_file_is_kept_until_it_can_be_read_again() {
    let (vfs, world, engine) = on_faulty_disk(0);
    let whole = read_all(&engine);
    drop(engine);
    vfs.add(Rule::new(Operation::Read, Fault::Eio).path(".block"));
    drop(world.open());
    let engine = world.open();
    let damage = engine.damage();
    assert!(damage.iter().all(|damage| engine.recover(damage.number).is_err()));
    assert_eq!((engine.damage().len(), quarantined(&world)), (2, 2));
    vfs.clear();
    assert!(damage.iter().all(|damage| engine.recover(damage.number).unwrap() == Recovery::Complete));
    drop(engine);
    let engine = world.open();
    assert_eq!((engine.damage(), quarantined(&world)), (vec![], 0));
    assert_eq!(read_all(&engine), whole);
}

#[test]
fn a_start_completes_the_quarantine_of_a_block_that_is_still_unreadable() {
    let (vfs, world, engine) = on_faulty_disk(0);
    let (whole, meta) = (read_all(&engine), first(&engine));
    vfs.add(bad_sector(&meta, meta.bytes / 2));
    vfs.add(Rule::new(Operation::Rename, Fault::Eio).path(&meta.file_name()));
    engine.scrub_step(u64::MAX).unwrap();
    assert!(engine.maintain().is_err());
    drop(engine);

    // The block opens, but its sector stays unreadable until after the start.
    vfs.clear();
    vfs.add(bad_sector(&meta, meta.bytes / 2));
    let engine = world.open();
    vfs.clear();

    // With another sample in that time, no digest can prove that the block's samples are back.
    write(&engine, &labels("other", 0), &[(1, 1.0)]);
    engine.maintain().unwrap();
    let [damage] = &engine.damage()[..] else { panic!("{:?}", engine.damage()) };
    assert_eq!(engine.recover(damage.number).unwrap(), Recovery::Complete);
    assert_eq!(engine.damage(), []);

    let found = read_all(&engine);
    assert!(whole.iter().all(|(labels, samples)| found[labels] == *samples));
}

#[test]
fn a_recovered_block_is_not_missing_after_a_restart() {
    let (vfs, world, engine) = on_faulty_disk(0);
    let whole = read_all(&engine);
    let old = first(&engine);
    vfs.add(Rule::new(Operation::Read, Fault::Eio).path(&old.file_name()));
    vfs.add(Rule::new(Operation::Rename, Fault::Eio).path("contents"));
    engine.scrub_step(u64::MAX).unwrap();
    // The block is taken out of use, but its file stays and is still listed.
    assert!(engine.maintain().is_err());
    assert!(!engine.blocks().contains(&old) && quarantined(&world) == 0);
    vfs.clear();
    assert_eq!(engine.recover(engine.damage()[0].number).unwrap(), Recovery::Complete);
    drop(engine);
    let engine = world.open();
    assert_eq!(engine.damage(), []);
    assert_eq!(read_all(&engine), whole);
}

#[test]
fn the_loss_of_a_recovered_block_is_noticed() {
    let (vfs, world, engine) = on_faulty_disk(0);
    vfs.add(Rule::new(Operation::Read, Fault::Eio).path(&first(&engine).file_name()));
    engine.scrub_step(u64::MAX).unwrap();
    engine.maintain().unwrap();
    vfs.clear();
    let before = engine.blocks();
    assert_eq!(engine.recover(engine.damage()[0].number).unwrap(), Recovery::Complete);
    let recovered = engine.blocks().into_iter().find(|block| !before.contains(block)).unwrap();
    drop(engine);
    vfs.remove(&recovered.path).unwrap();
    let damage = world.open().damage();
    assert!(damage.iter().any(|damage| damage.what.contains(&*recovered.file_name())), "{damage:?}");
}

#[test]
fn a_bad_page_is_restored_from_another_damaged_copy() {
    let copies = [1, 2].map(|page| {
        let (vfs, world, engine) = on_faulty_disk(0);
        let whole = read_all(&engine);
        vfs.inner().flip_bit(&first(&engine).path, page * model::BLOCK_PAGE + 9, 1).unwrap();
        engine.scrub_step(u64::MAX).unwrap();
        engine.maintain().unwrap();
        (world, engine, whole)
    });
    let [(world, engine, whole), (_, peer, _)] = &copies;
    let number = engine.damage()[0].number;
    let Recovery::Lacks(pages) = engine.recover(number).unwrap() else { panic!("a page is bad") };
    let [page] = &pages[..] else { panic!("{pages:?}") };
    assert!(!engine.restore_page(number, page, &engine.read_page(page)[0]).unwrap());
    assert!(engine.restore_page(number, page, &peer.read_page(page)[0]).unwrap());
    assert_eq!(engine.recover(number).unwrap(), Recovery::Complete);
    assert_eq!((&read_all(engine), quarantined(world)), (whole, 0));
}

#[test]
fn damage_closes_when_its_digest_is_back_and_not_before() {
    for is_running in [true, false] {
        let (vfs, world, mut engine) = on_faulty_disk(0);
        vfs.remove(&first(&engine).path).unwrap();
        if !is_running {
            drop(engine);
            engine = world.open();
        }
        engine.scrub_step(u64::MAX).unwrap();
        engine.maintain().unwrap();
        let number = engine.damage()[0].number;
        write(&engine, &labels("m", 0), &[(0, 0.0)]);
        assert!(!matches!(engine.recover(number), Ok(Recovery::Complete)));
        fill(&engine);
        assert_eq!((engine.recover(number).unwrap(), engine.damage()), (Recovery::Complete, vec![]));
    }
}

#[test]
fn a_flush_that_cannot_read_its_block_leaves_no_file() {
    let (vfs, world, engine) = on_faulty_disk(0);
    let count = || world.vfs.list(first(&engine).path.parent().unwrap()).unwrap().len();
    write(&engine, &labels("late", 0), &[(2 * WINDOW, 1.0)]);
    vfs.add(Rule::new(Operation::Read, Fault::Eio).path("/2000-"));
    engine.flush_all().unwrap_err();
    vfs.clear();
    engine.flush_all().unwrap();
    engine.maintain().unwrap();
    assert_eq!((count(), engine.blocks().len()), (3, 3));
}

#[test]
fn an_unreadable_log_prevents_the_start_and_stays_whole() {
    let (vfs, world, engine) = on_faulty_disk(0);
    write(&engine, &labels("late", 0), &[(2 * WINDOW, 1.0)]);
    engine.commit().unwrap();
    let whole = read_all(&engine);
    drop(engine);
    vfs.add(Rule::new(Operation::Read, Fault::Eio).path(".log"));
    let error = world.try_open().err().expect("it is refused").to_string();
    assert!(error.contains("remove the file `contents`"), "{error}");
    vfs.clear();
    assert_eq!(read_all(&world.open()), whole);
}

#[test]
fn a_footer_that_cannot_be_read_names_its_file_and_the_node_starts() {
    let vfs = FaultVfs::new(CrashVfs::new());
    let (world, engine) = filled(World::on(Arc::new(vfs.clone())));
    let meta = first(&engine);
    drop(engine);
    let name = meta.path.file_name().unwrap().to_str().unwrap();
    vfs.add(Rule::new(Operation::Read, Fault::Eio).path(name).bytes(meta.bytes - 512..meta.bytes));
    let engine = world.open();
    let suspect = engine.stats().suspect;
    assert!(suspect.len() == 1 && suspect[0].contains(name), "{suspect:?}");
    assert_eq!(engine.damage().iter().map(|damage| damage.range).collect::<Vec<_>>(), [meta.range]);
    assert_eq!(read_all(&engine).len(), SERIES as usize, "the other window is served");
    assert_eq!(world.vfs.list(Path::new("/data/quarantine")).unwrap().len(), 1);
}

#[test]
fn a_file_that_is_cut_or_replaced_or_removed_under_a_running_engine_is_damage() {
    type Change = fn(&Path, &Path);
    let changes: [(&str, Change); 4] = [
        ("truncate", |path, _| {
            let file = RealVfs.open(path, OpenMode::Write).unwrap();
            file.set_len(file.len().unwrap() / 2).unwrap();
        }),
        ("cp", |path, other| assert!(std::fs::copy(other, path).unwrap() > 0)),
        ("mv", |path, other| {
            let copy = path.with_extension("copy");
            std::fs::copy(other, &copy).unwrap();
            RealVfs.rename(&copy, path).unwrap();
        }),
        ("rm", |path, _| RealVfs.remove(path).unwrap()),
    ];
    for (what, change) in changes {
        println!("{what}");
        let (_world, engine) = filled(World::real());
        let (whole, meta) = (read_all(&engine), first(&engine));
        let other = engine.blocks().into_iter().find(|other| other.id != meta.id).unwrap();
        change(&meta.path, &other.path);
        // An open handle still reads the original file after `mv` or `rm`, so only the scrub detects the change.
        if what == "mv" || what == "rm" {
            assert_eq!(engine.scrub_step(u64::MAX).unwrap().damaged, 1);
            engine.maintain().unwrap();
            assert_eq!(engine.damage().len(), 1);
            assert_eq!(refused(select(&engine, TimeRange::ALL), &whole), 0);
        } else {
            is_set_aside(&engine, &meta, &whole);
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
fn blocks_cost_no_map_and_few_open_files_however_many_there_are() {
    let mut world = World::real();
    world.options.shards = 16;
    world.set_now(20 * WINDOW);
    let engine = world.open();
    for window in 0..20 {
        for series in 0..100 {
            write(&engine, &labels("m", series), &[(window * WINDOW, f64::from(series))]);
        }
        engine.flush_all().unwrap();
    }
    assert_eq!(read_all(&engine).len(), 100);
    let blocks = engine.blocks().len();
    assert!(blocks > 250, "{blocks}");
    let dir = world.options.dir.join("blocks");
    let dir = dir.to_str().unwrap();
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
    assert_eq!(maps.lines().filter(|line| line.contains(dir)).count(), 0);
    let open = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| {
        let target = std::fs::read_link(entry.ok()?.path()).ok()?;
        target.to_str().map(|target| target.contains(dir))
    });
    let open = open.filter(|is_ours| *is_ours).count();
    assert!(open <= 64, "{open} open files for {blocks} blocks");
}

/// Checks that a running query returns all selected data even though `change` removes block files.
fn goes_on(what: &str, change: impl FnOnce(&World, &Engine)) {
    let (world, engine) = filled(World::real());
    let whole = read_all(&engine);
    let set = select(&engine, TimeRange::ALL).unwrap();
    let paths: Vec<_> = engine.blocks().into_iter().map(|meta| meta.path).collect();
    change(&world, &engine);
    assert!(paths.iter().any(|path| !path.exists()), "{what} leaves all files in their places");
    let mut samples = Samples::default();
    for i in 0..set.len() {
        set.read(i, TimeRange::ALL, &mut samples).unwrap_or_else(|e| panic!("{what}: {e}"));
        assert_eq!(plain(&samples), whole[&set.labels(i)], "{what}");
    }
    // Once the query ends, no deleted file stays open and uses disk space.
    drop(set);
    #[cfg(target_os = "linux")]
    for entry in std::fs::read_dir("/proc/self/fd").unwrap().flatten() {
        let target = std::fs::read_link(entry.path()).unwrap_or_default();
        let target = target.to_string_lossy().into_owned();
        assert!(!paths.iter().any(|path| target == format!("{} (deleted)", path.display())), "{target}");
    }
}

#[test]
fn a_query_goes_on_when_its_blocks_are_removed_or_set_aside() {
    goes_on("a shard that is given up", |_, engine| {
        engine.forget(Shard(0)).unwrap();
        engine.maintain().unwrap();
    });
    goes_on("a block that is set aside", |world, engine| {
        // Corrupt the footer, which the query does not read again.
        let meta = first(engine);
        let file = world.vfs.open(&meta.path, OpenMode::Write).unwrap();
        let mut bytes = [0; 8];
        assert!(file.read_exact_at(&mut bytes, meta.bytes - 8).unwrap());
        file.write_all_at(&[0; 8], meta.bytes - 8).unwrap();
        assert_eq!(engine.scrub_step(u64::MAX).unwrap().damaged, 1);
        engine.maintain().unwrap();
    });
}

/// Returns an engine whose blocks count as large, and the first of which has two bad pages, of which it has found one.
fn with_bad_pages(is_replicated: bool) -> (World, Arc<Engine>) {
    let mut world = World::on(Arc::new(CrashVfs::new()));
    world.options.large_block_bytes = 0;
    let (world, engine) = filled(world);
    engine.set_replicated(is_replicated);
    let file = world.vfs.open(&first(&engine).path, OpenMode::Write).unwrap();
    for page in [0, 1] {
        file.write_all_at(b"rotten", page * model::BLOCK_PAGE + 100).unwrap();
    }
    engine.scrub_step(u64::MAX).unwrap();
    engine.maintain().unwrap();
    assert!(engine.damage()[0].is_pending());
    (world, engine)
}

#[test]
fn bad_pages_of_a_large_block_are_restored_in_place() {
    let (_world, peer) = filled(World::on(Arc::new(CrashVfs::new())));
    let (world, engine) = with_bad_pages(true);
    let blocks = engine.blocks();
    for page in engine.bad_pages() {
        engine.compact(&mut || true).unwrap();
        let restore = |bytes: &[u8]| engine.restore_page(model::Damage::PENDING, &page, bytes).unwrap();
        assert!(!restore(&[0; model::BLOCK_PAGE as usize]));
        assert!(restore(&peer.read_page(&page)[0]));
    }
    engine.maintain().unwrap();
    assert_eq!((engine.damage(), engine.blocks(), quarantined(&world)), (vec![], blocks, 0));
    assert_eq!(read_all(&engine), read_all(&peer));
}

#[test]
fn a_large_block_is_salvaged_by_compaction() {
    let (world, engine) = with_bad_pages(false);
    engine.compact(&mut || false).unwrap();
    assert_eq!(quarantined(&world), 0, "a cancelled salvage changes nothing");
    engine.maintain().unwrap();
    engine.compact(&mut || true).unwrap();
    assert_eq!((engine.damage()[0].is_pending(), quarantined(&world)), (false, 1));
    assert_eq!(read_all(&engine).len(), SERIES as usize);
}

#[test]
fn digest_of_a_merge_in_several_files_reads_only_their_shared_series() {
    let vfs = FaultVfs::new(CrashVfs::new());
    let mut world = World::on(Arc::new(vfs.clone()));
    world.options.shards = 1;
    world.options.compaction_quiet_ms = 0;
    world.options.block_series_max = 40;
    world.options.block_cache_bytes = 1 << 20;
    world.set_now(20 * WINDOW);
    let engine = world.open();
    let mut rng = disk::Rng(1);
    for series in 0..90 {
        // Each window has fewer series than the limit.
        let times = (0..4 * WINDOW).map(|t| t + i64::from(series % 3) * 4 * WINDOW);
        write(
            &engine,
            &labels("m", series),
            &Vec::from_iter(times.map(|t| (t, f64::from_bits(rng.next_u64() >> 2)))),
        );
    }
    engine.flush_all().unwrap();
    engine.compact(&mut || true).unwrap();
    write(&engine, &labels("m", 51), &[(5, f64::MAX)]);

    let before = vfs.bytes_read();
    let digest = engine.digest(Shard(0), TimeRange::ALL).unwrap();
    let read = vfs.bytes_read() - before;
    let by_series = engine.series_digests(Shard(0), TimeRange::ALL).unwrap();
    assert_eq!(digest, by_series.into_iter().map(|(_, digest)| digest).sum());
    assert_eq!(
        Vec::from_iter(engine.blocks().iter().map(|block| block.series).filter(|count| *count >= 40)),
        [40, 40]
    );
    assert!(read < engine.stats().block_bytes / 4, "{read} of {} bytes", engine.stats().block_bytes);
}
