//! Crashes during each exchange of a block and a stub, and damage to a stub.

use super::*;
use crate::crash::CrashShare;
use disk::crash::Exploration;
use model::{Recovery, Shard};

fn fill(engine: &Engine) {
    for (metric, i) in ["kept", "gone"].into_iter().flat_map(|metric| (0..3).map(move |i| (metric, i))) {
        write(engine, &labels(metric, i), &[(1, 1.0), (500, 2.0), (WINDOW + 1, 3.0)]);
    }
    engine.flush_all().unwrap();
}

/// Opens the files that a crash has left. New blocks get other ids than before it.
fn reopen(vfs: &CrashVfs, bucket: &Arc<Bucket>) -> Arc<Engine> {
    let mut world = world(vfs);
    let random = world.options.random.clone();
    world.options.random = Arc::new(move || !random());
    connect(&world, bucket)
}

#[test]
fn no_crash_loses_a_sample_or_undoes_a_deletion() {
    let vfs = CrashVfs::new();
    let bucket = Arc::<Bucket>::default();
    let engine = connect(&world(&vfs), &bucket);
    fill(&engine);
    let start = vfs.operations();
    let before = read_all(&engine);

    bucket.take_all(&engine);
    engine.maintain().unwrap();
    let deleting = vfs.operations();
    delete_metric(&engine, 1, "gone").unwrap();
    let deleted = vfs.operations();
    engine.clean(&mut || true).unwrap();
    let after = read_all(&engine);

    // These rows repeat a cold one, and add another.
    write(&engine, &labels("late", 0), &[(7, 1.0)]);
    write(&engine, &labels("kept", 0), &[(1, 1.0)]);
    engine.flush_all().unwrap();
    for shard in [Shard(0), Shard(1)] {
        assert!(engine.subtract_stubs(shard, TimeRange::ALL, &mut || true).unwrap());
    }
    assert_eq!(local_blocks(&engine).iter().map(|block| block.samples).sum::<u64>(), 1);
    engine.maintain().unwrap();

    for stub in engine.stubs() {
        assert!(engine.thaw(stub.cold.object, &mut || true).unwrap());
        assert!(engine.objects_of_dropped_stubs().contains(&stub.cold.object));
    }
    engine.maintain().unwrap();
    assert_eq!(engine.objects_of_dropped_stubs(), []);

    let journal = vfs.journal();
    let states = journal.states(&Exploration { subsets_max: 16, samples: 8, seed: 1 });
    let mut count = 0;
    for crash in CrashShare::from_env().select(states.filter(|crash| crash.after >= start)) {
        let engine = reopen(&crash.vfs, &bucket);
        let mut found = read_all(&engine);
        found.remove(&labels("late", 0));
        let is_right = crash.after < deleted && found == before || crash.after >= deleting && found == after;
        assert!(is_right && engine.damage().is_empty(), "{crash}: {found:?}");
        count += 1;
    }
    assert!(count > 5, "only {count} states");
}

#[test]
fn stub_that_a_crash_has_doubled_can_be_exported_and_is_dropped() {
    let vfs = CrashVfs::new();
    let bucket = Arc::<Bucket>::default();
    let engine = connect(&world(&vfs), &bucket);
    fill(&engine);
    bucket.take_all(&engine);
    engine.maintain().unwrap();
    delete_metric(&engine, 1, "gone").unwrap();
    let deleted = vfs.operations();
    engine.clean(&mut || true).unwrap();
    let (expected, count) = (read_all(&engine), engine.stubs().len());

    let journal = vfs.journal();
    let states = journal.states(&Exploration { subsets_max: 1, samples: 0, seed: 1 });
    let mut reopened = states.filter(|crash| crash.after >= deleted).map(|crash| reopen(&crash.vfs, &bucket));
    let engine = reopened.find(|engine| engine.stubs().len() > count).expect("no crash doubles a stub");

    engine.clean(&mut || true).unwrap();
    for stub in engine.stubs() {
        engine.export_stub(&stub, "/data".as_ref(), &mut || true).unwrap();
    }
    for shard in [Shard(0), Shard(1)] {
        engine.drop_duplicate_stubs(shard).unwrap();
    }
    assert_eq!((read_all(&engine), engine.stubs().len()), (expected, count));
}

#[test]
fn damaged_stub_is_restored_with_its_deletions_and_without_a_request() {
    let vfs = CrashVfs::new();
    let bucket = Arc::<Bucket>::default();
    let engine = connect(&world(&vfs), &bucket);
    fill(&engine);
    bucket.take_all(&engine);
    let peer = connect(&peer_of(&engine), &bucket);
    engine.blocks().iter().for_each(|stub| copy(&engine, &peer, stub));
    delete_metric(&engine, 1, "gone").unwrap();
    let expected = read_all(&engine);

    let stub = engine.blocks().remove(0);
    vfs.flip_bit(&stub.path, 30, 0).unwrap();
    let (requests, _) = bucket.count(|| {
        engine.scrub_step(u64::MAX).unwrap();
        engine.maintain().unwrap();
        let [damage] = &engine.damage()[..] else { panic!("{:?}", engine.damage()) };
        let Recovery::Lacks(pages) = engine.recover(damage.number).unwrap() else { panic!("it is whole") };

        let copies = peer.read_page(&pages[0]);
        assert!(copies.iter().any(|page| engine.restore_page(damage.number, &pages[0], page).unwrap()));
        assert_eq!(engine.recover(damage.number).unwrap(), Recovery::Complete);
    });
    assert_eq!((requests, engine.damage()), (0, Vec::new()));
    assert_eq!(read_all(&engine), expected);
}

#[test]
fn block_stays_unless_the_object_answers_and_has_its_pages() {
    let bucket = Arc::<Bucket>::default();
    let engine = connect(&world(&CrashVfs::new()), &bucket);
    fill(&engine);
    let blocks = local_blocks(&engine);
    let (object, digest) = bucket.upload(&engine, &blocks[0]).unwrap();
    let swap = |object| engine.swap_for_stub(object, digest, &mut || true);

    bucket.is_absent.store(true, Relaxed);
    assert!(swap(object).is_err());
    bucket.is_absent.store(false, Relaxed);
    assert!(swap(Object { key: 99, ..object }).is_err());
    for other in blocks[1..].iter().filter(|other| other.shard == object.shard) {
        assert!(!swap(bucket.upload(&engine, other).unwrap().0).unwrap());
    }
    assert_eq!(local_blocks(&engine), blocks);

    // A stub from a peer is no proof that the object still exists.
    let peer = connect(&peer_of(&engine), &bucket);
    copy(&engine, &peer, &blocks[0]);
    assert!(peer.swap_for_stub(object, digest, &mut || true).unwrap());
    copy(&peer, &engine, &peer.blocks()[0]);
    let bytes = bucket.objects.lock().remove(&object).unwrap();
    assert!(engine.subtract_stubs(object.shard, TimeRange::ALL, &mut || true).is_err());
    assert_eq!(
        (local_blocks(&engine).len(), &engine.stubs()[0].fault),
        (blocks.len(), &Some(Fault::Missing))
    );

    bucket.objects.lock().insert(object, bytes);
    engine.probe_object(object).unwrap();
    assert!(engine.subtract_stubs(object.shard, TimeRange::ALL, &mut || true).unwrap());
    assert_eq!((local_blocks(&engine).len(), &engine.stubs()[0].fault), (blocks.len() - 1, &None));
}
