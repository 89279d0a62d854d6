//! Tests that namespaces are kept apart on every route, and their retentions, limits and costs on one node.

use crate::node::{Answer, Node, request, sarsen, until};
use crate::parameters::{METHODS, routes_of, with, write_example};
use crate::scope::{WITHOUT_SERIES, remote_read};
use ingest::remote_write::encode::{self, Series};
use model::{Labels, namespace};
use serde_json::{Value, json};
use server::http::access::Access;
use server::security::accounts::Role;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const DAY_MS: i64 = 86_400_000;
const HEADER: &str = "X-Scope-OrgID";
const ALL: &str = "%7B__name__!=%22%22%7D";
pub const QUIET: [(&str, &str); 2] =
    [("SARSEN_SELF_SCRAPE_INTERVAL", "0"), ("SARSEN_HTTP_DELETE_SERIES", "yes")];

/// The namespaces, each with a word that only its data contains.
const TEAMS: [(&str, &str); 3] = [("default", "walnut"), ("team-a", "hazel"), ("team-b", "pecan")];

pub fn now() -> i64 {
    server::time::now().0
}

/// Runs the command line, and returns its output, or its errors if it fails.
pub fn run(node: &Node, arguments: &str) -> Result<String, String> {
    let output = sarsen().args(arguments.split(' ')).args(["--url", &node.url]).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

pub fn import(node: &Node, namespace: &str, text: &str) -> Answer {
    node.post(&format!("/ns/{namespace}/api/v1/import/prometheus"), &[], text.as_bytes())
}

pub fn store(node: &Node, namespace: &str, text: &str) {
    let answer = import(node, namespace, text);
    assert_eq!(answer.status, 204, "{}", answer.text());
}

fn ask(node: &Node, namespace: &str, query: &str) -> Answer {
    let body = json!({ "query": query }).to_string();
    node.post(&format!("/ns/{namespace}/api/v1/query"), &[], body.as_bytes())
}

/// Returns the values of a query's result, sorted.
pub fn values(node: &Node, namespace: &str, query: &str) -> Vec<String> {
    let answer = ask(node, namespace, query).json();
    let result = answer["data"]["result"].as_array().unwrap_or_else(|| panic!("{query}: {answer}"));
    let mut values: Vec<_> = result.iter().map(|one| one["value"][1].as_str().unwrap().to_owned()).collect();
    values.sort();
    values
}

fn export(node: &Node, namespace: &str) -> Vec<String> {
    let text = node.get(&format!("/ns/{namespace}/api/v1/export?match[]={ALL}")).text();
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

/// Gives each of the [`TEAMS`] the series `shared` with its number, and a series, metadata and exemplars with its word.
fn fill(node: Node) -> Node {
    for (number, (name, word)) in TEAMS.into_iter().enumerate() {
        run(&node, &format!("ns apply {name} retention=forever")).unwrap();
        let text = format!(
            "# HELP shared {word}\n# HELP {word} {word}\nshared{{site=\"north\"}} {number} # {{id=\"{word}\"}} 1\n\
             {word}{{{word}=\"{word}\"}} 1 # {{id=\"{word}\"}} 1\n# EOF\n"
        );
        store(&node, name, &text);
        assert_eq!(values(&node, name, word), ["1"]);
    }
    node
}

fn filled() -> Node {
    fill(Node::with(&QUIET))
}

/// Starts a node on which each of the [`TEAMS`] has an admin token, which is its name.
fn with_tokens() -> (Node, tempfile::NamedTempFile) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let token = |(name, _)| format!("  {name}: {{token: {name}, roles: [admin], namespaces: [{name}]}}\n");
    let text = format!("anonymous_roles: [admin]\nbearer_tokens:\n{}", TEAMS.map(token).concat());
    std::fs::write(&file, text).unwrap();
    let node =
        fill(Node::with(&[QUIET[0], QUIET[1], ("SARSEN_WEB_CONFIG_FILE", file.path().to_str().unwrap())]));
    run(&node, "ns tenancy known").unwrap();
    (node, file)
}

/// Sends a request to a namespace by its path, by the header, and by its token.
fn each_way(node: &Node, name: &str, method: &str, target: &str, body: &[u8]) -> [Answer; 3] {
    [
        request(&node.url, method, &format!("/ns/{name}{target}"), &[], body),
        request(&node.url, method, target, &[(HEADER, name)], body),
        request(&node.url, method, target, &[("Authorization", &format!("Bearer {name}"))], body),
    ]
}

#[test]
fn no_route_shows_anything_of_another_namespace() {
    let (node, _file) = with_tokens();
    let end = now() / 1000 + 1;
    let query = format!("query={ALL}&label=__name__&start={}&end={end}&step=1", end - 100);
    for is_in_blocks in [false, true] {
        let reading =
            server::http::routes().into_iter().filter(|route| route.1 == Access::Namespaced(Role::Read));
        for ((path, ..), (name, word)) in reading.flat_map(|route| TEAMS.map(|team| (route.clone(), team))) {
            let route = path.trim_start_matches("/api/v1/");
            let mut target = crate::scope::with_graphite_query(path)
                .replace("{name}", "__name__")
                .replace("{file}", "icon.svg");
            if ["series", "export", "/federate"].contains(&route) {
                target = with(&target, &format!("match[]={ALL}"));
            }
            if route != "status/user" {
                target = with(&target, &query);
            }
            let requests = match route.ends_with("read") {
                true => vec![("POST", remote_read(false)), ("POST", remote_read(true))],
                false => vec![("GET", Vec::new())],
            };
            for answer in
                requests.iter().flat_map(|(method, body)| each_way(&node, name, method, &target, body))
            {
                let text = String::from_utf8_lossy(&answer.body);
                let is_covered = route != "status/tsdb" || !is_in_blocks;
                let has_series =
                    route == "status/queries" || !WITHOUT_SERIES.split(' ').any(|other| other == route);
                assert!(answer.status == 200, "{name} {target}: {text}");
                assert!(!has_series || !is_covered || text.contains(word), "{name} {target}: {text}");
                for (other, word) in TEAMS.into_iter().filter(|team| team.0 != name) {
                    assert!(
                        !text.contains(word) && (other == "default" || !text.contains(other)),
                        "{name} {target}: {text}"
                    );
                }
                assert!(
                    !text.contains(r#""":"#) && !text.contains(r#"["","#) && !text.contains("\\u0000"),
                    "{target}: {text}"
                );
            }
        }
        assert_eq!(node.post("/api/v1/admin/tsdb/snapshot", &[], b"").status, 200);
    }
    for (number, (name, _)) in TEAMS.into_iter().enumerate() {
        assert_eq!(values(&node, name, "shared"), [number.to_string()]);
        assert_eq!(values(&node, name, r#"shared{""=~".*"}"#), [number.to_string()]);
        assert_eq!(values(&node, name, r#"{""=~".+"} or shared{""="team-b"}"#), [""; 0]);
    }
}

#[test]
fn routes_of_the_whole_cluster_refuse_a_request_within_a_namespace() {
    let (node, _file) = with_tokens();
    for (path, access, _) in server::http::routes() {
        let target = path.replace(['{', '}', '*'], "");
        for method in METHODS {
            let answers = match access {
                Access::Probe => continue,
                Access::Only(_) | Access::Setting | Access::ListedSetting
                    if (access, method) != (Access::ListedSetting, "GET") =>
                {
                    Vec::from(each_way(&node, "team-a", method, &target, b""))
                }
                _ => {
                    let (token, other) = (("Authorization", "Bearer team-a"), format!("/ns/team-b{target}"));
                    vec![
                        request(&node.url, method, &other, &[token], b""),
                        request(&node.url, method, &other, &[(HEADER, "team-a")], b""),
                        request(&node.url, method, &target, &[token, (HEADER, "default")], b""),
                        request(&node.url, method, &target, &[token, (HEADER, "team-a|team-b")], b""),
                    ]
                }
            };
            assert!(answers.iter().all(|answer| answer.status == 403), "{method} {path}: {answers:?}");
        }
    }
}

#[test]
fn every_route_that_changes_series_stays_in_its_namespace() {
    let (node, _file) = with_tokens();
    let others = || ["default", "team-b"].map(|name| export(&node, name));
    let before = others();
    for (number, path) in routes_of(Role::Write).filter(|path| !path.ends_with("/query")).enumerate() {
        let (target, body) = write_example(path, &format!("m{number}"));
        for answer in each_way(&node, "team-a", "POST", &target, &body) {
            assert!(answer.status < 300, "{path}: {answer:?}");
        }
        assert_eq!(values(&node, "team-a", &format!("m{number}")), ["1"], "{path}");
    }
    for selector in ["%7B%22%22=%22team-b%22%7D", "shared%7B%22%22=~%22.*%22%7D", ALL] {
        let target = format!("/api/v1/admin/tsdb/delete_series?match[]={selector}");
        assert!(each_way(&node, "team-a", "POST", &target, b"").iter().all(|answer| answer.status == 204));
    }
    assert_eq!((export(&node, "team-a"), others()), (Vec::new(), before.clone()));
    assert!(node.get("/ns/team-b/api/v1/metadata").text().contains("pecan"));
    run(&node, "delete --yes shared").unwrap();
    assert_eq!(
        (values(&node, "default", "shared"), export(&node, "team-b")),
        (Vec::new(), before[1].clone())
    );
}

#[test]
fn forged_label_bytes_reach_no_other_namespace() {
    let node = filled();
    let labels = [("__name__", "shared"), ("site", "north")];
    // Make the series known to the decoders' caches, with and without a namespace.
    for (name, _) in TEAMS.into_iter().chain(TEAMS) {
        let body = encode::compress(&encode::v1(&[Series::new(&labels, &[(now(), 1.0)])], &[]));
        assert_eq!(node.post(&format!("/ns/{name}/api/v1/write"), &[], &body).status, 204);
    }
    let before = TEAMS.map(|(name, _)| export(&node, name));
    for (own, other) in TEAMS.into_iter().flat_map(|own| TEAMS.map(|other| (own.0, other.0))) {
        let forged = Series::new(&[&[("", other)], &labels[..]].concat(), &[(now(), 666.0)]);
        let v1 = encode::v1(std::slice::from_ref(&forged), &[]);
        let stored = [&namespace::prefix(other), Labels::from_pairs(labels).unwrap().as_bytes()].concat();
        assert!(v1.windows(stored.len()).any(|bytes| bytes == stored), "the request lacks the stored bytes");
        let line = json!({"metric": {"": other, "__name__": "shared", "site": "north"}, "values": [666], "timestamps": [now()]});
        let v2 = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
        for (path, kind, body) in [
            ("api/v1/write", "application/x-protobuf", encode::compress(&v1)),
            ("api/v1/write?extra_label=site=north", "application/x-protobuf", encode::compress(&v1)),
            ("api/v1/write", v2, encode::compress(&encode::v2(&[forged]))),
            ("api/v1/import", "application/json", line.to_string().into()),
            (
                "api/v1/import/prometheus",
                "text/plain",
                format!("shared{{\"\"=\"{other}\",site=\"north\"}} 666\n").into(),
            ),
        ] {
            for _ in 0..2 {
                let answer = node.post(&format!("/ns/{own}/{path}"), &[("Content-Type", kind)], &body);
                assert_eq!(answer.status, 400, "{own} as {other}, {path}: {}", answer.text());
            }
        }
        // Influx skips a tag without a name, so this repeats a sample of the own series.
        let sample: serde_json::Value = serde_json::from_str(
            node.get(&format!("/ns/{own}/api/v1/export?match[]=shared")).text().lines().next().unwrap(),
        )
        .unwrap();
        let line =
            format!(",={other},site=north shared={} {}\n", sample["values"][0], sample["timestamps"][0]);
        assert_eq!(node.post(&format!("/ns/{own}/write"), &[], line.as_bytes()).status, 204);
        let family = namespace::qualify("team-b", "shared");
        import(&node, own, &format!("# HELP \"{family}\" forged\n"));
    }
    assert_eq!(TEAMS.map(|(name, _)| export(&node, name)), before);
    assert!(!node.get("/ns/team-b/api/v1/metadata?metric=shared").text().contains("forged"));
}

#[test]
fn the_tenancy_decides_what_the_header_means() {
    let node = Node::start();
    let write = |name| node.post("/api/v1/import/prometheus", &[(HEADER, name)], b"m 1\n");
    let read = |name| request(&node.url, "GET", "/api/v1/label/__name__/values", &[(HEADER, name)], b"");
    assert_eq!(run(&node, "ns tenancy").unwrap(), "off\n");
    assert_eq!((write("a").status, values(&node, "default", "m").len()), (204, 1));
    assert!(import(&node, "a", "m 1\n").text().contains("`sarsen ns apply a` creates it"));

    run(&node, "ns tenancy known").unwrap();
    assert_eq!([write("a").status, read("a").status, write("a b").status], [404, 404, 400]);
    assert!(run(&node, "ns apply a").unwrap().contains("a: new"));
    assert_eq!((read("a").json()["data"].take(), write("a").status), (json!([]), 204));

    run(&node, "ns tenancy auto").unwrap();
    run(&node, "ns apply default series_max=500").unwrap();
    assert_eq!(read("b").json()["data"], json!([]));
    assert!(!run(&node, "ns list").unwrap().contains("\nb "));
    assert_eq!([write("b").status, write("a|b").status], [204, 400]);
    assert!(run(&node, "ns list").unwrap().contains("b: series_max=500"));
    assert!(run(&node, "query instant m -n b").unwrap().contains('1'));
}

#[test]
fn the_first_write_creates_the_namespace_of_its_path_or_credentials() {
    let (node, _file) = with_tokens();
    run(&node, "ns delete team-a --yes").unwrap();
    let by_token = || node.post("/api/v1/import/prometheus", &[("Authorization", "Bearer team-a")], b"m 1\n");
    assert_eq!([by_token().status, import(&node, "new", "m 2\n").status], [404, 404]);
    run(&node, "ns tenancy auto").unwrap();
    assert_eq!([by_token().status, import(&node, "new", "m 2\n").status], [204, 204]);
    assert_eq!(["team-a", "new"].map(|name| values(&node, name, "m")), [["1"], ["2"]]);
}

#[test]
fn a_read_of_several_namespaces_labels_each_series() {
    let node = filled();
    let both = "team-a%7Cteam-b";
    assert_eq!(values(&node, both, "shared"), ["1", "2"]);
    assert_eq!(values(&node, both, r#"sum(shared{__tenant_id__!="team-a"})"#), ["2"]);
    let data = |path: &str| node.get(&format!("/ns/{both}/api/v1/{path}")).json()["data"].take();
    assert_eq!(data("label/__tenant_id__/values"), json!(["team-a", "team-b"]));
    assert_eq!(data("labels"), json!(["__name__", "__tenant_id__", "hazel", "pecan", "site"]));
    store(&node, "team-a", "own{__tenant_id__=\"x\"} 1\n");
    let own = json!([{"__name__": "own", "__tenant_id__": "team-a", "original___tenant_id__": "x"}]);
    assert_eq!(data("series?match[]=own"), own);
    assert_eq!(
        node.post(&format!("/ns/{both}/api/v1/admin/tsdb/delete_series?match[]=shared"), &[], b"").status,
        400
    );
}

#[test]
fn a_deleted_namespace_comes_back_empty() {
    let dir = tempfile::tempdir().unwrap();
    let node = fill(Node::on(dir.path(), &QUIET));
    assert!(run(&node, "ns delete team-a").unwrap_err().contains("--yes"));
    run(&node, "ns delete team-a --yes").unwrap();
    assert_eq!(ask(&node, "team-a", "shared").status, 404);
    run(&node, "ns apply team-a").unwrap();
    drop(node);
    let node = Node::on(dir.path(), &QUIET);
    assert_eq!(TEAMS.map(|(name, _)| export(&node, name).len()), [2, 0, 2]);
    assert_eq!(node.get("/ns/team-a/api/v1/metadata").json()["data"], json!({}));
    assert!(node.stop().0.success());
    let dump =
        sarsen().args(["tsdb", "dump", "-n", "team-b", "--data-dir"]).arg(dir.path()).output().unwrap();
    let dump = String::from_utf8(dump.stdout).unwrap();
    assert!(dump.lines().count() == 2 && dump.contains("shared{site=\"north\"} 2 "), "{dump}");
}

/// Gives each of the [`TEAMS`] two series with a sample on each of the last 20 days.
fn with_history(grace: &str) -> Node {
    let node = fill(Node::with(&[QUIET[0], QUIET[1], ("SARSEN_RETENTION_GRACE", grace)]));
    let line = |env: &str, day: i64| format!("m{{env=\"{env}\"}} 1 {}\n", now() - day * DAY_MS - 1000);
    let text: String = (0..20).rev().flat_map(|day| [line("dev", day), line("prod", day)]).collect();
    TEAMS.iter().for_each(|(name, _)| store(&node, name, &text));
    node
}

fn days(node: &Node) -> [Vec<String>; 3] {
    TEAMS.map(|(name, _)| values(node, name, "count_over_time(m[30d])"))
}

#[test]
fn a_shorter_retention_hides_only_its_own_samples_until_they_are_purged() {
    let node = with_history("1d");
    let rule = "ns apply team-b retention_rules={env=\"dev\"}:3d";
    let refusal = run(&node, rule).unwrap_err();
    assert!(refusal.contains("hides 17 samples") && refusal.contains("retention_rules=off"), "{refusal}");
    assert!(run(&node, "ns apply team-a retention=7d --dry-run").unwrap().contains("hides 26 samples"));
    assert_eq!(days(&node), [["20", "20"]; 3]);
    let shorten = || {
        [&format!("{rule} --yes"), "ns apply team-a retention=7d --yes"]
            .map(|words| run(&node, words).unwrap())
    };
    let restore = || {
        ["team-b retention_rules=off", "team-a retention=forever"]
            .map(|words| run(&node, &format!("ns apply {words}")).unwrap())
    };
    let shortened = [["20", "20"], ["7", "7"], ["20", "3"]];
    shorten();
    assert_eq!(days(&node), shortened);
    // Only a clock that a sender has confirmed rejects old samples. The request's own arrival time confirms nothing.
    store(&node, "default", &format!("present 1 {}\n", now() - 1000));
    let late = import(&node, "team-a", &format!("m 1 {}\n", now() - 8 * DAY_MS));
    assert!(late.status == 400 && late.text().contains("retention"), "{}", late.text());
    restore();
    assert_eq!(days(&node), [["20", "20"]; 3]);
    shorten();
    run(&node, "ns purge --yes").unwrap();
    restore();
    assert_eq!(days(&node), shortened);
    assert!(node.get("/ns/team-a/api/v1/metadata").text().contains("hazel"));
}

#[test]
fn a_purge_of_one_namespace_leaves_the_grace_of_another() {
    let node = with_history("1d");
    for name in ["team-a", "team-b"] {
        run(&node, &format!("ns apply {name} retention=7d --yes")).unwrap();
    }
    let purged = run(&node, "ns purge --namespace team-a --yes").unwrap();
    assert!(purged.contains("team-a: 26 samples") && !purged.contains("team-b"), "{purged}");
    until("the status names the undo", || {
        let status = node.get("/api/v1/status/node").text();
        (status.contains("ns apply team-b retention=forever") && !status.contains("ns apply team-a"))
            .then_some(())
    });
    assert!(run(&node, "ns delete team-b").unwrap_err().contains("42 samples"));
    for name in ["team-a", "team-b"] {
        run(&node, &format!("ns apply {name} retention=forever")).unwrap();
    }
    assert_eq!(days(&node), [["20", "20"], ["7", "7"], ["20", "20"]]);
}

#[test]
fn expired_samples_are_deleted_after_the_grace() {
    let node = with_history("1s");
    run(&node, "ns apply team-a retention=7d --yes").unwrap();
    until("the samples are deleted", || {
        let left = node.post("/api/v1/admin/purge?dry_run=true", &[], b"").json()["data"]["samples"].take();
        (left.as_u64().unwrap() <= 2).then_some(())
    });
    run(&node, "ns apply team-a retention=forever").unwrap();
    let [default, a, b] = days(&node);
    assert!(a == ["7", "7"] || a == ["8", "8"], "{a:?}");
    assert_eq!([default, b], [["20", "20"]; 2]);
}

fn numbered(name: &str, numbers: std::ops::Range<u32>) -> String {
    numbers.map(|number| format!("{name}{{number=\"{number}\"}} 1\n")).collect()
}

fn assert_refused(answer: Answer, status: u16, limit: &str, setting: &str) {
    let text = answer.text();
    let is_named = ["`team-a`", limit, setting].iter().all(|word| text.contains(word));
    assert!(answer.status == status && is_named, "{} {text}", answer.status);
}

#[test]
fn a_limit_refuses_only_its_namespace_and_changes_while_running() {
    let node = filled();
    run(&node, "ns apply team-a series_max=100").unwrap();
    assert_refused(import(&node, "team-a", &numbered("m", 0..500)), 400, "100 active series", "series_max");
    store(&node, "team-a", "shared{site=\"north\"} 5\n");
    store(&node, "team-b", &numbered("m", 0..500));
    assert!(values(&node, "team-a", "m").len() <= 98);
    run(&node, "ns apply team-a series_max=off query_samples_max=100").unwrap();
    store(&node, "team-a", &numbered("m", 0..500));

    assert_refused(ask(&node, "team-a", "sort(m)"), 422, "100", "query_samples_max");
    assert_eq!(values(&node, "team-b", "sort(m)").len(), 500);

    run(&node, "ns apply team-a samples_per_second_max=1").unwrap();
    let write = |name: &str| {
        let samples: Vec<_> = (0..1000).map(|age| (now() - 1000 + age, 1.0)).collect();
        let body = encode::compress(&encode::v1(&[Series::new(&[("__name__", "fast")], &samples)], &[]));
        node.post(&format!("/ns/{name}/api/v1/write"), &[], &body)
    };
    assert_eq!([write("team-a").status, write("team-b").status, write("team-b").status], [204; 3]);
    assert!(write("team-a").header("retry-after").is_some());
    assert_refused(write("team-a"), 503, "1 samples per second", "samples_per_second_max");
    run(&node, "ns apply team-a samples_per_second_max=off").unwrap();
    assert_eq!(write("team-a").status, 204);
}

#[test]
fn a_namespace_at_its_limit_of_queries_delays_no_other_and_stops_only_its_own() {
    let node = fill(Node::with(&[
        QUIET[0],
        ("SARSEN_LIMITS_QUERY_CONCURRENCY_MAX", "4"),
        ("SARSEN_LIMITS_QUERY_QUEUE_TIMEOUT", "1s"),
    ]));
    run(&node, "ns apply team-a query_concurrency_max=1").unwrap();
    let slow = "query=mad_over_time(vector(time())[1d:1s])&start=1000000&end=1010000&step=1";
    std::thread::scope(|scope| {
        let answer = scope.spawn(|| node.post("/ns/team-a/api/v1/query_range", &[], slow.as_bytes()));
        let id = until("the query runs", || {
            let is_running = node.get("/metrics").text().contains("sarsen_queries_running 1");
            node.get("/ns/team-a/api/v1/status/queries").json()["data"]["running"][0]["id"]
                .as_u64()
                .filter(|_| is_running)
        });
        assert_refused(ask(&node, "team-a", "shared"), 503, "1 concurrent queries", "query_concurrency_max");
        assert_eq!(values(&node, "team-b", "shared"), ["2"]);
        let stop = |name| node.post(&format!("/ns/{name}/api/v1/admin/queries/{id}/stop"), &[], b"").status;
        assert_eq!([stop("team-b"), stop("team-a")], [404, 204]);
        assert_eq!(answer.join().unwrap().status, 499);
    });
}

#[test]
fn a_namespace_that_takes_all_series_and_query_slots_fails_no_request_of_a_small_one() {
    let node = fill(Node::with(&[
        QUIET[0],
        ("SARSEN_LIMITS_SERIES_MAX", "2000"),
        ("SARSEN_LIMITS_QUERY_CONCURRENCY_MAX", "2"),
    ]));

    // No namespace has limits of its own. Many small metrics also take the reserve that an explosion cannot.
    let flood: String = (0..3_000).map(|number| format!("flood_{number} 1\n")).collect();
    // The large namespace is then refused even the few series that the small one will write.
    for text in [flood, numbered("m", 0..4)] {
        let refusal = import(&node, "team-a", &text);
        assert!(refusal.status == 400 && refusal.text().contains("series_max"), "{}", refusal.text());
    }

    let slow = "query=mad_over_time(vector(time())[1d:1s])&start=1000000&end=1010000&step=1";
    let is_flooding = AtomicBool::new(true);
    let running = || node.get("/ns/team-a/api/v1/status/queries").json()["data"]["running"].take();
    std::thread::scope(|scope| {
        let flooders = [(); 4].map(|()| {
            scope.spawn(|| {
                while is_flooding.load(Relaxed) {
                    node.post("/ns/team-a/api/v1/query_range", &[], slow.as_bytes());
                }
            })
        });
        let small = scope.spawn(|| {
            until("the slots are taken", || (running().as_array()?.len() >= 2).then_some(()));
            for round in 1..=5 {
                store(&node, "team-b", &numbered("m", 0..4 * round));
                assert_eq!(values(&node, "team-b", "count(m)"), [(4 * round).to_string()]);
            }
        });
        let outcome = small.join();

        // The flood must end even after a failure, or the scope would wait for it.
        is_flooding.store(false, Relaxed);
        until("the flood has ended", || {
            for query in running().as_array()? {
                node.post(&format!("/ns/team-a/api/v1/admin/queries/{}/stop", query["id"]), &[], b"");
            }
            flooders.iter().all(|flooder| flooder.is_finished()).then_some(())
        });
        assert!(outcome.is_ok(), "a request of the small namespace has failed");
    });
}

#[test]
fn costs_are_reported_and_reads_are_remembered_across_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let node = fill(Node::on(dir.path(), &QUIET));
    store(&node, "team-a", &(numbered("ignored", 0..300) + &numbered("watched", 0..20)));
    assert_eq!(values(&node, "team-a", r#"count({__name__=~"watch.*",number!=""})"#), ["20"]);
    assert_eq!(values(&node, "team-b", "ignored"), [""; 0]);
    let json = |node: &Node, words: &str| serde_json::from_str::<Value>(&run(node, words).unwrap()).unwrap();
    let all = json(&node, "ns usage -o json");
    let [name, series, samples, queries] =
        ["name", "active_series", "samples", "queries"].map(|field| &all[1][field]);
    assert_eq!(json!([name, series, samples, queries]), json!(["team-a", 322, 322, 2]));
    assert!(
        all[1]["bytes"].as_u64() > all[2]["bytes"].as_u64() && all[1]["query_seconds"].as_f64() > Some(0.0),
        "{all}"
    );
    assert!(node.get("/metrics").text().contains("sarsen_namespace_active_series{namespace=\"team-a\"} 322"));
    let table = run(&node, "ns usage team-a").unwrap();
    assert!(table.contains("2 metrics with 301 series"), "{table}");

    assert!(node.stop().0.success());
    let usage = json(&Node::on(dir.path(), &QUIET), "ns usage team-a -o json");
    let names =
        |list: &Value| Value::from_iter(list.as_array().unwrap().iter().map(|one| one["name"].clone()));
    assert_eq!(names(&usage["unread"]["metrics"]), json!(["ignored", "shared"]));
    assert_eq!(json!([usage["metrics"][0]["name"], usage["metrics"][0]["series"]]), json!(["ignored", 300]));
    assert!(usage["metrics"][0]["bytes"].as_u64() > usage["metrics"][1]["bytes"].as_u64(), "{usage}");
    assert_eq!(json!([usage["labels"][0]["name"], usage["labels"][0]["values"]]), json!(["number", 300]));
}

#[test]
fn cached_results_stay_in_their_namespace_and_follow_its_retention() {
    let (node, end) = (filled(), now() / 60_000 * 60);
    for (number, (name, _)) in TEAMS.into_iter().enumerate() {
        let samples: Vec<_> =
            (end - 6000..end).step_by(2).map(|second| (1000 * second, number as f64)).collect();
        let series: Vec<_> =
            (0..40).map(|i| Series::new(&[("__name__", "m"), ("i", &i.to_string())], &samples)).collect();
        assert_eq!(
            node.post(&format!("/ns/{name}/api/v1/write"), &[], &encode::compress(&encode::v1(&series, &[])))
                .status,
            204
        );
    }
    let refresh = |name: &str| {
        let path = format!(
            "/ns/{name}/api/v1/query_range?query=sum(sum_over_time(m[1m]))&start={}&end={end}&step=60",
            end - 6000
        );
        let answer = node.get(&path).json();
        assert_eq!(answer, node.get(&format!("{path}&nocache=1")).json());
        answer["data"]["result"][0]["values"].as_array().unwrap().len()
    };
    for (name, _) in [TEAMS; 3].concat() {
        assert_eq!(refresh(name), 101);
    }
    assert!(node.get("/metrics").text().contains("sarsen_query_cache_hits_total 3"));
    let (path, rule) = ("/api/v1/admin/namespaces", r#"{"team-a":{"retention_rules":"m:1h"}}"#);
    assert_eq!(node.post(path, &[], rule.as_bytes()).status, 200);
    let answer = node.get(&format!(
        "/ns/team-a/api/v1/query_range?query=sum(sum_over_time(m[1m]))&start={}&end={end}&step=60",
        end - 6000
    ));
    assert!(answer.json()["data"]["result"][0]["values"].as_array().unwrap().len() <= 61);
    assert_eq!(refresh("team-b"), 101);
}

#[test]
fn relabelling_elections_and_sums_of_deltas_are_per_namespace() {
    let node = fill(Node::with(&[QUIET[0], ("SARSEN_OTLP_DELTA", "sum")]));
    run(&node, r#"ns apply team-a ha_replica_label=replica write_relabel_configs=[{"action":"labeldrop","regex":"pod"}]"#).unwrap();
    run(&node, "ns apply team-b ha_replica_label=replica").unwrap();
    for (name, replicas) in [("default", [1, 2]), ("team-a", [1, 2]), ("team-b", [2, 1])] {
        for replica in replicas {
            store(&node, name, &format!("m{{cluster=\"eu\",pod=\"p\",replica=\"{replica}\"}} {replica}\n"));
        }
    }
    assert_eq!(TEAMS.map(|(name, _)| values(&node, name, "m")), [&["1", "2"][..], &["1"], &["2"]]);
    assert_eq!(TEAMS.map(|(name, _)| values(&node, name, "m{pod='p'}").len()), [2, 0, 1]);

    let start = now() - 10_000;
    for ((name, _), (step, delta)) in [0, 1, 2]
        .into_iter()
        .flat_map(|step| TEAMS.into_iter().zip([1.0, 10.0, 100.0].map(|delta: f64| (step, delta))))
    {
        let nest = |inner: Vec<u8>, field: u8| [vec![field << 3 | 2, inner.len() as u8], inner].concat();
        let time = |step: i64| ((start + 1000 * step) * 1_000_000).to_le_bytes();
        let point =
            [&[0x11][..], &time(step), &[0x19], &time(step + 1), &[0x21], &delta.to_le_bytes()].concat();
        let sum = [nest(point, 1), vec![0x10, 1, 0x18, 1]].concat();
        let body = [2, 2, 1].into_iter().fold([nest("d".into(), 1), nest(sum, 7)].concat(), nest);
        assert_eq!(node.post(&format!("/ns/{name}/v1/metrics"), &[], &body).status, 200);
    }
    assert_eq!(TEAMS.map(|(name, _)| values(&node, name, "d_total")), [["3"], ["30"], ["300"]]);
}

#[test]
fn readiness_names_no_namespace_to_clients_without_credentials() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "bearer_tokens: {root: {token: root, roles: [admin]}}").unwrap();
    let node = Node::with(&[("SARSEN_WEB_CONFIG_FILE", file.path().to_str().unwrap())]);
    let send = |method, path, body: &[u8]| {
        request(&node.url, method, path, &[("Authorization", "Bearer root")], body)
    };
    assert_eq!(send("POST", "/api/v1/admin/namespaces?team-a.query_samples_max=1", &[]).status, 200);
    assert_eq!(send("POST", "/ns/team-a/api/v1/import/prometheus", b"a 1\nb 1\nprivate{ 1\n").status, 400);
    let read = send("POST", "/ns/team-a/api/v1/read", &remote_read(false));
    assert_refused(read, 400, "1 samples", "query_samples_max");
    until("the conditions name the namespace", || {
        (send("GET", "/api/v1/status/node", &[]).text().matches("`team-a`").count() == 2).then_some(())
    });
    let ready = node.get("/-/ready").text();
    assert!(ready.contains("throttled") && !ready.contains("team-a"), "{ready}");
}

#[test]
fn status_shows_what_the_series_limit_of_a_namespace_rejects() {
    let node = Node::start();
    run(&node, "ns apply team-a series_max=1").unwrap();
    assert_eq!(node.post("/ns/team-a/api/v1/import/prometheus", &[], b"a 1\nb 1\nc 1\n").status, 400);
    until("the status has an example", || {
        node.get("/api/v1/status/node")
            .text()
            .contains("samples of `team-a` are rejected: too many series")
            .then_some(())
    });
}

#[test]
fn export_quotes_names_that_other_parsers_take_for_numbers_or_booleans() {
    let node = Node::start();
    for name in ["010", "on", "1e3", "2027-01-01"] {
        run(&node, &format!("ns apply {name} read_consistency=ALL")).unwrap();
        assert!(run(&node, &format!("ns export {name}")).unwrap().starts_with(&format!("\"{name}\":\n")));
    }
}
