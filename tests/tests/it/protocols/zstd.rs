//! zstd on every write route, and vmagent's variant of remote write.

use super::Node;
use serde_json::json;
use tests::random::now_ms;
use tests::wire::{Message, Series, v1, v2};

fn zstd(bytes: &[u8]) -> Vec<u8> {
    ::zstd::bulk::compress(bytes, 1).unwrap()
}

fn uncompressed(message: Message) -> Vec<u8> {
    snap::raw::Decoder::new().decompress_vec(&message.snappy()).unwrap()
}

fn series(name: &str) -> Series {
    Series::new(&[("__name__", name)]).sample(now_ms(), 1.0)
}

#[test]
fn every_write_route_takes_zstd() {
    let (node, now) = (Node::start("", &[]), now_ms());
    let gauge =
        json!({"name": "z_otlp", "gauge": {"dataPoints": [{"timeUnixNano": now * 1_000_000, "asInt": 1}]}});
    let long: String =
        (0..30_000u64).map(|n| format!("# {:x}\n", n.wrapping_mul(0x9e37_79b9_7f4a_7c15))).collect();
    let protobuf = "application/x-protobuf";
    let requests: [(&str, &str, Vec<u8>); 7] = [
        ("/api/v1/write", protobuf, uncompressed(v1::request(&[series("z_v1")]))),
        (
            "/api/v1/write",
            &format!("{protobuf};proto=io.prometheus.write.v2.Request"),
            uncompressed(v2::request(&[series("z_v2")])),
        ),
        ("/api/v1/import/prometheus", "text/plain", format!("{long}z_text 1\n").into()),
        (
            "/api/v1/import",
            "text/plain",
            json!({"metric": {"__name__": "z_json"}, "values": [1], "timestamps": [now]}).to_string().into(),
        ),
        ("/metrics/job/a", "text/plain", "z_push 1\n".into()),
        (
            "/v1/metrics",
            "application/json",
            json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [gauge]}]}]}).to_string().into(),
        ),
        ("/write", "text/plain", "z influx=1\n".into()),
    ];
    for (path, kind, body) in &requests {
        let (headers, body) = ([("Content-Type", *kind), ("Content-Encoding", "zstd")], zstd(body));
        let status = |body: &[u8]| node.client().send("POST", path, &headers, body).unwrap().status;
        assert_eq!(status(&body[..body.len() - 1]), 400, "{path}");
        assert!(status(&body) < 300, "{path}");
    }
    assert_eq!(node.values("{__name__=~'z_.*'}"), [1.0; 7]);
}

#[test]
fn vmagent_is_never_given_a_reason_to_leave_zstd() {
    let node = Node::start("", &[]);
    let offer = node.client().send("POST", "/api/v1/write?get_vm_proto_version=1", &[], b"").unwrap();
    assert_eq!((offer.status, &*offer.body), (200, "1"));
    let status = |encoding: &str, body: &[u8]| {
        let headers = [("Content-Encoding", encoding), ("X-VictoriaMetrics-Remote-Write-Version", "1")];
        node.client().send("POST", "/api/v1/write", &headers, body).unwrap().status
    };
    // Blocks that were queued before a change of protocol have the wrong label.
    assert_eq!(status("snappy", &zstd(&uncompressed(v1::request(&[series("z_a")])))), 204);
    assert_eq!(status("zstd", &v1::request(&[series("z_b")]).snappy()), 204);
    assert_eq!(status("zstd", &zstd(&uncompressed(v1::request(&[series("z_c"), series("")])))), 409);
    assert_eq!(node.values("{__name__=~'z_.*'}"), [1.0; 3]);
}
