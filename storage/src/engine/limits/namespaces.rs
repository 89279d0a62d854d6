//! The settings and the active series of each namespace, and the division of the node's places among them.
//!
//! Near the node's series limit, the [fair quota](fair) applies.
//!
//! Lock order: shard ▸ counts ▸ growth.

use crate::engine::Engine;
use crate::head::Head;
use model::Shard;
use model::labels::METRIC_NAME;
use model::namespace::{DEFAULT, LABEL};
use model::reserved::Reserved;
use parking_lot::{Mutex, RwLock};
use resources::fair;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Maximum number of helper series, as a multiple of a namespace's limit: while that has room, and once it is reached.
const HELPERS_MAX: u64 = 100;
const HELPERS_IF_FULL: u64 = 4;

/// The settings of one namespace on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamespaceOptions {
    /// Maximum number of active series.
    pub series_max: Option<u64>,
    /// Whether a write waits for its fsync if the engine's [`Durability`](crate::engine::Durability) says so.
    pub fsync: bool,
}

/// The reason why the new series of a namespace are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NamespaceRefusal {
    /// It has reached [`NamespaceOptions::series_max`].
    Limit,
    /// The node is nearly full, and the rest is kept for smaller namespaces.
    Share,
}

#[derive(Default)]
pub(in crate::engine) struct Namespaces {
    pub counts: Mutex<Counts>,
    /// The namespaces whose writes do not wait for the fsync, if there are any.
    relaxed: RwLock<Option<Arc<HashSet<String>>>>,
}

#[derive(Default)]
pub(in crate::engine) struct Counts {
    options: HashMap<String, NamespaceOptions>,
    /// Admissions are counted at once, and series that have become idle at the next recount.
    active: HashMap<String, Active>,
    total: u64,
    /// Recent admissions, and the highest of them.
    created: HashMap<String, f64>,
    created_max: f64,
    /// During a recount, the next shard and the active series of the earlier ones.
    recount: Option<(u32, HashMap<String, Active>)>,
}

#[derive(Clone, Copy, Default)]
struct Active {
    all: u64,
    /// The helper series of deltas among them.
    helpers: u64,
}

impl std::ops::AddAssign for Active {
    fn add_assign(&mut self, more: Active) {
        self.all += more.all;
        self.helpers += more.helpers;
    }
}

pub(in crate::engine) fn is_helper(metric: &str) -> bool {
    [Reserved::DeltaPoints, Reserved::DeltaTotals].map(Reserved::name).contains(&metric)
}

/// Adds `more` to the entry of `name`, and returns the sum.
pub(in crate::engine) fn add<T: Default + Copy + std::ops::AddAssign>(
    map: &mut HashMap<String, T>,
    name: &str,
    more: T,
) -> T {
    let count = match map.get_mut(name) {
        Some(count) => count,
        None => map.entry(name.to_owned()).or_default(),
    };
    *count += more;
    *count
}

impl Counts {
    pub fn has_several(&self) -> bool {
        self.options.len() > 1
    }

    /// Decides on a new series of `namespace` while the share `free` of the node's places is left.
    pub fn refusal(&self, namespace: &str, is_helper: bool, free: f64) -> Option<NamespaceRefusal> {
        let Active { all: active, helpers } = self.active.get(namespace).copied().unwrap_or_default();
        let is_reached = |max: u64| match (is_helper, active - helpers >= max) {
            (false, is_full) => is_full,
            (true, is_full) => {
                helpers >= max.saturating_mul(if is_full { HELPERS_IF_FULL } else { HELPERS_MAX })
            }
        };
        if self.options.get(namespace).and_then(|options| options.series_max).is_some_and(is_reached) {
            return Some(NamespaceRefusal::Limit);
        }
        let is_over_share =
            self.has_several() && !fair::admits_share(free, || active as f64 / self.total.max(1) as f64);
        is_over_share.then_some(NamespaceRefusal::Share)
    }

    /// Returns whether `namespace` has recently created less than half as many series as another one.
    pub fn creates_few(&self, namespace: &str) -> bool {
        self.has_several() && 2.0 * self.created.get(namespace).copied().unwrap_or(0.0) < self.created_max
    }

    pub fn admit(&mut self, namespace: &str, is_helper: bool, shard: Shard) {
        let one = Active { all: 1, helpers: is_helper.into() };
        self.total += 1;
        add(&mut self.active, namespace, one);
        self.created_max = self.created_max.max(add(&mut self.created, namespace, 1.0));
        if let Some((_, active)) = self.recount.as_mut().filter(|(next, _)| u32::from(shard.0) < *next) {
            add(active, namespace, one);
        }
    }

    pub fn halve_created(&mut self) {
        self.created_max /= 2.0;
        self.created.values_mut().for_each(|created| *created /= 2.0);
        self.created.retain(|_, created| *created >= 1.0);
    }
}

impl Namespaces {
    pub fn relaxed(&self) -> Option<Arc<HashSet<String>>> {
        self.relaxed.read().clone()
    }
}

/// Returns the active series of each namespace of a head.
fn count_active(head: &Head) -> HashMap<String, Active> {
    let mut active = HashMap::new();
    let active_with = |label: &u32| head.index.slots(*label).iter().filter(|&&slot| head.is_active(slot));

    let mut default = head.active_count() as u64;
    for label in head.index.labels_of(LABEL) {
        let all = active_with(label).count() as u64;
        add(&mut active, head.index.value(*label), Active { all, helpers: 0 });
        default -= all;
    }
    add(&mut active, DEFAULT, Active { all: default, helpers: 0 });

    let metrics = head.index.labels_of(METRIC_NAME).iter();
    for &slot in metrics.filter(|label| is_helper(head.index.value(**label))).flat_map(active_with) {
        add(&mut active, head.index.namespace(slot), Active { all: 0, helpers: 1 });
    }
    active
}

impl Engine {
    /// Sets the options of all namespaces. The series of any other namespace have no limit of their own.
    pub fn set_namespaces(&self, options: HashMap<String, NamespaceOptions>) {
        let relaxed: HashSet<String> =
            options.iter().filter(|(_, options)| !options.fsync).map(|(name, _)| name.clone()).collect();
        let is_mixed = !relaxed.is_empty() && relaxed.len() < options.len();
        *self.admission.namespaces.relaxed.write() = is_mixed.then(|| Arc::new(relaxed));
        self.admission.namespaces.counts.lock().options = options;
        self.recount_namespaces();
    }

    /// Returns the number of active series of each namespace that has any, without the helpers of deltas.
    pub fn active_series_by_namespace(&self) -> HashMap<String, u64> {
        let counts = self.admission.namespaces.counts.lock();
        counts.active.iter().map(|(name, active)| (name.clone(), active.all - active.helpers)).collect()
    }

    /// Counts the active series of each namespace again, if some have become idle.
    pub(in crate::engine) fn recount_namespaces(&self) {
        let counts = &self.admission.namespaces.counts;
        {
            let mut counts = counts.lock();
            if counts.recount.is_some() || counts.total == self.active_series() {
                return;
            }
            counts.recount = Some(Default::default());
        }
        for shard in &self.shards {
            let state = shard.state.lock();
            let in_head = count_active(&state.head);
            // The shard stays locked, so that each of its admissions is counted either here or by `Counts::admit`.
            if let Some((next, active)) = &mut counts.lock().recount {
                for (namespace, more) in in_head {
                    add(active, &namespace, more);
                }
                *next += 1;
            }
        }
        let mut counts = counts.lock();
        counts.active = counts.recount.take().unwrap_or_default().1;
        counts.active.retain(|_, active| active.all > 0);
        counts.total = counts.active.values().map(|active| active.all).sum();
    }
}
