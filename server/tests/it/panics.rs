//! Panics inside the engine, with the server's panic hook installed.
//!
//! Such a panic aborts the process, so the test re-runs itself as a child process. Every write that the child prints as
//! durable counts as acknowledged.

use model::{Batch, BatchSeries, Labels, Samples, Selection, Sink, Source, TimeRange, Timestamp};
use server::config::{LogFormat, LogLevel};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage::Engine;

/// Environment variable that marks the child process and holds its data directory.
const FOLDER: &str = "TEST_PANICS_FOLDER";

fn open(dir: &Path) -> Arc<Engine> {
    let drawn = AtomicU64::new(1);
    let random = move || u128::from(drawn.fetch_add(1, Ordering::Relaxed)) << 64 | 7;
    let options = storage::Options { shards: 1, disk_reserve_bytes: 0, ..storage::Options::new(dir, random) };
    Engine::open(Arc::new(disk::RealVfs), options, Arc::new(|| Timestamp(1_000_000)), &|_| ()).unwrap()
}

/// Builds a batch with one sample per name. If `torn`, the columns lack the last sample, so that reading it panics.
fn batch(engine: &Engine, names: &[&str], torn: bool) -> Arc<Batch> {
    let mut batch = Batch::default();
    for (i, name) in names.iter().enumerate() {
        let labels = Labels::from_pairs([("__name__", *name)]).unwrap();
        batch.series.push(BatchSeries {
            id: engine.key().id(labels.as_bytes()),
            checked: true,
            labels_at: batch.bytes.len() as u32,
            labels_len: labels.as_bytes().len() as u32,
            floats_at: i as u32,
            floats_len: 1,
            histograms_at: 0,
            histograms_len: 0,
        });
        batch.bytes.extend_from_slice(labels.as_bytes());
        batch.timestamps.push(1000);
        batch.values.push(name.len() as u64);
    }
    if torn {
        batch.timestamps.pop();
        batch.values.pop();
    }
    Arc::new(batch)
}

/// Appends and commits as the server does, and then prints each name as acknowledged.
fn write(engine: &Engine, names: &[&str]) {
    let appended = engine.append(&batch(engine, names, false), Default::default()).unwrap();
    assert!(appended.unknown.is_empty() && appended.rejected.is_empty());
    engine.commit().unwrap();
    names.iter().for_each(|name| println!("durable: {name}"));
}

#[test]
fn a_panic_in_the_middle_of_an_append_ends_the_process_and_loses_nothing_acknowledged() {
    if let Some(dir) = std::env::var_os(FOLDER) {
        server::log::init(LogFormat::Logfmt, LogLevel::Info);
        let engine = open(Path::new(&dir));
        write(&engine, &["before"]);
        let torn = batch(&engine, &["half", "bug"], true);
        catch_unwind(AssertUnwindSafe(|| engine.append(&torn, Default::default()).is_ok())).unwrap_err();
        // Simulate the sender's retry, which is handled by another thread.
        let again = std::thread::spawn(move || write(&engine, &["half", "later"]));
        return again.join().unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let name = "panics::a_panic_in_the_middle_of_an_append_ends_the_process_and_loses_nothing_acknowledged";
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command.args(["--exact", name, "--nocapture"]).env(FOLDER, dir.path()).output().unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));

    let engine = open(dir.path());
    let selection = Selection {
        matchers: vec![],
        range: TimeRange::ALL,
        series_max: 10,
        shards: None,
        account: Default::default(),
    };
    let found = engine.select(&selection).unwrap();
    let mut samples = Samples::default();
    let mut found: Vec<String> = (0..found.len())
        .map(|i| {
            found.read(i, TimeRange::ALL, &mut samples).unwrap();
            let labels = found.labels(i);
            let name = labels.get("__name__").unwrap();
            assert_eq!(samples.values[0].to_bits(), name.len() as u64, "{name} has another's value");
            name.to_string()
        })
        .collect();
    found.sort();
    let acknowledged = stdout.lines().filter_map(|line| Some(line.split_once("durable: ")?.1));
    for name in acknowledged {
        assert!(found.iter().any(|found| found == name), "{name} was acknowledged; there is {found:?}");
    }
    assert!(found.iter().any(|name| name == "before"), "{stdout}\n{stderr}");
    assert!(!output.status.success(), "{stdout}\n{stderr}");
    let last = stderr.lines().last().unwrap_or_default();
    assert!(last.contains("a bug stopped an append half way"), "{stderr}");
}
