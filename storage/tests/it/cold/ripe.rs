//! The choice of the blocks that go cold.

use super::*;
use model::Shard;

fn ranges(engine: &Engine) -> Vec<(i64, i64)> {
    let ripe = engine.ripe_blocks(Shard(0)).unwrap();
    ripe.iter().map(|ripe| (ripe.range.min.0 / WINDOW, (ripe.range.max.0 + 1) / WINDOW)).collect()
}

#[test]
fn blocks_are_ripe_once_they_are_old_merged_and_complete() {
    let mut world = world(&CrashVfs::new());
    world.options.shards = 1;
    let bucket = Arc::<Bucket>::default();
    let engine = connect(&world, &bucket);
    write(&engine, &labels("a", 0), &Vec::from_iter((24..50).map(|window| (window * WINDOW, 1.0))));
    engine.flush_all().unwrap();
    assert_eq!(ranges(&engine), []);

    engine.set_cold_after(Some(10 * WINDOW));
    assert_eq!(ranges(&engine), [], "a merge is due");
    engine.compact(&mut || true).unwrap();
    assert_eq!(ranges(&engine), [(24, 32), (32, 40)], "no block is longer than the age");

    write(&engine, &labels("a", 1), &[(25 * WINDOW, 1.0)]);
    assert_eq!(ranges(&engine), [(32, 40)], "a row is in memory");
    engine.flush_all().unwrap();
    engine.compact(&mut || true).unwrap();
    assert_eq!(ranges(&engine), [(24, 32), (32, 40)]);

    delete_metric(&engine, 1, "b").unwrap();
    assert_eq!(ranges(&engine), [], "a deletion is pending");
    engine.clean(&mut || true).unwrap();
    bucket.take_all(&engine);
    assert_eq!(ranges(&engine), []);
}
