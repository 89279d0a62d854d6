//! Tests of node startup and shutdown.

use disk::{RealVfs, Vfs};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tests::client::Client;
use tests::files::copy;
use tests::process::{Process, Sarsen, free_port};
use tests::random::{now, now_ms};
use tests::until::until;
use tests::wire::{Series, v1};

fn folder() -> TempDir {
    tempfile::tempdir().expect("a temporary folder can be made")
}

fn write(client: &Client, series: &[Series]) -> u16 {
    client.send("POST", "/api/v1/write", &[], &v1::request(series).snappy()).expect("an answer").status
}

/// Queries the node's self-scraped `up` metric.
fn own_up(client: &Client) -> Result<f64, String> {
    let answer = client.instant("up{job=\"sarsen\"}", now().as_secs_f64())?;
    answer
        .values()
        .next()
        .and_then(|points| points.first())
        .map(|point| point.1)
        .ok_or("no series yet".into())
}

#[test]
fn an_empty_folder_becomes_a_node_that_prints_its_urls_and_answers_about_itself_at_once() {
    let dir = folder();
    let sarsen = Sarsen::start(dir.path());
    sarsen.process.await_output(&format!("http://127.0.0.1:{}", sarsen.port));

    // The node scrapes itself every 15 s, and for the first time at startup.
    let value = until("the node's own metrics", Duration::from_secs(5), || own_up(&sarsen.client));
    assert_eq!(value, 1.0);
}

#[test]
fn an_empty_folder_is_ready_in_less_than_300_ms() {
    let start = || {
        let (dir, start) = (folder(), Instant::now());
        let sarsen = Sarsen::start(dir.path());
        let ready = start.elapsed();
        println!("ready after {ready:?}, {} KiB resident", sarsen.process.memory() >> 10);
        ready
    };
    // Take the fastest of several starts, because other tests run concurrently.
    let best = (0..8).map(|_| start()).min().expect("several starts");
    assert!(best < Duration::from_millis(300), "{best:?}");
}

#[test]
fn a_node_at_rest_needs_less_than_60_mb() {
    let dir = folder();
    let sarsen = Sarsen::start(dir.path());
    until("the node's own metrics", Duration::from_secs(5), || own_up(&sarsen.client));
    let peak = sarsen.process.memory_peak();
    // The code of a debug build has over 60 MB, and the page cache decides how much of it is mapped.
    let data = peak.saturating_sub(sarsen.process.memory_of_files());
    assert!(data < 12_000_000, "{data} bytes without the program");
    if std::env::var_os("SARSEN_BIN").is_some() {
        assert!(peak < 60_000_000, "{peak} bytes");
    }
}

#[test]
fn what_was_written_is_there_after_a_restart_and_sigterm_ends_with_success() {
    let dir = folder();
    let mut sarsen = Sarsen::start(dir.path());
    let at = now_ms() / 1000 * 1000;
    let series =
        |k: i64| Series::named("kept", "k", &k.to_string()).sample(at - 60_000, k as f64).sample(at, 0.5);
    let batch: Vec<Series> = (0..100).map(series).collect();
    assert_eq!(write(&sarsen.client, &batch), 204);

    assert!(sarsen.process.terminate().success(), "{}", sarsen.process.output());
    let sarsen = Sarsen::start_at(dir.path(), sarsen.port);
    let answer = sarsen.client.instant("kept[5m]", at as f64 / 1e3).unwrap();
    assert_eq!(answer.len(), 100);
    for (labels, points) in answer {
        let k: f64 = labels["k"].parse().unwrap();
        assert_eq!(points, [((at - 60_000) as f64 / 1e3, k), (at as f64 / 1e3, 0.5)]);
    }
}

#[test]
fn a_second_process_on_the_same_folder_is_refused_and_told_why() {
    let dir = folder();
    let first = Sarsen::start(dir.path());
    let mut second = Sarsen::spawn(dir.path(), free_port(), &[]);
    assert!(!second.process.await_end().success());
    let output = second.process.output();
    let data = dir.path().join("data");
    assert!(output.contains(data.to_str().unwrap()), "the folder is not named:\n{output}");
    assert!(output.contains("another process has"), "the cause is not named:\n{output}");
    assert!(first.client.is_ok("/-/ready"), "the first process goes on");
}

#[test]
fn a_port_that_is_taken_is_named_in_the_error() {
    let (one, two) = (folder(), folder());
    let first = Sarsen::start(one.path());
    let mut second = Sarsen::spawn(two.path(), first.port, &[]);
    assert!(!second.process.await_end().success());
    let output = second.process.output();
    assert!(output.contains(&first.port.to_string()), "{output}");
}

#[test]
fn a_flag_that_does_not_exist_is_refused_by_name() {
    let dir = folder();
    let mut command = std::process::Command::new(tests::process::binary());
    command.args(["server", "--no-such-flag"]);
    let mut process = Process::start("sarsen", &mut command, &dir.path().join("log"));
    assert!(!process.await_end().success());
    assert!(process.output().contains("--no-such-flag"), "{}", process.output());
}

/// Writes 100 series, each with one sample `seconds` in the past.
fn write_before(client: &Client, seconds: i64) {
    let at = now_ms() - seconds * 1000;
    let batch: Vec<Series> =
        (0..100).map(|k: i64| Series::named("kept", "k", &k.to_string()).sample(at, k as f64)).collect();
    assert_eq!(write(client, &batch), 204);
}

fn count(client: &Client) -> f64 {
    let answer = client.instant("sum(count_over_time(kept[10m]))", now().as_secs_f64()).expect("an answer");
    answer.values().flatten().map(|point| point.1).sum()
}

fn refused(dir: &Path) -> String {
    let mut process = Sarsen::spawn(dir, free_port(), &[]).process;
    let status = process.await_end();
    assert!(!status.success(), "{}", process.output());
    process.output()
}

#[test]
fn a_node_alone_does_not_start_without_a_part_of_its_data_until_its_owner_decides() {
    let dir = folder();
    let mut sarsen = Sarsen::start_silent(dir.path(), free_port());
    write_before(&sarsen.client, 60);
    sarsen.client.drain();
    write_before(&sarsen.client, 30);
    assert!(sarsen.process.terminate().success());
    let (data, away) = (dir.path().join("data"), dir.path().join("away"));
    for part in ["wal", "blocks"] {
        RealVfs.rename(&data.join(part), &away).expect("a folder can be renamed");
        let said = refused(dir.path());
        assert!(said.contains(&format!("{part}/")) && said.contains("Restore the missing files"), "{said}");
        copy(&away, &data.join(part));
        fs::remove_dir_all(&away).expect("a folder can be removed");
        let mut sarsen = Sarsen::start_silent(dir.path(), free_port());
        assert_eq!(count(&sarsen.client), 200.0, "{part}");
        assert!(sarsen.process.terminate().success());
    }
    fs::remove_dir_all(data.join("wal")).expect("a folder can be removed");
    refused(dir.path());
    RealVfs.remove(&data.join("contents")).expect("a file can be removed");
    let sarsen = Sarsen::start_silent(dir.path(), free_port());
    assert_eq!(count(&sarsen.client), 100.0);
}

#[test]
fn a_copy_of_a_running_directory_is_whole_or_refused() {
    let dir = folder();
    let sarsen = Sarsen::start_silent(dir.path(), free_port());
    write_before(&sarsen.client, 60);
    let data = dir.path().join("data");
    let whole = dir.path().join("whole");
    copy(&data, &whole.join("data"));
    // Simulate an inconsistent backup: `blocks` was copied before a flush, and everything else after it.
    let torn = dir.path().join("torn");
    sarsen.client.drain();
    write_before(&sarsen.client, 30);
    copy(&data, &torn.join("data"));
    fs::remove_dir_all(torn.join("data/blocks")).expect("there were blocks");
    let said = refused(&torn);
    assert!(said.contains("a copy made while the server was running"), "{said}");
    let sarsen = Sarsen::start_silent(&whole, free_port());
    assert_eq!(count(&sarsen.client), 100.0);
}

#[test]
#[ignore = "needs prometheus"]
fn promtool_accepts_the_own_metrics() {
    let dir = folder();
    let sarsen = Sarsen::start(dir.path());
    let metrics = sarsen.client.get("/metrics").expect("an answer").body;
    let path = dir.path().join("metrics");
    std::fs::write(&path, metrics).expect("a file can be written");
    let command = format!("promtool check metrics < {}", path.display());
    let checked = Command::new("sh").args(["-c", &command]).output();
    let checked = checked.expect("promtool can be started");
    assert!(
        checked.status.success() && checked.stderr.is_empty(),
        "{}",
        String::from_utf8_lossy(&checked.stderr)
    );
}

#[test]
fn a_node_that_starts_below_its_disk_reserve_takes_no_write() {
    let dir = folder();
    let sarsen = Sarsen::start_with(dir.path(), free_port(), &["--limits-disk-free-min", "8000000TiB"]);
    assert_eq!(write(&sarsen.client, &[Series::named("m", "a", "b").sample(now_ms(), 1.0)]), 503);
}

#[test]
fn a_lowered_size_limit_is_announced_and_can_be_taken_back() {
    let dir = folder();
    let start = now_ms() - 3_600_000;
    let mut sarsen = Sarsen::start_silent(dir.path(), free_port());
    // Write incompressible values, which produce 2 MB of blocks.
    let series = |k: i64| {
        let noise = |series: Series, i: i64| series.sample(start + i, ((k * 5_000 + i) as f64).sin());
        (0..5_000).fold(Series::named("noise", "k", &k.to_string()), noise)
    };
    assert_eq!(write(&sarsen.client, &(0..50).map(series).collect::<Vec<_>>()), 204);
    sarsen.client.drain();
    assert!(sarsen.process.terminate().success());

    let mut sarsen = Sarsen::start_with(dir.path(), free_port(), &["--retention-bytes", "1MiB"]);
    let told = sarsen.client.await_condition("retention_shortened", true);
    assert!(
        told.contains("`retention_bytes` was lowered") && told.contains("back to 0 keeps them"),
        "{told}"
    );
    sarsen.process.kill();

    let sarsen = Sarsen::start(dir.path());
    sarsen.client.await_condition("retention_shortened", false);
    let stored = sarsen.client.instant("sum(count_over_time(noise[2h]))", now().as_secs_f64());
    assert_eq!(stored.unwrap().values().flatten().map(|point| point.1).sum::<f64>(), 250_000.0);
}
