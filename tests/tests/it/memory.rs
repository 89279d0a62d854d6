//! Requests that would exhaust a node's memory, in a cgroup with default settings.
//!
//! Each gets a right answer or a refusal that names its limit. Meanwhile no node is killed, and no write of a steady
//! sender fails. Afterwards the nodes start again with the same memory, and with half of it.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use tests::cgroup::Cgroup;
use tests::client::{Client, Response};
use tests::cluster::Cluster;
use tests::random::{Random, now_ms};
use tests::until::until;
use tests::wire::{Message, Series, v1};

const MIB: u64 = 1 << 20;
const HOUR: i64 = 3_600_000;
const STEADY_SERIES: usize = 20_000;
const PATIENCE: Duration = Duration::from_secs(600);

type Load = fn(&Client);

const LOADS: [Load; 8] = [
    long_labels,
    dense_series,
    large_answer,
    expressions,
    many_parameters,
    slow_streams,
    backfill,
    idle_connections,
];

/// Runs all `loads` at once against the first of `nodes` nodes, each limited to `bytes`.
fn survive(nodes: usize, bytes: u64, loads: &[Load]) {
    let dir = tempfile::tempdir().unwrap();
    // Declared first, so that they are removed after the processes have ended.
    let groups = [bytes, bytes / 2].map(|bytes| (0..nodes).map(|_| Cgroup::new(bytes)).collect::<Vec<_>>());
    let mut cluster = Cluster::start(dir.path(), nodes);
    let restart = |cluster: &mut Cluster, groups: &[Cgroup]| {
        for (node, group) in cluster.nodes.iter_mut().zip(groups) {
            node.kill();
            node.wrap(group.prefix()).spawn();
        }
        cluster.nodes.iter_mut().for_each(|node| node.await_ready());
    };
    restart(&mut cluster, &groups[0]);
    let client = Client::within(cluster.nodes[0].client.url().trim_start_matches("http://"), PATIENCE);
    let budget = client.get("/api/v1/status/node").unwrap().json()["data"]["memory"]["budgetBytes"].take();
    assert_eq!(budget, bytes / 4 * 3);
    let steady = |t: i64| series("steady", 0..STEADY_SERIES, |one| one.sample(t, 1.0));
    store(&client, &steady(now_ms()));

    std::thread::scope(|scope| {
        let (running, ended) = mpsc::channel::<()>();
        for load in loads {
            let (running, client) = (running.clone(), &client);
            scope.spawn(move || {
                let _running = running;
                load(client);
            });
        }
        drop(running);
        while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
            for batch in steady(now_ms()).chunks(2_000) {
                let response = write(&client, batch);
                assert_eq!(response.status, 204, "a steady write failed: {}", response.body);
            }
            assert!(client.is_ok("/-/ready"));
        }
    });

    for groups in groups.iter().map(Some).chain([None]) {
        for node in &cluster.nodes {
            let process = node.process.as_ref().unwrap();
            assert!(node.client.is_ok("/-/ready"), "{}", process.output());
            println!("peak: {} MiB", process.memory_peak() / MIB);
        }
        let Some(groups) = groups else { break };
        restart(&mut cluster, groups);
        let t = now_ms();
        store(&client, &steady(t));
        let count = until("a count", PATIENCE, || client.instant("count(steady)", t as f64 / 1e3));
        assert_eq!(count.into_values().next().unwrap()[0].1, STEADY_SERIES as f64);
    }
}

fn series(name: &str, numbers: Range<usize>, fill: impl Fn(Series) -> Series) -> Vec<Series> {
    numbers.map(|number| fill(Series::named(name, "number", &number.to_string()))).collect()
}

fn write(client: &Client, series: &[Series]) -> Response {
    client.send("POST", "/api/v1/write", &[], &v1::request(series).snappy()).unwrap()
}

/// Writes as a sender does, which retries after 503. Returns the final response.
fn offer(client: &Client, series: &[Series]) -> Response {
    until("a final response", PATIENCE, || match write(client, series) {
        Response { status: 503, body, .. } => Err(body),
        response => Ok(response),
    })
}

fn store(client: &Client, series: &[Series]) {
    for batch in series.chunks(2_000) {
        let response = offer(client, batch);
        assert_eq!(response.status, 204, "{}", response.body);
    }
}

/// Returns whether the request succeeded. Otherwise it must have been refused with the name of a limit.
fn is_answered(response: &Response) -> bool {
    let Response { status, body, .. } = response;
    let names_limit = body.contains("`limits.") || body.contains("the limit is fixed");
    assert!(*status < 300 || [400, 422, 503].contains(status) && names_limit, "{status}: {body:.500}");
    *status < 300
}

/// Creates series with a label of 4,000 bytes, and takes a snapshot in between.
fn long_labels(client: &Client) {
    let mut random = Random::new(1);
    for batch in 0..150 {
        let one = |_| {
            let value: String = (0..500).map(|_| format!("{:08x}", random.below(1 << 32))).collect();
            Series::named("long", "trace", &value).sample(now_ms(), 1.0)
        };
        is_answered(&write(client, &(0..1_000).map(one).collect::<Vec<_>>()));
        if batch == 100 {
            assert!(is_answered(&client.form("/api/v1/admin/tsdb/snapshot", &[]).unwrap()));
        }
    }
    is_answered(&client.form("/api/v1/query", &[("query", "count(long)")]).unwrap());
}

/// Writes one series at 100 Hz for 70 hours, and reads it.
fn dense_series(client: &Client) {
    let start = now_ms() - 71 * HOUR;
    for batch in 0..252 {
        let samples = (batch * 100_000..(batch + 1) * 100_000).map(|n| (start + 10 * n, (n % 1000) as f64));
        store(client, &[Series { samples: samples.collect(), ..Series::named("dense", "a", "b") }]);
    }
    let time = ((start + 70 * HOUR - 1) as f64 / 1e3).to_string();
    for (hours, count) in [(70, 25_200_000), (1, 360_000)] {
        let query = format!("count_over_time(dense[{hours}h])");
        let response = client.form("/api/v1/query", &[("query", &query), ("time", &time)]).unwrap();
        if is_answered(&response) {
            assert_eq!(response.json()["data"]["result"][0]["value"][1], count.to_string());
        }
    }
}

/// Asks for 20,000 series at 360 steps. The answer is repeated while it is refused for the moment.
fn large_answer(client: &Client) {
    let start = now_ms() / 1000 - 7_200;
    let samples: Vec<_> =
        (-5..90).map(|minute| ((start + 60 * minute) * 1000, 7.0 * (minute + 5) as f64)).collect();
    store(client, &series("m_total", 0..20_000, |one| Series { samples: samples.clone(), ..one }));
    let path =
        format!("/api/v1/query_range?query=rate(m_total[5m])&start={start}&end={}&step=15", start + 359 * 15);
    let body = until("an answer", PATIENCE, || {
        let response = client.get(&path)?;
        if is_answered(&response) { Ok(response.body) } else { Err(response.body) }
    });
    assert!(body.ends_with("]]}]}}"));
    assert_eq!((body.matches("\"metric\"").count(), body.matches("\"]").count()), (20_000, 20_000 * 360));
}

fn read_request(op: i64, values: &[String]) -> Vec<u8> {
    let matchers = values.iter().map(|value| Message::new().int(1, op).bytes(2, "__name__").bytes(3, value));
    Message::new().bytes(1, Message::new().int(2, now_ms()).each(3, matchers)).int(2, 1).snappy()
}

/// Sends 100 regular expressions that compile to 10 MB each.
fn expressions(client: &Client) {
    let expression = |number| format!("{}{number}", "[a-z]{1000}".repeat(315));
    let all: Vec<String> = (0..100).map(expression).collect();
    let selectors: Vec<String> = all.iter().map(|one| format!("{{__name__=~\"{one}\"}}")).collect();
    let each = |name| selectors.iter().map(|one| (name, one.as_str())).collect::<Vec<_>>();
    let (query, filters) =
        (selectors.join(" or "), [each("extra_filters[]"), vec![("query", "steady")]].concat());
    for (path, fields) in [
        ("/api/v1/query", vec![("query", query.as_str())]),
        ("/api/v1/query", filters),
        ("/api/v1/series", each("match[]")),
        ("/api/v1/export", each("match[]")),
    ] {
        assert!(!is_answered(&client.form(path, &fields).unwrap()), "{path}");
    }
    assert!(!is_answered(&client.send("POST", "/api/v1/read", &[], &read_request(2, &all)).unwrap()));
}

fn many_parameters(client: &Client) {
    for count in [60_000, 10_000] {
        let form: String = (0..count).map(|number| format!("match[]=steady{{a!='{number}'}}&")).collect();
        let (status, body) = client.begin("GET", "/federate", "", form.as_bytes()).unwrap().answer().unwrap();
        assert!(!is_answered(&Response { status, body, headers: Default::default() }));
    }
    let path = format!("/api/v1/import/prometheus?{}", "extra_label=a=b&".repeat(20_000));
    let (status, body) = client.begin("POST", &path, "", b"a 1\n").unwrap().answer().unwrap();
    assert!(!is_answered(&Response { status, body, headers: Default::default() }));
    assert!(!is_answered(
        &client.send("POST", "/api/v1/labels", &[], "a&".repeat(8 << 20).as_bytes()).unwrap()
    ));
}

/// Opens 12 remote read streams over 100,000 series, and reads them slowly until all have begun.
fn slow_streams(client: &Client) {
    let (t, padding) = (now_ms() - 60_000, "x".repeat(150));
    let fill = |mut one: Series| {
        one.labels.push((b"padding".into(), padding.clone().into()));
        one.sample(t, 1.0)
    };
    for batch in series("wide", 0..100_000, fill).chunks(2_000) {
        is_answered(&offer(client, batch));
    }
    let body = read_request(0, &["wide".to_owned()]);
    let open = |_| {
        let mut stream = TcpStream::connect(client.url().trim_start_matches("http://")).unwrap();
        write!(stream, "POST /api/v1/read HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len()).unwrap();
        stream.write_all(&body).and_then(|()| stream.set_nonblocking(true)).unwrap();
        (stream, Vec::new())
    };
    let mut streams: Vec<(TcpStream, Vec<u8>)> = (0..12).map(open).collect();
    until("all responses to begin", PATIENCE, || {
        for (stream, received) in &mut streams {
            // This ends early if no more bytes have arrived.
            let _ = stream.take(4 << 10).read_to_end(received);
        }
        streams.iter().all(|(_, received)| !received.is_empty()).then_some(()).ok_or("some wait".to_owned())
    });
    std::thread::scope(|scope| {
        for (mut stream, mut received) in streams {
            scope.spawn(move || {
                stream.set_nonblocking(false).unwrap();
                // A stream that is cut off to free its memory must end with an error.
                if let Err(error) = stream.read_to_end(&mut received) {
                    return assert_eq!(error.kind(), ErrorKind::ConnectionReset);
                }
                let body = String::from_utf8_lossy(&received).into_owned();
                let response =
                    Response { status: body[9..12].parse().unwrap(), body, headers: Default::default() };
                println!("a stream: {} with {} bytes", response.status, received.len());
                is_answered(&response);
            });
        }
    });
}

/// Writes 30 days with 10,000 other series on each.
fn backfill(client: &Client) {
    for day in 0..30 {
        let t = now_ms() - (31 - day as i64) * 24 * HOUR;
        store(client, &series("ended", day * 10_000..(day + 1) * 10_000, |one| one.sample(t, 1.0)));
    }
}

/// Leaves 900 connections open, each after a request of 900 kB.
fn idle_connections(client: &Client) {
    let body = vec![b' '; 900_000];
    let open = |_| {
        let mut stream = TcpStream::connect(client.url().trim_start_matches("http://")).unwrap();
        let head = "POST /api/v1/query?query=1 HTTP/1.1\r\nContent-Type: application/x-www-form-urlencoded";
        write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n", body.len()).unwrap();
        // The node may answer before it has read the body.
        let _ = stream.write_all(&body);
        stream.read_exact(&mut [0; 12]).unwrap();
        stream
    };
    let _streams: Vec<TcpStream> = (0..900).map(open).collect();
    until("an answer", PATIENCE, || client.instant("count(steady)", now_ms() as f64 / 1e3));
}

macro_rules! loads {
    ($($name:ident: $load:expr, $mib:literal;)+) => {$(
        mod $name {
            use super::*;

            #[test]
            #[ignore = "needs root"]
            fn on_one_node() {
                survive(1, $mib * MIB, &$load);
            }

            #[test]
            #[ignore = "needs root"]
            fn on_three_nodes() {
                survive(3, $mib * MIB, &$load);
            }
        }
    )+};
}

loads! {
    long_labels_are_refused_in_time: [long_labels], 512;
    a_dense_series_is_stored: [dense_series], 512;
    a_large_answer_is_streamed: [large_answer], 512;
    large_expressions_are_refused: [expressions], 512;
    many_parameters_are_refused: [many_parameters], 512;
    slow_streams_are_bounded: [slow_streams], 512;
    a_backfill_is_stored: [backfill], 512;
    idle_connections_keep_little_memory: [idle_connections], 512;
    all_loads_at_once_kill_nothing: LOADS, 1024;
}
