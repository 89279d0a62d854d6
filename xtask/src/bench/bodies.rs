//! Encodes the same generated samples in each protocol.

use serde_json::json;
use std::ops::Range;

pub const METRICS: u64 = 50;
/// Number of fields in an Influx line, as in Telegraf's `cpu` measurement.
const FIELDS: u64 = 10;
const CPUS: u64 = 8;
pub const SERIES_PER_HOST: u64 = METRICS * CPUS;

/// One scrape of some hosts.
pub struct Scrape {
    time_s: u64,
    /// The labels of each CPU, sorted by name.
    targets: Vec<Vec<(&'static str, String)>>,
}

impl Scrape {
    pub fn new(hosts: Range<u64>, time_s: u64) -> Scrape {
        let labels = |(host, cpu): (u64, u64)| {
            vec![
                ("cluster", "production-eu-west-1".to_owned()),
                ("cpu", cpu.to_string()),
                ("datacenter", format!("dc-{}", host % 3)),
                ("env", "production".to_owned()),
                ("instance", format!("host-{host:05}.example.net:9100")),
                ("job", "node-exporter".to_owned()),
                ("pod", format!("node-exporter-{:08x}-x7k2p", host * 2_654_435)),
                ("rack", format!("rack-{:03}", host % 20)),
                ("team", "infrastructure".to_owned()),
            ]
        };
        let targets = hosts.flat_map(|host| (0..CPUS).map(move |cpu| (host, cpu)));
        Scrape { time_s, targets: targets.map(labels).collect() }
    }

    fn value(&self, metric: u64, target: usize) -> f64 {
        ((self.time_s % 100_000) * (metric + 1) + target as u64) as f64 / 4.0
    }

    /// Returns each target's labels, formatted by `label` and concatenated.
    fn labels<T: Clone>(&self, label: impl Fn(&str, &str) -> Vec<T>) -> Vec<Vec<T>> {
        let join = |labels: &Vec<(&str, String)>| {
            labels.iter().map(|(name, value)| label(name, value)).collect::<Vec<_>>().concat()
        };
        self.targets.iter().map(join).collect()
    }

    /// Returns a `WriteRequest`, before compression.
    pub fn remote_write(&self) -> Vec<u8> {
        let label = |name: &str, value: &str| {
            field(1, &[&field(1, &[name.as_bytes()]), &field(2, &[value.as_bytes()])])
        };
        let (targets, time, mut body) = (self.labels(label), varint(self.time_s * 1000), Vec::new());
        for metric in 0..METRICS {
            let name = label("__name__", &name(metric));
            for (target, labels) in targets.iter().enumerate() {
                let sample = field(2, &[&[0x09], &self.value(metric, target).to_le_bytes(), &[0x10], &time]);
                body.append(&mut field(1, &[&name, labels, &sample]));
            }
        }
        body
    }

    pub fn influx(&self) -> Vec<u8> {
        let mut body = Vec::new();
        for (target, tags) in self.labels(|name, value| format!(",{name}={value}").into()).iter().enumerate()
        {
            for group in 0..METRICS / FIELDS {
                let field = |at| format!("operations_{at}={}", self.value(group * FIELDS + at, target));
                let fields = (0..FIELDS).map(field).collect::<Vec<_>>().join(",");
                let (start, end) =
                    (format!("node_group_{group}"), format!(" {fields} {}000000000\n", self.time_s));
                body.append(&mut [start.as_bytes(), tags, end.as_bytes()].concat());
            }
        }
        body
    }

    pub fn graphite(&self) -> Vec<u8> {
        let mut body = Vec::new();
        for (target, tags) in self.labels(|name, value| format!(";{name}={value}").into()).iter().enumerate()
        {
            for metric in 0..METRICS {
                let end = format!(" {} {}\n", self.value(metric, target), self.time_s);
                body.append(&mut [name(metric).as_bytes(), tags, end.as_bytes()].concat());
            }
        }
        body
    }

    /// Returns an `ExportMetricsServiceRequest` of gauges. All labels are attributes of the points.
    pub fn otlp(&self) -> Vec<u8> {
        let targets = self.labels(|name, value| {
            field(7, &[&field(1, &[name.as_bytes()]), &field(2, &[&field(1, &[value.as_bytes()])])])
        });
        let time = (self.time_s * 1_000_000_000).to_le_bytes();
        let metric = |metric| {
            let point = |(target, attributes): (usize, &Vec<u8>)| {
                field(1, &[&[0x19], &time, &[0x21], &self.value(metric, target).to_le_bytes(), attributes])
            };
            let points = targets.iter().enumerate().map(point).collect::<Vec<_>>().concat();
            field(2, &[&field(1, &[name(metric).as_bytes()]), &field(5, &[&points])])
        };
        field(1, &[&field(2, &[&(0..METRICS).map(metric).collect::<Vec<_>>().concat()])])
    }

    /// Returns the same request as [`Scrape::otlp`] in JSON.
    pub fn otlp_json(&self) -> Vec<u8> {
        let attribute =
            |name: &str, value: &str| vec![json!({"key": name, "value": {"stringValue": value}}).to_string()];
        let targets: Vec<String> =
            self.labels(attribute).iter().map(|attributes| attributes.join(",")).collect();
        let metric = |metric| {
            let point = |(target, attributes)| {
                let (time, value) = (self.time_s, self.value(metric, target));
                format!(
                    r#"{{"attributes":[{attributes}],"timeUnixNano":"{time}000000000","asDouble":{value}}}"#
                )
            };
            let points = targets.iter().enumerate().map(point).collect::<Vec<_>>().join(",");
            format!(r#"{{"name":"{}","gauge":{{"dataPoints":[{points}]}}}}"#, name(metric))
        };
        let metrics = (0..METRICS).map(metric).collect::<Vec<_>>().join(",");
        format!(r#"{{"resourceMetrics":[{{"scopeMetrics":[{{"metrics":[{metrics}]}}]}}]}}"#).into()
    }
}

pub fn name(metric: u64) -> String {
    format!("node_group_{}_operations_{}", metric / FIELDS, metric % FIELDS)
}

/// Encodes a length-delimited protobuf field.
fn field(number: u8, parts: &[&[u8]]) -> Vec<u8> {
    let payload = parts.concat();
    [&[number << 3 | 2], &varint(payload.len() as u64)[..], &payload].concat()
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}
