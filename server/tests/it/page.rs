//! The routes behind the web page. The page itself is tested in a browser, in `ui/tests`.

use crate::node::{Node, request};
use serde_json::json;

#[test]
fn browsers_get_the_page_and_other_clients_get_text() {
    let node = Node::start();
    let get = |path: &str, header| request(&node.url, "GET", path, &[header], &[]);
    assert!(get("/", ("Accept", "*/*")).text().contains("ONE NODE: "));
    let page = get("/", ("Accept", "text/html,*/*;q=0.8"));
    assert!(page.text().contains("./ui/app.js"));
    assert!(page.header("content-security-policy").unwrap().starts_with("default-src 'self';"));

    let (plain, compressed) = (node.get("/ui/app.js"), get("/ui/app.js", ("Accept-Encoding", "gzip")));
    let unpacked = std::io::read_to_string(flate2::read::GzDecoder::new(&compressed.body[..])).unwrap();
    assert!(unpacked == plain.text());
    let known = ("If-None-Match", plain.header("etag").unwrap());
    assert_eq!((get("/ui/app.js", known).status, get("/ui/app.css", known).status), (304, 200));
    assert_eq!(node.get("/ui/other.js").status, 404);
}

#[test]
fn cardinality_counts_more_series_than_one_query_may_hold() {
    let node = Node::with(&[("SARSEN_SELF_SCRAPE_INTERVAL", "0"), ("SARSEN_LIMITS_QUERY_SERIES_MAX", "10")]);
    let write = |metric: &str, pods: u32, seconds: u32| {
        let line = |pod| format!("{{\"{metric}\",pod=\"{pod}\",zone=\"{}\"}} 1 {seconds}000\n", pod % 2);
        let text: String = (0..pods).map(line).collect();
        assert_eq!(node.post("/api/v1/import/prometheus", &[], text.as_bytes()).status, 204);
    };
    let count = |more: &str| node.get(&format!("/api/v1/status/cardinality?time=1700086400&limit=1{more}"));
    write("steady", 10, 1_700_000_000);
    write("steady", 10, 1_700_086_400);
    write("new.(x", 8, 1_700_086_400);
    let expected = json!({
        "series": 18,
        "series_before": 10,
        "metrics": [{ "name": "steady", "series": 10, "series_before": 10 }],
        "growing": [{ "name": "new.(x", "series": 8, "series_before": 0 }],
        "labels": [{ "name": "pod", "values": 10, "values_before": 10, "series": 18, "series_without": 4, "is_needed": false }],
        "pairs": [{ "name": "zone", "value": "0", "series": 9, "series_before": 5 }],
    });
    assert_eq!(count("").json(), json!({ "status": "success", "data": expected }));
    let narrowed = &count("&match[]=steady&label=pod").json()["data"];
    assert_eq!((&narrowed["series"], &narrowed["pairs"][0]["name"]), (&json!(10), &json!("pod")));
    assert_eq!(count("&match[]=(").status, 400);

    write("huge", 11, 1_700_086_400);
    assert_eq!(
        count("").json()["warnings"],
        json!(["only 10 series of huge are counted (`limits.query_series_max`)"])
    );
}

#[test]
fn a_brief_status_leaves_out_the_storage() {
    let node = Node::start();
    let [full, brief] =
        ["", "?brief=true"].map(|query| node.get(&format!("/api/v1/status/node{query}")).json());
    assert!(full["data"]["storage"].is_object() && brief["data"]["storage"].is_null());
    assert_eq!(brief["data"]["state"], "ready");
}

#[test]
fn pages_of_prometheus_lead_to_the_web_page() {
    let node = Node::start();
    for path in ["/query", "/query?g0.expr=up", "/alerts", "/rules"] {
        let page = request(&node.url, "GET", path, &[("Accept", "text/html")], &[]).text();
        assert!(page.contains("ui/app.js"), "{path}: {page}");
    }
    assert!(node.get("/query?q=SHOW+DATABASES").text().contains("databases"));
}
