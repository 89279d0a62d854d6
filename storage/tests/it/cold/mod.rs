//! Tests of stubs. An engine with cold blocks must answer like one that keeps everything, or fail.

mod crashes;
mod faults;
mod histories;
mod requests;
mod ripe;

use crate::world::*;
use bytes::Bytes;
use disk::CrashVfs;
use model::{Digest, Import, LabelQuery, Labels, Replica, SealedBlocks, Source, TimeRange};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use storage::Engine;
use storage::block::Meta;
use storage::block::cold::{Fault, Object, Objects};

const CACHE_BYTES: u64 = 64 << 20;

/// A bucket in memory that counts its requests.
#[derive(Default)]
struct Bucket {
    objects: Mutex<BTreeMap<Object, Vec<u8>>>,
    is_absent: AtomicBool,
    /// Number of requests, and of the times that a reader has waited for some.
    requests: AtomicU64,
    round_trips: AtomicU64,
}

impl Objects for Bucket {
    fn read(&self, requests: &[(Object, Range<u64>)]) -> Vec<Result<Bytes, Fault>> {
        self.requests.fetch_add(requests.len() as u64, Relaxed);
        self.round_trips.fetch_add(1, Relaxed);
        let read = |(object, range): &(Object, Range<u64>)| {
            if self.is_absent.load(Relaxed) {
                return Err(Fault::Unavailable("connection refused".into()));
            }
            let objects = self.objects.lock();
            let bytes = objects.get(object).ok_or(Fault::Missing)?;
            Ok(Bytes::copy_from_slice(&bytes[range.start as usize..range.end as usize]))
        };
        requests.iter().map(read).collect()
    }
}

impl Bucket {
    /// Uploads a block that has no pending deletions.
    fn upload(&self, engine: &Engine, block: &Meta) -> Option<(Object, Digest)> {
        let mut bytes = vec![0; block.bytes as usize];
        SealedBlocks::read(engine, block.shard, block.id, 0, &mut bytes).unwrap().then_some(())?;

        let mut objects = self.objects.lock();
        let object = Object { owner: 1, shard: block.shard, key: objects.len() as u128, bytes: block.bytes };
        objects.insert(object, bytes);
        Some((object, block.digest?))
    }

    /// Replaces all local blocks with stubs.
    fn take_all(&self, engine: &Engine) {
        for block in local_blocks(engine) {
            let (object, digest) = self.upload(engine, &block).unwrap();
            assert!(engine.swap_for_stub(object, digest, &mut || true).unwrap());
        }
    }

    /// Returns the numbers of requests and of round trips that `work` makes.
    fn count(&self, work: impl FnOnce()) -> (u64, u64) {
        self.requests.store(0, Relaxed);
        self.round_trips.store(0, Relaxed);
        work();
        (self.requests.load(Relaxed), self.round_trips.load(Relaxed))
    }
}

fn world(vfs: &CrashVfs) -> World {
    let mut world = World::on(Arc::new(vfs.clone()));
    world.options.shards = 2;
    world.options.compaction_quiet_ms = 0;
    world.options.catalog_index_bytes_min = 0;
    world.set_now(50 * WINDOW);
    world
}

/// Returns a world whose engine is a replica of `engine`, with other block ids.
fn peer_of(engine: &Engine) -> World {
    let mut peer = world(&CrashVfs::new());
    let random = peer.options.random.clone();
    peer.options.random = Arc::new(move || !random());
    peer.options.identity = Some(storage::Identity { node: 77, disk: 78, ..engine.identity() });
    peer
}

fn connect(world: &World, bucket: &Arc<Bucket>) -> Arc<Engine> {
    let engine = world.open();
    engine.connect_bucket(bucket.clone(), CACHE_BYTES).unwrap();
    engine
}

fn local_blocks(engine: &Engine) -> Vec<Meta> {
    engine.blocks().into_iter().filter(|block| block.cold.is_none()).collect()
}

/// Copies a block or a stub to a peer, as a move would.
fn copy(from: &Engine, to: &Engine, block: &Meta) {
    let shard = block.shard;
    let sealed = from.list(shard).unwrap().into_iter().find(|sealed| sealed.id == block.id).unwrap();
    let mut file = vec![0; block.bytes as usize];
    assert!(SealedBlocks::read(from, shard, block.id, 0, &mut file).unwrap());

    let (pages, tail) = file.split_at(sealed.tail_at() as usize);
    if to.begin_import(shard, &sealed, tail, from.deleted()).unwrap() != Import::Here {
        to.import(shard, block.id, 0, pages).unwrap();
        to.finish_import(shard, block.id).unwrap();
    }
}

/// Returns the series and the metric names that lookups find in `range`.
fn lookups(engine: &Engine, range: TimeRange) -> (Vec<Labels>, Vec<String>) {
    let query = LabelQuery {
        selectors: vec![Vec::new()],
        range,
        limit: None,
        shards: None,
        account: Default::default(),
    };
    (engine.series(&query).unwrap().items, engine.label_values("__name__", &query).unwrap().items)
}
