//! Rules whose samples arrive late, or never. Times are seconds after the first turn.

use super::bench::{Bench, check};
use super::store::{labels, ready};
use crate::schedule::Cause;
use crate::{Notification, Read, Role, Runner};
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
            if first < sender.next {
                bench.host.arrivals.borrow_mut().record(now_ms, now_ms - time(sender.next - SCRAPE_S));
            }
        }
        if bench.moves && second % 60 == 50 {
            bench.runner = Runner::new(bench.group.clone(), 0);
        }
        while second >= 0 && bench.runner.due_ms(Role::Owner) <= now_ms {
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
fn a_steady_delay_shifts_the_turns_and_changes_no_result() {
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
fn a_query_offset_covers_senders_that_stall() {
    check(&format!("query_offset: 3m\n{RULES}"), |bench| {
        run(bench, &mut pair().map(|sender| Sender { stall: 140..310, ..sender }), -290..580);
        assert_undisturbed(bench, 7);
    });
}

#[test]
fn silent_senders_postpone_no_turn() {
    check(RULES, |bench| {
        run(bench, &mut pair().map(|sender| Sender { stall: 140..999, ..sender }), -290..241);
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

/// Starts all nodes again at this second.
fn restart(bench: &mut Bench, second: i64) {
    let now_ms = bench.time(0) + second * 1000;
    bench.host.arrivals.replace(Arrivals::default().with_outage(0..now_ms));
    bench.runner = Runner::new(bench.group.clone(), now_ms);
}

#[test]
fn an_outage_within_the_bound_changes_no_result() {
    for (start, retry) in [(175, 200), (290, 340)] {
        check(RULES, |bench| {
            let mut senders = pair().map(|sender| Sender { stall: 125..retry, ..sender });
            run(bench, &mut senders, -290..125);
            restart(bench, start);
            run(bench, &mut senders, start..retry);
            assert_eq!(cause(bench).as_deref(), Some(Cause::Outage.text()));
            run(bench, &mut senders, retry..520);
            assert_undisturbed(bench, 9);
        });
    }
}

#[test]
fn after_a_long_outage_one_turn_is_evaluated_at_once_and_missed_turns_wait_for_the_senders() {
    check(RULES, |bench| {
        let mut senders = pair().map(|sender| Sender { stall: 140..1850, ..sender });
        run(bench, &mut senders, -290..140);
        restart(bench, 1800);
        run(bench, &mut senders, 1800..1801);
        assert_eq!(firing(bench), [0, 0, 0, 0, 0, 1]);
        run(bench, &mut senders, 1801..2080);
        assert_eq!(firing(bench), STEADY);
        // A new owner records all turns after the oldest missed one.
        let overdue = if bench.moves { "2" } else { "_" };
        assert_eq!(bench.seen("all", 35), format!("{}{overdue}{}", "2 ".repeat(27), " 2".repeat(7)));
    });
}

#[test]
fn a_group_waits_for_slow_senders_right_after_a_restart() {
    check("interval: 5s\nrules: [{alert: Gone, expr: 'absent_over_time(m[16s])'}]", |bench| {
        bench.moves = false;
        let mut senders = [Sender { delay: 14, ..counter("m") }];
        run(bench, &mut senders, -290..100);
        restart(bench, 101);
        run(bench, &mut senders, 101..200);
        assert_eq!(bench.sent(), []);
    });
}

#[test]
fn a_new_group_follows_a_change_of_its_interval() {
    check("interval: 1h\nrules: [{alert: Always, expr: 1}]", |bench| {
        bench.run(10);
        assert_eq!(bench.update("interval: 10s\nrules: [{alert: Always, expr: 1}]").delay_ms(), None);
        bench.run(11);
        assert_eq!(firing(bench), [1]);
    });
}

#[test]
fn the_first_start_is_no_outage_for_a_new_group() {
    check(RULES, |bench| {
        bench.moves = false;
        restart(bench, 55);
        run(bench, &mut [], 55..61);
        assert_eq!(bench.runner.report().unwrap().turn_ms, Some(bench.time(1)));
    });
}

/// Runs the group without senders, while `cause` is recorded every second.
fn disturb(bench: &mut Bench, cause: Cause, seconds: Range<i64>) {
    for second in seconds {
        let now_ms = bench.time(0) + second * 1000;
        match cause {
            Cause::Refusal => bench.host.arrivals.borrow_mut().record_refusal(now_ms),
            _ => bench.host.arrivals.borrow_mut().failover_ms = now_ms,
        }
        run(bench, &mut [], second..second + 1);
    }
}

#[test]
fn refusals_and_failovers_within_the_bound_change_no_result() {
    for expected in [Cause::Refusal, Cause::Failover] {
        check(RULES, |bench| {
            let mut senders = pair();
            run(bench, &mut senders, -290..140);
            disturb(bench, expected, 140..300);
            assert_eq!(cause(bench).as_deref(), Some(expected.text()));
            run(bench, &mut senders, 300..520);
            assert_undisturbed(bench, 9);
        });
    }
}

#[test]
fn a_condition_that_ends_during_a_wait_still_pages() {
    check("rules: [{alert: Low, expr: min(free) < 10}]", |bench| {
        bench.load("free", "80 1 80 80");
        bench.run(0);
        disturb(bench, Cause::Failover, 1..200);
        assert_eq!(bench.sent(), []);
        run(bench, &mut [], 200..215);
        let sent = bench.sent();
        assert_eq!((sent[0].starts_ms, sent[1].ends_ms), (bench.time(1), bench.time(2)));
    });
}

#[test]
fn a_wait_does_not_restart_keep_firing_for_and_alerts_are_still_sent() {
    check("rules: [{alert: High, expr: m > 0, keep_firing_for: 5m}]", |bench| {
        bench.load("m", "1 0 0 0");
        bench.run_all(0..2);
        disturb(bench, Cause::Refusal, 61..200);
        bench.sent();
        disturb(bench, Cause::Refusal, 200..260);
        assert!(bench.report(0).late_cause.is_some());
        assert_eq!(bench.report(0).alerts[0].absent_ms, Some(bench.time(1)));
        assert_ne!(bench.sent(), []);
    });
}

#[test]
fn a_sender_with_a_backlog_postpones_no_turn() {
    let rules = "interval: 10s\nrules: [{alert: High, expr: load > 0, for: 20s}, {alert: Gone, expr: absent(other)}, {alert: Old, expr: load < 1}]";
    check(rules, |bench| {
        let load = Sender { value: |second| i64::from(second >= 100), ..counter("load") };
        let mut senders =
            Vec::from_iter((0..15).map(|phase| Sender { delay: 120, next: -60 + phase, ..counter("m") }));
        senders.push(load);
        run(bench, &mut senders, -290..50);
        assert_eq!(firing(bench), [0, 1, 1]);
        run(bench, &mut senders, 50..121);
        assert_eq!((firing(bench), cause(bench)), (vec![1, 1, 0], None));
    });
}

#[test]
fn a_condition_must_last_in_the_samples_that_arrive_after_an_outage() {
    let dip: fn(i64) -> i64 = |second| i64::from(second > -30 && !(160..190).contains(&second));
    for (value, fires) in [(dip, 0), (|second| i64::from(second > -30), 1)] {
        check("rules: [{alert: High, expr: load == 1, for: 3m}]", |bench| {
            let mut senders = [Sender { value, stall: 105..270, ..counter("load") }];
            run(bench, &mut senders, -290..105);
            restart(bench, 250);
            run(bench, &mut senders, 250..400);
            assert_eq!((firing(bench), bench.sent().is_empty()), (vec![fires], fires == 0));
        });
    }
}

#[test]
fn a_failing_input_delays_resolutions_within_the_bound_but_no_page() {
    let rules = "limit: 1\nrules: [{record: r, expr: m}, {alert: High, expr: 'max_over_time(r[1m])'}, {alert: Gone, expr: 'absent_over_time(r[1m])'}]";
    check(rules, |bench| {
        bench.load("m{i='a'}", "1 1 1 1 1");
        bench.load("m{i='b'}", "_ 1 1 1 1");
        bench.run(0);
        for turn in 1..4 {
            bench.run(turn);
            assert_eq!(firing(bench), [0, 1, 1]);
        }
        bench.run(4);
        assert_eq!(firing(bench), [0, 0, 1]);
    });
}

#[test]
fn owner_that_cannot_write_does_not_reopen_an_alert_that_the_standby_has_resolved() {
    check("rules: [{record: r, expr: m}, {alert: High, expr: r}]", |bench| {
        bench.load("m{i='a'}", "1 _ _ _");
        bench.load("m{i='b'}", "1 1 1 1");
        bench.run(0);

        let mut standby = Runner::new(bench.group.clone(), bench.time(0));
        for turn in 1..4 {
            bench.sent();
            bench.host.refuses_writes.set(true);
            bench.run(turn);
            let is_firing = |sent: &&Notification| sent.ends_ms > bench.time(turn) + 5;
            let firing = bench.sent().iter().filter(is_firing).count();
            assert_eq!(firing, if turn == 1 { 2 } else { 1 }, "turn {turn}");

            // The standby evaluates a turn only after the owner has begun the next one.
            bench.host.refuses_writes.set(false);
            bench.host.now_ms.set(bench.time(turn + 1));
            ready(standby.run(&bench.host, Role::Standby));
        }
    });
}

#[test]
fn standby_that_has_taken_over_resumes_as_soon_as_a_postponement_ends() {
    check("rules: [{record: a, expr: m}, {record: b, expr: a}]", |bench| {
        bench.load("m", "1 2 3");
        bench.run(0);

        // The standby's first turn fails, so its second one waits for that input.
        let mut standby = Runner::new(bench.group.clone(), bench.time(0));
        bench.host.refuses_writes.set(true);
        bench.host.now_ms.set(bench.time(2));
        ready(standby.run(&bench.host, Role::Standby));

        bench.host.refuses_writes.set(false);
        while standby.due_ms(Role::Standby) <= bench.time(3) + 5_000 {
            bench.host.now_ms.set(standby.due_ms(Role::Standby));
            ready(standby.run(&bench.host, Role::Standby));
        }
        assert_eq!(bench.seen("b", 3), "1 2 3");
    });
}

#[test]
fn a_group_that_takes_longer_than_its_interval_skips_turns() {
    check("interval: 10s\nrules: [{alert: High, expr: 1}]", |bench| {
        for run in 0..20 {
            let now_ms = bench.time(0) + run * 25_000;
            bench.host.now_ms.set(now_ms);
            ready(bench.runner.run(&bench.host, Role::Owner));
            assert!(now_ms - bench.runner.report().unwrap().turn_ms.unwrap() < 20_000);
        }
    });
}
