//! The settings and the active series of each namespace, and the division of the node's places among them.
//!
//! Near the node's series limit, the [fair quota](fair) applies.
//!
//! Lock order: shard ▸ counts ▸ growth.

use super::Engine;
use crate::head::Head;
use model::namespace::{DEFAULT, LABEL};
use model::{Shard, fair};
use parking_lot::{Mutex, RwLock};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The settings of one namespace on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamespaceOptions {
    /// Maximum number of active series.
    pub series_max: Option<u64>,
    /// Whether a write waits for its fsync if the engine's [`Durability`](super::Durability) says so.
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
pub(super) struct Namespaces {
    pub counts: Mutex<Counts>,
    /// The namespaces whose writes do not wait for the fsync, if there are any.
    relaxed: RwLock<Option<Arc<HashSet<String>>>>,
}

#[derive(Default)]
pub(super) struct Counts {
    options: HashMap<String, NamespaceOptions>,
    /// Admissions are counted at once, and series that have become idle at the next recount.
    active: HashMap<String, u64>,
    total: u64,
    /// Recent admissions, and the highest of them.
    created: HashMap<String, f64>,
    created_max: f64,
    /// During a recount, the next shard and the active series of the earlier ones.
    recount: Option<(u32, HashMap<String, u64>)>,
}

fn add<T: Default + Copy + std::ops::AddAssign>(map: &mut HashMap<String, T>, name: &str, more: T) -> T {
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
    pub fn refusal(&self, namespace: &str, free: f64) -> Option<NamespaceRefusal> {
        let active = self.active.get(namespace).copied().unwrap_or(0);
        if self.options.get(namespace).and_then(|options| options.series_max).is_some_and(|max| active >= max)
        {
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

    pub fn admit(&mut self, namespace: &str, shard: Shard) {
        self.total += 1;
        add(&mut self.active, namespace, 1);
        self.created_max = self.created_max.max(add(&mut self.created, namespace, 1.0));
        if let Some((_, active)) = self.recount.as_mut().filter(|(next, _)| u32::from(shard.0) < *next) {
            add(active, namespace, 1);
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

/// Calls `each` with every namespace of a head and its number of active series.
pub(super) fn each_active(head: &Head, mut each: impl FnMut(&str, u64)) {
    let mut default = head.active_count();
    for &label in head.index.labels_of(LABEL) {
        let active = head.index.slots(label).iter().filter(|&&slot| head.is_active(slot)).count();
        each(head.index.value(label), active as u64);
        default -= active;
    }
    each(DEFAULT, default as u64);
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

    /// Returns the number of active series of each namespace that has any.
    pub fn active_series_by_namespace(&self) -> HashMap<String, u64> {
        self.admission.namespaces.counts.lock().active.clone()
    }

    /// Counts the active series of each namespace again, if some have become idle.
    pub(super) fn recount_namespaces(&self) {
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
            if let Some((next, active)) = &mut counts.lock().recount {
                each_active(&state.head, |namespace, count| _ = add(active, namespace, count));
                *next += 1;
            }
        }
        let mut counts = counts.lock();
        counts.active = counts.recount.take().unwrap_or_default().1;
        counts.active.retain(|_, active| *active > 0);
        counts.total = counts.active.values().sum();
    }
}
