//! Tests of exporting and importing series as JSON lines, and of federation.

use std::collections::BTreeMap;
use tests::client::Client;
use tests::cluster::Cluster;
use tests::peers;
use tests::process::{BOUND, free_port};
use tests::random::now;
use tests::until::until;
use tests::wire::{self, Buckets, Series};

/// Sample values, keyed by labels and timestamp.
type Samples = BTreeMap<(String, i64), f64>;

fn exported(client: &Client) -> Result<Samples, String> {
    let answer = client.get("/api/v1/export?match[]=%7B__name__!=%22%22%7D")?;
    if answer.status != 200 {
        return Err(format!("{}: {}", answer.status, answer.body));
    }
    let mut all = Samples::new();
    for line in answer.body.lines() {
        let series: serde_json::Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
        let columns =
            [&series["values"], &series["timestamps"]].map(|column| column.as_array().expect("a list"));
        for (value, at) in columns[0].iter().zip(columns[1]) {
            let key = (series["metric"].to_string(), at.as_i64().expect("a timestamp"));
            all.insert(key, value.as_f64().expect("a number"));
        }
    }
    Ok(all)
}

fn import(client: &Client, body: &str) {
    let answer = client.send("POST", "/api/v1/import", &[], body.as_bytes()).expect("an answer");
    assert_eq!((answer.status, answer.body.as_str()), (204, ""));
}

/// Returns JSON lines for 40 series, each with one hour of samples and one sample that is 40 days older.
fn file() -> String {
    let end = now().as_millis() as i64 / 1000 * 1000;
    let mut text = String::new();
    for series in 0..40 {
        let times: Vec<i64> = (0..240).map(|i| end - i * 15_000).chain([end - 40 * 24 * 3_600_000]).collect();
        let values: Vec<f64> =
            times.iter().map(|at| (at / 1000 % 977) as f64 / 8.0 + f64::from(series)).collect();
        text += &format!(
            "{{\"metric\":{{\"__name__\":\"level\",\"tank\":\"{series}\"}},\"values\":{values:?},\"timestamps\":{times:?}}}\n"
        );
    }
    text
}

#[test]
fn any_node_of_a_cluster_exports_all_of_it_even_with_one_gone() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let mut cluster = Cluster::start(dir.path(), 3);
    import(&cluster.nodes[0].client, &file());
    let whole = exported(&cluster.nodes[0].client).expect("an export");
    assert_eq!(whole.len(), 40 * 241);
    assert!(exported(&cluster.nodes[1].client).expect("an export") == whole);
    let some = "extra_filters[]=%7Btank=~%221|2%22%7D&extra_filters[]=%7Btank!~%22..|[^23]%22%7D";
    let get = |path: &str| cluster.nodes[1].client.get(&format!("/api/v1/{path}&{some}")).expect("an answer");
    assert_eq!(get("label/tank/values?").json()["data"], serde_json::json!(["1", "2", "3"]));
    assert_eq!(get("query?query=count(level)").json()["data"]["result"][0]["value"][1], "3");
    cluster.nodes[0].kill();
    until("an export without one node", BOUND, || match exported(&cluster.nodes[2].client)? == whole {
        true => Ok(()),
        false => Err("it is not whole".into()),
    });
}

#[test]
#[ignore = "needs victoria-metrics"]
fn series_move_from_victoria_metrics_and_back() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let theirs = peers::victoria_metrics(dir.path());
    let ours = Cluster::start(dir.path(), 1);
    let ours = &ours.nodes[0].client;
    import(&theirs.client, &file());
    let whole = until("VictoriaMetrics to show what it took", BOUND, || {
        let all = exported(&theirs.client)?;
        if all.len() == 40 * 241 { Ok(all) } else { Err(format!("{} samples", all.len())) }
    });
    // Before 1.80, VictoriaMetrics exports infinity as invalid JSON.
    let odd = format!("odd 1e999 {}\n", now().as_millis());
    let answer = theirs.client.send("POST", "/api/v1/import/prometheus", &[], odd.as_bytes());
    assert_eq!(answer.expect("an answer").status, 204);
    let export = until("the odd one", BOUND, || {
        let answer = theirs.client.get("/api/v1/export?match[]=%7B__name__!=%22%22%7D")?;
        if answer.body.contains("odd") { Ok(answer.body) } else { Err("it is not there".into()) }
    });
    import(ours, &export);
    let (odd, rest): (Vec<_>, Vec<_>) = ours
        .get("/api/v1/export?match[]=%7B__name__!=%22%22%7D")
        .expect("an export")
        .body
        .lines()
        .map(str::to_owned)
        .partition(|line| line.contains("odd"));
    assert!(odd.len() == 1 && odd[0].contains("[\"Infinity\"]"), "{odd:?}");

    let back = tempfile::tempdir().expect("a temporary folder can be made");
    let other = peers::victoria_metrics(back.path());
    import(&other.client, &(rest.join("\n") + "\n"));
    until("everything to be back", BOUND, || match exported(&other.client)? == whole {
        true => Ok(()),
        false => Err("it is not whole".into()),
    });
}

#[test]
#[ignore = "needs prometheus"]
fn prometheus_federates_native_histograms_with_their_buckets() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let cluster = Cluster::start(dir.path(), 1);
    let ours = &cluster.nodes[0].client;
    let at = now().as_millis() as i64;
    let buckets = Buckets {
        count: 7,
        sum: 20.5,
        schema: 1,
        zero_count: 1,
        positive_spans: vec![(-1, 1), (2, 2)],
        positive_deltas: vec![3, -2, 1],
        custom_values: Vec::new(),
    };
    let series = [
        Series::named("wait", "job", "a").histogram(wire::histogram(at, &buckets)),
        Series::named("level", "job", "a").sample(at, 1.5),
    ];
    let written = ours.post_bytes("/api/v1/write", &wire::v1::request(&series).snappy());
    assert_eq!(written.expect("an answer").0, 204);
    let config = format!(
        "scrape_configs:\n- {{job_name: federate, scrape_interval: 1s, honor_labels: true, metrics_path: /federate, \
         params: {{'match[]': [wait, level]}}, static_configs: [{{targets: ['{}']}}]}}\n",
        ours.url().trim_start_matches("http://")
    );
    let theirs =
        peers::prometheus_with(dir.path(), free_port(), &config, &["--enable-feature=native-histograms"]);
    for metric in ["wait", "level"] {
        let time = (at / 1000 + 1).to_string();
        let fields = [("query", metric), ("time", &time)];
        let expected = ours.data("/api/v1/query", &fields).expect("an answer");
        assert_eq!(expected["result"][0]["metric"]["job"], "a");
        until("Prometheus to scrape", BOUND, || {
            let found = theirs.client.data("/api/v1/query", &fields)?;
            if found == expected { Ok(()) } else { Err(format!("{found} is not {expected}")) }
        });
    }
}
