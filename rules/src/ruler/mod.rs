//! Runs the rules on this node: one task for each group, which follows the group's text and this node's role.
//!
//! ```text
//! files ─► control plane ─► Ruler::refresh ─► task of a group ─► blocking thread ─► Runner ─► host ─► Database
//!                                                   └─► report ─► Ruler::status          └─► Notifier ─► Alertmanagers
//! ```
//!
//! Lock order: the catalog, then a report.

mod files;
mod host;
mod load;
mod metrics;
mod notifier;
mod queue;
mod relay;
mod sender;
pub mod status;
mod task;

pub use load::Load;
pub use metrics::Metrics;
pub use sender::{Alertmanager, Undelivered};

use crate::report::GroupReport;
use crate::{Group, GroupSpec, Options, Role};
use bytes::Bytes;
use cluster_core::details::Details;
use cluster_core::duties::rule_peers;
use cluster_core::view::View;
use cluster_node::Node;
use database::{Database, Environment, Gate, NamespaceId};
use model::{Ledger, Reservation, Share};
use notifier::Notifier;
use parking_lot::Mutex;
use resources::fair::Quota;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use task::Task;
use tokio::sync::watch;

/// Interval at which the rules and the other nodes are checked for changes.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// The node's settings for rules, which a reload may change.
pub trait Configuration: Send + Sync {
    /// Returns the options of the namespace `default`.
    fn options(&self) -> Options;

    fn alertmanager_urls(&self) -> Vec<String>;

    /// Reads the credentials for an Alertmanager, and returns its client. Blocks.
    fn connect(&self, url: &str) -> Result<Box<dyn Alertmanager>, String>;
}

/// The parts of the node that rules use.
#[derive(Clone)]
pub struct Parts {
    pub database: Arc<Database>,
    pub cluster: Arc<Node>,
    pub config: Arc<dyn Configuration>,
    pub metrics: Metrics,
    /// Maximum number of groups that are evaluated at once.
    pub turns_max: u32,
    /// Becomes true when the node stops.
    pub stopped: watch::Receiver<bool>,
}

pub struct Ruler {
    parts: Parts,
    env: Arc<Environment>,

    /// Limits the groups that are evaluated at once.
    turns: Gate,
    /// The memory for the alerts and series that rules remember.
    state: Quota,
    notifier: Notifier,
    catalog: Mutex<Catalog>,
}

/// The parts of a view that the groups and their roles depend on.
#[derive(Default)]
struct Inputs {
    details: Arc<Details>,
    peers: Vec<u128>,
    deleted: i64,
}

impl Inputs {
    fn of(view: &View) -> Inputs {
        Inputs { details: view.details.clone(), peers: rule_peers(view), deleted: view.deleted }
    }
}

impl PartialEq for Inputs {
    fn eq(&self, other: &Inputs) -> bool {
        Arc::ptr_eq(&self.details, &other.details)
            && self.peers == other.peers
            && self.deleted == other.deleted
    }
}

/// The groups of all namespaces.
#[derive(Default)]
struct Catalog {
    inputs: Inputs,
    namespaces: BTreeMap<String, Namespace>,
}

struct Namespace {
    id: NamespaceId,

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

impl Ruler {
    pub fn new(parts: Parts) -> Arc<Ruler> {
        let ruler = Arc::new(Ruler {
            env: parts.database.env.clone(),

            turns: Gate::new(
                (parts.turns_max / 2).into(),
                Duration::MAX,
                "too many groups",
                model::error::FIXED,
            ),
            state: Quota::new(parts.database.env.resources.ledger.budget() / 4),
            notifier: Notifier::default(),
            catalog: Mutex::default(),
            parts,
        });
        relay::serve(&ruler);
        ruler
            .parts
            .config
            .alertmanager_urls()
            .iter()
            .for_each(|url| ruler.parts.metrics.add_alertmanager(url));
        let weak = Arc::downgrade(&ruler);
        ruler.parts.cluster.answer_rules(move |question| weak.upgrade()?.answer(question));
        ruler
    }

    /// Evaluates rules until the node stops, and then waits for the running turns.
    pub async fn run(self: Arc<Self>) {
        let follow = async {
            let mut last = Inputs::default();
            loop {
                let now = Inputs::of(&self.parts.cluster.view());
                let ruler = self.clone();
                if now != last && self.env.blocking("rules", move || ruler.refresh()).await.is_ok() {
                    last = now;
                }
                self.env.sleep(REFRESH_INTERVAL).await;
            }
        };
        tokio::select! { biased;
            () = self.stopped() => {}
            () = follow => {}
        }
        while self.turns.taken() > 0 {
            self.env.sleep(REFRESH_INTERVAL / 10).await;
        }
    }

    /// Describes this node's recent trouble with Alertmanagers, if any.
    pub fn delivery_problem(&self) -> Option<String> {
        self.notifier.problem(&self.parts)
    }

    /// Waits for a place among the groups that are evaluated.
    async fn turn(&self, namespace: &NamespaceId) -> impl Send + use<> {
        self.turns.enter(&namespace.name, |_| std::future::pending::<()>()).await
    }

    fn ledger(&self) -> &Ledger {
        &self.env.resources.ledger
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
        let (view, ids) = self.parts.database.catalog.ids();
        let inputs = Inputs::of(&view);
        if inputs == catalog.inputs {
            return;
        }
        let Inputs { details, peers, .. } = &inputs;
        let mut before = std::mem::take(&mut catalog.namespaces);
        let mut owned = 0;
        for id in ids.iter().filter(|id| !details.of(&id.name).rules.is_empty()) {
            let name = &*id.name;
            let new = || Namespace { id: id.clone(), slots: BTreeMap::new() };
            let mut namespace = before.remove(name).filter(|known| known.id == *id).unwrap_or_else(new);
            let mut old_slots = std::mem::take(&mut namespace.slots);
            for (file, content) in &details.of(name).rules {
                for (group, stored) in &content.groups {
                    let key = (file.clone(), group.clone());
                    let Some(slot) = self.slot(&namespace, file, stored, old_slots.remove(&key)) else {
                        continue;
                    };
                    slot.assignment.send_if_modified(|(group, role)| {
                        let new = Role::of(group, view.me.0, peers);
                        owned += i64::from(new == Some(Role::Owner));
                        std::mem::replace(role, new) != new
                    });
                    namespace.slots.insert(key, slot);
                }
            }
            catalog.namespaces.insert(name.to_owned(), namespace);
        }
        self.parts.metrics.groups_owned.set(owned);
        catalog.inputs = inputs;
    }

    /// Returns the slot for the group `stored`. A new slot starts its task.
    fn slot(
        self: &Arc<Self>,
        namespace: &Namespace,
        file: &str,
        stored: &Bytes,
        old: Option<Slot>,
    ) -> Option<Slot> {
        if old.as_ref().is_some_and(|old| old.stored == *stored) {
            return old;
        }
        let name = &*namespace.id.name;
        let group = GroupSpec::from_bytes(stored).and_then(|spec| {
            Group::with_default_interval(name, file, &spec, self.parts.config.options().interval_ms)
        });
        let group = Arc::new(
            group
                .inspect_err(
                    |error| tracing::error!(namespace = name, %error, "cannot evaluate a rule group"),
                )
                .ok()?,
        );
        let mut slot = old.unwrap_or_else(|| {
            let (assignment, assigned) = watch::channel((group.clone(), None));
            let report = Arc::<Mutex<_>>::default();
            let task = Arc::new(Task {
                ruler: self.clone(),
                namespace: namespace.id.clone(),

                report: report.clone(),
                assigned,
            });
            self.parts.cluster.performer().spawn(self.env.supervised("rules", &task, Task::run));
            Slot { stored: Bytes::new(), assignment, report, memory: self.ledger().charge(Share::Caches, 0) }
        });
        slot.stored = stored.clone();
        slot.memory.set(group.memory());
        slot.assignment.send_modify(|assignment| assignment.0 = group);
        Some(slot)
    }
}
