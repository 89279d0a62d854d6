//! Runs seeds with debug assertions.

use crate::capacity::Buffer;
use crate::operator::Operated;
use crate::suite::{Tally, describe, guarded, run_more};
use crate::{full, large, loss, outage, regressions, rot, rules, run, sick};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Reads a number from an environment variable, which allows longer manual runs.
pub fn setting(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} is not a number")),
        Err(_) => default,
    }
}

/// Runs seeds in batches of `count`, and asserts that they pass. Guards against a vacuous pass by going on until the sum
/// of all batches `does_enough`.
fn run_batches(first_seed: u64, count: u64, does_enough: impl Fn(&Tally) -> bool) {
    let mut tally = Tally::default();
    for batch in 0..10 {
        let first = first_seed + setting("SIM_FIRST", 0) + batch * count;
        println!("seeds {:?}", first..first + count);
        tally = run_more(tally, first..first + count, 2, || ());
        let failures: Vec<String> = tally.failures.iter().map(describe).collect();
        assert!(failures.is_empty(), "{} of {count} seeds failed\n{}", failures.len(), failures.join("\n"));
        println!("{tally}");
        if does_enough(&tally) {
            return;
        }
    }
    panic!("the seeds do too little");
}

#[test]
fn nothing_acknowledged_is_lost_whatever_fails_and_everything_heals() {
    run_batches(0, setting("SIM_SEEDS", 400), |tally| {
        let seeds = tally.seeds;
        let work =
            tally.acknowledged > 100 * seeds && tally.answered.0 > 50 * seeds && tally.delegated > seeds;
        let trouble = tally.faults > seeds && tally.removed > seeds / 4 && tally.epochs > 4 * seeds;
        let copied = tally.imported.0 > seeds / 8 && tally.moved_namespaces > seeds / 100;
        let Operated { granted, heals, lost_under_way, replaced_again, stale, repeated } = tally.operated;
        let hard = heals.min(lost_under_way).min(replaced_again) > seeds / 200;
        let operated = granted > seeds / 4 && hard && stale.min(repeated) > seeds / 20;
        let filled = Buffer::ALL.iter().all(|buffer| tally.filled.get(buffer) > Some(&(seeds / 100)));
        work && trouble && copied && operated && filled
    });
}

/// Runs a scenario with a tenth of the usual number of seeds.
fn run_scenario(first_seed: u64, does_enough: impl Fn(&Tally) -> bool) {
    run_batches(first_seed, setting("SIM_SEEDS", 400) / 10, does_enough);
}

#[test]
fn an_accepted_loss_loses_only_what_it_announces() {
    run_scenario(loss::FIRST_SEED, |tally| tally.removed > tally.seeds && tally.excused > 0);
}

#[test]
fn a_passing_error_of_all_disks_loses_nothing() {
    run_scenario(outage::FIRST_SEED, |tally| tally.gaps > 0);
}

#[test]
fn lasting_damage_loses_only_what_no_disk_has_and_says_so() {
    run_scenario(rot::FIRST_SEED, |tally| tally.gaps > tally.seeds && tally.excused > 0);
}

#[test]
fn a_sick_node_is_avoided_named_and_emptied() {
    run_scenario(sick::FIRST_SEED, |tally| tally.acknowledged > 1_000 * tally.seeds);
}

#[test]
fn no_move_overfills_a_node_and_moves_end() {
    run_scenario(full::FIRST_SEED, |tally| tally.imported.0 > 0);
}

#[test]
fn large_shards_heal_although_scans_outlast_all_timeouts() {
    run_scenario(large::FIRST_SEED, |tally| tally.removed > 0 && tally.imported.0 > 0);
}

#[test]
fn no_fault_resolves_an_alert_restarts_its_for_or_leaves_a_hole() {
    run_batches(rules::FIRST_SEED, setting("SIM_RULES_SEEDS", 12), |tally| {
        tally.notifications > 10 * tally.seeds && tally.takeovers > tally.seeds / 4
    });
}

#[test]
fn three_seeds_repeat_their_traces() {
    let first = setting("SIM_FIRST", 0);
    assert_deterministic([first, first + 1, rules::FIRST_SEED + first]);
}

#[test]
fn the_same_seed_is_the_same_run() {
    assert_deterministic(0..20);
    assert_deterministic([
        rules::FIRST_SEED,
        loss::FIRST_SEED,
        outage::FIRST_SEED,
        rot::FIRST_SEED,
        sick::FIRST_SEED,
        large::FIRST_SEED,
        full::FIRST_SEED,
    ]);
}

fn assert_deterministic(seeds: impl IntoIterator<Item = u64>) {
    for seed in seeds {
        let (once, again) = (run(seed, true).trace, run(seed, true).trace);
        assert!(once.is_some() && once == again, "seed {seed} is not the same twice");
    }
}

#[test]
fn what_was_found_once_is_not_there_any_more() {
    let mut failures = Vec::new();
    for (name, seed) in regressions::ALL {
        let report = guarded(*seed);
        if report.violation.is_some() {
            failures.push(format!("{name}: {}", describe(&report)));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
