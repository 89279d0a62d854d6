//! Tests that cover every row of the function table.

use super::*;

#[test]
fn every_function_is_found_by_its_name() {
    assert!(FUNCTIONS.is_sorted_by(|a, b| a.name < b.name));
    assert!(FUNCTIONS.iter().all(|f| find(f.name).is_some_and(|found| std::ptr::eq(found, f))));
    assert!(find("Rate").is_none());
}

#[test]
fn optional_arguments_are_counted_as_prometheus_counts_them() {
    let arity = |name| find(name).unwrap().arity();
    assert_eq!(arity("time"), (0, 0));
    assert_eq!(arity("rate"), (1, 1));
    assert_eq!(arity("hour"), (0, 1));
    assert_eq!(arity("label_join"), (3, usize::MAX));
    assert_eq!(arity("histogram_quantiles"), (3, 12));
}

/// Formats a function's signature, such as `round(vector[, scalar])`.
fn usage(function: &Function) -> String {
    let name = |argument: &Argument| match argument {
        Argument::Scalar => "scalar",
        Argument::Vector => "vector",
        Argument::Range => "range",
        Argument::String => "string",
        Argument::Matchers => "{matchers}",
    };
    let mut names: Vec<&str> = function.args.iter().map(name).collect();
    let (least, most) = function.arity();
    let last = if least < function.args.len() { names.pop() } else { None };
    let more = if most > function.args.len() { ", …" } else { "" };
    let comma = if names.is_empty() { "" } else { ", " };
    let last = last.map_or(more.into(), |last| format!("[{comma}{last}{more}]"));
    format!("`{}({}{last})`", function.name, names.join(", "))
}

fn page() -> String {
    let mut page = String::from(
        "# Functions\n\n\
         These are the functions of PromQL. [Prometheus's page](https://prometheus.io/docs/prometheus/latest/querying/functions/)\n\
         says what each of them does. A test compares this page with the table in `query/src/functions/table.rs`.\n\n\
         Some are experimental in Prometheus, which has them behind a flag. Sarsen has no such flag: they always work, and may\n\
         change when Prometheus changes them.\n\n\
         | function | result | |\n|---|---|---|\n",
    );
    for function in FUNCTIONS.iter().filter(|f| !f.name.ends_with("_for_tests")) {
        let mut notes = Vec::new();
        if !function.extensions.is_empty() {
            let modifiers = function.extensions.iter().map(|e| format!("`{e:?}`").to_lowercase());
            notes.push(format!("takes {}", modifiers.collect::<Vec<_>>().join(" and ")));
        }
        if let Some(flag) = function.flag {
            notes.push(format!("experimental: `{flag}`"));
        }
        let result = function.returns().internal();
        page += &format!("| {} | {result} | {} |\n", usage(function), notes.join("; "));
    }
    page
}

#[test]
fn reference_page_matches_the_settings_table() {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/functions.md");
    if std::fs::read_to_string(&path).unwrap_or_default() != page() {
        let wanted = std::env::temp_dir().join("sarsen-functions.md");
        std::fs::write(&wanted, page()).unwrap();
        panic!("docs/reference/functions.md is not what the table says; copy {} over it", wanted.display());
    }
}
