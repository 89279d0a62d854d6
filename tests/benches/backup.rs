//! Compares a backup to a folder with a durable `cp` of the same blocks, and times a verification and a restore.
//!
//! `cargo build --release && cargo bench -p tests --bench backup -- [SERIES] [DAYS]`. The files are in the page cache.

#[path = "../tests/it/backup/history.rs"]
mod history;

use std::process::Command;
use std::time::Instant;
use tests::cluster::{Member, Settings};
use tests::process::binary;

const ROUNDS: usize = 3;

fn main() {
    let numbers: Vec<u64> = std::env::args().filter_map(|argument| argument.parse().ok()).collect();
    let (series, days) = (*numbers.first().unwrap_or(&2_000), *numbers.get(1).unwrap_or(&8));
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let bytes = history::write(&dir.path().join("original/data"), 64, series, days as i64);
    let [original, restored] = ["original", "restored"].map(|name| {
        let mut node = Member::new(&dir.path().join(name), &Settings::default(), &[], None);
        node.start();
        node
    });
    let seconds = |script: &str, node: &Member| {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", script])
            .current_dir(dir.path())
            .env("SARSEN", binary())
            .env("SARSEN_URL", node.client.url());
        let began = Instant::now();
        let output = shell.output().expect("a shell starts");
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        began.elapsed().as_secs_f64()
    };
    let report = |what: &str, seconds: f64| {
        println!("{what:12} {seconds:7.2} s {:7.0} MB/s", bytes as f64 / seconds / 1e6)
    };
    println!("{bytes} bytes in blocks");
    let mut ratios = Vec::new();
    for _ in 0..ROUNDS {
        let copy = [
            "cp -r --reflink=never original/data/blocks copy; sync -f copy",
            "$SARSEN backup create $PWD/copy",
        ];
        let [cp, backup] = copy.map(|script| {
            seconds("rm -rf copy; sync -f .", &original);
            seconds(script, &original)
        });
        report("cp and sync", cp);
        report("backup", backup);
        ratios.push(cp / backup);
    }
    ratios.sort_by(f64::total_cmp);
    println!("a backup has {:.2} of the speed of cp (median)", ratios[ROUNDS / 2]);
    report("unchanged", seconds("$SARSEN backup create", &original));
    report("verify", seconds("$SARSEN backup verify", &original));
    report("restore", seconds("$SARSEN backup restore $PWD/copy", &restored));
}
