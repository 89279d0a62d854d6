//! Decides which tests belong to each tier.
//!
//! The default tier, which `.ci/run` runs, is the same for every commit: it has every test that is not listed here. It
//! runs in two parts: the database's own tests, and the rest. `--full` runs all tests.
//!
//! Invariant: every guarantee has a test in the default tier.

use super::catalog::Test;
use crate::workspace;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;

/// Number of the simulator's fixed seeds that the default tier runs, beginning with the first.
pub const SIM_SEEDS: &str = "100";

/// The list of the slow tests that only the full tier runs.
const FULL_ONLY: &str = include_str!("full_only.txt");

/// Name prefixes of the tests that only the full tier runs, and only with the release build. A debug build needs
/// minutes of CPU time for their long labels or many series.
const RELEASE_ONLY: &[&str] = &[
    "tests::memory::all_loads",
    "tests::memory::long_labels",
    "tests::namespaces::a_flood",
    "tests::namespaces::five_thousand",
];

/// The table of the tests of each guarantee. `tidy` checks that it has every guarantee.
const GUARANTEE_TESTS: &str = "tests/guarantees.md";

/// Returns whether a test is one of the database's own, which plain `cargo test` runs.
pub fn is_own(test: &Test, default_members: &[String]) -> bool {
    default_members.iter().any(|name| name == test.package()) && test.ignore_reason.is_none()
}

pub fn is_release_only(test: &Test) -> bool {
    is_in(RELEASE_ONLY, test)
}

/// Returns whether a test is in the default tier.
pub fn is_default(test: &Test) -> bool {
    !is_release_only(test) && !full_only().any(|entry| selects(entry, test))
}

pub fn is_in(prefixes: &[&str], test: &Test) -> bool {
    prefixes.iter().any(|prefix| test.name.starts_with(prefix))
}

/// Fails if a list names none of the workspace's tests, as after a renaming, or leaves a guarantee to the full tier.
pub fn check(all: &[Test]) -> Result<()> {
    let stale = stale_entries(all);
    ensure!(stale.is_empty(), "no test matches {stale:?}; correct full_only.txt or {}", file!());

    let table = std::fs::read_to_string(workspace::root().join(GUARANTEE_TESTS)).context(GUARANTEE_TESTS)?;
    let untested = untested_guarantees(&table, all);
    ensure!(
        untested.is_empty(),
        "the guarantees {untested:?} have no test in the default tier; add a faster test to {GUARANTEE_TESTS}, or \
         remove one of theirs from xtask/src/test/full_only.txt"
    );
    Ok(())
}

/// Returns the entries of [`FULL_ONLY`].
fn full_only() -> impl Iterator<Item = &'static str> {
    FULL_ONLY.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Returns whether an entry names a test or its module. A name is no prefix, so that it cannot hide a later test.
fn selects(entry: &str, test: &Test) -> bool {
    if entry.ends_with("::") { test.name.starts_with(entry) } else { test.name == entry }
}

/// Returns the entries of both lists that match no test.
fn stale_entries(all: &[Test]) -> Vec<&'static str> {
    let entries = full_only().filter(|entry| !all.iter().any(|test| selects(entry, test)));
    let prefixes = RELEASE_ONLY.iter().filter(|prefix| !all.iter().any(|test| is_in(&[prefix], test)));
    entries.chain(prefixes.copied()).collect()
}

/// Returns the guarantees in `table` that have no test in the default tier.
fn untested_guarantees<'a>(table: &'a str, all: &[Test]) -> Vec<&'a str> {
    let mut listed = BTreeSet::new();
    let mut tested = BTreeSet::new();
    for row in table.lines().filter(|line| line.starts_with('|') && line.contains("[`")) {
        let guarantees = row.split('|').nth(1).unwrap_or_default().split_whitespace();
        listed.extend(guarantees.clone());

        let mut functions = row.split("[`").skip(1).filter_map(|link| link.split('`').next());
        if functions.any(|function| is_default_function(function, all)) {
            tested.extend(guarantees);
        }
    }
    listed.difference(&tested).copied().collect()
}

/// Returns whether `function` is a test of the default tier. If several tests have that name, all of them must be.
fn is_default_function(function: &str, all: &[Test]) -> bool {
    let suffix = format!("::{function}");
    let named: Vec<&Test> = all.iter().filter(|test| test.name.ends_with(&suffix)).collect();
    !named.is_empty() && named.into_iter().all(is_default)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED_MODULE: &str = "tests::cluster::upgrade::";

    fn test(name: impl Into<String>) -> Test {
        Test { name: name.into(), ..Test::default() }
    }

    #[test]
    fn a_test_is_in_the_default_tier_unless_it_or_its_module_is_listed() {
        let listed = full_only().find(|entry| !entry.ends_with("::")).unwrap();
        assert!(!is_default(&test(listed)));
        assert!(!is_default(&test(format!("{LISTED_MODULE}new"))));
        assert!(!is_default(&test(RELEASE_ONLY[0])));

        assert!(is_default(&test("model::new")));
        assert!(is_default(&test(format!("{listed}_twice"))));
    }

    #[test]
    fn own_tests_are_in_default_members_and_need_nothing() {
        let with_need = Test { ignore_reason: Some("needs root".into()), ..test("model::fast") };
        let all = [test("model::fast"), with_need, test("sim::fast")];
        assert_eq!(all.map(|test| is_own(&test, &["model".into()])), [true, false, false]);
    }

    #[test]
    fn an_entry_without_a_test_is_stale() {
        let entries: Vec<&str> = full_only().chain(RELEASE_ONLY.iter().copied()).collect();
        let all: Vec<Test> = entries.iter().copied().map(test).collect();
        assert_eq!(stale_entries(&all), [""; 0]);
        assert_eq!(stale_entries(&all[1..all.len() - 1]), [entries[0], entries[entries.len() - 1]]);
    }

    #[test]
    fn a_guarantee_needs_one_existing_test_in_the_default_tier() {
        let slow = |function| test(format!("{LISTED_MODULE}{function}"));
        let all = [test("model::fast"), slow("slow"), test("model::ambiguous"), slow("ambiguous")];
        let table = "| promises | test |\n\
            | A1 A2 | [`slow`](a.rs) |\n\
            | A1 | SIM [`fast`](a.rs) |\n\
            | A3 | [`slow`](a.rs), [`fast`](a.rs) |\n\
            | A4 | [`missing`](a.rs) |\n\
            | A5 | [`ambiguous`](a.rs) |\n";
        assert_eq!(untested_guarantees(table, &all), ["A2", "A4", "A5"]);
    }
}
