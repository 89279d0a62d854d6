//! Stores one replica of each group of senders. [`cluster_core::pairs`] has the elections.
//!
//! Each node holds the other replicas' samples in its [`Standby`], until each is found covered or missing. A sample is
//! missing if its series has a [gap](gaps) there, and the elected replica lacks that [scrape](scrapes). The nodes
//! share a [record] of the filled scrapes, so that a standby's own samples cover none of its others. If the elected
//! replica makes no progress, the node proposes a failover. All of these decide without I/O.
//!
//! ```text
//! request ─► split ─┬─ elected replica ────────────────────────────────────► sink
//!                   ├─ elected replica, late or new ─────► fill gaps ──────► sink
//!                   └─ standby ─► held, unless it is old ─► fill gaps ─► sink
//! ```

mod compare;
mod fill;
mod gaps;
mod record;
mod scrapes;
mod standby;
mod targets;
#[cfg(test)]
mod tests;

use super::Ticket;
use super::stages::Interruption;
use crate::Error;
use crate::namespace::{Catalog, Namespace, NamespaceId, Snapshot};
use crate::resources::{Environment, Gate};
use cluster_core::details::DetailsPatch;
use cluster_core::pairs::{Election, Elections, GROUPS_MAX};
use cluster_core::state::Command;
use ingest::Refusal;
use ingest::pairs::{Packed, Part};
use model::namespace::{qualify, unqualify};
use model::{Batch, Reservation, SeriesKey, Share};
use parking_lot::Mutex;
use standby::{Piece, Standby};
use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Interval at which a node exchanges progress with the leader.
const INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for the control plane, in the background and for a request.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(2);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of candidates in one command.
const CANDIDATES_MAX: usize = 100;

/// The senders of one request, each with the election of its group.
pub(super) type Senders = Vec<(Part, Election)>;

/// The samples that a standby replica sent in one request.
struct Held {
    rows: Packed,
    /// Number of series in the request, of which `rows` has the undecided ones.
    series: usize,
    ticket: Ticket,
    memory: Reservation,
}

pub(crate) struct Pairs {
    env: Arc<Environment>,
    catalog: Arc<Catalog>,
    held: Mutex<Standby<Held>>,
    /// Locked while a held piece is being stored.
    storing: tokio::sync::Mutex<()>,
    cadences: Mutex<compare::Cadences>,
    proposals: Gate,
    /// Caches [`Pairs::elections`] for one snapshot.
    elections: Mutex<(Weak<Snapshot>, Arc<Elections>)>,
}

/// Returns a name for a group that is unique among all namespaces, including deleted ones.
fn group_key(namespace: &NamespaceId, group: &str) -> String {
    format!("{} {}", namespace.generation, qualify(&namespace.name, group))
}

/// Returns the names of the namespace and the group in a [`group_key`].
fn split_key(key: &str) -> (&str, &str) {
    unqualify(key.split_once(' ').expect("BUG: not the key of a group").1)
}

impl Pairs {
    pub(super) fn new(env: Arc<Environment>, catalog: Arc<Catalog>) -> Arc<Pairs> {
        let held = Mutex::new(Standby::new(env.resources.ledger.limit(Share::Writes) / 8));
        let proposals = Gate::new(2, Duration::MAX, "too many elections", model::error::FIXED);
        Arc::new(Pairs {
            env,
            catalog,
            held,
            storing: Default::default(),
            cadences: Mutex::default(),
            proposals,
            elections: Mutex::default(),
        })
    }

    fn running_ms(&self) -> u64 {
        self.env.clock().running_ms()
    }

    /// Returns the elections of all namespaces that elect replicas. Like held samples, they are by [`group_key`].
    fn elections(&self) -> Arc<Elections> {
        let mut cached = self.elections.lock();
        let snapshot = self.catalog.snapshot();
        if cached.0.as_ptr() != Arc::as_ptr(&snapshot) {
            let electing = snapshot.namespaces.iter().filter(|one| one.config.ha_replica_label.is_some());
            let all = electing.flat_map(|one| {
                let elections = snapshot.view.details.of(one.name()).elections.iter();
                elections.map(|(group, election)| (group_key(&one.id, group), election.clone()))
            });
            *cached = (Arc::downgrade(&snapshot), Arc::new(all.collect()));
        }
        cached.1.clone()
    }

    /// Tries to renew an expired lease, so that a node that was paused learns of failovers before it stores samples.
    pub(crate) async fn await_lease(&self) {
        if self.held.lock().expects_lease(self.running_ms()) {
            let _ = self.env.within(BACKGROUND_TIMEOUT, self.renew_lease()).await;
        }
    }

    /// Leaves only the series in `batch` that are stored without a check.
    pub(super) fn split(
        &self,
        namespace: &Namespace,
        batch: &mut Batch,
        key: SeriesKey,
        limits: &ingest::Limits,
    ) -> Result<Senders, Interruption> {
        let Some(labels) = namespace.config.pair_labels() else { return Ok(Senders::new()) };
        // The lease vouches only for a view that is at least as new.
        let has_lease = self.held.lock().has_lease(self.running_ms());
        let view = self.env.cluster.view();
        let elections = &view.details.of(namespace.name()).elections;
        let stays_from = |group: &str, replica: &str| {
            self.held.lock().unchecked_from(elections.get(group)?, replica, has_lease)
        };
        let mut senders = Senders::new();
        let mut candidates = Elections::new();
        for part in labels.split(batch, key, limits, stays_from)? {
            match elections.get(&part.group) {
                Some(election) => senders.push((part, election.clone())),
                None => drop(candidates.entry(part.group).or_insert(Election::first(&part.replica))),
            }
        }
        if candidates.is_empty() {
            return Ok(senders);
        }
        // With too many groups, each election would make the namespace forget another group of this request.
        let known: HashSet<&str> = senders.iter().map(|(part, _)| part.group.as_str()).collect();
        let new = candidates.len();
        let all = new + known.len();
        if new > GROUPS_MAX / 2 || all > GROUPS_MAX {
            let text = format!(
                "the request has {all} groups of replicas, {new} of them new, and a namespace has at most {GROUPS_MAX}; `ha_group_labels` should name the labels of a sender, not of its targets"
            );
            return Err(Refusal::new(400, text).into());
        }
        Err(Interruption::Election(candidates))
    }

    /// Holds the first election of new groups, and waits until this node knows the result.
    pub(crate) async fn elect_first(&self, namespace: &str, candidates: Elections) -> Result<(), Error> {
        let group = candidates.keys().next().cloned().unwrap_or_default();
        let why = match self.env.within(ELECTION_TIMEOUT, self.elect(namespace, candidates)).await {
            Some(Ok(())) => return Ok(()),
            Some(Err(error)) => error.to_string(),
            None => "no leader answers".to_owned(),
        };
        let message = format!("cannot elect a replica for the new group {group}: {why}");
        Err(Error::Overloaded { message, key: "ha_replica_label", retry_after_s: 5 })
    }

    async fn elect(&self, namespace: &str, mut candidates: Elections) -> Result<(), Error> {
        while !candidates.is_empty() {
            let elect = std::iter::from_fn(|| candidates.pop_first()).take(CANDIDATES_MAX).collect();
            let patch = DetailsPatch { namespace: namespace.to_owned(), elect, ..DetailsPatch::default() };
            // Concurrent requests must not all count on the same room.
            let _turn = self.proposals.enter(namespace, |_| std::future::pending::<()>()).await?;
            if !self.env.cluster.view().has_room_for_elections(&patch) {
                return Err(Error::Invalid(format!(
                    "`{namespace}` has used up its share of the room for groups of replicas; `ha_group_labels` should name the labels of a sender, not of its targets"
                )));
            }
            self.env.cluster.propose(Command::PatchDetails { patch }).await?;
        }
        Ok(self.renew_lease().await?)
    }

    async fn renew_lease(&self) -> Result<(), cluster_node::Error> {
        let asked_ms = self.running_ms();
        self.env.cluster.catch_up().await?;
        self.held.lock().renew_lease(asked_ms);
        Ok(())
    }

    fn hold(&self, piece: Piece<Held>) -> Result<(), Error> {
        let own = self.catalog.snapshot().has_several().then(|| split_key(&piece.group).0.to_owned());
        let is_own = |group: &str| Some(split_key(group).0) == own.as_deref();
        if self.held.lock().hold(self.running_ms(), piece, is_own) {
            return Ok(());
        }
        let key = resources::memory::KEY;
        let message =
            format!("a standby replica is too far ahead of the elected one to hold its samples (`{key}`)");
        Err(Error::Overloaded { message, key, retry_after_s: 1 })
    }

    /// Keeps the lease and the progress current, and proposes failovers.
    pub(crate) async fn follow_elections(self: Arc<Self>) {
        loop {
            self.env.sleep(INTERVAL).await;
            if self.catalog.snapshot().namespaces.iter().all(|one| one.config.ha_replica_label.is_none()) {
                self.held.lock().step(self.running_ms(), &Elections::new());
                continue;
            }
            let exchange = async {
                self.renew_lease().await.ok()?;
                let own = self.held.lock().progress().clone();
                self.env.cluster.exchange_progress(own).await
            };
            let answer = self.env.within(BACKGROUND_TIMEOUT, exchange).await.flatten();
            let candidates = {
                let mut held = self.held.lock();
                held.exchanged(answer);
                let elections = self.elections();
                for namespace in
                    held.failing_over(&elections).filter_map(|key| self.catalog.find(split_key(key).0))
                {
                    namespace.tenant.arrivals.lock().failover_ms = self.env.clock().now().0;
                }
                held.step(self.running_ms(), &elections)
            };
            let mut by_namespace = std::collections::BTreeMap::<&str, Elections>::new();
            for (key, candidate) in &candidates {
                let (namespace, group) = split_key(key);
                let replica = &candidate.replica;
                tracing::info!(
                    namespace,
                    group,
                    replica,
                    "the elected replica of a group is behind; proposing its standby"
                );
                by_namespace.entry(namespace).or_default().insert(group.to_owned(), candidate.clone());
            }
            let elect_all = async {
                for (namespace, candidates) in by_namespace {
                    let _ = self.elect(namespace, candidates).await;
                }
            };
            // After a failure, the next step proposes them again.
            let _ = self.env.within(BACKGROUND_TIMEOUT, elect_all).await;
        }
    }
}
