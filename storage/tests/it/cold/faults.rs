//! Stubs whose objects are lost.

use super::*;
use crate::crash::CrashShare;
use disk::crash::Exploration;
use model::Shard;

fn restore(engine: &Engine, series: Range<u32>, value: f64) {
    for i in series {
        write(engine, &labels("floats", i), &[(1, value), (500, 2.0)]);
        Rows::default().histograms(engine, &labels("floats", i), &[(9, 0, histogram(1))]).append(engine);
    }
}

/// Returns an engine with one stub of three series, and the stub's object, which is lost.
fn lose(vfs: &CrashVfs, bucket: &Arc<Bucket>) -> (Arc<Engine>, Object) {
    let mut world = world(vfs);
    world.options.shards = 1;
    let engine = connect(&world, bucket);
    restore(&engine, 0..3, 1.0);
    engine.flush_all().unwrap();
    bucket.take_all(&engine);

    let object = engine.stubs()[0].cold.object;
    bucket.objects.lock().clear();
    assert!(engine.probe_object(object).is_err());
    (engine, object)
}

#[test]
fn stub_is_dropped_only_when_all_its_rows_are_back() {
    let bucket = Arc::<Bucket>::default();
    let (engine, object) = lose(&CrashVfs::new(), &bucket);
    let is_dropped = || engine.drop_restored_stub(object, &mut || true).unwrap();

    let (requests, _) = bucket.count(|| {
        assert!(!is_dropped());
        restore(&engine, 0..2, 1.0);
        assert!(!is_dropped(), "a series is missing");
        restore(&engine, 2..3, 0.5);
        assert!(!is_dropped(), "a value differs");
        restore(&engine, 2..4, 1.0);
        assert!(is_dropped());
    });
    assert_eq!((requests, read_all(&engine).len()), (0, 4));
    assert_eq!(engine.digest(Shard(0), TimeRange::ALL).unwrap(), {
        engine.series_digests(Shard(0), TimeRange::ALL).unwrap().into_iter().map(|series| series.1).sum()
    });
}

#[test]
fn deleted_rows_need_no_restore() {
    let (engine, object) = lose(&CrashVfs::new(), &Arc::default());
    delete_metric(&engine, 1, "floats").unwrap();
    assert!(engine.clean(&mut || true).unwrap_err().to_string().contains(&object.to_string()));

    assert!(engine.drop_restored_stub(object, &mut || true).unwrap());
    engine.clean(&mut || true).unwrap();
}

#[test]
fn no_crash_leaves_neither_the_stub_nor_its_restored_rows() {
    let vfs = CrashVfs::new();
    let bucket = Arc::<Bucket>::default();
    let (engine, object) = lose(&vfs, &bucket);
    engine.maintain().unwrap();
    let start = vfs.operations();

    engine.add_cold_locations(BTreeMap::from([(1, "/mnt/cold".to_owned())])).unwrap();
    restore(&engine, 0..3, 1.0);
    assert!(engine.drop_restored_stub(object, &mut || true).unwrap());
    engine.maintain().unwrap();
    let expected = read_all(&engine);

    let journal = vfs.journal();
    let states = journal.states(&Exploration { subsets_max: 16, samples: 8, seed: 1 });
    let mut count = 0;
    for crash in CrashShare::from_env().select(states.filter(|crash| crash.after >= start)) {
        let mut world = world(&crash.vfs);
        world.options.shards = 1;
        let random = world.options.random.clone();
        world.options.random = Arc::new(move || !random());
        let engine = connect(&world, &bucket);

        match try_read(&engine, &[], TimeRange::ALL) {
            Ok(found) => assert_eq!(found, expected, "{crash}"),
            Err(error) => assert!(error.to_string().contains("it is missing"), "{crash}: {error}"),
        }
        assert!(engine.damage().is_empty() && engine.cold_locations().unwrap().len() <= 1, "{crash}");
        count += 1;
    }
    assert!(count > 2, "only {count} states");
}
