//! The checks of rollups: their horizons, the answers of their groups, and the queries that they cannot answer.

use super::Problem;
use super::driver::{Driver, Effect, Failure};
use super::reference::rollup::{INPUT, VALUE};
use super::reference::{Aggregate, Found, HOUR, Key, SECOND, Series, Settings, WINDOW};
use super::script::Step;
use crate::program::server::GRACE_MS;
use database::Reader;
use model::TimeRange;

impl Driver {
    /// Checks that a rollup has replaced only samples whose grace period is over.
    pub fn check_rollup_horizon(&mut self, ns: &str, old: Option<&Settings>, new: &Settings) {
        let now = self.now();
        if old.is_none_or(|old| old.keep_raw != new.keep_raw) {
            self.tenant(ns).keep_raw_since = now;
        }
        let horizon = |settings: &Settings| settings.rolled_up.last().map(|times| *times.end());
        let Some(old) =
            old.filter(|old| horizon(old) < horizon(new) && !matches!(self.step, Some(Step::Restore { .. })))
        else {
            return;
        };
        let is_purged = matches!(&self.step, Some(Step::Purge { ns: own }) if own == ns);
        let has_waited = is_purged || now - self.tenant(ns).keep_raw_since > GRACE_MS - 2 * SECOND;
        let is_due = has_waited && horizon(new) <= Some(now - old.keep_raw + 2 * HOUR);
        self.expect(is_due || old.keep_raw != new.keep_raw, Problem::HorizonTooEarly, || {
            format!("at {now}, `{ns}` gets {new:?}")
        });
        self.count_if(true, Effect::Rollup);
    }

    /// Checks the answers of the groups, in the windows that rollups have replaced.
    pub fn read_rollups(&mut self, ns: &str) -> Result<(), Failure> {
        let Some(times) =
            self.model(ns).settings.last().map(|one| one.rolled_up.clone()).filter(|times| !times.is_empty())
        else {
            return Ok(());
        };
        let steps = TimeRange::new(
            times[0].start() / WINDOW * WINDOW,
            times[times.len() - 1].end() / WINDOW * WINDOW + WINDOW,
        );
        for (aggregate, functions) in
            [(Aggregate::Max, "max(max_over_time"), (Aggregate::Min, "min(min_over_time")]
        {
            let began = self.now();
            let before = self.model(ns).settings.clone();
            let text = format!("{functions}({INPUT}[{WINDOW}ms]))");
            let work = move |reader: &Reader| {
                let answer = reader.cached_range(&text, steps, WINDOW, Default::default())?;
                let query::Value::Matrix(matrix) = answer.value else {
                    unreachable!("BUG: {text} returns no matrix")
                };
                let points = matrix.iter().flat_map(|(_, points)| points.floats());
                let total = Series { metric: VALUE, id: 0, replica: None };
                super::reads::complete(
                    points.map(|(time, value)| ((total, time), value)).collect(),
                    &answer.warnings,
                )
            };
            let mut found: Found = self.ask(ns, self.node, work)?;
            let read = self.circumstances(began);
            let model = self.model(ns);
            model.age(read.ended);
            // The raw samples of a window that a horizon divides have no shadows.
            let all = [before, model.settings.clone()].concat();
            let is_whole = |end: i64| {
                all.iter().all(|one| {
                    one.rolled_up
                        .iter()
                        .any(|times| times.contains(&end) && times.contains(&(end - WINDOW + 1)))
                })
            };
            found.retain(|(_, end), _| is_whole(*end));
            let group = |(series, end): Key| {
                (series.metric == VALUE && is_whole(end))
                    .then_some((Series { id: 0, replica: None, ..series }, end))
            };
            for finding in model.check_windows(aggregate, group, &found, read) {
                self.report(finding);
            }
            self.count_if(found.values().any(|value| *value > 0.0), Effect::RollupRead);
        }
        Ok(())
    }

    /// Checks the answer to a query of `m` that groups cannot answer, given the settings at its start. Removes the points
    /// that rollups may concern, and returns the times that these have replaced.
    pub fn check_unanswered(
        &mut self,
        ns: &str,
        before: &[Settings],
        steps: TimeRange,
        found: &mut Found,
        warnings: usize,
        began: i64,
    ) -> impl Fn(i64) -> bool + use<> {
        let read = self.circumstances(began);
        let model = self.model(ns);
        let all = [before, &model.settings].concat();
        let is_replaced =
            |(series, time): &Key| series.metric == VALUE && all.iter().all(|one| one.is_rolled_up(*time));
        let owed = model.samples.keys().filter(|key| is_replaced(key) && model.owed(**key, read).is_some());
        let ends = Vec::from_iter(
            owed.map(|(_, time)| (time + WINDOW - 1) / WINDOW * WINDOW).filter(|end| steps.contains(*end)),
        );
        let wrong = found.iter().find(|((_, end), _)| ends.contains(end));
        self.expect(
            wrong.is_none() && (ends.is_empty() || warnings > 0),
            Problem::RollupGivesWrongNumber,
            || format!("`{ns}` answers {wrong:?} with {warnings} warnings"),
        );
        let overlaps = move |end: i64| {
            all.iter()
                .flat_map(|one| &one.rolled_up)
                .any(|times| *times.start() <= end && *times.end() > end - WINDOW)
        };
        found.retain(|(_, end), _| !overlaps(*end));
        overlaps
    }
}
