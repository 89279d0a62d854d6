//! Tests of read errors and damage that hit all copies at once.

use super::loss::sarsen;
use super::*;
use std::fs;
use std::path::{Path, PathBuf};
use tests::faulty_disk::FaultyDisk;
use tests::peers;
use tests::process::{BOUND, free_port};
use tests::random::{Random, now};
use tests::until::until;

const WINDOW_MS: i64 = 7_200_000;
const PAGE_BYTES: usize = 32 << 10;

fn one_shard() -> Settings {
    Settings { environment: vec![("SARSEN_SHARDS", "1".into())] }
}

/// Moves a node's samples from memory to blocks, as a side effect of a snapshot.
fn flush(node: &Member) -> Result<String, String> {
    let to = node.dir.join("snapshot");
    let outcome = sarsen(node, &["snapshot", to.to_str().expect("a path of text")]);
    let _ = fs::remove_dir_all(to);
    outcome
}

/// Writes samples in the text format to every copy.
pub fn import_to_all(node: &Member, text: &str) {
    until("a write to all copies", PATIENCE, || {
        let answer =
            node.client.send("POST", "/api/v1/import/prometheus?consistency=all", &[], text.as_bytes())?;
        if answer.status == 204 { Ok(()) } else { Err(answer.body) }
    });
}

fn flush_all(cluster: &Cluster) {
    for node in &cluster.nodes {
        flush(node).unwrap();
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .map(|entry| entry.expect("a folder can be listed").path())
        .collect()
}

pub fn metric(node: &Member, name: &str) -> f64 {
    let text = node.client.get("/metrics").expect("an answer").body;
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()).expect(name)
}

/// Returns the number of samples of `history`, and the warnings.
fn count_history(node: &Member) -> Result<(u64, String), String> {
    let query = "sum(count_over_time(history[100d])) or vector(0)";
    let answer = node.client.form("/api/v1/query", &[("query", query)])?;
    let json = answer.json();
    let count = json["data"]["result"][0]["value"][1].as_str().and_then(|count| count.parse().ok());
    Ok((count.ok_or(answer.body)?, json["warnings"][0].as_str().unwrap_or_default().to_owned()))
}

/// Waits until every node is safe, has all `samples` of `history`, and has no file in quarantine.
fn await_whole(cluster: &Cluster, samples: u64) {
    for node in &cluster.nodes {
        until("the whole history", BOUND, || {
            let (count, warning) = count_history(node)?;
            assert!(
                count == samples || !warning.is_empty(),
                "{count} of {samples} samples, without a warning"
            );
            let status = node.status()?;
            let kept = files(&node.dir.join("data/quarantine"));
            let is_whole = warning.is_empty() && kept.is_empty() && status["damage"] == serde_json::json!([]);
            if is_whole && status["safety"] != "unavailable" {
                Ok(())
            } else {
                Err(format!("{kept:?} {status}"))
            }
        });
        node.client.await_condition("gap", false);
    }
}

fn prometheus_writes_through_read_errors(nodes: usize) {
    let dir = folder();
    let reads = FaultyDisk::in_folder(dir.path());
    let mut settings = one_shard();
    settings.environment.extend(reads.environment());
    let cluster = Cluster::start_with(dir.path(), nodes, &settings);
    let first = &cluster.nodes[0];

    // A shard with more than 512 blocks is merged without a quiet period. Each flush writes 16.
    let start = yesterday() - 34 * 16 * WINDOW_MS;
    let write_history = |first_ms: i64, step_ms: i64| {
        let text: String =
            (0..16).map(|number| format!("history 1 {}\n", first_ms + number * step_ms)).collect();
        import_to_all(first, &text);
        flush_all(&cluster);
    };
    (0..32).for_each(|round| write_history(start + 16 * round * WINDOW_MS, WINDOW_MS));
    let history_end = now();

    // Prometheus does not send samples from before its queue has started, so the target appears only afterwards.
    let targets = dir.path().join("targets.json");
    let port = free_port();
    let url = format!("{}/api/v1/write", first.client.base());
    let config = peers::scrape_config(&[("early", port)])
        + &format!(
            "  - {{job_name: compared, file_sd_configs: [{{files: [{targets:?}], refresh_interval: 1s}}]}}\n"
        )
        + &format!("remote_write: [{{url: '{url}', queue_config: {{batch_send_deadline: 1s}}}}]\n");
    let prometheus = peers::prometheus_with(dir.path(), port, &config, &[]);
    let await_result = |client: &Client, query: &str| {
        until(query, PATIENCE + Duration::from_secs(30), || {
            let found = client.instant(query, now().as_secs_f64())?;
            if found.is_empty() { Err(prometheus.process.output()) } else { Ok(()) }
        });
    };
    let await_scrapes = |count| {
        await_result(&prometheus.client, &format!("count_over_time(up{{job='compared'}}[1h]) >= {count}"))
    };
    await_result(&first.client, "up");
    fs::write(&targets, format!(r#"[{{"targets": ["127.0.0.1:{port}"]}}]"#)).expect("a file");
    await_scrapes(3);

    // First only the old files fail, so that a flush succeeds and starts a merge. Then all files fail.
    reads.fail_until(history_end);
    write_history(start + 1, 32 * WINDOW_MS);
    for node in &cluster.nodes {
        node.client.await_condition("damage", true);
    }
    assert!(count_history(first).unwrap_err().contains("unavailable"));
    let export = first.client.get("/api/v1/export?match[]=history&partial=true").expect("an answer");
    assert!(export.status == 503 || export.header("Warning").is_some(), "{export:?}");
    await_scrapes(33);
    reads.fail_until(now() + Duration::from_secs(3_600));
    for node in &cluster.nodes {
        assert!(flush(node).unwrap_err().contains("Input/output error"));
        assert_eq!(metric(node, "sarsen_storage_blocks_merged_total"), 0.0);
    }
    await_scrapes(65);
    reads.end();

    await_scrapes(68);
    let end = now().as_secs() as f64;
    await_whole(&cluster, 33 * 16);
    flush_all(&cluster);
    // Compared as text, because NaN differs from itself.
    let samples = |client: &Client| client.instant("{job='compared'}[1h]", end).map(|all| format!("{all:?}"));
    for node in &cluster.nodes {
        node.process.as_ref().expect("the node runs").await_output("merged blocks");
        assert_eq!(count_history(node), Ok((33 * 16, String::new())));
        until("the samples that Prometheus has", PATIENCE, || {
            match (samples(&node.client)?, samples(&prometheus.client)?) {
                (ours, theirs) if ours == theirs && ours.contains("go_goroutines") => Ok(()),
                (ours, theirs) => Err(format!("{} and {} bytes", ours.len(), theirs.len())),
            }
        });
    }
}

#[test]
#[ignore = "needs prometheus"]
fn prometheus_loses_nothing_to_a_minute_of_read_errors_on_three_nodes() {
    prometheus_writes_through_read_errors(3);
}

#[test]
#[ignore = "needs prometheus"]
fn prometheus_loses_nothing_to_a_minute_of_read_errors_on_one_node() {
    prometheus_writes_through_read_errors(1);
}

/// Starts a cluster in which each node has one block of several pages, with one series.
fn start_with_one_block(dir: &Path, nodes: usize) -> Cluster {
    let cluster = Cluster::start_with(dir, nodes, &one_shard());
    let mut random = Random::announced("damage");
    let start = (yesterday() / WINDOW_MS - 1) * WINDOW_MS;
    let sample =
        |number: i64| format!("history {} {}\n", f64::from_bits(random.number() >> 2), start + number);
    import_to_all(&cluster.nodes[0], &(0..SAMPLES as i64).map(sample).collect::<String>());
    flush_all(&cluster);
    cluster
}

/// Number of samples in the block of [`start_with_one_block`].
const SAMPLES: u64 = 20_000;

/// Stops all nodes, flips a bit in the page `page_of(node)` of each node's block, and starts them again.
fn corrupt_all(cluster: &mut Cluster, page_of: impl Fn(usize) -> usize) {
    cluster.nodes.iter_mut().for_each(Member::terminate);
    for (number, node) in cluster.nodes.iter_mut().enumerate() {
        let [block] = &files(&node.dir.join("data/blocks/default/0"))[..] else { panic!("not one block") };
        let mut bytes = fs::read(block).expect("a block can be read");
        assert!(bytes.len() > 4 * PAGE_BYTES);
        bytes[page_of(number) * PAGE_BYTES + 1_000] ^= 1;
        fs::write(block, bytes).expect("a block can be written");
        node.spawn();
    }
    cluster.nodes.iter_mut().for_each(Member::await_ready);
}

/// Waits until every node reports the gap in its status, its metrics and its answers.
fn await_gap(cluster: &Cluster) {
    for node in &cluster.nodes {
        until("a gap on every node", BOUND, || {
            let (count, warning) = count_history(node)?;
            assert!(
                count < SAMPLES && warning.contains("samples may be missing"),
                "{count} samples; {warning}"
            );
            let status = node.status()?;
            let holders = status["gaps"][0]["nodes"].as_array().map(Vec::len);
            if holders == Some(cluster.nodes.len()) { Ok(()) } else { Err(status.to_string()) }
        });
        let summary = node.await_safety("degraded")["summary"].to_string();
        assert!(summary.contains("a gap in shard 0 from 20"), "{summary}");
        assert_eq!(metric(node, r#"sarsen_condition{condition="gap"}"#), 1.0);
        for path in ["/api/v1/export?match[]=history", "/federate?match[]=history&start=0"] {
            let answer = node.client.get(path).expect("an answer");
            assert!(
                answer.header("Warning").is_some_and(|text| text.contains("may be missing")),
                "{answer:?}"
            );
        }
        let preview = sarsen(node, &["delete", "history", "--dry-run"]).unwrap();
        assert!(preview.contains("more may be deleted"), "{preview}");
        let later = node.client.form("/api/v1/query", &[("query", "history")]).expect("an answer").json();
        assert_eq!((later["status"].as_str(), later.get("warnings")), (Some("success"), None));
        assert_eq!(files(&node.dir.join("data/quarantine")).len(), 1);
    }
}

#[test]
fn three_copies_with_different_bad_pages_make_a_whole_one() {
    let dir = folder();
    let mut cluster = start_with_one_block(dir.path(), 3);
    corrupt_all(&mut cluster, |node| node + 1);
    await_whole(&cluster, SAMPLES);
    cluster.await_safe();
}

#[test]
fn a_gap_stays_visible_until_a_restore_fills_it() {
    let dir = folder();
    let mut cluster = start_with_one_block(dir.path(), 3);
    let backups = dir.path().join("backups");
    let backups = backups.to_str().expect("a path of text");
    sarsen(&cluster.nodes[0], &["backup", "create", backups]).unwrap();
    corrupt_all(&mut cluster, |_| 1);
    await_gap(&cluster);
    cluster.nodes.iter_mut().for_each(Member::kill);
    cluster.nodes.iter_mut().for_each(Member::spawn);
    cluster.nodes.iter_mut().for_each(Member::await_ready);
    await_gap(&cluster);

    sarsen(&cluster.nodes[1], &["backup", "restore", backups, "--yes"]).unwrap();
    await_whole(&cluster, SAMPLES);
    cluster.await_safe();
}

#[test]
fn a_gap_stays_visible_until_it_is_accepted() {
    let dir = folder();
    let mut cluster = start_with_one_block(dir.path(), 1);
    corrupt_all(&mut cluster, |_| 1);
    let node = &cluster.nodes[0];
    // The only copy fails its queries until the block is set aside.
    until("an answer", BOUND, || sarsen(node, &["query", "instant", "count_over_time(history[100d])"]));
    await_gap(&cluster);
    let accept = |arguments: &[&str]| sarsen(node, &[&["cluster", "accept-gaps"], arguments].concat());
    assert!(accept(&["--dry-run"]).unwrap().contains("SHARDS"));
    assert!(accept(&[]).unwrap_err().contains("--through 1 --yes"));
    assert!(accept(&["--through", "0", "--yes"]).unwrap().contains("nothing to do"));
    await_gap(&cluster);

    let (left, _) = count_history(node).unwrap();
    assert!(accept(&["--yes"]).unwrap().contains("the gaps are accepted"));
    await_whole(&cluster, left);
}
