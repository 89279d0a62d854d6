//! Managing rules on one node: the ruler API, the command line, configured files, and the state that users see.

use crate::cli::{failure, stdout};
use crate::node::{Answer, Node, request, until};
use serde_json::{Value, json};

const GROUP: &str = "name: a/b c\ninterval: 200ms\nrules:\n- record: doubled\n  expr: |\n    m  *  2\n\
    - alert: High\n  expr: doubled > 2\n  labels: {severity: page}\n  annotations: {text: 'is {{ $value }}'}\n";

fn send(node: &Node, method: &str, path: &str, body: &str) -> Answer {
    request(&node.url, method, path, &[], body.as_bytes())
}

fn data(node: &Node, path: &str) -> Value {
    node.get(path).json()["data"].clone()
}

fn file(rule: &str) -> String {
    format!("groups:\n- name: g\n  interval: 200ms\n  rules:\n  - {rule}\n")
}

fn await_value(node: &Node, query: &str, value: &str) {
    let path = format!("/api/v1/query?query={query}");
    until(query, || (data(node, &path)["result"][0]["value"][1] == value).then_some(()));
}

#[test]
fn the_ruler_api_answers_as_mimirtool_and_grafana_expect() {
    let node = Node::start();
    for root in ["/config/v1/rules", "/prometheus/config/v1/rules"] {
        let (file, group) = (format!("{root}/my%2Ffile"), format!("{root}/my%2Ffile/a%2Fb%20c"));
        assert_eq!(node.get(root).text().trim(), "{}");
        for (path, words) in [(&file, "no rule groups found"), (&group, "group does not exist")] {
            for answer in [node.get(path), send(&node, "DELETE", path, "")] {
                assert!(answer.status == 404 && answer.text().contains(words), "{path}: {}", answer.text());
            }
        }
        let invalid = send(&node, "POST", &file, &GROUP.replace("> 2", ">"));
        assert!(invalid.status == 400 && invalid.text().contains("rule 2"), "{}", invalid.text());
        assert_eq!(send(&node, "POST", &format!("{file}?dry_run=true"), GROUP).status, 400);
        assert_eq!(node.post(&file, &[("Origin", "https://other.example")], GROUP.as_bytes()).status, 403);
        for text in [GROUP, "name: other"] {
            let answer = send(&node, "POST", &file, text);
            assert_eq!((answer.status, &answer.json()["status"]), (202, &json!("success")));
        }
        let yaml = |path: &str| {
            let answer = node.get(path);
            assert_eq!(answer.header("content-type"), Some("application/yaml"));
            serde_saphyr::from_str::<Value>(&answer.text()).unwrap()
        };
        let sent: Value = serde_saphyr::from_str(GROUP).unwrap();
        assert_eq!((yaml(&group), &yaml(root)["my/file"][0]), (sent.clone(), &sent));
        assert_eq!(send(&node, "DELETE", &group, "").status, 202);
        assert_eq!(yaml(&file), json!({"my/file": [{"name": "other", "rules": []}]}));
        assert_eq!(send(&node, "DELETE", &file, "").status, 202);
    }
    assert_eq!(data(&node, "/api/v1/status/buildinfo")["features"], Value::Null);
    let editable = Node::with(&[("SARSEN_RULE_EDITING_IN_GRAFANA", "yes")]);
    assert_eq!(data(&editable, "/api/v1/status/buildinfo")["features"], json!({"ruler_config_api": "true"}));
}

#[test]
fn rules_and_alerts_are_listed_filtered_and_restricted() {
    let node = Node::start();
    assert_eq!(
        node.post("/api/v1/import/prometheus", &[], b"m{site=\"north\"} 2\nm{site=\"south\"} 3\n").status,
        204
    );
    // The results of rules are not relabelled.
    let keep =
        br#"{"default":{"write_relabel_configs":"[{action: keep, source_labels: [__name__], regex: m}]"}}"#;
    assert_eq!(node.post("/api/v1/admin/namespaces", &[], keep).status, 200);
    assert_eq!(send(&node, "POST", "/config/v1/rules/f", GROUP).status, 202);
    let broken = "name: z\ninterval: 200ms\nrules: [{record: same, expr: m, labels: {site: x}}]";
    assert_eq!(send(&node, "POST", "/config/v1/rules/f", broken).status, 202);
    let groups = until("all rules have run", || {
        let groups = data(&node, "/api/v1/rules")["groups"].clone();
        (groups[0]["rules"][1]["state"] == "firing" && groups[1]["rules"][0]["health"] == "err")
            .then_some(groups)
    });
    let (recording, alerting) = (&groups[0]["rules"][0], &groups[0]["rules"][1]);
    let fields =
        |value: &Value, names: &str| names.split(' ').map(|name| value[name].clone()).collect::<Value>();
    assert_eq!(fields(&groups[0], "file name interval limit"), json!(["f", "a/b c", 0.2, 0]));
    assert_eq!(
        fields(recording, "type query health series samplesRead"),
        json!(["recording", "m * 2", "ok", 2, 2])
    );
    let labels = json!({"alertname": "High", "severity": "page", "site": "north"});
    assert_eq!(
        fields(&alerting["alerts"][0], "labels annotations value"),
        json!([labels, {"text": "is 4"}, "4e+00"])
    );
    assert!(groups[1]["rules"][0]["lastError"].as_str().unwrap().contains("same labelset"));
    assert_eq!(data(&node, "/api/v1/alerts")["alerts"], alerting["alerts"]);

    let names = |query: &str| {
        let groups = data(&node, &format!("/api/v1/rules?{query}"))["groups"].clone();
        let rules = groups.as_array().unwrap().iter().flat_map(|group| group["rules"].as_array().unwrap());
        let name = |rule: &Value| {
            format!("{}{}", rule["name"].as_str().unwrap(), rule["alerts"].as_array().map_or(0, Vec::len))
        };
        rules.map(name).collect::<Vec<_>>().join(" ")
    };
    let token = data(&node, "/api/v1/rules?group_limit=1")["groupNextToken"].as_str().unwrap().to_owned();
    for (query, expected) in [
        ("type=record", "doubled0 same0"),
        ("type=alert&exclude_alerts=true", "High0"),
        ("rule_name[]=High&rule_name[]=same", "High2 same0"),
        ("rule_group[]=z&file[]=f", "same0"),
        ("file[]=other", ""),
        ("match[]={severity=%22page%22}", "High2"),
        ("group_limit=1", "doubled0 High2"),
        (&*format!("group_limit=1&group_next_token={token}"), "same0"),
        ("extra_label=site=north", "High1"),
        ("extra_filters[]={site=%22west%22}", ""),
    ] {
        assert_eq!(names(query), expected, "{query}");
    }
    assert_eq!(
        data(&node, "/api/v1/alerts?extra_label=site=north")["alerts"],
        json!([alerting["alerts"][0]])
    );

    // The series of a deleted group end.
    assert_eq!(send(&node, "DELETE", "/config/v1/rules/f", "").status, 202);
    await_value(&node, "absent(doubled)*absent(ALERTS)", "1");
}

#[test]
fn rules_stay_in_their_namespace_and_under_its_limits() {
    let node = Node::start();
    let settings = br#"{"a":{"retention":"2d"},"b":{"query_samples_max":"1"}}"#;
    assert_eq!(node.post("/api/v1/admin/namespaces", &[], settings).status, 200);
    for (name, text) in [("default", "m 5\n"), ("a", "m 7\n"), ("b", "m{i=\"1\"} 1\nm{i=\"2\"} 1\n")] {
        assert_eq!(
            node.post(&format!("/ns/{name}/api/v1/import/prometheus"), &[], text.as_bytes()).status,
            204
        );
    }
    for (name, status) in [("a", 202), ("b", 202), ("missing", 404), ("a%7Cb", 400)] {
        assert_eq!(
            send(&node, "POST", &format!("/ns/{name}/config/v1/rules/f"), GROUP).status,
            status,
            "{name}"
        );
    }
    let alerts = |name: &str| data(&node, &format!("/ns/{name}/api/v1/alerts"))["alerts"].clone();
    until("the alert", || (alerts("a")[0]["annotations"]["text"] == "is 14").then_some(()));
    let listed = |name: &str| stdout(&["rules", "list", "-n", name, "--url", &node.url]);
    until("the limit to be named", || listed("b").contains("query_samples_max").then_some(()));
    assert_eq!(
        (alerts("default"), alerts("b"), &alerts("a%7Cb")[0]["state"]),
        (json!([]), json!([]), &json!("firing"))
    );
    assert_eq!(data(&node, "/api/v1/label/__name__/values"), json!(["m"]));
    assert!(
        listed("default").contains("there are no rules")
            && node.get("/config/v1/rules").text().trim() == "{}"
    );

    assert_eq!(send(&node, "DELETE", "/api/v1/admin/namespaces/a?delete_series=true", "").status, 200);
    assert_eq!(node.post("/api/v1/admin/tenancy?mode=auto", &[], b"").status, 200);
    let answer = node.post("/prometheus/config/v1/rules/new", &[("X-Scope-OrgID", "a")], b"name: g");
    assert_eq!((answer.status, node.get("/ns/a/config/v1/rules/f").status), (202, 404));
}

#[test]
fn an_alert_survives_a_restart_although_its_namespace_is_at_its_limits() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::on(dir.path(), &[]);
    let settings = br#"{"default":{"samples_per_second_max":"1","query_samples_max":"2"}}"#;
    assert_eq!(node.post("/api/v1/admin/namespaces", &[], settings).status, 200);
    let flood: String = (0..1000).map(|number| format!("m{{i=\"{number}\"}} 1\n")).collect();
    assert_eq!(node.post("/api/v1/import/prometheus", &[], flood.as_bytes()).status, 204);
    let group = "name: g\ninterval: 200ms\nrules: [{alert: High, expr: 1, for: 1s}]";
    assert_eq!(send(&node, "POST", "/config/v1/rules/f", group).status, 202);
    let firing = |node: &Node| {
        until("the alert fires", || {
            data(node, "/api/v1/alerts")["alerts"].get(0).cloned().filter(|alert| alert["state"] == "firing")
        })
    };
    let before = firing(&node);
    assert!(node.stop().0.success());
    assert_eq!(firing(&Node::on(dir.path(), &[])), before);
}

#[test]
fn rules_do_not_wait_for_a_throttled_sender() {
    let node = Node::with(&[("SARSEN_RULE_WAIT_MAX", "1h")]);
    let settings = br#"{"default":{"samples_per_second_max":"1"}}"#;
    assert_eq!(node.post("/api/v1/admin/namespaces", &[], settings).status, 200);
    let flood: String = (0..1000).map(|number| format!("m{{i=\"{number}\"}} 0\n")).collect();
    let write = || node.post("/api/v1/import/prometheus", &[], flood.as_bytes()).status;
    assert_eq!([write(), write()], [204, 503]);
    let group = "name: g\ninterval: 200ms\nrules: [{record: r, expr: sum(m)}, {alert: Down, expr: r == 0}]";
    assert_eq!(send(&node, "POST", "/config/v1/rules/f", group).status, 202);
    until("the alert fires", || {
        assert_eq!(write(), 503);
        data(&node, "/api/v1/alerts")["alerts"].get(0).cloned()
    });
}

#[test]
fn a_postponed_group_is_shown_and_pages_at_the_bound() {
    let node = Node::with(&[("SARSEN_LIMITS_DISK_FREE_MIN", "8000000TiB"), ("SARSEN_RULE_WAIT_MAX", "5s")]);
    until("writes are refused", || {
        (node.post("/api/v1/import/prometheus", &[], b"m 1").status == 503).then_some(())
    });
    let group = "name: g\ninterval: 1s\nrules: [{alert: Gone, expr: absent(other), for: 2s}]";
    assert_eq!(send(&node, "POST", "/config/v1/rules/f", group).status, 202);
    let shows = |words: &[&str], part: &str| {
        until(part, || stdout(&[words, &["--url", &node.url]].concat()).contains(part).then_some(()));
    };
    let counts = |count: u32| {
        let line = format!("sarsen_rule_groups_postponed {count}\n");
        until(&line, || node.get("/metrics").text().contains(&line).then_some(()));
    };
    shows(&["rules", "list"], "firing");
    shows(&["rules", "list"], "because writes were refused");
    shows(&["status"], "rules in `default` are postponed");
    counts(1);
    assert_eq!(send(&node, "DELETE", "/config/v1/rules/f", "").status, 202);
    counts(0);
}

#[test]
fn rules_that_would_fill_the_memory_are_refused() {
    let node = Node::with(&[("SARSEN_LIMITS_MEMORY_BYTES_MAX", "256MiB")]);
    // Each rule has a copy of the label, so the group is small when stored and takes 30 MB when compiled.
    let (label, rules) = ("x".repeat(50_000), "{record: r, expr: missing},".repeat(600));
    let group = format!("{{name: g, interval: 1d, labels: {{a: {label}}}, rules: [{rules}]}}");
    let load = |file: usize| send(&node, "POST", &format!("/config/v1/rules/f{file}"), &group);
    let refused = (0..4).map(load).find(|answer| answer.status != 202).expect("a refusal");
    assert!(refused.text().contains("memory for rules"), "{}", refused.text());
    assert_eq!(load(0).status, 202, "a change that needs no more memory");
}

#[test]
fn native_histograms_are_recorded() {
    let node = Node::with(&[("SARSEN_OTLP_CONVERT_HISTOGRAMS_TO_NHCB", "yes")]);
    let time = (server::time::now().0 * 1_000_000).to_string();
    let point = json!({"timeUnixNano": time, "count": "3", "sum": 4, "bucketCounts": ["1", "2"], "explicitBounds": [1]});
    let metric = json!({"name": "h", "histogram": {"aggregationTemporality": 2, "dataPoints": [point]}});
    let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}).to_string();
    assert_eq!(
        node.post("/v1/metrics", &[("Content-Type", "application/json")], body.as_bytes()).status,
        200
    );
    assert_eq!(
        send(
            &node,
            "POST",
            "/config/v1/rules/f",
            "name: g\ninterval: 200ms\nrules: [{record: r, expr: h * 2}]"
        )
        .status,
        202
    );
    await_value(&node, "histogram_count(r)", "6");
}

#[test]
fn the_state_of_an_alert_is_stored_although_its_result_has_as_many_labels_as_allowed() {
    let node = Node::start();
    let labels = Vec::from_iter((0..252).map(|number| format!("l{number}=\"v\""))).join(",");
    assert_eq!(send(&node, "POST", "/api/v1/import/prometheus", &format!("m{{{labels}}} 1\n")).status, 204);
    let group = "name: g\ninterval: 200ms\nrules: [{alert: Wide, expr: m}]";
    assert_eq!(send(&node, "POST", "/config/v1/rules/f", group).status, 202);
    await_value(&node, "count(sarsen_rule_alert_state)", "3");
}

#[test]
fn alerting_rules_without_an_alertmanager_give_a_warning_and_a_condition() {
    let node = Node::start();
    let load = |rule: &str| {
        let body = json!({ "files": { "f": file(rule) } }).to_string();
        let headers = [("Content-Type", "application/json")];
        request(&node.url, "POST", "/api/v1/admin/rules", &headers, body.as_bytes()).json()["warnings"]
            .to_string()
    };
    assert_eq!(load("{record: a, expr: 1}"), "null");
    assert!(load("{alert: A, expr: up == 0}").contains("set `alertmanager_urls`"));
    until("the condition", || {
        stdout(&["status", "--url", &node.url]).contains("alerts_undelivered").then_some(())
    });
}

#[test]
fn a_load_warns_of_an_alertmanager_that_takes_no_alerts() {
    // A node has no route for alerts.
    let other = Node::start();
    let node = Node::with(&[("SARSEN_ALERTMANAGER_URLS", &other.url)]);
    let body = json!({ "files": { "f": file("{alert: A, expr: vector(1)}") } }).to_string();
    until("the warning", || {
        let headers = [("Content-Type", "application/json")];
        let answer = request(&node.url, "POST", "/api/v1/admin/rules", &headers, body.as_bytes()).json();
        answer["warnings"].to_string().contains("does not take this node's alerts").then_some(())
    });
}

#[test]
fn the_command_line_loads_all_files_or_none() {
    let (node, dir) = (Node::start(), tempfile::tempdir().unwrap());
    let save = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let rules = |args: &[&str]| stdout(&[&["rules"], args, &["--url", &node.url]].concat());
    let (a, b) =
        (save("a.yml", &file("{record: a, expr: 1}")), save("b c.yml", &file("{record: b, expr: 2}")));
    let bad = save("bad.yml", &file("{record: c, expr: 'lag(x[1m])'}"));
    assert!(stdout(&["rules", "check", &a]).ends_with("a.yml is valid: 1 rule\n"));
    assert!(failure(&["rules", "check", &a, &bad], 1).contains("\"lag\""));
    assert!(failure(&["rules", "check", a.trim_end_matches("a.yml")], 1).contains("\"lag\""));
    assert!(
        failure(&["rules", "load", &a, &bad, "--url", &node.url], 1)
            .contains("bad: group \"g\": rule 1 \"c\"")
    );
    assert!(failure(&["rules", "load", &a, &a, "--url", &node.url], 1).contains("two files have the name"));
    assert!(rules(&["list"]).contains("there are no rules"));
    assert_eq!(rules(&["load", &a, &b]), "added a: g\nadded b c: g\n");
    assert_eq!(rules(&["load", &a]), "nothing changes\n");
    save("a.yml", &file("{record: a, expr: vector(3)}"));
    let diff = rules(&["diff", &a, "--prune"]);
    assert!(diff.contains("delete b c: g\n") && diff.contains("change a: g\n"), "{diff}");
    assert!(diff.lines().any(|line| line.starts_with('+') && line.ends_with("expr: vector(3)")), "{diff}");
    await_value(&node, "a", "1");
    assert_eq!(rules(&["load", &a]), "changed a: g\n");
    await_value(&node, "a", "3");
    assert_eq!(rules(&["delete", "b c"]), "deleted b c\n");
    assert_eq!(rules(&["list"]).lines().count(), 2);
}

#[test]
fn configured_files_are_loaded_at_the_start_and_at_each_valid_reload() {
    let (dir, data_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let save = |name: &str, rule: &str| std::fs::write(dir.path().join(name), file(rule)).unwrap();
    let pattern = dir.path().join("*.yml").display().to_string();
    save("a.yml", "{record: a, expr: 1}");
    let node = Node::on(data_dir.path(), &[("SARSEN_RULE_FILES", &pattern)]);
    await_value(&node, "a", "1");
    let path = format!("/config/v1/rules/{}", pattern.replace('*', "a").replace('/', "%2F"));
    let edit = send(&node, "POST", &path, "name: g");
    assert!(edit.status == 409 && edit.text().contains("managed by the configuration"), "{}", edit.text());
    assert_eq!(send(&node, "DELETE", &path, "").status, 409);
    assert_eq!(send(&node, "POST", "/config/v1/rules/own", "name: g").status, 202);

    save("b.yml", "{record: b, expr: (}");
    let refused = node.post("/-/reload", &[], b"");
    assert!(refused.status == 500 && refused.text().contains("b.yml"), "{}", refused.text());
    let arguments = ["server", "--rule-files", &pattern, "--data-dir", data_dir.path().to_str().unwrap()];
    assert!(failure(&arguments, 2).contains("b.yml"));
    save("b.yml", "{record: b, expr: 2}");
    std::fs::write(dir.path().join("a.yml"), "").unwrap();
    assert_eq!(node.post("/-/reload", &[], b"").status, 200);
    await_value(&node, "b", "2");
    assert_eq!(node.get(&path).status, 404);

    assert!(node.stop().0.success());
    let node = Node::on(data_dir.path(), &[]);
    until("only the user's file is left", || {
        (!node.get("/config/v1/rules").text().contains(".yml")).then_some(())
    });
    assert_eq!(node.get("/config/v1/rules/own/g").status, 200);
}

#[test]
fn an_owner_replaces_its_own_files_and_keeps_those_that_became_invalid() {
    let node = Node::start();
    let load = |files: Value| {
        let body = json!({"files": files, "owner": "operator", "prune": true, "skip_invalid": true});
        send(&node, "POST", "/api/v1/admin/rules", &body.to_string()).json()["data"].clone()
    };
    assert_eq!(send(&node, "POST", "/config/v1/rules/own", "name: g").status, 202);
    let valid = file("{record: a, expr: 1}");
    assert_eq!(load(json!({"a.b": valid, "c": valid}))["changes"].as_array().unwrap().len(), 2);
    let answer = load(json!({"a.b": "groups: 1", "own": valid}));
    assert_eq!(
        (&answer["changes"][0]["file"], answer["skipped"].as_array().unwrap().len()),
        (&json!("c"), 2)
    );
    assert_eq!(load(json!({"d": valid}))["changes"][0]["file"], "a.b");
    assert!(failure(&["rules", "delete", "d", "--url", &node.url], 1).contains("--force"));
    assert_eq!(stdout(&["rules", "delete", "d", "--force", "--url", &node.url]), "deleted d\n");
    assert_eq!(node.get("/config/v1/rules/own/g").status, 200);
}

#[test]
fn rules_do_not_bring_back_a_deleted_label() {
    let node = Node::with(&[("SARSEN_HTTP_DELETE_SERIES", "yes")]);
    let write = |line: &str| node.post("/api/v1/import/prometheus", &[], line.as_bytes()).status;
    let series = || node.get("/api/v1/series?match[]=%7B__name__!%3D%22%22%7D").text();
    assert_eq!(write("m{password=\"hunter2\"} 2\n"), 204);
    assert_eq!(send(&node, "POST", "/config/v1/rules/f", GROUP).status, 202);
    until("the alert's state", || series().contains("source_password").then_some(()));
    let delete = "/api/v1/admin/tsdb/delete_series?match[]=%7Bpassword%3D%22hunter2%22%7D";
    assert_eq!(send(&node, "POST", delete, "").status, 204);
    assert_eq!(write("m{later=\"yes\"} 2\n"), 204);
    until("a later turn", || series().contains("source_later").then_some(()));
    assert!(!series().contains("hunter2"), "{}", series());
    let checkpoint = r#"sarsen_rule_group_recorded_timestamp_seconds{rule_file="f",rule_group="a/b c"} 1"#;
    assert_eq!(write(&format!("{checkpoint}\n")), 400);
}

#[test]
fn the_parameters_of_grafana_are_ignored_unless_they_contradict_the_path() {
    let node = Node::start();
    for (method, path, status) in [
        ("POST", "/a%2Fb?subtype=mimir&namespace=a%2Fb", 202),
        ("DELETE", "/a%2Fb?group=other", 400),
        ("DELETE", "/a%2Fb?namespace=other", 400),
        ("GET", "?subtype=mimir", 200),
        ("GET", "/a%2Fb/g?subtype=mimir", 200),
        ("DELETE", "/a%2Fb/g?subtype=mimir&namespace=a%2Fb&group=g", 202),
    ] {
        let body = if method == "POST" { "name: g" } else { "" };
        assert_eq!(send(&node, method, &format!("/config/v1/rules{path}"), body).status, status, "{path}");
    }
}

#[test]
fn load_warns_only_of_a_new_rule_whose_metric_has_another_writer() {
    let node = Node::start();
    node.post("/api/v1/import/prometheus", &[], b"job:sent:sum{site=\"berlin\"} 1\n");
    let load = |name: &str| {
        let body =
            json!({"files": {name: file(&format!("{{record: '{name}', expr: vector(1)}}"))}}).to_string();
        node.post("/api/v1/admin/rules", &[("Content-Type", "application/json")], body.as_bytes()).json()["warnings"].take()
    };
    assert!(load("job:sent:sum").to_string().contains("such as job:sent:sum."));
    assert_eq!(load("job:own:sum"), Value::Null);
    await_value(&node, "job:own:sum", "1");
    assert_eq!(load("job:own:sum"), Value::Null);
}

#[test]
fn mimirtool_gets_past_a_managed_group_under_the_prefix_of_mimir() {
    let node = Node::with(&[("SARSEN_HTTP_PATH_PREFIX", "/prometheus")]);
    let files = br#"{"owner": "operator", "files": {"f": "groups: [{name: g}]"}}"#;
    assert_eq!(node.post("/api/v1/admin/rules", &[("Content-Type", "application/json")], files).status, 200);
    let base = node.url.trim_end_matches("/prometheus");
    for (params, status) in [("", 202), ("?force=false", 409)] {
        let target = format!("/prometheus/config/v1/rules/f/g{params}");
        assert_eq!(crate::node::request(base, "DELETE", &target, &[], &[]).status, status);
    }
}
