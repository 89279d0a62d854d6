//! Compares the ledger with the allocator's count, under a random mix of requests.
//!
//! The node runs inside the test's process. The test re-runs itself as a child, so that no other test is counted.

use crate::node::{Node, PATIENCE, request, until};
use ingest::remote_read::{Query, Request, ResponseType};
use ingest::remote_write::encode::{self, Series};
use model::{MatchOp, Matcher, TimeRange};
use random::Random;
use server::config::{Config, Sources};
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use tikv_jemallocator::Jemalloc;

#[expect(dead_code, reason = "the simulator uses more of it")]
#[path = "../../../tests/sim/src/random.rs"]
mod random;

const MEMORY: i64 = 256 << 20;
const SERIES: u64 = 60_000;

static ALLOCATED: AtomicI64 = AtomicI64::new(0);
static PEAK: AtomicI64 = AtomicI64::new(0);

thread_local! {
    static IS_CLIENT: Cell<bool> = const { Cell::new(false) };
}

/// Counts the bytes allocated by all threads but the clients.
struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn count(change: i64) {
    if !IS_CLIENT.get() {
        PEAK.fetch_max(ALLOCATED.fetch_add(change, Relaxed) + change, Relaxed);
    }
}

#[expect(unsafe_code, reason = "every call is passed on unchanged to jemalloc, whose contract holds")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as i64);
        unsafe { Jemalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-(layout.size() as i64));
        unsafe { Jemalloc.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size as i64 - layout.size() as i64);
        unsafe { Jemalloc.realloc(pointer, layout, size) }
    }
}

/// Starts a node in this process, and returns its address.
fn start(dir: &std::path::Path) -> String {
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let flags = vec![
        ("data_dir", dir.display().to_string()),
        ("http_listen", address.clone()),
        ("cluster_listen", "127.0.0.1:0".to_owned()),
        ("limits.disk_free_min", "1MiB".to_owned()),
        ("limits.memory_bytes_max", MEMORY.to_string()),
    ];
    std::thread::spawn(move || {
        let sources = Sources { flags, ..Sources::default() };
        let config = Config::load(&sources).unwrap();
        let credentials = server::security::Loaded::read(&config).unwrap();
        tokio::runtime::Runtime::new()
            .unwrap()
            .block_on(server::node::run(config, sources, credentials))
            .unwrap();
    });
    until("the node listens", || TcpStream::connect(&address).ok());
    until("the node is ready", || (send(&address, "GET /-/ready", b"").0 == 200).then_some(()));
    address
}

/// Sends a request. Returns the status, and the connection with the rest of the response.
fn send(address: &str, target: &str, body: &[u8]) -> (u16, TcpStream) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(2 * PATIENCE)).unwrap();
    write!(stream, "{target} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len()).unwrap();
    // The node may answer before it has read the body.
    let _ = stream.write_all(body);
    let mut line = [0; 12];
    stream.read_exact(&mut line).unwrap_or_else(|error| panic!("{target:.80}: {error}"));
    (std::str::from_utf8(&line[9..]).unwrap().parse().unwrap(), stream)
}

/// Returns the bytes that the ledger has reserved for queries, and in total.
fn reserved(address: &str) -> (i64, i64) {
    let status =
        request(&format!("http://{address}"), "GET", "/api/v1/status/node?brief=true", &[], &[]).json();
    let shares = status["data"]["memory"]["shares"].as_array().unwrap();
    let used = |name: &str| {
        shares.iter().find(|share| share["name"] == name).unwrap()["usedBytes"].as_i64().unwrap()
    };
    (used("queries"), ["head", "caches", "maintenance", "writes", "queries"].map(used).iter().sum())
}

fn write_body(name: &str, numbers: std::ops::Range<u64>, label_bytes: u64, times: &[i64]) -> Vec<u8> {
    let samples: Vec<_> = times.iter().map(|t| (*t, (t % 1013) as f64)).collect();
    let one = |number: u64| {
        let (group, value) =
            ((number % 100).to_string(), format!("{number:0>width$}", width = label_bytes as usize));
        Series::new(&[("__name__", name), ("group", &group), ("number", &value)], &samples)
    };
    encode::compress(&encode::v1(&numbers.map(one).collect::<Vec<_>>(), &[]))
}

fn form<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<u8> {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish().into()
}

/// Returns a form with `count` copies of a selector, which comments make different.
fn repeated(name: &str, selector: &str, count: usize) -> Vec<u8> {
    let copies: Vec<String> = (0..count).map(|number| format!("{selector} #{number}")).collect();
    form(copies.iter().map(|copy| (name, copy.as_str())))
}

/// Returns the target and the body of a request to a random route. `now` is the time of the newest samples.
fn random_request(random: &mut Random, now: i64) -> (String, Vec<u8>) {
    // Small and large sizes are equally likely, and a quarter are at the limit.
    let [a, b] = [random.below(1000), random.below(1000)].map(|n| (n as f64 / 750.0).min(1.0));
    let size = |max: u64| (max as f64).powf(a) as usize;
    let other = |max: u64| (max as f64).powf(b) as usize;
    let expression = "[a-z]{1000}".repeat(other(300));
    let selector = match random.below(4) {
        0 => "m".to_owned(),
        1 => format!("m{{group=~'{}.*'}}", random.below(10)),
        2 => "{__name__=~'.+'}".to_owned(),
        _ => format!("m{{number!~'{expression}'}}"),
    };
    let query = match random.below(8) {
        0 => selector.clone(),
        1 => format!("rate({selector}[5m])"),
        2 => format!("sum without (group) ({selector})"),
        3 => format!("count_values('value', {selector})"),
        4 => format!(
            "label_join({selector}, 'a', '{}'{})",
            "x".repeat(other(1000)),
            ", 'number'".repeat(size(1000))
        ),
        5 => vec![selector.as_str(); other(200)].join(" + "),
        6 => format!("max_over_time({selector}[1h:{}ms])", 3_600_000 / other(90_000)),
        _ => format!("label_replace({selector}, 'a', '$1', 'number', '({expression}|.*)')"),
    };
    let selectors = repeated("match[]", &selector, size(10_000).min((16 << 20) / 3 / selector.len()));
    let (end, steps) = (now / 1000, size(11_000) as i64);
    let post = |path: &str, body| (format!("POST /api/v1/{path}"), body);
    match random.below(14) {
        0 => {
            let times: Vec<i64> =
                (0..other(100_000).min(1_500_000 / size(100_000)) as i64).map(|n| now - n).collect();
            post("write", write_body("w", 0..size(100_000) as u64, 8, &times))
        }
        1 => {
            let first = random.below(1 << 30);
            post("write", write_body("long", first..first + size(7_000) as u64, other(4_000) as u64, &[now]))
        }
        2 => post(
            "import/prometheus",
            (0..size(500_000)).flat_map(|n| format!("t{{n=\"{}\"}} 1\n", n % 5000).into_bytes()).collect(),
        ),
        3 => {
            let numbers = format!("{}{now}", format!("{now},").repeat(size(300_000)));
            post(
                "import",
                format!(r#"{{"metric":{{"__name__":"j"}},"values":[{numbers}],"timestamps":[{numbers}]}}"#)
                    .into(),
            )
        }
        4 => post("query", form([("query", query.as_str())])),
        5 | 6 => post(
            &format!("query_range?start={}&end={end}&step=1", end - steps),
            form([("query", query.as_str())]),
        ),
        7 => post(
            ["format_query", "parse_query", "query_exemplars"][random.below(3) as usize],
            form([("query", query.as_str())]),
        ),
        8 => post(["series", "labels", "label/number/values"][random.below(3) as usize], selectors),
        9 => post(
            ["search/label_values?label=number&limit=0", "status/cardinality"][random.below(2) as usize],
            selectors,
        ),
        10 => ("GET /federate".to_owned(), selectors),
        11 => post(["export", "admin/tsdb/delete_series?dry_run=true"][random.below(2) as usize], selectors),
        12 => (
            ["GET /api/v1/metadata", "GET /api/v1/status/tsdb?limit=10000", "GET /metrics"]
                [random.below(3) as usize]
                .to_owned(),
            Vec::new(),
        ),
        _ => {
            let matchers = vec![Matcher::new("__name__", MatchOp::Matches, "m|w").unwrap()];
            let queries =
                vec![Query { range: TimeRange::new(0, now), matchers, labels_only: false }; size(8)];
            let response = [ResponseType::Samples, ResponseType::StreamedXorChunks][random.below(2) as usize];
            post("read", Request::encode(&queries, &[response]))
        }
    }
}

#[test]
#[ignore = "needs time"]
fn a_random_mix_of_requests_stays_within_the_budget_and_is_counted() {
    const CHILD: &str = "TEST_MEMORY_CHILD";
    if std::env::var_os(CHILD).is_none() {
        let name = "memory::a_random_mix_of_requests_stays_within_the_budget_and_is_counted";
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        return assert!(
            child
                .args(["--exact", name, "--include-ignored", "--nocapture"])
                .env(CHILD, "1")
                .status()
                .unwrap()
                .success()
        );
    }
    IS_CLIENT.set(true);
    let now = server::time::now().0;
    let seed = Random::announced("requests").number();
    let dir = tempfile::tempdir().unwrap();
    let address = &start(dir.path());
    let empty = ALLOCATED.load(Relaxed) - reserved(address).1;
    let compare = |when: &str| {
        // Background work may hold a reservation that it does not use yet.
        let mut last = None;
        until(&format!("the ledger is within 20 % of the allocator {when}"), || {
            let both = (reserved(address).1 >> 20, (ALLOCATED.load(Relaxed) - empty) >> 20);
            if last.replace(both) != Some(both) {
                println!("{when}: {} MiB reserved, {} MiB allocated", both.0, both.1);
            }
            (5 * (both.0 - both.1).abs() <= both.1).then_some(())
        });
    };
    let times: Vec<i64> = (0..10).rev().map(|n| now - 30_000 * n).collect();
    for first in (0..SERIES).step_by(2_000) {
        assert_eq!(
            send(address, "POST /api/v1/write", &write_body("m", first..first + 2_000, 40, &times)).0,
            204
        );
    }
    compare("after writes");
    let unread = send(
        address,
        &format!("GET /api/v1/query_range?query=m&start={}&end={}&step=3", now / 1000 - 240, now / 1000),
        b"",
    );
    assert_eq!(unread.0, 200);
    compare("during an answer");
    drop(unread);

    std::thread::scope(|scope| {
        for client in 0..4 {
            scope.spawn(move || {
                IS_CLIENT.set(true);
                let mut random = Random::new(seed.wrapping_add(client));
                for _ in 0..40 {
                    let (target, body) = random_request(&mut random, now);
                    let is_write = ["write", "import", "delete"].iter().any(|word| target.contains(word));
                    let timeout = if is_write {
                        ""
                    } else if target.contains('?') {
                        "&timeout=5s"
                    } else {
                        "?timeout=5s"
                    };
                    let (status, response) = send(address, &format!("{target}{timeout}"), &body);
                    // Leave long responses early, as a client may.
                    let _ = std::io::copy(&mut response.take(20 << 20), &mut std::io::sink());
                    println!(
                        "{status} {target} with {} bytes; peak {} MiB",
                        body.len(),
                        PEAK.load(Relaxed) >> 20
                    );
                    assert!([200, 204, 400, 413, 422, 503].contains(&status));
                }
            });
        }
    });
    until("all queries have released their memory", || (reserved(address).0 == 0).then_some(()));
    assert!(PEAK.load(Relaxed) <= MEMORY / 4 * 3, "{} MiB at the peak", PEAK.load(Relaxed) >> 20);
    compare("after the mix");
}

#[test]
fn every_read_is_listed_and_its_work_ends_when_it_is_stopped() {
    let node = Node::start();
    assert_eq!(node.write(&[Series::new(&[("__name__", "m")], &[(0, 1.0)])]).status, 204);
    let address = node.url.trim_start_matches("http://");
    // These take about a minute to compile.
    let selector = format!("{{a=~'{}'}}", "[a-z]{1000}".repeat(50));
    for (path, name) in [("export", "match[]"), ("series", "match[]"), ("labels", "extra_filters[]")] {
        let body = repeated(name, &selector, 10_000);
        let timed_out = send(address, &format!("POST /api/v1/{path}?timeout=100ms"), &body).0;
        assert_eq!(timed_out, 503, "{path}");
        std::thread::scope(|scope| {
            let request = scope.spawn(|| send(address, &format!("POST /api/v1/{path}"), &body).0);
            let running =
                || node.get("/api/v1/status/queries").json()["data"]["running"][0].as_object().cloned();
            let running = until("the request is listed", running);
            assert_eq!(running["path"], format!("/api/v1/{path}"));
            assert_eq!(
                node.post(&format!("/api/v1/admin/queries/{}/stop", running["id"]), &[], b"").status,
                204
            );
            assert_eq!(request.join().unwrap(), 499);
        });
        until("the work has ended", || (reserved(address).0 == 0).then_some(()));
    }
}
