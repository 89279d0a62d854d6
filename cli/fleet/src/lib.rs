//! Generated metrics of a fleet of Kubernetes hosts, for `sarsen bench` and the benchmarks.
//!
//! Every label, timestamp and value is a function of the fleet, the series' index and the scrape's number. Any part can
//! therefore be generated, or checked, without the parts before it. Scrape 0 is at the Unix epoch.

mod metrics;
pub mod protobuf;
mod queries;
mod shape;

pub use queries::{QUERIES, Query};

use metrics::{Label, METRICS, Metric, NODE_SERIES, POD_SERIES, TARGET_LABELS};
use shape::mix;
use std::ops::Range;

/// Number of series per host: those of its node exporter and of five pods.
pub const HOST_SERIES: u64 = NODE_SERIES + 5 * POD_SERIES;

/// The label that all generated series have. Its value is [`Fleet::name`].
pub const MARK: &str = "sarsen_bench";

/// Time after which a target restarts, unless churn replaces it.
const UPTIME_MS: u64 = 30 * 86_400_000;

#[derive(Clone, Copy, Debug)]
pub struct Fleet {
    pub seed: u64,
    /// Number of series in each scrape.
    pub series: u64,
    /// Time between two scrapes of a target. Must be positive.
    pub interval_ms: u64,
    /// Time after which a pod is replaced by one with another name.
    pub pod_lifetime_ms: Option<u64>,
}

/// One scrape of a node exporter or a pod.
#[derive(Clone, Copy)]
pub struct Target {
    host: u64,
    /// 0 for the node exporter.
    pod: u64,
    /// A hash that is equal for scrapes with equal labels.
    pub identity: u64,
    /// Number of scrapes since the target started.
    age: u64,
    pub timestamp: i64,
}

/// One sample of a series.
#[derive(Clone, Copy)]
pub struct Sample {
    pub target: Target,
    metric: &'static Metric,
}

impl Sample {
    pub fn value(&self) -> f64 {
        self.metric.shape.value(mix(self.target.identity, self.metric.stream), self.target.age)
    }
}

impl Fleet {
    /// Returns a fleet without churn that is scraped every 15 seconds.
    pub const fn new(series: u64) -> Fleet {
        Fleet { seed: 1, series, interval_ms: 15_000, pod_lifetime_ms: None }
    }

    /// Returns a name that differs between fleets, so that they never write different values to one series.
    pub fn name(&self) -> String {
        let parameters = [self.series, self.interval_ms, self.pod_lifetime_ms.unwrap_or(0)];
        format!("{:08x}", parameters.into_iter().fold(self.seed, mix) as u32)
    }

    /// Returns the value of a host's label `node`.
    pub fn node(host: u64) -> String {
        format!("ip-10-{}-{}.eu-west-1.compute.internal", host / 250, host % 250)
    }

    /// Returns the samples of some series in one scrape. Hosts are scraped in order, spread over the interval.
    pub fn samples(&self, series: Range<u64>, scrape: u64) -> impl Iterator<Item = Sample> {
        let mut current: Option<Target> = None;
        series.map(move |index| {
            let host = index / HOST_SERIES;
            let (pod, metric) = match (index % HOST_SERIES).checked_sub(NODE_SERIES) {
                None => (0, index % HOST_SERIES),
                Some(rest) => (1 + rest / POD_SERIES, NODE_SERIES + rest % POD_SERIES),
            };
            current.take_if(|target| (target.host, target.pod) != (host, pod));
            let target = *current.get_or_insert_with(|| self.target(host, pod, scrape));
            Sample { target, metric: &METRICS[metric as usize] }
        })
    }

    pub fn sample(&self, series: u64, scrape: u64) -> Sample {
        self.samples(series..series + 1, scrape).next().expect("BUG: a series has no sample")
    }

    fn target(&self, host: u64, pod: u64, scrape: u64) -> Target {
        let place = mix(self.seed, host << 8 | pod);
        let lifetime_ms = self.pod_lifetime_ms.filter(|_| pod > 0);
        let lifetime = lifetime_ms.unwrap_or(UPTIME_MS).div_ceil(self.interval_ms).max(1);
        let shifted = scrape + place % lifetime;
        // A scraper keeps its schedule, apart from an occasional delay of a few milliseconds.
        let noise = mix(place, scrape);
        let delay = if noise.is_multiple_of(32) { noise >> 61 } else { 0 };
        let offset = (host * HOST_SERIES * self.interval_ms / self.series + delay).min(self.interval_ms - 1);
        Target {
            host,
            pod,
            identity: mix(place, lifetime_ms.map_or(0, |_| shifted / lifetime)),
            age: shifted % lifetime,
            timestamp: (scrape * self.interval_ms + offset) as i64,
        }
    }

    /// Returns the values of [`TARGET_LABELS`].
    fn target_labels(&self, &Target { host, pod, identity, .. }: &Target) -> [String; TARGET_LABELS.len()] {
        let service = (host * 5 + pod) % 40;
        let (job, namespace, port) = match pod {
            0 => ("node-exporter".to_owned(), "monitoring".to_owned(), 9100),
            _ => (format!("service-{service}"), format!("team-{}", service % 8), 8080),
        };
        [
            "production-eu-west-1".to_owned(),
            format!("10.{pod}.{}.{}:{port}", host / 250, host % 250),
            job.clone(),
            namespace,
            Fleet::node(host),
            format!("{job}-{:012x}", identity >> 16),
            self.name(),
            format!("eu-west-1{}", ["a", "b", "c"][host as usize % 3]),
        ]
    }

    /// Returns the labels of a sample's series, sorted by name.
    pub fn labels(&self, sample: &Sample) -> Vec<(&'static str, String)> {
        let mut values = self.target_labels(&sample.target);
        let pair = |label: &Label| match label {
            Label::Own { name, value, .. } => (*name, value.clone()),
            Label::Target(at) => (TARGET_LABELS[*at], std::mem::take(&mut values[*at])),
        };
        sample.metric.labels.iter().map(pair).collect()
    }

    /// Appends the samples to an uncompressed request of remote write 1.
    pub fn encode(&self, series: Range<u64>, scrape: u64, request: &mut Vec<u8>) {
        let mut current = None;
        let mut shared: Vec<Vec<u8>> = Vec::new();
        let mut timestamp = Vec::new();
        let mut body = Vec::new();
        for sample in self.samples(series, scrape) {
            if current.replace(sample.target.identity) != Some(sample.target.identity) {
                let labels = TARGET_LABELS.iter().zip(self.target_labels(&sample.target));
                shared = labels.map(|(name, value)| protobuf::label(name, &value)).collect();
                timestamp = vec![0x10];
                protobuf::put_varint(&mut timestamp, sample.target.timestamp as u64);
            }
            body.clear();
            for label in &sample.metric.labels {
                body.extend_from_slice(match label {
                    Label::Own { encoded, .. } => encoded,
                    Label::Target(at) => &shared[*at],
                });
            }
            protobuf::put_field(&mut body, 2, &[&[0x09], &sample.value().to_le_bytes(), &timestamp]);
            protobuf::put_field(request, 1, &[&body]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const FLEET: Fleet = Fleet { pod_lifetime_ms: Some(150_000), ..Fleet::new(2 * HOST_SERIES) };

    #[test]
    fn churn_replaces_each_pod_once_per_lifetime() {
        let labels = |scrape| -> BTreeSet<_> {
            FLEET.samples(0..FLEET.series, scrape).map(|sample| FLEET.labels(&sample)).collect()
        };
        assert_eq!(labels(100).len() as u64, FLEET.series);
        assert!(labels(100).iter().all(|labels| labels.is_sorted_by(|a, b| a.0 < b.0)));
        assert_eq!(labels(100).intersection(&labels(110)).count() as u64, 2 * NODE_SERIES);
    }

    #[test]
    fn counters_fall_only_when_their_target_starts() {
        for series in 0..HOST_SERIES {
            let name = FLEET.labels(&FLEET.sample(series, 0)).remove(0).1;
            let is_counter = ["_total", "_bucket", "_sum", "_count"].iter().any(|end| name.ends_with(end));
            for scrape in 0..50 {
                let [before, after] = [scrape, scrape + 1].map(|scrape| FLEET.sample(series, scrape));
                assert!(before.target.timestamp < after.target.timestamp);
                assert!(!is_counter || after.target.age == 0 || before.value() <= after.value(), "{name}");
            }
        }
    }
}
