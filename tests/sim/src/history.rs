//! A downsampled namespace, and a client that changes its history one step at a time while faults occur.
//!
//! Each step is repeated until it succeeds, so the client knows exactly which samples and summaries a read must return.
//! The client only shortens the retention. The nodes decide when the horizon moves, with the code of the product.

use crate::REPAIR_MS;
use crate::checks::{Check, unequal};
use crate::clients::{Answer, ClientRequest, PATIENCE_MS};
use crate::machine::EPOCH_MS;
use crate::node::{Host, ReadExecutor};
use crate::random::{Random, mix};
use crate::swarm::How;
use crate::world::World;
use anyhow::{Context, ensure};
use cluster_core::details::{DOWNSAMPLE, DetailsPatch};
use cluster_core::expiry::Pacer;
use cluster_core::quorum::Consistency;
use cluster_core::state::{Command, DETAILS};
use cluster_core::view::{Namespace, View};
use cluster_node::performer::Performer;
use cluster_node::{Node, ReadOptions};
use model::downsample::{DAY_MS, Downsampling, Resolution, Summary, Tier};
use model::namespace;
use model::{
    Batch, BatchSeries, Clock, Deletion, Labels, Matcher, Replica, Samples, Selection, SeriesSet, TimeRange,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const NAMESPACE: &str = "history";
const SERIES: u8 = 6;
/// The samples lie in `DAYS` days after `START_MS`.
const START_MS: i64 = (EPOCH_MS / DAY_MS - 12) * DAY_MS;
const DAYS: i64 = 4;
const END_MS: i64 = START_MS + DAYS * DAY_MS;
/// The distance between the possible timestamps, and their number at the start of each day.
const SLOT_MS: i64 = 600_000;
const SLOTS: u64 = 24;
const RESOLUTIONS_MS: [i64; 2] = [1_800_000, 7_200_000];
const GRACE_MS: u64 = 2_000;
/// Interval between a node's attempts to advance the round and to move the horizon.
const POLL_MS: u64 = 250;
/// Time after which the client sets the retention again once the faults have ended. An earlier request may have arrived
/// late, or a wrong clock may have spoiled the round.
const REPEAT_MS: u64 = 30_000;

/// Values by series and timestamp.
type Rows = BTreeMap<(u8, i64), u32>;

#[derive(Clone, Debug)]
pub enum Step {
    Configure,
    Write(Rows),
    Delete {
        id: u64,
        series: u8,
        range: TimeRange,
    },
    /// Sets a retention that expires the days up to this time.
    Expire(i64),
    /// Compares the samples after the horizon, and all summaries, with these rows.
    Read(Arc<Rows>),
}

fn resolutions() -> [Resolution; 2] {
    RESOLUTIONS_MS.map(|ms| Resolution::from_ms(ms).expect("BUG: not a resolution"))
}

/// Returns an engine's settings under a view.
pub fn downsampling(view: Option<&Arc<View>>) -> BTreeMap<String, Downsampling> {
    let tiers = resolutions().map(|resolution| Tier { resolution, retention_ms: i64::MAX }).to_vec();
    [(
        NAMESPACE.to_owned(),
        Downsampling { tiers, horizon: view.map_or(i64::MIN, |view| horizon(view)), dedup_ms: None },
    )]
    .into()
}

/// Returns whether a node puts off summarizing. Followers do during a grace period, so that the leader must wait for them.
pub fn lags(view: &View) -> bool {
    let round = view.details.round.as_ref().filter(|_| view.leader.is_some_and(|leader| leader != view.me));
    round.is_some_and(|round| round.changed.iter().chain(&round.skipped).any(|name| name == NAMESPACE))
}

fn horizon(view: &View) -> i64 {
    view.details.of(NAMESPACE).current_horizon().unwrap_or(i64::MIN)
}

fn agreed_horizon(world: &World) -> i64 {
    world.env.newest.as_ref().map_or(i64::MIN, |(_, view)| horizon(view))
}

/// Runs the rounds and moves the horizon while the node leads, as `database::lifecycle` does.
pub async fn move_horizons(host: Host, node: Arc<Node>, clock: Clock) {
    let mut pacer = Pacer::default();
    loop {
        host.wake_at(host.now_ms() + POLL_MS).await;
        let view = node.view();
        let leads = view.leader == Some(view.me) && view.details.held_from().is_some();
        let (round, now_ms) = (view.details.round.as_ref(), clock.cut_off(Some(0)).filter(|_| leads));
        if let Some(step) = pacer.next(round, now_ms, clock.running_ms(), GRACE_MS) {
            // A real grace period outlasts a wrong clock, but this one is shorter than a fault.
            if !step.ends || !host.with(|_, out| out.clock.is_far_off()).await {
                let _ = node.propose(Command::AdvanceExpiry { step }).await;
            }
        }
        let Some(round) = round.filter(|_| leads) else { continue };
        let due = |name: &str, retention_ms| round.horizon_due(name, retention_ms);
        let moves = node.move_horizons(&view, due, |days| is_summarized(&host, &node, days)).await;
        if let Some(moved) = moves.unwrap_or_default().pop().filter(|moved| moved.is_done) {
            // As a purge does, remove the samples at once.
            let Deletion { selectors, range, .. } =
                Deletion::expiry_of_samples(vec![vec![namespace::matcher(NAMESPACE)]], moved.to + 1);
            let _ = node.delete(None, selectors, range).await;
        }
    }
}

async fn is_summarized(host: &Host, node: &Node, days: TimeRange) -> anyhow::Result<bool> {
    node.catch_up().await?;
    let settings = host.with(|process, _| process.replica().map(|engine| engine.downsampling_hash())).await;
    Ok(node
        .is_summarized_on(ReadExecutor::new(host), days, settings.context("the engine is not open")?)
        .await)
}

fn labels(series: u8) -> Labels {
    let labels = Labels::from_pairs([("__name__", &*format!("h{series}"))]).expect("BUG: invalid labels");
    Labels::from_canonical(&[&namespace::prefix(NAMESPACE), labels.as_bytes()].concat())
}

/// The client's knowledge.
pub struct History {
    rng: Random,
    /// The step that has not succeeded yet.
    pending: Option<Step>,
    /// The end of the last day that the client has expired, and the time when it first asked for that.
    expired: (i64, u64),
    /// All rows that were written and not deleted, including those behind the horizon.
    rows: Rows,
    /// The rows of failed attempts. These may still arrive, so a deletion could not remove them for certain.
    in_flight: BTreeSet<(u8, i64)>,
}

impl History {
    pub fn new(seed: u64) -> History {
        let (rng, pending) = (Random::new(mix(seed ^ mix(43))), Some(Step::Configure));
        History { rng, pending, expired: (START_MS, 0), rows: Rows::new(), in_flight: BTreeSet::new() }
    }

    /// Takes random steps until `end_ms`. The horizon stays before the last day.
    pub fn change(&mut self, world: &mut World, end_ms: u64) {
        while world.env.violation.is_none() && world.env.schedule.now_ms() < end_ms {
            let step = self.pending.take().unwrap_or_else(|| self.draw(world));
            self.attempt(world, step);
        }
    }

    /// Checks that a recovered cluster replaces all samples with the right summaries.
    pub fn finish(mut self, world: &mut World) {
        // A member that never returns cannot confirm that it supports downsampling.
        let is_abandoned = world.env.swarm.departures.iter().any(|departure| departure.how == How::Abandoned);
        if is_abandoned && matches!(self.pending, Some(Step::Configure)) {
            return;
        }
        let end_ms = world.env.schedule.now_ms() + REPAIR_MS;
        let time = END_MS - DAY_MS + SLOT_MS * (SLOTS as i64 + 1);
        let mut late = Some(Step::Write((0..SERIES).map(|series| ((series, time), 1)).collect()));
        while agreed_horizon(world) < END_MS && world.env.violation.is_none() {
            let now_ms = world.env.schedule.now_ms();
            if now_ms > end_ms {
                let what =
                    format!("all faults have ended, but the horizon stays; pending: {:?}", self.pending);
                return world.env.violated(Check::Liveness, what);
            }
            self.pending = self.pending.take().or_else(|| late.take());
            if self.pending.is_none() && self.expired.0 < END_MS {
                self.expired = (END_MS, now_ms);
            }
            let step = self.pending.take().unwrap_or(Step::Expire(END_MS));
            self.attempt(world, step);
            if self.pending.is_none() && self.expired.0 == END_MS {
                world.run_until_it(now_ms + REPEAT_MS, |world| agreed_horizon(world) >= END_MS);
            }
        }
        // A majority must have the summaries at once, before repair can spread those of a single copy.
        world.audit(world.serving().map(|machine| (machine, ClientRequest::History(self.read()))).collect());
        world.run_until_it(world.env.schedule.now_ms() + REPAIR_MS, |world| unequal(world).is_none());
        let reads = world.serving().map(|machine| (machine, ClientRequest::History(self.read()))).collect();
        if let Some(why) = unequal(world).or_else(|| world.demand(reads).err()) {
            world
                .env
                .violated(Check::Convergence, format!("after summaries have replaced the samples, {why}"));
        }
    }

    fn read(&self) -> Step {
        Step::Read(Arc::new(self.rows.clone()))
    }

    fn draw(&mut self, world: &World) -> Step {
        let History { rng, expired, rows, in_flight, .. } = self;
        let (first, last) = (expired.0, END_MS - DAY_MS);
        let time = |rng: &mut Random, day: i64| day + SLOT_MS * (1 + rng.below(SLOTS) as i64);
        let day = |rng: &mut Random, first: i64| {
            first + DAY_MS * rng.below(((END_MS - first) / DAY_MS) as u64) as i64
        };
        match rng.below(100) {
            0..25 => {
                let (day, mut new) = (day(rng, first), Rows::new());
                for _ in 0..rng.between(1, 30) {
                    let at = (rng.below(SERIES.into()) as u8, time(rng, day));
                    // A copy that is cut off while the horizon passes may keep the summary of an overwritten value.
                    if day == last || !rows.contains_key(&at) {
                        new.insert(at, rng.below(1_000) as u32);
                    }
                }
                return Step::Write(new);
            }
            25..32 => {
                let (series, day) = (rng.below(SERIES.into()) as u8, day(rng, START_MS));
                let min = time(rng, day);
                let range = TimeRange::new(min, min + SLOT_MS * rng.below(8) as i64);
                let range = if min <= first { resolutions()[1].align(range) } else { range };
                if in_flight.range((series, range.min.0)..=(series, range.max.0)).next().is_none() {
                    return Step::Delete { id: rng.number(), series, range };
                }
            }
            32..40 if first < last && agreed_horizon(world) >= first => {
                *expired = (first + DAY_MS, world.env.schedule.now_ms());
                return Step::Expire(expired.0);
            }
            _ => {}
        }
        self.read()
    }

    fn attempt(&mut self, world: &mut World, step: Step) {
        let machine = *self.rng.pick(&world.open_to_clients());
        let answers = world.audit(vec![(machine, ClientRequest::History(step.clone()))]);
        let (horizon, (end, since_ms)) = (agreed_horizon(world), self.expired);
        if horizon > end
            || horizon == end && end > START_MS && world.env.schedule.now_ms() < since_ms + GRACE_MS
        {
            let what = format!(
                "the horizon is {horizon}, and the days up to {end} have been expired since {since_ms} ms"
            );
            world.env.violated(Check::Horizon, what);
        }
        match (step, matches!(answers[0], Answer::Administered)) {
            (Step::Write(new), true) => {
                for (at, value) in new {
                    self.rows.insert(at, value.max(self.rows.get(&at).copied().unwrap_or(0)));
                }
            }
            (Step::Delete { series, range, .. }, true) => {
                self.rows.retain(|(other, t), _| *other != series || !range.contains(*t));
            }
            (Step::Configure | Step::Expire(_), true) | (Step::Read(_), _) => {}
            (step, false) => {
                if let Step::Write(new) = &step {
                    self.in_flight.extend(new.keys());
                }
                self.pending = Some(step);
            }
        }
    }
}

/// Performs a step that the client sent at `since_ms`.
pub async fn serve(
    host: &Host,
    node: &Node,
    replica: &dyn Replica,
    step: Step,
    since_ms: u64,
) -> anyhow::Result<()> {
    node.catch_up().await?;
    let whole = vec![namespace::matcher(NAMESPACE)];
    match step {
        Step::Configure => {
            node.require_feature(DETAILS, "downsampling").await?;
            node.propose(expire(START_MS, since_ms)).await?;
            let set = [(DOWNSAMPLE.to_owned(), "30m:forever,2h:forever".to_owned())].into();
            let patch = DetailsPatch { namespace: NAMESPACE.to_owned(), set, ..DetailsPatch::default() };
            node.propose(Command::PatchDetails { patch }).await?;
        }
        Step::Write(rows) => {
            let write = node.begin_write(Some(Consistency::Majority), &Arc::new(batch(replica, &rows)), None);
            let appended = write.append(None)?;
            appended.durable.await?;
            ensure!(appended.rejected.is_empty() && appended.unknown.is_empty(), "rows are rejected");
        }
        Step::Delete { id, series, range } => {
            let selector = namespace::confine(NAMESPACE, &[Matcher::equal("__name__", format!("h{series}"))]);
            node.delete(Some(&id.to_le_bytes()), vec![selector], range).await?;
        }
        Step::Expire(end) => drop(node.propose(expire(end, since_ms)).await?),
        Step::Read(rows) => {
            let before = horizon(&node.view());
            let sampled = TimeRange::new(START_MS.max(before) + 1, END_MS + DAY_MS);
            let [fine, coarse] =
                resolutions().map(|resolution| resolution.rows(TimeRange::new(START_MS, END_MS)));
            let selections = [sampled, fine, coarse].map(|range| Selection {
                matchers: whole.clone(),
                range,
                series_max: SERIES.into(),
                shards: None,
                account: Default::default(),
            });
            let options = ReadOptions { consistency: Some(Consistency::Majority), ..ReadOptions::default() };
            let mut sets: Vec<Box<dyn SeriesSet>> = Vec::new();
            match node.cluster_source(options) {
                Some(source) => {
                    let selected = source.select_on(ReadExecutor::new(host), &selections).await?;
                    sets.extend(selected.into_iter().map(|set| Box::new(set) as Box<dyn SeriesSet>));
                }
                None => sets = replica.select_all(&selections)?,
            }
            if let Some(wrong) = compare(&sets, sampled, &rows)? {
                node.catch_up().await?;
                ensure!(horizon(&node.view()) == before, "the samples were removed during the read");
                host.later(move |_, out| {
                    // The client may have given up on this read, and taken further steps.
                    if out.now_ms() < since_ms + PATIENCE_MS {
                        out.violated(Check::Summaries, format_args!("{wrong}"));
                    }
                });
            }
        }
    }
    Ok(())
}

/// Returns the command that expires the days up to `end`. The cut-off is at noon, beyond the reach of small clock errors.
fn expire(end: i64, now_ms: u64) -> Command {
    let retention_ms = (EPOCH_MS - end - DAY_MS / 2) as u64 + now_ms;
    Command::ApplyNamespace {
        name: NAMESPACE.into(),
        namespace: Namespace { retention_ms, ..Namespace::default() },
    }
}

fn batch(replica: &dyn Replica, rows: &Rows) -> Batch {
    let mut batch = Batch::default();
    for series in (0..SERIES).filter(|series| rows.keys().any(|(other, _)| other == series)) {
        let (labels, floats_at) = (labels(series), batch.timestamps.len() as u32);
        for ((_, t), value) in rows.range((series, i64::MIN)..=(series, i64::MAX)) {
            batch.timestamps.push(*t);
            batch.values.push(f64::from(*value).to_bits());
        }
        batch.series.push(BatchSeries {
            id: replica.key().id(labels.as_bytes()),
            checked: true,
            labels_at: batch.bytes.len() as u32,
            labels_len: labels.as_bytes().len() as u32,
            floats_at,
            floats_len: batch.timestamps.len() as u32 - floats_at,
            histograms_at: 0,
            histograms_len: 0,
        });
        batch.bytes.extend_from_slice(labels.as_bytes());
    }
    batch
}

/// The count, first value, last value, minimum, maximum and sum of an interval, by its end.
type Figures = BTreeMap<i64, [f64; 6]>;

fn figures(summaries: &[Summary]) -> Figures {
    let of = |s: &Summary| [s.count.into(), s.floats.first, s.floats.last, s.min, s.max, s.floats.sum];
    summaries.iter().map(|summary| (summary.end, of(summary))).collect()
}

/// Describes a difference between `rows` and the sets of the samples in `sampled` and of each resolution.
fn compare(
    sets: &[Box<dyn SeriesSet>],
    sampled: TimeRange,
    rows: &Rows,
) -> Result<Option<String>, model::Error> {
    for series in 0..SERIES {
        let index = |set: &dyn SeriesSet| (0..set.len()).find(|index| set.labels(*index) == labels(series));
        let read = |set: &dyn SeriesSet, range| {
            let mut samples = Samples::default();
            index(set).map_or(Ok(()), |index| set.read(index, range, &mut samples)).map(|()| samples)
        };
        let all = rows
            .range((series, i64::MIN)..=(series, i64::MAX))
            .map(|((_, t), value)| (*t, f64::from(*value)));
        let Samples { timestamps, values, .. } = read(&*sets[0], sampled)?;
        let found: Vec<(i64, f64)> = timestamps.into_iter().zip(values).collect();
        let expected: Vec<(i64, f64)> = all.clone().filter(|(t, _)| sampled.contains(*t)).collect();
        if found != expected {
            return Ok(Some(format!("reads {found:?} of h{series} instead of {expected:?}")));
        }
        for (resolution, set) in resolutions().into_iter().zip(&sets[1..]) {
            let mut expected = Figures::new();
            for (t, v) in all.clone() {
                let end = resolution.align(TimeRange::new(t, t)).max.0;
                let [count, first, _, min, max, sum] =
                    expected.get(&end).copied().unwrap_or([0.0, v, v, v, v, 0.0]);
                expected.insert(end, [count + 1.0, first, v, min.min(v), max.max(v), sum + v]);
            }
            let (behind, mut summaries) = (TimeRange::new(START_MS, sampled.min.0 - 1), Vec::new());
            resolution.decode(&read(&**set, resolution.rows(behind))?, behind, &mut summaries);
            if let Some(index) = index(&*sets[0]) {
                sets[0].read_summaries(index, resolution, sampled, &mut summaries)?;
            }
            // After the horizon, a query reads the samples of an interval without a summary.
            let found = figures(&summaries);
            expected.retain(|end, _| behind.contains(*end) || found.contains_key(end));
            if found != expected {
                return Ok(Some(format!(
                    "reads the summaries {found:?} of h{series} instead of {expected:?}"
                )));
            }
        }
    }
    Ok(None)
}
