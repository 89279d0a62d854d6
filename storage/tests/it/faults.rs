//! Tests with disks that are full, return errors, or return corrupt data.

use crate::world::*;
use disk::fault::{Fault, Operation, Rule};
use disk::{CrashVfs, FaultVfs, RealVfs};
use model::{AppendOptions, Error, Sink};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::task::Poll;
use storage::Engine;

/// Returns a world on an in-memory disk with fault injection.
fn faulty() -> (World, FaultVfs<CrashVfs>) {
    let vfs = FaultVfs::<CrashVfs>::dropping(CrashVfs::new(), disk::crash::Dropped::Evicted);
    let mut world = World::on(Arc::new(vfs.clone()));
    world.options.shards = 2;
    (world, vfs)
}

/// Appends one sample to each of three series and commits. Returns `Ok` if the write was acknowledged.
fn try_write(engine: &Engine, t: i64) -> Result<(), Error> {
    let batch = (0..3).fold(Rows::default(), |b, i| {
        b.floats(engine, &labels("m", i), &[(t, (t * 10 + i64::from(i)) as f64)])
    });
    let mut appended = engine.append(&Arc::new(batch.0), AppendOptions::default())?;
    let _ = engine.commit();
    match is_durable(&mut appended) {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => panic!("neither durable nor failed at {t}"),
    }
}

/// Asserts that all acknowledged samples are present and that all values are correct.
fn check(engine: &Engine, acknowledged: &[i64], what: &str) {
    let found: BTreeMap<_, _> = read_all(engine);
    for i in 0..3u32 {
        let plain = found.get(&labels("m", i)).cloned().unwrap_or_default();
        for (t, _, bits) in &plain.floats {
            assert_eq!(f64::from_bits(*bits), (t * 10 + i64::from(i)) as f64, "{what}");
        }
        for &t in acknowledged {
            assert!(
                plain.floats.iter().any(|f| f.0 == t),
                "{what}: series {i} at {t} was acknowledged and is missing"
            );
        }
    }
}

#[test]
fn a_log_that_ran_into_a_full_disk_goes_on_when_there_is_room() {
    let (world, vfs) = faulty();
    let engine = world.open();
    try_write(&engine, 1).unwrap();
    vfs.add(Rule::new(Operation::Write, Fault::Enospc).path("/wal/"));
    assert!(try_write(&engine, 2).is_err());
    match try_write(&engine, 3) {
        Err(Error::ReadOnly { .. }) => {}
        other => panic!("{other:?}"),
    }
    assert!(engine.stats().read_only.is_some());
    check(&engine, &[1], "reads go on");
    vfs.clear();
    engine.maintain().unwrap();
    assert_eq!(engine.stats().read_only, None);
    // Retry the failed write. It is acknowledged now, so it must survive the restart.
    try_write(&engine, 2).unwrap();
    try_write(&engine, 3).unwrap();
    drop(engine);
    check(&world.open(), &[1, 2, 3], "after a restart");
}

/// Repair treats a successful commit as proof that all rows included in digests are durable.
#[test]
fn a_replica_commits_only_if_its_rows_survive_a_crash() {
    let operations = [Operation::Create, Operation::Write, Operation::Sync, Operation::SyncFolder];
    for (operation, fault) in operations.into_iter().flat_map(|op| [(op, Fault::Eio), (op, Fault::Enospc)]) {
        for nth in 1..=12 {
            let (world, vfs) = faulty();
            let engine = world.open();
            try_write(&engine, 1).unwrap();
            vfs.add(Rule::new(Operation::Write, Fault::Enospc).path("/wal/"));
            try_write(&engine, 2).unwrap_err();
            vfs.clear();
            // Maintenance reopens the WAL and flushes the heads. Make one step of that fail.
            vfs.add(Rule::new(operation, fault).nth(nth));
            let _ = engine.maintain();
            let (is_committed, counted) = (model::Replica::commit(&*engine).is_ok(), read_all(&engine));
            drop(engine);
            vfs.clear();
            let what = format!("{fault:?} at {operation:?} {nth}");
            assert!(!is_committed || read_all(&world.open()) == counted, "{what}: committed rows are lost");
        }
    }
}

#[test]
fn a_log_that_found_no_file_to_open_goes_on_when_there_are_some_again() {
    let (world, vfs) = faulty();
    let engine = world.open();
    try_write(&engine, 1).unwrap();
    for operation in [Operation::Create, Operation::Open, Operation::SyncFolder] {
        vfs.add(Rule::new(operation, Fault::Emfile));
    }
    // The flush fails when it creates a new segment.
    engine.flush_all().unwrap_err();
    try_write(&engine, 2).unwrap_err();
    assert_eq!(engine.failed(), None, "only a restart would help");
    engine.maintain().unwrap_err();
    vfs.clear();
    engine.maintain().unwrap();
    try_write(&engine, 2).unwrap();
    drop(engine);
    check(&world.open(), &[1, 2], "after a restart");
}

#[test]
fn the_commit_loop_outlives_a_full_disk_and_ends_with_the_engine() {
    let (world, vfs) = faulty();
    let engine = world.open();
    let looping = engine.clone();
    let thread = std::thread::spawn(move || looping.commit_loop());
    let acknowledged = |t: i64| {
        let batch = Rows::default().floats(&*engine, &labels("m", 0), &[(t, (t * 10) as f64)]);
        engine
            .append(&Arc::new(batch.0), AppendOptions::default())
            .map_err(|_| ())
            .and_then(|a| wait(a.durable).map_err(|_| ()))
    };
    acknowledged(1).unwrap();
    vfs.add(Rule::new(Operation::Write, Fault::Enospc).path("/wal/"));
    acknowledged(2).unwrap_err();
    // The writer sees the error shortly before the commit thread makes the engine read-only.
    while engine.stats().read_only.is_none() {
        std::thread::yield_now();
    }
    vfs.clear();
    engine.maintain().unwrap();
    acknowledged(3).unwrap();
    engine.close().unwrap();
    thread.join().unwrap().unwrap();
}

#[test]
fn write_that_overflows_the_log_buffer_is_durable_and_only_delays_the_next() {
    let (mut world, _) = faulty();
    world.options.wal.pending_bytes_max = 1;
    let engine = world.open();
    let burst =
        (0..100).fold(Rows::default(), |rows, i| rows.floats(&*engine, &labels("burst", i), &[(1, 1.0)]));
    let mut appended = burst.append(&engine);
    assert!(matches!(try_write(&engine, 1), Err(Error::Busy(model::Busy::LogBacklog))));
    assert_eq!(engine.read_only(), None);

    engine.commit().unwrap();
    assert!(matches!(is_durable(&mut appended), Poll::Ready(Ok(()))));
    try_write(&engine, 1).unwrap();
    drop(engine);
    assert_eq!(read_all(&world.open()).len(), 103);
}

#[test]
fn full_log_buffer_takes_the_rest_of_a_write_that_has_begun() {
    for options in [AppendOptions::default(), AppendOptions::replicated(0)] {
        let (mut world, _) = faulty();
        world.options.wal.pending_bytes_max = 1;
        let engine = world.open();
        let piece =
            |i| std::sync::Arc::new(Rows::default().floats(&*engine, &labels("piece", i), &[(1, 1.0)]).0);
        let unknown = Rows::default().floats(&*engine, &labels("piece", 0), &[(1, 1.0)]).unchecked();
        assert!(!engine.append(&Arc::new(unknown.0), options).unwrap().is_admitted);

        let is_admitted = engine.append(&piece(0), options).unwrap().is_admitted;
        engine.append(&piece(1), AppendOptions { is_admitted, ..options }).unwrap();
        let family = [model::Metadata { family: "piece".into(), ..Default::default() }];
        assert!(matches!(engine.describe(&family, false), Err(Error::Busy(model::Busy::LogBacklog))));
        engine.describe(&family, is_admitted).unwrap();
        assert!(matches!(engine.append(&piece(2), options), Err(Error::Busy(model::Busy::LogBacklog))));

        engine.commit().unwrap();
        drop(engine);
        assert_eq!(read_all(&world.open()).len(), 2);
    }
}

#[test]
fn working_log_is_not_opened_again_while_the_flush_after_a_full_disk_fails() {
    let (world, vfs) = faulty();
    let engine = world.open();
    vfs.add(Rule::new(Operation::Write, Fault::Enospc).path("/wal/").nth(1));
    vfs.add(Rule::new(Operation::Write, Fault::Enospc).path("/blocks/"));
    try_write(&engine, 1).unwrap_err();
    engine.maintain().unwrap_err();

    let opened = vfs.calls(Operation::Open, "/wal/");
    vfs.clear();
    engine.maintain().unwrap();
    assert_eq!(vfs.calls(Operation::Open, "/wal/"), opened);
    try_write(&engine, 1).unwrap();
}

/// Blocks the current thread on a future.
fn wait<T>(mut future: std::pin::Pin<Box<dyn Future<Output = T> + Send>>) -> T {
    struct Unpark(std::thread::Thread);
    impl std::task::Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Arc::new(Unpark(std::thread::current())).into();
    loop {
        match future.as_mut().poll(&mut std::task::Context::from_waker(&waker)) {
            Poll::Ready(done) => return done,
            Poll::Pending => std::thread::park(),
        }
    }
}

#[test]
fn a_failed_fsync_ends_writes_for_good_and_reads_go_on() {
    let (world, vfs) = faulty();
    let engine = world.open();
    try_write(&engine, 1).unwrap();
    vfs.add(Rule::new(Operation::Sync, Fault::Eio).path("/wal/").nth(1));
    assert!(try_write(&engine, 2).is_err());
    for _ in 0..3 {
        let _ = engine.maintain();
        assert!(matches!(try_write(&engine, 3), Err(Error::ReadOnly { .. })));
        check(&engine, &[1], "reads go on");
    }
    drop(engine);
    let engine = world.open();
    check(&engine, &[1], "after a restart");
    try_write(&engine, 4).unwrap();
}

#[test]
fn too_little_room_stops_writes_until_there_is_room() {
    let mut world = World::real();
    write(&world.open(), &labels("m", 0), &[(1, 10.0)]);
    world.options.disk_reserve_bytes = u64::MAX;
    let engine = world.open();
    engine.maintain().unwrap();
    match try_write(&engine, 2) {
        Err(Error::ReadOnly { reason }) => assert!(reason.contains("limits.disk_free_min"), "{reason}"),
        other => panic!("{other:?}"),
    }
    assert_eq!(floats(&engine, &labels("m", 0)), [(1, 10.0)]);
}

/// Writes, flushes and restarts while one operation fails, and checks that no acknowledged sample is lost. Returns
/// whether the fault was triggered.
fn survive(operation: Operation, fault: Fault, nth: u64) -> bool {
    let (mut world, vfs) = faulty();
    world.options.wal.segment_bytes = 2 << 10;
    world.set_now(1);
    let what = format!("{fault:?} of {operation:?} number {nth}");
    let mut acknowledged = Vec::new();
    let mut engine = Some(world.open());
    vfs.add(Rule::new(operation, fault).nth(nth));
    for step in 1..40i64 {
        world.set_now(step * 100);
        if step % 13 == 0 {
            engine = None;
        }
        // The injected fault may hit a restart, but the retry must succeed.
        if engine.is_none() {
            engine = Some(
                world.try_open().or_else(|_| world.try_open()).unwrap_or_else(|e| panic!("{what}: {e}")),
            );
        }
        let engine = engine.as_ref().unwrap();
        if try_write(engine, step * 100).is_ok() {
            acknowledged.push(step * 100);
        }
        let _ = engine.maintain();
        check(engine, &acknowledged, &what);
    }
    drop(engine);
    let happened = vfs.injected() > 0;
    vfs.clear();
    let engine = world.open();
    check(&engine, &acknowledged, &what);
    assert!(!acknowledged.is_empty());
    happened
}

#[test]
fn no_single_failure_of_the_disk_loses_an_acknowledged_sample() {
    use Operation::*;
    let mut happened = 0;
    for operation in [Open, Create, Read, Write, Sync, SetLen, Rename, Remove, CreateFolder, List, SyncFolder]
    {
        for fault in [Fault::Eio, Fault::Enospc] {
            let mut nth = 1;
            while survive(operation, fault, nth) {
                (happened, nth) = (happened + 1, nth + 1 + nth / 8);
            }
        }
    }
    println!("{happened} failures survived");
    assert!(happened > 200, "only {happened} failures happened");
}

#[test]
fn a_damaged_middle_of_the_log_is_reported_and_the_rest_is_kept() {
    let world = World::real();
    let engine = world.open();
    for t in 1..200 {
        write(&engine, &labels("m", 0), &[(t, t as f64)]);
    }
    write(&engine, &labels("other", 0), &[(1, 1.0)]);
    drop(engine);
    let wal = world.options.dir.join("wal");
    let first = std::fs::read_dir(wal).unwrap().map(|e| e.unwrap().path()).min().unwrap();
    let mut bytes = std::fs::read(&first).unwrap();
    bytes[1500] ^= 0x10;
    std::fs::write(&first, bytes).unwrap();
    let engine = world.open();
    assert_eq!(engine.stats().suspect.len(), 1, "{:?}", engine.stats().suspect);
    // The time range of the lost samples is unknown, so every query gets a warning.
    let warned = warnings(&engine, model::TimeRange::new(7, 7));
    assert!(warned.len() == 1 && warned[0].contains("log segment"), "{warned:?}");
    let left = floats(&engine, &labels("m", 0));
    assert!((150..199).contains(&left.len()), "{}", left.len());
    assert!(left.iter().all(|&(t, v)| v == t as f64));
    assert_eq!(floats(&engine, &labels("other", 0)), [(1, 1.0)]);
}

#[test]
fn samples_of_a_series_whose_definition_was_damaged_are_counted_and_never_given_to_another() {
    let mut world = World::real();
    world.options.shards = 1;
    // WAL records refer to series by number, and the numbering restarts when the engine is reopened. The series
    // "second" gets number 0 now, and the series "first" gets number 0 after the restart.
    write(&world.open(), &labels("second", 0), &[(1, -1.0)]);
    let engine = world.open();
    write(&engine, &labels("first", 0), &[(1, 1.0)]);
    for t in 2..50 {
        write(&engine, &labels("first", 0), &[(t, t as f64)]);
        write(&engine, &labels("second", 0), &[(t, -t as f64)]);
    }
    drop(engine);
    let wal = world.options.dir.join("wal");
    let first = std::fs::read_dir(wal).unwrap().map(|e| e.unwrap().path()).min().unwrap();
    let mut bytes = std::fs::read(&first).unwrap();
    // Corrupt the WAL record that holds the labels of the series "first".
    let at = bytes.windows(5).position(|w| w == b"first").unwrap();
    bytes[at] ^= 1;
    std::fs::write(&first, bytes).unwrap();
    let engine = world.open();
    let suspect = engine.stats().suspect.join("\n");
    assert!(suspect.contains("48 samples"), "{suspect}");
    let all = read_all(&engine);
    assert_eq!(all.len(), 1);
    assert_eq!(floats(&engine, &labels("second", 0)).len(), 49);
    assert!(floats(&engine, &labels("second", 0)).iter().all(|&(t, v)| v == -t as f64));
}

fn warnings(engine: &storage::Engine, range: model::TimeRange) -> Vec<String> {
    let selection = model::Selection {
        matchers: vec![],
        range,
        series_max: 10,
        shards: None,
        account: Default::default(),
    };
    model::Warning::texts(model::Source::select(engine, &selection).unwrap().warnings())
}

#[test]
fn an_answer_warns_of_a_block_that_does_not_open_where_their_times_overlap() {
    use model::TimeRange;
    let world = World::real();
    world.set_now(5 * WINDOW);
    let engine = world.open();
    let m = labels("m", 0);
    write(&engine, &m, &[(-500, 0.0), (500, 1.0), (1500, 2.0)]);
    engine.flush_all().unwrap();
    assert_eq!(warnings(&engine, TimeRange::ALL), [""; 0]);
    let block = engine.blocks().into_iter().find(|block| block.range.min.0 == -WINDOW).unwrap();
    drop(engine);
    let file = world.vfs.open(&block.path, disk::OpenMode::Write).unwrap();
    file.set_len(block.bytes / 2).unwrap();
    let engine = world.open();
    assert_eq!(floats(&engine, &m), [(500, 1.0), (1500, 2.0)]);
    for (range, warned) in [
        (TimeRange::ALL, 1),
        (TimeRange::new(-1, 100), 1),
        (TimeRange::new(i64::MIN, -WINDOW), 1),
        (TimeRange::new(0, i64::MAX), 0),
        (TimeRange::new(i64::MIN, -WINDOW - 1), 0),
    ] {
        let told = warnings(&engine, range);
        assert_eq!(told.len(), warned, "{range:?}: {told:?}");
        let name = block.path.file_name().unwrap().to_str().unwrap();
        assert!(told.iter().all(|w| w.contains(name) && w.contains("from a backup")), "{told:?}");
    }
}

#[test]
fn a_damaged_block_gives_an_error_and_never_other_samples() {
    let all: Vec<(i64, f64)> = (1..500).map(|t| (t, (t * t % 917) as f64)).collect();
    // Flip a bit in some of the block reads.
    let mut refused = 0;
    for seed in 0..60 {
        let mut world = World::real();
        world.set_now(WINDOW);
        let engine = world.open();
        write(&engine, &labels("m", 0), &all);
        engine.flush_all().unwrap();
        assert_eq!(engine.verify().len(), 0);
        drop(engine);
        let vfs = FaultVfs::seeded(RealVfs, seed);
        vfs.add(Rule::new(Operation::Read, Fault::Flip).path(".block").percent(30));
        world.vfs = Arc::new(vfs);
        let engine = world.open();
        let selection = model::Selection {
            matchers: vec![],
            range: model::TimeRange::ALL,
            series_max: 10,
            shards: None,
            account: Default::default(),
        };
        let read = model::Source::select(&*engine, &selection).and_then(|set| {
            let mut samples = model::Samples::default();
            (0..set.len()).try_for_each(|i| set.read(i, model::TimeRange::ALL, &mut samples))?;
            Ok((set.len(), samples))
        });
        match read {
            Err(Error::Corrupt { .. }) => refused += 1,
            Err(e) => panic!("another error: {e}"),
            // A block that cannot be opened is left out and reported as damage.
            Ok((0, _)) => {
                assert_eq!(engine.stats().suspect.len(), 1);
                refused += 1;
            }
            // No flipped bit affected this read.
            Ok((_, samples)) => {
                let found: Vec<_> = samples.timestamps.into_iter().zip(samples.values).collect();
                assert_eq!(found, all, "seed {seed}");
            }
        }
    }
    assert!(refused > 10, "only {refused} of 60 were noticed");
}

#[test]
fn status_does_not_wait_for_a_pending_sync() {
    let opened = Arc::new(OnceLock::<Weak<Engine>>::new());
    let shared = opened.clone();
    // This runs within the sync, while its caller holds its locks.
    let read_status = move |path: &std::path::Path| {
        let Some(engine) = shared.get().and_then(Weak::upgrade) else { return };
        let (done, is_done) = mpsc::channel();
        std::thread::spawn(move || {
            let _status = (engine.stats(), engine.scrub_progress(), engine.shortened());
            done.send(()).unwrap();
        });
        let outcome = is_done.recv_timeout(std::time::Duration::from_secs(60));
        assert!(outcome.is_ok(), "the status waits for the sync of {}", path.display());
    };
    let vfs = FaultVfs::with(CrashVfs::new(), 0, Box::new(read_status));
    let world = World::on(Arc::new(vfs.clone()));
    let engine = world.open();
    opened.set(Arc::downgrade(&engine)).unwrap();
    write(&engine, &labels("m", 0), &[(1, 1.0)]);
    engine.flush_all().unwrap();

    for file in ["scrub", "retention", "damage"] {
        vfs.add(Rule::new(Operation::Sync, Fault::Eio).path(file));
    }
    vfs.add(Rule::new(Operation::Read, Fault::Flip).path(".block"));
    assert!(engine.scrub_step(u64::MAX).is_err());
    world.set_now(3_600_000);
    assert!(engine.maintain().is_err());
    for file in ["scrub", "retention", "damage"] {
        assert!(vfs.calls(Operation::Sync, file) > 0, "{file} was not written");
    }
}
