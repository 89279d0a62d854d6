//! The series that a node exporter and a pod expose.

use crate::shape::Shape::{self, Bucket, Constant, Rare};
use crate::{MARK, protobuf};
use std::sync::LazyLock;

pub const NODE_SERIES: u64 = 500;
pub const POD_SERIES: u64 = 60;

/// The labels that all series of a target share.
pub const TARGET_LABELS: [&str; 8] = ["cluster", "instance", "job", "namespace", "node", "pod", MARK, "zone"];

/// The series of a node exporter, followed by those of a pod.
pub static METRICS: LazyLock<Vec<Metric>> = LazyLock::new(|| {
    let mut list = List(Vec::new());
    list.add_node_exporter();
    assert_eq!(list.0.len() as u64, NODE_SERIES);
    list.add_pod();
    assert_eq!(list.0.len() as u64, NODE_SERIES + POD_SERIES);
    list.0
});

pub struct Metric {
    /// Sorted by name.
    pub labels: Vec<Label>,
    pub shape: Shape,
    /// Selects the random numbers. The buckets of a histogram share them.
    pub stream: u64,
}

pub enum Label {
    Own {
        name: &'static str,
        value: String,
        encoded: Vec<u8>,
    },
    /// An index into [`TARGET_LABELS`].
    Target(usize),
}

fn counter(step: u64, divisor: f64) -> Shape {
    Shape::Counter { step, divisor }
}

fn gauge(level: u64, divisor: f64) -> Shape {
    Shape::Gauge { level, divisor }
}

struct List(Vec<Metric>);

impl List {
    fn add(&mut self, name: &str, own: &[(&'static str, &str)], shape: Shape) -> &mut Metric {
        let own = own.iter().copied().chain([("__name__", name)]);
        let own = own.map(|(name, value)| Label::Own {
            name,
            value: value.to_owned(),
            encoded: protobuf::label(name, value),
        });
        let mut labels: Vec<Label> = own.chain((0..TARGET_LABELS.len()).map(Label::Target)).collect();
        labels.sort_by_key(|label| match label {
            Label::Own { name, .. } => *name,
            Label::Target(at) => TARGET_LABELS[*at],
        });
        self.0.push_mut(Metric { labels, shape, stream: self.0.len() as u64 })
    }

    fn add_node_exporter(&mut self) {
        self.add("node_load1", &[], gauge(400, 100.0));
        self.add("node_memory_MemTotal_bytes", &[], Constant(1 << 37));
        self.add("node_memory_MemAvailable_bytes", &[], gauge(1 << 32, 1.0));
        self.add("node_uname_info", &[("release", "6.1.0-28-amd64")], Constant(1));
        let modes = ["idle", "user", "system", "iowait", "softirq", "irq", "nice", "steal"];
        for cpu in 0..16 {
            for (at, mode) in modes.into_iter().enumerate() {
                let shape = [1000, 350, 100, 20, 8].get(at).map_or(Rare, |&step| counter(step, 100.0));
                self.add("node_cpu_seconds_total", &[("cpu", &cpu.to_string()), ("mode", mode)], shape);
            }
        }
        for (name, device, count, shape) in [
            ("node_hwmon_temp_celsius", "coretemp", 16, gauge(450, 10.0)),
            ("node_network_receive_bytes_total", "eth", 8, counter(200_000, 1.0)),
            ("node_network_transmit_bytes_total", "eth", 8, counter(200_000, 1.0)),
            ("node_network_receive_packets_total", "eth", 8, counter(2000, 1.0)),
            ("node_disk_io_time_seconds_total", "nvme0n", 8, counter(900, 1000.0)),
        ] {
            for number in 0..count {
                self.add(name, &[("device", &format!("{device}{number}"))], shape);
            }
        }
        for number in 0..320 {
            let family = number / 4;
            let (suffix, shape) = match family % 8 {
                0..3 => ("limit", Constant(65_536)),
                3 | 4 => ("errors_total", Rare),
                5 => ("operations_total", counter(5000, 1.0)),
                6 => ("entries", gauge(300, 1.0)),
                _ => ("duration_seconds", gauge(3_000_000, 1e9)),
            };
            self.add(
                &format!("node_subsystem_{family}_{suffix}"),
                &[("queue", &(number % 4).to_string())],
                shape,
            );
        }
    }

    fn add_pod(&mut self) {
        let bounds = ["0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5", "+Inf"];
        for handler in ["/api/items", "/api/orders", "/api/search", "/api/users"] {
            let handler = ("handler", handler);
            let stream =
                self.add("http_request_duration_seconds_count", &[handler], Bucket { percent: 100 }).stream;
            for (le, percent) in bounds.into_iter().zip([3, 11, 34, 59, 78, 91, 97, 99, 100, 100]) {
                self.add(
                    "http_request_duration_seconds_bucket",
                    &[handler, ("le", le)],
                    Bucket { percent },
                )
                .stream = stream;
            }
            self.add("http_request_duration_seconds_sum", &[handler], counter(250_000, 1e4));
            self.add("http_requests_total", &[handler, ("code", "200")], counter(300, 1.0));
            self.add("http_requests_total", &[handler, ("code", "500")], Rare);
        }
        self.add("process_cpu_seconds_total", &[], counter(300, 100.0));
        self.add("process_resident_memory_bytes", &[], gauge(1 << 28, 1.0));
        self.add("process_open_fds", &[], gauge(100, 1.0));
        self.add("up", &[], Constant(1));
    }
}
