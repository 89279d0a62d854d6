//! Walks the table of routes: a route that changes something refuses unknown parameters, and obeys or refuses `dry_run`.

use crate::node::{Answer, Node, request};
use ingest::remote_write::encode::{self, Series};
use serde_json::{Value, json};
use server::http::access::Access;
use server::security::accounts::Role;

pub const METHODS: [&str; 5] = ["GET", "POST", "PUT", "DELETE", "PATCH"];

const FORM: &str = "application/x-www-form-urlencoded";

/// Sends a parameter in every position and encoding. The `target` may have a query string.
fn everywhere(node: &Node, method: &str, target: &str, name: &str, value: &str) -> Vec<Answer> {
    let (pair, object) = (format!("{name}={value}"), format!("{{\"{name}\":{value}}}"));
    let part = format!("--x\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n--x--\r\n");
    let mut answers = vec![request(&node.url, method, &with(target, &pair), &[], b"")];
    for (kind, body) in [
        (FORM, &pair),
        (FORM, &object),
        ("application/json", &object),
        ("application/json", &pair),
        ("text/plain", &pair),
        ("multipart/form-data; boundary=x", &part),
    ] {
        answers.push(request(&node.url, method, target, &[("Content-Type", kind)], body.as_bytes()));
    }
    answers
}

pub fn with(target: &str, query: &str) -> String {
    format!("{target}{}{query}", if target.contains('?') { '&' } else { '?' })
}

/// Returns a request that makes the admin route `path` act, and whether the route has a dry run.
fn example(path: &str) -> (String, bool) {
    let (query, has_dry_run) = match path.trim_start_matches("/api/v1/admin/") {
        "namespaces" => ("?default.durability=interval", true),
        "purge" => ("", true),
        "backups/prune" => ("?keep=1", true),
        "tenancy" => ("?mode=auto", false),
        "tsdb/delete_series" => ("?match[]=kept", true),
        "cluster/{operation}" => ("?factor=2", true),
        "rules" => ("?files.f=groups:%20[%7Bname:%20g%7D]", true),
        "rules/backfill" => {
            ("?file=f&text=groups:%20[%7Bname:%20g,rules:%20[%7Brecord:%20r,expr:%201%7D]%7D]&start=1", true)
        }
        "cluster/accept-loss" => ("", true),
        "cluster/autopilot" => ("?paused=true", false),
        "cluster/lease" => ("?holder=x&ttl_s=600", false),
        "cluster/throttle" => ("?bytes_per_second=1000", false),
        // Routes not listed above are tested too, and are assumed not to support `dry_run`.
        _ => ("", false),
    };
    let query = query.replace("start=1", &format!("start={}", server::time::now().0 / 1000 - 120));
    let values =
        [("{operation}", "replication-factor"), ("{name}", "default"), ("{id}", "1"), ("{step}", "cancel")];
    let path = values
        .iter()
        .fold(path.to_owned(), |path, (name, value)| path.replace(name, value))
        .replace(['{', '}'], "");
    (format!("{path}{query}"), has_dry_run)
}

/// Returns everything that an admin route can change.
fn state(node: &Node) -> Value {
    let data = |path: &str| node.get(&format!("/api/v1/{path}")).json()["data"].clone();
    let (cluster, own) = (data("status/cluster"), data("status/node"));
    json!([
        node.get("/api/v1/export?match[]={__name__!=%22%22}").text(),
        node.post("/api/v1/admin/purge", &[], br#"{"dry_run":true}"#).json()["data"]["samples"],
        data("admin/namespaces"),
        data("admin/tenancy"),
        node.get("/config/v1/rules").text(),
        data("admin/jobs").as_array().unwrap().len(),
        [&cluster["autopilot"], &cluster["replication_factor"], &cluster["moves"]["limit_bytes_per_second"]],
        own["state"],
        cluster["backups"]["jobs"].as_array().unwrap().len(),
        node.dir.join("snapshots").exists(),
    ])
}

/// Starts a node with one current sample and one that has expired but is not deleted yet.
fn filled() -> Node {
    let node = Node::with(&[("SARSEN_SELF_SCRAPE_INTERVAL", "0"), ("SARSEN_HTTP_DELETE_SERIES", "yes")]);
    let now = server::time::now().0;
    let series = [("kept", now), ("expired", now - 86_400_000 * 10)];
    let series = series.map(|(name, at)| Series::new(&[("__name__", name)], &[(at, 1.0)]));
    assert_eq!(node.write(&series).status, 204);
    assert_eq!(node.post("/api/v1/admin/namespaces", &[], br#"{"default":{"retention":"2d"}}"#).status, 200);
    let backup = format!("/api/v1/admin/backups/create?location={}", node.dir.join("backups").display());
    assert_eq!(node.post(&backup, &[], b"").status, 200);
    crate::node::until("the sample expires", || (state(&node)[1] == 1).then_some(()));
    node
}

#[test]
fn admin_routes_refuse_unknown_parameters_and_change_nothing_in_a_dry_run() {
    let node = filled();
    let before = state(&node);
    let mut previewed = Vec::new();
    for (path, access, _) in server::http::routes() {
        if ![Access::Setting, Access::NamespacedSetting, Access::Only(Role::Admin)].contains(&access)
            && !path.contains("/admin/")
        {
            continue;
        }
        let (target, has_dry_run) = example(path);
        let is_served =
            |method: &&str| request(&node.url, method, &with(&target, "x=1"), &[], b"").status != 405;
        let methods: Vec<&str> = METHODS.into_iter().filter(is_served).collect();
        assert!(!methods.is_empty(), "{path}");
        // The body of this request is a rule group.
        for method in
            methods.into_iter().filter(|method| !(*method == "POST" && path.ends_with("rules/{file}")))
        {
            let has_dry_run = has_dry_run && method != "GET";
            let refused = |answer: Answer, cause: &str| {
                let text = answer.text();
                assert!(
                    answer.status == 400 && text.contains(cause),
                    "{method} {target}: {} {text}",
                    answer.status
                );
            };
            for name in ["nonsense", "dryRun", "dry-run"] {
                for answer in everywhere(&node, method, &target, name, "true") {
                    refused(answer, "unknown parameter");
                }
            }
            for answer in
                ["true", "1"].iter().flat_map(|value| everywhere(&node, method, &target, "dry_run", value))
            {
                match has_dry_run {
                    true => assert_eq!(answer.status, 200, "{method} {target}: {}", answer.text()),
                    false => refused(answer, "unknown parameter"),
                }
            }
            for (query, body) in [
                ("dry_run", ""),
                ("dry_run=", ""),
                ("dry_run=yes", ""),
                ("dry_run=false&dry_run=true", ""),
                ("dry_run=true", "dry_run=false"),
                ("dry_run=false", r#"{"dry_run":true}"#),
                ("%7B%22dry_run%22:true%7D", ""),
                ("", r#"{"dry_run":true,"dry_run":false}"#),
                ("", r#"{"dry_run":null}"#),
                ("", r#"{"dry_run":[]}"#),
                ("", r#"{"dry_run":{}}"#),
                ("", r#"{"options":{"dry_run":true}}"#),
                ("", r#"[{"dry_run":true}]"#),
                ("", "{dry_run:true}"),
            ] {
                refused(
                    request(
                        &node.url,
                        method,
                        &with(&target, query),
                        &[("Content-Type", FORM)],
                        body.as_bytes(),
                    ),
                    "",
                );
            }
            assert_eq!(state(&node), before, "{method} {target}");
        }
        // A single node has no loss to accept.
        previewed.extend((has_dry_run && !path.ends_with("accept-loss")).then_some(target));
    }
    // Without `dry_run`, the same requests do change the state.
    assert_eq!(previewed.len(), 7);
    for target in previewed {
        let before = state(&node);
        let answer = node.post(&target, &[], b"");
        assert!(answer.status < 300, "{target}: {}", answer.text());
        assert_ne!(state(&node), before, "{target}");
    }
}

/// Returns a URL for the write route `path`, and a body that it stores as a series named `name`.
pub fn write_example(path: &str, name: &str) -> (String, Vec<u8>) {
    let now = server::time::now().0;
    let body = match path {
        "/api/v1/import" => {
            json!({"metric": {"__name__": name}, "values": [1], "timestamps": [now]}).to_string().into()
        }
        _ if path.ends_with("/v1/metrics") => {
            let nest = |inner: Vec<u8>, field: u8| [vec![field << 3 | 2, inner.len() as u8], inner].concat();
            let point =
                [&[0x19][..], &(now * 1_000_000).to_le_bytes(), &[0x21], &1f64.to_le_bytes()].concat();
            let metric = [nest(name.into(), 1), nest(nest(point, 1), 5)].concat();
            [2, 2, 1].into_iter().fold(metric, nest)
        }
        "/write" | "/api/v2/write" => format!(",a=b {name}=1\n").into(),
        _ if path.contains("/influx") => format!(",a=b {name}=1\n").into(),
        _ if path.contains("/import/") || path.contains("/metrics/") => format!("{name} 1\n").into(),
        _ => encode::compress(&encode::v1(&[Series::new(&[("__name__", name)], &[(now, 1.0)])], &[])),
    };
    (path.replace("@base64/{*group}", "@base64/YQ").replace("{*group}", "a"), body)
}

pub fn routes_of(role: Role) -> impl Iterator<Item = &'static str> {
    let accesses = [Access::Namespaced(role), Access::Only(role)];
    server::http::routes().into_iter().filter(move |route| accesses.contains(&route.1)).map(|route| route.0)
}

#[test]
fn write_routes_refuse_unknown_parameters_and_dry_runs() {
    let node = Node::start();
    for path in routes_of(Role::Write) {
        let (target, body) = write_example(path, "a");
        for method in METHODS {
            for query in ["nonsense=1", "dry_run=true", "extra_labels=a=b", "consistency=one&consistency=all"]
            {
                let body = if method == "DELETE" { &[][..] } else { &body[..] };
                let answer = request(&node.url, method, &with(&target, query), &[], body);
                // OTLP's errors are protobuf.
                let text = String::from_utf8_lossy(&answer.body);
                let is_refused = answer.status == 400 && text.contains(" parameter ");
                assert!(is_refused || answer.status == 405, "{method} {target}?{query}: {text}");
            }
            for answer in everywhere(&node, method, &target, "dry_run", "true") {
                assert!([400, 405, 415].contains(&answer.status), "{method} {target}: {answer:?}");
            }
        }
    }
    assert_eq!(node.get("/api/v1/labels").json()["data"], json!([]));
}

#[test]
fn pages_of_other_origins_cannot_use_any_route_that_stores_samples() {
    let node = Node::start();
    for path in routes_of(Role::Write).filter(|path| !path.ends_with("/query")) {
        let (target, body) = write_example(path, "a");
        assert_eq!(node.post(&target, &[("Origin", "https://page.example")], &body).status, 403, "{path}");
    }
}

#[test]
fn a_dry_run_of_a_purge_does_not_confirm_the_clock() {
    let node = Node::start();
    let standing = || node.get("/api/v1/status/node").json()["data"]["clock"]["standing"].clone();
    assert_eq!(node.post("/api/v1/admin/purge", &[], br#"{"dry_run":true,"trust_clock":true}"#).status, 200);
    assert_eq!(standing(), "unconfirmed");
    assert_eq!(node.post("/api/v1/admin/purge?trust_clock=true", &[], b"").status, 200);
    assert_eq!(standing(), "confirmed");
}

#[test]
fn parameters_are_read_from_the_url_a_form_and_json() {
    let node = Node::start();
    let limits = everywhere(&node, "POST", "/api/v1/admin/cluster/throttle", "bytes_per_second", "7000");
    assert!(limits.iter().all(|answer| answer.json()["data"]["bytes_per_second"] == 7000), "{limits:?}");
    for method in ["GET", "POST"] {
        for answer in everywhere(&node, method, "/api/v1/query?time=5", "query", "42") {
            assert_eq!(answer.json()["data"]["result"], json!([5, "42"]));
        }
    }
    let typo = node.post("/api/v1/admin/tsdb/snapshot", &[], br#"{"skipHead":true}"#);
    assert_eq!(typo.json()["error"], "unknown parameter \"skipHead\"; did you mean `skip_head`?");
    for query in ["start=", "end=", "start=1&start=2", "from=1"] {
        let answer = node.post(&format!("/api/v1/admin/tsdb/delete_series?match[]=a&{query}"), &[], b"");
        assert_eq!(answer.status, 400, "{query}: {}", answer.text());
    }
}

#[test]
fn the_requests_of_released_clients_are_accepted() {
    let node = Node::start();
    for (path, body, status) in [
        ("namespaces?dry_run=false", r#"{"default":{"retention":"30d","read_consistency":"one"}}"#, 200),
        ("namespaces", r#"{"default":{}}"#, 200),
        ("purge", r#"{"dry_run":true,"trust_clock":false}"#, 200),
        ("cluster/throttle", r#"{"bytes_per_second":null}"#, 200),
        ("cluster/lease", r#"{"holder":"operator","ttl_s":60}"#, 200),
        ("cluster/rebalance", r#"{"lost":false,"dry_run":true,"epoch":null,"by":""}"#, 200),
        ("cluster/replace", r#"{"old":"x","new":"y","lost":true,"epoch":7,"by":"web page"}"#, 404),
        ("cluster/create", "{}", 409),
        ("jobs/9/cancel", "{}", 404),
        ("tsdb/delete_series?match%5B%5D=a&start=1&end=2&dry_run=true", "", 200),
    ] {
        let answer = node.post(
            &format!("/api/v1/admin/{path}"),
            &[("Content-Type", "application/json")],
            body.as_bytes(),
        );
        assert_eq!(answer.status, status, "{path}: {}", answer.text());
    }
}
