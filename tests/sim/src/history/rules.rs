//! The rules of a history, and their checks.

use super::Problem;
use super::driver::{Driver, Effect};
use super::excuse::Excuse;
use super::reads::series_of;
use super::reference::{Found, Key, MINUTE, SCRAPE, SECOND, Series};
use super::script::Step;
use model::Labels;
use std::collections::BTreeSet;
use std::ops::Range;

pub(super) const RECORDED: &str = "seen";
pub(super) const ALERTS: &str = "ALERTS";

const RULES: &str = "name: g
interval: 10s
query_offset: 10s
rules:
- {record: seen, expr: 'count_over_time(up[30s])'}
- {alert: Up, expr: 'count_over_time(up[30s])'}";
const RULE_INTERVAL: i64 = 10 * SECOND;
const RULE_WINDOW: i64 = 30 * SECOND;
const RULE_OFFSET: i64 = 10 * SECOND;
/// Maximum time for which rules pause after a disturbance.
const RULE_RECOVERY: i64 = 3 * MINUTE;
/// Time after a change of the senders from which rules know their delays.
const WARM_UP: i64 = 40 * SECOND;
/// Maximum age of the newest turn on an ordinary day.
const TURN_AGE_MAX: i64 = MINUTE + 2 * RULE_INTERVAL;

impl Driver {
    /// Returns whether the rules must not notice a step.
    pub fn is_ordinary(&self, step: &Step) -> bool {
        matches!(
            step,
            Step::Use { .. }
                | Step::Wait { .. }
                | Step::Read { .. }
                | Step::Query { .. }
                | Step::Flush { .. }
        )
    }

    /// Checks that each turn since the last change equals the plain evaluation of its rule over the samples `found`.
    fn check_ordinary_turns(&mut self, ns: &str, found: &Found, recorded: &Found, began: i64) {
        let now = self.now();
        let [settings] = &self.model(ns).settings.clone()[..] else { return };
        let senders = || self.senders.iter().filter(|sender| sender.writes_to(ns));
        let is_delayed = senders().any(|sender| sender.is_delayed());
        let calm_since = self
            .disturbed_ms
            .map_or(0, |at_ms| now - (self.world.env.schedule.now_ms() - at_ms) as i64 + RULE_RECOVERY);
        let from = calm_since.max(self.ordinary_since + WARM_UP);
        // The gaps of a pair are filled up to a minute later.
        let is_plain = senders().count() > 0 && senders().all(|sender| sender.is_plain(i64::MAX));
        if !settings.has_rules || self.cluster.rough || !is_plain || from >= began {
            return;
        }
        let is_waiting = !senders().all(|sender| sender.is_plain(began - RULE_INTERVAL - SCRAPE));
        let limit = Excuse::OwnSeries.when(settings.series_max.or(settings.rate_max).is_some());
        let spec = rules::spec::parse_group("f", RULES).expect("BUG: the rules are invalid");
        let group = rules::Group::new(ns, "f", &spec).expect("BUG: the rules are invalid");
        let newest =
            recorded.keys().filter(|(series, _)| series.metric == RECORDED).map(|(_, time)| *time).max();
        let until = newest.unwrap_or(0).max(if is_waiting { 0 } else { began - TURN_AGE_MAX });
        let all = BTreeSet::from_iter(
            found.keys().map(|(series, _)| *series).filter(|series| series.metric == "up"),
        );
        for time in (group.next_turn(from) - RULE_OFFSET..until).step_by(RULE_INTERVAL as usize) {
            let wrong = all.iter().find_map(|&up| {
                let count = found.range((up, time - RULE_WINDOW + 1)..=(up, time)).count() as f64;
                let value = |metric| {
                    recorded.get(&(Series { metric, ..up }, time)).copied().filter(|value| !value.is_nan())
                };
                let results = [RECORDED, ALERTS].map(value);
                (results != [count, 1.0].map(|value| (count > 0.0).then_some(value)))
                    .then_some((up, count, results))
            });
            self.expect_or(wrong.is_none(), limit, Problem::RuleDiffersFromQuery, || {
                format!(
                    "at {time} in `{ns}`, a series, its samples, and the results of the rules are {wrong:?}"
                )
            });
            self.count_if(true, Effect::OrdinaryTurn);
            self.count_if(is_delayed, Effect::DelayedTurn);
        }
    }

    pub fn toggle_rules(&mut self, ns: String) {
        let is_loaded = self.model(&ns).settings.last().is_some_and(|settings| settings.has_rules);
        let group = rules::spec::parse_group("f", RULES).expect("BUG: the rules are invalid");
        let _ = self.insist(async move |server, _| match is_loaded {
            true => server.ruler.delete(&ns, "f", None, false).await.map(drop),
            false => server.ruler.put_group(&ns, "f", group).await,
        });
    }

    /// Checks that rules have counted the samples of `up`, and that their alerts fire while there are any.
    pub fn check_rules(&mut self, ns: &str, found: &Found, mut recorded: Found, began: i64) {
        self.check_ordinary_turns(ns, found, &recorded, began);
        recorded.retain(|(series, _), _| series.metric == RECORDED);
        let recorded = &recorded;
        for (&(series, time), count) in recorded {
            // Removing the rules writes stale markers too.
            if !count.is_nan() {
                self.check_recorded(ns, (series, time), *count as usize);
                self.check_count(ns, series, time - RULE_WINDOW..time, *count as usize);
            }
        }
        self.check_deleted_recordings(ns, recorded);
        self.count_if(!recorded.is_empty(), Effect::Recording);
        let outside = self.outside.clone();
        let alerts = outside.alerts.lock();
        let is_own = |labels: &Labels| labels.get("sarsen_namespace").unwrap_or("default") == ns;
        for resolved in
            alerts.received.iter().filter(|one| is_own(&one.labels) && one.ends_ms < one.expires_ms)
        {
            let window = resolved.ends_ms - RULE_WINDOW..resolved.ends_ms - RULE_OFFSET;
            self.check_count(ns, series_of(&resolved.labels, "up"), window, 0);
            self.count_if(true, Effect::Resolution);
        }
        let now = self.now();
        let series = Series { metric: "up", id: 0, replica: None };
        let tenant = self.tenant(ns);
        let is_limited = tenant.model.settings.iter().any(|one| one.series_max.or(one.rate_max).is_some());
        let is_on_time = |until: i64| {
            tenant.model.count_acknowledged(series, until - RULE_OFFSET, until, until + SECOND) > 0
        };
        let must_fire = tenant.model.settings.last().is_some_and(|one| one.has_rules)
            && tenant.changed_at < now - 2 * MINUTE
            && (0..12).all(|back| is_on_time(now - back * RULE_OFFSET));
        if must_fire {
            let fires = alerts.last.iter().any(|(labels, last)| {
                is_own(labels) && series_of(labels, "up") == series && last.ends_ms > now
            });
            let since_ms = self.scheduled_ms(now - RULE_RECOVERY);
            let can_answer = (0..self.cluster.nodes).any(|node| self.world.had_majority(node, since_ms));
            // Skipped time is an outage of all senders, for which rules wait.
            let first_turn_with_samples =
                self.skipped_at.saturating_add(SCRAPE + RULE_OFFSET + RULE_INTERVAL);
            let excuse = Excuse::Postponement
                .when(!can_answer || first_turn_with_samples > now - RULE_RECOVERY)
                .or(Excuse::OwnSeries.when(is_limited));
            self.expect_or(fires, excuse, Problem::PageMissing, || {
                format!("the alert of `{ns}` does not fire")
            });
        }
        self.count_if(alerts.last.keys().any(is_own), Effect::Page);
    }

    /// Checks that a recorded sample counts only samples that were sent.
    fn check_recorded(&mut self, ns: &str, key @ (series, time): Key, count: usize) {
        let tenant = self.tenant(ns);
        let up = Series { metric: "up", ..series };
        let sent = tenant.scrapes.range((up, time - RULE_WINDOW + 1)..=(up, time)).count();
        tenant.recordings.insert(key);
        self.expect(count <= sent, Problem::RuleInventsSamples, || {
            format!("{key:?} in `{ns}` counts {count} of {sent} samples")
        });
    }

    /// Checks that the recorded samples that were deleted are gone.
    fn check_deleted_recordings(&mut self, ns: &str, recorded: &Found) {
        for (key @ (_, time), deleted_at) in self.tenant(ns).deleted_recordings.clone() {
            let excuse = Excuse::MissedTurn.when(deleted_at - time < RULE_RECOVERY);
            self.expect_or(!recorded.contains_key(&key), excuse, Problem::DeletionUndone, || {
                format!("{key:?} in `{ns}` was deleted at {deleted_at}")
            });
        }
    }

    /// Checks that a rule has counted those samples of `up` in `window` that were acknowledged before its turn.
    fn check_count(&mut self, ns: &str, series: Series, window: Range<i64>, count: usize) {
        let series = Series { metric: "up", ..series };
        let least = self.model(ns).count_acknowledged(
            series,
            window.start,
            window.end - 1,
            window.end + RULE_OFFSET / 2,
        );
        self.expect(count >= least, Problem::RuleMissesSamples, || {
            format!("a rule of `{ns}` counts {count} of {least} samples of {series:?} in {window:?}")
        });
    }
}
