//! A scrape target that exposes native histograms like Go's client library. Only the protobuf format supports them.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use tests::wire::Message;

const COUNTER: i64 = 0;
const HISTOGRAM: i64 = 4;

/// Number of scrapes between simulated restarts, which reset the counters.
const RESTART: u64 = 13;

/// Starts the target and returns its port. It serves new values on each scrape until the process exits.
pub fn start() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = listener.local_addr().expect("it is bound").port();
    let scrapes = Arc::new(AtomicU64::new(1));
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let scrapes = scrapes.clone();
            // Errors are ignored, because the client reconnects.
            thread::spawn(move || serve(&client, &scrapes));
        }
    });
    port
}

fn serve(mut client: &TcpStream, scrapes: &AtomicU64) -> io::Result<()> {
    let mut requests = BufReader::new(client);
    let mut line = String::new();
    while requests.read_line(&mut line)? > 0 {
        if line == "\r\n" {
            let body = exposition(scrapes.fetch_add(1, Ordering::Relaxed));
            let kind = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";
            let head =
                format!("HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\r\n", body.len());
            client.write_all(&[head.as_bytes(), &body].concat())?;
        }
        line.clear();
    }
    Ok(())
}

fn exposition(scrape: u64) -> Vec<u8> {
    let n = scrape % RESTART + 1;
    let label = |value: &str| Message::new().bytes(1, "path").bytes(2, value);
    let family = |name: &str, kind: i64, metrics: Vec<Message>| {
        Message::new().bytes(1, name).bytes(2, "Help.").int(3, kind).each(4, metrics)
    };
    let exemplar =
        Message::new().bytes(1, Message::new().bytes(1, "trace_id").bytes(2, "abc")).double(2, n as f64);
    let counter = Message::new().double(1, n as f64 * 1.1).bytes(2, exemplar);
    let requests = Message::new().bytes(1, label("/")).bytes(3, counter);
    let latency =
        |path: &str, factor: u64| Message::new().bytes(1, label(path)).bytes(7, histogram(n * factor));
    let families = [
        family("requests_total", COUNTER, vec![requests]),
        family("latency_seconds", HISTOGRAM, vec![latency("/", 1), latency("/slow", 3)]),
    ];
    // Length-delimit each family by encoding it as a field and dropping the tag byte.
    families.iter().flat_map(|family| Message::new().bytes(1, family).0.split_off(1)).collect()
}

/// Encodes a histogram with positive and negative buckets. The number of buckets grows with `n`.
fn histogram(n: u64) -> Message {
    let span = |offset: i64, length: u64| Message::new().sint(1, offset).int(2, length as i64);
    let positive: Vec<u64> = (0..2 + n / 5).map(|bucket| n * (bucket + 1)).collect();
    let negative = [n, 2 * n];
    let deltas = |counts: &[u64]| -> Vec<i64> {
        let before = [0].iter().chain(counts);
        counts.iter().zip(before).map(|(count, before)| *count as i64 - *before as i64).collect()
    };
    let count = positive.iter().chain(&negative).sum::<u64>() + n;
    Message::new()
        .int(1, count as i64)
        .double(2, n as f64 * 0.7)
        .sint(5, 1)
        .double(6, 1e-3)
        .int(7, n as i64)
        .bytes(9, span(-1, 2))
        .packed_sint(10, &deltas(&negative))
        .bytes(12, span(-3, 1))
        .bytes(12, span(2, positive.len() as u64 - 1))
        .packed_sint(13, &deltas(&positive))
}
