//! Loading rule files, including the public ones in `$SARSEN_TEST_DATA/rules`.

use super::store::{Memory, labels, ready};
use crate::alert::Alert;
use crate::spec::{GroupSpec, parse_file, parse_group, to_yaml};
use crate::template::Expander;
use crate::{Group, Sample};
use model::Labels;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

#[test]
fn an_invalid_file_is_refused_with_the_place_and_the_reason() {
    for (rule, words) in [
        ("{record: a, alert: b, expr: x}", "exactly one of"),
        ("{expr: x}", "exactly one of"),
        ("{record: 'a{b=\"c\"}', expr: x}", "without braces"),
        ("{record: a}", "rule 1 \"a\": `expr` is not PromQL"),
        ("{record: a, expr: 'lag(x[1m])'}", "\"lag\""),
        ("{record: a, expr: x, for: 1m}", "takes no `for`"),
        ("{record: a, expr: x, labels: {__name__: b}}", "`__name__`"),
        ("{alert: a, expr: x, for: 5}", "`for` is \"5\""),
        ("{alert: a, expr: x, lables: {}}", "did you mean `labels`"),
        (
            "{alert: a, expr: x, annotations: {b: '{{ $valu }}'}}",
            "annotation \"b\": undefined variable \"$valu\"",
        ),
        (
            "{alert: a, expr: x, labels: {b: '{{ 1 | humanise }}'}}",
            "label \"b\": function \"humanise\" not defined",
        ),
        ("{alert: a, expr: x, labels: {b: '{{ if 1 }}'}}", "exactly one `end`"),
        ("{alert: a, expr: x, labels: {b: '{{ 1 }}{{ end }}'}}", "end"),
        ("{alert: a, expr: x, labels: {b: '{{ 1 '}}", "label \"b\""),
    ] {
        let why = parse_file("f.yml", &format!("groups: [{{name: g, rules: [{rule}]}}]")).unwrap_err().0;
        assert!(why.starts_with("f.yml") && why.contains(words), "{why}");
    }
    for (file, words) in [
        ("groups: [{name: a}, {name: a}]", "is repeated"),
        ("groups: [{rules: []}]", "name of a group"),
        ("groups: [{name: a, interval: 1ms}]", "at least 100ms"),
        ("groups: [{name: a, source_tenants: [b]}]", "unknown key"),
        ("name: a\nrules: []", "unknown key"),
        (
            &*format!(
                "groups: [{{name: a, labels: {{b: {}}}, rules: [{}]}}]",
                "c".repeat(50_000),
                "{record: d, expr: 1},".repeat(1000)
            ),
            "too large",
        ),
    ] {
        let why = parse_file("f.yml", file).unwrap_err().0;
        assert!(why.contains(words), "{why}");
    }
    assert!(GroupSpec::from_bytes(b"\xff\xff\xff\xff\x07").is_err());
}

#[test]
fn scalars_are_text_and_missing_values_are_empty() {
    for empty in ["", "# nothing\n", "groups:\n", "groups: []"] {
        assert_eq!(parse_file("f", empty).unwrap(), []);
    }
    let yaml = "name: 1\nconcurrency: 2\nrules:\n- alert: a\n  expr: 1\n  for: 0\n  labels: {a: 010, b: true, c: , d: 'null'}\n  annotations:\n";
    let group = parse_group("f", &to_yaml(&parse_group("f", yaml).unwrap())).unwrap();
    let labels = json!({"a": "010", "b": "true", "c": "", "d": "null"});
    assert_eq!(
        json!(group),
        json!({"name": "1", "rules": [{"alert": "a", "expr": "1", "for": "0", "labels": labels}]})
    );
}

/// Returns the result of loading each public file, by its name.
fn public_files() -> BTreeMap<String, Result<Vec<GroupSpec>, crate::Invalid>> {
    let root = Path::new(&std::env::var("SARSEN_TEST_DATA").unwrap()).join("rules");
    let folders = fs::read_dir(&root).unwrap().filter_map(|entry| fs::read_dir(entry.unwrap().path()).ok());
    let load = |path: &Path| {
        let name = path.strip_prefix(&root).unwrap().display().to_string();
        (name.clone(), parse_file(&name, &fs::read_to_string(path).unwrap()))
    };
    folders.flatten().map(|entry| load(&entry.unwrap().path())).collect()
}

#[test]
#[ignore = "needs test data `rules`"]
fn the_public_files_load_except_for_metricsql_and_come_back_unchanged() {
    let files = public_files();
    let refused: Vec<_> = files.values().filter_map(|file| file.as_ref().err()).collect();
    assert_eq!((files.len(), refused.len()), (189, 1), "{refused:#?}");
    assert!(refused[0].0.contains("vmanomaly") && refused[0].0.contains("\"lag\""), "{refused:?}");
    let groups = || files.values().flatten().flatten();
    for group in groups() {
        assert_eq!(GroupSpec::from_bytes(&group.to_bytes()).as_ref(), Ok(group));
        assert_eq!(json!(parse_group("f", &to_yaml(group)).unwrap()), json!(group));
    }
    let rules: usize = groups().map(|group| group.rules.len()).sum();
    println!("{rules} rules take {} bytes", groups().map(|group| group.to_bytes().len()).sum::<usize>());
}

/// Gives each public alert the same input, and lets promtool compare its own expansions with ours.
#[test]
#[ignore = "needs test data `rules` and prometheus"]
fn the_public_templates_expand_as_in_promtool() {
    let (mut host, mut rules, mut cases, mut failing) = (Memory::new(), Vec::new(), Vec::new(), 0);
    host.options.external_labels = labels("{cluster='east'}");
    let names = "cluster container device instance job name namespace node pod".split(' ');
    let names: Vec<_> = names.map(|name| (name, format!("{name}.example:80"))).collect();
    let full = Labels::from_pairs(names.iter().map(|(name, value)| (*name, value.as_str()))).unwrap();
    let inputs = [
        (full.with("__name__", "probe").with("case", "large"), 1234567.5),
        (labels("probe{case='small'}"), 0.000256789),
        (labels("probe{case='whole',instance='a'}"), 93.0),
        (labels("alert_generator_test_suite{rulegroup='ZeroFor_SmallFor',for='template',id='1'}"), 2.5),
    ];
    inputs
        .iter()
        .for_each(|(labels, value)| host.store.borrow_mut().put(&Sample::float(labels.clone(), 0, *value)));
    let (mut expander, files) = (Expander::new(&host, 0), public_files());
    for spec in files.values().flatten().flatten() {
        for mut rule in
            Group::new("", "f", spec).unwrap().rules.into_iter().filter(|rule| rule.alerting.is_some())
        {
            rule.name = format!("Alert{}", rules.len());
            let expand = |(source, value): &(Labels, f64)| {
                let mut alert = Alert { source: source.clone(), value: *value, ..Alert::default() };
                let labels = ready(alert.labels(&rule, &mut expander)).unwrap();
                ready(alert.annotate(&rule, &mut expander));
                json!({"exp_labels": labels.iter().collect::<BTreeMap<_, _>>(), "exp_annotations": alert.annotations})
            };
            let expected: Value = inputs[..3].iter().map(expand).collect();
            // Go words its errors differently.
            if expected.to_string().contains("<error expanding template") {
                println!("{}", expected[0]["exp_annotations"]);
                failing += 1;
                continue;
            }
            let annotations = &rule.alerting.as_ref().unwrap().annotations;
            rules.push(json!({"alert": rule.name, "expr": "probe", "labels": rule.labels, "annotations": annotations}));
            cases.push(json!({"eval_time": "0s", "alertname": rule.name, "exp_alerts": expected}));
        }
    }
    let series: Value = inputs
        .iter()
        .map(|(labels, value)| json!({"series": labels.to_string(), "values": value.to_string()}))
        .collect();
    let test = json!({
        "interval": "1m", "input_series": series, "alert_rule_test": cases,
        "external_url": host.options.external_url, "external_labels": {"cluster": "east"},
    });
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("rules.yml"), json!({"groups": [{"name": "g", "rules": rules}]}).to_string())
        .unwrap();
    fs::write(dir.path().join("test.yml"), json!({"rule_files": ["rules.yml"], "tests": [test]}).to_string())
        .unwrap();
    let output =
        Command::new("promtool").args(["test", "rules", "test.yml"]).current_dir(&dir).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    println!("{} alerts are equal, and {failing} end in an error", rules.len());
    assert!(rules.len() > 1600 && failing < 10);
}

#[test]
fn many_rules_may_share_an_anchor() {
    let first = "name: g\nrules:\n- {alert: A, expr: up, labels: &page {severity: page}}\n".to_owned();
    let group = parse_group("f", &(first + &"- {alert: B, expr: up, labels: *page}\n".repeat(500))).unwrap();
    assert_eq!(group.rules[500].labels["severity"], "page");
}

#[test]
fn the_keys_of_mimir_take_effect_and_are_listed() {
    let text = "name: g\nevaluation_delay: 1m\nalign_evaluation_time_on_interval: true\n";
    let spec = GroupSpec::from_bytes(&parse_group("f", text).unwrap().to_bytes()).unwrap();
    assert_eq!(spec.query_offset, "1m");
    assert_eq!(Group::new("", "f", &spec).unwrap().next_turn(1), 60_000);
    let listed = to_yaml(&spec);
    assert!(text.lines().all(|line| listed.contains(line)), "{listed}");
    assert_eq!(parse_group("f", &listed), Ok(spec));
    assert!(parse_group("f", &format!("{text}query_offset: 2m")).unwrap_err().0.contains("remove one"));
}
