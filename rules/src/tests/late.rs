//! Rules whose samples arrive late, or never. Times are seconds after the first turn.

use super::bench::{Bench, check};
use super::store::{labels, ready};
use crate::wait::{Cause, detects_absence};
use crate::{Failure, Read, Role, Runner};
use database::Arrivals;
use std::ops::Range;

const SCRAPE_S: i64 = 15;

struct Sender {
    series: &'static str,
    value: fn(i64) -> i64,
    /// The time of the next sample to deliver.
    next: i64,
    delay: i64,
    stall: Range<i64>,
}

fn counter(series: &'static str) -> Sender {
    Sender { series, value: |second| 1000 + second, next: -290, delay: 0, stall: 0..0 }
}

fn pair() -> [Sender; 2] {
    ["m{i='a'}", "m{i='b'}"].map(counter)
}

/// Runs the senders and, from the first turn on, the group.
fn run(bench: &mut Bench, senders: &mut [Sender], seconds: Range<i64>) {
    for second in seconds {
        let time = |second: i64| bench.time(0) + second * 1000;
        let now_ms = time(second);
        bench.host.now_ms.set(now_ms);
        for sender in senders.iter_mut().filter(|sender| !sender.stall.contains(&second)) {
            let first = sender.next;
            while sender.next <= second - sender.delay {
                bench.host.put(sender.series, time(sender.next), (sender.value)(sender.next) as f64);
                sender.next += SCRAPE_S;
            }
            let times = (first < sender.next)
                .then(|| model::TimeRange::new(time(first), time(sender.next - SCRAPE_S)));
            bench
                .host
                .arrivals
                .borrow_mut()
                .get_or_insert_default()
                .record(database::Arrival::new(now_ms, times));
        }
        if bench.moves && second % 60 == 50 {
            bench.runner = Runner::new(bench.group.clone(), 0);
        }
        if second >= 0 && bench.runner.due_ms(Role::Owner) <= now_ms {
            ready(bench.runner.run(&bench.host, Role::Owner));
        }
    }
}

fn firing(bench: &Bench) -> Vec<u64> {
    (0..bench.group.rules.len()).map(|rule| bench.report(rule).firing).collect()
}

fn cause(bench: &Bench) -> Option<String> {
    bench.report(2).late_cause
}

const RULES: &str = "rules:
- {record: each, expr: 'round(rate(m[1m]), 0.1)'}
- {record: all, expr: sum(each)}
- {alert: Busy, expr: 'rate(m[1m]) > 0.9'}
- {alert: Chained, expr: 'max_over_time(each[1m]) > 0.9'}
- {alert: Low, expr: 'sum(rate(m[1m])) < 1.5'}
- {alert: Gone, expr: 'absent_over_time(m{i=\"a\"}[1m])'}";
const STEADY: [u64; 6] = [0, 0, 2, 2, 0, 0];

/// Asserts that the first `turns` are recorded, and that only the steady alerts have fired and none has resolved.
fn assert_undisturbed(bench: &Bench, turns: usize) {
    assert_eq!(bench.seen("all", turns as i64), vec!["2"; turns].join(" "));
    let recorded =
        bench.host.store.borrow().0[&labels("all")].range(bench.time(0)..bench.time(turns as i64)).count();
    assert_eq!((recorded, firing(bench)), (turns, STEADY.to_vec()));
    assert!(bench.sent().iter().all(|one| one.starts_ms <= bench.time(0) && one.ends_ms > one.expires_ms));
}

#[test]
fn a_steady_delay_postpones_the_turns_and_changes_no_result() {
    for delay in [4, 25, 45] {
        check(RULES, |bench| {
            let mut senders = pair();
            senders[0].delay = delay;
            run(bench, &mut senders, -290..600);
            assert_undisturbed(bench, 10);
            assert_eq!(cause(bench), None);
        });
    }
}

#[test]
fn silence_changes_no_alert_and_its_turns_are_recorded_later() {
    check(RULES, |bench| {
        let mut senders = pair().map(|sender| Sender { stall: 140..310, ..sender });
        run(bench, &mut senders, -290..305);
        assert_eq!((firing(bench), cause(bench).as_deref()), (STEADY.to_vec(), Some(Cause::Silence.text())));
        run(bench, &mut senders, 305..400);
        assert_undisturbed(bench, 7);
    });
}

#[test]
fn silence_counts_after_the_bound() {
    check(RULES, |bench| {
        run(bench, &mut pair().map(|sender| Sender { stall: 140..999, ..sender }), -290..440);
        assert_eq!((firing(bench), cause(bench)), (vec![0, 0, 0, 0, 0, 1], None));
        assert_eq!(bench.seen("all", 5), "2 2 2 _ _");
    });
}

#[test]
fn a_series_that_ends_without_a_marker_makes_nothing_wait() {
    check(RULES, |bench| {
        let mut senders = pair();
        senders[0].stall = 140..999;
        run(bench, &mut senders, -290..245);
        assert_eq!((firing(bench), cause(bench)), (vec![0, 0, 1, 1, 1, 1], None));
        let queried = |turn| {
            let answer = bench
                .host
                .store
                .borrow()
                .query("sum(round(rate(m[1m]), 0.1))", Read::Instant(bench.time(turn)));
            crate::host::float(&crate::host::vector(answer.unwrap().value).unwrap()[0].1).to_string()
        };
        assert_eq!(bench.seen("all", 5), Vec::from_iter((0..5).map(queried)).join(" "));
    });
}

#[test]
fn an_outage_or_a_full_disk_does_not_use_up_the_wait() {
    for is_down in [false, true] {
        check(RULES, |bench| {
            let mut senders = pair().map(|sender| Sender { stall: 140..1960, ..sender });
            run(bench, &mut senders, -290..140);
            let moves = std::mem::take(&mut bench.moves);
            if is_down {
                bench.host.arrivals.replace(Some(Arrivals::default()));
            } else {
                bench
                    .host
                    .broken
                    .replace(Some(("sarsen_rule_alert_state", Failure::Temporary("disk full".into()))));
                run(bench, &mut senders, 140..1800);
                bench.host.broken.take();
            }
            run(bench, &mut senders, 1800..1810);
            bench.moves = moves;
            run(bench, &mut senders, 1810..2080);
            assert_undisturbed(bench, 35);
        });
    }
}

#[test]
fn a_restart_between_two_turns_waits_for_the_senders() {
    check(RULES, |bench| {
        let mut senders = pair().map(|sender| Sender { stall: 125..200, ..sender });
        run(bench, &mut senders, -290..125);
        bench.host.arrivals.replace(Some(Arrivals::default()));
        bench.runner = Runner::new(bench.group.clone(), 0);
        run(bench, &mut senders, 175..340);
        assert_undisturbed(bench, 6);
    });
}

#[test]
fn refusals_and_failovers_make_rules_wait() {
    for expected in [Cause::Refusal, Cause::Failover] {
        check(RULES, |bench| {
            let mut senders = pair();
            run(bench, &mut senders, -290..170);
            for second in 170..200 {
                let mut arrivals = bench.host.arrivals.take().unwrap();
                let now_ms = bench.time(0) + second * 1000;
                *(if expected == Cause::Refusal {
                    &mut arrivals.refused_ms
                } else {
                    &mut arrivals.failover_ms
                }) = now_ms;
                bench.host.arrivals.replace(Some(arrivals));
                run(bench, &mut [], second..second + 1);
            }
            assert_eq!(cause(bench).as_deref(), Some(expected.text()));
        });
    }
}

#[test]
fn a_wait_does_not_restart_keep_firing_for() {
    check("rules: [{alert: High, expr: m > 0, keep_firing_for: 5m}]", |bench| {
        bench.load("m", "1 0 0 0");
        bench.run_all(0..2);
        let mut arrivals = database::Arrivals::default();
        arrivals.refused_ms = bench.time(1);
        bench.host.arrivals.replace(Some(arrivals));
        bench.run(2);
        assert!(bench.report(0).late_cause.is_some());
        assert_eq!(bench.report(0).alerts[0].absent_ms, Some(bench.time(1)));
    });
}

#[test]
fn a_backlog_postpones_no_page_for_present_data_and_gives_one_wait() {
    let rules = "interval: 10s\nrules: [{alert: High, expr: load > 0, for: 20s}, {alert: Gone, expr: absent(other)}, {alert: Old, expr: load < 1}]";
    check(rules, |bench| {
        bench.moves = false;
        let load = Sender { value: |second| i64::from(second >= 100), ..counter("load") };
        let mut senders =
            Vec::from_iter((0..15).map(|phase| Sender { delay: 120, next: -60 + phase, ..counter("m") }));
        senders.push(load);
        run(bench, &mut senders, -290..50);
        assert_eq!(firing(bench), [0, 1, 1]);
        run(bench, &mut senders, 50..130);
        assert_eq!((firing(bench), cause(bench).as_deref()), (vec![1, 1, 1], Some(Cause::Backlog.text())));
        run(bench, &mut senders, 130..260);
        assert_eq!((firing(bench), cause(bench)), (vec![1, 1, 0], None));
    });
}

#[test]
fn a_condition_must_last_in_the_samples_that_finally_arrive() {
    let dip: fn(i64) -> i64 = |second| i64::from(second > -30 && !(160..190).contains(&second));
    for (value, fires) in [(dip, 0), (|second| i64::from(second > -30), 1)] {
        check("rules: [{alert: High, expr: load == 1, for: 3m}]", |bench| {
            let mut senders = [Sender { value, stall: 105..270, ..counter("load") }];
            run(bench, &mut senders, -290..265);
            assert_eq!(firing(bench), [0]);
            run(bench, &mut senders, 265..345);
            assert_eq!(firing(bench), [fires]);
        });
    }
}

#[test]
fn a_rule_waits_within_the_bound_for_an_input_that_fails() {
    check("limit: 1\nrules: [{record: r, expr: m}, {alert: High, expr: 'max_over_time(r[1m])'}]", |bench| {
        bench.load("m{i='a'}", "1 1 1 1 1");
        bench.load("m{i='b'}", "_ 1 1 1 1");
        bench.run_all(0..2);
        bench.moves = false;
        bench.run_all(2..4);
        assert_eq!(firing(bench), [0, 1]);
        bench.run(4);
        assert_eq!(firing(bench), [0, 0]);
    });
}

#[test]
fn expressions_that_a_lack_of_samples_can_satisfy_are_recognized() {
    let detects = |text: &str| detects_absence(&query::parser::parse(text).unwrap());
    for text in [
        "absent(up)",
        "time() - last > 90",
        "sum(rate(x[1m])) < 1",
        "1 - avg(up) > 0",
        "a unless b",
        "count(up) != 3",
    ] {
        assert!(detects(text), "{text}");
    }
    for text in [
        "up == 0",
        "free / size < 0.1",
        "sum(rate(errors[1m])) / sum(rate(all[1m])) > 0.05",
        "1 < count(up == 0)",
    ] {
        assert!(!detects(text), "{text}");
    }
}
