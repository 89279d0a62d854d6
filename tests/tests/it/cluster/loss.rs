//! Tests of `sarsen cluster accept-loss`.

use super::*;
use serde_json::{Value, json};
use std::process::{Command, Stdio};
use tests::process::{BOUND, binary};
use tests::until::until;

/// The exit code of a node that was permanently removed.
const REMOVED: i32 = 14;

/// Runs `sarsen` at a node without a terminal. Returns its output, as an error if it fails.
pub fn sarsen(node: &Member, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(binary());
    command.args(arguments).args(["--url", node.client.base()]).stdin(Stdio::null());
    let output = command.output().expect("sarsen runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn accept_loss(node: &Member, arguments: &[&str]) -> Result<String, String> {
    sarsen(node, &[&["cluster", "accept-loss"], arguments].concat())
}

/// Waits until the nodes that do not answer are down, and returns the plan for their loss.
fn await_plan(node: &Member) -> Value {
    let text = until("a plan", BOUND, || accept_loss(node, &["--dry-run", "--output", "json"]));
    serde_json::from_str(&text).expect("JSON")
}

/// Writes 1,000 series.
pub fn write(node: &Member, name: &str) {
    let at = now_ms();
    import(node, &(0..1000).map(|i| format!("{name}{{i=\"{i}\"}} 1 {at}\n")).collect::<String>());
}

fn count(node: &Member, name: &str) -> u64 {
    let query = format!("count(last_over_time({name}[1d])) or vector(0)");
    let data = until("a query", BOUND, || node.client.data("/api/v1/query", &[("query", &query)]));
    data["result"][0]["value"][1].as_str().and_then(|count| count.parse().ok()).expect("a count")
}

fn epoch(node: &Member) -> Value {
    node.status().expect("a status")["epoch"].clone()
}

#[test]
fn the_last_of_three_nodes_continues_alone_and_fills_new_nodes() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    let (began, [b, c]) = (now_ms(), [1, 2].map(|number| cluster.nodes[number].address.clone()));
    // A comparison does not count if old samples are written during it.
    until("the first round of repair", BOUND, || {
        let repair = &cluster.nodes[0].status()?["repair"];
        if repair["running"] == 0 && repair["waiting"] == 0 { Ok(()) } else { Err(repair.to_string()) }
    });
    let load = Load::new("a", 200, yesterday(), 1_000);
    under_load(std::slice::from_ref(&load), &cluster.clients(), 1, || {
        progress(std::slice::from_ref(&load), 10)
    });
    cluster.await_equal_digests(yesterday(), load.end(), BOUND);
    let refusal = accept_loss(&cluster.nodes[0], &[&b, &c, "--yes"]).unwrap_err();
    assert!(refusal.contains("may still run"), "{refusal}");

    cluster.nodes[1..].iter_mut().for_each(Member::lose);
    let (node, lost) = (&cluster.nodes[0], now_ms());
    let plan = await_plan(node);
    let shards = plan["shards"].as_array().expect("shards");
    assert_eq!((shards.len(), &plan["restarts_control_plane"]), (64, &json!(true)), "{plan}");
    // Repair compares samples once they are a minute old.
    let is_recent = |from: i64| (began - 180_000..lost).contains(&from);
    assert!(shards.iter().all(|shard| shard["from_ms"].as_i64().is_some_and(is_recent)), "{plan}");
    let summary = node.await_safety("unavailable")["summary"].to_string();
    assert!(summary.contains("`sarsen cluster accept-loss`"), "{summary}");

    let before = epoch(node);
    for (arguments, words) in [
        (&[][..], "samples from 20"),
        (&[&*b, &*c], "nothing was changed"),
        (&["--yes"], "<NODE>"),
        (&[&*b, "--yes"], "name it too"),
        (&[&*b, &*c, &*node.address, "--yes"], "may still run"),
        (&[&*b, "nowhere", "--yes"], "there is no node"),
    ] {
        let refusal = accept_loss(node, arguments).unwrap_err();
        assert!(refusal.contains(words), "{arguments:?}: {refusal}");
    }
    assert_eq!(epoch(node), before);

    accept_loss(node, &[&b, &c, "--yes"]).unwrap();
    check_all(std::slice::from_ref(&load), std::slice::from_ref(&node.client));
    write(node, "after");
    let after = epoch(node);
    assert!(accept_loss(node, &[&b, &c, "--yes"]).unwrap().contains("nothing to do"));
    assert_eq!(epoch(node), after);

    cluster.nodes[0].kill();
    // The new nodes have the addresses of the lost ones.
    cluster.nodes.iter_mut().for_each(Member::start);
    cluster.await_healed(yesterday(), now_ms(), BOUND);
    let refusal = accept_loss(&cluster.nodes[0], &[&b, &c, "--yes"]).unwrap_err();
    assert!(refusal.contains("may still run"), "{refusal}");
    cluster.nodes[0].lose();
    check_all(std::slice::from_ref(&load), &cluster.clients()[1..]);
    assert_eq!(count(&cluster.nodes[1], "after"), 1000);
}

#[test]
fn nodes_that_return_are_refused_and_keep_their_samples() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    write(&cluster.nodes[0], "shared");
    cluster.await_equal_digests(0, now_ms(), BOUND);
    cluster.nodes[0].kill();
    write(&cluster.nodes[1], "missed");
    cluster.nodes[1..].iter_mut().for_each(Member::kill);
    cluster.nodes[0].start();

    let plan = await_plan(&cluster.nodes[0]);
    assert_eq!(
        (&plan["shards"][0]["may_lack_samples"], &plan["shards"][0]["from_ms"]),
        (&json!(true), &json!(null))
    );
    let [b, c] = [1, 2].map(|number| cluster.nodes[number].address.clone());
    accept_loss(&cluster.nodes[0], &[&b, &c, "--yes"]).unwrap();
    assert_eq!(["shared", "missed"].map(|name| count(&cluster.nodes[0], name)), [1000, 0]);

    // Together they would be a majority of the old cluster.
    thread::scope(|scope| {
        for node in &mut cluster.nodes[1..] {
            scope.spawn(|| assert!(node.refused(REMOVED).contains("keep this one")));
        }
    });
    write(&cluster.nodes[0], "after");

    let mut fork = Member::new(&cluster.nodes[1].dir, &Settings::default(), &[], None)
        .with_arguments(&["--fork", "old"]);
    fork.start();
    let plan = await_plan(&fork);
    let [first, second] = [0, 1].map(|number| plan["nodes"][number]["id"].as_str().expect("an id"));
    accept_loss(&fork, &[first, second, "--yes"]).unwrap();
    assert_eq!(["shared", "missed", "after"].map(|name| count(&fork, name)), [1000, 1000, 0]);
}

#[test]
fn the_last_backup_restores_what_the_remaining_copy_lacks() {
    let dir = folder();
    let settings = Settings { environment: vec![("SARSEN_HTTP_DELETE_SERIES", "yes".into())] };
    let mut cluster = Cluster::start_with(dir.path(), 5, &settings);
    ["saved", "deleted"].iter().for_each(|name| write(&cluster.nodes[4], name));
    let backups = dir.path().join("backups");
    sarsen(&cluster.nodes[4], &["backup", "create", backups.to_str().expect("a path of text")]).unwrap();
    sarsen(&cluster.nodes[4], &["delete", "deleted", "--yes"]).unwrap();
    cluster.nodes[..4].iter_mut().for_each(Member::lose);

    let node = &cluster.nodes[4];
    let plan = await_plan(node);
    assert!(plan["shards"].as_array().expect("shards").iter().any(|shard| shard["remaining"] == json!([])));
    let mut arguments: Vec<&str> = cluster.nodes[..4].iter().map(|node| &*node.address).collect();
    arguments.push("--yes");
    let printed = accept_loss(node, &arguments).unwrap();
    assert!(printed.contains("all samples") && printed.contains("`sarsen backup watch 2`"), "{printed}");
    sarsen(node, &["backup", "watch", "2"]).unwrap();
    assert_eq!(["saved", "deleted"].map(|name| count(node, name)), [1000, 0]);
}

#[test]
fn the_restore_starts_even_if_the_output_is_closed() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    write(&cluster.nodes[0], "saved");
    let backups = dir.path().join("backups");
    sarsen(&cluster.nodes[0], &["backup", "create", backups.to_str().expect("a path of text")]).unwrap();
    cluster.nodes[1..].iter_mut().for_each(Member::lose);
    let node = &cluster.nodes[0];
    assert!(await_plan(node)["restore"].is_object());

    let (reader, closed) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut command = Command::new(binary());
    command.args(["cluster", "accept-loss", "--yes", "--url", node.client.base()]).stdout(closed);
    command.args(cluster.nodes[1..].iter().map(|node| &node.address));
    assert!(command.status().expect("sarsen runs").success());
    assert!(sarsen(node, &["backup", "watch", "2"]).unwrap().contains("restored"));
}

/// Loses the first `lost` of five nodes, and returns the plan and the number of series that remain.
fn lose_some_of_five(lost: usize) -> (Value, u64) {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 5);
    cluster.await_voters(5);
    write(&cluster.nodes[0], "before");
    cluster.await_healed(0, now_ms(), BOUND);
    cluster.nodes[..lost].iter_mut().for_each(Member::lose);
    let addresses: Vec<&str> = cluster.nodes[..lost].iter().map(|node| &*node.address).collect();
    let plan = await_plan(&cluster.nodes[3]);
    // Both nodes get the command at once. One of them may be told to try again.
    let arguments = [&addresses[..], &["--yes"]].concat();
    thread::scope(|scope| {
        for node in &cluster.nodes[3..] {
            scope.spawn(|| until("the loss to be accepted", BOUND, || accept_loss(node, &arguments)));
        }
    });
    write(&cluster.nodes[4], "after");

    cluster.add(dir.path(), "", &Settings::default()).await_ready();
    cluster.await_healed(0, now_ms(), BOUND);
    assert_eq!(count(&cluster.nodes[5], "after"), 1000);
    (plan, count(&cluster.nodes[5], "before"))
}

#[test]
fn with_two_of_five_nodes_lost_the_leader_accepts_the_loss() {
    let (plan, series) = lose_some_of_five(2);
    let shards = plan["shards"].as_array().map_or(0, Vec::len);
    assert!((1..64).contains(&shards) && plan["restarts_control_plane"] == false, "{plan}");
    assert_eq!(series, 1000);
}

#[test]
fn with_three_of_five_nodes_lost_only_the_shards_without_a_copy_are_empty() {
    let (plan, series) = lose_some_of_five(3);
    let shards = plan["shards"].as_array().expect("shards");
    let empty = shards.iter().filter(|shard| shard["remaining"] == json!([])).count() as u64;
    assert_eq!(plan["restarts_control_plane"], true);
    // A shard has 16 series on average.
    assert!((1000u64.saturating_sub(40 * empty)..=1000 - empty).contains(&series), "{series} series: {plan}");
}
