//! Encodes the same samples of a fleet in each protocol.

use fleet::Fleet;
use fleet::protobuf::field;
use serde_json::json;
use std::ops::Range;

struct Point {
    name: String,
    labels: Vec<(&'static str, String)>,
    time_ms: i64,
    value: f64,
}

impl Point {
    fn tags(&self, separator: char) -> String {
        self.labels.iter().map(|(name, value)| format!("{separator}{name}={value}")).collect()
    }
}

/// One scrape of some series.
pub struct Scrape {
    pub fleet: Fleet,
    pub series: Range<u64>,
    pub number: u64,
}

impl Scrape {
    fn points(&self) -> impl Iterator<Item = Point> {
        self.fleet.samples(self.series.clone(), self.number).map(|sample| {
            let mut labels = self.fleet.labels(&sample);
            Point {
                name: labels.remove(0).1,
                labels,
                time_ms: sample.target.timestamp,
                value: sample.value(),
            }
        })
    }

    /// Encodes each metric from its name and its points.
    fn metrics<T>(&self, encode: impl Fn(&str, &[Point]) -> T) -> Vec<T> {
        let mut points: Vec<Point> = self.points().collect();
        points.sort_by(|a, b| a.name.cmp(&b.name));
        points.chunk_by(|a, b| a.name == b.name).map(|points| encode(&points[0].name, points)).collect()
    }

    /// Returns a `WriteRequest`, before compression.
    pub fn remote_write(&self) -> Vec<u8> {
        let mut body = Vec::new();
        self.fleet.encode(self.series.clone(), self.number, &mut body);
        body
    }

    /// Returns lines with one field each.
    pub fn influx(&self) -> Vec<u8> {
        let line = |point: Point| {
            let (measurement, field) = point.name.split_once('_').unwrap_or((&point.name, "value"));
            format!("{measurement}{} {field}={} {}000000\n", point.tags(','), point.value, point.time_ms)
        };
        self.points().map(line).collect::<String>().into()
    }

    pub fn graphite(&self) -> Vec<u8> {
        let line = |point: Point| {
            format!("{}{} {} {}\n", point.name, point.tags(';'), point.value, point.time_ms / 1000)
        };
        self.points().map(line).collect::<String>().into()
    }

    /// Returns an `ExportMetricsServiceRequest` of gauges. All labels are attributes of the points.
    pub fn otlp(&self) -> Vec<u8> {
        let attribute = |(name, value): &(&str, String)| {
            field(7, &[&field(1, &[name.as_bytes()]), &field(2, &[&field(1, &[value.as_bytes()])])])
        };
        let point = |Point { labels, time_ms, value, .. }: &Point| {
            let attributes = labels.iter().map(attribute).collect::<Vec<_>>().concat();
            field(
                1,
                &[&[0x19], &(time_ms * 1_000_000).to_le_bytes(), &[0x21], &value.to_le_bytes(), &attributes],
            )
        };
        let metrics = self.metrics(|name, points| {
            let points = points.iter().map(point).collect::<Vec<_>>().concat();
            field(2, &[&field(1, &[name.as_bytes()]), &field(5, &[&points])])
        });
        field(1, &[&field(2, &[&metrics.concat()])])
    }

    /// Returns the same request as [`Scrape::otlp`] in JSON.
    pub fn otlp_json(&self) -> Vec<u8> {
        let attribute = |(name, value): &(&str, String)| {
            format!(r#"{{"key":"{name}","value":{{"stringValue":"{value}"}}}}"#)
        };
        let point = |Point { labels, time_ms, value, .. }: &Point| {
            let attributes = labels.iter().map(attribute).collect::<Vec<_>>().join(",");
            format!(r#"{{"attributes":[{attributes}],"timeUnixNano":"{time_ms}000000","asDouble":{value}}}"#)
        };
        let metrics = self.metrics(|name, points| {
            let points = points.iter().map(point).collect::<Vec<_>>().join(",");
            format!(r#"{{"name":{},"gauge":{{"dataPoints":[{points}]}}}}"#, json!(name))
        });
        format!(r#"{{"resourceMetrics":[{{"scopeMetrics":[{{"metrics":[{}]}}]}}]}}"#, metrics.join(","))
            .into()
    }
}
