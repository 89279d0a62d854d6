//! Runs many seeds in parallel, each on a single thread.

use super::operator::Operated;
use super::{Report, run};
use crate::capacity::Buffer;
use crate::checks::{Check, Violation};
use crate::history::{self, Problem};
use crate::random::now;
use crate::swarm::Swarm;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Number of seeds between progress reports.
const PROGRESS_SEEDS: u64 = 500;

/// Totals of the [`Report`]s of many seeds.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    pub seeds: u64,
    /// Number of acknowledged rows.
    pub acknowledged: u64,
    /// Number of completed requests and of failed attempts.
    pub answered: (u64, u64),
    pub faults: u64,
    /// Number of nodes removed by departures.
    pub removed: u64,
    /// Number of acknowledged rows that were lost with an accepted loss, or in a gap.
    pub excused: u64,
    /// Number of gaps recorded.
    pub gaps: u64,
    pub operated: Operated,
    /// Number of placement changes.
    pub epochs: u64,
    pub events: u64,
    /// Number of runs that copied blocks from peers, and number of blocks copied.
    pub imported: (u64, u64),
    /// Number of results of fragments that went into an answer.
    pub delegated: u64,
    /// Number of runs in which each buffer was full.
    pub filled: BTreeMap<Buffer, u64>,
    pub notifications: u64,
    pub takeovers: u64,
    pub effects: history::Effects,
    pub verdicts: history::Verdicts,
    /// The seeds of the histories that have found each problem.
    pub findings: BTreeMap<Problem, BTreeSet<u64>>,
    /// Number of runs with several namespaces and retentions in which a node left, or blocks were copied.
    pub moved_namespaces: u64,
    pub simulated_ms: u64,
    /// Elapsed wall clock time.
    pub real_ms: u64,
    /// Reports of the failed runs, sorted by seed.
    pub failures: Vec<Report>,
}

impl Tally {
    fn add(&mut self, report: Report) {
        self.seeds += 1;
        self.acknowledged += report.acknowledged;
        self.answered.0 += report.answered.0;
        self.answered.1 += report.answered.1;
        self.faults += report.faults;
        self.removed += report.removed;
        self.excused += report.excused;
        self.gaps += report.gaps;
        self.operated.add(&report.operated);
        self.epochs += report.epochs;
        self.events += report.events;
        self.imported.0 += u64::from(report.imported > 0);
        self.imported.1 += report.imported;
        self.delegated += report.delegated;
        self.notifications += report.notifications;
        self.takeovers += report.takeovers;
        for buffer in &report.filled {
            *self.filled.entry(*buffer).or_default() += 1;
        }
        for (effect, count) in &report.effects {
            *self.effects.entry(effect.clone()).or_default() += count;
        }
        self.verdicts.add(&report.verdicts);
        if let Some(problem) = report.problem {
            self.findings.entry(problem).or_default().insert(report.seed);
        }
        let has_moved = report.removed + report.imported > 0;
        self.moved_namespaces += u64::from(has_moved && Swarm::of(report.seed).work.namespaces > 1);
        self.simulated_ms += report.simulated_ms;
        if report.violation.is_some() {
            self.failures.push(report);
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tally { seeds, events, faults, removed, epochs, acknowledged, delegated, gaps, excused, .. } =
            self;
        if !self.effects.is_empty() {
            for (problem, seeds) in &self.findings {
                writeln!(
                    f,
                    "{problem:?} in {} histories: {:?}",
                    seeds.len(),
                    Vec::from_iter(seeds.iter().take(3))
                )?;
            }
            let days = self.simulated_ms / 86_400_000;
            return write!(
                f,
                "{}{:?}\n{seeds} histories, {} failed: {days} simulated days in {} s",
                self.verdicts,
                self.effects,
                self.failures.len(),
                self.real_ms / 1000
            );
        }
        let (importing, imported) = self.imported;
        let Tally { filled, notifications, takeovers, .. } = self;
        let Operated { granted, heals, lost_under_way, replaced_again, stale, repeated } = self.operated;
        let ((answered, not), failed) = (self.answered, self.failures.len());
        let (hours, times) =
            (self.simulated_ms as f64 / 3_600_000.0, self.simulated_ms / self.real_ms.max(1));
        write!(
            f,
            "{seeds} seeds, {failed} failed: {events} events, {faults} faults, {removed} nodes removed, {epochs} \
             changes of the placement, {imported} blocks copied in {importing} of them, {granted} operator requests \
             accepted ({heals} heal an absent node, {lost_under_way} declare a leaving node lost, {replaced_again} \
             replace an incoming node), {stale} refused for their epoch, {repeated} asked again, {acknowledged} rows \
             acknowledged, {answered} requests answered, {not} tries failed, {delegated} fragments delegated, \
             {gaps} gaps recorded, {excused} rows lost in a gap or with a node, {notifications} notifications, \
             {takeovers} takeovers of rules; runs with a full buffer: {filled:?}; \
             {hours:.1} simulated hours, {times} times as fast as real ones"
        )
    }
}

/// Runs seeds on `threads` threads, each of which first calls `prepare`. A failure is printed, and ends no other run.
pub fn run_all(seeds: Range<u64>, threads: usize, prepare: impl Fn() + Sync) -> Tally {
    run_more(Tally::default(), seeds, threads, prepare)
}

/// Like [`run_all`], and adds the results to `before`.
pub fn run_more(before: Tally, seeds: Range<u64>, threads: usize, prepare: impl Fn() + Sync) -> Tally {
    let begun = now();
    let all = before.seeds + seeds.end - seeds.start;
    let next = AtomicU64::new(seeds.start);
    let tally = Mutex::new(before);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                prepare();
                loop {
                    let seed = next.fetch_add(1, Relaxed);
                    if seed >= seeds.end {
                        break;
                    }

                    let report = guarded(seed);
                    if report.violation.is_some() {
                        println!("{}", describe(&report));
                    }

                    let mut tally = tally.lock().expect("BUG: a run panicked outside of its guard");
                    tally.add(report);
                    if tally.seeds.is_multiple_of(PROGRESS_SEEDS) {
                        let failed = tally.failures.len();
                        eprintln!("{} of {all} seeds, {failed} failed", tally.seeds);
                    }
                }
            });
        }
    });

    let mut tally = tally.into_inner().expect("BUG: a run panicked outside of its guard");
    tally.real_ms += now().saturating_sub(begun).as_millis() as u64;
    tally.failures.sort_by_key(|report| report.seed);
    tally
}

/// Runs a seed and reports a panic as a violation, so that other seeds can continue.
pub fn guarded(seed: u64) -> Report {
    guard(seed, || run(seed, false))
}

pub(crate) fn guard(seed: u64, run: impl FnOnce() -> Report + std::panic::UnwindSafe) -> Report {
    let panicked = |panic: Box<dyn std::any::Any + Send>| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| text.to_string()));
        let violation = Violation { check: Check::Panic, message: text.unwrap_or_default() };
        Report { seed, violation: Some(violation), ..Report::default() }
    };
    std::panic::catch_unwind(run).unwrap_or_else(panicked)
}

/// Formats a report's violation and the command that replays it.
pub fn describe(report: &Report) -> String {
    let what = report.violation.as_ref().map_or("no violation".into(), Violation::to_string);
    let option = if report.seed >= history::FIRST_SEED { "--shrink" } else { "--trace" };
    format!("seed {0}: {what}\n    replay: cargo xtask sim --seed {0} {option}", report.seed)
}
