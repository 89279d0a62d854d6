//! The behaviour of rules on one node.

use super::bench::{Bench, MINUTE, check};
use super::store::{group, labels, ready};
use crate::{Counts, Failure, Group, Notification, Role, Runner, backfill};
use model::TimeRange;

#[test]
fn a_rule_sees_earlier_rules_and_ends_the_series_that_disappear() {
    let yaml = "labels: {a: group, b: group}\nrules:\n- {record: x, expr: m * 2, labels: {b: own}}\n\
        - {record: y, expr: x + 1, labels: {i: ''}}\n- {record: z, expr: 7}";
    check(yaml, |bench| {
        bench.load("m{i='1'}", "1 2 _ _ 5");
        bench.run_all(0..5);
        assert_eq!(bench.seen("x{i='1',a='group',b='own'}", 5), "2 4 _ _ 10");
        assert_eq!(bench.seen("y{a='group',b='group'}", 5), "3 5 _ _ 11");
        assert_eq!(bench.seen("z{a='group',b='group'}", 5), "7 7 7 7 7");
        let before = bench.host.writes.get();
        bench.run(5);
        assert_eq!(bench.host.writes.get() - before, 3, "x with z, then y, then the checkpoint");
    });
}

#[test]
fn rules_that_share_a_name_do_not_end_each_others_series() {
    let yaml = "rules:\n- {record: x, expr: 'm{i=\"1\"}'}\n- {record: n, expr: count(x)}\n- {record: x, expr: 'm{i=\"2\"}'}";
    check(yaml, |bench| {
        bench.load("m{i='1'}", "1 1 1");
        bench.load("m{i='2'}", "1 1 1");
        bench.run_all(0..3);
        assert_eq!(bench.seen("n", 3), "1 2 2");
    });
}

#[test]
fn an_alert_is_pending_then_fires_keeps_firing_and_resolves() {
    let yaml = "rules:\n- alert: High\n  expr: m > 0\n  for: 2m\n  keep_firing_for: 2m\n  labels: {i: 'n{{ $labels.i }}'}\n  \
        annotations: {text: '{{ $labels.__name__ }} is {{ $value }}'}";
    check(yaml, |bench| {
        bench.load("m{i='1'}", "1 0 1 1 1 0 7 0 0 0 0");
        bench.run_all(0..4);
        assert_eq!(bench.sent(), []);
        bench.run_all(4..9);
        let sent = bench.sent();
        assert_eq!(sent.len(), 5);
        assert!(
            sent.iter().all(
                |one| one.starts_ms == bench.time(4) && one.labels == labels("{alertname='High',i='n1'}")
            )
        );
        assert_eq!((&*sent[4].annotations["text"], sent[4].ends_ms), ("m is 7", bench.time(12) + 5));
        assert_eq!(sent[4].generator_url, "http://sarsen.example/base/graph?g0.expr=m+%3E+0&g0.tab=1");
        assert_eq!(bench.report(0).alerts[0].absent_ms, Some(bench.time(7)));
        bench.run_all(9..30);
        let sent = bench.sent();
        assert_eq!(sent.len(), 16, "it is repeated for 15 minutes");
        assert!(sent.iter().all(|one| one.ends_ms == bench.time(9) && one.annotations["text"] == "m is 7"));
        assert_eq!(
            bench.seen("ALERTS{alertname='High',i='n1',alertstate='pending'}", 10),
            "1 _ 1 1 _ _ _ _ _ _"
        );
        assert_eq!(
            bench.seen("ALERTS{alertname='High',i='n1',alertstate='firing'}", 10),
            "_ _ _ _ 1 1 1 1 1 _"
        );
        let [a, b] = [0, 2].map(|turn| bench.time(turn) / 1000);
        assert_eq!(bench.seen("ALERTS_FOR_STATE{alertname='High',i='n1'}", 4), format!("{a} _ {b} {b}"));
    });
}

#[test]
fn a_failed_query_keeps_an_alert_firing() {
    for failure in [Failure::Temporary("no majority".into()), Failure::Permanent("too many samples".into())] {
        check("rules: [{alert: High, expr: measured > 0, annotations: {a: '{{ $value }}'}}]", |bench| {
            bench.load("measured", "3 0");
            bench.run(0);
            bench.host.broken.replace(Some(("measured", failure.clone())));
            bench.run_all(1..20);
            let sent = bench.sent();
            assert_eq!(
                (sent.len(), sent[19].ends_ms, &*sent[19].annotations["a"]),
                (20, bench.time(23) + 5, "3")
            );
            assert_eq!((bench.report(0).error, bench.report(0).firing), (Some(failure.to_string()), 1));
        });
    }
}

#[test]
fn a_node_whose_query_failed_learns_what_another_found_in_the_same_turn() {
    check("rules: [{alert: High, expr: measured > 0, for: 1h}]", |bench| {
        bench.load("measured", "1 1");
        bench.host.now_ms.set(bench.time(0));
        ready(Runner::new(bench.group.clone(), 0).run(&bench.host, Role::Owner));
        // This node began the turn before the other wrote its checkpoint.
        bench.host.store.borrow_mut().0.retain(|labels, _| !labels.to_string().contains("group_recorded"));
        bench.host.broken.replace(Some(("measured >", Failure::Temporary("timeout".into()))));
        bench.run_all(0..2);
        assert_eq!(bench.report(0).alerts[0].active_ms, bench.time(0));
    });
}

#[test]
fn a_series_ends_although_this_node_did_not_know_that_it_was_stored() {
    check("rules: [{record: recorded, expr: m}, {record: y, expr: recorded}]", |bench| {
        bench.load("m", "_ 1 _");
        bench.run(0);
        bench.host.broken.replace(Some(("recorded", Failure::Temporary("timeout".into()))));
        bench.run(1);
        bench.host.broken.take();
        // Another node records the same turn.
        ready(Runner::new(bench.group.clone(), 0).run(&bench.host, Role::Owner));
        bench.run(2);
        assert_eq!(bench.seen("y", 3), "_ 1 _");
    });
}

#[test]
fn the_query_offset_moves_queries_and_samples_but_not_the_times_of_alerts() {
    check("query_offset: 1m\nrules: [{record: x, expr: m}, {alert: High, expr: x > 1}]", |bench| {
        bench.load("m", "1 2 _ 4");
        bench.run_all(1..4);
        assert_eq!(bench.seen("x", 4), "1 2 _ _");
        assert_eq!(bench.seen("ALERTS{alertname='High',alertstate='firing'}", 3), "_ 1 _");
        let times: Vec<_> = bench.sent().iter().map(|one| (one.starts_ms, one.ends_ms)).collect();
        assert_eq!(times[1], (bench.time(2), bench.time(3)));
    });
}

#[test]
fn a_rule_that_fails_names_the_reason_and_the_others_go_on() {
    let yaml = "limit: 2\nrules:\n- {record: a, expr: m}\n- {alert: B, expr: m}\n- {record: c, expr: 'm < 3', labels: {i: x}}\n\
        - {alert: D, expr: 'm < 3', labels: {i: x}}\n- {record: e, expr: 'm[1m]'}\n- {record: rejected, expr: 1}\n\
        - {record: fine, expr: sum(m)}";
    check(yaml, |bench| {
        (1..4).for_each(|i| bench.load(&format!("m{{i='{i}'}}"), &i.to_string()));
        bench.run(0);
        bench.host.broken.replace(Some(("rejected", Failure::Permanent("series limit".into()))));
        assert_eq!(bench.run(1), Counts { evaluations: 7, failures: 6, ..Counts::default() });
        let errors = [
            "limit of 2 with 3 series",
            "limit of 2 with 3 alerts",
            "rule labels",
            "alert labels",
            "not a vector",
            "series limit",
        ];
        for (rule, words) in errors.into_iter().enumerate() {
            assert!(bench.report(rule).error.unwrap().contains(words), "{words}");
        }
        assert_eq!(
            (bench.report(6).error, bench.seen("fine", 2), bench.sent()),
            (None, "6 6".to_owned(), vec![])
        );
    });
}

#[test]
fn missed_turns_are_recorded_at_their_own_time_within_the_bound() {
    check("rules: [{record: x, expr: measured}, {record: y, expr: x * 2}]", |bench| {
        bench.host.options.catch_up_ms = 5 * MINUTE;
        bench.load("measured", "9 8 _ 6 _ 4 3 2 1 1 1 1 1 7 6 5 4 3");
        bench.run(0);
        bench.host.broken.replace(Some(("measured", Failure::Temporary("no majority".into()))));
        bench.run_all(1..4);
        assert_eq!(bench.seen("y", 4), "18 18 18 18");
        let turns_missed = bench.runner.report().unwrap().turns_missed;
        assert_ne!(turns_missed, 0);
        bench.host.broken.take();
        assert_eq!(bench.run(5).turns_recovered, turns_missed);
        assert_eq!(bench.seen("y", 6), "18 16 _ 12 _ 8");
        let Counts { turns_skipped, turns_recovered, turns_lost, .. } = bench.run(17);
        assert_eq!((turns_skipped, turns_recovered, turns_lost), (8, 1, 7));
        assert!(bench.seen("x", 18).ends_with("4 4 7 6 5 4 3"));
    });
}

#[test]
fn a_group_waits_within_the_bound_for_the_groups_whose_series_it_reads() {
    check("rules: [{record: y, expr: x}, {alert: High, expr: x, for: 1h}]", |bench| {
        let input = group("name: input\nrules: [{record: x, expr: 1}]");
        bench.host.groups = vec![bench.group.clone(), input.clone()];
        let record = |bench: &Bench, turn| {
            bench.host.now_ms.set(bench.time(turn));
            let mut runner = Runner::new(input.clone(), 0);
            while runner.due_ms(Role::Owner) <= bench.time(turn) {
                ready(runner.run(&bench.host, Role::Owner));
            }
        };
        let last_turn = |bench: &Bench| bench.runner.report().unwrap().turn_ms.unwrap();
        record(bench, 0);
        bench.run(0);
        bench.run(3);
        assert_eq!((last_turn(bench), bench.report(1).late_series), (bench.time(0), 1));
        record(bench, 4);
        bench.run(4);
        assert_eq!((last_turn(bench), bench.report(1).late_cause), (bench.time(4), None));
        assert_eq!(bench.seen("y", 5), "1 1 1 1 1");
        assert_eq!(bench.report(1).alerts[0].active_ms, bench.time(0));

        bench.moves = false;
        bench.run_all(5..9);
        assert_eq!(last_turn(bench), bench.time(5));
        // The input is no longer expected.
        bench.run_all(9..11);
        assert_eq!(last_turn(bench), bench.time(10));
    });
}

#[test]
fn a_rule_with_new_labels_ends_its_former_series_at_once() {
    let rules = |team| {
        format!(
            "rules: [{{record: part, expr: 1, labels: {{team: {team}}}}}, {{record: total, expr: sum(part)}}]"
        )
    };
    check(&rules("a"), |bench| {
        bench.run_all(0..2);
        bench.moves = false;
        assert_eq!(bench.update(&rules("b")).delay_ms(), None);
        bench.run_all(2..4);
        assert_eq!(bench.seen("total", 4), "1 1 1 1");
    });
}

#[test]
fn stages_keep_each_rule_after_its_inputs_and_its_earlier_readers() {
    let rules = [("a", "m"), ("b", "a + c"), ("c", "m"), ("d", "m"), ("e", "{i='1'}"), ("f", "m")];
    let rules = rules.map(|(name, expr)| format!("\n- {{record: {name}, expr: {expr:?}}}")).concat();
    assert_eq!(group(&format!("name: g\nrules:{rules}")).stages, [[0, 3], [1, 2], [4, 5]]);
}

#[test]
fn a_new_group_does_not_alert_on_a_turn_that_is_long_past() {
    check("interval: 1h\nrules: [{alert: Down, expr: m == 0}]", |bench| {
        bench.load("m", "0 1");
        bench.run(50);
        assert_eq!((bench.sent(), bench.runner.due_ms(Role::Owner)), (vec![], bench.time(60)));
        assert_eq!(bench.run(60).evaluations, 1);
    });
}

#[test]
fn an_annotation_whose_query_fails_does_not_hold_back_the_alert() {
    check("rules: [{alert: High, expr: 1, annotations: {a: '{{ query \"slow\" }}'}}]", |bench| {
        bench.host.broken.replace(Some(("slow", Failure::Temporary("timeout".into()))));
        bench.run_all(0..2);
        let sent = bench.sent();
        assert_eq!(
            (sent[1].starts_ms, &*sent[1].annotations["a"]),
            (bench.time(0), "<error expanding template: timeout>")
        );
    });
}

#[test]
fn state_that_was_copied_from_another_system_is_ignored() {
    check("rules: [{alert: High, expr: m, for: 1h}]", |bench| {
        bench.load("m", "1 1 _ 1 1");
        bench.run_all(0..2);
        let state = std::mem::take(&mut bench.host.store.borrow_mut().0);
        for (labels, samples) in state {
            let is_state = labels.metric_name().unwrap().starts_with("sarsen_");
            bench
                .host
                .store
                .borrow_mut()
                .0
                .insert(labels.with("site", if is_state { "b" } else { "" }), samples);
        }
        bench.runner = Runner::new(bench.group.clone(), 0);
        assert_eq!(bench.run(1).evaluations, 1);
        bench.run(1);
        assert_eq!(bench.report(0).alerts[0].active_ms, bench.time(1));
    });
}

#[test]
fn a_changed_rule_keeps_its_alerts_and_a_removed_one_ends_its_series() {
    check("rules: [{record: x, expr: m}, {record: y, expr: m}, {alert: High, expr: m, for: 2m}]", |bench| {
        bench.load("m", "1 1 1 1 1");
        bench.run_all(0..2);
        let ending = bench.update("rules: [{alert: High, expr: m > 0, for: 2m}]");
        bench.run(2);
        assert_eq!(bench.sent()[0].starts_ms, bench.time(2));
        // Another group continues `y`.
        bench.host.put("y", bench.time(1) + 1000, 2.0);
        ready(ending.run(&bench.host)).unwrap();
        assert_eq!((bench.seen("x", 3), bench.seen("y", 3)), ("1 1 _".to_owned(), "1 1 2".to_owned()));
        assert_eq!(bench.update("rules: [{alert: High, expr: m, for: 1h}]").delay_ms(), None);
        bench.run(3);
        assert_eq!((bench.report(0).pending, bench.report(0).alerts[0].active_ms), (1, bench.time(0)));
    });
}

#[test]
fn a_group_that_is_deleted_and_loaded_again_starts_without_alerts() {
    for has_moved in [false, true] {
        check("rules: [{alert: High, expr: 1, for: 3m}]", |bench| {
            bench.run(0);
            bench.host.groups.extend(has_moved.then(|| bench.group.clone()));
            let deleted = std::mem::replace(&mut bench.runner, Runner::new(bench.group.clone(), 0));
            ready(deleted.finish().run(&bench.host)).unwrap();
            bench.run(4);
            assert_eq!(bench.report(0).firing, u64::from(has_moved));
        });
    }
}

#[test]
fn a_backfill_records_what_the_turns_would_have_and_lists_the_firings() {
    check("rules: [{record: x, expr: m * 2}, {alert: High, expr: x > 2, for: 1m}]", |bench| {
        let values = "1 2 2 2 _ 2 1 ".repeat(200) + "2 2";
        bench.load("m{i='1'}", &values);
        let run = |dry_run| {
            ready(backfill(
                &bench.host,
                &bench.group,
                TimeRange::new(bench.time(0), bench.time(1401)),
                dry_run,
            ))
        };
        assert_eq!((run(true).unwrap()[0].samples, bench.host.writes.get()), (1202, 0));
        let alert = &run(false).unwrap()[1];
        assert_eq!(bench.seen("x{i='1'}", 1402), values.replace('2', "4").replace('1', "2"));
        let periods: Vec<_> =
            alert.periods.iter().map(|one| (&*one.labels, one.start_ms, one.end_ms)).collect();
        let labels = r#"{alertname="High", i="1"}"#;
        assert_eq!((alert.firings, periods[0]), (201, (labels, bench.time(2), Some(bench.time(4)))));
        assert_eq!((periods[200], bench.sent()), ((labels, bench.time(1401), None), vec![]));
    });
}

#[test]
fn groups_are_spread_evenly_and_only_those_of_a_lost_node_move() {
    let nodes = [11, 222, 3333, 44444];
    let holder = |group: &Group, nodes: &[u128], role| {
        let others = |me| nodes.iter().copied().filter(|node| *node != me).collect::<Vec<_>>();
        let holders: Vec<_> =
            nodes.iter().filter(|me| Role::of(group, **me, &others(**me)) == Some(role)).collect();
        assert_eq!(holders.len(), 1);
        *holders[0]
    };
    let mut lost = 0;
    for number in 0..1000 {
        let group = group(&format!("name: g{number}"));
        let (owner, standby) = (holder(&group, &nodes, Role::Owner), holder(&group, &nodes, Role::Standby));
        assert_eq!(holder(&group, &nodes[1..], Role::Owner), if owner == nodes[0] { standby } else { owner });
        lost += usize::from(owner == nodes[0]);
    }
    assert!((200..300).contains(&lost), "{lost}");
}

#[test]
fn deleted_series_get_no_markers_or_state_and_their_alerts_still_resolve() {
    check("rules: [{record: x, expr: m}, {alert: A, expr: m, keep_firing_for: 1m}]", |bench| {
        bench.load("m{user='secret'}", "1");
        bench.load("m{user='other'}", "1 _");
        bench.run(0);
        bench.sent();
        let is_deleted = |labels: &model::Labels| labels.iter().any(|(_, value)| value == "secret");
        bench.host.store.borrow_mut().0.retain(|labels, _| !is_deleted(labels));
        bench.runner.forget(|labels, _| is_deleted(labels));
        bench.run_all(1..3);
        assert!(!bench.host.store.borrow().0.keys().any(is_deleted));
        assert_eq!(bench.seen("x{user='other'}", 2), "1 _");
        let is_resolved = |sent: &Notification| is_deleted(&sent.labels) && sent.ends_ms == bench.time(2);
        // A new owner cannot know the alert, which then expires at the Alertmanager.
        assert_eq!(bench.sent().iter().any(is_resolved), !bench.moves);
    });
}
