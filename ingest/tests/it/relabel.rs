//! Tests of relabelling, and of separating replicated senders.

use crate::sink::{KEY, Memory};
use ingest::pairs::{Packed, PairLabels, Part};
use ingest::relabel::{LabelMap, Program, Relabeler};
use ingest::remote_write::encode::{self, Exemplar, Series};
use ingest::remote_write::{Protocol, Seen, decode};
use ingest::{Limits, store};
use model::{Account, Batch, Ledger, Share, TimeRange};
use serde_json::{Value, json};

fn program(rules: Value) -> Result<Program, String> {
    Program::new(&serde_json::from_value::<Vec<_>>(rules).unwrap(), &Account::default())
}

fn batch(series: &[Series]) -> Batch {
    let mut batch = Batch { bytes: encode::v1(series, &[]), ..Batch::default() };
    decode(Protocol::V1, &mut batch, KEY, &Seen::default(), &Limits::default()).unwrap();
    batch
}

fn with_exemplar(labels: &[(&str, &str)], samples: &[(i64, f64)]) -> Series {
    let exemplars = vec![Exemplar { labels: vec![("id".into(), "x".into())], value: 0.5, timestamp: 5 }];
    Series { exemplars, ..Series::new(labels, samples) }
}

fn stored(batch: Batch) -> Memory {
    let sink = Memory::default();
    store(&sink, &mut batch.into(), Default::default(), &Limits::default()).unwrap();
    sink
}

#[test]
fn every_action_works_as_in_prometheus() {
    for (rule, expected) in [
        (json!({"source_labels": ["a", "x", "c"], "target_label": "d"}), "a=foo b=Bär c=baz d=foo;;baz"),
        (json!({"source_labels": ["a"], "regex": "o+", "target_label": "d"}), "a=foo b=Bär c=baz"),
        (
            json!({"source_labels": ["a"], "regex": "f(.*)", "target_label": "${1}x"}),
            "a=foo b=Bär c=baz oox=oo",
        ),
        (json!({"source_labels": ["a"], "target_label": "b", "replacement": "$1x"}), "a=foo c=baz"),
        (json!({"action": "Drop", "source_labels": ["a"], "regex": "f.*"}), "dropped"),
        (json!({"action": "keep", "source_labels": ["x"], "regex": ".+"}), "dropped"),
        (json!({"action": "keep", "source_labels": ["x"], "regex": ""}), "a=foo b=Bär c=baz"),
        (json!({"action": "keepequal", "source_labels": ["a"], "target_label": "b"}), "dropped"),
        (json!({"action": "dropequal", "source_labels": ["a"], "target_label": "b"}), "a=foo b=Bär c=baz"),
        (json!({"action": "labeldrop", "regex": "a|b"}), "c=baz"),
        (json!({"action": "labelkeep", "regex": "a|b"}), "a=foo b=Bär"),
        (json!({"action": "labelmap", "regex": "(a)", "replacement": "z$1"}), "a=foo b=Bär c=baz za=foo"),
        (json!({"action": "uppercase", "source_labels": ["b"], "target_label": "b"}), "a=foo b=BÄR c=baz"),
        (json!({"action": "lowercase", "source_labels": ["b"], "target_label": "a"}), "a=bär b=Bär c=baz"),
        (
            json!({"action": "hashmod", "source_labels": ["c"], "target_label": "d", "modulus": 1000}),
            "a=foo b=Bär c=baz d=976",
        ),
    ] {
        let mut labels: LabelMap =
            [("a", "foo"), ("b", "Bär"), ("c", "baz")].map(|(n, v)| (n.into(), v.into())).into();
        let is_kept = program(json!([rule])).unwrap().run(&mut labels, |_, _| ());
        let text = labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ");
        assert_eq!(if is_kept { text.as_str() } else { "dropped" }, expected, "{rule}");
    }
}

#[test]
fn rules_that_prometheus_refuses_are_refused() {
    for (rule, words) in [
        (json!({"source_labels": ["a"]}), "`replace` needs a `target_label`"),
        (json!({"action": "hashmod", "target_label": "a"}), "needs a `modulus`"),
        (json!({"action": "labeldrop", "source_labels": ["a"]}), "takes no `source_labels`"),
        (json!({"action": "keepequal", "target_label": "a", "regex": "b"}), "takes no `regex`"),
        (json!({"action": "remove"}), "unknown action `remove`"),
    ] {
        let why = program(json!([rule])).err().unwrap();
        assert!(why.starts_with("rule 1: ") && why.contains(words), "{why}");
    }
}

#[test]
fn known_series_get_the_same_outcome_from_the_cache() {
    let rules = json!([
        {"action": "drop", "source_labels": ["__name__"], "regex": "go_.*"},
        {"action": "labeldrop", "regex": "id"},
    ]);
    let ledger = Ledger::new(1 << 30);
    let relabeler = Relabeler::new(serde_json::from_value(rules).unwrap(), ledger.clone()).unwrap();
    let (long, empty) = ("x".repeat(5_000), ledger.used(Share::Caches));
    let series = [
        with_exemplar(&[("__name__", "go_threads")], &[(5, 1.0), (6, 1.0)]),
        with_exemplar(&[("z", "1"), ("id", &long), ("__name__", "a")], &[(5, 2.0)]),
        Series::new(&[("__name__", "b")], &[(5, 3.0)]),
        Series::new(&[("__name__", "twice"), ("id", "1"), ("id", "2")], &[(5, 4.0)]),
    ];
    let write = |now_ms| {
        let mut batch = batch(&series);
        assert_eq!(relabeler.apply(&mut batch, KEY, &Limits::default(), now_ms).unwrap().samples, 2);
        assert_eq!(stored(batch).dump(), [r#"a{z="1"} 5=2"#, "b 5=3"]);
        ledger.used(Share::Caches)
    };
    assert!(write(0) > empty && write(1) > empty);
    let _pressure = ledger.charge(Share::Other, 1 << 30);
    assert_eq!(write(2), empty);
    let mut batch =
        batch(&[series[0].clone(), with_exemplar(&[("__name__", "c"), ("id", "1")], &[(5, 1.0)])]);
    relabeler.apply(&mut batch, KEY, &Limits::default(), 3).unwrap();
    assert_eq!(stored(batch).exemplars(), [r#"c 5 0.5 {id="x"}"#]);
}

#[test]
fn a_request_is_split_by_group_and_replica() {
    let of = |cluster: &str, replica: &str, time: i64| {
        with_exemplar(&[("__name__", "m"), ("cluster", cluster), ("replica", replica)], &[(time, 1.0)])
    };
    let long = "x".repeat(1_000);
    let mut batch = batch(&[
        of("eu", "a", 10),
        of("eu", "b", 11),
        of("eu", "a", 9),
        of("", "b", 12),
        of("us", "", 13),
        of(&long, "b", 14),
    ]);
    let labels = PairLabels { replica: "replica".into(), group: vec!["cluster".into()] };
    let parts = labels
        .split(&mut batch, KEY, &Limits::default(), |_, replica| (replica == "a").then_some(10))
        .unwrap();
    let sink = stored(batch);
    assert_eq!(sink.dump(), [r#"m{cluster="eu"} 10=1"#, r#"m{cluster="us"} 13=1"#, r#"m{replica="b"} 12=1"#]);
    assert!(sink.exemplars().iter().all(|one| !one.contains("xxx") && !one.contains(r#"replica="a""#)));
    let [a, b, abbreviated]: [Part; 3] = parts.try_into().ok().unwrap();
    assert_eq!((&*a.group, &*a.replica, a.range), (r#"{cluster="eu"}"#, "a", TimeRange::new(9, 10)));
    assert_eq!(stored(a.moved).dump(), [r#"m{cluster="eu"} 9=1"#]);
    assert_eq!(stored(Packed::new(b.moved).unpack()).dump(), [r#"m{cluster="eu"} 11=1"#]);
    assert!(abbreviated.group.len() <= 255);
}
