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
    assert_eq!(write(&client, &(0..8).map(history).collect::<Vec<_>>()), 204);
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
        let listed = client.get(NAMESPACES)?;
        listed.body.contains("downsampled_until").then_some(()).ok_or(listed.body)
    });
    client.data("/api/v1/admin/purge", &[]).unwrap();
    client.retain("forever");
    assert_eq!(write(&client, &[named(0).sample(end - MINUTE, 1.0)]), 400);
    assert_eq!(answers(&client, end, ""), Ok(expected.clone()));
    let time = (end / 1000 - 100).to_string();
    let short = client.form("/api/v1/query", &[("query", "rate(m[5m])"), ("time", &time)]).unwrap().json();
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
