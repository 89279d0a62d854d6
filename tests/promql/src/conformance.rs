//! Runs Prometheus's PromQL test scripts and our own. Every case must pass, also with the server's settings
//! unless it is listed in [`NEED_DELAYED_NAME_REMOVAL`].

use crate::database::Settings;
use crate::report::Report;
use model::histogram::Layout;
use std::path::Path;

/// The lines of the cases that expect Prometheus's feature `promql-delayed-name-removal`, by file.
const NEED_DELAYED_NAME_REMOVAL: &[(&str, &[usize])] = &[
    ("scripts/names.test", &[85, 89, 93, 97, 101, 109]),
    // Without the feature, annotations do not name the metric.
    (
        "promqltest/native_histograms.test",
        &[1616, 1621, 1626, 1631, 1635, 1639, 1644, 1648, 1653, 1908, 1911, 1914, 1917],
    ),
    ("promqltest/type_and_unit.test", &[77, 92, 222, 237]),
];

#[test]
#[ignore = "needs test data `promqltest`"]
fn promql_answers_as_prometheus_expects() {
    let Report { all, floats, .. } = all_pass(&(std::env::var("SARSEN_TEST_DATA").unwrap() + "/promqltest"));
    assert!(floats.total > 500 && all.total - floats.total > 500, "too few cases: {all}, {floats}");
}

#[test]
fn native_histograms_answer_as_in_a_running_prometheus() {
    let Report { all, .. } = all_pass("recorded");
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
    let mut differing = Vec::new();
    for file in files {
        let name = file.file_name().unwrap();
        let [report, as_server] = [Settings::Scripts, Settings::Server].map(|settings| {
            let report = crate::run(&file, settings).unwrap_or_else(|error| panic!("{error:#}"));
            println!("{}, {settings:?}: {report}", name.display());
            for failure in &report.failures {
                println!("  line {}: {}\n    {}", failure.line, failure.text, failure.why);
            }
            report
        });
        let listed = NEED_DELAYED_NAME_REMOVAL
            .iter()
            .find(|(end, _)| file.ends_with(end))
            .map_or(&[][..], |list| list.1);
        if !as_server.failures.iter().map(|failure| &failure.line).eq(listed) {
            differing.push(name.to_owned());
        }
        sum += report;
    }
    assert!(sum.failures.is_empty(), "{} cases fail, see above; {sum}", sum.failures.len());
    assert!(
        differing.is_empty(),
        "with the server's settings, other cases fail than listed in {differing:?}"
    );
    sum
}
