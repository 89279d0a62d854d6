//! Tests of wide aggregations, whose fragments run on the owners of the shards.

use super::upgrade::early_release;
use super::*;
use serde_json::Value;
use std::fmt::Write;

const SERIES: usize = 1500;

/// The long windows make these selectors wide, although they have few samples.
const QUERIES: [&str; 4] = [
    "sum by (g) (rate(m_total[1d]))",
    "stddev(last_over_time(m_total[1d]) / 3)",
    "topk by (g) (2, increase(m_total[1d]))",
    "max_over_time(avg(sum_over_time(m_total[1d]))[2m:1m])",
];

/// Writes the series, and returns the time of their last samples in seconds.
fn fill(node: &Member) -> String {
    fill_from(node, yesterday())
}

fn fill_from(node: &Member, start: i64) -> String {
    let mut text = String::new();
    for (i, step) in (0..SERIES).flat_map(|i| (0..3).map(move |step| (i, step))) {
        let (value, time) = ((i * step) as f64 / 7.0, start + 15_000 * step as i64);
        writeln!(text, "m_total{{g=\"{}\",i=\"{i}\"}} {value} {time}", i % 3).expect("a string grows");
    }
    import(node, &text);
    (start / 1000 + 30).to_string()
}

/// Returns the result of a query, and the nodes on which its fragments ran.
fn ask(node: &Member, query: &str, time: &str, more: &[(&str, &str)]) -> (Value, Vec<String>) {
    fn owners(part: &Value) -> Vec<String> {
        let owner = part["expr"].as_str().and_then(|text| text.split_once(" shards on "));
        let below = part["parts"].as_array().into_iter().flatten().flat_map(owners);
        owner.map(|(_, owner)| owner.to_owned()).into_iter().chain(below).collect()
    }
    let fields = [&[("query", query), ("time", time), ("explain", "1")][..], more].concat();
    let mut data = node.client.data("/api/v1/query", &fields).expect(query);
    (data["result"].take(), owners(&data["explain"]))
}

/// Waits until a query at `node` has its fragments run on `peers` and on the node itself, and returns the results.
fn await_owners(node: &Member, peers: &[Member], time: &str) -> [Value; 4] {
    let expected = |owner: &String| owner == "this node" || peers.iter().any(|peer| peer.address == *owner);
    QUERIES.map(|query| {
        tests::until::until("fragments on all peers", PATIENCE, || {
            let (result, owners) = ask(node, query, time, &[]);
            let remote = owners.iter().filter(|owner| *owner != "this node").count();
            let others = peers.iter().filter(|peer| peer.address != node.address).count();
            let is_right = owners.len() == 4 && owners.iter().all(expected) && remote == others;
            if is_right { Ok(result) } else { Err(format!("{query}: {owners:?}")) }
        })
    })
}

#[test]
fn a_wide_aggregation_gives_the_same_bytes_at_every_node_and_without_an_owner() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 4);
    let time = fill(&cluster.nodes[0]);
    let expected = await_owners(&cluster.nodes[0], &cluster.nodes, &time);
    for node in &cluster.nodes {
        assert_eq!(await_owners(node, &cluster.nodes, &time), expected);
        let count =
            |more| ask(node, "count(last_over_time(m_total[1d]))", &time, more).0[0]["value"][1].take();
        assert_eq!([count(&[]), count(&[("extra_label", "g=1")])], ["1500", "500"]);
        assert_eq!(ask(node, "count(m_total{i=\"1\"})", &time, &[]).1, [""; 0], "a small query stays");
    }
    cluster.nodes[3].signal(libc::SIGSTOP);
    assert_eq!(await_owners(&cluster.nodes[0], &cluster.nodes[..3], &time), expected);
    cluster.nodes[3].kill();
    assert_eq!(await_owners(&cluster.nodes[1], &cluster.nodes[..3], &time), expected);
}

/// A range query over recent samples that is wide enough for fragments, and large enough for the result cache.
struct Panel<'a> {
    node: &'a Member,
    end_s: i64,
}

impl Panel<'_> {
    fn fill(node: &Member) -> Panel<'_> {
        let (end_s, mut text) = (now_ms() / 60_000 * 60, String::new());
        for (i, minute) in (0..SERIES).flat_map(|i| (1..=100).rev().map(move |minute| (i, minute))) {
            let time = 1000 * (end_s - 60 * minute);
            writeln!(text, "recent{{g=\"{}\",i=\"{i}\"}} {minute} {time}", i % 3).expect("a string grows");
        }
        import(node, &text);
        Panel { node, end_s }
    }

    fn ask(&self, more: &[(&str, &str)]) -> Value {
        let (start, end) = ((self.end_s - 6000).to_string(), self.end_s.to_string());
        let query = "sum by (g) (sum_over_time(recent[1m]))";
        let fields = [("query", query), ("start", &start), ("end", &end), ("step", "60")];
        self.node.client.data("/api/v1/query_range", &[&fields, more].concat()).expect(query)
    }

    /// Returns the result, which must be the same without the cache.
    fn refresh(&self) -> Value {
        let result = self.ask(&[])["result"].take();
        assert_eq!(result, self.ask(&[("nocache", "1")])["result"]);
        result
    }

    /// Refreshes until steps are reused, and returns that result.
    fn await_hit(&self) -> Value {
        let hits = || {
            let metrics = self.node.client.get("/metrics").expect("metrics").body;
            metrics.lines().find(|line| line.starts_with("sarsen_query_cache_hits_total ")).map(str::to_owned)
        };
        tests::until::until("a cache hit", PATIENCE, || {
            let (before, result) = (hits(), self.refresh());
            if hits() == before { Err(format!("{before:?}")) } else { Ok(result) }
        })
    }
}

#[test]
fn cached_steps_of_fragments_follow_late_and_deleted_samples() {
    let dir = folder();
    let settings = Settings { environment: vec![("SARSEN_HTTP_DELETE_SERIES", "yes".into())] };
    let cluster = Cluster::start_with(dir.path(), 4, &settings);
    let (panel, other) = (Panel::fill(&cluster.nodes[0]), &cluster.nodes[1]);
    tests::until::until("fragments on peers", PATIENCE, || {
        let explained = panel.ask(&[("explain", "1")])["explain"].to_string();
        if explained.contains(&other.address) { Ok(()) } else { Err(explained) }
    });
    let first = panel.await_hit();

    import(other, &format!("recent{{g=\"1\",i=\"late\"}} 0.5 {}\n", 1000 * (panel.end_s - 600)));
    assert!(panel.refresh().to_string().contains("5000.5"));
    assert!(panel.await_hit().to_string().contains("5000.5"));

    let delete = "/api/v1/admin/tsdb/delete_series?match[]=recent{i=%22late%22}";
    assert_eq!(other.client.send("POST", delete, &[], b"").expect("an answer").status, 204);
    assert_eq!(panel.refresh(), first);
}

#[test]
fn fragments_read_the_summaries_that_have_replaced_samples() {
    const DAY: i64 = 86_400_000;
    // A restarted node doubts its clock if its newest sample is over a week old, and then expires nothing.
    let (dir, end) = (folder(), yesterday() / DAY * DAY - 4 * DAY);
    let settings = Settings { environment: vec![("SARSEN_RETENTION_GRACE", "1s".to_owned())] };
    let mut cluster = Cluster::start_with(dir.path(), 4, &settings);
    fill_from(&cluster.nodes[0], end - DAY / 2 + 1);
    let time = (end / 1000).to_string();
    let expected = await_owners(&cluster.nodes[0], &cluster.nodes, &time);
    cluster.await_healed(end - DAY, end, PATIENCE);
    for node in &mut cluster.nodes {
        node.client.drain();
        node.terminate();
        node.start();
    }
    cluster.await_safe();
    let (admin, path) = (&cluster.nodes[0].client, "/api/v1/admin/namespaces");
    admin.data(path, &[("default.retention", "2d"), ("default.downsample", "1h:1y")]).unwrap();
    for node in &cluster.nodes {
        // It takes several timers, and two passes of a low-priority thread.
        tests::until::until("the horizon", tests::process::BOUND, || {
            let listed = node.client.get(path)?;
            listed.body.contains("downsampled_until").then_some(()).ok_or(listed.body)
        });
        node.client.data("/api/v1/admin/purge", &[]).unwrap();
    }
    // The last query sums samples, so its rounding may differ.
    assert_eq!(await_owners(&cluster.nodes[0], &cluster.nodes, &time)[..3], expected[..3]);
    let fields = [("query", "sum(stddev_over_time(m_total[1d]))"), ("time", &time)];
    let approximate = admin.form("/api/v1/query", &fields).unwrap().json();
    assert!(approximate["infos"].to_string().contains("summaries of 1h"), "{approximate}");
}

#[test]
fn fragments_read_only_their_namespace_and_obey_its_retention() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 4);
    let (admin, time) = (cluster.nodes[0].client.clone(), fill(&cluster.nodes[0]));
    admin.data("/api/v1/admin/namespaces", &[("a.retention", "forever")]).unwrap();
    cluster.nodes[0].client = admin.in_namespace("a");
    fill(&cluster.nodes[0]);
    admin.data("/api/v1/admin/namespaces", &[("a.retention_rules", "{g='1'}:1h")]).unwrap();
    for (client, count) in [(admin.in_namespace("a"), "1000"), (admin, "1500")] {
        cluster.nodes[0].client = client;
        tests::until::until("fragments on all peers", PATIENCE, || {
            let (result, owners) =
                ask(&cluster.nodes[0], "count(last_over_time(m_total[1d] offset -1m))", &time, &[]);
            assert_eq!(result[0]["value"][1], count);
            (owners.iter().filter(|owner| *owner != "this node").count() == 3)
                .then_some(())
                .ok_or(format!("{owners:?}"))
        });
    }
}

#[test]
#[ignore = "needs an early release"]
fn the_shards_of_an_older_node_are_aggregated_by_the_asked_node() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    let (join, home) = ([cluster.nodes[0].address.clone()], dir.path().join("old"));
    let mut old = Member::new(&home, &Settings::default(), &join, Some(&cluster.token));
    old.run(Some(early_release())).start();
    cluster.nodes.push(old);
    cluster.await_safe();
    let time = fill(&cluster.nodes[0]);
    let mixed = await_owners(&cluster.nodes[0], &cluster.nodes[..3], &time);
    // The older node also refuses the digests of the result cache.
    let panel = Panel::fill(&cluster.nodes[0]);
    let refreshed = [(); 4].map(|()| panel.refresh());
    assert!(refreshed.iter().all(|result| *result == refreshed[0] && result[2]["values"][99].is_array()));
    // It has no namespaces either.
    let client = cluster.nodes[0].client.clone();
    let create = || client.data("/api/v1/admin/namespaces", &[("second.retention", "7d")]);
    let refusal = create().unwrap_err();
    assert!(refusal.contains("a second namespace"), "{refusal}");
    cluster.nodes[3].terminate();
    cluster.nodes[3].run(None).start();
    assert_eq!(await_owners(&cluster.nodes[0], &cluster.nodes, &time), mixed);
    tests::until::until("a second namespace", PATIENCE, create);
}

#[test]
fn owners_deduplicate_their_fragments() {
    check_deduplication(&Cluster::start(folder().path(), 4), 3);
}

/// Checks the result of a deduplicated aggregation, of which `owners` other nodes run fragments.
pub fn check_deduplication(cluster: &Cluster, owners: usize) {
    let node = &cluster.nodes[0];
    node.client.data("/api/v1/admin/namespaces", &[("default.dedup_interval", "15s")]).unwrap();
    let start = yesterday() / 60_000 * 60_000 + 2000;
    fill_from(node, start);
    let time = fill_from(node, start + 1000);
    tests::until::until("fragments on the peers", PATIENCE, || {
        let (result, ran_on) = ask(node, "sum(count_over_time(m_total[1d]))", &time, &[]);
        assert_eq!(result[0]["value"][1], "4500");
        let remote = ran_on.iter().filter(|owner| *owner != "this node").count();
        (remote == owners).then_some(()).ok_or(format!("{ran_on:?}"))
    });
}
