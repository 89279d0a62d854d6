//! Imports from an imitation of M3's coordinator. Its behaviour was read from M3's source.

use super::layout::{Samples, minutes};
use super::*;
use cli::import::prompb::ReadRequest;
use prost::Message as _;
use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

const RESOLUTION_MS: i64 = 300_000;

#[derive(Default)]
struct Coordinator {
    /// The series of the unaggregated namespace, and of the one with the policy `5m:720h`.
    raw: Vec<(&'static str, Samples)>,
    aggregated: Vec<(&'static str, Samples)>,
    /// The Graphite series of the unaggregated namespace, by path.
    graphite: Vec<(&'static str, Samples)>,
    lists_namespaces: bool,
    /// Longer reads are shortened without a sign, and larger answers are cut with one.
    range_ms_max: Option<i64>,
    samples_max: Option<usize>,
}

/// Raises the values after each reset of a counter.
fn remove_resets(samples: &mut Samples) {
    let mut previous = 0.0;
    let mut offset = 0.0;
    for (_, value) in samples {
        if *value < previous {
            offset += previous;
        }
        previous = *value;
        *value += offset;
    }
}

impl Coordinator {
    fn start(self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || listener.incoming().for_each(|client| self.serve(&client.unwrap())));
        url
    }

    fn serve(&self, mut client: &TcpStream) {
        let mut request = BufReader::new(client);
        let (head, length) = proxy::read_head(&mut request).unwrap().unwrap();
        let mut body = vec![0; length];
        request.read_exact(&mut body).unwrap();

        let (status, body) = match head[0].split(' ').nth(1).unwrap() {
            "/api/v1/prom/remote/read" => self.read(&head.concat().to_lowercase(), &body),
            "/api/v1/services/m3db/namespace" if self.lists_namespaces => {
                let namespace = |is_aggregated: bool| {
                    let aggregation = json!({"aggregated": is_aggregated, "attributes": {"resolutionNanos": "300000000000"}});
                    json!({
                        "retentionOptions": {"retentionPeriodNanos": "2592000000000000"},
                        "aggregationOptions": {"aggregations": [aggregation]},
                    })
                };
                let all = json!({"registry": {"namespaces": {"default": namespace(false), "month": namespace(true)}}});
                ("200 OK", all.to_string().into())
            }
            _ => ("404 Not Found", Vec::new()),
        };
        let headers = format!("Content-Type: application/x-protobuf\r\nContent-Length: {}", body.len());
        let head = format!("HTTP/1.1 {status}\r\n{headers}\r\nConnection: close\r\n\r\n");
        // The importer closes a connection once it has seen enough.
        let _ = client.write_all(&[head.into_bytes(), body].concat());
    }

    /// Returns the status line with any further header, and the body.
    fn read(&self, head: &str, body: &[u8]) -> (&'static str, Vec<u8>) {
        let request = ReadRequest::decode(&*snap::raw::Decoder::new().decompress_vec(body).unwrap()).unwrap();
        let query = &request.queries[0];
        let start = self.range_ms_max.map_or(query.start_ms, |max| query.start_ms.max(query.end_ms - max));
        if start > query.start_ms && head.contains("m3-limit-require-exhaustive: true") {
            return ("400 Bad Request", b"query exceeded limit".into());
        }

        let is_aggregated =
            head.contains("m3-metrics-type: aggregated") && head.contains("m3-storage-policy: 5m:720h");
        let selects_all = query.matchers.iter().all(|one| one.name == "__name__" && one.operator() == "!=");
        let mut status = "200 OK";
        let mut found = Vec::new();
        for (name, samples) in
            (if is_aggregated { &self.aggregated } else { &self.raw }).iter().filter(|_| selects_all)
        {
            let mut samples = samples.clone();
            samples.retain(|(time, _)| (start..query.end_ms).contains(time));
            if is_aggregated && name.ends_with("_total") {
                remove_resets(&mut samples);
            }
            if let Some(max) = self.samples_max.filter(|max| samples.len() > *max) {
                samples.truncate(max);
                status = "200 OK\r\nM3-Results-Limited: max_fetch_series_limit_applied";
            }
            let add = |series: Series, (time, value)| series.sample(time, value);
            found.push(samples.into_iter().fold(Series::new(&[("__name__", name)]), add));
        }
        for (path, samples) in
            self.graphite.iter().filter(|_| query.matchers.iter().all(|one| one.name == "__g0__"))
        {
            let mut labels =
                Vec::from_iter(path.split('.').enumerate().map(|(at, node)| (format!("__g{at}__"), node)));
            labels.sort();
            let samples = samples.iter().filter(|(time, _)| (start..query.end_ms).contains(time));
            found.push(
                samples.fold(Series::new(&labels), |series, (time, value)| series.sample(*time, *value)),
            );
        }
        // A result has the encoding of a write request.
        (status, Message::new().bytes(1, v1::request(&found)).snappy())
    }
}

/// Imports the last twenty days, and returns the node and the output.
fn import(dir: &TempDir, coordinator: Coordinator) -> (Sarsen, String) {
    let node = start(dir, "node", &[]);
    let text = succeeds(dir.path(), &coordinator.start(), node.client.url(), &["--start=now-20d"]);
    (node, text)
}

#[test]
fn answers_that_m3_cuts_or_shortens_are_read_in_parts() {
    let all = [minutes(recent_window() - 8 * DAY_MS, 600, 1), minutes(recent_window(), 600, 1)].concat();
    let raw = vec![("m", all.clone())];
    let dir = temporary();
    let (node, text) = import(
        &dir,
        Coordinator { raw, range_ms_max: Some(DAY_MS), samples_max: Some(50), ..Coordinator::default() },
    );
    assert_eq!(stored(&node.client, "m"), all);
    assert_contains(&text, &["warning: M3 does not list its aggregated namespaces"]);
}

#[test]
fn series_that_exist_only_aggregated_are_copied_with_their_resets() {
    let steps = |value: fn(i64) -> i64| {
        Vec::from_iter((1..60).map(|step| (recent_window() + step * RESOLUTION_MS, value(step) as f64)))
    };
    let raw = minutes(recent_window() + 7, 300, 1);
    let only_aggregated = [
        ("sent_total", steps(|step| step % 17)),
        ("idle_total", steps(|step| i64::from(step < 9))),
        ("load", steps(|step| step % 3)),
    ];
    let aggregated = [&only_aggregated[..], &[("both", steps(|step| step))]].concat();
    let dir = temporary();
    let (node, text) = import(
        &dir,
        Coordinator {
            raw: vec![("both", raw.clone())],
            aggregated,
            lists_namespaces: true,
            ..Coordinator::default()
        },
    );

    assert!(text.contains("5m:720h") && !text.contains("warning"), "{text}");
    assert_eq!(stored(&node.client, "both"), raw);
    for (name, samples) in only_aggregated {
        assert_eq!(stored(&node.client, name), samples, "{name}");
    }
}

#[test]
fn graphite_series_are_copied_under_their_paths_on_request() {
    const PATH: &str = "a.b.c.d.e.f.g.h.i.j.k.l";
    let samples = minutes(recent_window(), 100, 1);
    let coordinator = Coordinator {
        raw: vec![("m", samples.clone())],
        graphite: vec![(PATH, samples.clone())],
        ..Coordinator::default()
    };
    let url = coordinator.start();
    let dir = temporary();
    let node = start(&dir, "node", &[]);

    let text = succeeds(dir.path(), &url, node.client.url(), &["--start=now-20d"]);
    assert_contains(&text, &["import them with --graphite"]);
    succeeds(dir.path(), &url, node.client.url(), &["--start=now-20d", "--graphite"]);
    assert_eq!(stored(&node.client, &format!("{{'{PATH}'}}")), samples);
}
