//! Tests that a node below its disk reserve rejects writes from the start, and can still free space.

use crate::world::*;
use disk::fault::{Fault, Operation, Rule};
use disk::vfs::Result;
use disk::{CrashVfs, Entry, FaultVfs, File, OpenMode, Space, Vfs};
use model::{Deletion, MatchOp, Matcher, Replica, Shard, Sink, TimeRange};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use storage::{Durability, Engine};

const RESERVE: u64 = 40 << 10;

/// A disk that reports its capacity minus the size of its files as free.
struct Small {
    vfs: FaultVfs<CrashVfs>,
    capacity: AtomicU64,
    /// The lowest free space seen, sampled before each rename or removal.
    least: AtomicU64,
}

impl Small {
    fn used(&self, dir: &Path) -> u64 {
        let size = |entry: Entry| if entry.is_dir { self.used(&dir.join(entry.name)) } else { entry.len };
        self.vfs.list(dir).unwrap().into_iter().map(size).sum()
    }

    fn free(&self) -> u64 {
        self.capacity.load(Relaxed).saturating_sub(self.used(Path::new("/data")))
    }

    /// Shrinks the disk until `free` bytes are left.
    fn leave(&self, free: u64) {
        self.capacity.store(self.used(Path::new("/data")) + free, Relaxed);
        self.least.store(free, Relaxed);
    }
}

impl Vfs for Small {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
        self.vfs.open(path, mode)
    }
    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.least.fetch_min(self.free(), Relaxed);
        self.vfs.rename(from, to)
    }
    fn link(&self, from: &Path, to: &Path) -> Result<()> {
        self.vfs.link(from, to)
    }
    fn remove(&self, path: &Path) -> Result<()> {
        self.least.fetch_min(self.free(), Relaxed);
        self.vfs.remove(path)
    }
    fn remove_dir(&self, path: &Path) -> Result<()> {
        self.vfs.remove_dir(path)
    }
    fn create_dir_all(&self, path: &Path) -> Result<()> {
        self.vfs.create_dir_all(path)
    }
    fn list(&self, path: &Path) -> Result<Vec<Entry>> {
        self.vfs.list(path)
    }
    fn sync_dir(&self, path: &Path) -> Result<()> {
        self.vfs.sync_dir(path)
    }
    fn exists(&self, path: &Path) -> Result<bool> {
        self.vfs.exists(path)
    }
    fn space(&self, _: &Path) -> Result<Space> {
        Ok(Space { free: self.free(), total: self.capacity.load(Relaxed) })
    }
    fn lock(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>> {
        self.vfs.lock(path)
    }
    fn lock_shared(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>> {
        self.vfs.lock_shared(path)
    }
}

/// Returns an engine with eight blocks of ten series. A block takes about 8 bytes for each of a series' `samples`.
fn filled(samples: i64) -> (Arc<Small>, World, Arc<Engine>) {
    let vfs = FaultVfs::new(CrashVfs::new());
    let disk = Arc::new(Small { vfs, capacity: (1 << 40).into(), least: 0.into() });
    let mut world = World::on(disk.clone());
    world.options.shards = 1;
    world.options.disk_reserve_bytes = RESERVE;
    world.options.compaction_quiet_ms = 0;
    world.options.catalog_index_bytes_min = 0;
    world.set_now(8 * WINDOW);
    let engine = world.open();
    for series in 0..10 {
        let times = (0..8).flat_map(|window| (0..samples).map(move |n| window * WINDOW + n));
        let rows: Vec<_> = times.map(|t| (t, ((t * 10 + i64::from(series)) as f64).sin())).collect();
        write(&engine, &labels("m", series), &rows);
    }
    engine.flush_all().unwrap();
    (disk, world, engine)
}

/// Leaves three quarters of the reserve free, and lets the engine notice.
fn fill_up(disk: &Small, engine: &Engine) {
    disk.leave(RESERVE / 4 * 3);
    engine.maintain().unwrap();
    assert!(engine.read_only().is_some());
}

fn delete(engine: &Engine, number: i64, series: &str) {
    let selectors = vec![vec![Matcher::new("i", MatchOp::Matches, series).unwrap()]];
    engine.delete(number, &[Arc::new(Deletion { number, selectors, range: TimeRange::ALL })]).unwrap();
}

/// Makes a WAL write and all later ones fail for lack of space.
fn interrupt(disk: &Small, engine: &Engine) {
    disk.vfs.add(Rule::new(Operation::Write, Fault::Enospc));
    Rows::default().floats(engine, &labels("late", 0), &[(1, 1.0)]).append(engine);
    assert!(engine.commit().is_err());
}

#[test]
fn a_node_that_starts_below_the_reserve_is_read_only_at_once() {
    let (disk, world, engine) = filled(1);
    drop(engine);
    disk.leave(RESERVE - 1);
    let engine = world.open();
    let batch = Arc::new(Rows::default().floats(&*engine, &labels("m", 0), &[(9, 1.0)]).0);
    assert!(matches!(engine.append(&batch, Default::default()), Err(model::Error::ReadOnly { .. })));
    disk.leave(2 * RESERVE);
    engine.maintain().unwrap();
    assert!(engine.append(&batch, Default::default()).is_ok());
}

#[test]
fn catalogs_give_way_before_writes_are_refused() {
    let (disk, _world, engine) = filled(1);
    let has_catalog_with = |free| {
        disk.leave(free);
        engine.maintain().unwrap();
        engine.write_catalogs(&mut || true).unwrap();
        assert_eq!(engine.read_only(), None);
        engine.stats().catalog_bytes > 0
    };
    assert!(!has_catalog_with(RESERVE / 10 * 14));
    assert!(has_catalog_with(2 * RESERVE));
    assert!(has_catalog_with(RESERVE / 10 * 14));
    assert!(!has_catalog_with(RESERVE - 1));
}

#[test]
fn cleaning_uses_the_reserve_but_not_all_of_it() {
    for is_requested in [true, false] {
        let (disk, _world, engine) = filled(100);
        fill_up(&disk, &engine);
        // Rewriting all blocks at once would need more space than is free.
        delete(&engine, 1, "[0-3]");
        if is_requested {
            engine.clean(&mut || true).unwrap();
        } else {
            engine.compact(&mut || true).unwrap();
            engine.maintain().unwrap();
        }
        assert_eq!((engine.stats().blocks_merged, engine.read_only()), (8, None));
        assert!(disk.least.load(Relaxed) > RESERVE / 3, "{:?}", disk.least);
        assert_eq!(read_all(&engine).len(), 6);
    }
}

#[test]
fn a_block_larger_than_the_free_space_is_cleaned_if_what_remains_of_it_fits() {
    let (disk, _world, engine) = filled(600);
    fill_up(&disk, &engine);
    delete(&engine, 1, "0");
    let refused = engine.clean(&mut || true).unwrap_err().to_string();
    assert!(refused.contains("free some space"), "{refused}");
    assert_eq!((read_all(&engine).len(), engine.cleaned()), (9, 0));
    delete(&engine, 2, "[1-8]");
    engine.clean(&mut || true).unwrap();
    assert_eq!((read_all(&engine).len(), engine.cleaned(), engine.read_only()), (1, 2, None));
    assert!(disk.least.load(Relaxed) > RESERVE / 3, "{:?}", disk.least);
}

#[test]
fn a_log_that_ran_into_a_full_disk_takes_a_deletion_below_the_reserve() {
    let (disk, _world, engine) = filled(100);
    interrupt(&disk, &engine);
    disk.vfs.clear();
    fill_up(&disk, &engine);
    delete(&engine, 1, "[0-8]");
    engine.clean(&mut || true).unwrap();
    write(&engine, &labels("m", 0), &[(9, 1.0)]);
}

#[test]
fn a_shard_is_dropped_below_the_reserve() {
    let (disk, _world, engine) = filled(100);
    fill_up(&disk, &engine);
    assert_eq!(engine.forget(Shard(0)).unwrap().blocks, 8);
    engine.maintain().unwrap();
    assert_eq!(engine.read_only(), None);
}

#[test]
fn a_purge_removes_blocks_from_a_disk_that_takes_no_byte() {
    let (disk, _world, engine) = filled(100);
    interrupt(&disk, &engine);
    engine.set_retention_and_durability(Some(2 * WINDOW), Durability::Fsync);
    assert!(engine.purge().is_err(), "the expired row in memory needs a flush");
    assert_eq!(disk.list(Path::new("/data/blocks/default/0")).unwrap().len(), 2);
}

#[test]
fn heads_that_were_due_for_a_flush_are_replayed_on_a_full_disk() {
    let (disk, mut world, engine) = filled(1);
    for series in 0..2_000 {
        Rows::default().floats(&*engine, &labels("unflushed", series), &[(8 * WINDOW, 1.0)]).append(&engine);
    }
    engine.commit().unwrap();
    let head_bytes = engine.stats().head_bytes;
    drop(engine);

    // The heads exceed their share, as when writes have continued during the flush.
    let share = |budget| model::Ledger::new(budget).limit(model::Share::Head);
    world.options.ledger = model::Ledger::new(head_bytes * 9 / 10 * (1 << 30) / share(1 << 30));
    disk.leave(0);
    disk.vfs.add(Rule::new(Operation::Write, Fault::Enospc));
    assert_eq!(read(&world.open(), &[Matcher::equal("i", "1999")], TimeRange::ALL).len(), 1);
    assert_eq!(world.open().stats().head_samples, 2_000);

    disk.leave(1 << 30);
    disk.vfs.clear();
    assert_eq!(world.open().stats().head_samples, 0, "with room, the replay writes blocks");
}
