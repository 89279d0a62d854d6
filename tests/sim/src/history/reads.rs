//! The steps that read.

use super::Problem;
use super::driver::{Driver, Effect, Failure};
use super::excuse::Excuse;
use super::reference::rollup::INPUT;
use super::reference::{Aggregate, Found, Key, RAW, Read, Series, WINDOW};
use super::rules::{ALERTS, RECORDED};
use crate::network::Machine;
use database::{Reader, Scan};
use model::{Labels, Samples, TimeRange};
use query::Value;

const METRICS: [&str; 5] = ["m", "up", "d_total", RECORDED, ALERTS];

pub(super) fn series_of(labels: &Labels, unnamed: &'static str) -> Series {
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
    complete(found, &model::Warning::texts(scan.warnings()))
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
        let answer = self
            .count_cold_read(|driver| driver.call(node, async move |server| server.read(&name, work).await));
        if self.view.namespace_named(ns).is_some() {
            let excuse = answer.as_ref().err().and_then(|failure| self.unavailability(node, began, failure));
            self.expect_or(answer.is_ok(), excuse, Problem::ReadDisturbed, || {
                format!("a read of `{ns}` at {node} gets {:?}", answer.as_ref().err())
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
        let recorded =
            found.extract_if(.., |(series, _), _| [RECORDED, ALERTS].contains(&series.metric)).collect();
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
        self.check_rules(ns, &found, recorded, read.began);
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
}
