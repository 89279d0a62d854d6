//! Runs generated histories and saved scripts.

use super::*;
use crate::suite::{Tally, describe, run_all};
use crate::tests::setting;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Default number of generated histories.
const HISTORIES: u64 = 100;
/// Default number of comparisons with a twin.
const TWINS: u64 = 8;
/// Default number of calm histories.
const CALM_DAYS: u64 = 20;
/// Maximum number of further histories that run until the rare operations have taken effect too.
const EXTRA_HISTORIES_MAX: u64 = 500;
/// Number of seeds with which a script may try to show its failure. Any change of timing can shift a race.
const ATTEMPTS: u64 = 20;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts")
}

pub fn saved(file: impl AsRef<Path>) -> Script {
    let text = std::fs::read_to_string(folder().join(&file)).unwrap();
    text.parse().unwrap_or_else(|error| panic!("{}: {error:#}", file.as_ref().display()))
}

/// Returns the script with its own seed, and then with others.
pub fn variants(script: Script) -> impl Iterator<Item = Script> {
    (0..ATTEMPTS).map(move |offset| {
        let mut variant = script.clone();
        variant.cluster.seed += offset;
        variant
    })
}

/// Runs generated histories, and panics with the shortest script of the first that fails.
fn run_generated(seeds: Range<u64>) -> Tally {
    println!("seeds {seeds:?}");
    let tally = run_all(seeds, 2, || ());
    if let Some(failure) = tally.failures.first() {
        let (script, message) = shrink(generate(failure.seed)).expect("the failure is not repeatable");
        panic!("{}\n# {message}\n{script}\n{tally}", describe(failure));
    }
    println!("{tally}");
    tally
}

#[test]
fn a_few_histories_keep_the_promises() {
    let first = FIRST_SEED + setting("SIM_FIRST", 0);
    let tally = run_generated(first..first + setting("SIM_HISTORIES", HISTORIES) / 4);
    assert_ne!(missing_effects(&tally.effects), missing_effects(&Default::default()), "nothing took effect");
}

#[test]
fn histories_keep_the_promises_and_use_every_operation() {
    let first = FIRST_SEED + setting("SIM_FIRST", 0);
    let mut seeds = first..first + setting("SIM_HISTORIES", HISTORIES);
    let end = seeds.end + EXTRA_HISTORIES_MAX;
    let mut missing = missing_effects(&Default::default());
    let mut verdicts = Verdicts::default();
    while !missing.is_empty() {
        assert!(seeds.start < end, "these never took effect: {missing:?}");
        let tally = run_generated(seeds.clone());
        verdicts.add(&tally.verdicts);
        missing.retain(|effect| missing_effects(&tally.effects).contains(effect));
        seeds = seeds.end..seeds.end + 20;
    }
    assert!(
        verdicts.mostly_excused().is_empty(),
        "these checks were mostly excused: {:?}",
        verdicts.mostly_excused()
    );
}

#[test]
fn panels_of_rollups_and_summaries_agree_with_a_twin() {
    let first = setting("SIM_FIRST", 0);
    let mut failures = Vec::new();
    for seed in first..first + setting("SIM_TWINS", TWINS) {
        let cluster = match seed % 4 {
            0 => format!("Cluster nodes=3 seed={seed} rough=true\nOutage node={} time=20s", seed / 4 % 3),
            _ => format!("Cluster nodes=1 seed={seed}"),
        };
        let script: Script = format!("{cluster}\nTwin variant={seed}").parse().unwrap();
        failures.extend(run(&script, false).violation.map(|violation| format!("# {violation}\n{script}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn calm_histories_store_the_elected_replica_and_postpone_no_turn() {
    let first = setting("SIM_FIRST", 0);
    let mut failures = Vec::new();
    for seed in first..first + setting("SIM_CALM_DAYS", CALM_DAYS) {
        let nodes = [1, 3, 1, 5, 1][seed as usize % 5];
        let text =
            format!("Cluster nodes={nodes} seed={seed}\nCalm variant={seed} restarts={}", seed % 2 == 1);
        let script: Script = text.parse().unwrap();
        failures.extend(run(&script, false).violation.map(|violation| format!("# {violation}\n{script}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_seed_and_its_printed_script_give_the_same_trace() {
    for seed in FIRST_SEED..FIRST_SEED + setting("SIM_HISTORIES", HISTORIES) / 20 {
        let printed = generate(seed).to_string().parse().unwrap();
        let [first, second] = [generate(seed), printed].map(|script| run(&script, true).trace.unwrap());
        assert_eq!(first.lines().zip(second.lines()).find(|(a, b)| a != b), None, "seed {seed}");
        assert_eq!(first.len(), second.len(), "seed {seed}");
    }
}

#[test]
fn saved_scripts_pass() {
    let files = folder().read_dir().unwrap().map(|entry| entry.unwrap().file_name());
    let mut failures = Vec::new();
    for file in files {
        if let Some(violation) = run(&saved(&file), false).violation {
            failures.push(format!("{}: {violation}", file.display()));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn shrinking_keeps_only_the_steps_that_cause_the_failure() {
    let write = "Write ns=default ago=0s count=1 every=1m series=2 value=1\n";
    let delete = "Delete ns=default\n";
    let script =
        format!("Cluster nodes=3 seed=1\nSet ns=a to=\n{write}Flush\nSkip time=1d\n{delete}Backup\n");
    planted::activate(Some(planted::Bug::PreviewOneSeries));
    let (shrunk, _) = shrink(script.parse().unwrap()).unwrap();
    assert_eq!(shrunk.to_string(), format!("Cluster nodes=1 seed=1\n{write}{delete}"));
}

#[test]
fn a_run_without_steps_reports_its_missing_effects() {
    let missing = missing_effects(&run(&"Cluster nodes=1 seed=1".parse().unwrap(), false).effects);
    assert!(
        ["Write", "check Ownership", "fault Kill"].iter().all(|name| missing.contains(&name.to_string()))
    );
}

#[test]
fn steps_that_test_nothing_are_refused_or_reported() {
    let parse = |step: &str| format!("Cluster nodes=1 seed=1\n{step} # comment").parse::<Script>();
    for step in
        ["Use node=1", "Scrape ns=a replica=z", "Set ns=a to=retension=2d", "Set ns=a to=downsample=1d:60d"]
    {
        assert!(parse(step).is_err(), "{step}");
    }
    for step in ["Undo", "Read ns=typo", "Restore newer=0"] {
        assert!(run(&parse(step).unwrap(), false).remarks[0].starts_with(step));
    }
}
