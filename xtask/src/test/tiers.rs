//! Decides which tests belong to each tier.
//!
//! The default tier, which `.ci/run` runs, has every fast test, the slow ones that guard a promise, and a share of the
//! other slow ones that rotates with the commit. It runs in two parts: the database's own tests, and the rest. `--full` runs
//! all tests. A test belongs in [`SLOW`] if it takes half a minute or ten seconds of CPU time, or needs a browser.

use super::catalog::Test;
use crate::process::output;
use crate::workspace;
use anyhow::{Result, ensure};
use std::process::Command;

/// Number of consecutive commits that together run every slow test.
const SHARES: usize = 16;
/// Number of consecutive commits that together try every crash point of `storage`. `.ci/run` has it too.
const CRASH_SHARES: usize = 32;
/// Number of consecutive commits that together run the simulator's fixed seeds, and the number of seeds of each.
const SIM_SHARES: usize = 4;
const SIM_SHARE_SEEDS: usize = 100;

/// Name prefixes of the slow tests.
const SLOW: &[&str] = &[
    "cluster-control::raft::tests::what_is_acknowledged",
    "cluster-control::tests::storms_end",
    "database::write::pairs::tests::no_history",
    "disk::log_crash::batches_that_span",
    "ingest::files::odd_line_ends",
    "kubernetes::machines::",
    "kubernetes::operator::",
    "rules::tests::files::the_public_templates",
    "sarsen::memory::a_random_mix",
    "sim::history::tests::a_seed_and_its_printed_script",
    "sim::history::tests::histories_keep_the_promises_and_use",
    "sim::planted::",
    "sim::tests::the_same_seed",
    "sim::tests::what_was_found_once",
    "storage::compact::five_years",
    "storage::damage::no_crash_while_a_block",
    "storage::import::no_crash",
    "storage::memory::a_backfill_waits",
    "storage::memory::a_selector_does_not_hold",
    "storage::memory::long_labels",
    "storage::memory::the_counted_bytes",
    "tests::backup::folder::a_prune",
    "tests::backup::s3::",
    "tests::backup::snapshots::one_snapshot_of_four",
    "tests::clocks::a_new_node",
    "tests::clocks::all_clocks",
    "tests::clocks::one_wrong_clock",
    "tests::cluster::commands::at_a_round_trip",
    "tests::cluster::copies::copies_start",
    "tests::cluster::damage::a_gap_stays_visible_until_a_restore",
    "tests::cluster::damage::prometheus",
    "tests::cluster::encryption::a_cluster_without_tls",
    "tests::cluster::encryption::no_name_is_on_the_wire",
    "tests::cluster::equal::a_prometheus_writes",
    "tests::cluster::files::",
    "tests::cluster::fragments::fragments_read_the_summaries",
    "tests::cluster::healing::",
    "tests::cluster::history::",
    "tests::cluster::kill::",
    "tests::cluster::loss::",
    "tests::cluster::moves::one_node_with_data",
    "tests::cluster::operations::an_operator_heals",
    "tests::cluster::operations::nodes_are_drained",
    "tests::cluster::partition::the_majority",
    "tests::cluster::restart::a_rolling_restart",
    "tests::cluster::rules::",
    "tests::cluster::sick::a_hung",
    "tests::cluster::sick::a_node_whose_reads",
    "tests::cluster::sick::the_last_node",
    "tests::cluster::stall::prometheus",
    "tests::demo::missing_sample",
    "tests::downsampling::summaries_outlive",
    "tests::downsampling::sums_over",
    "tests::exchange::series_move",
    "tests::expressions::expressions_find",
    "tests::import::every_kind",
    "tests::import::leaving::folder_of",
    "tests::import::samples_that_the_target",
    "tests::manual::cluster::three_nodes",
    "tests::manual::machines::refused_and_stopped",
    "tests::memory::",
    "tests::namespaces::a_size_limit",
    "tests::namespaces::alerts_of_one",
    "tests::namespaces::namespaces_keep",
    "tests::pairs::two_prometheus",
    "tests::prometheus::answers_",
    "tests::prometheus::remote_read::a_prometheus_reads_back",
    "tests::released::a_backup_of_553c19ac",
    "tests::released::a_cluster_of_553c19ac",
    "tests::released::a_cluster_of_5c43fb3",
    "tests::released::the_directories_of",
    "tests::rollups::life_cycle::dry_run_lists",
    "tests::rollups::life_cycle::imported_summaries",
    "tests::rollups::senders::purges_on_all",
    "tests::rollups::senders::totals_survive",
    "tests::rules::prometheus_and",
    "tests::surroundings::a_reader_of_the_log",
    "ui::",
    "xtask::package::tests::an_empty_debian",
    "xtask::package::tests::the_images",
];

/// Name prefixes of the slow tests that always run.
const ALWAYS: &[&str] = &[
    "cluster-control::raft::tests::what_is_acknowledged",
    "kubernetes::operator::installed::an_installed_operator_is_upgraded",
    "kubernetes::operator::losses::a_machine_whose_node_object_is_deleted",
    "kubernetes::operator::losses::a_newcomer_that_is_lost",
    "kubernetes::operator::losses::a_zone_without_power",
    "kubernetes::operator::losses::replaced_node_acknowledges",
    "kubernetes::operator::losses::replacement_resumes",
    "kubernetes::operator::losses::rollout_continues",
    "kubernetes::operator::objects::edited_and_deleted",
    "kubernetes::operator::others::external_changes",
    "kubernetes::operator::restores::claims_restored_into_another",
    "kubernetes::operator::templates::an_evicted_pod",
    "sarsen::memory::a_random_mix",
    "sim::history::tests::a_seed_and_its_printed_script",
    "sim::planted::tests::every_bug",
    "sim::planted::tests::scripted_",
    "sim::tests::what_was_found_once",
    "tests::backup::folder::a_prune_removes_nothing",
    "tests::backup::s3::a_backup_under_writes",
    "tests::cluster::files::",
    "tests::cluster::healing::a_node_is_lost_with_its_disk",
    "tests::cluster::healing::a_zone_is_lost",
    "tests::cluster::kill::all_three",
    "tests::cluster::moves::one_node_with_data",
    "tests::cluster::operations::nodes_are_drained",
    "tests::cluster::partition::the_majority",
    "tests::cluster::restart::a_rolling_restart",
    "tests::cluster::rules::rules_go_on",
    "tests::cluster::stall::prometheus",
    "tests::downsampling::summaries_outlive",
    "tests::import::leaving::folder_of",
    "tests::manual::machines::refused_and_stopped",
    "tests::prometheus::answers_equal",
    "ui::a CSV cell",
    "ui::a heat map sums",
    "ui::a metric is found",
    "ui::a query is typed",
    "ui::a selector quotes",
    "ui::an empty node",
    "ui::the sources are formatted",
];

/// Name prefixes of the tests that only the full tier runs, because they need a long build or several minutes.
const FULL_ONLY: &[&str] = &[
    "kubernetes::operator::autoscalers::",
    "kubernetes::operator::factor::",
    "kubernetes::operator::provisioners::",
    "kubernetes::operator::static_volumes::",
    "tests::cluster::fragments::the_shards_of_an_older_node",
    "tests::cluster::ordinary::",
    "tests::cluster::power::",
    "tests::cluster::sick::an_overloaded",
    "tests::cluster::upgrade::",
];

/// Name prefixes of the tests that only the full tier runs, and only with the release build. A debug build needs
/// minutes of CPU time for their long labels or many series.
const RELEASE_ONLY: &[&str] = &[
    "tests::memory::all_loads",
    "tests::memory::long_labels",
    "tests::namespaces::a_flood",
    "tests::namespaces::five_thousand",
];

/// Returns whether a test is one of the database's own, which plain `cargo test` runs.
pub fn is_own(test: &Test, default_members: &[String]) -> bool {
    default_members.iter().any(|name| name == test.package()) && test.ignore_reason.is_none()
}

pub fn is_release_only(test: &Test) -> bool {
    is_in(RELEASE_ONLY, test)
}

/// Returns the number of commits up to `HEAD`, or 0 outside a git repository. A merge counts as one, so it skips no share.
pub fn turn() -> usize {
    let count = output(workspace::at_root(Command::new("git")).args([
        "rev-list",
        "--count",
        "--first-parent",
        "HEAD",
    ]));
    count.ok().and_then(|count| count.trim().parse().ok()).unwrap_or(0)
}

/// Returns the value of `CRASH_SHARE`, which selects the crash points to test. `turn` is the commit count.
pub fn crash_share(turn: usize) -> String {
    format!("{}/{CRASH_SHARES}", turn % CRASH_SHARES)
}

/// Returns the variables that select the simulator's seeds, except for those that the user has set.
pub fn sim_share(turn: usize) -> impl Iterator<Item = (&'static str, usize)> {
    let share = [("SIM_FIRST", turn % SIM_SHARES * SIM_SHARE_SEEDS), ("SIM_SEEDS", SIM_SHARE_SEEDS)];
    share.into_iter().filter(|(name, _)| std::env::var_os(name).is_none())
}

/// Returns the tests that run by default. `turn`, the commit count, selects the rotating share of slow tests, if any.
pub fn default_tier(mut tests: Vec<Test>, turn: Option<usize>) -> Vec<Test> {
    tests.retain(|test| !is_in(FULL_ONLY, test) && !is_release_only(test));
    let mut slow_count = 0;
    tests.retain(|test| {
        let rotates = is_in(SLOW, test) && !is_in(ALWAYS, test);
        slow_count += usize::from(rotates);
        !rotates || turn.is_some_and(|turn| (slow_count + turn).is_multiple_of(SHARES))
    });
    tests
}

/// Fails if a prefix matches none of the workspace's tests, as after a renaming.
pub fn check(all: &[Test]) -> Result<()> {
    for prefix in [SLOW, ALWAYS, FULL_ONLY, RELEASE_ONLY].concat() {
        ensure!(all.iter().any(|test| is_in(&[prefix], test)), "{}: no test starts with {prefix:?}", file!());
    }
    Ok(())
}

pub fn is_in(prefixes: &[&str], test: &Test) -> bool {
    prefixes.iter().any(|prefix| test.name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test(name: impl Into<String>) -> Test {
        Test { name: name.into(), ..Test::default() }
    }

    #[test]
    fn consecutive_commits_run_each_slow_test_once_and_the_others_always() {
        let slow: Vec<Test> = (0..21).map(|number| test(format!("{}x{number}", SLOW[1]))).collect();
        let all = [slow.clone(), ["model::fast", ALWAYS[0], FULL_ONLY[0]].map(test).into()].concat();
        let runs: Vec<Test> =
            (100..100 + SHARES).flat_map(|turn| default_tier(all.clone(), Some(turn))).collect();
        let count = |name: &str| runs.iter().filter(|test| test.name == name).count();
        assert!(slow.iter().all(|test| count(&test.name) == 1));
        assert_eq!(["model::fast", ALWAYS[0], FULL_ONLY[0]].map(count), [SHARES, SHARES, 0]);
    }

    #[test]
    fn own_tests_are_in_default_members_and_need_nothing() {
        let with_need = Test { ignore_reason: Some("needs root".into()), ..test("model::fast") };
        let all = [test("model::fast"), with_need, test("sim::fast")];
        assert_eq!(all.map(|test| is_own(&test, &["model".into()])), [true, false, false]);
    }

    #[test]
    fn a_prefix_without_a_test_is_an_error() {
        let all: Vec<Test> = [SLOW, ALWAYS, FULL_ONLY, RELEASE_ONLY].concat().into_iter().map(test).collect();
        assert!(check(&all).is_ok() && check(&all[..all.len() - 1]).is_err());
    }
}
