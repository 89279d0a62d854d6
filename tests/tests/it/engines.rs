//! Real storage engines for tests that pass a state machine's messages between replicas without a network.

use cluster_core::placement::{Node, NodeId, NodeState, Placement, Policy, compute};
use disk::Vfs;
use model::{Batch, BatchSeries, Labels, Replica, Shard, Sink, TimeRange, Timestamp};
use std::num::{NonZeroU8, NonZeroU32};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use storage::{Engine, Identity};

pub const CLUSTER: u128 = 7;
pub const SHARDS: u32 = 4;
const HOUR: i64 = 3_600_000;
pub const NOW: i64 = 1_700_000_000_000 / (2 * HOUR) * 2 * HOUR;
/// Index of the two-hour window that begins at `NOW`.
pub const WINDOWS: i64 = 6;

pub fn open(vfs: Arc<dyn Vfs>, dir: &Path, node: u128) -> Arc<Engine> {
    let drawn = AtomicU64::new(0);
    // Salt the ids, so that a restart does not generate the same ones again.
    let run = u128::from(vfs.unique());
    let random = move || u128::from(drawn.fetch_add(1, Relaxed) + 1) ^ node << 120 ^ run << 40;
    let mut options = storage::Options::new(dir, random);
    options.identity = Some(Identity { cluster: CLUSTER, node, disk: node, shards: SHARDS });
    (options.disk_reserve_bytes, options.compaction_quiet_ms) = (0, 0);
    options.wal = disk::log::Options { segment_bytes: 1 << 20, preallocate: false, ..Default::default() };
    Engine::open(vfs, options, Arc::new(|| Timestamp(NOW)), &|_| ()).unwrap()
}

/// Returns pseudorandom value bits that do not compress.
fn noise(series: u64, t: i64) -> u64 {
    let mixed = (t as u64 ^ series << 44).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 31).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 2
}

/// Writes one sample every `step` milliseconds across `windows` to each of 40 series.
pub fn write(engine: &Engine, windows: std::ops::Range<i64>, step: i64) {
    write_series(engine, 40, windows, step);
}

/// Like [`write`], for `count` series.
pub fn write_series(engine: &Engine, count: u64, windows: std::ops::Range<i64>, step: i64) {
    let mut batch = Batch::default();
    for series in 0..count {
        let labels = Labels::from_pairs([("__name__", "m"), ("i", &series.to_string())]).unwrap();
        let (labels_at, floats_at) = (batch.bytes.len() as u32, batch.timestamps.len() as u32);
        batch.bytes.extend_from_slice(labels.as_bytes());
        let first = NOW - 2 * HOUR * (WINDOWS - windows.start);
        for t in (first..NOW - 2 * HOUR * (WINDOWS - windows.end)).step_by(step as usize) {
            batch.timestamps.push(t);
            batch.values.push(noise(series, t));
        }
        batch.series.push(BatchSeries {
            id: engine.key().id(labels.as_bytes()),
            checked: true,
            labels_at,
            labels_len: labels.as_bytes().len() as u32,
            floats_at,
            floats_len: batch.timestamps.len() as u32 - floats_at,
            histograms_at: 0,
            histograms_len: 0,
        });
    }
    assert!(engine.append(&Arc::new(batch), Default::default()).unwrap().rejected.is_empty());
    engine.commit().unwrap();
}

pub fn digests(engine: &Engine) -> Vec<model::Digest> {
    (0..SHARDS as u16).map(|shard| engine.digest(Shard(shard), TimeRange::ALL).unwrap()).collect()
}

/// Returns nodes with the ids 1 to `count`, each in its own zone.
pub fn nodes(count: u128) -> Vec<Node> {
    let node = |id: u128| Node {
        id: NodeId(id),
        domain: format!("zone-{id}").parse().unwrap(),
        capacity: NonZeroU32::MIN,
        state: NodeState::Up,
    };
    (1..=count).map(node).collect()
}

/// Returns a placement in which nodes 1 and 2 hold every shard.
pub fn two_copies() -> Placement {
    let policy = Policy { replication_factor: NonZeroU8::new(2).unwrap(), shards: SHARDS };
    let empty = Placement::empty(SHARDS).unwrap();
    empty.adopt(&compute(&empty, &nodes(2), &policy).unwrap())
}
