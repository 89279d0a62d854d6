//! InfluxDB's routes, and its own clients.

use super::{Node, TOKENS, gzip, run, script};
use std::process::Command;
use tests::certificates::save;
use tests::random::now_ms;

#[test]
fn the_requests_of_telegraf_are_answered_as_it_expects() {
    let node = Node::start(TOKENS, &[]);
    let post = |path: &str, headers: &[(&str, &str)], body: &[u8]| {
        node.client().send("POST", path, headers, body).unwrap()
    };
    let token = ("Authorization", "Token for-write");
    let created = post("/query", &[token], b"q=CREATE+DATABASE+%22telegraf%22");
    assert_eq!((created.status, &*created.body), (200, r#"{"results":[{"statement_id":0}]}"#));
    assert_eq!(post("/query", &[token], b"q=DROP+DATABASE+telegraf").status, 400);
    assert_eq!(node.client().send("HEAD", "/ping", &[], b"").unwrap().status, 204);

    let lines = gzip(
        format!("system,host=a load1=0.5,uptime_format=\"1 day,\n 2:03\" {}000000\n", now_ms()).as_bytes(),
    );
    for path in ["/write?db=telegraf&rp=&consistency=any", "/api/v2/write?org=o&bucket=b"] {
        assert_eq!(post(path, &[token, ("Content-Encoding", "gzip")], &lines).status, 204, "{path}");
    }
    assert_eq!(node.values("{host='a'}"), [0.5, 0.5]);
    assert_eq!(node.values("system_load1{db='telegraf'}"), [0.5]);
    assert!(node.client().get("/metrics").unwrap().body.contains("influx_strings_skipped_total 2\n"));

    let partial = post("/write?u=any&p=for-write", &[], b"good v=1\nbad\n");
    assert!(
        partial.status == 400
            && partial.json()["error"].as_str().unwrap().starts_with("partial write: line 2"),
        "{partial:?}"
    );
    assert_eq!(node.values("good_v"), [1.0]);
    for (path, authorization, status) in [
        ("/write", "Token user:for-write", 204),
        ("/write", "Token for-read", 403),
        ("/write", "Token wrong", 401),
        ("/write?precision=d", "Token for-write", 400),
    ] {
        assert_eq!(
            post(path, &[("Authorization", authorization)], b"m v=1").status,
            status,
            "{path} {authorization}"
        );
    }
    assert_eq!(post("/write?u=any&p=for-read", &[], b"m v=1").status, 403);
}

#[test]
#[ignore = "needs the senders' libraries"]
fn the_client_libraries_write_unchanged() {
    let node = Node::start(TOKENS, &[]);
    for name in ["line_protocol.py", "line_protocol.cjs"] {
        run(script(name).args([&node.sarsen.port.to_string(), "for-write"]));
    }
    for client in ["python 1", "python 2", "node"] {
        assert_eq!(
            node.values(&format!("{{__name__=~'tank_.*', client='{client}'}}")),
            [1.0, 1.5, 2.0],
            "{client}"
        );
    }
}

#[test]
#[ignore = "needs influx"]
fn the_command_line_inserts_and_imports() {
    let node = Node::start("", &[]);
    let influx = |arguments: &[&str]| {
        let port = node.sarsen.port.to_string();
        run(Command::new("influx")
            .env("HOME", node.dir.path())
            .args(["-host", "127.0.0.1", "-port", &port])
            .args(arguments))
    };
    influx(&["-database", "plant", "-execute", "INSERT tank,by=insert level=1"]);
    let seconds = now_ms() / 1000;
    let export = format!(
        "# DDL\nCREATE DATABASE plant\n# DML\n# CONTEXT-DATABASE: plant\ntank,by=import level=2 {seconds}\n"
    );
    let output =
        influx(&["-import", "-precision", "s", "-path", &save(node.dir.path().join("export"), &export)]);
    assert_eq!(node.values("tank_level{db='plant'}"), [1.0, 2.0], "{output}");
}
