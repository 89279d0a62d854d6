//! The series limit: decides which series become active.
//!
//! A series is *active* from its first current sample until a stale marker, its deletion, the cut-over of its shard
//! to another node, or an eighth of a block window of running time without samples. Only active series take a place under
//! the limit, and their rows are never refused.
//!
//! There are two limits, a number of series and their memory. The last tenth of each is a reserve: there, a metric is
//! refused once its recent growth is as large as the room that is left. The fastest growing metrics are therefore
//! refused first, and small ones get in until the end. Growth is halved whenever a fifth of the limit has been
//! admitted, and after every block window.
//!
//! Namespaces have limits of their own ([`super::namespaces`]).
//!
//! Lock order: shard ▸ growth.

use super::budget::{Budget, Counted, Level};
use super::namespaces::{NamespaceRefusal, Namespaces, is_helper};
use crate::engine::{Engine, Options};
use crate::head::{self, Rebuild, Tick};
use crate::shard::{SLOTS_PER_LOCK, ShardStore};
use foldhash::quality::FixedState;
use model::labels::{METRIC_NAME, Pairs};
use model::{Busy, Clock, Holding, Occupancy, SeriesLoad, Shard, Share, namespace};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

/// Number of ticks for which a series stays active. With 2-hour windows a tick is a minute.
const ACTIVE_TICKS: Tick = 15;
/// Number of ticks after a shard's copy ends within which its running series have all had a sample.
const ARRIVAL_TICKS: Tick = 5;
const TICKS_PER_WINDOW: Tick = 120;
/// Part of the series' memory from which unused series are worth a rebuild of their head.
pub(in crate::engine) const UNUSED_SHARE_MAX: f64 = 0.125;
/// Part of the limit that is kept for metrics that grow slowly.
const RESERVE: f64 = 0.1;
/// Part of the limit after whose admission all growth is halved.
const HALF_LIFE: f64 = 0.2;
/// Minimum number of series of an explosion.
pub(in crate::engine) const EXPLOSION_SERIES_MIN: u32 = 100;
/// Number of refusals of other metrics after which the most refused metric is replaced at the latest.
const VOTES_MAX: u32 = 10_000;

/// The answer to rows of a series that is not active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Verdict {
    Admit,
    /// The sender must retry later.
    Wait(Busy),
    Refuse,
}

/// The state of a node that refuses new series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesLimit {
    /// Number of active series.
    pub active: u64,
    /// The configuration key of the limit that was reached.
    pub key: &'static str,
    /// Whether all new series are refused, and not only those of fast growing metrics.
    pub is_full: bool,
}

/// The node's part in a shard.
#[derive(Default)]
pub(crate) struct Tenure {
    holding: Holding,
    /// The tick before which a held shard still counts as arriving. A copy can end before the next scrape.
    arriving_until: Tick,
}

pub(in crate::engine) struct Admission {
    series_max: u64,
    clock: Clock,
    opened_ms: u64,
    tick_ms: u64,
    /// The tick at which idle series were last released.
    released: AtomicU32,
    /// Whether series are being created too fast.
    is_paused: AtomicBool,
    growth: Mutex<Growth>,
    pub namespaces: Namespaces,
}

/// The recent admissions and refusals of each metric. Shares are fractions of the limit.
#[derive(Default)]
struct Growth {
    /// By the hash of the qualified metric name, the share and the number of the series.
    metrics: HashMap<u64, (f64, u32)>,
    /// The share admitted since the last halving.
    admitted: f64,
    /// The metric that wins a Boyer-Moore majority vote among the refused series.
    most_refused: Vec<u8>,
    votes: u32,
}

fn hash(metric: &[u8]) -> u64 {
    FixedState::default().hash_one(metric)
}

/// Returns the metric name in canonical label bytes.
pub(in crate::engine) fn metric_of(labels: &[u8]) -> &[u8] {
    Pairs::new(labels).find(|(name, _)| *name == METRIC_NAME.as_bytes()).map_or(&[], |(_, value)| value)
}

impl Growth {
    /// Returns whether new series of `metric` are refused while the share `free` is left.
    fn refuses(&self, metric: &[u8], free: f64) -> bool {
        let has_grown = |&(share, series): &(f64, u32)| share >= free && series >= EXPLOSION_SERIES_MIN;
        free <= 0.0 || (free <= RESERVE && self.metrics.get(&hash(metric)).is_some_and(has_grown))
    }

    /// Decides on a new series that needs `share` of the limit, and records the decision.
    fn admit(&mut self, metric: &[u8], share: f64, free: f64) -> bool {
        if self.refuses(metric, free) {
            if self.votes == 0 {
                metric.clone_into(&mut self.most_refused);
            }
            self.votes =
                if self.most_refused == metric { VOTES_MAX.min(self.votes + 1) } else { self.votes - 1 };
            return false;
        }
        let growth = self.metrics.entry(hash(metric)).or_default();
        *growth = (growth.0 + share, growth.1.saturating_add(1));
        self.admitted += share;
        if self.admitted >= HALF_LIFE {
            self.halve(None);
        }
        true
    }

    fn halve(&mut self, except: Option<u64>) {
        self.admitted = 0.0;
        self.metrics.retain(|metric, growth| {
            if Some(*metric) != except {
                *growth = (growth.0 / 2.0, growth.1 / 2);
            }
            growth.1 > 0
        });
    }
}

impl Admission {
    pub(in crate::engine) fn new(options: &Options, clock: &Clock) -> Admission {
        Admission {
            series_max: options.series_max,
            clock: clock.clone(),
            opened_ms: clock.running_ms(),
            tick_ms: (options.block_window_ms.unsigned_abs() / u64::from(TICKS_PER_WINDOW)).max(1),
            released: AtomicU32::new(0),
            is_paused: AtomicBool::new(false),
            growth: Mutex::default(),
            namespaces: Namespaces::default(),
        }
    }

    fn tick(&self) -> Tick {
        let ticks = self.clock.running_ms().saturating_sub(self.opened_ms) / self.tick_ms;
        Tick::try_from(ticks).unwrap_or(Tick::MAX)
    }

    /// Returns the tick at which a series that receives a sample now becomes idle.
    pub(in crate::engine) fn active_until(&self) -> Tick {
        self.tick().saturating_add(ACTIVE_TICKS + 1)
    }

    /// Returns the oldest timestamp that counts as current at the time `now`.
    pub(in crate::engine) fn current_since(&self, now: i64) -> i64 {
        now.saturating_sub_unsigned(self.tick_ms * u64::from(ACTIVE_TICKS))
    }

    pub(in crate::engine) fn set_holding(&self, shard: &ShardStore, holding: Holding) {
        let mut tenure = shard.tenure.lock();
        if tenure.holding == Holding::Arriving {
            tenure.arriving_until = self.tick().saturating_add(ARRIVAL_TICKS + 1);
        }
        tenure.holding = holding;
    }

    /// Returns the node's part in a shard, as it applies to a new series.
    pub(in crate::engine) fn holding(&self, shard: &ShardStore) -> Holding {
        let tenure = shard.tenure.lock();
        let is_new = tenure.holding == Holding::Held && self.tick() < tenure.arriving_until;
        if is_new { Holding::Arriving } else { tenure.holding }
    }

    /// Returns the shares of the number of series and of their memory that are left.
    fn free(&self, budget: &Budget) -> (f64, f64) {
        let free = |used: u64, max: u64| max.saturating_sub(used) as f64 / max.max(1) as f64;
        let series = free(budget.active_series.load(Relaxed), self.series_max);
        (series, free(budget.active_bytes(), budget.active_bytes_max()))
    }

    /// Decides on a new series that takes memory until the next flush, but no place.
    pub(in crate::engine) fn admit_backfill(&self, budget: &Budget) -> Verdict {
        self.reason_to_wait(budget, Level::NewBackfill, || false).map_or(Verdict::Admit, Verdict::Wait)
    }

    /// Decides whether a series becomes active. If so, its place is taken in `counted`, and the caller activates it.
    pub(in crate::engine) fn admit(
        &self,
        budget: &Budget,
        counted: &mut Counted,
        shard: Shard,
        holding: Holding,
        labels: &[u8],
    ) -> Verdict {
        let (namespace, name) = (namespace::of(labels), String::from_utf8_lossy(metric_of(labels)));
        let qualified = namespace::qualify(namespace, &name);
        let (metric, mut counts, mut growth) =
            (qualified.as_bytes(), self.namespaces.counts.lock(), self.growth.lock());
        let (series, bytes) = self.free(budget);
        let free = series.min(bytes);
        // The limit of `default` is also the template for new namespaces, and must not blind the monitoring.
        let is_own =
            || namespace == namespace::DEFAULT && Pairs::new(labels).any(|pair| pair == (b"job", b"sarsen"));
        if counts
            .refusal(namespace, is_helper(&name), free)
            .is_some_and(|why| why != NamespaceRefusal::Limit || !is_own())
            && !growth.refuses(metric, free)
        {
            return Verdict::Refuse;
        }
        // A refusal comes first, because a sender that waits also holds back its other series.
        if let Some(reason) = self.reason_to_wait(budget, Level::NewSeries, || counts.creates_few(namespace))
            && !growth.refuses(metric, free)
        {
            return Verdict::Wait(reason);
        }
        let of_memory = head::weight(labels.len()) as f64 / budget.active_bytes_max() as f64;
        let is_moved = holding == Holding::Arriving && free > 0.0;
        if !is_moved && !growth.admit(metric, of_memory.max(1.0 / self.series_max as f64), free) {
            return Verdict::Refuse;
        }
        budget.active_series.fetch_add(1, Relaxed);
        counted.active_series += 1;
        counts.admit(namespace, is_helper(&name), shard);
        Verdict::Admit
    }

    /// Returns the qualified name of the metric with the most refused series, if its new series are still refused.
    pub(in crate::engine) fn refused_metric(&self, budget: &Budget) -> Option<String> {
        let (growth, (series, bytes)) = (self.growth.lock(), self.free(budget));
        let is_refused = growth.votes > 0 && growth.refuses(&growth.most_refused, series.min(bytes));
        is_refused.then(|| String::from_utf8_lossy(&growth.most_refused).into_owned())
    }

    fn reason_to_wait(&self, budget: &Budget, level: Level, creates_few: impl Fn() -> bool) -> Option<Busy> {
        if budget.is_above(level) || budget.ledger.available(Share::Head) == 0 {
            return Some(Busy::HeadFull);
        }
        (self.is_paused.load(Relaxed) && !creates_few()).then_some(Busy::SeriesRate)
    }
}

impl Engine {
    /// Sets whether new series fail with [`Busy::SeriesRate`]. Active series are unaffected, and so are namespaces that
    /// create few. Call it every few seconds.
    pub fn pause_new_series(&self, is_paused: bool) {
        self.admission.is_paused.store(is_paused, Relaxed);
        if !is_paused {
            self.admission.namespaces.counts.lock().halve_created();
        }
    }

    /// Returns the reason if new series of `namespace` are currently refused, while those of others are not.
    pub fn namespace_refusal(&self, namespace: &str) -> Option<NamespaceRefusal> {
        let (series, bytes) = self.admission.free(&self.budget);
        self.admission.namespaces.counts.lock().refusal(namespace, false, series.min(bytes))
    }

    /// Returns the oldest timestamp that makes a series active now.
    pub fn active_since(&self) -> i64 {
        self.admission.current_since(self.clock.now().0)
    }

    /// Returns the number of active series, with one atomic load.
    pub fn active_series(&self) -> u64 {
        self.budget.active_series.load(Relaxed)
    }

    /// Returns the limit if new series are currently refused.
    pub fn series_limit(&self) -> Option<SeriesLimit> {
        let (series, bytes) = self.admission.free(&self.budget);
        let key = if series <= bytes { "limits.series_max" } else { resources::memory::KEY };
        let is_full = series.min(bytes) <= 0.0;
        let is_refusing = is_full || self.admission.refused_metric(&self.budget).is_some();
        is_refusing.then(|| SeriesLimit { active: self.active_series(), key, is_full })
    }

    /// See [`model::Replica::occupancy`].
    pub(in crate::engine) fn measure_occupancy(&self) -> Occupancy {
        let limit = SeriesLoad { count: self.admission.series_max, bytes: self.budget.active_bytes_max() };
        let shards = self.shards.iter().map(|shard| (shard.number, shard.state.lock().counted.active()));
        let shards = shards.filter(|(_, load)| load.count > 0).collect();
        Occupancy { limit, shards, snapshots: self.snapshot_totals(), disk_free: None }
    }

    /// Releases the places of the series whose shard has left, and once per tick of those that have become idle.
    pub(in crate::engine) fn release_idle(
        &self,
        _only_maintenance: &crate::engine::blocks::flush::Maintenance,
    ) {
        let now = self.admission.tick();
        let before = self.admission.released.swap(now, Relaxed);
        if now / TICKS_PER_WINDOW > before / TICKS_PER_WINDOW {
            // A refused metric cannot grow, and would take a part of the reserve after each halving.
            let refused = self.admission.refused_metric(&self.budget);
            self.admission.growth.lock().halve(refused.map(|metric| hash(metric.as_bytes())));
        }
        for shard in &self.shards {
            let has_left = self.admission.holding(shard) == Holding::Left;
            let until = match has_left && shard.state.lock().head.active_count() > 0 {
                true => Tick::MAX,
                false if now != before => now,
                false => continue,
            };
            let mut has_lapsed = false;
            drop(shard.in_steps(|head, slots| has_lapsed |= head.lapse(slots, until)));
            if has_lapsed {
                self.drop_unused(shard, UNUSED_SHARE_MAX);
            }
        }
        self.recount_namespaces();
    }

    /// Rebuilds a head if its unused series take at least `share` of the series' memory, and updates the totals.
    pub(in crate::engine) fn drop_unused(&self, shard: &ShardStore, share: f64) {
        let mut unused = 0.0;
        drop(shard.in_steps(|head, slots| unused += head.unused_share(slots)));
        let mut rebuild = Rebuild::default();
        if unused >= share
            && let Some(mut state) = shard.in_steps(|head, slots| rebuild.step(head, slots))
        {
            let (dropped, _old) = rebuild.finish(&mut state.head);
            self.count_head(&mut state, dropped);
            while !state.head.series.compact(SLOTS_PER_LOCK) {
                MutexGuard::bump(&mut state);
            }
            drop(state);
        }
        self.count_head(&mut shard.state.lock(), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u32 = 10_000;

    /// A node with a limit of [`LIMIT`] series.
    #[derive(Default)]
    struct Node(Growth, u32);

    impl Node {
        /// Offers `count` new series of each metric in turn, and returns how many were admitted.
        fn offer(&mut self, metrics: &[&str], count: u32) -> u32 {
            let before = self.1;
            for metric in (0..count).flat_map(|_| metrics) {
                let free = f64::from(LIMIT - self.1) / f64::from(LIMIT);
                self.1 += u32::from(self.0.admit(metric.as_bytes(), 1.0 / f64::from(LIMIT), free));
            }
            self.1 - before
        }
    }

    #[test]
    fn the_growing_metric_is_refused_before_a_larger_stable_one() {
        let mut node = Node::default();
        assert_eq!(node.offer(&["stable"], 5_000), 5_000);
        assert_eq!(node.offer(&["exploding"], 50_000), 4_000);
        assert_eq!(node.0.most_refused, b"exploding");
        assert_eq!(node.offer(&["stable", "new"], 100), 200);
    }

    #[test]
    fn many_metrics_that_grow_together_leave_room_for_a_small_one() {
        let mut node = Node::default();
        node.offer(&["a", "b", "c", "d", "e", "f", "g", "h"], 50_000);
        assert_eq!(node.offer(&["new"], 99), 99);
    }

    #[test]
    fn small_metrics_fill_the_limit_exactly() {
        let mut node = Node::default();
        let admitted: u32 = (0..300).map(|n| node.offer(&[&format!("m{n}")], 50)).sum();
        assert_eq!(admitted, LIMIT);
    }
}
