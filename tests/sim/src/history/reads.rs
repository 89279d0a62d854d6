//! The steps that read, and the checks of rules.

use super::Problem;
use super::driver::{Driver, Effect, Failure};
use super::excuse::Excuse;
use super::reference::rollup::INPUT;
use super::reference::{Aggregate, Found, Key, MINUTE, RAW, Read, SCRAPE, SECOND, Series, WINDOW};
use crate::network::Machine;
use database::{Reader, Scan};
use model::{Labels, Samples, TimeRange};
use query::Value;

const METRICS: [&str; 4] = ["m", "up", "d_total", "seen"];

const RULES: &str = "name: g
interval: 10s
query_offset: 10s
rules:
- {record: seen, expr: 'count_over_time(up[30s])'}
- {alert: Up, expr: 'count_over_time(up[30s])'}";
const RULE_WINDOW: i64 = 30 * SECOND;
const RULE_OFFSET: i64 = 10 * SECOND;
/// Delay of a sender for which rules must wait.
const LATE_MAX: i64 = 160 * SECOND;
/// Maximum time for which rules pause after a disturbance.
const RULE_RECOVERY: i64 = 3 * MINUTE;

fn series_of(labels: &Labels, unnamed: &'static str) -> Series {
    Series {
        metric: METRICS.into_iter().find(|name| labels.metric_name() == Some(name)).unwrap_or(unnamed),
        id: labels.get("id").and_then(|id| id.parse().ok()).unwrap_or(0),
        replica: labels.get("replica").and_then(|name| name.chars().next()),
    }
}

fn scan(reader: &Reader) -> Result<Found, database::Error> {
    let selector = database::parse_selector(&format!("{{__name__=~'{}'}}", METRICS.join("|")));
    let mut scan = Scan::new(&[selector.expect("BUG: invalid selector")], TimeRange::ALL, usize::MAX, None);
    let mut samples = Samples::default();
    let mut found = Found::new();
    while let Some(labels) = scan.next(reader, &mut samples)? {
        let series = series_of(&labels, "");
        found.extend(
            samples.timestamps.iter().zip(&samples.values).map(|(time, value)| ((series, *time), *value)),
        );
    }
    complete(found, scan.warnings())
}

/// Treats an answer that warns of missing data as a failure.
pub(super) fn complete(found: Found, warnings: &[String]) -> Result<Found, database::Error> {
    warnings.first().map_or(Ok(found), |warning| Err(database::Error::Conflict(warning.clone())))
}

/// A range query with one step for each [`WINDOW`].
#[derive(Clone, Copy)]
struct Query {
    aggregate: Aggregate,
    metric: &'static str,
    from: i64,
    /// Whether the series are added up. The nodes may do that in fragments.
    is_summed: bool,
    is_cached: bool,
}

impl Driver {
    /// Runs a read, which must succeed on a healthy cluster.
    pub fn ask<T: Send + 'static>(
        &mut self,
        ns: &str,
        node: Machine,
        work: impl FnOnce(&Reader) -> Result<T, database::Error> + Send + 'static,
    ) -> Result<T, Failure> {
        let began = self.now();
        let name = ns.to_owned();
        let answer = self.call(node, async move |server| server.read(&name, work).await);
        if self.view.namespace_named(ns).is_some() {
            self.expect_or(answer.is_ok(), self.disturbance(began), Problem::ReadDisturbed, || {
                format!("a read of `{ns}` gets {:?}", answer.as_ref().err())
            });
        }
        answer
    }

    /// Returns all samples of a namespace.
    pub fn scan(&mut self, ns: &str, node: Machine) -> Result<(Found, Read), Failure> {
        let began = self.now();
        let found = self.ask(ns, node, scan)?;
        let read = self.circumstances(began);
        self.is_binding(
            Excuse::WrongClock.when(read.may_hide).or(Excuse::DoubtedClock.when(read.may_show_expired)),
        );
        Ok((found, read))
    }

    /// Checks the samples, the summaries and the rules of a namespace.
    pub fn read(&mut self, ns: &str) -> Result<(), Failure> {
        let (mut found, read) = self.scan(ns, self.node)?;
        let recorded = found.extract_if(.., |(series, _), _| series.metric == "seen").collect();
        let model = self.model(ns);
        model.age(read.ended);
        let mut before = model.clone();
        let has_expired =
            model.samples.keys().any(|key| model.settings.iter().any(|one| one.hides(*key, read.began)));
        let findings = model.check_samples(&found, read);
        let has_unlabeled_sender = self.sender(ns, None).is_some();
        let mut is_doubled = false;
        for mut finding in findings {
            if finding.problem == Problem::PairStoresTwice && has_unlabeled_sender {
                is_doubled = true;
                continue;
            }
            if finding.problem == Problem::SampleMissed && self.is_running() {
                self.recover();
                let again = self.scan(ns, self.node).map(|(found, _)| before.check_samples(&found, read));
                if again.is_ok_and(|all| all.iter().any(|one| one.message == finding.message)) {
                    finding.problem = Problem::SampleLost;
                }
            }
            self.report(finding);
        }
        self.is_binding(Excuse::UnlabeledSender.when(is_doubled));
        if before.samples.keys().any(|key| before.owed(*key, read).is_some()) {
            self.count(format!("check {:?}", Problem::SampleMissed.check()));
        }
        self.count_if(!found.is_empty(), Effect::Read);
        self.count_if(has_expired, Effect::Expiry);
        self.check_rules(ns, &recorded);
        if self.model(ns).settings.iter().any(|settings| !settings.tiers.is_empty()) {
            self.read_summaries(ns)?;
        }
        self.read_rollups(ns)
    }

    fn read_summaries(&mut self, ns: &str) -> Result<(), Failure> {
        let began = self.now();
        for metric in METRICS {
            let times = self
                .model(ns)
                .samples
                .keys()
                .filter(|(series, _)| series.metric == metric)
                .map(|(_, time)| *time);
            let Some(from) = times.min() else { continue };
            let all = [Aggregate::Count, Aggregate::Sum, Aggregate::Max, Aggregate::Min];
            for &aggregate in if metric == "m" { &all[..] } else { &all[..1] } {
                self.evaluate(ns, Query { aggregate, metric, from, is_summed: false, is_cached: false })?;
            }
        }
        let read = self.circumstances(began);
        let model = self.model(ns);
        let checked = model.clone();
        let mut has_summaries = false;
        model.revise(|key, promise| {
            if checked.owed(key, read).is_some()
                && !promise.forms.contains_key(&RAW)
                && checked.settings.len() == 1
            {
                has_summaries = true;
                promise.problem = Problem::WrongSummary;
            }
            true
        });
        self.count_if(has_summaries, Effect::SummaryRead);
        Ok(())
    }

    pub fn query(&mut self, ns: &str, range: i64) -> Result<(), Failure> {
        let hits = |driver: &Driver| {
            let servers = driver.world.processes().filter_map(|(_, process)| process.server());
            servers.map(|server| server.db.env.resources.metrics.query_cache_hits.get()).sum::<u64>()
        };
        let before = hits(self);
        // A result is cached in its second run, and reused in its third.
        for is_cached in [true, true, true, false] {
            self.evaluate(
                ns,
                Query {
                    aggregate: Aggregate::Sum,
                    metric: "m",
                    from: self.now() - range,
                    is_summed: true,
                    is_cached,
                },
            )?;
        }
        self.count_if(hits(self) > before, Effect::CacheHit);
        Ok(())
    }

    fn evaluate(
        &mut self,
        ns: &str,
        Query { aggregate, metric, from, is_summed, is_cached }: Query,
    ) -> Result<(), Failure> {
        let before = self.model(ns).settings.clone();
        let began = self.now();
        let steps = TimeRange::new(from / WINDOW * WINDOW, began / WINDOW * WINDOW + WINDOW);
        let outer = if is_summed { "sum" } else { "" };
        let text = format!("{outer}({aggregate:?}_over_time({metric}[{WINDOW}ms]))").to_lowercase();
        let work = move |reader: &Reader| {
            let range = if is_cached { Reader::cached_range } else { Reader::range };
            let answer = range(reader, &text, steps, WINDOW, Default::default())?;
            let Value::Matrix(matrix) = answer.value else { unreachable!("BUG: {text} returns no matrix") };
            let points = matrix.iter().flat_map(|(labels, points)| {
                points.floats().map(|(time, value)| ((series_of(labels, metric), time), value))
            });
            let (unanswered, others): (Vec<_>, Vec<_>) =
                answer.warnings.into_iter().partition(|text| text.contains("the rollup `m "));
            Ok((complete(points.collect(), &others)?, unanswered.len()))
        };
        let (mut found, warnings) = self.ask(ns, self.node, work)?;
        let is_unanswered =
            (metric == INPUT).then(|| self.check_unanswered(ns, &before, steps, &mut found, warnings, began));
        let group = |(series, time): Key| {
            let point = if is_summed { Series { metric, id: 0, replica: None } } else { series };
            (series.metric == metric
                && steps.contains(time)
                && !is_unanswered.as_ref().is_some_and(|overlaps| overlaps(time)))
            .then_some((point, time))
        };
        let read = self.circumstances(began);
        self.model(ns).age(read.ended);
        for finding in self.model(ns).check_windows(aggregate, group, &found, read) {
            self.report(finding);
        }
        self.count_if(is_summed && !found.is_empty(), Effect::Query);
        Ok(())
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
    fn check_rules(&mut self, ns: &str, recorded: &Found) {
        for (&(series, time), count) in recorded {
            // Removing the rules writes stale markers too.
            if !count.is_nan() {
                self.check_recorded(ns, (series, time), *count as usize);
                self.check_count(
                    ns,
                    recorded,
                    series,
                    time - RULE_WINDOW..time,
                    *count as usize,
                    Problem::RecordingIgnoresLateSender,
                );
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
            self.check_count(
                ns,
                recorded,
                series_of(&resolved.labels, "up"),
                window,
                0,
                Problem::AlertResolvesForLateSender,
            );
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
            && tenant.changed_at < now - MINUTE
            && (0..6).all(|back| is_on_time(now - back * RULE_OFFSET));
        if must_fire {
            let fires = alerts.last.iter().any(|(labels, last)| {
                is_own(labels) && series_of(labels, "up") == series && last.ends_ms > now
            });
            let excuse = Excuse::Disturbance
                .when(!self.is_calm_for(RULE_RECOVERY))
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

    /// Checks that a rule has counted the samples of `up` after the start of `window` and up to its end.
    fn check_count(
        &mut self,
        ns: &str,
        recorded: &Found,
        series: Series,
        window: std::ops::Range<i64>,
        count: usize,
        if_late: Problem,
    ) {
        let series = Series { metric: "up", ..series };
        // Nothing tells a late sender from a single import until the rule has seen samples arrive at a regular interval.
        let model = self.model(ns);
        let known = |after, until| {
            model.count_acknowledged(series, after, until, window.end + RULE_OFFSET / 2) as i64
        };
        let scrapes = (0..LATE_MAX / SCRAPE).map(|back| (window.end / SCRAPE - back) * SCRAPE);
        let last = scrapes.into_iter().find(|time| known(time - 1, *time) > 0).filter(|&last| {
            let seen = Series { metric: "seen", ..series };
            let turns = recorded.range((seen, last - RULE_WINDOW)..(seen, last - RULE_OFFSET));
            let is_on_time = |back| {
                model.count_acknowledged(
                    series,
                    last - back * SCRAPE - 1,
                    last - back * SCRAPE,
                    last - back * SCRAPE + SCRAPE,
                ) == 1
            };
            (0..RULE_WINDOW / SCRAPE).all(is_on_time)
                && turns.filter(|(_, count)| !count.is_nan()).count() == 2
        });
        // A series is no longer late once another sender has continued it.
        let waits_until = |last: i64| model.continued_by_pair_at(series, last).min(last + LATE_MAX);
        let late = last.map(|last| (waits_until(last) - window.end, if_late));
        self.count_if(late.is_some() && last < Some(window.end - SCRAPE), Effect::LateTurn);
        for (delay, problem) in [(RULE_OFFSET / 2, Problem::RuleMissesSamples)].into_iter().chain(late) {
            let least =
                self.model(ns).count_acknowledged(series, window.start, window.end - 1, window.end + delay);
            self.expect(count >= least, problem, || {
                format!("a rule of `{ns}` counts {count} of {least} samples of {series:?} in {window:?}")
            });
        }
    }
}
