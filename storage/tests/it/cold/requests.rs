//! The numbers of requests that reads of large objects make.

use super::*;
use disk::{FaultVfs, Rng, Space, Vfs};
use model::{Matcher, Sink};
use std::path::Path;

const LONG: i64 = 1 << 20;
const ROWS: i64 = 2_000;
/// Two shards, with two windows each.
const OBJECTS: u64 = 4;
const CACHE: &str = "/data/cold-cache";

/// Returns an engine with three metrics in objects of about 1.4 MiB, and the samples of the metric `b`.
fn cold_engine(mut world: World, bucket: &Arc<Bucket>) -> (Arc<Engine>, BTreeMap<Labels, Plain>) {
    world.options.block_window_ms = LONG;
    world.set_now(3 * LONG);
    let engine = connect(&world, bucket);
    let mut rng = Rng(1);
    for (metric, i) in ["a", "b", "c"].into_iter().flat_map(|metric| (0..60).map(move |i| (metric, i))) {
        let rows = (0..2 * ROWS).map(|n| (n * LONG / ROWS, f64::from_bits(rng.next_u64() >> 2)));
        write(&engine, &labels(metric, i), &Vec::from_iter(rows));
    }
    engine.flush_all().unwrap();

    let expected = metric(&engine, "b").unwrap();
    bucket.take_all(&engine);
    (engine, expected)
}

fn metric(engine: &Engine, name: &str) -> Result<BTreeMap<Labels, Plain>, model::Error> {
    try_read(engine, &[Matcher::equal("__name__", name)], TimeRange::ALL)
}

#[test]
fn metric_takes_one_request_for_each_object_and_none_when_repeated() {
    let bucket = Arc::<Bucket>::default();
    let (engine, expected) = cold_engine(world(&CrashVfs::new()), &bucket);
    assert!(engine.stubs().iter().all(|stub| stub.bytes < stub.cold.object.bytes / 20));

    let read = || assert_eq!(metric(&engine, "b").unwrap(), expected);
    assert_eq!(bucket.count(read), (OBJECTS, 1));
    assert_eq!(bucket.count(read), (0, 0));

    let recent = || {
        write(&engine, &labels("a", 0), &[(3 * LONG, 1.0)]);
        assert_eq!(super::read(&engine, &[], TimeRange::new(2 * LONG, 3 * LONG)).len(), 1);
        for shard in [0, 1] {
            engine.digest(model::Shard(shard), TimeRange::ALL).unwrap();
        }
    };
    assert_eq!(bucket.count(recent), (0, 0));
}

#[test]
fn scan_reads_ahead_even_without_a_cache() {
    let bucket = Arc::<Bucket>::default();
    let (engine, expected) = cold_engine(world(&CrashVfs::new()), &bucket);
    engine.connect_bucket(bucket.clone(), 0).unwrap();

    for stub in engine.stubs() {
        let (requests, _) = bucket.count(|| assert!(engine.thaw(stub.cold.object, &mut || true).unwrap()));
        assert!(requests <= 6, "{requests} requests for {} bytes", stub.cold.object.bytes);
    }
    assert_eq!(bucket.count(|| assert_eq!(metric(&engine, "b").unwrap(), expected)), (0, 0));
}

#[test]
fn corrupt_page_fails_only_its_series_and_is_named_until_it_is_restored() {
    let bucket = Arc::<Bucket>::default();
    let (engine, expected) = cold_engine(world(&CrashVfs::new()), &bucket);
    let object = engine.stubs()[0].cold.object;
    let flip = || bucket.objects.lock().get_mut(&object).unwrap()[100] ^= 1;
    let faults = || Vec::from_iter(engine.stubs().into_iter().filter_map(|stub| stub.fault));

    flip();
    assert!(metric(&engine, "a").unwrap_err().to_string().contains(&object.to_string()));
    assert_eq!(metric(&engine, "b").unwrap(), expected);
    assert_eq!((faults(), engine.damage()), (vec![Fault::Corrupt(0)], Vec::new()));

    flip();
    assert_eq!((metric(&engine, "a").unwrap().len(), faults()), (60, Vec::new()));
}

#[test]
fn cache_is_bounded_verified_and_removed_before_the_disk_is_full() {
    let files = CrashVfs::new();
    let vfs = Arc::new(FaultVfs::new(files.clone()));
    let mut world = world(&files);
    world.vfs = vfs.clone();
    world.options.disk_reserve_bytes = 1 << 20;
    let bucket = Arc::<Bucket>::default();
    let (engine, expected) = cold_engine(world, &bucket);
    let cache_bytes = || files.read(Path::new(CACHE)).map_or(0, |bytes| bytes.len());

    metric(&engine, "b").unwrap();
    files.flip_bit(Path::new(CACHE), 100, 0).unwrap();
    assert_eq!(bucket.count(|| assert_eq!(metric(&engine, "b").unwrap(), expected)), (1, 1));

    engine.connect_bucket(bucket.clone(), 256 << 10).unwrap();
    assert_eq!(metric(&engine, "b").unwrap(), expected);
    assert_eq!(cache_bytes(), 256 << 10);

    vfs.report_space(|| Space { free: 3 << 19, total: 1 << 30 });
    engine.maintain().unwrap();
    assert_eq!(metric(&engine, "b").unwrap(), expected);
    assert_eq!((cache_bytes(), engine.read_only()), (0, None));
}

#[test]
fn comparison_of_replicas_reads_only_the_series_that_have_local_or_deleted_rows() {
    let bucket = Arc::<Bucket>::default();
    let (engine, _) = cold_engine(world(&CrashVfs::new()), &bucket);
    let late = labels("b", 7);
    let shard = engine.key().id(late.as_bytes()).shard(2);
    let window = TimeRange::new(0, LONG - 1);
    write(&engine, &late, &[(1, 1.0)]);

    let cold = engine.cold_digest(shard, window);
    let mut listing = Vec::new();
    let (requests, _) = bucket.count(|| listing = engine.series_digests_beside(shard, window, cold).unwrap());
    assert!(requests <= 2 && listing.len() == 2, "{requests} requests for {listing:?}");

    let whole = engine.series_digests_beside(shard, window, Digest(cold.0 ^ 1)).unwrap();
    let sum = |listing: &[(model::SeriesId, Digest)]| listing.iter().map(|series| series.1).sum::<Digest>();
    assert!(whole.len() > 50 && whole.contains(&listing[1]) && sum(&whole) == sum(&listing));

    delete_metric(&engine, 1, "b").unwrap();
    let digest = engine.digest(shard, TimeRange::ALL).unwrap();
    let known = || assert_eq!(engine.known_digests(shard, &[TimeRange::ALL]), [Some(digest)]);
    assert_eq!(bucket.count(known), (0, 0));
    assert_eq!(digest, sum(&engine.series_digests(shard, TimeRange::ALL).unwrap()));
}

#[test]
fn estimates_of_removals_make_no_request() {
    let bucket = Arc::<Bucket>::default();
    let (engine, _) = cold_engine(world(&CrashVfs::new()), &bucket);
    let selectors = vec![vec![Matcher::equal("__name__", "b")]];
    let deletion = model::Deletion { number: 0, selectors, range: TimeRange::new(0, LONG - 1) };
    let removal = storage::Removal { after: vec![deletion], ..Default::default() };

    let (requests, _) = bucket.count(|| {
        let losses = engine.measure(&removal, &model::ShardSet::all(2), u64::MAX);
        assert_eq!(losses.values().map(|loss| loss.samples).sum::<u64>(), 60 * ROWS as u64);
        assert!(engine.amount(TimeRange::new(0, LONG / 2)).samples > 0);
    });
    assert_eq!(requests, 0);
}

#[test]
fn query_fails_before_it_fetches_more_than_its_limit() {
    let bucket = Arc::<Bucket>::default();
    let (engine, _) = cold_engine(world(&CrashVfs::new()), &bucket);
    engine.limit_cold_reads(1 << 20);
    let selection = model::Selection {
        matchers: vec![Matcher::equal("__name__", "b")],
        range: TimeRange::ALL,
        series_max: usize::MAX,
        shards: None,
        account: engine.ledger().account(model::Share::Queries),
    };

    let set = engine.select(&selection).unwrap();
    let (requests, _) = bucket.count(|| {
        let error = set.read(0, TimeRange::ALL, &mut Default::default()).unwrap_err();
        assert!(error.to_string().contains("limits.query_cold_bytes_max"), "{error}");
    });
    assert_eq!(requests, 0);
}
