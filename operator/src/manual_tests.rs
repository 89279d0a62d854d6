//! Checks that the manual documents every reason and metric that the operator reports.

use crate::api::{GroupStatus, ReplacementStatus};
use crate::metrics::Metrics;
use crate::plan::{Action, Deferral, Plan, Reason};
use regex::Regex;
use std::path::Path;
use std::time::Duration;

fn read(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn page() -> String {
    ["../docs/reference/operator-status.md", "../docs/operate/operator-losses.md"].map(read).concat()
}

/// Returns the first capture group of every match of `pattern` in the folder's Rust files, excluding test modules.
fn found(folder: &str, pattern: &str) -> Vec<String> {
    let pattern = Regex::new(pattern).unwrap();
    let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).unwrap();
    let files =
        files.map(|file| file.unwrap().path()).filter(|path| path.extension().is_some_and(|it| it == "rs"));
    let texts = files.map(|path| std::fs::read_to_string(path).unwrap());
    let words = |text: String| -> Vec<String> {
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        pattern.captures_iter(code).map(|found| found[1].to_owned()).collect()
    };
    texts.flat_map(words).collect()
}

fn missing(words: &[String]) -> Vec<&String> {
    let page = page();
    words.iter().filter(|word| !page.contains(&format!("`{word}`"))).collect()
}

#[test]
fn every_reason_is_on_the_page() {
    let of_waiting = found("plan/src", r#"Reason::\w+ => "(\w+)""#);
    let of_evidence = found("plan/src", r#"Kind::\w+ => "(\w+)""#);
    let of_events = found("plan/src", r#"\.event(?:_on_success)?\([^;]*?,\s*"(\w+)""#);
    let of_conditions = found("plan/src", r#"\b(?:yes|no|unknown)\(\s*"\w+",\s*"(\w+)""#);
    let of_namespaces = found("src/namespace", r#"reason: "(\w+)""#);
    let of_drills = [
        found("plan/src/drill", r#"\.event(?:_on_success)?\([^;]*?,\s*"(\w+)""#),
        found("plan/src/drill", r#"DrillResult::\w+,\s*"(\w+)""#),
        found("plan/src/drill", r#"DrillResult::\w+ => \(\w+, "(\w+)""#),
        found("plan/src/drill", r#"Some\(\(\s*"(\w+)""#),
    ];
    let of_taken = found("src", r#"\.event\([^;]*?,\s*"(\w+)""#);
    // Guard against patterns that no longer match the source.
    assert!(
        of_waiting.len() >= 15 && of_evidence.len() >= 6 && of_events.len() >= 8,
        "{of_waiting:?} {of_evidence:?} {of_events:?}"
    );
    assert!(
        of_conditions.len() >= 20 && of_namespaces.len() >= 8 && !of_taken.is_empty(),
        "{of_conditions:?} {of_namespaces:?}"
    );
    assert!(of_drills.iter().all(|words| !words.is_empty()), "{of_drills:?}");
    let of_drills = of_drills.concat();
    for words in [of_drills, of_waiting, of_evidence, of_events, of_conditions, of_namespaces, of_taken] {
        assert!(missing(&words).is_empty(), "{:?}", missing(&words));
    }
}

#[test]
fn every_metric_is_on_the_page() {
    // A metric family without series is not exported, so populate every family.
    let metrics = Metrics::default();
    let mut plan = Plan::default();
    plan.status.groups.push(GroupStatus { name: "a".into(), ..GroupStatus::default() });
    plan.status
        .replacements
        .push(ReplacementStatus { step: "Placing".into(), ..ReplacementStatus::default() });
    plan.deferrals.push(Deferral { instance: "a-1".into(), reason: Reason::Grace, message: String::new() });
    metrics.reconciled("db", "metrics", &plan, Duration::from_millis(1));
    metrics.acted(&Action::AddFinalizer);
    metrics.failed("look");
    metrics.drilled("db", "metrics", "weekly", Some(true));
    let text = metrics.text();
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let names: Vec<String> = types
        .map(|line| match line.split_once(' ') {
            Some((name, "counter")) => format!("{name}_total"),
            Some((name, _)) => name.to_owned(),
            None => panic!("{line}"),
        })
        .collect();
    assert_eq!(names.len(), 9, "{names:?}");
    assert!(missing(&names).is_empty(), "{:?}", missing(&names));
}
