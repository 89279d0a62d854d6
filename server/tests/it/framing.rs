//! The framing of HTTP requests and responses.

use crate::node::{Node, PATIENCE};
use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::Uri;
use axum::routing::{get, post};
use ingest::remote_write::encode::{self, Series};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use server::config::Config;
use server::http::serve::{Options, serve};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use tokio::runtime::Runtime;

const T: i64 = 1_700_000_040_000;

/// Serves `router` until the returned runtime is dropped. Also returns the URL.
fn serving(router: Router) -> (Runtime, String) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    runtime.spawn(serve(listener, router, Options::of(&Config::default()), std::future::pending()));
    (runtime, url)
}

fn connect(url: &str) -> TcpStream {
    let stream = TcpStream::connect(url.strip_prefix("http://").unwrap()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

fn read_head(stream: &mut impl Read) -> String {
    let (mut head, mut byte) = (String::new(), [0]);
    while !head.ends_with("\r\n\r\n") {
        stream.read_exact(&mut byte).unwrap_or_else(|error| panic!("{error} after {head:?}"));
        head.push(byte[0].into());
    }
    head
}

/// Reads one response, and returns its status and body.
fn read_response(stream: &mut impl Read) -> (u16, String) {
    let head = read_head(stream);
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).unwrap();
    (head[9..12].parse().unwrap(), String::from_utf8(body).unwrap())
}

#[test]
fn a_body_keeps_its_leading_line_ends_when_its_head_came_with_the_previous_body() {
    let node = Node::start();
    // A snappy block begins with its decoded length, and 10 is a line feed. The other bytes are a protobuf message with
    // only an unknown field.
    let second = encode::compress(&[15 << 3 | 2, 8, 0, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(second[0], b'\n');
    let first = encode::compress(&encode::v1(&[Series::new(&[("__name__", "up")], &[(T, 1.0)])], &[]));
    let head = |body: &[u8]| format!("POST /api/v1/write HTTP/1.1\r\nContent-Length: {}\r\n\r\n", body.len());
    let mut stream = connect(&node.url);
    stream.write_all(&[head(&first).as_bytes(), &first, head(&second).as_bytes()].concat()).unwrap();
    assert_eq!(read_response(&mut stream).0, 204);
    stream.write_all(&second).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(read_response(&mut stream), (204, String::new()));
}

/// Generates a request as it is sent, and the response of a server that echoes its target and body.
fn request() -> impl Strategy<Value = (Vec<u8>, String)> {
    let parts = vec![
        "\r\n",
        "\n",
        "\r\n\r\n",
        "0\r\n\r\n",
        "a 1",
        "GET /\"<\" HTTP/1.1\r\n",
        "Content-Length: 3\r\n",
    ];
    let body = prop::collection::vec(select(parts), 0..6);
    let query = select(vec![("a", "a"), ("{a=\"<\"}", "%7Ba=%22%3C%22%7D")]);
    // `None` sends a `Content-Length` body. `Some` sends a chunked body, and holds the text after the last chunk's
    // size.
    let chunked = select(vec![None, Some("\r\n\r\n"), Some(";a=b\r\nTrailer: x\r\n\r\n")]);
    (body, query, chunked, select(vec!["\r\n", "\n"]), select(vec!["", "\r\n"])).prop_map(
        |(parts, (query, escaped), chunked, eol, extra)| {
            let body = parts.concat();
            let rest = match chunked {
                None => format!("Content-Length: {}{eol}{eol}{body}", body.len()),
                Some(end) => {
                    let chunks = parts.iter().map(|part| format!("{:x}\r\n{part}\r\n", part.len()));
                    format!("Transfer-Encoding: chunked{eol}{eol}{}0{end}", chunks.collect::<String>())
                }
            };
            (format!("{extra}POST /?{query} HTTP/1.1{eol}{rest}").into_bytes(), format!("/?{escaped} {body}"))
        },
    )
}

#[test]
fn pipelined_requests_arrive_unchanged_however_they_are_cut() {
    let echo = async |uri: Uri, body: String| format!("{uri} {body}");
    let (_runtime, url) = serving(Router::new().route("/", post(echo)));
    let cuts = prop::collection::vec(any::<Index>(), 0..8);
    proptest!(|(requests in prop::collection::vec(request(), 1..5), cuts in cuts)| {
        let bytes: Vec<u8> = requests.iter().flat_map(|(sent, _)| sent.clone()).collect();
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len())).chain([bytes.len()]).collect();
        cuts.sort_unstable();
        let (mut stream, mut sent, mut answered) = (connect(&url), 0, 0);
        let mut waiting = requests.iter().peekable();
        for cut in cuts {
            stream.write_all(&bytes[sent..cut]).unwrap();
            sent = cut;
            // Wait for the responses so far, which makes the server read up to the split point before more bytes
            // arrive.
            while let Some((request, echo)) = waiting.next_if(|(request, _)| answered + request.len() <= sent) {
                prop_assert_eq!(read_response(&mut stream), (200, echo.clone()));
                answered += request.len();
            }
        }
    });
}

#[test]
fn an_empty_value_in_a_push_path_does_not_shift_the_labels() {
    let node = Node::with(&[("SARSEN_HTTP_PATH_PREFIX", "/sarsen")]);
    for (number, (path, status)) in [
        ("/metrics/job/copy/zone//rack//host/a", 200),
        ("/sarsen//api/v1//import/prometheus/metrics/job/copy/zone//rack//host/a/", 200),
        ("//metrics//job@base64/Y29weQ//host/a", 200),
        ("/metrics/job/copy/zone//rack/", 400),
        ("/metrics/job//host/a", 400),
        ("/metrics/job//copy/host/a", 200),
        ("/metrics/job/copy/host//a", 200),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("m{number}");
        assert_eq!(node.post(path, &[], format!("{name} 1\n").as_bytes()).status, status, "{path}");
        let expected =
            (status == 200).then(|| serde_json::json!({"__name__": name, "job": "copy", "host": "a"}));
        let found = node.get(&format!("/api/v1/series?match[]={name}")).json();
        assert_eq!(found["data"], serde_json::json!(Vec::from_iter(expected)), "{path}");
    }
}

/// Requests `path` over HTTP/1.0, and returns the connection after the head of the response.
fn begin_without_chunks(url: &str, path: &str) -> TcpStream {
    let mut stream = connect(url);
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
    let head = read_head(&mut stream);
    assert!(head.starts_with("HTTP/1.0 200") && !head.contains("content-length"), "{head}");
    stream
}

fn read_rest(mut stream: TcpStream) -> Result<u64, ErrorKind> {
    io::copy(&mut stream, &mut io::sink()).map_err(|error| error.kind())
}

#[test]
fn an_error_in_mid_stream_is_an_error_over_http_1_0() {
    let (sender, pieces) = tokio::sync::mpsc::channel::<Result<Bytes, &str>>(1);
    let pieces = std::sync::Arc::new(parking_lot::Mutex::new(Some(pieces)));
    let stream = move || {
        let pieces = tokio_stream::wrappers::ReceiverStream::new(pieces.lock().take().unwrap());
        async move { Body::from_stream(pieces) }
    };
    let (_runtime, url) = serving(Router::new().route("/", get(stream)));
    sender.blocking_send(Ok("a line\n".into())).unwrap();
    let stream = begin_without_chunks(&url, "/");
    sender.blocking_send(Err("the disk failed")).unwrap();
    assert_eq!(read_rest(stream), Err(ErrorKind::ConnectionReset));
}

/// An export of series with a long label, which each line repeats. It is far larger than the socket buffers.
const EXPORT: &str = "/api/v1/export?match[]=long&max_rows_per_line=1";
const LINES: i64 = 6_000;

fn with_long_series(environment: &[(&str, &str)]) -> Node {
    let node = Node::with(environment);
    let samples: Vec<(i64, f64)> = (0..LINES / 20).map(|step| (T + step, 1.0)).collect();
    let series =
        |number| Series::new(&[("__name__", "long"), ("text", &format!("{number:x<4000}"))], &samples);
    assert_eq!(node.write(&(0..20).map(series).collect::<Vec<_>>()).status, 204);
    node
}

#[test]
fn an_export_over_http_1_0_ends_cleanly_only_if_it_is_complete() {
    for signal in [15, 9] {
        let mut node = with_long_series(&[("SARSEN_SHUTDOWN_TIMEOUT", "10ms")]);
        let cut = begin_without_chunks(&node.url, EXPORT);
        if signal == 15 {
            let whole = io::read_to_string(begin_without_chunks(&node.url, EXPORT)).unwrap();
            assert_eq!(whole.lines().filter(|line| line.ends_with("]}")).count(), LINES as usize);
        }
        node.signal(signal);
        node.wait();
        assert_eq!(read_rest(cut), Err(ErrorKind::ConnectionReset), "signal {signal}");
    }
}

#[test]
fn a_stream_pauses_only_inside_a_record() {
    let node = with_long_series(&[]);
    let mut stream = io::BufReader::new(connect(&node.url));
    stream.get_mut().write_all(format!("GET {EXPORT} HTTP/1.1\r\n\r\n").as_bytes()).unwrap();
    read_head(&mut stream);
    let mut size = String::new();
    io::BufRead::read_line(&mut stream, &mut size).unwrap();
    let mut piece = vec![0; usize::from_str_radix(size.trim(), 16).unwrap()];
    stream.read_exact(&mut piece).unwrap();
    let last = piece.trim_ascii_end().rsplit(|&byte| byte == b'\n').next().unwrap();
    assert!(serde_json::from_slice::<serde_json::Value>(last).unwrap_err().is_eof());
}
