//! Tests that every route either obeys or rejects the parameters that other databases use to filter or label series.

use crate::node::{Node, request};
use crate::parameters::{METHODS, routes_of, with, write_example};
use serde_json::{Value, json};
use server::security::accounts::Role;

/// Starts a node with the series `shown` at two sites and `secret` at a third.
fn filled() -> Node {
    let node = Node::with(&[("SARSEN_SELF_SCRAPE_INTERVAL", "0"), ("SARSEN_HTTP_DELETE_SERIES", "yes")]);
    let text = "# HELP shown A.\n# HELP secret B.\n\
        shown{site=\"north\",shown=\"x\"} 1.256 # {id=\"a\"} 1\nshown{site=\"west\",shown=\"x\"} 2\n\
        secret{site=\"south\",secret=\"x\"} 4 # {id=\"b\"} 1\n# EOF\n";
    assert_eq!(node.post("/api/v1/import/prometheus", &[], text.as_bytes()).status, 204);
    node
}

/// Encodes a remote read request for all series with a name.
pub fn remote_read(is_streamed: bool) -> Vec<u8> {
    let mut query = vec![0x10];
    model::varint::put(&mut query, server::time::now().0 as u64);
    query.extend_from_slice(b"\x1a\x0c\x08\x01\x12\x08__name__");
    let message = [&[0x0a, query.len() as u8][..], &query, &[0x10, is_streamed.into()]].concat();
    ingest::remote_write::encode::compress(&message)
}

/// The read routes whose answers contain no stored series.
pub const WITHOUT_SERIES: &str = "format_query parse_query rules alerts alertmanagers targets targets/metadata scrape_pools \
    status/events status/namespaces status/problems status/senders \
    features status/buildinfo status/runtimeinfo status/config status/flags status/walreplay status/node status/cluster \
    status/placement status/queries status/user admin/jobs admin/jobs/{id} / /graph /ui/{file} /metrics \
    /graphite/functions /graphite/version /graphite/events/get_data";

/// Returns `path` with the parameters that make it list all series, if it is one of Graphite's routes.
pub fn with_graphite_query(path: &str) -> String {
    match path.starts_with("/graphite/") {
        true => with(path, "target=seriesByTag(%27name=~.%27)&query=*&tag=name"),
        false => path.to_owned(),
    }
}

#[test]
fn every_read_route_obeys_or_refuses_extra_labels_and_filters() {
    let node = filled();
    let (all, now) = ("%7B__name__!=%22%22%7D", server::time::now().0 / 1000 + 1);
    let query = format!("query={all}&label=__name__&start={}&end={now}&step=1", now - 100);
    for path in routes_of(Role::Read) {
        let name = path.trim_start_matches("/api/v1/");
        for method in &METHODS[2..] {
            assert_eq!(
                request(&node.url, method, &path.replace(['{', '}'], ""), &[], b"").status,
                405,
                "{path}"
            );
        }
        if WITHOUT_SERIES.split(' ').any(|other| other == name) {
            continue;
        }
        let mut target = with(&with_graphite_query(path).replace("{name}", "__name__"), &query);
        if ["series", "export", "/federate"].contains(&name) {
            target = with(&target, &format!("match[]={all}"));
        }
        let is_remote = name.ends_with("read");
        for is_streamed in [false, true].into_iter().take(1 + usize::from(is_remote)) {
            let (method, body) =
                if is_remote { ("POST", remote_read(is_streamed)) } else { ("GET", Vec::new()) };
            let ask = |query: &str, headers: &[(&str, &str)]| {
                let answer = request(&node.url, method, &with(&target, query), headers, &body);
                (answer.status, String::from_utf8_lossy(&answer.body).into_owned())
            };
            let is_refused =
                ["status/tsdb", "status/tsdb/blocks", "status/digests", "status/usage"].contains(&name);
            let (status, text) = ask("nocache=1", &[("X-Scope-OrgID", "a")]);
            assert!(status == 200 && (is_refused || text.contains("secret")), "{path}: {text}");
            for query in [
                "extra_label=site=north",
                "extra_filters[]={site!=%22south%22}",
                "extra_filters={site=%22north%22}&extra_filters[]=shown",
                "extra_label=shown=x&extra_filters[]={site=%22north%22}&extra_filters[]=secret",
            ] {
                let (status, text) = ask(query, &[]);
                // A label that `extra_label` fixes is no tag, so the series shows by its other label.
                let is_hidden = name.ends_with("autoComplete/tags") && query.contains("extra_label=shown");
                let shown = if is_hidden { "site" } else { "shown" };
                let is_obeyed = status == 200 && text.contains(shown) && !text.contains("secret");
                assert!(
                    if is_refused { status == 400 } else { is_obeyed },
                    "{path}?{query}: {status} {text}"
                );
            }
            for query in ["extra_label=site", "extra_label=", "extra_filters[]={", "extra_labels=site=north"]
            {
                assert_eq!(ask(query, &[]).0, 400, "{path}?{query}");
            }
            assert_eq!(ask("", &[("X-Prom-Label-Policy", "a")]).0, 400, "{path}");
        }
    }
}

fn sites(node: &Node, metric: &str) -> Value {
    node.get(&format!("/api/v1/label/site/values?match[]={metric}")).json()["data"].clone()
}

#[test]
fn every_write_route_sets_extra_labels() {
    let node = Node::start();
    for (number, path) in routes_of(Role::Write).filter(|path| !path.ends_with("/query")).enumerate() {
        let name = format!("m{number}");
        let (target, body) = write_example(path, &name);
        for query in ["extra_label=site=north", "extra_label=site=east&extra_label=site=south&nocache=1"] {
            let answer = node.post(&with(&target, query), &[("X-Scope-OrgID", "a")], &body);
            assert!(answer.status < 300, "{path}: {}", answer.text());
        }
        for query in ["extra_label=site", "extra_label==x", &"extra_label=a=b&".repeat(257)] {
            assert_eq!(node.post(&with(&target, query), &[], &body).status, 400, "{path}?{query}");
        }
        assert_eq!(sites(&node, &name), json!(["north", "south"]), "{path}");
    }
    assert_eq!(node.get("/api/v1/series?match[]={__name__!=%22%22,site=%22%22}").json()["data"], json!([]));
}

#[test]
fn a_deletion_stays_within_its_filters() {
    let node = filled();
    let path = "/api/v1/admin/tsdb/delete_series?match[]=shown";
    assert_eq!(node.post(path, &[("X-Scope-OrgID", "a")], b"").status, 400);
    assert_eq!(node.post(path, &[], b"extra_label=site=north&dry_run=true").json()["data"]["series"], 1);
    assert_eq!(node.post(path, &[], b"extra_filters[]={site=\"west\"}").status, 204);
    let left = node.get("/api/v1/export?match=shown").text();
    assert!(left.contains("north") && !left.contains("west"), "{left}");
}

#[test]
fn overlapping_filters_count_a_series_once_and_a_body_cannot_widen_them() {
    let node = filled();
    let path =
        "/api/v1/query?query=sum({site!=%22%22})&extra_filters[]=shown&extra_filters[]={site=%22west%22}";
    assert_eq!(
        node.post(path, &[], b"extra_filters[]=shown&round_digits=1").json()["data"]["result"][0]["value"][1],
        "3.3"
    );
    assert_eq!(node.post(path, &[], b"extra_filters[]=secret").status, 400);
}

#[test]
fn the_time_parameters_of_victoria_metrics_are_obeyed() {
    let node = Node::start();
    assert_eq!(node.post("/metrics/job/a?timestamp=1700000000000", &[], b"m 1\n").status, 200);
    let found = |path: &str| node.get(path).text().contains("job");
    assert!(found("/api/v1/query?query=m&time=1700000060") && found("/federate?match[]=m&end=1700000060"));
    assert!(!found("/api/v1/query?query=m&time=1700000060&max_lookback=30s"));
    assert!(!found("/federate?match[]=m&end=1700000060&max_lookback=30s"));
    assert!(found("/federate?match[]=m&start=1700000000") && !found("/federate?match[]=m"));
    assert_eq!(node.get("/api/v1/status/tsdb?match[]=m").status, 400);
}
