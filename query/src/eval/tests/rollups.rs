//! Tests of rollups against their oracle: smoothed increases, and plain aggregations of the raw samples.

use super::Memory;
use crate::{Answer, Engine, Error, Options, Params, Point, RollupInput, Value};
use model::downsample::Resolution;
use model::histogram::FloatHistogram;
use model::rollup::{self, PREDECESSOR_MS, Replacement, Rollup, Rule};
use model::{
    LabelQuery, Labels, Limited, Matcher, Metadata, Selection, SeriesSet, Source, TimeRange, Timestamp,
};
use proptest::prelude::*;
use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;

const MINUTE: i64 = 60_000;
const HORIZON: i64 = 240 * MINUTE;
const END: i64 = 300 * MINUTE;

/// A source whose metric `m` is rolled up without `pod`, up to [`HORIZON`].
struct RolledUp(Memory, Rollup);

impl RolledUp {
    fn new(raw: &Memory, interval_ms: i64, options: Options) -> RolledUp {
        let rule = Arc::new(Rule {
            id: "id".to_owned(),
            definition: String::new(),
            metrics: "m".to_owned(),
            names: vec![Matcher::equal("__name__", "m")],
            labels: vec!["pod".to_owned()],
            is_by: false,
            interval: Resolution::from_ms(interval_ms).unwrap(),
        });
        let times = TimeRange::new(1 - 120 * MINUTE, HORIZON);
        let mut stored = raw.clone();
        let mut start = times.min.0;
        for end in [0, 120 * MINUTE, HORIZON] {
            let rolled_up = [Rollup::new(rule.clone(), vec![TimeRange::new(times.min.0, start - 1)])];
            let source = RolledUp(stored, rolled_up[0].clone());
            let rolled_up = if start == times.min.0 { &[][..] } else { &rolled_up };
            let times = TimeRange::new(start, end);
            let input =
                RollupInput { rule: &rule, metric: "m", times, rolled_up, newest: 100 * END, shards: 1 };
            let groups = Engine::new(options.clone()).roll_up(&source, &input, &Params::default()).unwrap();
            stored = source.0;
            let is_raw =
                |labels: &Labels| labels.metric_name() == Some("m") && labels.get(rollup::RULE).is_none();
            for (_, samples) in stored.0.iter_mut().filter(|(labels, _)| is_raw(labels)) {
                samples.restrict(TimeRange::new(end - PREDECESSOR_MS + 1, i64::MAX));
            }
            for (labels, rows) in groups {
                match stored.0.iter_mut().find(|(known, _)| *known == labels) {
                    Some((_, samples)) => model::merge::append(samples, &rows),
                    None => stored.0.push((labels, rows)),
                }
            }
            start = end + 1;
        }
        RolledUp(stored, Rollup::new(rule, vec![times]))
    }

    fn of(lines: &[&str]) -> RolledUp {
        RolledUp::new(&load(lines), MINUTE, Options::default())
    }

    fn at(&self, text: &str, minute: i64) -> Answer {
        Engine::new(Options::default())
            .instant(self, text, Timestamp(minute * MINUTE), &Params::default())
            .unwrap()
    }

    fn value(&self, text: &str, minute: i64) -> f64 {
        let answer = self.at(text, minute);
        assert_eq!(answer.warnings, Vec::<String>::new());
        match answer.value {
            Value::Vector(vector) if let [(_, _, Point::Float(value))] = vector[..] => value,
            other => panic!("{text} gives {other:?}"),
        }
    }
}

impl Source for RolledUp {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, model::Error> {
        let mut selection = selection.clone();
        selection.matchers.extend((!rollup::is_named_in(&selection.matchers)).then(rollup::raw));
        self.0.select(&selection)
    }

    fn replacements(&self, selector: &[Matcher], _: TimeRange) -> Result<Vec<Replacement>, model::Error> {
        let rule = &self.1.rule;
        let is_split = selector.iter().any(|one| rule.is_split_by(one));
        let has_label = |name: &&String| self.0.0.iter().any(|(labels, _)| labels.get(name).is_some());
        let dropped = rule.labels.iter().filter(has_label).cloned().collect();
        let found = Replacement { dropped, is_split, ..Replacement::new(self.1.clone()) };
        Ok(Vec::from_iter(rule.may_concern(selector).then_some(found)))
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, model::Error> {
        self.0.series(query)
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, model::Error> {
        self.0.label_names(query)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, model::Error> {
        self.0.label_values(name, query)
    }

    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, model::Error> {
        self.0.metadata(family)
    }
}

fn load(lines: &[impl AsRef<str>]) -> Memory {
    lines.iter().fold(Memory::default(), |memory, line| memory.load(line.as_ref()))
}

/// Returns the numbers of each point by series and time. Those of a histogram are its count, its sum and its buckets.
fn points(
    source: &dyn Source,
    text: &str,
    step_ms: i64,
    lookback_ms: Option<i64>,
) -> BTreeMap<(String, i64), Vec<f64>> {
    let params = Params { lookback_ms, ..Params::default() };
    let answer = Engine::new(Options::default())
        .range(source, text, Timestamp(0), Timestamp(END), step_ms, &params)
        .unwrap();
    let Value::Matrix(matrix) = answer.value else { panic!("{text} gives no matrix") };
    let of_histogram = |histogram: &FloatHistogram| {
        let buckets =
            histogram.buckets().filter(|one| one.count.abs() > 1e-9).flat_map(|one| [one.upper, one.count]);
        [histogram.count, histogram.sum].into_iter().chain(buckets).collect()
    };
    let numbers = |point| match point {
        Point::Float(value) => vec![value],
        Point::Histogram(histogram) => of_histogram(&histogram),
    };
    let of_series = |(labels, points): &(Labels, crate::Points)| {
        Vec::from_iter(
            points.to_vec().into_iter().map(|(time, point)| ((labels.to_string(), time), numbers(point))),
        )
    };
    matrix.iter().flat_map(of_series).collect()
}

#[track_caller]
fn assert_same(
    text: &str,
    found: &BTreeMap<(String, i64), Vec<f64>>,
    expected: &BTreeMap<(String, i64), Vec<f64>>,
) {
    for key in found.keys().chain(expected.keys()) {
        let is_near = |(a, b): (&f64, &f64)| {
            (a - b).abs() <= 1e-9 * b.abs().max(1.0) || a.is_nan() && b.is_nan() || a == b
        };
        let is_same = found
            .get(key)
            .zip(expected.get(key))
            .is_some_and(|(a, b)| a.len() == b.len() && a.iter().zip(b).all(is_near));
        assert!(is_same, "{text} at {key:?} is {:?}, not {:?}", found.get(key), expected.get(key));
    }
}

/// Generates the values of a counter that starts late, pauses, goes stale and is reset. `None` is a stale marker.
fn counter() -> impl Strategy<Value = Vec<(usize, Option<u32>)>> {
    let pause = prop_oneof![40 => Just(0), 3 => 1..8usize, 1 => 50..200usize];
    let steps = prop::collection::vec((pause, 0..30u32), 0..300);
    (0..200usize, steps).prop_map(|(start, steps)| {
        let mut total = 1000;
        let sample = |(pause, step): (usize, u32)| {
            total = if step == 0 { 1 } else { total + step / 2 };
            (pause, (step != 1).then_some(total))
        };
        [(start, Some(1000))].into_iter().chain(steps.into_iter().map(sample)).collect()
    })
}

fn fleet(pods: &[Vec<(usize, Option<u32>)>], offsets: &[i64], print: impl Fn(u32) -> String) -> Memory {
    let line = |(pod, samples): (usize, &Vec<(usize, Option<u32>)>)| {
        let value = |(pause, value): &(usize, Option<u32>)| {
            "_ ".repeat(*pause) + &value.map_or("stale".to_owned(), &print)
        };
        format!(
            "m{{job=\"{}\",pod=\"{pod}\"}} {}",
            pod % 2,
            Vec::from_iter(samples.iter().map(value)).join(" ")
        )
    };
    let mut memory = load(&Vec::from_iter(pods.iter().enumerate().map(line)));
    for ((_, samples), offset) in memory.0.iter_mut().zip(offsets) {
        samples
            .timestamps
            .iter_mut()
            .chain(samples.histograms.iter_mut().map(|row| &mut row.0))
            .for_each(|time| *time += offset);
    }
    memory
}

/// Checks the steps that need rollups against the oracle, and the later ones against the same query of raw samples.
fn check_counters(raw: &Memory, interval_ms: i64, wrap: impl Fn(&str) -> String) {
    let rolled_up = RolledUp::new(raw, interval_ms, Options::default());
    for intervals in [1, 3, 40] {
        let width_ms = intervals * interval_ms;
        for function in ["increase", "rate"] {
            let text = |modifier| {
                wrap(&format!("sum by (job) ({function}(m{{pod!=\"\"}}[{width_ms}ms] {modifier}))"))
            };
            let mut expected = points(raw, &text("smoothed"), interval_ms, Some(100 * END));
            expected.retain(|(_, time), _| *time <= HORIZON);
            let later = points(raw, &text(""), interval_ms, None);
            expected.extend(later.into_iter().filter(|((_, time), _)| time - width_ms >= HORIZON));
            let mut found = points(&rolled_up, &text(""), interval_ms, None);
            found.retain(|(_, time), _| *time <= HORIZON || time - width_ms >= HORIZON);
            // With its long lookback, the oracle also has zeros after the end of a series.
            expected.retain(|key, numbers| found.contains_key(key) || numbers[0].abs() > 1e-9);
            assert_same(&text(""), &found, &expected);
        }
    }
    let total = wrap("sum by (job) (increase(m[100d] anchored @ 8000000))");
    assert_same(&total, &points(&rolled_up, &total, END, None), &points(raw, &total, END, None));
}

/// Checks the windows that cross the horizon. Each has the spread increase, except that the share of a gap at its end
/// may be missing, because the next sample may be too far away.
fn check_crossing(raw: &Memory, interval_ms: i64) {
    let rolled_up = RolledUp::new(raw, interval_ms, Options::default());
    let text = |window: &str| format!("sum by (job) (increase(m[{window}))");
    let oracle = |window: &str| points(raw, &text(window), interval_ms, Some(100 * END));
    let [spread_total, sampled_total] = ["100d] smoothed", "100d] anchored"].map(oracle);
    for width_ms in [3 * interval_ms, 40 * interval_ms] {
        let found = points(&rolled_up, &text(&format!("{width_ms}ms]")), interval_ms, None);
        let spread = oracle(&format!("{width_ms}ms] smoothed"));
        for key in found.keys().chain(spread.keys()).filter(|key| (1..width_ms).contains(&(key.1 - HORIZON)))
        {
            let [found, most, spread_total, sampled_total] = [&found, &spread, &spread_total, &sampled_total]
                .map(|points| points.get(key).map_or(0.0, |numbers| numbers[0]));
            let least = most - (spread_total - sampled_total);
            assert!(
                least - 1e-6 <= found && found <= most + 1e-6,
                "{found} at {key:?} is not in {least}..={most}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn floats_match_the_oracle_across_the_horizon(
        pods in prop::collection::vec(counter(), 1..6),
        offsets in prop::collection::vec(prop_oneof![Just(0), 0..MINUTE], 6),
        minutes in prop::sample::select(vec![1, 5, 60]),
    ) {
        let raw = fleet(&pods, &offsets, |value| value.to_string());
        let interval_ms = minutes * MINUTE;
        check_counters(&raw, interval_ms, str::to_owned);
        check_crossing(&raw, interval_ms);
        let rolled_up = RolledUp::new(&raw, interval_ms, Options::default());
        let exact = [
            "sum by (job) (m)", "count without (pod) (m)", "avg(m{job='1'})", "group(m offset 1h)", "sum(m @ 7200)",
            "min(min_over_time(m[1h]))", "max by (job) (max_over_time(m[3h]))", "max_over_time(sum(m)[2h:1h])",
        ];
        for text in exact {
            assert_same(text, &points(&rolled_up, text, interval_ms, None), &points(&raw, text, interval_ms, None));
        }
    }

    #[test]
    fn native_histograms_match_the_oracle_across_the_horizon(
        pods in prop::collection::vec(counter(), 1..4),
        offsets in prop::collection::vec(0..MINUTE, 4),
        layout in prop::sample::select(vec!["schema:1", "schema:-53 custom_values:[1 5]"]),
    ) {
        let print = |value: u32| format!("{{{{{layout} count:{} sum:{} buckets:[{value} {}]}}}}", value + value / 7, 3 * value, value / 7);
        let raw = fleet(&pods, &offsets, print);
        check_counters(&raw, 5 * MINUTE, str::to_owned);
        check_crossing(&raw, 5 * MINUTE);
        // The quantile of a rounding error is arbitrary.
        check_counters(&raw, 5 * MINUTE, |text| format!("histogram_quantile(0.9, {text}) and histogram_count({text}) > 1e-6"));
        let rolled_up = RolledUp::new(&raw, 5 * MINUTE, Options::default());
        for text in ["sum by (job) (m)", "avg(m)", "count(m)"] {
            assert_same(text, &points(&rolled_up, text, 5 * MINUTE, None), &points(&raw, text, 5 * MINUTE, None));
        }
    }

    #[test]
    fn unaligned_windows_of_a_steady_counter_give_its_rate(width_s in 1..9000i64, step_s in 1..4000i64, start_ms in 0..MINUTE) {
        let rolled_up = RolledUp::new(&load(&["m{pod='a'} 0+60x300"]), 5 * MINUTE, Options::default());
        let text = format!("sum(rate(m[{width_s}s]))");
        let [first, last] = [Timestamp(width_s * 1000 + start_ms), Timestamp(HORIZON)];
        let answer = Engine::new(Options::default()).range(&rolled_up, &text, first, last, step_s * 2000, &Params::default()).unwrap();
        let Value::Matrix(matrix) = answer.value else { panic!("no matrix") };
        prop_assert_eq!(matrix[0].1.floats().count() as i64, (last.0 - first.0) / (step_s * 2000) + 1);
        prop_assert!(matrix[0].1.floats().all(|(_, rate)| (rate - 1.0).abs() < 1e-9), "{:?}", matrix);
        prop_assert!(start_ms == 0 || answer.infos.iter().any(|info| info.contains(crate::APPROXIMATE)));
    }
}

#[test]
fn input_that_returns_after_a_pause_adds_only_its_increase() {
    let rolled_up = RolledUp::of(&["m{pod='a'} 1000x5 _x4 1000x5 _x100 1000x5"]);
    assert_eq!(rolled_up.value("sum(increase(m[3h]))", 150), 0.0);
}

#[test]
fn increase_of_a_gap_is_spread_over_it() {
    // The gaps end before the horizon, after it, and after a whole step of the rollup.
    for (before, gap) in [(30, 20), (30, 75), (230, 20), (170, 75), (10, 250)] {
        let after = 60 * (before + gap + 1);
        let rolled_up = RolledUp::of(&[&format!("m{{pod='a'}} 0+60x{before} _x{gap} {after}+60x60")]);
        for minute in 5..=(before + gap + 60).min(240) {
            let rate = rolled_up.value("sum(rate(m[5m]))", minute);
            assert!((rate - 1.0).abs() < 1e-9, "{rate} at {minute}, with a gap of {gap} after {before}");
        }
        let total = rolled_up.value("sum(increase(m[1d]))", 400);
        assert!((total - (after + 3600) as f64).abs() < 1e-6, "{total}, with a gap of {gap} after {before}");
    }
}

#[test]
fn groups_that_were_not_spread_leave_a_whole_increase_to_the_next_sample() {
    let mut raw = load(&["m{pod='a'} 0+60x300"]);
    raw.0[0].1.timestamps.iter_mut().for_each(|time| *time += 20_000);
    let mut rolled_up = RolledUp::new(&raw, MINUTE, Options::default());
    let field = |labels: &Labels| labels.get(rollup::FIELD).map(str::to_owned);
    rolled_up.0.0.retain(|(labels, _)| field(labels).is_none_or(|name| name != "spread"));
    for (_, rows) in
        rolled_up.0.0.iter_mut().filter(|(labels, _)| field(labels).is_some_and(|name| name == "increase"))
    {
        rows.values.fill(60.0);
        rows.values[0] = 0.0;
    }
    assert!((rolled_up.value("sum(increase(m[1d]))", 400) - 18_000.0).abs() < 1e-6);
}

#[test]
fn samples_that_arrive_in_a_carried_gap_count_nothing_twice() {
    let mut rolled_up = RolledUp::of(&["m{pod='a'} 0+60x100 _x179 16800+60x20"]);
    // The name of the field is part of the format.
    let is_carry = |labels: &Labels| labels.get(rollup::FIELD) == Some("carry:3b1f775842340ee3:2400000");
    assert!(rolled_up.0.0.iter().any(|(labels, _)| is_carry(labels)));
    let whole = load(&["m{pod='a'} 0+60x300"]).0.remove(0).1;
    for first in [270, 241] {
        rolled_up.0.0[0].1 = whole.clone();
        rolled_up.0.0[0].1.restrict(TimeRange::new(first * MINUTE, END));
        assert!((rolled_up.value("sum(increase(m[1d]))", 300) - 18_000.0).abs() < 1e-6);
    }
}

#[test]
fn constant_factors_apply_to_the_total() {
    let raw = load(&["m{job='a',pod='a'} 0+1x300", "m{job='a',pod='b'} 0+2x300"]);
    let rolled_up = RolledUp::new(&raw, MINUTE, Options::default());
    let texts = [
        "sum(8 * (m))",
        "avg by (__name__) (m / 1024^2)",
        "max(max_over_time(m[5m]) * 2)",
        "count(-m)",
        "sum(-m * -3)",
    ];
    for text in texts {
        assert_same(text, &points(&rolled_up, text, MINUTE, None), &points(&raw, text, MINUTE, None));
    }
    for text in ["max(-m)", "sum(1 / m)", "sum(m + 1)", "sum(m * 0)", "sum(m * time())"] {
        assert_eq!(rolled_up.at(text, 100).warnings.len(), 1, "{text}");
    }
}

#[test]
fn series_without_a_dropped_label_need_no_aggregation() {
    let raw = load(&["m{job='a'} 0+1x300", "m{job='b'} 5x300"]);
    let rolled_up = RolledUp::new(&raw, MINUTE, Options::default());
    let texts = [
        "m",
        "topk(1, m > 2)",
        "max_over_time(m[1h])",
        "avg(min_over_time(m[5m]))",
        "avg_over_time(m{job='b'}[1h])",
    ];
    for text in texts {
        assert_same(text, &points(&rolled_up, text, MINUTE, None), &points(&raw, text, MINUTE, None));
    }
    assert_eq!(rolled_up.value("rate(m{job='a'}[1m]) * 60", 100), 1.0);
    for text in ["timestamp(m)", "count_over_time(m[5m])", "absent(m)"] {
        assert_eq!(rolled_up.at(text, 100).warnings.len(), 1, "{text}");
    }
}

#[test]
fn short_lived_pod_counts_from_its_start_timestamp() {
    let mut raw = load(&["m{pod='new'} _x100 7 9", "m{pod='old'} _x100 500 501"]);
    raw.0[0].1.starts = vec![99 * MINUTE; 2];
    raw.0[1].1.starts = vec![MINUTE; 2];
    for (start_timestamps, increase) in [(true, 10.0), (false, 3.0)] {
        let rolled_up = RolledUp::new(&raw, MINUTE, Options { start_timestamps, ..Options::default() });
        assert_eq!(rolled_up.value("sum(increase(m[1h]))", 120), increase);
    }
}

#[test]
fn requests_after_a_counter_reset_are_counted() {
    let rolled_up = RolledUp::new(&load(&["m{pod='a'} 100 110 4 9 NaN 2"]), 10 * MINUTE, Options::default());
    assert_eq!(rolled_up.value("sum(increase(m[10m]))", 10), 21.0);
}

#[test]
fn incompatible_values_give_a_warning_instead_of_a_partial_sum() {
    let others = ["0+1x20", "{{schema:-53 count:1 custom_values:[1] buckets:[1]}}x20"];
    for other in others {
        let rolled_up = RolledUp::of(&[
            "m{job='a',pod='a'} {{count:1 buckets:[1]}}x99",
            &format!("m{{job='a',pod='b'}} {other}"),
            "m{job='b',pod='c'} {{count:1 buckets:[1]}}x99",
        ]);
        let answer = rolled_up.at("sum(rate(m[1h]))", 70);
        assert_matches!(answer.value, Value::Vector(vector) if vector.is_empty());
        assert!(answer.warnings[0].contains("`m without (pod)`"), "{:?}", answer.warnings);
        assert_eq!(rolled_up.value("histogram_count(sum(m))", 70), 2.0);
    }
}

#[test]
fn change_of_type_between_intervals_gives_a_warning_instead_of_a_reset() {
    let types = [
        "1000",
        "{{count:1000 buckets:[1000]}}",
        "{{schema:-53 count:1000 custom_values:[1] buckets:[1000]}}",
    ];
    for before in types {
        for after in types.into_iter().filter(|after| *after != before) {
            let rolled_up = RolledUp::of(&[&format!("m{{pod='a'}} {before}x60 {after}x60")]);
            let answer = rolled_up.at("sum(increase(m[5m]))", 65);
            assert_matches!(answer.value, Value::Vector(vector) if vector.is_empty(), "{before} {after}");
            assert!(answer.warnings[0].contains("`m without (pod)`"), "{:?}", answer.warnings);
            assert_eq!(rolled_up.value("count(sum(increase(m[5m])))", 66), 1.0);
        }
    }
}

#[test]
fn unanswerable_queries_get_a_warning_and_no_number() {
    let raw = load(&["m{job='a',pod='a'} 0+1x300", "m{job='a',pod='b'} 0+2x300", "n{job='a',pod='a'} 1x300"]);
    let rolled_up = RolledUp::new(&raw, MINUTE, Options::default());
    let texts = [
        ("m", 0),
        ("avg(rate(m[5m]))", 4),
        ("sum by (pod) (m)", 0),
        ("sum without (job) (m)", 0),
        ("sum(m{pod='a'})", 0),
        ("sum(m{pod!='a'})", 0),
        ("absent(m)", 0),
        ("m or vector(0)", 0),
        ("n unless on (pod) m", 0),
        ("scalar(m{pod='a'})", 0),
        ("count(m > 1)", 0),
        ("sum(sum_over_time(m[10m]))", 9),
        ("sum(rate(m[5m:1m]))", 4),
        ("count({job='a'} > 0)", 0),
        ("sum(m) / count(m offset 10m > 0)", 10),
        ("max_over_time(topk(1, m)[20m:1m] offset 5m)", 24),
        ("info(n, {__name__='m', pod='a'})", 0),
    ];
    for (text, reach) in texts {
        let mut expected = points(&raw, text, MINUTE, None);
        expected.retain(|(_, time), _| *time > HORIZON + reach * MINUTE);
        assert_same(text, &points(&rolled_up, text, MINUTE, None), &expected);
        let answer = rolled_up.at(text, 230);
        assert!(
            answer.warnings.iter().any(|one| one.contains("`m without (pod)`")),
            "{text}: {:?}",
            answer.warnings
        );
        assert!(match answer.value {
            Value::Vector(vector) => vector.is_empty(),
            Value::Scalar(_, value) => value.is_nan(),
            _ => false,
        });
        assert_eq!(rolled_up.at(text, 290).warnings, Vec::<String>::new(), "{text}");
        let params = Params { needs_all_steps: true, ..Params::default() };
        let strict = Engine::new(Options::default()).instant(&rolled_up, text, Timestamp(HORIZON), &params);
        assert_matches!(strict, Err(Error::Execution(_)), "{text}");
    }
    assert_eq!(rolled_up.value("sum({job='a'})", 10), 31.0);
}
