//! Tests that every node of a cluster returns the same results as a single node with the same data.

use super::*;
use crate::prometheus::{QUERIES, differences, fill};
use tests::client::Matrix;
use tests::peers;
use tests::process::free_port;
use tests::random::now;
use tests::until::until;
use tests::wire::{Series, v2};

/// Label and series lookups that are compared in addition to the queries.
const LOOKUPS: [&str; 4] = [
    "/api/v1/labels?",
    "/api/v1/label/__name__/values?",
    "/api/v1/label/instance/values?",
    "/api/v1/series?match[]=%7Bjob%3D~%22.%2B%22%7D&",
];

#[test]
#[ignore = "needs prometheus, prometheus-node-exporter"]
fn a_prometheus_writes_to_one_node_and_all_answer_as_a_single_node_does() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 3);
    let alone = Cluster::start(&dir.path().join("alone"), 1);
    let alone = &alone.nodes[0];
    let write = |client: &Client| format!("{}/api/v1/write", client.base());
    let node_exporter = peers::node_exporter(dir.path());
    let port = free_port();
    let jobs = [("node", node_exporter.port), ("prometheus", port)];
    let urls = [write(&cluster.nodes[1].client), write(&alone.client)];
    let mut prometheus = peers::prometheus_to(dir.path(), port, &jobs, &urls.each_ref().map(String::as_str));

    let began = now().as_secs_f64();
    until("data of 30 s", Duration::from_secs(90), || {
        let answer = alone
            .client
            .instant("min(count_over_time(up{job=~\"node|prometheus\"}[10m]))", now().as_secs_f64())?;
        match answer.values().flatten().next() {
            Some((_, count)) if *count >= 30.0 => Ok(()),
            seen => Err(format!("{seen:?}")),
        }
    });
    // Compare only earlier samples: the last scrape before the exit may reach only one of the two queues.
    let end = now().as_secs_f64();
    let clients = cluster.clients();
    for client in [&clients[0], &alone.client] {
        until("later scrapes of both jobs", PATIENCE, || {
            let later = client.instant(&format!("timestamp(up) > {}", end + 1.0), now().as_secs_f64())?;
            if later.len() == jobs.len() { Ok(()) } else { Err(format!("{later:?}")) }
        });
    }
    assert!(prometheus.process.terminate().success(), "{}", prometheus.process.output());
    // Wait for writes that are still in flight.
    let count = |client: &Client| -> Result<usize, String> {
        let all = client.instant("{job=~\"node|prometheus\"}[10m]", end)?;
        Ok(all.values().map(Vec::len).sum())
    };
    for client in &clients {
        until("the same samples everywhere", PATIENCE, || match (count(client)?, count(&alone.client)?) {
            (a, b) if a == b => Ok(()),
            (a, b) => Err(format!("{a} and {b}")),
        });
    }
    let mut compared = 0;
    for (number, client) in clients.iter().enumerate() {
        for template in QUERIES {
            let query = &fill(template, end - 5.0, "7s");
            let compare = |what: &str, ask: &dyn Fn(&Client) -> Result<Matrix, String>| {
                let [ours, theirs] = [client, &alone.client].map(|client| ask(client).expect(query));
                // Compare with a tolerance, because the order of summation can change the last bits.
                let found = differences(&ours, &theirs);
                assert!(found.is_empty(), "node {number}, {query}, {what}: {found:?}");
            };
            for time in [began + 10.37, end - 4.21] {
                compare(&format!("at {time}"), &|client| client.instant(query, time));
            }
            compare("as a range", &|client| client.range(query, began, end, 7.0));
            compared += 3;
        }
        for path in LOOKUPS {
            let path = format!("{path}start={began:.3}&end={end:.3}");
            let ask = |client: &Client| client.get(&path).expect("an answer").json()["data"].clone();
            assert_eq!(ask(client), ask(&alone.client), "node {number}, {path}");
        }
        let metadata =
            |client: &Client| client.get("/api/v1/metadata?metric=node_load1").expect("an answer").json();
        until("metadata everywhere", PATIENCE, || match (metadata(client), metadata(&alone.client)) {
            (a, b) if a == b && a["data"]["node_load1"].is_array() => Ok(()),
            (a, b) => Err(format!("{a} and {b}")),
        });
    }
    println!("{compared} answers compared");
}

#[test]
#[ignore = "needs prometheus"]
fn every_sample_of_a_prometheus_with_a_stray_url_parameter_is_read_back() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 3);
    let clients = cluster.clients();
    let url = format!("{}/api/v1/write?source=edge", clients[0].base());
    // Prometheus does not send samples from before its queue has started, so the target appears only afterwards.
    let targets = dir.path().join("targets.json");
    let port = free_port();
    let mut config = peers::scrape_config(&[("early", port)]);
    config += &format!(
        "  - {{job_name: compared, file_sd_configs: [{{files: [{targets:?}], refresh_interval: 1s}}]}}\n"
    );
    config += &format!("remote_write: [{{url: '{url}', queue_config: {{batch_send_deadline: 1s}}}}]\n");
    let prometheus = peers::prometheus_with(dir.path(), port, &config, &[]);
    let await_result = |client: &Client, query: &str| {
        until(query, PATIENCE, || {
            let found = client.instant(query, now().as_secs_f64())?;
            if found.is_empty() { Err(prometheus.process.output()) } else { Ok(()) }
        });
    };
    await_result(&clients[0], "up");
    std::fs::write(&targets, format!(r#"[{{"targets": ["127.0.0.1:{port}"]}}]"#)).expect("a file");
    await_result(&prometheus.client, "sum_over_time(up{job='compared'}[10m]) >= 5");

    let end = now().as_secs() as f64;
    // Compared as text, because NaN differs from itself.
    let samples =
        |client: &Client| client.instant("{job='compared'}[10m]", end).map(|all| format!("{all:?}"));
    for client in &clients {
        until("the samples that Prometheus has", PATIENCE, || {
            match (samples(client)?, samples(&prometheus.client)?) {
                (ours, theirs) if ours == theirs && ours.contains("go_goroutines") => Ok(()),
                (ours, theirs) => Err(format!("{} and {} bytes", ours.len(), theirs.len())),
            }
        });
    }
    let metrics = clients[0].get("/metrics").expect("an answer").body;
    assert!(metrics.contains(r#"{handler="/api/v1/write",reason="unknown_parameter"}"#), "{metrics}");
}

#[test]
fn what_is_written_at_any_node_is_read_at_every_other_at_once() {
    let dir = folder();
    let cluster = Cluster::start(dir.path(), 3);
    let clients = cluster.clients();
    let start = yesterday();
    for round in 0..30i64 {
        let (writer, time) = (&clients[round as usize % 3], start + round * 1_000);
        let series: Vec<Series> = (0..200)
            .map(|series: i64| {
                Series::named("m", "series", &series.to_string()).sample(time, (round * series) as f64)
            })
            .collect();
        let content = ("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
        let answer = writer
            .send("POST", "/api/v1/write", &[content], &v2::request(&series).snappy())
            .expect("an answer");
        assert_eq!(answer.status, 204, "{answer:?}");
        assert_eq!(answer.header("X-Prometheus-Remote-Write-Samples-Written"), Some("200"));
        for reader in &clients {
            let found = reader.instant("sum(m) + count(m)", time as f64 / 1e3).expect("an answer");
            let want = (round * 199 * 100 + 200) as f64;
            assert_eq!(
                found.into_values().flatten().next().map(|point| point.1),
                Some(want),
                "round {round}"
            );
        }
    }
    cluster.await_equal_digests(start, start + 30_000, PATIENCE);
}

#[test]
fn exemplars_that_come_to_any_node_are_found_at_every_node_also_when_one_is_gone() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    let clients = cluster.clients();
    let time = yesterday() / 1000;
    for (number, client) in clients.iter().enumerate() {
        let text =
            format!("m_total{{node=\"{number}\"}} 1 {time} # {{trace_id=\"{number}\"}} 0.5 {time}\n# EOF\n");
        let kind = [("Content-Type", "application/openmetrics-text")];
        let answer = client.send("POST", "/api/v1/import/prometheus", &kind, text.as_bytes());
        assert_eq!(answer.expect("an answer").status, 204);
    }
    let ask = |client: &Client| -> Result<serde_json::Value, String> {
        let answer = client.get("/api/v1/query_exemplars?query=rate(m_total%5B5m%5D)")?.json();
        let traces = [0, 1, 2].map(|at| answer["data"][at]["exemplars"][0]["labels"]["trace_id"].as_str());
        (traces == [Some("0"), Some("1"), Some("2")]).then_some(answer.clone()).ok_or(answer.to_string())
    };
    for client in &clients {
        until("exemplars everywhere", PATIENCE, || ask(client).map(drop));
        assert_eq!(ask(client).expect("as before").get("warnings"), None);
    }
    cluster.nodes[2].kill();
    for client in &clients[..2] {
        let answer = ask(client).expect("the others have them all");
        let warnings = answer["warnings"].to_string();
        assert!(warnings.contains(&cluster.nodes[2].address), "{warnings}");
    }
}
