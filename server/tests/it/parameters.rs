//! Walks the table of routes: a route that changes something refuses or warns of unknown parameters, and obeys or refuses `dry_run`.

use crate::node::{Answer, Node, request};
use ingest::remote_write::encode::{self, Series};
use serde_json::{Value, json};
use server::http::access::Access;
use server::security::accounts::Role;

pub const METHODS: [&str; 5] = ["GET", "POST", "PUT", "DELETE", "PATCH"];

const FORM: &str = "application/x-www-form-urlencoded";

/// The admin routes that change something and ignore unknown parameters.
const TOLERANT: [&str; 10] = [
    "/api/v1/admin/cluster/autopilot",
    "/api/v1/admin/cluster/lease",
    "/api/v1/admin/cluster/throttle",
    "/api/v1/admin/cluster/create",
    "/api/v1/admin/jobs/{id}/{step}",
    "/api/v1/admin/queries/{id}/stop",
    "/api/v1/admin/tsdb/snapshot",
    "/api/v1/admin/tsdb/clean_tombstones",
    "/-/reload",
    "/drain",
];

#[track_caller]
fn assert_warns(answer: &Answer, cause: &str) {
    let warning = answer.header("warning").unwrap_or_default();
    assert!(warning.starts_with("299 - ") && warning.contains(cause) && warning.len() < 1000, "{answer:?}");
}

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
        "backups/restore" => ("?merge=true", true),
        "backups/prune" => ("?keep=1", true),
        "cold/set" => ("?location=DIR/cold", true),
        "cold/off" => ("", true),
        "tenancy" => ("?mode=auto", false),
        "tsdb/delete_series" => ("?match[]=kept", true),
        "cluster/{operation}" => ("?factor=2", true),
        "rules" => ("?files.f=groups:%20[%7Bname:%20g%7D]", true),
        "rules/backfill" => {
            ("?file=f&text=groups:%20[%7Bname:%20g,rules:%20[%7Brecord:%20r,expr:%201%7D]%7D]&start=1", true)
        }
        "cluster/accept-gaps" => ("?through=1", true),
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
        data("admin/cold")["location"],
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
fn admin_routes_change_nothing_in_a_dry_run_and_destructive_ones_refuse_unknown_parameters() {
    let node = filled();
    let outside = tempfile::tempdir().unwrap();
    let before = state(&node);
    let mut previewed = Vec::new();
    for (path, access, _) in server::http::routes() {
        if ![Access::Setting, Access::ListedSetting, Access::NamespacedSetting, Access::Only(Role::Admin)]
            .contains(&access)
            && !path.contains("/admin/")
        {
            continue;
        }
        let (target, has_dry_run) = example(path);
        let target = target.replace("DIR", &outside.path().display().to_string());
        let is_served =
            |method: &&str| request(&node.url, method, &with(&target, "dryRun=1"), &[], b"").status != 405;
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
            let is_tolerant = TOLERANT.contains(&path) || method == "GET" && !path.ends_with("/backups");
            if method == "GET" && is_tolerant && path != "/drain" {
                let plain = target.split('?').next().unwrap();
                let answer = node.get(&with(plain, "source=edge"));
                assert_eq!(answer.status, node.get(plain).status, "{target}");
                assert_warns(&answer, "source");
            }
            for name in ["dryRun", "dry-run"].into_iter().chain((!is_tolerant).then_some("nonsense")) {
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
        // A healthy single node has no loss and no gap to accept.
        previewed.extend((has_dry_run && !path.contains("/accept-")).then_some(target));
    }
    // Without `dry_run`, the same requests do change the state.
    assert_eq!(previewed.len(), 10);
    for target in previewed {
        let before = state(&node);
        // Jobs on backups run one at a time.
        let answer = crate::node::until("no conflict", || {
            Some(node.post(&target, &[], b"")).filter(|answer| answer.status != 409)
        });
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
fn harmless_admin_routes_warn_of_unknown_parameters() {
    let node = filled();
    assert_eq!(node.post("/api/v1/admin/cluster/throttle?rate=5", &[], b"").status, 400);
    for path in TOLERANT {
        let (target, _) = example(path);
        let answer = node.post(&with(&target, "source=edge"), &[], b"");
        assert_warns(&answer, "source");
        assert_eq!(answer.status, node.post(&target, &[], b"").status, "{path}");
    }
}

#[test]
fn write_routes_store_samples_and_warn_of_unknown_parameters_and_headers() {
    let node = Node::start();
    let odd = format!("%0D%0A%22%FF{}=1", "x".repeat(5000));
    let cases = [
        ("source=hunter2", None, "source"),
        ("extra_labels=a=b", None, "did you mean `extra_label`?"),
        ("dry_run=false", None, "no dry run"),
        (odd.as_str(), None, "xxx"),
        ("consistency=majority&consistency=all", None, "first value of `consistency`"),
        ("", Some(("X-Prom-Label-Policy", "a")), "x-prom-label-policy"),
        ("", Some(("M3-Restrict-By-Tags-JSON", "{}")), "m3-restrict-by-tags-json"),
        ("", Some(("M3-Map-Tags-JSON", "{}")), "m3-map-tags-json"),
    ];
    let paths: Vec<_> = routes_of(Role::Write).filter(|path| !path.ends_with("/query")).collect();
    for (route, path) in paths.iter().enumerate() {
        for (case, (query, header, cause)) in cases.iter().enumerate() {
            let name = format!("m{route}_{case}");
            let (target, body) = write_example(path, &name);
            let answer = node.post(&with(&target, query), header.as_slice(), &body);
            assert!(answer.status < 300, "{path}?{query}: {answer:?}");
            assert_warns(&answer, cause);
            assert_eq!(
                node.get(&format!("/api/v1/series?match[]={name}")).json()["data"][0]["__name__"],
                name
            );
        }
        let (target, body) = write_example(path, "plain");
        assert_eq!(node.post(&target, &[], &body).header("warning"), None);
        let line =
            format!("sarsen_requests_warned_total{{handler=\"{path}\",reason=\"unknown_parameter\"}} 4\n");
        assert!(node.get("/metrics").text().contains(&line), "{line}");
    }
    for (method, target) in [("DELETE", "/metrics/job/a?stray=1"), ("GET", "/query?q=SHOW+DATABASES&stray=1")]
    {
        let answer = request(&node.url, method, target, &[], b"");
        assert!(answer.status < 300, "{answer:?}");
        assert_warns(&answer, "stray");
    }
    let (_, log) = node.stop();
    assert_eq!(
        log.matches("ignored unknown parameter").count(),
        paths.len() + 1,
        "once for each route: {log}"
    );
    assert!(!log.contains("hunter2"), "{log}");
}

#[test]
fn write_routes_refuse_dry_runs() {
    let node = Node::start();
    for path in routes_of(Role::Write) {
        let (target, body) = write_example(path, "a");
        for method in METHODS {
            for query in ["dry_run=true", "dry_run", "source=edge&dryRun=1"] {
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
    let typo = node.post("/api/v1/admin/purge", &[], br#"{"trustClock":true}"#);
    assert_eq!(typo.json()["error"], "unknown parameter \"trustClock\"; did you mean `trust_clock`?");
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
