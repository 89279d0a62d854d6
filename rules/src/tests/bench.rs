//! One group on one node. Each test runs twice: with one runner, and with a new one for every turn.

use super::store::{Memory, group, labels, ready};
use crate::report::RuleReport;
use crate::{Counts, Group, Notification, Role, Runner};
use model::value::stale;
use std::sync::Arc;

pub const MINUTE: i64 = 60_000;

pub struct Bench {
    pub host: Memory,
    pub group: Arc<Group>,
    pub runner: Runner,
    pub moves: bool,
    first_ms: i64,
}

pub fn check(yaml: &str, test: impl Fn(&mut Bench)) {
    for moves in [false, true] {
        println!("moves: {moves}");
        let group = group(&format!("name: g\n{yaml}"));
        let (first_ms, runner) = (group.next_turn(1_700_000_000_000), Runner::new(group.clone(), 0));
        test(&mut Bench { host: Memory::new(), group, runner, moves, first_ms });
    }
}

impl Bench {
    pub fn time(&self, turn: i64) -> i64 {
        self.first_ms + turn * MINUTE
    }

    /// Stores a sample for each turn. `_` is a stale marker.
    pub fn load(&self, series: &str, values: &str) {
        for (turn, value) in (0..).zip(values.split(' ')) {
            self.host.put(series, self.time(turn), value.parse().unwrap_or(stale()));
        }
    }

    /// Does all work that is due at the time of a turn.
    pub fn run(&mut self, turn: i64) -> Counts {
        self.host.now_ms.set(self.time(turn) + 5);
        if self.moves {
            self.runner = Runner::new(self.group.clone(), self.time(turn));
        }
        let mut total = Counts::default();
        loop {
            let counts = ready(self.runner.run(&self.host, Role::Owner));
            total.evaluations += counts.evaluations;
            total.failures += counts.failures;
            total.turns_postponed += counts.turns_postponed;
            total.turns_skipped += counts.turns_skipped;
            total.turns_recovered += counts.turns_recovered;
            total.turns_lost += counts.turns_lost;
            if self.runner.due_ms(Role::Owner) > self.host.now_ms.get() {
                return total;
            }
        }
    }

    pub fn run_all(&mut self, turns: std::ops::Range<i64>) {
        for turn in turns {
            self.run(turn);
        }
    }

    /// Returns the value that a query sees at each turn, in the format of `load`.
    pub fn seen(&self, series: &str, turns: i64) -> String {
        let value = |turn| self.host.store.borrow().last(&labels(series), self.time(turn));
        (0..turns)
            .map(|turn| value(turn).map_or("_".to_owned(), |(_, value)| value.to_string()))
            .collect::<Vec<_>>()
            .join(" ")
    }

    pub fn report(&self, rule: usize) -> RuleReport {
        self.runner.report().unwrap().rules[&self.group.rules[rule].key].clone()
    }

    pub fn sent(&self) -> Vec<Notification> {
        self.host.sent.take()
    }

    pub fn update(&mut self, yaml: &str) -> crate::Ending {
        self.group = group(&format!("name: g\n{yaml}"));
        self.runner.update(self.group.clone())
    }
}
