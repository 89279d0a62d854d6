//! The steps that write, and the senders that scrape beside all steps.

use super::Problem;
use super::driver::{Driver, Effect, Failure};
use super::excuse::Excuse;
use super::namespaces::Tenant;
use super::reference::rollup::INPUT;
use super::reference::{Fate, HOUR, Key, MINUTE, Promise, SCRAPE, SECOND, Series, Settings};
use super::script::Step;
use crate::network::Machine;
use crate::program::server::Server;
use database::{Error, Origin};
use ingest::{Reason, Stored};
use model::clock::ClockTrust;
use model::{Labels, RejectReason};
use serde_json::json;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

/// Time after which the samples of a standby have filled the gaps of the elected replica.
const FAILOVER: i64 = MINUTE;
/// Time after which a standby's last samples are stored if no replica sends any more.
const HOLD: i64 = 320 * SECOND + FAILOVER;
/// Time after a disturbance from which a standby's samples are sure to reach a node that compares them.
const PAIR_RECOVERY: i64 = 30 * SECOND;
/// Time for which a namespace can save up its rate, in seconds.
const BURST_S: usize = 10;

/// Scrapes `up`, and retries its writes until they succeed.
pub(super) struct Sender {
    ns: String,
    replica: Option<char>,
    pods: Option<Pods>,
    is_scraping: bool,
    scraped_at: i64,
    queue: Vec<i64>,
    paused_until: i64,
    attempts: usize,
    in_flight: Option<(Request, Receiver<Result<Stored, Error>>)>,
}

/// See [`Step::Pods`].
#[derive(Clone, Copy)]
pub(super) struct Pods {
    pub id: u8,
    pub every: i64,
    pub delay: i64,
}

impl Pods {
    /// Returns the samples of a scrape. Each of its two series lives for six scrapes.
    fn samples(self, scrape: i64) -> [(u8, i64); 2] {
        let number = scrape / self.every;
        [0, 1].map(|slot| {
            (self.id + (5 * slot + (number + 3 * slot) / 6 % 5) as u8, scrape - (number + slot) % 3 * 300)
        })
    }
}

impl Sender {
    fn new(ns: String, replica: Option<char>, pods: Option<Pods>) -> Sender {
        let queue = Vec::new();
        Sender {
            ns,
            replica,
            pods,
            is_scraping: true,
            scraped_at: 0,
            queue,
            paused_until: 0,
            attempts: 0,
            in_flight: None,
        }
    }

    /// Returns whether its samples are all stored, at the latest after its steady delay.
    pub fn is_plain(&self, now: i64) -> bool {
        self.replica.is_none() && self.paused_until < now
    }

    pub fn paused_until(&self) -> i64 {
        self.paused_until
    }

    pub fn writes_to(&self, ns: &str) -> bool {
        self.ns == ns && self.is_scraping
    }

    pub fn is_delayed(&self) -> bool {
        self.pods.is_some_and(|pods| pods.delay > 10 * SECOND)
    }

    pub fn is_idle(&self) -> bool {
        self.in_flight.is_none()
    }
}

#[derive(Clone)]
struct Request {
    ns: String,
    node: Machine,
    /// The samples as they are sent. One that is acknowledged has at least the first of its values.
    rows: Vec<(Key, RangeInclusive<u32>)>,
    began: i64,
    /// Whether current samples had confirmed the node's clock when the request began.
    is_clock_confirmed: bool,
    is_namespace_known: bool,
    /// The settings that nodes used when the request began.
    settings: Vec<Settings>,
}

impl Request {
    fn send(&self, origin: Origin) -> impl AsyncFnOnce(&Server) -> Result<Stored, Error> + use<> {
        let sample = |((Series { metric, id, replica }, time), values): &(Key, RangeInclusive<u32>)| {
            let labels =
                Labels::from_pairs([("__name__", *metric), ("cluster", "c"), ("id", &id.to_string())]);
            let labels = labels.expect("BUG: invalid labels").with("replica", &String::from_iter(*replica));
            (labels, *time, f64::from(*values.start()))
        };
        let samples: Vec<_> = self.rows.iter().map(sample).collect();
        let ns = self.ns.clone();
        async move |server: &Server| server.write(&ns, origin, &samples).await
    }
}

/// The numbers of samples that a successful write has rejected.
#[derive(Clone, Copy, Debug, Default)]
struct Rejected {
    all: usize,
    by_series_limit: usize,
}

fn rejected(stored: Stored) -> Rejected {
    Rejected {
        all: stored.problems.tallies().map(|(_, tally)| tally.rows as usize).sum(),
        by_series_limit: stored.problems.tally(Reason::Rejected(RejectReason::SeriesLimit)).rows as usize,
    }
}

impl Driver {
    fn begin_write(&mut self, ns: &str, node: Machine, rows: Vec<(Key, RangeInclusive<u32>)>) -> Request {
        self.tenant(ns).samples_sent += rows.len();
        let process = self.world.slots[node].process.as_ref();
        let is_clock_confirmed =
            process.is_some_and(|process| process.clock().standing() == ClockTrust::Confirmed);
        let view = process.and_then(|process| process.view());
        let is_namespace_known = view.is_some_and(|view| view.namespace_named(ns).is_some());
        let request = Request {
            ns: ns.to_owned(),
            node,
            rows,
            began: self.now(),
            is_clock_confirmed,
            is_namespace_known,
            settings: self.model(ns).settings.clone(),
        };
        self.note_running(&request);
        request
    }

    fn note_running(&mut self, request: &Request) {
        let now = self.now();
        let Tenant { model, scrapes, .. } = self.tenant(&request.ns);
        for settings in model.settings.clone() {
            for ((series, time), values) in &request.rows {
                if let Some(stored) = settings.route(*series) {
                    if stored.metric == "up" {
                        scrapes.insert((stored, *time));
                    }
                    model.send((stored, *time), values.clone(), now);
                }
            }
        }
    }

    /// Checks and records the outcome of a write.
    fn end_write(&mut self, request: &Request, outcome: &Result<Rejected, Failure>) {
        self.note_running(request);
        let Request { ns, node, rows, began, .. } = request;
        let now = self.now();
        let all = [&request.settings[..], &self.model(ns).settings].concat();
        let Some(settings) = self.model(ns).settings.last().cloned().filter(|_| !request.settings.is_empty())
        else {
            return;
        };
        let excuse = outcome.as_ref().err().and_then(|failure| self.write_excuse(request, &all, failure));
        let problem = match self.step {
            Some(Step::Delete { .. } | Step::Drop { .. }) => Problem::DeletionFailsWrites,
            _ => Problem::WriteDisturbed,
        };
        self.expect_or(outcome.is_ok(), excuse, problem, || {
            format!("a write to `{ns}` at {node} gets {outcome:?}")
        });
        self.count_if(excuse == Some(Excuse::Throttling), Effect::Throttling);
        let Ok(rejected) = *outcome else { return self.count_if(true, Effect::FailedWrite) };

        let horizon = self.tenant(ns).horizon_max;
        let is_old = |key: Key| key.1 <= horizon || all.iter().any(|one| one.may_be_too_old(key, now));
        let old = rows.iter().filter(|(key, _)| is_old(*key)).count();
        let limit = self.series_limit(ns, all.iter().filter_map(|one| one.series_max).min());
        let message = || format!("a write to `{ns}` with {old} old samples has {rejected:?}");
        let others = rejected.all - rejected.by_series_limit;
        self.expect_or(others == 0, Excuse::Age.when(others <= old), Problem::ValidSampleRejected, message);
        self.expect_or(rejected.by_series_limit == 0, limit, Problem::ValidSampleRejected, message);
        self.count_if(rejected.all > 0, Effect::Rejection);
        self.count_if(rejected.all < rows.len(), Effect::Write);
        if let Some((((sent, oldest), _), ((_, newest), _))) = rows.first().zip(rows.last())
            && let Some((replica, series)) = sent.replica.zip(settings.route(*sent))
        {
            self.follow_backlog(ns, replica, (series, *oldest), *newest, *began);
        }

        let is_calm = self.is_calm_for(PAIR_RECOVERY);
        for &((sent, time), ref values) in rows {
            let route = settings.route(sent);
            self.count_if(route.map(|series| series.id) != Some(sent.id), Effect::Relabeling);
            let Some(series) = route.filter(|_| all.iter().all(|one| one.route(sent) == route)) else {
                continue;
            };
            let is_of_pair = series.replica != sent.replica;
            // The answer to a standby cannot tell which of its samples will be rejected.
            let excuse = Excuse::Age
                .when(is_old((sent, time)) && (others > 0 || is_of_pair))
                .or(limit.filter(|_| rejected.by_series_limit > 0 || is_of_pair))
                .or(Excuse::StandbyInMemory.when(is_of_pair && !is_calm));
            if !self.is_binding(excuse) {
                continue;
            }
            let (since, problem) = match (is_of_pair, sent.metric) {
                (true, "up") if now - time < 2 * SCRAPE => (now + FAILOVER, Problem::PairLeavesGap),
                (true, _) => (now + 3 * FAILOVER, Problem::PairDropsBacklog),
                (false, _) => (now, Problem::SampleMissed),
            };
            let key = (series, time);
            let is_repeated = self.model(ns).promise(key).is_some();
            self.count_if(is_repeated, Effect::RepeatedWrite);
            self.count_if(is_of_pair, Effect::PairWrite);
            self.count_if(now - time > HOUR, Effect::LateWrite);
            let promise = Promise { value: *values.start(), since, forms: settings.forms(key, now), problem };
            self.model(ns).acknowledge(key, promise, *began);
        }
    }

    /// Returns the excuse of a write that has failed under one of `settings`.
    fn write_excuse(
        &mut self,
        request: &Request,
        settings: &[Settings],
        failure: &Failure,
    ) -> Option<Excuse> {
        let now = self.now();
        // The age of any sample counts, whether or not a rollup covers its series.
        let is_old = |(series, time): Key| {
            settings.iter().any(|one| one.may_be_too_old((Series { metric: INPUT, ..series }, time), now))
        };
        let has_old_samples = request.rows.iter().any(|(key, _)| is_old(*key));

        let tenant = self.tenant(&request.ns);
        let may_exceed_rate =
            |one: &Settings| one.rate_max.is_some_and(|rate| tenant.samples_sent > rate * BURST_S);
        let own = match failure {
            Failure::Throttled => Excuse::Throttling.when(settings.iter().any(may_exceed_rate)),
            Failure::Overtaken => Excuse::Deletion
                .when(tenant.deleted_at >= request.began - SECOND)
                .or(Excuse::UnconfirmedClock.when(has_old_samples && !request.is_clock_confirmed)),
            _ => None,
        };

        let series_max = settings.iter().filter_map(|one| one.series_max).min();
        let is_split = self.series_limit(&request.ns, series_max).is_some()
            && !self.world.had_all_copies(request.node, self.scheduled_ms(request.began));
        let needs_leader = match failure {
            Failure::Overtaken => Excuse::StaleSettings.when(!request.is_namespace_known),
            Failure::Unknown(why) => Excuse::Election.when(why.contains("cannot elect a replica")),
            _ => None,
        };
        let had_leader = self.world.had_leader(request.node, self.scheduled_ms(request.began));
        own.or(needs_leader.filter(|_| !had_leader))
            .or(self.unavailability(request.node, request.began, failure))
            .or(Excuse::SplitAdmission.when(is_split))
    }

    pub fn write(
        &mut self,
        ns: &str,
        series: u8,
        replica: Option<char>,
        times: &[i64],
        value: u32,
        import: bool,
    ) {
        let row = |id: u8, time: i64| {
            let value = value + u32::from(id) + (time / MINUTE).rem_euclid(11) as u32;
            ((Series { metric: "m", id, replica }, time), value..=value)
        };
        let known: BTreeSet<u8> = self.model(ns).samples.keys().map(|(series, _)| series.id).collect();
        let request = self.begin_write(
            ns,
            self.node,
            (0..series).flat_map(|id| times.iter().map(move |time| row(id, *time))).collect(),
        );
        let outcome = self
            .call(self.node, request.send(if import { Origin::Import } else { Origin::Client }))
            .map(rejected);
        self.end_write(&request, &outcome);
        self.count_if(import && outcome.is_ok(), Effect::Import);
        // A standby's series are not stored.
        if let ([settings], Ok(rejected), None) = (&request.settings[..], outcome, replica)
            && let Some(max) = settings.series_max
        {
            let routed = request.rows.iter().filter_map(|((series, _), _)| settings.route(*series));
            let new = routed.map(|series| series.id).collect::<BTreeSet<_>>().difference(&known).count();
            if new > self.series_admitted(max) {
                let is_late = times.iter().all(|time| *time < request.began - 5 * MINUTE);
                let problem = if is_late {
                    Problem::SeriesLimitIgnoresLateSamples
                } else {
                    Problem::SeriesLimitIgnored
                };
                self.expect(rejected.all > 0, problem, || {
                    format!("{new} new series pass the limit of {max}")
                });
            }
        }
    }

    /// Returns the greatest number of series that a limit of `max` can admit. Each needs a majority of its copies, and a
    /// node that holds only some shards has a margin.
    fn series_admitted(&self, max: usize) -> usize {
        let nodes = self.view.nodes.len();
        let copies = usize::from(self.view.replication_factor).min(nodes);
        let margin = if copies < nodes || self.is_moving() { 2 * max.isqrt() + 2 } else { 0 };
        nodes * (max + margin) / (copies / 2 + 1)
    }

    /// Sends the deltas 1, 2, 3 and so on, and checks the increase of their series.
    pub fn send_deltas(&mut self, ns: &str, id: u8, count: u32, every: i64, repeat: u32, reverse: bool) {
        let series = Series { metric: "d_total", id, replica: None };
        let now = self.now();
        let earlier = self.model(ns).samples.range((series, i64::MIN)..=(series, i64::MAX));
        let last = earlier.clone().next_back().map(|((_, time), _)| *time);
        let base = earlier
            .filter(|(_, one)| !matches!(one.fate, Fate::Gone(_)))
            .map(|(_, one)| *one.values.end())
            .max();
        let points = (1..=count).map(|delta| (now - every * i64::from(count - delta), delta));
        let mut points: Vec<_> = points.filter(|(time, _)| Some(*time) > last).collect();
        let Some(&(first_time, first)) = points.first() else { return };
        let sum: u32 = points.iter().map(|(_, delta)| delta).sum();
        let totals = points.iter().map(|(time, delta)| ((series, *time), *delta..=base.unwrap_or(0) + sum));
        let request = self.begin_write(ns, self.node, totals.collect());
        self.tenant(ns).samples_sent += points.len().pow(2) * repeat as usize;
        if reverse {
            points.reverse();
        }
        let mut is_complete = repeat > 0;
        for (node, (time, delta)) in points.repeat(repeat as usize).into_iter().enumerate() {
            let attribute = json!({"key": "id", "value": {"stringValue": id.to_string()}});
            let point = json!({"attributes": [attribute], "startTimeUnixNano": format!("{}000000", time - every), "timeUnixNano": format!("{time}000000"), "asDouble": delta});
            let metric = json!({"name": "d", "sum": {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]}});
            let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}).to_string();
            let name = ns.to_owned();
            self.node = node % self.cluster.nodes;
            let stored = self.insist(async move |server, _| server.write_deltas(&name, &body).await);
            is_complete &= stored.is_ok_and(|stored| stored.problems.is_empty());
        }
        if !is_complete {
            return self.note_running(&request);
        }
        self.end_write(&request, &Ok(Rejected::default()));
        self.pass(1);
        let Ok((found, read)) = self.scan(ns, self.node) else { return };
        if request.rows.iter().all(|(key, _)| self.model(ns).owed(*key, read).is_some()) {
            let totals = |from| {
                found
                    .range((series, from)..=(series, now))
                    .map(|(_, total)| *total as u32)
                    .collect::<Vec<_>>()
            };
            let increases = move |reader: &database::Reader| {
                let increase = |from: i64| {
                    let text = format!("scalar(increase(d_total{{id='{id}'}}[{}ms]))", now - from);
                    let engine =
                        query::Engine::new(query::Options { start_timestamps: true, ..Default::default() });
                    match reader
                        .custom(|_, source, params| {
                            engine.instant(source, &text, model::Timestamp(now), params)
                        })?
                        .value
                    {
                        query::Value::Scalar(_, value) => Ok::<_, Error>(value.round() as u32),
                        _ => unreachable!("BUG: {text} returns no scalar"),
                    }
                };
                Ok([increase(first_time - 1)?, increase(first_time - HOUR)?])
            };
            let Ok([later, all]) = self.ask(ns, self.node, increases) else { return };
            let message = || {
                format!(
                    "the deltas {points:?} increase by {later} and {all}, with the totals {:?}",
                    totals(i64::MIN)
                )
            };
            let problem =
                if every > HOUR { Problem::DeltaRestartsAfterPause } else { Problem::WrongDeltaTotal };
            self.expect(later == sum - first, problem, message);
            self.expect(last.is_some() || all == sum, Problem::DeltaOmitsFirstPoint, message);
            self.count_if(true, Effect::Deltas);
        }
    }

    pub(super) fn sender(&mut self, ns: &str, replica: Option<char>) -> Option<&mut Sender> {
        self.senders
            .iter_mut()
            .find(|sender| sender.ns == ns && sender.replica == replica && sender.pods.is_none())
    }

    pub fn toggle_sender(&mut self, ns: String, replica: Option<char>) {
        match self.sender(&ns, replica) {
            Some(sender) => sender.is_scraping ^= true,
            None => self.senders.push(Sender::new(ns.clone(), replica, None)),
        }
        self.note_silent_pair(&ns);
    }

    /// Removes all senders, which must be idle.
    pub fn remove_senders(&mut self) {
        for sender in std::mem::take(&mut self.senders) {
            self.note_silent_pair(&sender.ns);
        }
    }

    /// Postpones the promises of the last scrapes if no replica scrapes. A failover needs a standby that is 10 s ahead.
    fn note_silent_pair(&mut self, ns: &str) {
        if self.senders.iter().any(|sender| sender.replica.is_some() && sender.writes_to(ns)) {
            return;
        }

        let now = self.now();
        let recent = now + FAILOVER - 3 * SCRAPE..=now + FAILOVER;
        self.model(ns).revise(|_, promise| {
            if promise.problem == Problem::PairLeavesGap && recent.contains(&promise.since) {
                promise.since = now + HOLD;
            }
            true
        });
    }

    pub fn start_pods(&mut self, ns: String, pods: Pods) {
        self.senders.push(Sender::new(ns, None, Some(pods)));
    }

    pub fn stall(&mut self, ns: &str, replica: Option<char>, ms: i64) {
        let until = self.now() + ms;
        self.sender(ns, replica).into_iter().for_each(|sender| sender.paused_until = until);
    }

    pub fn run_senders(&mut self) {
        let mut senders = std::mem::take(&mut self.senders);
        senders.iter_mut().for_each(|sender| self.run_sender(sender));
        self.senders = senders;
    }

    fn run_sender(&mut self, sender: &mut Sender) {
        let now = self.now();
        let offset = if sender.replica == Some('y') { 2 * SECOND } else { 0 };
        let scrape = match sender.pods {
            Some(Pods { every, delay, .. }) => (now - delay) / every * every,
            None => now - (now - offset) % SCRAPE,
        };
        // A deletion is over too soon to meet a scrape by chance, so the senders repeat their last one meanwhile.
        let repeats =
            sender.queue.is_empty() && matches!(self.step, Some(Step::Delete { .. } | Step::Drop { .. }));
        if sender.is_scraping && (std::mem::replace(&mut sender.scraped_at, scrape) < scrape || repeats) {
            sender.queue.push(scrape);
        }
        if let Some((request, answer)) = &mut sender.in_flight {
            let outcome = match answer.try_recv() {
                Ok(stored) => stored.map(rejected).map_err(Failure::from),
                Err(TryRecvError::Empty) => return self.note_running(request),
                Err(TryRecvError::Closed) => Err(Failure::Unknown("no answer".to_owned())),
            };
            self.end_write(request, &outcome);
            match outcome {
                Err(failure) if failure.is_temporary() => {
                    sender.paused_until = sender.paused_until.max(now + SECOND)
                }
                _ => sender
                    .queue
                    .retain(|time| *time > request.began - sender.pods.map_or(0, |pods| pods.delay)),
            }
            sender.in_flight = None;
        } else if !sender.queue.is_empty() && now >= sender.paused_until {
            // The clock of the second replica is a scrape behind, right, or a scrape ahead.
            let skew = offset.signum() * (self.world.env.swarm.seed as i64 % 3 - 1) * SCRAPE;
            let samples = |time: &i64| {
                sender.pods.map_or([0, 1].map(|id| (id, time + skew)), |pods| pods.samples(*time))
            };
            let row = |(id, time)| ((Series { metric: "up", id, replica: sender.replica }, time), 1..=1);
            let mut rows = Vec::from_iter(sender.queue.iter().flat_map(samples).map(row));
            rows.sort_by_key(|(key, _)| *key);
            sender.attempts += 1;
            let request = self.begin_write(&sender.ns, sender.attempts % self.cluster.nodes, rows);
            let answer = self.world.request(request.node, request.send(Origin::Client));
            sender.in_flight = Some((request, answer));
        }
    }
}
