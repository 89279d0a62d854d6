//! The bound on the turns of a chain of groups, under arbitrary causes.

use super::store::{Memory, group, labels, ready};
use crate::{Failure, Group, Role, Runner};
use proptest::prelude::*;
use std::sync::Arc;

const START_MS: i64 = 1_700_000_000_000;

/// Circumstances that last for some seconds.
#[derive(Clone, Debug)]
struct Phase {
    seconds: i64,
    /// The delay of the samples that arrive, if any do.
    delay_ms: Option<i64>,
    causes: Vec<Event>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Outage,
    Refusal,
    Failover,
    Restore,
    InputFails,
    InputHangs,
    /// All groups move to another node at the start of the phase.
    Move,
}

fn phase() -> impl Strategy<Value = Phase> {
    use Event::*;
    let all = vec![Outage, Refusal, Failover, Restore, InputFails, InputHangs, Move];
    let causes = prop::sample::subsequence(all, 0..4);
    (prop_oneof![1..10i64, 1..120i64], prop::option::of(0..70_000i64), causes)
        .prop_map(|(seconds, delay_ms, causes)| Phase { seconds, delay_ms, causes })
}

/// Returns groups that each read the one before, in a line or in a cycle. Their alerts always have a result.
fn chain(intervals_s: &[i64], is_cycle: bool) -> Vec<Arc<Group>> {
    let link = |(number, interval_s): (usize, &i64)| {
        let input = match number {
            0 if is_cycle => format!("r{}", intervals_s.len() - 1),
            0 => "source".to_owned(),
            _ => format!("r{}", number - 1),
        };
        group(&format!(
            "name: g{number}\ninterval: {interval_s}s\nalign_evaluation_time_on_interval: {is_cycle}\nrules:
- {{record: r{number}, expr: 'sum({input}) or vector(1)'}}
- {{alert: A{number}, expr: 'min(r{number} or vector(1)) < 10'}}"
        ))
    };
    intervals_s.iter().enumerate().map(link).collect()
}

fn apply(host: &Memory, phase: &Phase, now_ms: i64) {
    let has = |event| phase.causes.contains(&event);
    let mut arrivals = host.arrivals.take();
    if let Some(delay_ms) = phase.delay_ms {
        arrivals.record(now_ms - 1_000, delay_ms);
    }
    if has(Event::Outage) {
        arrivals = arrivals.with_outage(0..now_ms);
    }
    if has(Event::Refusal) {
        arrivals.record_refusal(now_ms);
    }
    if has(Event::Failover) {
        arrivals.failover_ms = now_ms;
    }
    host.arrivals.replace(arrivals);
    host.broken.replace(has(Event::InputFails).then(|| ("source", Failure::Temporary("timeout".into()))));
    host.now_ms.set(now_ms);
}

/// Runs the groups, and asserts every second that each turn that is `bound_ms` old has stored its firing alert.
fn run(host: &Memory, phases: &[Phase], bound_ms: i64) {
    let new = |now_ms| Vec::from_iter(host.groups.iter().map(|group| Runner::new(group.clone(), now_ms)));
    let mut now_ms = START_MS;
    let mut runners = new(now_ms);
    let calm = Phase { seconds: 1, delay_ms: None, causes: Vec::new() };
    for phase in [&calm].into_iter().chain(phases) {
        if phase.causes.contains(&Event::Move) {
            runners = new(now_ms);
        }
        for _ in 0..phase.seconds {
            apply(host, phase, now_ms);
            // Readers run before their inputs, which is the worst order.
            for (number, runner) in runners.iter_mut().enumerate().rev() {
                if number == 0 && phase.causes.contains(&Event::InputHangs) {
                    continue;
                }
                runner.awaits_restore = phase.causes.contains(&Event::Restore);
                while runner.due_ms(Role::Owner) <= now_ms {
                    ready(runner.run(host, Role::Owner));
                }
                let turn_ms = host.groups[number].last_turn(now_ms - bound_ms);
                let alert = labels(&format!("ALERTS{{alertname='A{number}',alertstate='firing'}}"));
                let stored = host.store.borrow().last(&alert, turn_ms);
                assert!(
                    turn_ms < START_MS || stored == Some((turn_ms, 1.0)),
                    "g{number} lacks {turn_ms} at {now_ms}"
                );
            }
            now_ms += 1_000;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn no_sequence_of_causes_makes_a_turn_later_than_the_bound(
        intervals_s in prop::collection::vec(prop::sample::select(&[5, 15, 60, 300][..]), 1..5),
        wait_ms in prop::sample::select(&[0, 7_000, 60_000, 180_000][..]),
        phases in prop::collection::vec(phase(), 1..30),
    ) {
        let mut host = Memory::new();
        host.options.wait_ms = wait_ms;
        host.groups = chain(&intervals_s, false);
        run(&host, &phases, wait_ms);
    }
}

#[test]
fn chains_and_cycles_of_groups_are_on_time_without_a_cause() {
    for is_cycle in [false, true] {
        let mut host = Memory::new();
        host.groups = chain(&[15, 15, 15], is_cycle);
        run(&host, &[Phase { seconds: 300, delay_ms: Some(0), causes: Vec::new() }], 2_000);
    }
}
