//! The ways in which aggregators that work in memory go wrong. `query` tests those that concern only the arithmetic.

use super::*;

#[test]
fn totals_survive_shuffled_repeated_and_late_requests_through_all_nodes_and_a_killed_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(dir.path(), 3, "1s");
    let period = Period::last(40);
    let clients = cluster.clients();
    assert_eq!(write(&clients[0].in_namespace("all"), &period.series(|_| true)).0, 204);
    // The buckets of one scrape take different nodes at different times, and the newest scrapes come first.
    for (turn, part) in [4, 2, 0, 3, 2, 1, 4].into_iter().enumerate() {
        for (number, series) in period.series(|scrape| scrape % 5 == part).chunks(5).enumerate().rev() {
            assert_eq!(write(&clients[(turn + number) % 3], series).0, 204);
        }
    }
    set(&clients[0], "default.rollups", RULE);
    let leader = until("the first day of the rollup", BOUND, || {
        let has_begun = |node: &tests::cluster::Member| {
            node.process.as_ref().is_some_and(|one| one.output().contains("a rollup has replaced"))
        };
        cluster.nodes.iter().position(has_begun).ok_or("no node has logged it".to_owned())
    });
    cluster.nodes[leader].kill();
    let survivor = &clients[(leader + 1) % 3];
    until("the answers without the leader", BOUND, || {
        period.compare(survivor, &survivor.in_namespace("all"))
    });
    period.await_replaced(survivor);
    cluster.nodes[leader].start();
    cluster.add(dir.path(), "", &Settings::default()).await_ready();
    cluster.await_healed(period.start, period.end, BOUND);
    for client in cluster.clients() {
        period.assert_matches_oracle(&client);
    }
}

#[test]
fn purges_on_all_nodes_at_once_give_one_total() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path(), 3, "1d");
    let period = Period::last(60);
    let clients = cluster.clients();
    period.fill(&clients[0]);
    set(&clients[0], "default.rollups", RULE);
    std::thread::scope(|scope| {
        let purges = Vec::from_iter(
            clients.iter().map(|client| scope.spawn(|| sarsen(client, &["ns", "purge", "--yes"]))),
        );
        // Queries that run while a horizon moves must be right too.
        while !purges.iter().all(|purge| purge.is_finished()) {
            period.assert_matches_oracle(&clients[1]);
        }
    });
    period.purge(&clients[0]);
    clients.iter().for_each(|client| period.assert_matches_oracle(client));
}

#[test]
fn backlog_within_keep_raw_counts_and_recent_samples_answer_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path(), 1, "1d");
    let client = &cluster.nodes[0].client;
    let period = Period::last(30);
    set(client, "default.rollups", &RULE.replace("6h", "2d"));
    period.fill(client);
    set(client, "default.rollups", RULE);
    period.purge(client);
    period.assert_matches_oracle(client);

    let now = now_ms();
    let fresh = Series::named("http_total", "pod", "new")
        .sample(period.start + HOUR, 1.0)
        .sample(now - 1000, 5.0)
        .sample(now, 8.0);
    let (status, body) =
        write(client, &[fresh, Series::named("other", "pod", "a").sample(period.start, 1.0)]);
    assert!(status == 400 && body.contains("`http_.* without (pod)`") && body.contains("keep_raw"), "{body}");
    let rate = client.instant("irate(http_total{pod='new'}[1m])", now as f64 / 1e3).unwrap();
    assert_eq!(Vec::from_iter(rate.into_values().map(|points| points[0].1)), [3.0]);
    assert_eq!(client.instant("other", period.start as f64 / 1e3).unwrap().len(), 1);
    let forged = Series::named("http_total", "__sarsen_rollup__", "1").sample(now, 1.0);
    assert_eq!(write(client, &[forged]).0, 400);
}

#[test]
fn totals_survive_a_restart_and_changes_of_their_own_and_other_rules() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(dir.path(), 1, "1d");
    let client = &cluster.nodes[0].client.clone();
    let period = Period::last(40);
    period.fill(client);
    let rules = [
        "[{metrics: 'http_.*', without: [pod], keep_raw: 28h}]",
        "[{metrics: other, by: [], keep_raw: 1h}, {metrics: 'http_.*', without: [pod], keep_raw: 22h}]",
        "[{metrics: http_total, by: [job], interval: 10m, keep_raw: 14h}, {metrics: '.*', without: [pod], interval: 5m, keep_raw: 8h}]",
        "off",
    ];
    for (rules, count) in rules.into_iter().zip([1, 1, 3, 3]) {
        set(client, "default.rollups", rules);
        period.purge(client);
        cluster.nodes[0].kill();
        cluster.nodes[0].start();
        period.assert_matches_oracle(client);
        let listed = sarsen(client, &["ns", "list"]).unwrap();
        assert_eq!(listed.matches("has replaced the raw samples").count(), count, "{listed}");
    }
}

#[test]
fn limits_and_deduplication_leave_no_group_partial() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path(), 1, "1d");
    let client = &cluster.nodes[0].client;
    let period = Period::last(30);
    period.fill(client);
    assert_eq!(write(client, &[Series::named("up", "job", "a").sample(now_ms(), 1.0)]).0, 204);
    set(client, "all.dedup_interval", "5m");
    for (setting, value) in
        [("dedup_interval", "5m"), ("series_max", "1"), ("samples_per_second_max", "1"), ("rollups", RULE)]
    {
        set(client, &format!("default.{setting}"), value);
    }
    period.purge(client);
    period.assert_matches_oracle(client);
}

#[test]
fn rollup_of_more_series_than_a_query_may_hold_works_in_parts() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(dir.path(), 1, "1d");
    let client = &cluster.nodes[0].client.clone();
    let period = Period::last(30);
    period.fill(client);
    set(client, "default.rollups", RULE);
    for [series_max, samples_max] in [["11", "3000"], ["1000", "1000000"]] {
        let node = &mut cluster.nodes[0];
        node.terminate();
        node.set("SARSEN_LIMITS_QUERY_SERIES_MAX", series_max)
            .set("SARSEN_LIMITS_QUERY_SAMPLES_MAX", samples_max)
            .start();
        period.purge(client);
    }
    period.assert_matches_oracle(client);
}
