//! Shared benchmark helpers: batches for a synthetic fleet of hosts, and CPU and memory measurement.
#![allow(dead_code, reason = "every benchmark uses a part of it")]

use model::{Batch, BatchSeries, Labels, SeriesKey};
use std::sync::Arc;

/// Returns the labels of a series of the fleet.
pub fn labels(i: usize) -> Labels {
    let fleet = fleet::Fleet::new(1 << 30);
    let pairs = fleet.labels(&fleet.sample(i as u64, 0));
    Labels::from_pairs(pairs.iter().map(|(n, v)| (*n, v.as_str()))).unwrap()
}

/// Returns batches of 2,000 series with one float each, covering the first `series` series.
pub fn batches(key: SeriesKey, series: usize) -> Vec<Arc<Batch>> {
    let from = (0..series).step_by(2000);
    from.map(|from| Arc::new(batch(key, from..(from + 2000).min(series)))).collect()
}

/// Returns a batch with one float for each series in the range.
pub fn batch(key: SeriesKey, series: std::ops::Range<usize>) -> Batch {
    let mut batch = Batch::default();
    for i in series {
        let labels = labels(i);
        batch.series.push(BatchSeries {
            id: key.id(labels.as_bytes()),
            checked: true,
            labels_at: batch.bytes.len() as u32,
            labels_len: labels.as_bytes().len() as u32,
            floats_at: batch.timestamps.len() as u32,
            floats_len: 1,
            histograms_at: 0,
            histograms_len: 0,
        });
        batch.bytes.extend_from_slice(labels.as_bytes());
        batch.timestamps.push(0);
        batch.values.push(0);
    }
    batch
}

/// Returns the user and system CPU seconds of this process.
pub fn cpu() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    (fields[11].parse::<f64>().unwrap() + fields[12].parse::<f64>().unwrap()) / 100.0
}

/// Returns the resident memory of this process in MiB.
pub fn memory_mib() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|l| l.starts_with("VmRSS")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<f64>().unwrap() / 1024.0
}
