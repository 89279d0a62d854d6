//! Checks the manual's tables of metrics, alerts and error messages against their sources.

use super::guard::files;
use super::*;
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use tests::certificates::{Authority, save};
use tests::cluster::{Cluster, Settings};

/// Returns the rows of the table of metrics for a scrape. Fails if a metric has no sample to show its labels.
fn metric_rows(scrape: &str) -> Result<String, String> {
    let label = Regex::new(r#"[{,](\w+)=""#).expect("a pattern");
    let mut rows = BTreeMap::new();
    for family in scrape.split("# HELP ").skip(1) {
        let mut lines = family.lines();
        let (name, help) = lines.next().and_then(|line| line.split_once(' ')).expect("a help text");
        let (_, kind) = lines.next().and_then(|line| line.rsplit_once(' ')).expect("a type");
        let samples: Vec<&str> = lines.collect();
        if samples.is_empty() {
            return Err(format!("{name} has no sample; make this test cause one"));
        }
        let labels = samples.iter().flat_map(|sample| label.captures_iter(sample));
        let labels: BTreeSet<String> = labels.map(|found| format!("`{}`", &found[1])).collect();
        let labels = Vec::from_iter(labels).join(", ");
        rows.insert(name, format!("| `{name}` | {kind} | {labels} | {} |\n", help.trim_end_matches('.')));
    }
    Ok(rows.into_values().collect())
}

#[test]
fn the_page_of_metrics_lists_every_metric_with_its_type_labels_and_help() {
    // Some metrics exist only with a peer, a certificate, a job, a second namespace, a warning or a rejected request.
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    Authority::new("authority").issue("127.0.0.1", 100).save(dir.path(), "node");
    let web = "{tls_server_config: {cert_file: node.crt, key_file: node.key}, allow_plain_http: true}";
    let environment = vec![
        ("SARSEN_WEB_CONFIG_FILE", save(dir.path().join("web.yml"), web)),
        ("SARSEN_LIMITS_WRITE_BODY_BYTES_MAX", "1MiB".into()),
        ("SARSEN_ALERTMANAGER_URLS", format!("http://127.0.0.1:{}", tests::process::free_port())),
    ];
    let cluster = Cluster::start_with(dir.path(), 2, &Settings { environment });
    let client = &cluster.nodes[0].client;
    client.data("/api/v1/admin/namespaces", &[("second.series_max", "1000")]).expect("a namespace");
    let job = client.form("/api/v1/admin/cluster/replication-factor", &[("factor", "3")]);
    assert_eq!(job.expect("an answer").status, 200);
    assert_eq!(client.post_bytes("/api/v1/write?stray=1", &vec![0; 2 << 20]).expect("an answer").0, 413);
    let rows = until("a sample of every metric", BOUND, || metric_rows(&client.get("/metrics")?.body));

    let page = page::read("docs/reference/metrics.md");
    let wanted = format!("{}|---|\n{rows}", page.rsplit_once("|---|\n").expect("a table").0);
    if page != wanted {
        let path = save(std::env::temp_dir().join("sarsen-metrics.md"), &wanted);
        panic!("docs/reference/metrics.md differs from a node's metrics; copy {path} over it");
    }
}

#[test]
fn the_table_of_alerts_has_the_name_severity_and_duration_of_every_rule() {
    let rule = Regex::new(r"(?s)alert: (\w+).*?for: (\d+)m.*?severity: (\w+)").expect("a pattern");
    let rules = page::read("docs/monitoring/alerts.yaml");
    let wanted: Vec<String> = (rule.captures_iter(&rules).map(|found| found.extract().1))
        .map(|[name, minutes, severity]| {
            let minutes: u32 = minutes.parse().expect("a number");
            let mut units = [(1440, 'd'), (60, 'h'), (1, 'm')].into_iter();
            let (size, unit) = units.find(|(size, _)| minutes.is_multiple_of(*size)).expect("a unit");
            format!("| `{name}` | {severity} | {}{unit} |", minutes / size)
        })
        .collect();
    assert_eq!(wanted.len(), rules.matches("- alert:").count());
    let page = page::read("docs/operate/monitoring.md");
    let rows = page.lines().filter(|line| line.starts_with("| `Sarsen"));
    let rows: Vec<String> = rows.map(|row| row.split_inclusive('|').take(4).collect()).collect();
    assert_eq!(rows, wanted);
}

#[test]
fn every_message_that_troubleshooting_quotes_is_in_the_source() {
    let crates = ["model/src", "ingest/src", "database/src", "server/src", "cluster/control/src"];
    let sources: String =
        crates.iter().flat_map(|dir| files(dir, ".rs")).map(|path| page::read(&path)).collect();
    let code: String = sources.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let page = page::read("docs/operate/troubleshooting.md");
    let tables = page.split("\n\n").filter(|part| part.starts_with("| the message contains |"));
    let cells = tables.flat_map(str::lines).filter_map(|row| row.split('|').nth(1));
    let quoted: Vec<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(quoted.len() > 10, "{quoted:?}");
    let missing: Vec<_> = quoted.into_iter().filter(|message| !code.contains(message)).collect();
    assert_eq!(missing, [""; 0]);
}
