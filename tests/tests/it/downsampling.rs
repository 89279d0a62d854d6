//! Tests of downsampling in a cluster.

use std::collections::BTreeMap;
use tests::client::Client;
use tests::cluster::{Cluster, Settings};
use tests::process::BOUND;
use tests::random::now_ms;
use tests::until::until;
use tests::wire::{Series, v1};

const NAMESPACES: &str = "/api/v1/admin/namespaces";
const MINUTE: i64 = 60_000;
const DAY: i64 = 1440 * MINUTE;

fn write(client: &Client, series: &[Series]) -> u16 {
    until("a final response", BOUND, || {
        let answer = client.send("POST", "/api/v1/write", &[], &v1::request(series).snappy())?;
        if answer.status == 503 { Err(answer.body) } else { Ok(answer.status) }
    })
}

/// Returns the results of the functions that summaries serve, over two whole days before `end`.
fn answers(client: &Client, end: i64, parameters: &str) -> Result<BTreeMap<String, f64>, String> {
    let mut all = BTreeMap::new();
    for function in
        ["count_over_time", "sum_over_time", "min_over_time", "max_over_time", "resets", "increase"]
    {
        let found =
            client.instant_with(&format!("round(sum({function}(m[2d])))"), end as f64 / 1e3, parameters)?;
        all.extend(found.into_values().map(|points| (function.to_owned(), points[0].1)));
    }
    Ok(all)
}

#[test]
fn summaries_outlive_their_samples_through_a_repair_a_move_and_a_deletion() {
    let environment = [
        ("SARSEN_RETENTION_GRACE", "1s"),
        ("SARSEN_REPAIR_INTERVAL", "1s"),
        ("SARSEN_HTTP_DELETE_SERIES", "yes"),
    ];
    let settings = Settings { environment: environment.map(|(name, value)| (name, value.to_owned())).into() };
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(dir.path(), 3, &settings);
    let (client, end) = (cluster.nodes[0].client.clone(), now_ms() / DAY * DAY - 6 * DAY);
    let named = |number: i64| Series::named("m", "number", &number.to_string());
    let history = |number| {
        let sample = |series: Series, n: i64| {
            series.sample(end - 2 * DAY + 10 * MINUTE * n, (n % (50 + number)) as f64)
        };
        (1..=288).fold(named(number), sample)
    };
    // A copy that received these rows after its restart would keep them in memory, where they are not summarized.
    let request = v1::request(&(0..8).map(history).collect::<Vec<_>>()).snappy();
    until("a write to all copies", BOUND, || {
        let answer = client.send("POST", "/api/v1/write?consistency=all", &[], &request)?;
        (answer.status == 204).then_some(()).ok_or(answer.body)
    });
    client.data(NAMESPACES, &[("default.downsample", "30m:forever,2h:forever")]).unwrap();

    // The stopped node misses a late sample, and the replacement of all samples.
    cluster.nodes[2].kill();
    assert_eq!(write(&client, &[named(0).sample(end - DAY + MINUTE, -7.0)]), 204);
    let expected = answers(&client, end, "").unwrap();
    assert_eq!((expected.len(), expected["count_over_time"], expected["min_over_time"]), (6, 2305.0, -7.0));
    for node in &mut cluster.nodes[..2] {
        node.client.drain();
        node.terminate();
        node.start();
    }
    until("the shorter retention", BOUND, || client.data(NAMESPACES, &[("default.retention", "2d")]));
    until("the horizon", BOUND, || {
        // Repair may bring one node the summaries of the other. They hold up the horizon until the next flush, which is
        // hours away unless a snapshot causes it.
        for node in &cluster.nodes[..2] {
            if !node.client.get("/metrics")?.body.contains("sarsen_storage_head_samples 0") {
                node.client.data("/api/v1/admin/tsdb/snapshot", &[])?;
            }
        }
        let listed = client.get(NAMESPACES)?;
        listed.body.contains("downsampled_until").then_some(()).ok_or(listed.body)
    });
    client.data("/api/v1/admin/purge", &[]).unwrap();
    client.retain("forever");
    assert_eq!(write(&client, &[named(0).sample(end - MINUTE, 1.0)]), 400);
    assert_eq!(answers(&client, end, ""), Ok(expected.clone()));
    let time = (end / 1000 - 100).to_string();
    let short = client.form("/api/v1/query", &[("query", "rate(m[25m])"), ("time", &time)]).unwrap().json();
    assert_eq!(short["data"]["result"].as_array().map(Vec::len), Some(8), "{short}");
    assert!(short["infos"].to_string().contains("summaries of 30m"), "{short}");

    cluster.nodes[2].start();
    cluster.add(dir.path(), "", &settings).await_ready();
    cluster.await_healed(end - 2 * DAY, end, BOUND);
    for client in cluster.clients() {
        assert_eq!(answers(&client, end, ""), Ok(expected.clone()));
        until("the repair", BOUND, || {
            let own = answers(&client, end, "consistency=one")?;
            (own == expected).then_some(()).ok_or(format!("{own:?}"))
        });
    }

    let deleted = client.form("/api/v1/admin/tsdb/delete_series", &[("match[]", "m{number!='1'}")]).unwrap();
    assert_eq!(deleted.status, 204, "{deleted:?}");
    for client in cluster.clients() {
        assert_eq!(answers(&client, end, "").unwrap()["count_over_time"], 288.0);
    }

    // Once the summaries are gone for good, history can be written again, and a new tier does not hide it.
    client.data(NAMESPACES, &[("default.downsample", "off")]).unwrap();
    until("a write behind the former horizon", BOUND, || {
        let status = write(&client, &[named(0).sample(end - MINUTE, 1.0)]);
        (status == 204).then_some(()).ok_or(status.to_string())
    });
    client.data(NAMESPACES, &[("default.downsample", "30m:forever")]).unwrap();
    assert_eq!(client.instant_with("m{number='0'}", end as f64 / 1e3, "").unwrap().len(), 1);
}

/// Starts a node whose namespaces `default` and `copy` have the same tiers. Only `default` has samples, in the two days
/// before the returned time. Returns the clients of both.
fn with_history(dir: &std::path::Path) -> (Cluster, [Client; 2], i64) {
    let settings = Settings { environment: vec![("SARSEN_RETENTION_GRACE", "1s".to_owned())] };
    let (cluster, end) = (Cluster::start_with(dir, 1, &settings), now_ms() / DAY * DAY - 40 * DAY);
    let client = cluster.nodes[0].client.clone();
    let tiers = "30m:forever,2h:forever";
    client.data(NAMESPACES, &[("default.downsample", tiers), ("copy.downsample", tiers)]).unwrap();
    assert_eq!(write(&client, &[history(end)]), 204);
    let copy = client.in_namespace("copy");
    (cluster, [client, copy], end)
}

fn history(end: i64) -> Series {
    let sample = |series: Series, n: i64| series.sample(end - 2 * DAY + 5 * MINUTE * n, (n * n % 47) as f64);
    (1..=576).fold(Series::named("m", "number", "0"), sample)
}

/// Replaces the samples of [`history`] in a namespace with their summaries.
fn expire(cluster: &mut Cluster, name: &str) {
    // Rows in memory are not summarized, and stopping flushes them.
    let node = &mut cluster.nodes[0];
    node.client.drain();
    node.terminate();
    node.start();
    let (client, setting) = (&node.client, format!("{name}.retention"));
    assert_eq!(write(client, &[Series::named("confirms", "the", "clock").sample(now_ms(), 1.0)]), 204);
    until("the shorter retention", BOUND, || client.data(NAMESPACES, &[(setting.as_str(), "2d")]));
    until("the horizon", BOUND, || {
        client.data("/api/v1/admin/purge", &[])?;
        let read = client.in_namespace(name).form("/api/v1/export", &[("match[]", "none")])?;
        read.header("warning").map(drop).ok_or_else(|| "no samples are replaced".to_owned())
    });
}

#[test]
fn an_export_and_an_import_keep_the_answers_behind_the_horizon() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, [client, copy], end) = with_history(dir.path());
    let expected = answers(&client, end, "").unwrap();
    expire(&mut cluster, "default");
    assert_eq!(write(&client, &[history(end)]), 400);
    let export = client.form("/api/v1/export", &[("match[]", "m")]).unwrap();
    assert!(export.header("warning").unwrap().contains("approximate up to"));
    let import =
        |client: &Client| client.send("POST", "/api/v1/import", &[], export.body.as_bytes()).unwrap();

    client.data(NAMESPACES, &[("plain.downsample", "off")]).unwrap();
    let refused = import(&client.in_namespace("plain"));
    assert!(refused.status == 400 && refused.body.contains("the `downsample` of"), "{refused:?}");

    assert_eq!(import(&copy).status, 204);
    expire(&mut cluster, "copy");
    assert_eq!(answers(&copy, end, ""), Ok(expected));
    let short = |client: &Client| client.instant("max_over_time(m[30m])", (end - 30 * MINUTE) as f64 / 1e3);
    assert_eq!(short(&copy), short(&client));
}

#[test]
fn sums_over_namespaces_of_different_resolutions_are_those_of_the_samples() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, [client, copy], end) = with_history(dir.path());
    client.data(NAMESPACES, &[("copy.downsample", "6h:forever"), ("plain.downsample", "off")]).unwrap();
    for client in [&copy, &client.in_namespace("plain")] {
        assert_eq!(write(client, &[history(end)]), 204);
    }
    let all = client.in_namespace("copy%7Cdefault%7Cplain");
    let of_all =
        || (answers(&all, end, "").unwrap(), all.instant("count(m)", (end - DAY - 77 * MINUTE) as f64 / 1e3));
    let expected = of_all();
    assert_eq!(expected.0["count_over_time"], 3.0 * 576.0);
    ["default", "copy"].into_iter().for_each(|name| expire(&mut cluster, name));
    assert_eq!(of_all(), expected);
}

#[test]
fn a_cached_panel_across_the_horizon_follows_the_tiers() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, [client, _], end) = with_history(dir.path());
    expire(&mut cluster, "default");
    // Only an expensive query is cached.
    let text = vec!["stddev_over_time(m[2h])"; 20].join(" + ");
    let text = vec![format!("({text})"); 10].join(" + ");
    let [start, end] = [end - 2 * DAY, now_ms() - DAY].map(|ms| (ms / 1000).to_string());
    let ask = |nocache: &str| {
        let parameters =
            [("query", &*text), ("start", &start), ("end", &end), ("step", "7000"), ("nocache", nocache)];
        client.form("/api/v1/query_range", &parameters).unwrap().json()
    };
    let fine = ask("1");
    until("a hit", BOUND, || {
        assert_eq!(ask("0"), fine);
        (!client.get("/metrics")?.body.contains("sarsen_query_cache_hits_total 0"))
            .then_some(())
            .ok_or(String::new())
    });
    client.data(NAMESPACES, &[("default.downsample", "2h:forever")]).unwrap();
    assert!(ask("0") == ask("1") && ask("0") != fine);
}
