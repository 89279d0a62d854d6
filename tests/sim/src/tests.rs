//! Runs seeds with debug assertions.

use crate::operator::Operated;
use crate::suite::{Tally, describe, guarded, run_all};
use crate::{loss, outage, regressions, rot, rules, run};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Reads a number from an environment variable, which allows longer manual runs.
pub fn setting(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} is not a number")),
        Err(_) => default,
    }
}

#[test]
fn nothing_acknowledged_is_lost_whatever_fails_and_everything_heals() {
    let (first, seeds) = (setting("SIM_FIRST", 0), setting("SIM_SEEDS", 400));
    println!("SIM_FIRST={first} SIM_SEEDS={seeds}");
    let tally = run_all(first..first + seeds, 2, false, || ());
    let failures: Vec<String> = tally.failures.iter().map(describe).collect();
    assert!(
        failures.is_empty(),
        "{} of {} seeds failed\n{}",
        failures.len(),
        tally.seeds,
        failures.join("\n")
    );
    println!("{tally}");
    // Guard against a vacuous pass: the seeds must do real work and hit real faults.
    let work = tally.acknowledged > 100 * seeds && tally.answered.0 > 50 * seeds && tally.delegated > seeds;
    let trouble = tally.faults > seeds && tally.removed > seeds / 4 && tally.epochs > 4 * seeds;
    let copied = tally.imported.0 > seeds / 8 && tally.moved_namespaces > seeds / 100;
    let Operated { granted, heals, lost_under_way, replaced_again, stale, repeated } = tally.operated;
    let hard = heals.min(lost_under_way).min(replaced_again) > seeds / 200;
    let operated = granted > seeds / 4 && hard && stale.min(repeated) > seeds / 20;
    assert!(work && trouble && copied && operated, "the seeds do too little");
}

/// Runs a tenth of the usual number of seeds of a scenario, and asserts that they pass.
fn run_scenario(first_seed: u64) -> Tally {
    let first = first_seed + setting("SIM_FIRST", 0);
    let tally = run_all(first..first + setting("SIM_SEEDS", 400) / 10, 2, false, || ());
    let failures: Vec<String> = tally.failures.iter().map(describe).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    println!("{tally}");
    tally
}

#[test]
fn an_accepted_loss_loses_only_what_it_announces() {
    let tally = run_scenario(loss::FIRST_SEED);
    assert!(tally.removed > tally.seeds && tally.excused > 0, "the seeds do too little");
}

#[test]
fn a_passing_error_of_all_disks_loses_nothing() {
    let tally = run_scenario(outage::FIRST_SEED);
    assert!(tally.gaps > 0, "the seeds do too little");
}

#[test]
fn lasting_damage_loses_only_what_no_disk_has_and_says_so() {
    let tally = run_scenario(rot::FIRST_SEED);
    assert!(tally.gaps > tally.seeds && tally.excused > 0, "the seeds do too little");
}

#[test]
fn no_fault_resolves_an_alert_restarts_its_for_or_leaves_a_hole() {
    let first = rules::FIRST_SEED + setting("SIM_FIRST", 0);
    let tally = run_all(first..first + setting("SIM_RULES_SEEDS", 8), 2, false, || ());
    let failures: Vec<String> = tally.failures.iter().map(describe).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn the_same_seed_is_the_same_run() {
    for seed in (0..20).chain([rules::FIRST_SEED, loss::FIRST_SEED, outage::FIRST_SEED, rot::FIRST_SEED]) {
        let (once, again) = (run(seed, true).trace, run(seed, true).trace);
        assert!(once.is_some() && once == again, "seed {seed} is not the same twice");
    }
}

#[test]
fn what_was_found_once_is_not_there_any_more() {
    for (name, seed) in regressions::ALL {
        let report = guarded(*seed);
        assert!(report.violation.is_none(), "{name}: {}", describe(&report));
    }
}
