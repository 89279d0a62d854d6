//! Writes a large data directory faster than a node's API could.

use model::{Batch, BatchSeries, Labels, Sink, Timestamp};
use std::path::Path;
use std::sync::Arc;
use tests::random::{mix, now_ms};

/// Length of the range that the first merge makes into one block.
const CELL_MS: i64 = 32 * 3_600_000;

/// Writes `series` series with a random value every 15 s for about `days` days, in merged blocks. Returns their size.
pub fn write(dir: &Path, shards: u32, series: u64, days: i64) -> u64 {
    write_with(dir, shards, series, days, |_| "m".to_owned(), |random| random as f64)
}

/// Like [`write`], with the metric of each series' number, and the value for each random number.
pub fn write_with(
    dir: &Path,
    shards: u32,
    series: u64,
    days: i64,
    metric: fn(u64) -> String,
    value: fn(u64) -> f64,
) -> u64 {
    let random = || u128::from(disk::Vfs::unique(&disk::RealVfs));
    let options = storage::Options { shards, compaction_quiet_ms: 0, ..storage::Options::new(dir, random) };
    let clock = Arc::new(|| Timestamp(now_ms()));
    let engine = storage::Engine::open(Arc::new(disk::RealVfs), options, clock, &|_| ()).expect("it opens");
    let last = now_ms() / CELL_MS - 1;
    for cell in last - (days * 24 / 32).max(1)..last {
        for number in 0..series {
            let labels =
                Labels::from_pairs([("__name__", &*metric(number)), ("number", &*number.to_string())])
                    .expect("labels");
            let timestamps: Vec<i64> = (cell * CELL_MS..(cell + 1) * CELL_MS).step_by(15_000).collect();
            let values =
                timestamps.iter().map(|time| value(mix(mix(number) ^ *time as u64)).to_bits()).collect();
            let one = BatchSeries {
                id: engine.key().id(labels.as_bytes()),
                checked: true,
                labels_at: 0,
                labels_len: labels.as_bytes().len() as u32,
                floats_at: 0,
                floats_len: timestamps.len() as u32,
                histograms_at: 0,
                histograms_len: 0,
            };
            let batch = Batch {
                bytes: labels.as_bytes().into(),
                series: vec![one],
                timestamps,
                values,
                ..Batch::default()
            };
            assert!(
                engine.append(&Arc::new(batch), Default::default()).expect("an append").rejected.is_empty()
            );
            if number % 50 == 0 {
                engine.commit().expect("a commit");
            }
        }
        engine.flush_all().expect("a flush");
    }
    engine
        .compact(&mut || true)
        .and_then(|_| engine.maintain())
        .and_then(|_| engine.close())
        .expect("a merge");
    engine.stats().block_bytes
}
