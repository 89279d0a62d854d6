//! Unusual raw requests that real senders and dashboards produce, and that Go's HTTP server accepts.

use crate::node::Node;
use ingest::remote_write::encode::{self, Series};
use std::io::{Read, Write};
use std::net::TcpStream;

const T: i64 = 1_700_000_040_000;

/// A keep-alive connection.
struct Connection(TcpStream);

impl Connection {
    fn to(node: &Node) -> Connection {
        let stream = TcpStream::connect(node.url.strip_prefix("http://").unwrap()).unwrap();
        stream.set_read_timeout(Some(crate::node::PATIENCE)).unwrap();
        Connection(stream)
    }

    /// Sends a request with an unescaped target, which an HTTP library would not allow. Returns the status and body.
    fn ask(&mut self, method: &str, target: &[u8], headers: &str, body: &[u8]) -> (u16, String) {
        let length = body.len();
        let mut request = [method.as_bytes(), b" ", target].concat();
        let headers = format!(" HTTP/1.1\r\nHost: x\r\n{headers}Content-Length: {length}\r\n\r\n");
        request.extend_from_slice(headers.as_bytes());
        request.extend_from_slice(body);
        self.0.write_all(&request).unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            self.0.read_exact(&mut byte).unwrap();
            head.push(byte[0]);
        }
        let head = String::from_utf8(head).unwrap().to_lowercase();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        let length = head
            .split("content-length: ")
            .nth(1)
            .map_or(0, |rest| rest.split("\r\n").next().unwrap().parse().unwrap());
        let mut body = vec![0; length];
        self.0.read_exact(&mut body).unwrap();
        (status, String::from_utf8(body).unwrap())
    }

    fn get(&mut self, target: impl AsRef<[u8]>) -> (u16, String) {
        self.ask("GET", target.as_ref(), "", b"")
    }
}

fn with_data(environment: &[(&str, &str)]) -> Node {
    let mut all = vec![("SARSEN_SELF_SCRAPE_INTERVAL", "0")];
    all.extend(environment);
    let node = Node::with(&all);
    let labels = [("__name__", "up"), ("job", "prom"), ("text", "<é>")];
    assert_eq!(node.write(&[Series::new(&labels, &[(T, 1.0)])]).status, 204);
    node
}

#[test]
fn a_url_takes_every_byte_that_go_takes() {
    let node = with_data(&[]);
    let mut connection = Connection::to(&node);
    let time = T / 1000;
    // Interleave writes with the queries, to check that request line rewriting leaves bodies unchanged.
    let body = encode::compress(&encode::v1(&[Series::new(&[("__name__", "up")], &[(T, 1.0)])], &[]));
    for query in [
        r#"up{job="prom"}"#,
        "up{text='<é>'}",
        "up{text=`<é>`}",
        "up^1",
        r#"up{job=~"prom|\\d"}"#,
        r#"up{job=~"[a-z]{4}"}"#,
    ] {
        let target = format!("/api/v1/query?query={query}&time={time}");
        let (status, text) = connection.get(&target);
        assert!(status == 200 && text.contains("\"value\":"), "{target}: {status} {text}");
        assert_eq!(connection.ask("POST", b"/api/v1/write", "", &body).0, 204);
    }
    assert_eq!(connection.get("/api/v1/query?query=\u{1}").0, 400);
}

#[test]
fn urls_and_forms_are_as_long_as_dashboards_write_them() {
    let node = with_data(&[]);
    let mut connection = Connection::to(&node);
    let time = T / 1000;
    let pods = |count: usize| {
        let names: Vec<String> = (0..count).map(|pod| format!("pod-{pod:010}")).collect();
        format!("up{{job=~\"prom|{}\"}}", names.join("|"))
    };
    // Send a regex with 6,000 pod names in a form, and one with 60,000 in a URL. With 3,900 names, the URL is too long
    // for hyper only after escaping.
    let kind = "Content-Type: application/x-www-form-urlencoded\r\n";
    let form = format!("time={time}&query={}", pods(6_000));
    let (status, text) = connection.ask("POST", b"/api/v1/query", kind, form.as_bytes());
    assert!(status == 200 && text.contains("\"value\":"), "{status} {text}");
    for count in [3_900, 60_000] {
        let (status, text) = connection.get(format!("/api/v1/query?time={time}&query={}", pods(count)));
        assert!(status == 200 && text.contains("\"value\":"), "{status} {text}");
    }
    // Endpoints other than queries also see the parameters of a long URL.
    let long = "x".repeat(61_000);
    for path in
        ["write?consistency=all-of-them", "admin/tsdb/snapshot?skip_head=maybe", "import?dry_run=true"]
    {
        let (status, text) = connection.ask("POST", format!("/api/v1/{path}{long}").as_bytes(), "", b"");
        assert!(status == 400 && text.contains(" parameter "), "{path}: {status} {text}");
    }
    let (status, text) = connection.get(format!("/api/v1/query?query={}", pods(100_000)));
    assert!(status == 414 && text.contains("form"), "{status} {text}");
    let selectors = "match[]=up&".repeat(200_000);
    assert_eq!(connection.ask("POST", b"/api/v1/series", kind, selectors.as_bytes()).0, 200);
    let huge = vec![b'a'; (16 << 20) + 1];
    let (status, text) = connection.ask("POST", b"/api/v1/query", kind, &huge);
    assert!(status == 413 && text.contains("limits.query_form_bytes_max"), "{status} {text}");
}

#[test]
fn a_form_may_come_in_parts() {
    let node = with_data(&[]);
    let body = format!(
        "--x\r\nContent-Disposition: form-data; name=\"query\"\r\n\r\nup\r\n--x\r\nContent-Disposition: form-data; name=\"time\"\r\n\r\n{}\r\n--x--\r\n",
        T / 1000
    );
    let headers = [("Content-Type", "multipart/form-data; boundary=x")];
    let answer = node.post("/api/v1/query", &headers, body.as_bytes());
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(answer.json()["data"]["result"][0]["metric"]["job"], "prom");
    assert_eq!(node.post("/api/v1/query", &headers, b"no parts").status, 400);
}

#[test]
fn paths_are_served_as_addresses_are_joined_and_proxies_hand_them_on() {
    let node = with_data(&[("SARSEN_HTTP_PATH_PREFIX", "/metrics/sarsen")]);
    let body = encode::compress(&encode::v1(&[Series::new(&[("__name__", "up")], &[(T, 1.0)])], &[]));
    let headers = [("Content-Encoding", "snappy"), ("Content-Type", "application/x-protobuf")];
    for path in [
        "//api/v1/write",
        "/api/v1/write/",
        "/api//v1///write//",
        "/metrics/sarsen/api/v1/write",
        "/metrics/sarsen//api/v1/write/",
        "/api/v1/push",
        "/api/v1/prom/remote/write",
    ] {
        assert_eq!(node.post(path, &headers, &body).status, 204, "{path}");
    }
    for path in ["/api/v1/query/?query=1", "/metrics/sarsen/-/ready", "/metrics/sarsen/", "/metrics/", "/"] {
        assert_eq!(node.get(path).status, 200, "{path}");
    }
    assert_eq!(node.get("/metrics/sarsenapi/v1/query?query=1").status, 404);
    assert_eq!(node.post("/api/v1/label/job/values", &[], b"").json()["data"][0], "prom");
}
