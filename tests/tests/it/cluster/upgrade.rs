//! Tests a mixed cluster of a release and this build.

use super::*;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use tests::process::{BOUND, binary};
use tests::random::Random;
use tests::until::until;

const TOKEN: &str = "a-token-for-this-test";
const NAMESPACES: &str = "/api/v1/admin/namespaces";
const COLD: &str = "/api/v1/admin/cold/set";
const MINUTE: i64 = 60_000;
const DAY: i64 = 1440 * MINUTE;
const GROUP: &str = "name: g
interval: 1s
rules:
- {record: turn, expr: time()}
- {alert: Pending, expr: vector(1), for: 1d}";

/// Returns the binary of a release without namespaces, query fragments and shard lists in snapshots.
pub fn early_release() -> PathBuf {
    std::env::var_os("SARSEN_EARLY_BIN").expect("SARSEN_EARLY_BIN is set").into()
}

/// Returns the binary of the previous release. `cargo xtask test` builds it unless `SARSEN_OLD_BIN` is set.
pub fn previous_release() -> PathBuf {
    let path = PathBuf::from(std::env::var_os("SARSEN_OLD_BIN").expect("SARSEN_OLD_BIN is set"));
    let [old, new] = [&path, &binary()].map(|path| fs::read(path).expect("a program can be read"));
    assert!(old != new, "SARSEN_OLD_BIN names this build, not an earlier release");
    path
}

/// Returns the binary of the last release without the compact log and the sums of repair.
fn release_0_3() -> PathBuf {
    std::env::var_os("SARSEN_0_3_BIN").expect("SARSEN_0_3_BIN is set").into()
}

fn release_0_2() -> PathBuf {
    std::env::var_os("SARSEN_0_2_BIN").expect("SARSEN_0_2_BIN is set").into()
}

/// Returns the binary of a release that has namespaces and query fragments, but no deduplication or rollups.
fn older_release() -> PathBuf {
    std::env::var_os("SARSEN_OLDER_BIN").expect("SARSEN_OLDER_BIN is set").into()
}

#[test]
#[ignore = "needs the previous release"]
fn a_cluster_of_the_previous_release_is_upgraded_under_load() {
    upgrade_under_load(previous_release(), |load, client| assert_eq!(load.check(client), Ok(())));
}

#[test]
#[ignore = "needs an older release"]
fn a_cluster_of_an_older_release_is_upgraded_under_load() {
    upgrade_under_load(older_release(), check_older_node);
}

#[test]
#[ignore = "needs release 0.2"]
fn a_cluster_of_release_0_2_is_upgraded_under_load() {
    upgrade_under_load(release_0_2(), |load, client| assert_eq!(load.check(client), Ok(())));
}

#[test]
#[ignore = "needs release 0.3"]
fn a_cluster_of_release_0_3_is_upgraded_under_load() {
    upgrade_under_load(release_0_3(), |load, client| assert_eq!(load.check(client), Ok(())));
}

fn upgrade_under_load(old: PathBuf, check_old_node: fn(&Load, &Client)) {
    let dir = folder();
    let mut cluster = Cluster { nodes: Vec::new(), token: TOKEN.into() };
    let join = |cluster: &mut Cluster, program: Option<&PathBuf>| {
        let peers: Vec<_> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
        let home = dir.path().join(format!("node{}", peers.len()));
        let mut node = Member::new(&home, &repaired_every("1s"), &peers, Some(TOKEN));
        node.run(program.cloned()).start();
        cluster.nodes.push(node);
    };
    (0..3).for_each(|_| join(&mut cluster, Some(&old)));
    cluster.await_safe();
    let create = |cluster: &Cluster| cluster.nodes[0].client.data(NAMESPACES, &[("second.retention", "7d")]);
    let start = yesterday();
    let loads = [Load::new("a", 50, start, 1_000).every(Duration::from_millis(30))];
    under_load(&loads, &cluster.clients(), Random::announced("upgrade").number(), || {
        progress(&loads, 20);
        // An upgraded node bootstraps from old nodes, and then an old node bootstraps from a mix of both versions.
        join(&mut cluster, None);
        cluster.await_safe();
        restart(&mut cluster, 0, &loads, |node| node.run(None));
        join(&mut cluster, Some(&old));
        cluster.await_safe();
        progress(&loads, 20);
        check_all(&loads, &[0, 3].map(|new| cluster.nodes[new].client.clone()));
        for old in [1, 2, 4] {
            check_old_node(&loads[0], &cluster.nodes[old].client);
        }
        roll(&mut cluster, &loads, |node| node.run(None));
        until("a second namespace", PATIENCE, || create(&cluster));
    });
    let second = cluster.nodes[1].client.in_namespace("second");
    assert_eq!(second.data("/api/v1/labels", &[]), Ok(json!([])));
    assert_eq!(second.post_bytes("/api/v1/import/prometheus", b"m 1\n").unwrap().0, 204);
    assert_eq!(second.data("/api/v1/labels", &[]), Ok(json!(["__name__"])));
    cluster.await_healed(start, loads[0].end(), BOUND);
    check_all(&loads, &cluster.clients());
}

/// Like [`check_all`], while shards move. The older release waits only 300 ms for a placement, so that error is retried.
fn check_older_node(load: &Load, client: &Client) {
    let checked = until("a read under the current placement", PATIENCE, || match load.check(client) {
        Err(error) if error.starts_with("503") && error.contains(" placement ") => Err(error),
        result => Ok(result),
    });
    assert_eq!(checked, Ok(()), "{}", client.base());
}

/// Sends a request until it succeeds.
pub fn send(client: &Client, method: &str, path: &str, body: &str) {
    until(path, PATIENCE, || {
        let answer = client.send(method, path, &[], body.as_bytes())?;
        (answer.status < 300).then_some(()).ok_or(answer.body)
    });
}

fn write(client: &Client, namespace: &str, text: &str) {
    send(&client.in_namespace(namespace), "POST", "/api/v1/import/prometheus", text);
}

/// Returns the values of an instant query. Retries errors, but not wrong results.
fn values(client: &Client, namespace: &str, query: &str, time_ms: i64) -> Vec<f64> {
    let result =
        until(query, PATIENCE, || client.in_namespace(namespace).instant(query, time_ms as f64 / 1e3));
    result.into_values().flatten().map(|(_, value)| value).collect()
}

/// Waits until the settings of a namespace satisfy `is_expected` on all nodes. They are null if it does not exist.
pub fn await_settings(clients: &[Client], name: &str, is_expected: impl Fn(&Value) -> bool) {
    for client in clients {
        until(&format!("the settings of {name} at {}", client.url()), BOUND, || {
            let listed = client.get(NAMESPACES)?.json();
            let all = listed["data"].as_array().ok_or(listed.to_string())?;
            let own = all.iter().find(|own| own["name"] == name).unwrap_or(&Value::Null);
            is_expected(own).then_some(()).ok_or(own.to_string())
        });
    }
}

/// Creates the namespace `reused`, asserts that it inherits nothing, and writes the sample `mark` to it.
fn create_reused(clients: &[Client], through: &Client, mark: i64) {
    send(through, "POST", NAMESPACES, r#"{"reused":{"retention":"2d"}}"#);
    await_settings(clients, "reused", |own| own["retention"] == "2d" && own["series_max"].is_null());
    write(through, "reused", &format!("m{{mark=\"{mark}\"}} {mark} {}\n", yesterday()));
    check_reused(clients, mark);
}

fn check_reused(clients: &[Client], mark: i64) {
    for client in clients {
        assert_eq!(values(client, "reused", "m[2d]", now_ms()), [mark as f64], "{}", client.url());
    }
}

/// Changes and deletes `reused` through the first node and recreates it through the last, and then the reverse.
fn recreate_reused(clients: &[Client], mark: &mut i64) {
    for (deleter, creator) in [(&clients[0], &clients[2]), (&clients[2], &clients[0])] {
        send(deleter, "POST", NAMESPACES, r#"{"reused":{"series_max":"1000"}}"#);
        await_settings(clients, "reused", |own| own["retention"] == "2d" && own["series_max"] == "1000");
        check_reused(clients, *mark);
        send(deleter, "DELETE", &format!("{NAMESPACES}/reused?delete_series=true"), "");
        await_settings(clients, "reused", Value::is_null);
        *mark += 1;
        create_reused(clients, creator, *mark);
    }
}

/// Writes the values 1 to 288 to `history` in the two days before `end`, and replaces them with summaries.
fn summarize_history(cluster: &mut Cluster, end: i64) {
    let clients = cluster.clients();
    let text: String = (1..=288).map(|n| format!("m {n} {}\n", end - 2 * DAY + 10 * MINUTE * n)).collect();
    send(&clients[0].in_namespace("history"), "POST", "/api/v1/import/prometheus?consistency=all", &text);
    for (number, client) in clients.iter().enumerate() {
        client.drain();
        restart(cluster, number, &[], |node| node);
    }
    send(&clients[0], "POST", NAMESPACES, r#"{"history":{"retention":"2d"}}"#);
    await_settings(&clients, "history", |own| own["downsampled_until"].is_string());
    send(&clients[0], "POST", "/api/v1/admin/purge", "");
}

/// Writes the values 1 to 288 for two pods to `rolled` in the two days before `end`, and replaces them with a rollup.
fn roll_up(clients: &[Client], end: i64) {
    let sample = |pod, n| format!("m{{pod=\"{pod}\"}} {n} {}\n", end - 2 * DAY + 10 * MINUTE * n);
    let text: String = (1..=288).flat_map(|n| ["a", "b"].map(|pod| sample(pod, n))).collect();
    write(&clients[0], "rolled", &text);
    let settings = json!({"rolled": {"rollups": "[{metrics: m, without: [pod], keep_raw: 2d}]"}});
    send(&clients[0], "POST", NAMESPACES, &settings.to_string());
    await_settings(clients, "rolled", |own| own["rollups"].is_string());
    send(&clients[0], "POST", "/api/v1/admin/purge", "");
    until("the removal of the raw samples", BOUND, || {
        let raw = clients[0].in_namespace("rolled").instant("m[2d]", end as f64 / 1e3)?;
        raw.is_empty().then_some(()).ok_or(format!("{} series remain", raw.len()))
    });
}

/// Waits until the rules have recorded a new turn and all earlier ones. Returns the first turn and the alert's start.
fn await_rules(client: &Client) -> (f64, String) {
    let after = now_ms() as f64 / 1e3;
    until("every turn and the alert", BOUND, || {
        let turns = values(client, "team", "turn[1d]", now_ms());
        if turns.last() < Some(&after) || turns.windows(2).any(|pair| pair[1] - pair[0] > 1.5) {
            return Err(format!("{turns:?}"));
        }
        let alerts = client.in_namespace("team").get("/api/v1/alerts")?.json();
        Ok((turns[0], alerts["data"]["alerts"][0]["activeAt"].as_str().ok_or(alerts.to_string())?.to_owned()))
    })
}

#[test]
#[ignore = "needs the previous release"]
fn namespaces_pairs_rules_and_summaries_survive_an_upgrade_under_load() {
    upgrade_with_features(previous_release(), true);
}

#[test]
#[ignore = "needs an older release"]
fn namespaces_pairs_rules_and_summaries_of_an_older_release_survive_an_upgrade_under_load() {
    upgrade_with_features(older_release(), false);
}

#[test]
#[ignore = "needs release 0.2"]
fn namespaces_pairs_rules_and_summaries_of_release_0_2_survive_an_upgrade_under_load() {
    upgrade_with_features(release_0_2(), true);
}

#[test]
#[ignore = "needs release 0.3"]
fn namespaces_pairs_rules_and_summaries_of_release_0_3_survive_an_upgrade_under_load() {
    upgrade_with_features(release_0_3(), true);
}

/// Starts three nodes of the program `old`, with a short grace period.
pub(super) fn start_release(dir: &Path, old: &Path, settings: &Settings) -> Cluster {
    let mut cluster = Cluster { nodes: Vec::new(), token: TOKEN.into() };
    for number in 0..3 {
        let peers: Vec<_> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
        let home = dir.join(format!("node{number}"));
        let mut node = Member::new(&home, settings, &peers, Some(TOKEN));
        node.set("SARSEN_RETENTION_GRACE", "1s").set("SARSEN_HTTP_DELETE_SERIES", "yes");
        node.run(Some(old.to_owned())).start();
        cluster.nodes.push(node);
    }
    cluster.await_safe();
    cluster
}

fn upgrade_with_features(old: PathBuf, has_rollups: bool) {
    let dir = folder();
    let mut cluster = start_release(dir.path(), &old, &repaired_every("1s"));
    let clients = cluster.clients();
    let settings = json!({
        "history": {"downsample": "30m:forever"},
        "paired": {"ha_replica_label": "replica"},
        "rolled": {"retention": "30d"},
        "team": {"retention": "30d"},
    });
    send(&clients[0], "POST", NAMESPACES, &settings.to_string());
    let history_end = now_ms() / DAY * DAY - 6 * DAY;
    summarize_history(&mut cluster, history_end);
    if has_rollups {
        roll_up(&clients, history_end);
    }
    let team: Vec<_> = clients.iter().map(|client| client.in_namespace("team")).collect();
    send(&team[0], "POST", "/config/v1/rules/file", GROUP);
    let rules = await_rules(&clients[0]);
    let mut mark = 0;
    create_reused(&clients, &clients[0], mark);

    let mut scrapes = Vec::new();
    let mut check_features = || {
        for client in &clients {
            // Both replicas send the same sample, so the result does not depend on failovers.
            let time = now_ms();
            for replica in ["a", "b"] {
                write(
                    client,
                    "paired",
                    &format!("m{{cluster=\"eu\",replica=\"{replica}\"}} {time} {time}\n"),
                );
            }
            scrapes.push(time as f64);
            assert_eq!(values(client, "paired", "m[1d]", time), scrapes);
            assert_eq!(values(client, "history", "sum_over_time(m[2d])", history_end), [288.0 * 289.0 / 2.0]);
            if has_rollups {
                assert_eq!(values(client, "rolled", "sum(m)", history_end), [2.0 * 288.0]);
            }
            assert_eq!(await_rules(client), rules);
        }
        await_settings(&clients, "paired", |own| own["elected"]["{cluster=\"eu\"}"].is_string());
    };
    let start = yesterday();
    let loads = [Load::new("a", 50, start, 1_000).every(Duration::from_millis(100))];
    under_load(&loads, &team, Random::announced("upgrade").number(), || {
        check_features();
        // The first node is new and the last is old, until the final round.
        for number in 0..3 {
            restart(&mut cluster, number, &loads, |node| node.run(None));
            recreate_reused(&clients, &mut mark);
            progress(&loads, 10);
            check_features();
        }
        roll(&mut cluster, &loads, |node| node);
    });
    cluster.await_healed(history_end - 2 * DAY, loads[0].end(), BOUND);
    check_all(&loads, &team);
    check_reused(&clients, mark);
    check_features();
}

/// Waits until the data of the status `route` satisfies `is_expected` on all nodes.
fn await_status(clients: &[Client], route: &str, is_expected: impl Fn(&Value) -> bool) {
    for client in clients {
        until(&format!("the status `{route}` of {}", client.url()), BOUND, || {
            let data = client.get(&format!("/api/v1/status/{route}"))?.json()["data"].take();
            is_expected(&data).then_some(()).ok_or(data.to_string())
        });
    }
}

/// Returns the values of Graphite's sum of `hosts.*.load` in the hour after `start`, without nulls.
fn graphite_sum(client: &Client, start: i64) -> Vec<f64> {
    let [from, end] = [start, start + 60 * MINUTE].map(|ms| (ms / 1_000).to_string());
    let fields = [("target", "sumSeries(hosts.*.load)"), ("from", &from), ("until", &end)];
    until("a Graphite query", PATIENCE, || {
        let answer = client.form("/graphite/render", &fields)?;
        let points = answer.json()[0]["datapoints"].take();
        Ok(points.as_array().ok_or(answer.body)?.iter().filter_map(|point| point[0].as_f64()).collect())
    })
}

#[test]
#[ignore = "needs the previous release"]
fn features_of_this_release_work_on_the_data_of_the_previous_one_after_an_upgrade_under_load() {
    let dir = folder();
    let mut cluster = start_release(dir.path(), &previous_release(), &repaired_every("1s"));
    let clients = cluster.clients();

    // The previous release writes the blocks that later go cold.
    let old = now_ms() / DAY * DAY - 10 * DAY;
    let sample = |host, n| format!("{{\"hosts.h{host}.load\"}} {n} {}\n", old + MINUTE * n);
    let text: String = (1..=60).flat_map(|n| (0..10).map(move |host| sample(host, n))).collect();
    send(&clients[0], "POST", "/api/v1/import/prometheus?consistency=all", &text);
    for (number, client) in clients.iter().enumerate() {
        client.drain();
        restart(&mut cluster, number, &[], |node| node);
    }
    let sums = Vec::from_iter((1..=60).map(|n| f64::from(10 * n)));
    let cold = json!({"location": dir.path().join("cold"), "after": "2d"}).to_string();

    let start = yesterday();
    let loads = [Load::new("a", 50, start, 1_000).every(Duration::from_millis(100))];
    under_load(&loads, &clients, Random::announced("upgrade").number(), || {
        restart(&mut cluster, 0, &loads, |node| node.run(None));
        assert_eq!(graphite_sum(&clients[0], old), sums);
        let early = clients[0].send("POST", COLD, &[], cold.as_bytes()).unwrap();
        assert!(early.status >= 400 && early.body.contains("upgrade"), "{early:?}");

        for number in 1..3 {
            restart(&mut cluster, number, &loads, |node| node.run(None));
        }
        await_status(&clients, "cluster", |status| status["headroom"]["summary"].is_string());
        await_status(&clients, "problems", |status| status["problems"].is_array());

        send(&clients[0], "POST", COLD, &cold);
        await_status(&clients, "events", |status| status["acts"].to_string().contains("cold tier"));
        await_status(&clients, "node", |status| status["storage"]["coldBytes"].as_u64() > Some(0));

        roll(&mut cluster, &loads, |node| node);
        clients.iter().for_each(|client| assert_eq!(graphite_sum(client, old), sums));

        send(&clients[0], "POST", NAMESPACES, r#"{"default":{"graphite_steps":"hosts.**:10m"}}"#);
        await_settings(&clients, "default", |own| own["graphite_steps"].is_string());
        clients.iter().for_each(|client| assert_eq!(graphite_sum(client, old).len(), 6));
    });

    cluster.await_healed(old, loads[0].end(), BOUND);
    check_all(&loads, &clients);
}

#[test]
#[ignore = "needs the previous release"]
fn mixed_releases_answer_queries_beside_writes() {
    query_beside_writes(previous_release(), 3);
}

#[test]
#[ignore = "needs an older release"]
fn an_older_release_answers_queries_but_gets_no_fragments_that_need_deduplication() {
    query_beside_writes(older_release(), 2);
}

#[test]
#[ignore = "needs release 0.2"]
fn release_0_2_answers_queries_beside_writes() {
    query_beside_writes(release_0_2(), 3);
}

#[test]
#[ignore = "needs release 0.3"]
fn release_0_3_answers_queries_beside_writes() {
    query_beside_writes(release_0_3(), 3);
}

/// Adds a node that runs `program` to three new nodes. `owners` peers must evaluate the fragments of a deduplicated query.
fn query_beside_writes(program: PathBuf, owners: usize) {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    let join = [cluster.nodes[0].address.clone()];
    let mut old = Member::new(&dir.path().join("old"), &Settings::default(), &join, Some(&cluster.token));
    old.run(Some(program)).start();
    cluster.nodes.push(old);
    cluster.await_safe();
    // The older node must take part in every request.
    let urls = cluster.nodes.iter().map(|node| format!("{}?consistency=all", node.client.base()));
    let flags = "--series 4000 --rate 8000 --batch 200 --duration 10s --churn 4s --query-every 10ms";
    let (report, _) = crate::bench::bench(0, &urls.collect::<Vec<_>>().join(","), flags);
    assert_eq!((&report["compared"]["correct"], &report["retries"]), (&80_000.into(), &0.into()));
    super::fragments::check_deduplication(&cluster, owners);
}
