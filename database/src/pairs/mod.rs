//! Stores one replica of each group of senders. [`cluster::pairs`] decides; this module reads, writes and proposes.
//!
//! ```text
//! request ─► split ─┬─ elected replica ────────────────────────────────────► sink
//!                   ├─ elected replica, near a failover ─► fill gaps ──────► sink
//!                   └─ standby ─► held in memory ─► fill gaps after a failover, or released
//! ```

mod fill;
mod suggestion;

pub(crate) use suggestion::PairDetector;

use crate::tenant::Resolved;
use crate::text_settings::REPLICA_LABEL;
use crate::{Database, Error, Scope};
use cluster::details::{Details, DetailsPatch};
use cluster::pairs::{Election, Elections, GROUPS_MAX, Piece, Standby};
use cluster::state::Command;
use ingest::pairs::{Packed, PairLabels, Part};
use ingest::{Counted, Refusal, Stored};
use model::namespace::{qualify, unqualify};
use model::{Batch, Ledger, Reservation, SeriesKey, Share, TimeRange};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Interval at which a node exchanges progress with the leader.
const INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for the control plane, in the background and for a request.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(2);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of candidates in one command.
const CANDIDATES_MAX: usize = 200;
/// Limit on how far progress can be in the future, so that one wrong timestamp cannot hide a failure.
const AHEAD_MAX_MS: i64 = 10_000;

/// The samples that a node holds for standby replicas.
pub(crate) type HeldSamples = Standby<(Packed, Reservation)>;

pub(crate) fn held_samples(ledger: &Ledger) -> HeldSamples {
    Standby::new(ledger.limit(Share::Writes) / 8)
}

/// Caches [`Database::elections`] for the details that they were taken from.
#[derive(Default)]
pub(crate) struct AllElections(Mutex<(Arc<Details>, Arc<Elections>)>);

/// The senders of one request, each with the election of its group.
#[derive(Default)]
pub(crate) struct Senders {
    parts: Vec<(Part, Election)>,
    /// Candidates for the groups without an election. If there are any, nothing may be stored yet.
    pub candidates: Elections,
}

impl Database {
    fn running_ms(&self) -> u64 {
        self.engine.clock().running_ms()
    }

    /// Returns the elections of all namespaces that elect replicas. Like held samples, they are by qualified group.
    fn elections(&self) -> Arc<Elections> {
        let mut cached = self.elections.0.lock();
        let details = self.cluster.view().details.clone();
        if !Arc::ptr_eq(&cached.0, &details) {
            let electing =
                details.namespaces.iter().filter(|(_, one)| one.settings.contains_key(REPLICA_LABEL.name));
            let all = electing.flat_map(|(name, one)| {
                one.elections
                    .iter()
                    .map(|(group, election)| (qualify(name, group).into_owned(), election.clone()))
            });
            *cached = (details.clone(), Arc::new(all.collect()));
        }
        cached.1.clone()
    }

    /// Tries to renew an expired lease, so that a node that was paused learns of failovers before it stores samples.
    pub(crate) async fn await_lease(&self) {
        if self.held.lock().expects_lease(self.running_ms()) {
            let _ = timeout(BACKGROUND_TIMEOUT, self.renew_lease()).await;
        }
    }

    /// Leaves only the series in `batch` that are stored without a check.
    pub(crate) fn split_senders(
        &self,
        namespace: &Resolved,
        labels: &PairLabels,
        batch: &mut Batch,
        key: SeriesKey,
        limits: &ingest::Limits,
    ) -> Result<Senders, Refusal> {
        // The lease vouches only for a view that is at least as new.
        let has_lease = self.held.lock().has_lease(self.running_ms());
        let view = self.cluster.view();
        let elections = &view.details.of(&namespace.name).elections;
        let stays_from =
            |group: &str, replica: &str| elections.get(group)?.unchecked_from(replica, has_lease);
        let mut senders = Senders::default();
        for part in labels.split(batch, key, limits, stays_from)? {
            match elections.get(&part.group) {
                Some(election) => senders.parts.push((part, election.clone())),
                None => drop(senders.candidates.entry(part.group).or_insert(Election::first(&part.replica))),
            }
        }
        if senders.candidates.is_empty() {
            return Ok(senders);
        }
        // With too many groups, each election would make the namespace forget another group of this request.
        let known: HashSet<&str> = senders.parts.iter().map(|(part, _)| part.group.as_str()).collect();
        let (new, all) = (senders.candidates.len(), senders.candidates.len() + known.len());
        if new > GROUPS_MAX / 2 || all > GROUPS_MAX {
            let text = format!(
                "the request has {all} groups of replicas, {new} of them new, and a namespace has at most {GROUPS_MAX}; `ha_group_labels` should name the labels of a sender, not of its targets"
            );
            return Err(Refusal::new(400, text));
        }
        Ok(senders)
    }

    /// Holds the first election of new groups, and waits until this node knows the result.
    pub(crate) async fn elect_first(&self, namespace: &str, candidates: Elections) -> Result<(), Error> {
        let group = candidates.keys().next().cloned().unwrap_or_default();
        let why = match timeout(ELECTION_TIMEOUT, self.elect(namespace, candidates)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no leader answers".to_owned(),
        };
        let message = format!("cannot elect a replica for the new group {group}: {why}");
        Err(Error::Overloaded { message, key: REPLICA_LABEL.name, retry_after_s: 5 })
    }

    async fn elect(&self, namespace: &str, mut candidates: Elections) -> Result<(), cluster::node::Error> {
        while !candidates.is_empty() {
            let elect = std::iter::from_fn(|| candidates.pop_first()).take(CANDIDATES_MAX).collect();
            let patch = DetailsPatch { namespace: namespace.to_owned(), elect, ..DetailsPatch::default() };
            self.cluster.propose(Command::PatchDetails { patch }).await?;
        }
        self.renew_lease().await
    }

    async fn renew_lease(&self) -> Result<(), cluster::node::Error> {
        let asked_ms = self.running_ms();
        self.cluster.catch_up().await?;
        self.held.lock().renew_lease(asked_ms);
        Ok(())
    }

    /// Completes a write whose unchecked samples are durable. Returns the samples that were accepted but not stored.
    pub(crate) async fn finish_senders(
        &self,
        namespace: &Resolved,
        scope: &Scope,
        senders: Senders,
        stored: &mut Stored,
    ) -> Result<Counted, Error> {
        let (mut skipped, mut outcome) = (Counted::default(), Ok(()));
        for (Part { group, replica, range, moved, .. }, election) in senders.parts {
            let latest_ms = self.engine.clock().bounds(None, AHEAD_MAX_MS).1;
            let range = TimeRange::new(range.min.0.min(latest_ms), range.max.0.min(latest_ms));
            skipped.samples += moved.timestamps.len() as u64;
            skipped.histograms += moved.histograms.len() as u64;
            if replica != election.replica {
                let rows = Packed::new(moved);
                let bytes = rows.memory() as u64;
                let rows = (rows, self.resources.ledger.charge(Share::Writes, bytes));
                let group = qualify(&namespace.name, &group).into_owned();
                outcome = outcome.and(self.hold(Piece { group, replica, range, bytes, rows }));
                continue;
            }
            if !moved.series.is_empty() {
                let now_ms = self.running_ms();
                let from_ms = self.held.lock().fills_from_ms(now_ms, &election);
                sleep(Duration::from_millis(from_ms.saturating_sub(now_ms))).await;
                let filled = self.fill_gaps(namespace, scope, moved, &election, &replica).await?;
                skipped.samples -= filled.written.samples;
                skipped.histograms -= filled.written.histograms;
                stored.add(filled);
            }
            self.held.lock().advance(&election, range.max.0);
        }
        outcome.map(|()| skipped)
    }

    fn hold(&self, piece: Piece<(Packed, Reservation)>) -> Result<(), Error> {
        if self.held.lock().hold(self.running_ms(), piece, &self.elections()) {
            return Ok(());
        }
        let key = model::memory::KEY;
        let message =
            format!("a standby replica is too far ahead of the elected one to hold its samples (`{key}`)");
        Err(Error::Overloaded { message, key, retry_after_s: 1 })
    }

    /// Keeps the lease and the progress current, and proposes failovers.
    pub(crate) async fn follow_elections(&self) {
        loop {
            sleep(INTERVAL).await;
            let view = self.cluster.view();
            if !view.details.namespaces.values().any(|one| one.settings.contains_key(REPLICA_LABEL.name)) {
                self.held.lock().step(self.running_ms(), &Elections::new());
                continue;
            }
            let exchange = async {
                self.renew_lease().await.ok()?;
                let own = self.held.lock().progress().clone();
                self.cluster.exchange_progress(own).await
            };
            let answer = timeout(BACKGROUND_TIMEOUT, exchange).await.ok().flatten();
            let candidates = {
                let mut held = self.held.lock();
                held.exchanged(answer);
                held.step(self.running_ms(), &self.elections())
            };
            let mut by_namespace = std::collections::BTreeMap::<&str, Elections>::new();
            for (qualified, candidate) in &candidates {
                let (namespace, group) = unqualify(qualified);
                tracing::info!(
                    namespace,
                    group,
                    replica = candidate.replica,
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
            let _ = timeout(BACKGROUND_TIMEOUT, elect_all).await;
        }
    }

    /// Stores the held samples that fill gaps.
    pub(crate) async fn store_held_samples(&self) {
        loop {
            let due = self.held.lock().take_due(self.running_ms(), &self.elections());
            let Some((piece, election)) = due else {
                sleep(INTERVAL).await;
                continue;
            };
            let Some(namespace) = self.find(unqualify(&piece.group).0) else { continue };
            let (start, account) = (Instant::now(), self.resources.ledger.account(Share::Maintenance));
            let (scope, rows) = (Scope { account, ..Scope::default() }, piece.rows.0.unpack());
            let _memory = scope.account.charge(rows.memory() as u64);
            let filled = timeout(
                self.settings().write_timeout,
                self.fill_gaps(&namespace, &scope, rows, &election, &piece.replica),
            );
            match filled.await.unwrap_or(Err(model::Error::Busy(model::Busy::WriteTimeout).into())) {
                Ok(stored) => {
                    self.resources.metrics.stored(&stored);
                    match piece.replica == election.replica {
                        true => self.held.lock().advance(&election, piece.range.max.0),
                        // A standby rarely fills a gap, so checking it takes at most a fifth of the time.
                        false => sleep(4 * start.elapsed().min(INTERVAL)).await,
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, namespace = namespace.name, group = unqualify(&piece.group).1, "cannot store held samples yet");
                    self.held.lock().restore(self.running_ms(), piece);
                    sleep(INTERVAL).await;
                }
            }
        }
    }
}
