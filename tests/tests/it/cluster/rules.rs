//! Rules while the node that evaluates them is lost.

use super::partition::{cut, heal, member, network};
use super::*;
use serde_json::{Value, json};
use tests::alertmanager::Alertmanager;
use tests::namespaces::inside;
use tests::process::BOUND;
use tests::random::now;
use tests::until::until;

const GROUP: &str = "name: g
interval: 1s
rules:
- {record: turn, expr: 'last_over_time(m[1h]) * time()'}
- {alert: Firing, expr: turn > 0, for: 2s, annotations: {text: 'at {{ $labels.site }}'}}
- {alert: Pending, expr: turn > 0, for: 1h}
- {alert: Passing, expr: 'last_over_time(flag[1h]) > 0'}";

/// Waits until a node other than `without` has evaluated a turn after this call. Returns that node and the alerts.
fn await_turn(cluster: &Cluster, without: Option<usize>) -> (usize, Value) {
    let (asked, after) = (without.map_or(0, |node| (node + 1) % 3), now().as_secs_f64());
    let client = &cluster.nodes[asked].client;
    until("a new turn", BOUND, || {
        let recorded = client.instant(&format!("turn > {after} + 1"), now().as_secs_f64())?;
        let group = client.get("/api/v1/rules")?.json()["data"]["groups"][0].take();
        let owner = cluster.nodes.iter().position(|node| {
            group["node"].as_str().is_some_and(|own| !own.is_empty() && node.client.url().ends_with(own))
        });
        let rules = group["rules"].as_array().ok_or("no rules")?;
        let describe =
            |alert: &Value| json!([alert["labels"], alert["state"], alert["activeAt"], alert["annotations"]]);
        let is_well =
            !recorded.is_empty() && owner != without && rules.iter().all(|rule| rule["health"] == "ok");
        let alerts = rules[1..3].iter().map(|rule| describe(&rule["alerts"][0])).collect();
        owner.filter(|_| is_well).map(|owner| (owner, alerts)).ok_or(group.to_string())
    })
}

fn await_no_hole(node: &Member) {
    until("every turn to be recorded at its own time", BOUND, || {
        let points =
            node.client.instant("turn[1h]", now().as_secs_f64())?.into_values().next().ok_or("no series")?;
        let is_wrong = |pair: &&[(f64, f64)]| {
            (pair[1].0 - pair[0].0 - 1.0).abs() > 1e-4 || (pair[1].0 - pair[1].1).abs() > 1e-4
        };
        points.windows(2).find(is_wrong).map_or(Ok(()), |pair| Err(format!("{pair:?}")))
    });
}

#[test]
#[ignore = "needs root and prometheus-alertmanager"]
fn alerts_and_recorded_series_survive_an_owner_that_is_killed_frozen_or_cut_off_and_a_full_restart() {
    if !inside() {
        return;
    }
    network(3);
    let (dir, token) = (folder(), "a-token-for-this-test".to_owned());
    let alertmanager = Alertmanager::start(&dir.path().join("alertmanager"), "0.0.0.0");
    let start = |number| {
        let mut node = member(dir.path(), number, &token);
        node.set("SARSEN_ALERTMANAGER_URLS", &format!("http://10.78.{number}.1:{}", alertmanager.port))
            .start();
        node
    };
    let mut cluster = Cluster { nodes: (0..3).map(start).collect(), token };
    cluster.await_safe();
    import(&cluster.nodes[0], "m{site=\"north\"} 1\nflag 1\n");
    let answer = cluster.nodes[1].client.send("POST", "/config/v1/rules/f", &[], GROUP.as_bytes());
    assert_eq!(answer.expect("an answer").status, 202);
    let notified = || {
        let mut all: Vec<_> = alertmanager
            .notified()
            .iter()
            .map(|alert| format!("{} {}", alert["labels"]["alertname"], alert["status"]).replace('"', ""))
            .collect();
        all.sort_by_key(|line| line.starts_with("Passing"));
        all.join(", ")
    };
    let await_notified = |expected: &str| {
        until(expected, BOUND, || if notified() == expected { Ok(()) } else { Err(notified()) })
    };
    await_notified("Firing firing, Passing firing");
    let (_, alerts) = await_turn(&cluster, None);
    assert_eq!((&alerts[0][1], &alerts[1][1]), (&json!("firing"), &json!("pending")));

    for fault in ["kill", "freeze", "cut"] {
        let (owner, _) = await_turn(&cluster, None);
        println!("{fault} node {owner}");
        match fault {
            "kill" => cluster.nodes[owner].kill(),
            "freeze" => cluster.nodes[owner].signal(libc::SIGSTOP),
            _ => cut(owner),
        }
        assert_eq!(await_turn(&cluster, Some(owner)).1, alerts, "during the {fault}");
        match fault {
            "kill" => cluster.nodes[owner].start(),
            "freeze" => cluster.nodes[owner].signal(libc::SIGCONT),
            _ => {
                // The others resolve an alert that the former owner still renews.
                import(&cluster.nodes[(owner + 1) % 3], "flag 0\n");
                await_notified("Firing firing, Passing firing, Passing resolved");
                let sent = || {
                    let metrics = cluster.nodes[owner].client.get("/metrics").expect("an answer").body;
                    metrics
                        .lines()
                        .find(|line| line.starts_with("sarsen_notifications_sent_total"))
                        .map(str::to_owned)
                };
                let before = sent();
                until(
                    "a renewal",
                    BOUND,
                    || if sent() == before { Err(format!("{before:?}")) } else { Ok(()) },
                );
                heal(owner);
            }
        }
        cluster.await_safe();
        assert_eq!(await_turn(&cluster, None).1, alerts, "after the {fault}");
    }
    cluster.nodes.iter_mut().for_each(Member::kill);
    cluster.nodes.iter_mut().for_each(Member::spawn);
    cluster.nodes.iter_mut().for_each(Member::await_ready);
    assert_eq!(await_turn(&cluster, None).1, alerts, "after the restart");

    await_no_hole(&cluster.nodes[2]);
    assert_eq!(notified(), "Firing firing, Passing firing, Passing resolved");
}

#[test]
fn rules_go_on_move_and_restart_without_the_control_plane() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    // Standby nodes vote, but hold no data.
    let standby = Settings { environment: vec![("SARSEN_STANDBY", "yes".into())] };
    for zone in ["d", "e"] {
        cluster.add(dir.path(), zone, &standby).await_ready();
    }
    cluster.await_voters(5);
    import(&cluster.nodes[0], "m{site=\"north\"} 1\n");
    let answer = cluster.nodes[0].client.send("POST", "/config/v1/rules/f", &[], GROUP.as_bytes());
    assert_eq!(answer.expect("an answer").status, 202);
    cluster.nodes.drain(3..).for_each(|mut node| node.kill());
    let (owner, alerts) = until("the alert to fire", BOUND, || {
        let (owner, alerts) = await_turn(&cluster, None);
        if alerts[0][1] == "firing" { Ok((owner, alerts)) } else { Err(alerts.to_string()) }
    });

    // Two of five voters are left, and two of three copies.
    cluster.nodes[owner].kill();
    let (heir, found) = await_turn(&cluster, Some(owner));
    assert_eq!(found, alerts);
    until("the leader to be gone", BOUND, || {
        let status = cluster.nodes[heir].status()?;
        if status["leader"].is_null() { Ok(()) } else { Err(status.to_string()) }
    });
    cluster.nodes[heir].kill();
    cluster.nodes[heir].spawn();
    assert_eq!(await_turn(&cluster, Some(owner)).1, alerts, "after the restart");
    await_no_hole(&cluster.nodes[heir]);
}

#[test]
#[ignore = "needs prometheus-alertmanager"]
fn alerts_notify_once_through_a_rolling_restart_and_lost_nodes_while_one_node_reaches_the_alertmanager() {
    const GROUPS: usize = 12;
    let dir = folder();
    let alertmanager = Alertmanager::start(&dir.path().join("alertmanager"), "127.0.0.1");
    let groups = Vec::from_iter((0..GROUPS).map(|number| json!({"name": format!("g{number}"), "interval": "1s", "rules": [{"alert": format!("A{number}"), "expr": "1", "for": "2s"}]})));
    let file =
        |name: &str| tests::certificates::save(dir.path().join(name), &json!({"groups": groups}).to_string());
    let mut cluster = Cluster::start(dir.path(), 3);
    let mut restart = |node: usize, key, value: &str| {
        cluster.nodes[node].kill();
        cluster.nodes[node].set(key, value).start();
        cluster.await_safe();
    };
    // The second node has a wrong address, and the third has none.
    restart(0, "SARSEN_ALERTMANAGER_URLS", &format!("http://127.0.0.1:{}", alertmanager.port));
    restart(1, "SARSEN_ALERTMANAGER_URLS", &format!("http://127.0.0.1:{}", tests::process::free_port()));
    restart(2, "SARSEN_RULE_FILES", &file("first.yml"));
    until("all pages", BOUND, || match alertmanager.notified().len() {
        GROUPS => Ok(()),
        count => Err(count.to_string()),
    });
    // The file moves, and one node lacks it.
    restart(0, "SARSEN_RULE_FILES", &file("second.yml"));
    restart(2, "SARSEN_RULE_FILES", &file("second.yml"));
    restart(1, "SARSEN_RULE_FILES", &format!("{}/unmounted/*.yml", dir.path().display()));
    let client = tests::client::Client::new(alertmanager.port);
    for lost in [2, 1] {
        cluster.nodes[lost].kill();
        let ends = || {
            let alerts = client.get("/api/v2/alerts").expect("an answer").json();
            Vec::from_iter(alerts.as_array().expect("a list").iter().map(|alert| alert["endsAt"].to_string()))
        };
        let before = ends();
        until("every alert to be sent again", BOUND, || {
            match ends().iter().filter(|end| !before.contains(end)).count() {
                GROUPS => Ok(()),
                count => Err(count.to_string()),
            }
        });
    }
    assert_eq!(alertmanager.notified().len(), GROUPS);
}
