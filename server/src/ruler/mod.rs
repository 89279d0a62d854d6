//! Runs the [`rules`] on this node: one task for each group, which follows the group's text and this node's role.
//!
//! ```text
//! files ─► control plane ─► Ruler::refresh ─► task of a group ─► blocking thread ─► Runner ─► host ─► Database
//!                                                   └─► report ─► Ruler::status          └─► Notifier ─► Alertmanagers
//! ```
//!
//! Lock order: the catalog, then a report.

pub mod configured;
pub mod files;
mod host;
mod metrics;
mod notifier;
pub mod status;
mod task;

pub use metrics::Metrics;

use crate::reload::LiveConfig;
use bytes::Bytes;
use cluster::details::Details;
use cluster::node::Node;
use cluster::rules::peers;
use database::Database;
use model::{Clock, Ledger, Reservation, Share};
use notifier::Notifier;
use parking_lot::Mutex;
use rules::report::GroupReport;
use rules::{Group, GroupSpec, Role};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use task::Task;
use tokio::sync::{Semaphore, watch};

/// Interval at which the rules and the other nodes are checked for changes.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// The parts of the node that rules use.
pub struct Parts {
    pub database: Arc<Database>,
    pub cluster: Arc<Node>,
    pub config: Arc<LiveConfig>,
    pub clock: Clock,
    pub ledger: Ledger,
    pub metrics: Metrics,
    /// The base of links unless `external_url` is set.
    pub own_url: String,
    /// Becomes true when the node stops.
    pub stopped: watch::Receiver<bool>,
}

pub struct Ruler {
    parts: Parts,
    started_ms: i64,
    /// Limits the groups that are evaluated at once.
    turns: Semaphore,
    notifier: Notifier,
    catalog: Mutex<Catalog>,
}

/// The groups of all namespaces, as of `details` and `peers`.
#[derive(Default)]
struct Catalog {
    details: Arc<Details>,
    peers: Vec<u128>,
    namespaces: BTreeMap<String, Namespace>,
}

struct Namespace {
    /// Keeps one namespace from taking all of [`Ruler::turns`].
    turns: Arc<Semaphore>,
    /// The groups by file and name.
    slots: BTreeMap<(String, String), Slot>,
}

/// One group. Dropping the slot ends its task.
struct Slot {
    stored: Bytes,
    assignment: watch::Sender<(Arc<Group>, Option<Role>)>,
    report: Arc<Mutex<Option<GroupReport>>>,
    memory: Reservation,
}

/// Returns the maximum number of groups that are evaluated at once. Much of a turn is spent waiting for disks and peers.
fn turns_max() -> u32 {
    (4 * crate::process::cpus()).clamp(8, 1024) as u32
}

impl Ruler {
    pub fn new(parts: Parts) -> Arc<Ruler> {
        let ruler = Arc::new(Ruler {
            started_ms: parts.clock.now().0,
            turns: Semaphore::new(turns_max() as usize),
            notifier: Notifier::new(parts.config.clone(), parts.ledger.clone(), parts.metrics.clone()),
            catalog: Mutex::default(),
            parts,
        });
        let weak = Arc::downgrade(&ruler);
        ruler.parts.cluster.answer_rules(move |question| weak.upgrade()?.answer(question));
        ruler
    }

    /// Evaluates rules until the node stops, and then waits for the running turns.
    pub async fn run(self: Arc<Self>) {
        let follow = async {
            let mut last = (Arc::default(), Vec::new());
            loop {
                let view = self.parts.cluster.view();
                let now = (view.details.clone(), peers(&view));
                if !Arc::ptr_eq(&now.0, &last.0) || now.1 != last.1 {
                    let ruler = self.clone();
                    // The panic hook logs a panic.
                    let _ = tokio::task::spawn_blocking(move || ruler.refresh()).await;
                    last = now;
                }
                tokio::time::sleep(REFRESH_INTERVAL).await;
            }
        };
        tokio::select! {
            () = self.stopped() => {}
            () = follow => {}
            () = self.follow_configuration() => {}
        }
        let _ = self.turns.acquire_many(turns_max()).await;
    }

    async fn stopped(&self) {
        let _ = self.parts.stopped.clone().wait_for(|stopped| *stopped).await;
    }

    /// Returns the groups of a namespace, ordered by file and name.
    fn groups(&self, namespace: &str) -> Vec<Arc<Group>> {
        let catalog = self.catalog.lock();
        let slots =
            catalog.namespaces.get(namespace).into_iter().flat_map(|namespace| namespace.slots.values());
        slots.map(|slot| slot.assignment.borrow().0.clone()).collect()
    }

    /// Brings the groups and this node's roles up to date. Blocks.
    fn refresh(self: &Arc<Self>) {
        let catalog = &mut *self.catalog.lock();
        let view = self.parts.cluster.view();
        let (details, peers) = (view.details.clone(), peers(&view));
        if Arc::ptr_eq(&details, &catalog.details) && peers == catalog.peers {
            return;
        }
        let mut before = std::mem::take(&mut catalog.namespaces);
        let mut owned = 0;
        for (name, one) in details.namespaces.iter().filter(|(_, one)| !one.rules.is_empty()) {
            let new = || Namespace {
                turns: Semaphore::new(turns_max() as usize / 2).into(),
                slots: BTreeMap::new(),
            };
            let mut namespace = before.remove(name).unwrap_or_else(new);
            let mut old_slots = std::mem::take(&mut namespace.slots);
            for (file, content) in &one.rules {
                for (group, stored) in &content.groups {
                    let key = (file.clone(), group.clone());
                    let Some(slot) = self.slot(name, &namespace, file, stored, old_slots.remove(&key)) else {
                        continue;
                    };
                    slot.assignment.send_if_modified(|(group, role)| {
                        let new = Role::of(group, view.me.0, &peers);
                        owned += i64::from(new == Some(Role::Owner));
                        std::mem::replace(role, new) != new
                    });
                    namespace.slots.insert(key, slot);
                }
            }
            catalog.namespaces.insert(name.clone(), namespace);
        }
        self.parts.metrics.groups_owned.set(owned);
        (catalog.details, catalog.peers) = (details, peers);
    }

    /// Returns the slot for the group `stored`. A new slot starts its task.
    fn slot(
        self: &Arc<Self>,
        name: &str,
        namespace: &Namespace,
        file: &str,
        stored: &Bytes,
        old: Option<Slot>,
    ) -> Option<Slot> {
        if old.as_ref().is_some_and(|old| old.stored == *stored) {
            return old;
        }
        let group = GroupSpec::from_bytes(stored).and_then(|spec| Group::new(name, file, &spec));
        let group = Arc::new(
            group
                .inspect_err(
                    |error| tracing::error!(namespace = name, %error, "cannot evaluate a rule group"),
                )
                .ok()?,
        );
        let mut slot = old.unwrap_or_else(|| {
            let (assignment, assigned) = watch::channel((group.clone(), None));
            let (report, turns) = (Arc::<Mutex<_>>::default(), namespace.turns.clone());
            tokio::spawn(
                Task { ruler: self.clone(), namespace: name.to_owned(), turns, report: report.clone() }
                    .run(assigned),
            );
            Slot {
                stored: Bytes::new(),
                assignment,
                report,
                memory: self.parts.ledger.charge(Share::Caches, 0),
            }
        });
        slot.stored = stored.clone();
        slot.memory.set(group.memory());
        slot.assignment.send_modify(|assignment| assignment.0 = group);
        Some(slot)
    }
}
