//! The reasons for which a check may fail, and the counts of their use.
//!
//! A check has no other exemption. Each excuse rests on a fact that the driver knows, such as a fault that it has
//! injected, and on a sentence of the manual.

use super::Problem;
use super::driver::{Driver, Failure};
use crate::clients::Attempt;
use crate::network::Machine;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::Location;

/// Minimum number of runs of a check from which its share of excuses counts.
const RUNS_MIN: u64 = 20;

macro_rules! excuses {
    ($($name:ident: $page:literal $sentence:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Excuse { $(#[doc = $sentence] $name,)+ }

        /// The page of the manual and the sentence on it for each excuse.
        #[cfg(test)]
        const SENTENCES: &[(&str, &str)] = &[$(($page, $sentence)),+];
    };
}

excuses! {
    Unavailability: "design/guarantees.md" "A request succeeds if the asked node runs and reaches a majority of working copies of each shard",
    StaleSettings: "design/guarantees.md" "A node that has missed a change uses the earlier settings, also in previews.",
    Throttling: "use/namespaces.md" "writes get 503 with `Retry-After`, and senders retry",
    Deletion: "operate/deletion.md" "A write of the deleted series that is in flight may get 503.",
    UnconfirmedClock: "design/guarantees.md" "samples that summaries or rollups are about to replace need a leader",
    Election: "design/deduplication.md" "A failover waits, and a request with a new group gets 503.",
    SplitAdmission: "operate/series-limit.md" "If one copy is down and the others disagree, the write gets 503",
    Age: "use/sending.md" "Sarsen accepts samples in any order and of any age within the retention.",
    SeriesLimit: "use/namespaces.md" "get 400, and the rest of the request is stored",
    OwnSeries: "use/rules.md" "Each namespace has its own rules, which read and write only its series, under its limits.",
    StandbyInMemory: "use/pairs.md" "Those samples wait for their comparison in memory",
    UnlabeledSender: "use/pairs.md" "A series without the replica label, or with none of the group labels, is stored unchanged.",
    YoungBacklog: "use/pairs.md" "series that had fewer than three samples get those of both replicas for the time of the backlog",
    DoubtedClock: "operate/clocks.md" "No sample is refused, hidden or removed because of its age.",
    WrongClock: "design/guarantees.md" "hides samples until it is corrected",
    SilentNode: "operate/retention.md" "A preview warns of each node that does not answer, and does not count its samples.",
    Estimate: "operate/retention.md" "or while copies differ, the numbers are estimates",
    Groups: "operate/deletion.md" "The count includes hidden and summarized samples.",
    GraceOver: "operate/retention.md" "removed after another day of running time (`retention_grace`)",
    Postponement: "design/guarantees.md" "No cause postpones a turn by more than `rule_wait_max`",
    MissedTurn: "use/rules.md" "Recording rules are evaluated later at the missed times",
    LostObject: "operate/backup.md" "an object that is damaged, missing or archived",
    AbsentBucket: "operate/cold.md" "Queries that need cold values get 503",
    HarmedObject: "operate/cold.md" "Queries and backups that need its values fail",
    KeepsLess: "operate/backup.md" "samples or summaries that the backup's settings keep, but the namespace's do not",
    SummaryConflict: "operate/backup.md" "Two summaries of one series and interval cannot be merged",
    ExpiredBackup: "operate/backup.md" "0 with a warning, or 1 if there are no others",
}

impl Excuse {
    pub fn when(self, applies: bool) -> Option<Excuse> {
        applies.then_some(self)
    }
}

/// The outcomes of the checks that can be excused, by the place of each check in the source.
#[derive(Clone, Debug, Default)]
pub struct Verdicts(BTreeMap<&'static Location<'static>, Counts>);

#[derive(Clone, Debug, Default)]
struct Counts {
    runs: u64,
    excuses: BTreeMap<Excuse, u64>,
}

impl Verdicts {
    pub fn add(&mut self, other: &Verdicts) {
        for (check, more) in &other.0 {
            let counts = self.0.entry(check).or_default();
            counts.runs += more.runs;
            for (excuse, count) in &more.excuses {
                *counts.excuses.entry(*excuse).or_default() += count;
            }
        }
    }

    #[track_caller]
    fn record(&mut self, excuse: Option<Excuse>) {
        let counts = self.0.entry(Location::caller()).or_default();
        counts.runs += 1;
        if let Some(excuse) = excuse {
            *counts.excuses.entry(excuse).or_default() += 1;
        }
    }

    /// Returns the checks that needed an excuse in more than half of their runs.
    pub fn mostly_excused(&self) -> Vec<String> {
        let is_weak = |counts: &Counts| {
            counts.runs >= RUNS_MIN && 2 * counts.excuses.values().sum::<u64>() > counts.runs
        };
        self.0.iter().filter(|(_, counts)| is_weak(counts)).map(|(check, _)| check.to_string()).collect()
    }
}

impl fmt::Display for Verdicts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (check, Counts { runs, excuses }) in &self.0 {
            writeln!(f, "{check}: {runs} runs, excused by {excuses:?}")?;
        }
        Ok(())
    }
}

impl Driver {
    /// Like [`Driver::expect`], for a check that `excuse` allows to fail.
    #[track_caller]
    pub fn expect_or(
        &mut self,
        holds: bool,
        excuse: Option<Excuse>,
        problem: Problem,
        message: impl FnOnce() -> String,
    ) {
        self.verdicts.record(excuse.filter(|_| !holds));
        self.expect(holds || excuse.is_some(), problem, message);
    }

    /// Returns whether the model can demand an outcome, which it cannot with an `excuse`.
    #[track_caller]
    pub fn is_binding(&mut self, excuse: Option<Excuse>) -> bool {
        self.verdicts.record(excuse);
        excuse.is_none()
    }

    /// Returns the excuse of a request that `began` at some time, and that the node `asked` has failed.
    pub fn unavailability(&mut self, asked: Machine, began: i64, failure: &Failure) -> Option<Excuse> {
        let attempt = Attempt { machine: asked, since_ms: self.scheduled_ms(began) };
        let why = if let Failure::Unknown(why) = failure { why } else { "" };
        Excuse::Unavailability.when(self.world.may_fail(&attempt, why)).or(self.cold_failure(began, why))
    }

    /// Returns the excuse of the preview of the last call, if it has warned while a node could not answer.
    pub fn silent_node(&mut self, warnings: &[String], began: i64) -> Option<Excuse> {
        let since_ms = self.scheduled_ms(began);
        Excuse::SilentNode.when(!warnings.is_empty() && !self.world.had_all_nodes(self.asked, since_ms))
    }

    /// Returns the excuse of a rejection by the series limit of a namespace.
    pub fn series_limit(&mut self, ns: &str, series_max: Option<usize>) -> Option<Excuse> {
        let max = series_max?;
        let tenant = self.tenant(ns);
        Excuse::SeriesLimit
            .when(tenant.model.series().len() > max)
            .or(Excuse::OwnSeries.when(tenant.has_own_series))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_excuse_quotes_the_manual() {
        for (page, sentence) in SENTENCES {
            let text = std::fs::read_to_string(format!("{}/../../docs/{page}", env!("CARGO_MANIFEST_DIR")));
            assert!(text.unwrap().contains(sentence), "{page} does not say: {sentence}");
        }
    }

    #[test]
    fn a_check_that_is_excused_in_most_runs_is_reported() {
        let mut all = Verdicts::default();
        for run in 0..RUNS_MIN {
            let mut one = Verdicts::default();
            one.record(Excuse::Unavailability.when(run % 2 == 0));
            one.record(Excuse::Estimate.when(run % 3 > 0));
            all.add(&one);
        }
        assert_eq!(all.mostly_excused().len(), 1, "{all}");
    }
}
