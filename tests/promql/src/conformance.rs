//! Runs Prometheus's PromQL test scripts and our own. Every case must pass.

use crate::report::Report;
use model::histogram::Layout;
use std::path::Path;

#[test]
#[ignore = "needs test data `promqltest`"]
fn promql_answers_as_prometheus_expects() {
    let Report { all, floats, .. } = all_pass(&(std::env::var("SARSEN_TEST_DATA").unwrap() + "/promqltest"));
    assert!(floats.total > 500 && all.total - floats.total > 500, "too few cases: {all}, {floats}");
}

#[test]
#[ignore = "needs test data `promqltest-found`"]
fn native_histograms_answer_as_in_a_running_prometheus() {
    let Report { all, .. } = all_pass(&(std::env::var("SARSEN_TEST_DATA").unwrap() + "/promqltest-found"));
    assert!(all.total > 20, "too few cases: {all}");
}

#[test]
fn bucket_bounds_are_those_of_prometheus() {
    let text = include_str!("../bucket-bounds.txt");
    let numbers = text.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace);
    let expected: Vec<f64> = numbers.map(|number| number.parse().unwrap()).collect();
    let bounds: Vec<f64> = (-256..0).map(|index| Layout::Exponential(8).upper(index)).collect();
    assert_eq!(bounds, expected);
}

#[test]
fn promql_answers_as_our_own_scripts_expect() {
    let Report { floats, .. } = all_pass("scripts");
    assert!(floats.total > 300, "too few cases: {floats}");
}

/// Runs the scripts in `dir`, which is relative to this crate, and panics if a case fails.
fn all_pass(dir: &str) -> Report {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join(dir);
    let entries = dir.read_dir().unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "test"));
    files.sort();
    let mut sum = Report::default();
    for file in files {
        let report = crate::run(&file).unwrap_or_else(|error| panic!("{error:#}"));
        println!("{}: {report}", file.file_name().unwrap().display());
        for failure in &report.failures {
            println!("  line {}: {}\n    {}", failure.line, failure.text, failure.why);
        }
        sum += report;
    }
    assert!(sum.failures.is_empty(), "{} cases fail, see above; {sum}", sum.failures.len());
    sum
}
