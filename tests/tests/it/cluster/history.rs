//! Follows a cluster through joins, a kill, a return and a drain, in its logs and on the command line.

use super::operations::{json, listed, refused, sarsen, says};
use super::*;
use serde_json::Value;
use tests::until::until;

/// Number of lines on a screen.
const SCREEN_LINES: usize = 30;

/// Returns a running node's log, without the banner.
fn log(node: &Member) -> Vec<String> {
    let output = node.process.as_ref().expect("the node runs").output();
    output.lines().filter(|line| line.starts_with("ts=")).map(str::to_owned).collect()
}

/// Waits until the node's log has lines that contain each of `story`, in that order.
fn await_story(node: &Member, story: &[String]) {
    until(&format!("the log to tell {story:#?}"), PATIENCE * 4, || {
        let log = log(node);
        let mut lines = log.iter();
        let is_told = story.iter().all(|words| lines.any(|line| line.contains(words)));
        if is_told { Ok(()) } else { Err(log.join("\n")) }
    });
}

fn assert_no_warning(cluster: &Cluster) {
    for log in cluster.running().map(log) {
        // Warnings at startup are about the test machine, such as its file system.
        let mut lines = log.iter().skip_while(|line| !line.contains("msg=ready"));
        assert!(lines.all(|line| line.contains("level=info")), "{}", log.join("\n"));
    }
}

fn assert_check(node: &Member, code: i32, verdict: &str) {
    let output = sarsen(node, &["status", "--check"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.starts_with(verdict) && text.lines().count() == 1, "{text}");
    assert_eq!(output.status.code(), Some(code), "{text}");
}

/// Returns the row of `sarsen cluster nodes` for the node at `address`.
fn row(at: &Member, address: &str) -> String {
    let nodes = says(at, &["cluster", "nodes"]);
    nodes.lines().find(|row| row.contains(address)).expect("a row for each node").to_owned()
}

#[test]
fn the_log_of_a_join_a_kill_a_return_and_a_drain_fits_on_one_screen() {
    let (dir, settings) = (folder(), Settings::default());
    let mut cluster = Cluster { nodes: Vec::new(), token: String::new() };
    let join = |cluster: &mut Cluster| {
        let node = cluster.add(dir.path(), "none", &settings);
        node.await_ready();
        node.address.clone()
    };
    let first = join(&mut cluster);
    import(&cluster.nodes[0], &(0..500).map(|i| format!("m{{i=\"{i}\"}} 1\n")).collect::<String>());
    await_story(&cluster.nodes[0], &["level=info msg=\"ONE NODE: ".to_owned()]);
    assert_check(&cluster.nodes[0], 4, "ONE NODE: ");

    // The second node witnesses the rest.
    join(&mut cluster);
    let mut story = vec!["started in a cluster of 2 nodes".to_owned(), format!("({first}) is the leader")];
    let mut expect = |cluster: &Cluster, lines: &[&str]| {
        story.extend(lines.iter().map(ToString::to_string));
        await_story(&cluster.nodes[1], &story);
    };
    expect(&cluster, &[]);
    let third = join(&mut cluster);
    expect(&cluster, &[&format!("({third}) joined"), "level=info msg=\"SAFE: "]);
    cluster.await_safe();
    assert_check(&cluster.nodes[1], 0, "SAFE: ");
    assert_no_warning(&cluster);

    let killed_ms = now_ms();
    cluster.nodes[0].kill();
    expect(&cluster, &[&format!("({first}) is down\"")]);
    let witness = &cluster.nodes[1];
    // The verdict precedes that line, unless the witness is so new that the node may still be connecting to it.
    await_story(witness, &["SAFE: ".to_owned(), "level=warn msg=\"DEGRADED: ".to_owned()]);
    await_story(witness, &["SAFE: ".to_owned(), "is the leader".to_owned()]);
    assert_check(witness, 5, "DEGRADED: ");
    assert!(row(witness, &first).contains(" down since 2"), "{}", row(witness, &first));
    let since_ms = listed(witness, &first).expect("a member")["down_since_ms"].as_i64().expect("a time");
    assert!((killed_ms - 5_000..now_ms() - 5_000).contains(&since_ms), "{since_ms}, killed at {killed_ms}");
    let strict = ["query", "instant", "count(m)", "--consistency", "all"];
    assert!(refused(witness, &strict).contains("HTTP 503"));
    let partial = sarsen(witness, &[&strict[..], &["--partial"]].concat());
    assert!(partial.status.success() && partial.stderr.starts_with(b"warning: "), "{partial:?}");

    cluster.nodes[0].start();
    expect(&cluster, &[&format!("({first}) is back after "), "level=info msg=\"SAFE: "]);

    // Three copies need three nodes, so a drain needs a fourth.
    let fourth = join(&mut cluster);
    expect(&cluster, &[&format!("({fourth}) joined"), "shard moves finished; this node holds 48 of 64"]);
    says(&cluster.nodes[1], &["cluster", "drain", &third]);
    expect(&cluster, &["was started by ada", ") finished after "]);
    let witness = &cluster.nodes[1];
    assert!(row(witness, &third).contains(" empty "), "{}", row(witness, &third));

    for log in cluster.nodes.iter().map(log) {
        let text = log.join("\n");
        println!("{text}\n");
        assert!(log.len() <= SCREEN_LINES && !text.contains("shard=") && !text.contains(" { "), "{text}");
    }
    // The timeline has the same events as the log.
    let (events, table) = (json(witness, &["events"]), says(witness, &["events"]));
    let events: &[Value] = events.as_array().expect("a list");
    let logged: Vec<String> = log(witness).into_iter().filter(|line| line.contains(" event=")).collect();
    assert_eq!(events.len(), logged.len(), "{table}");
    for (event, line) in events.iter().zip(logged) {
        let [level, text, kind] = ["level", "text", "kind"].map(|key| event[key].as_str().expect("a string"));
        assert!(line.ends_with(&format!("level={level} msg=\"{text}\" event={kind}")), "{line}: {event}");
        assert!(table.contains(text), "{table}");
    }
}
