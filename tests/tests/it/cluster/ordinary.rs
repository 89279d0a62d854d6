//! An ordinary day: three nodes and a Prometheus evaluate the same public rules, while pods come and go.

use super::*;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use tests::alertmanager::Alertmanager;
use tests::certificates::save;
use tests::peers::prometheus_with;
use tests::process::free_port;
use tests::random::now;
use tests::until::until;

const PUBLIC_RULES: &str = "rules/awesome-prometheus-alerts/docker-containers--google-cadvisor.yml";
const TOTAL: &str = "sum(rate(container_cpu_usage_seconds_total[1m]))";
const INTERVAL_S: f64 = 15.0;
/// The age of a sample at its scrape, the scrape interval, and the time for which Prometheus collects a batch.
const DELAY_S: f64 = 2.0 + 5.0 + 5.0;
/// Allowance for the delivery of a notification.
const SLACK_S: f64 = 3.0;
const TURNS: usize = 60;

/// Returns metrics like cAdvisor's. Their timestamps keep Prometheus from sending stale markers. A pod starts every
/// minute and lives for five, and every third one is busy.
fn metrics(start_s: i64) -> String {
    let time_s = now_ms() / 1000 - 2;
    let mut text = String::new();
    for pod in (0..=(time_s - start_s) / 60).rev().take(5) {
        let load = if pod % 3 == 0 { 0.9 } else { 0.1 };
        for (name, value) in [
            ("last_seen", time_s as f64),
            ("cpu_usage_seconds_total", 1e6 + load * (time_s - start_s - 60 * pod) as f64),
            ("spec_cpu_quota", 1e5),
            ("spec_cpu_period", 1e5),
            ("memory_working_set_bytes", load * 1e9),
            ("spec_memory_limit_bytes", 1e9),
        ] {
            let labels = format!("pod=\"{pod}\",name=\"{pod}\",container=\"main\"");
            writeln!(text, "container_{name}{{{labels}}} {value} {time_s}000").unwrap();
        }
    }
    text
}

/// Starts an exporter, and returns its port.
fn exporter() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let start_s = now_ms() / 1000 - 2;
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .for_each(drop);
            let head = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Type: text/plain; version=0.0.4";
            let _ = write!(stream, "{head}\r\n\r\n{}", metrics(start_s));
        }
    });
    port
}

/// The times at which an Alertmanager has notified, by alert and status.
#[derive(Debug, Default)]
struct Pages(BTreeMap<String, Vec<f64>>);

impl Pages {
    fn follow(&mut self, alertmanager: &Alertmanager) {
        for alert in &alertmanager.notified()[self.0.values().map(Vec::len).sum()..] {
            let times = self.0.entry(format!("{} {}", alert["labels"], alert["status"])).or_default();
            times.push(now().as_secs_f64());
        }
    }
}

#[test]
#[ignore = "needs test data `rules`, prometheus and prometheus-alertmanager"]
fn three_nodes_raise_the_alerts_of_a_prometheus_and_lose_no_turn() {
    let dir = folder();
    let [theirs, ours] =
        ["theirs", "ours"].map(|name| Alertmanager::start(&dir.path().join(name), "127.0.0.1"));
    let public = format!("{}/{PUBLIC_RULES}", std::env::var("SARSEN_TEST_DATA").unwrap());
    let own = save(
        dir.path().join("own.yml"),
        &format!(
            "groups:\n- {{name: a, rules: [{{record: total, expr: '{TOTAL}'}}]}}\n\
             - {{name: b, rules: [{{record: mean, expr: 'avg_over_time(total[2m])'}}]}}"
        ),
    );
    let environment = vec![
        ("SARSEN_RULE_FILES", format!("{public},{own}")),
        ("SARSEN_RULE_EVALUATION_INTERVAL", format!("{INTERVAL_S}s")),
        ("SARSEN_ALERTMANAGER_URLS", ours.client.url().to_owned()),
    ];
    let cluster = Cluster::start_with(dir.path(), 3, &Settings { environment });
    cluster.await_safe();
    let config = format!(
        "global: {{scrape_interval: 5s, evaluation_interval: {INTERVAL_S}s}}\nrule_files: [{public}, {own}]\n\
         scrape_configs: [{{job_name: pods, static_configs: [{{targets: ['127.0.0.1:{}']}}]}}]\n\
         alerting: {{alertmanagers: [{{static_configs: [{{targets: ['127.0.0.1:{}']}}]}}]}}\n\
         remote_write: [{{url: '{}/api/v1/write', \
         write_relabel_configs: [{{source_labels: [__name__], regex: 'container_.+', action: keep}}]}}]",
        exporter(),
        theirs.port,
        cluster.nodes[0].client.url()
    );
    let prometheus = prometheus_with(&dir.path().join("peer"), free_port(), &config, &[]);
    let recorded = |client: &Client, name: &str| {
        Ok::<_, String>(
            client
                .instant(&format!("{name}[1h]"), now().as_secs_f64())?
                .into_values()
                .next()
                .unwrap_or_default(),
        )
    };

    let mut expected = Pages::default();
    let mut found = Pages::default();
    until("a quarter of an hour of turns", Duration::from_secs(1_200), || {
        expected.follow(&theirs);
        found.follow(&ours);
        let turns = recorded(&prometheus.client, "total")?.len();
        if turns >= TURNS { Ok(()) } else { Err(format!("{turns} turns")) }
    });

    let end = now().as_secs_f64();
    let tolerance = INTERVAL_S + DELAY_S + SLACK_S;
    let mut greatest = 0.0_f64;
    for (one, other) in [(&expected, &found), (&found, &expected)] {
        for (alert, times) in &one.0 {
            for (index, time) in times.iter().enumerate().filter(|(_, time)| **time < end - tolerance) {
                let distance = other
                    .0
                    .get(alert)
                    .and_then(|all| all.get(index))
                    .map_or(f64::MAX, |at| (at - time).abs());
                assert!(distance <= tolerance, "{alert}: {found:#?} instead of {expected:#?}");
                greatest = greatest.max(distance);
            }
        }
    }
    let count: usize = expected.0.values().map(Vec::len).sum();
    println!("{count} notifications, at most {greatest:.1} s apart");
    assert!(count >= 30, "{expected:#?}");

    let client = &cluster.nodes[1].client;
    for (name, expr) in [("total", TOTAL), ("mean", "avg_over_time(total[2m])")] {
        // The first turns do not know the sender's delay yet.
        let turns = &recorded(client, name).unwrap()[4..];
        let (first, last) = (turns[0].0, turns[turns.len() - 1].0);
        assert!(turns.len() >= TURNS - 8 && last > end - tolerance, "{name}: {turns:?}");
        let queried = client.range(expr, first, last, INTERVAL_S).unwrap().into_values().next().unwrap();
        let is_equal =
            |(a, b): (&(f64, f64), &(f64, f64))| (a.0 - b.0).abs() < 1e-3 && (a.1 - b.1).abs() < 1e-9;
        assert!(
            turns.len() == queried.len() && turns.iter().zip(&queried).all(is_equal),
            "{name}: {turns:?} {queried:?}"
        );
    }
}
