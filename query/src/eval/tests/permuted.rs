//! Tests that answers, annotations and errors do not depend on the order in which the source returns its series.

use super::*;
use proptest::prelude::*;

const QUERIES: &[&str] = &[
    "sum(f)",
    "avg by (g) (f)",
    "stddev(f)",
    "stdvar by (g) (f * 3)",
    "sum(rate(f[3m]))",
    "sum(max_over_time(f[3m:1m]))",
    "sum(sum by (i) (f))",
    "min(f * 0)",
    "max(f * 0)",
    "quantile(0.5, f * 0)",
    "topk(2, f * 0)",
    "bottomk by (g) (1, f)",
    "limitk(2, f)",
    "limit_ratio(0.5, f)",
    "sort(f * 0)",
    "topk(1, f) or f",
    r#"count_values("v", f)"#,
    r#"sum(count_values("v", h) * 0.1)"#,
    r#"histogram_quantile(0.5, label_replace(f, "le", "$1", "g", "(.*)"))"#,
    "sum(h)",
    "avg by (g) (h)",
    "sum(rate(h[3m]))",
    "histogram_quantile(0.3, sum(h))",
    "sum(sum_over_time(h[3m]))",
    r#"sum({__name__=~"h|custom"})"#,
    r#"sum by (g) ({i=~".+"})"#,
    "f * on (g) f",
    "f * on (g) group_right f",
    "f + on (g) group_left (i) sum by (g) (f)",
    r#"{__name__=~"f|h"} + on (g) sum by (g) (f)"#,
    r#"rate({i=~".+"}[3m])"#,
    r#"label_replace(f, "i", "", "", "")"#,
    r#"info(label_replace(f, "job", "j", "", ""))"#,
    "count(double_exponential_smoothing(f[1m], time(), 0.5))",
    "f[3m]",
];

fn float() -> impl Strategy<Value = String> {
    // Adding values of very different magnitude makes even a compensated sum depend on the order.
    let values = ["1e100", "-1e100", "1e50", "-1e50", "0.1", "0.7", "-3.3", "1e308", "-1e308", "_"];
    prop::sample::select(values.to_vec()).prop_map(String::from)
}

fn histogram() -> impl Strategy<Value = String> {
    let threshold = prop::sample::select(vec![0.001, 0.3, 0.6, 0.75, 1.1]);
    (-1..4, threshold, -3..3, [0..3, 0..3, 0..3]).prop_map(|(schema, threshold, offset, [a, b, c])| {
        let totals = format!("count:{} sum:0.{a} z_bucket:1", a + b + c + 1);
        format!(
            "{{{{schema:{schema} {totals} z_bucket_w:{threshold} buckets:[{a} {b} {c}] offset:{offset}}}}}"
        )
    })
}

/// Generates the lines of up to 20 series of `metric`.
fn lines(metric: &'static str, value: impl Strategy<Value = String>) -> impl Strategy<Value = Vec<String>> {
    prop::collection::vec(prop::collection::vec(value, 4), 2..20).prop_map(move |all| {
        let line = |(i, values): (usize, &Vec<String>)| {
            let group = ["1", "1.0", "+Inf"][i % 3];
            format!(r#"{metric}{{g="{group}", i="{i}"}} {}"#, values.join(" "))
        };
        all.iter().enumerate().map(line).collect()
    })
}

/// Generates the same series in two orders.
fn two_orders() -> impl Strategy<Value = (Vec<String>, Vec<String>)> {
    (lines("f", float()), lines("h", histogram())).prop_flat_map(|(floats, histograms)| {
        let mut lines = [floats, histograms].concat();
        lines.push(r#"custom{i="c"} {{schema:-53 count:1 custom_values:[1] buckets:[1]}}x3"#.into());
        lines.extend((0..3).map(|i| format!(r#"target_info{{job="j", version="{i}"}} 1x3"#)));
        (Just(lines.clone()), Just(lines).prop_shuffle())
    })
}

/// Formats everything that a client sees. The debug format of a float distinguishes all numbers, including -0.
fn seen(answer: Result<Answer, Error>) -> String {
    match answer {
        Ok(Answer { value, warnings, infos, .. }) => format!("{value:?} {warnings:?} {infos:?}"),
        Err(Error::Parse(error)) => panic!("{error}"),
        Err(error) => error.to_string(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn the_order_of_the_source_changes_nothing((a, b) in two_orders(), delayed_name_removal: bool) {
        let sources = [a, b].map(|lines| lines.iter().fold(Memory::default(), |source, line| source.load(line)));
        let engine = Engine::new(Options { delayed_name_removal, ..Options::default() });
        let (start, end, params) = (Timestamp(0), Timestamp(180_000), Params::default());
        for query in QUERIES {
            let [a, b] = sources.each_ref().map(|source| seen(engine.instant(source, query, end, &params)));
            prop_assert_eq!(a, b, "{}", query);
            let [a, b] = sources.each_ref().map(|source| seen(engine.range(source, query, start, end, 60_000, &params)));
            prop_assert_eq!(a, b, "{} as a range query", query);
        }
    }
}

/// Returns enough series for several threads and full batches, in an order given by the odd number `stride`.
fn many(stride: usize) -> Memory {
    const COUNT: usize = 1 << 14;
    (0..COUNT).map(|i| i * stride % COUNT).fold(Memory::default(), |source, i| {
        source.with("f", &[("i", &i.to_string())], 1000, &some(&[(i as f64).sqrt()]))
    })
}

#[test]
fn threads_and_batches_see_the_same_series_in_any_order() {
    let engine = Engine::new(Options { threads: 3, ..Options::default() });
    let ask = |source: &Memory, query| {
        floats(engine.instant(source, query, Timestamp(0), &Params::default()).unwrap())
    };
    let (ascending, scattered) = (many(1), many(7919));
    assert_eq!(ask(&ascending, "stdvar(f)"), ask(&scattered, "stdvar(f)"));
    let all = ask(&scattered, "f");
    assert_eq!(all.len(), ascending.0.len());
    for (labels, samples) in &ascending.0 {
        assert_eq!(all[&labels.to_string()], [(0, samples.values[0])]);
    }
}

#[test]
fn a_many_to_many_error_names_the_first_two_series_by_labels() {
    let lines = [r#"f{i="9"} 1"#, r#"f{i="11"} 1"#, r#"f{i="10"} 1"#];
    let source = lines.into_iter().fold(Memory::default(), Memory::load);
    let error = instant(&source, "f + on () f", 0).unwrap_err().to_string();
    assert!(error.contains(r#"[{__name__="f", i="10"}, {__name__="f", i="11"}]"#), "{error}");
}

#[test]
fn a_sum_of_incompatible_histograms_names_the_same_metric_on_any_number_of_threads() {
    let custom = "{{schema:-53 count:1 custom_values:[1] buckets:[1]}}";
    // With two threads, the first incompatible series is either the second thread's first series or a later one.
    for exponential in [2, 3] {
        let source = ["a", "b", "c", "d"].iter().enumerate().fold(Memory::default(), |source, (i, name)| {
            source.load(&format!(r#"{name}{{i="{i}"}} {}"#, if i < exponential { "{{}}" } else { custom }))
        });
        for threads in [1, 2] {
            // The long lookback makes the evaluator expect enough work for two threads.
            let options = Options { threads, lookback_ms: 1 << 40, ..Options::default() };
            let warnings = range_with(options, &source, r#"sum({i=~".+"})"#, [0, 0, 1]).unwrap().warnings;
            let name = format!("for metric name {:?}", ["c", "d"][exponential - 2]);
            assert!(warnings.len() == 1 && warnings[0].contains(&name), "{warnings:?}");
        }
    }
}
