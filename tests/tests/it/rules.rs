//! Rules beside a real Prometheus, and notifications at real Alertmanagers.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use tests::alertmanager::Alertmanager;
use tests::certificates::{Authority, save};
use tests::client::{Client, LabelSet};
use tests::peers::prometheus_with;
use tests::process::{BOUND, Sarsen, free_port};
use tests::random::{now, now_ms};
use tests::until::until;
use tests::wire::{Series, v1};

const RULES: &str = r#"
groups:
- name: g
  interval: 500ms
  rules:
  - {record: "rule:scaled", expr: load * 1000, labels: {unit: milli}}
  - {record: "rule:total", expr: "sum without (host) (rule:scaled)"}
  - {record: "rule:scalar", expr: 1 + 1}
  - {record: "rule:failing", expr: load, labels: {host: same}}
  - alert: High
    expr: rule:scaled > 2000
    for: 1s
    labels: {severity: "{{ if gt $value 1e6 }}page{{ else }}ticket{{ end }}", unit: ""}
    annotations:
      summary: '{{ $labels.host }}{{ $labels.missing }} of {{ $externalLabels.site }}: {{ $value }}, {{ $value | humanize }}'
      others: '{{ range query "load" | sortByLabel "host" }}{{ .Labels.host }} {{ end }}at {{ $externalURL }}'
  - {alert: Slow, expr: load > 2, for: 1h}
  - {alert: Sticky, expr: 'load{host="c"} > 2', keep_firing_for: 1h, labels: {site: own}}
  - {alert: Several, expr: 'count(ALERTS{alertname="High",alertstate="firing"}) > 1'}
  - {record: "rule:phase", expr: phase}
"#;

/// The load of three hosts in each phase. NaN ends the series.
const PHASES: [[f64; 3]; 5] = [
    [1.0, 1.0, 1.0],
    [3.0, 1.0, 2.5],
    [3.0, 1234.5, 2.5],
    [1.0, 1234.5, f64::NAN],
    [1.0, f64::NAN, f64::NAN],
];

/// Returns the recorded series, each with its values without repetitions and with whether it has ended.
fn recorded(client: &Client) -> Result<BTreeMap<LabelSet, (Vec<f64>, bool)>, String> {
    let (selector, time) = (r#"{__name__=~"rule:.*|ALERTS"}"#, now().as_secs_f64());
    let current = client.instant(selector, time)?;
    let describe = |(labels, points): (LabelSet, Vec<(f64, f64)>)| {
        let (mut values, has_ended): (Vec<f64>, _) =
            (points.iter().map(|point| point.1).collect(), !current.contains_key(&labels));
        values.dedup();
        (labels, (values, has_ended))
    };
    Ok(client.instant(&format!("{selector}[1h]"), time)?.into_iter().map(describe).collect())
}

/// Returns the notifications of each alert, without their times.
fn notified(alertmanager: &Alertmanager) -> BTreeMap<String, Vec<Value>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for alert in alertmanager.notified() {
        all.entry(alert["labels"].to_string()).or_default().push(json!([
            alert["status"],
            alert["annotations"],
            alert["generatorURL"]
        ]));
    }
    all
}

#[test]
#[ignore = "needs prometheus and prometheus-alertmanager"]
fn prometheus_and_sarsen_record_the_same_series_and_send_the_same_notifications() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let [theirs, ours] =
        ["theirs", "ours"].map(|name| Alertmanager::start(&dir.path().join(name), "127.0.0.1"));
    let (rules, url) = (save(dir.path().join("rules.yml"), RULES), "http://metrics.example");
    let config = format!(
        "global: {{external_labels: {{site: east}}}}\nrule_files: [{rules}]\n\
         alerting: {{alertmanagers: [{{static_configs: [{{targets: ['127.0.0.1:{}']}}]}}]}}",
        theirs.port
    );
    let prometheus = prometheus_with(
        &dir.path().join("peer"),
        free_port(),
        &config,
        &[&format!("--web.external-url={url}")],
    );
    let arguments = [
        "--rule-files",
        &rules,
        "--alertmanager-urls",
        ours.client.url(),
        "--external-url",
        url,
        "--external-labels",
        "site=east",
    ];
    let sarsen = Sarsen::start_with(dir.path(), free_port(), &arguments);
    let clients = [&prometheus.client, &sarsen.client];
    until("Prometheus to find its Alertmanager", BOUND, || {
        let found = prometheus.client.get("/api/v1/alertmanagers")?.body;
        if found.contains("/api/v2/alerts") { Ok(()) } else { Err(found) }
    });
    // Sarsen's rules wait while the namespace receives nothing, so the test writes while it waits for them.
    let keep_writing = || {
        let alive = [Series::named("alive", "of", "test").sample(now_ms(), 1.0)];
        sarsen.client.post_bytes("/api/v1/write", &v1::request(&alive).snappy())
    };

    for (phase, loads) in PHASES.into_iter().enumerate() {
        // The samples arrive before their time, so that no turn sees only some of them.
        let at_ms = now_ms() + 2_000;
        let value = |load: f64| if load.is_nan() { f64::from_bits(0x7ff0_0000_0000_0002) } else { load };
        let series = ["a", "b", "c"]
            .into_iter()
            .zip(loads)
            .map(|(host, load)| Series::named("load", "host", host).sample(at_ms, value(load)));
        let series: Vec<_> =
            series.chain([Series::named("phase", "of", "test").sample(at_ms, phase as f64)]).collect();
        for client in clients {
            assert_eq!(
                client.post_bytes("/api/v1/write", &v1::request(&series).snappy()).expect("an answer").0,
                204
            );
        }
        for client in clients {
            until("the phase to outlast `for`", BOUND, || {
                keep_writing()?;
                let query =
                    format!("timestamp(rule:phase) > {} and rule:phase == {phase}", at_ms as f64 / 1e3 + 3.0);
                if client.instant(&query, now().as_secs_f64())?.is_empty() {
                    Err("no later turn".into())
                } else {
                    Ok(())
                }
            });
        }
        until("equal series and notifications", BOUND, || {
            keep_writing()?;
            let [expected, found] = [(&prometheus.client, &theirs), (&sarsen.client, &ours)]
                .map(|(client, to)| (recorded(client), notified(to)));
            if expected.0.is_ok() && expected == found {
                Ok(())
            } else {
                Err(format!("phase {phase}: {found:#?} instead of {expected:#?}"))
            }
        });
    }
    let count = |status: &str| ours.notified().iter().filter(|alert| alert["status"] == status).count();
    assert_eq!((count("firing"), count("resolved")), (5, 4), "{:#?}", notified(&ours));

    let fields = "type name query duration keepFiringFor labels annotations state health";
    let [expected, found] = clients.map(|client| {
        let rules =
            client.get("/api/v1/rules").expect("an answer").json()["data"]["groups"][0]["rules"].take();
        // Prometheus leaves out empty labels and a `keepFiringFor` of 0.
        let field = |rule: &Value, name| {
            Some(rule[name].clone()).filter(|value| *value != json!({}) && *value != 0).unwrap_or_default()
        };
        rules
            .as_array()
            .expect("a list")
            .iter()
            .map(|rule| fields.split(' ').map(|name| field(rule, name)).collect())
            .collect::<Vec<Value>>()
    });
    assert_eq!(found, expected);
}

#[test]
#[ignore = "needs prometheus-alertmanager"]
fn alerts_reach_a_protected_alertmanager_although_another_is_down() {
    let (dir, authority) =
        (tempfile::tempdir().expect("a temporary folder can be made"), Authority::new("authority"));
    let own = authority.issue("sarsen", 100);
    own.save(dir.path(), "client");
    authority.issue("127.0.0.1", 100).save(dir.path(), "server");
    save(dir.path().join("ca.crt"), &authority.pem);
    let web = json!({
        "tls_server_config": {
            "cert_file": "server.crt", "key_file": "server.key",
            "client_ca_file": "ca.crt", "client_auth_type": "RequireAndVerifyClientCert",
        },
        "basic_auth_users": {"user": bcrypt::hash("secret", 4).expect("a hash")},
    });
    let web = format!("--web.config.file={}", save(dir.path().join("web.yml"), &web.to_string()));
    let secure = |client: Client| client.secured(&authority.pem, Some(&own), Some("Basic dXNlcjpzZWNyZXQ="));
    let alertmanager =
        Alertmanager::start_with(&dir.path().join("alertmanager"), "127.0.0.1", &[&web], secure);
    let credentials = "{ca_file: ca.crt, cert_file: client.crt, key_file: client.key, username: user, password_file: password}";
    let credentials = save(dir.path().join("credentials.yml"), credentials);
    save(dir.path().join("password"), "wrong\n");
    let rules =
        save(dir.path().join("rules.yml"), "groups: [{name: g, rules: [{alert: Always, expr: vector(1)}]}]");
    let urls = format!("http://127.0.0.1:{},{}", free_port(), alertmanager.client.url());
    let arguments =
        ["--rule-files", &rules, "--alertmanager-urls", &urls, "--alertmanager-config-file", &credentials];
    let sarsen = Sarsen::start_with(dir.path(), free_port(), &arguments);
    sarsen.process.await_output("HTTP 401");
    save(dir.path().join("password"), "secret\n");
    let alert =
        until("the alert", BOUND, || alertmanager.notified().pop().ok_or_else(|| sarsen.process.output()));
    assert_eq!(alert["labels"], json!({"alertname": "Always"}));
    let link = format!("{}/graph?g0.expr=vector%281%29&g0.tab=1", sarsen.client.url());
    assert_eq!(alert["generatorURL"], link);
}

#[test]
#[ignore = "needs root and prometheus-alertmanager"]
fn alerts_reach_every_alertmanager_behind_a_name() {
    if !tests::namespaces::inside() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    tests::namespaces::run("ip link set lo up");
    // Nothing listens at the first address.
    let hosts = file("hosts", "127.0.0.2 alerts\n127.0.0.3 alerts\n127.0.0.4 alerts\n");
    tests::namespaces::run(&format!("mount --bind {hosts} /etc/hosts"));
    let port = free_port();
    let replicas = ["127.0.0.3", "127.0.0.4"]
        .map(|ip| Alertmanager::start(&dir.path().join(ip), &format!("{ip}:{port}")));
    let rules = file("rules.yml", "groups: [{name: g, interval: 1s, rules: [{alert: A, expr: vector(1)}]}]");
    let flags = ["--rule-files", &rules, "--alertmanager-urls", &format!("http://alerts:{port}")];
    let _node = Sarsen::start_with(dir.path(), free_port(), &flags);
    for replica in &replicas {
        until("the alert", BOUND, || replica.notified().pop().ok_or(replica.client.base().to_owned()));
    }
}
