//! Hand-written files, and the commands that read them or report on them.

use std::path::Path;
use std::process::Command;
use tests::client::Client;
use tests::cluster::{Cluster, Settings};
use tests::process::{BOUND, Sarsen, binary, free_port};
use tests::random::now_ms;
use tests::until::until;

/// Runs a command in `dir`. Returns its output, or its errors if it fails.
fn run(dir: &Path, client: &Client, line: &str) -> Result<String, String> {
    let mut command = Command::new(binary());
    command.env_clear().env("SARSEN_URL", client.base()).current_dir(dir).args(line.split(' '));
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn save(dir: &Path, name: &str, text: &str) -> String {
    let path = dir.join(name);
    std::fs::create_dir_all(path.parent().unwrap()).and_then(|()| std::fs::write(&path, text)).unwrap();
    path.display().to_string()
}

#[test]
fn existing_node_keeps_its_zone_and_token_and_a_new_one_takes_them_as_written() {
    let unquoted = "zone: 01\njoin_token: 0123";
    // The first file of the second case gives the values that version 0.1 read.
    for (first, zone, token) in [(unquoted, "01", "0123\n"), ("zone: '1'\njoin_token: '123'", "1", "123\n")] {
        let dir = tempfile::tempdir().unwrap();
        for text in [first, unquoted] {
            let config = save(dir.path(), "sarsen.yaml", text);
            let node = Sarsen::start_with(dir.path(), free_port(), &["--config", &config]);
            assert_eq!(
                node.client.get("/api/v1/status/cluster").unwrap().json()["data"]["nodes"][0]["zone"],
                zone
            );
            assert_eq!(std::fs::read_to_string(dir.path().join("data/join-token")).unwrap(), token);
        }
    }
}

#[test]
fn check_finds_missing_files_and_a_placeholder_stops_only_a_new_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let node = Sarsen::start(dir.path());
    for (text, error) in [
        ("join_token: ${TOKEN}", "placeholder"),
        ("join_token: ${TOKEN}\ndata_dir: data", ""),
        ("join_token: ${TOKEN}\njoin: ['127.0.0.1:1']", ""),
        ("rule_files: [absent.yml]", "absent.yml"),
        ("web_config_file: absent.yml", "absent.yml"),
    ] {
        save(dir.path(), "sarsen.yaml", text);
        let found = run(dir.path(), &node.client, "check config sarsen.yaml").err().unwrap_or_default();
        assert!(found.contains(error) && found.is_empty() == error.is_empty(), "{text}: {found}");
    }
}

#[test]
fn exported_namespaces_are_the_same_on_another_node() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let nodes = dirs.each_ref().map(|dir| Sarsen::start(dir.path()));
    let on = |node: usize, line| run(dirs[0].path(), &nodes[node].client, line);
    let text = "
default: {retention: 30d, downsample: [5m:1y, 1h:5y], series_max: 1e6}
007: {}
no: {downsample: off, ha_replica_label: off, write_relabel_configs: off, series_max: off}
team.a: {ha_group_labels: [on, zone], write_relabel_configs: [{action: labeldrop, regex: 01}]}";
    save(dirs[0].path(), "ns.yaml", text);
    on(0, "ns apply -f ns.yaml --yes").unwrap();
    assert!(on(0, "ns apply short retention=7d").unwrap().contains("short: inherits downsample=5m:1y,1h:5y"));
    let exported = on(0, "ns export").unwrap();
    assert!(
        [r#""007":"#, r#""no":"#, "on,zone", "labeldrop"].iter().all(|part| exported.contains(part)),
        "{exported}"
    );
    save(dirs[0].path(), "ns.yaml", &exported);
    assert!(on(0, "ns apply -f ns.yaml").unwrap().ends_with("no changes\n"));
    on(1, "ns apply -f ns.yaml --yes").unwrap();
    assert_eq!(on(1, "ns list"), on(0, "ns list"));
    save(dirs[0].path(), "ns.yaml", "namespaces: {a: {retention: 1d}}");
    assert!(on(0, "ns apply -f ns.yaml").unwrap_err().contains("remove `namespaces:`"));
}

#[test]
fn load_that_removes_all_rules_of_a_file_needs_confirmation() {
    let dir = tempfile::tempdir().unwrap();
    let node = Sarsen::start(dir.path());
    let sarsen = |line| run(dir.path(), &node.client, line);
    for (folder, group, rule) in [("db", "db", "A"), ("renamed", "sql", "A"), ("web", "web", "B")] {
        let text = format!("groups: [{{name: {group}, rules: [{{alert: {rule}, expr: up}}]}}]");
        save(dir.path(), &format!("{folder}/alerts.yml"), &text);
    }
    save(dir.path(), "alerts.yml", "");
    sarsen("rules load db").and(sarsen("rules load renamed")).unwrap();
    for line in ["rules load web/alerts.yml", "rules load alerts.yml"] {
        assert!(sarsen(line).unwrap_err().contains("--yes"));
    }
    assert!(sarsen("rules load web --yes").unwrap().contains("deleted alerts: sql"));
    assert!(sarsen("rules delete alerts.yml").unwrap_err().contains(r#"names this file "alerts""#));
}

#[test]
fn status_of_every_node_covers_rules_limits_and_summaries() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), 3);
    let on = |node: usize, line| run(dir.path(), &cluster.nodes[node].client, line);
    let shows = |node, part: &str, is_shown: bool| {
        until(part, BOUND, || {
            on(node, "status").and_then(|text| (text.contains(part) == is_shown).then_some(()).ok_or(text))
        });
    };
    on(0, "ns apply team query_samples_max=1 retention=30d downsample=1h:1y").unwrap();
    let old = now_ms() - 2 * 86_400_000;
    let body = format!("m 1 {old}\nm 1 {}\nm 1 {}\n", old + 1, old + 2);
    cluster.nodes[0]
        .client
        .in_namespace("team")
        .send("POST", "/api/v1/import/prometheus", &[], body.as_bytes())
        .unwrap();
    shows(0, "of 1 shard-days are done", true);
    assert!(on(0, "query instant -n team m[3d]").unwrap_err().contains("query_samples_max"));
    shows(0, "`team` has reached its limit of 1", true);
    let expr = r#"label_replace(vector(1), "a", "", "", "(")"#;
    save(
        dir.path(),
        "r.yml",
        &format!("groups: [{{name: g, interval: 1s, rules: [{{record: r, expr: '{expr}'}}]}}]"),
    );
    on(0, "rules load -n team r.yml").unwrap();
    assert!(on(0, "rules list").unwrap().contains("`-n team` lists 1 group"));
    (0..3).for_each(|node| shows(node, "rules fail in `team`", true));
    on(0, "rules delete -n team r").unwrap();
    (0..3).for_each(|node| shows(node, "rules_failing", false));
}

#[test]
fn node_serves_during_its_shutdown_delay() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Sarsen::start_with(dir.path(), free_port(), &["--shutdown-delay=1h", "--log-level=info"]);
    node.process.signal(libc::SIGTERM);
    node.process.await_output("shutdown_delay");
    run(dir.path(), &node.client, "query instant 1 --time 2026-12-20").unwrap();
    assert!(node.process.terminate().success());
}

#[test]
fn rule_files_with_one_name_keep_their_folders_and_may_have_several_objects() {
    let dir = tempfile::tempdir().unwrap();
    let node = Sarsen::start(dir.path());
    let object = |name| format!("{{kind: PrometheusRule, spec: {{groups: [{{name: {name}, rules: []}}]}}}}");
    save(dir.path(), "db/alerts.yml", &format!("---\n{}\n---\n{}\n---\n", object("a"), object("b")));
    save(dir.path(), "web/alerts.yml", &format!("kind: List\nitems:\n- {}\n", object("c")));
    let load = |arguments| run(dir.path(), &node.client, &format!("rules load {arguments}"));
    assert_eq!(load("web").unwrap(), "added alerts: c\n");
    assert!(load("db web").unwrap_err().contains("--prune"));
    assert_eq!(
        load("db web --prune").unwrap(),
        "deleted alerts: c\nadded db/alerts: a\nadded db/alerts: b\nadded web/alerts: c\n"
    );
    assert_eq!(load("web/alerts.yml").unwrap(), "nothing changes\n");
}

#[test]
fn configuration_without_effect_is_a_condition_and_local_answers_say_so() {
    let dir = tempfile::tempdir().unwrap();
    let environment =
        vec![("SARSEN_RETENTION", "1y".to_owned()), ("SARSEN_EXTERNAL_LABELS", "site=${SITE}".to_owned())];
    let cluster = Cluster::start_with(dir.path(), 2, &Settings { environment });
    let client = &cluster.nodes[0].client;
    let text = client.await_condition("configuration_ignored", true);
    assert!(text.contains("SARSEN_EXTERNAL_LABELS") && !text.contains("retention"), "{text}");
    run(dir.path(), client, "ns apply default retention=90d --yes").unwrap();
    let text = client.await_condition("configuration_ignored", true);
    assert!(text.contains("`sarsen ns apply default retention=1y`"), "{text}");
    for route in ["/api/v1/status/tsdb", "/api/v1/status/tsdb/blocks"] {
        assert!(client.get(route).unwrap().json()["warnings"].to_string().contains("only one of 2 nodes"));
    }
}
