//! Shared benchmark helpers: batches for a synthetic fleet of hosts, and CPU and memory measurement.
#![allow(dead_code, reason = "every benchmark uses a part of it")]

use model::{Batch, BatchSeries, Labels, SeriesKey};
use std::sync::Arc;

/// Number of series per host: those of its node exporter and of five pods.
const HOST_SERIES: usize = 800;
const NODE_SERIES: usize = 500;
const POD_SERIES: usize = 60;

/// Returns ten labels totaling about 230 bytes, typical of a series in a Kubernetes cluster.
pub fn labels(i: usize) -> Labels {
    let (host, series) = (i / HOST_SERIES, i % HOST_SERIES);
    let mut pairs = vec![
        ("cluster", "production-eu-west-1".into()),
        ("node", format!("ip-10-0-{}-{}.eu-west-1.compute.internal", host / 250, host % 250)),
        ("zone", ["eu-west-1a", "eu-west-1b", "eu-west-1c"][host % 3].into()),
    ];
    match series.checked_sub(NODE_SERIES) {
        None => pairs.extend([
            ("__name__", format!("node_metric_family_{}_total", series / 6)),
            ("cpu", (series % 6).to_string()),
            ("instance", format!("10.0.{}.{}:9100", host / 250, host % 250)),
            ("job", "monitoring/node-exporter".into()),
            ("mode", ["idle", "user", "system", "iowait", "irq", "steal"][series % 6].into()),
            ("namespace", "monitoring".into()),
            ("pod", format!("node-exporter-{:08x}", host * 2_654_435_761 % (1 << 32))),
        ]),
        Some(series) => {
            let (pod, series) = (host * 5 + series / POD_SERIES, series % POD_SERIES);
            let service = pod % 40;
            pairs.extend([
                ("__name__", format!("service_request_duration_{}_seconds_bucket", series / 12)),
                ("container", format!("service-{service}")),
                ("instance", format!("10.128.{}.{}:8080", pod / 250, pod % 250)),
                ("job", format!("team-{}/service-{service}", service % 8)),
                ("le", format!("0.{}", series % 12)),
                ("namespace", format!("team-{}", service % 8)),
                ("pod", format!("service-{service}-{:08x}", pod * 2_654_435_761 % (1 << 32))),
            ]);
        }
    }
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
