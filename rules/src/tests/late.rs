//! Rules whose samples arrive late, or never.

use super::bench::{Bench, check};
use crate::Failure;
use std::ops::Range;

/// Delivers the four samples before each of `turns`. They get their `value` from their second.
fn deliver(bench: &Bench, series: &str, turns: Range<i64>, value: fn(i64) -> i64) {
    for second in (turns.start * 60 - 50..turns.end * 60 - 50).step_by(15) {
        bench.host.put(series, bench.time(0) + second * 1000, value(second) as f64);
    }
}

fn counter(second: i64) -> i64 {
    1000 + second
}

/// Runs `turns`, while the counters of these senders arrive on time.
fn run(bench: &mut Bench, senders: &str, turns: Range<i64>) {
    for turn in turns {
        senders.chars().for_each(|id| deliver(bench, &format!("m{{i='{id}'}}"), turn..turn + 1, counter));
        bench.run(turn);
    }
}

fn firing(bench: &Bench) -> Vec<u64> {
    (0..bench.group.rules.len()).map(|rule| bench.report(rule).firing).collect()
}

const RULES: &str = "rules:
- {record: each, expr: 'round(rate(m[1m]), 0.1)'}
- {record: all, expr: sum(each)}
- {alert: Busy, expr: 'rate(m[1m]) > 0.9'}
- {alert: Chained, expr: 'max_over_time(each[1m]) > 0.9'}
- {alert: Low, expr: 'sum(rate(m[1m])) < 1.5'}
- {alert: Gone, expr: 'absent_over_time(m{i=\"a\"}[1m])'}";
const STEADY: [u64; 6] = [0, 0, 2, 2, 0, 0];

#[test]
fn a_stall_changes_no_alert_and_its_turns_are_recorded_later() {
    for others in ["", "b"] {
        check(RULES, |bench| {
            run(bench, "ab", 0..3);
            run(bench, others, 3..6);
            assert_eq!(firing(bench), STEADY);
            assert_eq!(bench.report(2).late_series, 2 - others.len() as u64);
            let recorded = bench.host.store.borrow().last(&super::store::labels("each{i='b'}"), i64::MAX);
            assert_eq!(recorded, Some((bench.time(if others.is_empty() { 2 } else { 5 }), 1.0)));
            ["m{i='a'}", "m{i='b'}"].iter().for_each(|series| deliver(bench, series, 3..6, counter));
            run(bench, "ab", 6..7);
            assert_eq!(
                [bench.seen("each{i='a'}", 7), bench.seen("all", 7)],
                ["1 1 1 1 1 1 1", "2 2 2 2 2 2 2"]
            );
            assert_eq!(bench.runner.report().unwrap().turns_missed, 0);
            assert!(
                bench.sent().iter().all(|one| one.starts_ms == bench.time(0) && one.ends_ms > one.expires_ms)
            );
        });
    }
}

#[test]
fn a_sender_that_is_gone_counts_after_the_bound_or_with_its_stale_marker() {
    for (has_marker, end) in [(false, 7), (true, 4)] {
        check(RULES, |bench| {
            run(bench, "ab", 0..3);
            if has_marker {
                bench.host.put("m{i='a'}", bench.time(2) + 10_000, model::value::stale());
            }
            run(bench, "b", 3..end);
            assert_eq!(firing(bench), [0, 0, 1, 1, 1, 1]);
            assert_eq!(bench.seen("all", 4), "2 2 2 1");
        });
    }
}

#[test]
fn an_outage_or_refused_writes_do_not_use_up_the_wait() {
    for is_down in [false, true] {
        check(RULES, |bench| {
            run(bench, "ab", 0..3);
            bench
                .host
                .broken
                .replace(Some(("sarsen_rule_alert_state", Failure::Temporary("the disk is full".into()))));
            let moves = std::mem::take(&mut bench.moves);
            bench.run_all(if is_down { 30..30 } else { 3..30 });
            bench.moves = moves;
            bench.host.broken.take();
            bench.run_all(30..33);
            assert_eq!(firing(bench), STEADY);
            ["m{i='a'}", "m{i='b'}"].iter().for_each(|series| deliver(bench, series, 3..33, counter));
            run(bench, "ab", 33..34);
            assert_eq!(bench.seen("all", 34), ["2"; 34].join(" "));
        });
    }
}

#[test]
fn present_data_pages_and_a_replaced_series_does_not_count_twice() {
    check(
        "rules: [{alert: Each, expr: 'rate(m[1m]) > 0.9', for: 1m}, {alert: Sum, expr: 'sum(rate(m[1m])) > 1.5'}]",
        |bench| {
            run(bench, "a", 0..3);
            run(bench, "b", 3..5);
            assert_eq!(firing(bench), [2, 0]);
        },
    );
}

#[test]
fn a_condition_must_last_in_the_samples_that_finally_arrive() {
    let dip: fn(i64) -> i64 = |second| i64::from(!(130..190).contains(&second));
    for (value, fires) in [(dip, 0), (|_| 1, 1)] {
        check("rules: [{alert: High, expr: load == 1, for: 3m}]", |bench| {
            for turn in 0..5 {
                deliver(bench, "load", 0..turn.min(1) + 1, value);
                bench.run(turn);
            }
            assert_eq!(firing(bench), [0]);
            deliver(bench, "load", 0..6, value);
            bench.run(5);
            assert_eq!(firing(bench), [fires]);
        });
    }
}

#[test]
fn a_rule_waits_within_the_bound_for_an_input_that_fails() {
    check("limit: 1\nrules: [{record: r, expr: m}, {alert: High, expr: 'max_over_time(r[1m])'}]", |bench| {
        run(bench, "a", 0..1);
        run(bench, "ab", 1..4);
        assert_eq!(firing(bench), [0, 1]);
        run(bench, "ab", 4..6);
        assert_eq!(firing(bench), [0, 0]);
    });
}

#[test]
fn differences_and_heartbeats_do_not_change_during_a_stall() {
    check(
        "rules: [{alert: Rising, expr: m - m offset 1m == 60}, {alert: Silent, expr: time() - m - scalar(epoch) > 30}]",
        |bench| {
            bench.host.put("epoch", bench.time(0), (bench.time(0) / 1000 - counter(0)) as f64);
            run(bench, "a", 0..2);
            bench.run_all(2..4);
            assert_eq!(firing(bench), [1, 0]);
        },
    );
}

#[test]
fn backlog_that_arrives_during_an_evaluation_is_recorded() {
    check("rules: [{record: copy, expr: m}]", |bench| {
        for turn in 0..3 {
            deliver(bench, "m{i='a'}", turn..turn + 1, |_| 1000);
            run(bench, "b", turn..turn + 1);
        }
        let backlog = crate::Sample::float(super::store::labels("m{i='a'}"), bench.time(3) - 5000, 999.0);
        bench.host.arriving.replace(vec![backlog]);
        run(bench, "b", 3..4);
        assert_eq!(bench.seen("copy{i='a'}", 4), "1000 1000 1000 999");
    });
}
