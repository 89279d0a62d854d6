//! Stores the samples of a replica that their series lack, during the request or after they were held.

use super::compare::{Comparison, Sorted};
use super::gaps::Check;
use super::record::Record;
use super::scrapes::Wait;
use super::standby::Piece;
use super::{Held, INTERVAL, Senders, group_key, split_key};
use crate::Error;
use crate::namespace::Namespace;
use crate::resources::Scope;
use crate::write::{Origin, Pipeline, Ticket};
use api::{Problem, ProblemKind};
use ingest::pairs::{Packed, Part, range_of};
use ingest::{Counted, Stored};
use model::{Batch, Labels, SeriesId, Share, Sink, TimeRange};
use std::sync::Arc;
use std::time::Duration;

/// Limit on how far progress can be in the future, so that one wrong timestamp cannot hide a failure.
const AHEAD_MAX_MS: i64 = 10_000;
/// Time in the future from which samples are not held and are no progress, because the storage rejects them by default.
const FUTURE_MS: i64 = 600_000;
/// Age from which imported samples do not wait for the elected replica.
const HISTORY_MS: i64 = 900_000;
/// Time that a stopping node leaves the elected replicas to reach other nodes, and the timeout for its held samples.
const STOP_DELAY: Duration = Duration::from_secs(5);
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

impl Pipeline {
    /// Completes a write whose unchecked samples are durable. Returns the samples that were accepted but not stored.
    pub(in crate::write) async fn finish_senders(
        &self,
        ticket: &Ticket,
        namespace: &Namespace,
        senders: Senders,
        stored: &mut Stored,
    ) -> Result<Counted, Error> {
        let pairs = &self.pairs;
        let mut skipped = Counted::default();
        let mut outcome = Ok(());
        for (Part { group, replica, range, mut moved, .. }, election) in senders {
            let latest_ms = |ahead_ms| self.env.clock().bounds(None, ahead_ms).1;
            let is_future = range.min.0 > latest_ms(FUTURE_MS);
            let is_history =
                ticket.origin == Origin::Import && range.max.0 < self.env.clock().now().0 - HISTORY_MS;
            let is_elected = replica == election.replica;
            let piece = Piece {
                group: group_key(&namespace.id, &group),
                replica,
                range,
                probe: None,
                bytes: 0,
                rows: (),
            };
            let now_ms = pairs.running_ms();
            let mut check = Check { is_repeated: true, ..pairs.held.lock().check(now_ms, &piece, &election) };
            if !is_elected {
                check.is_final = is_future || is_history;
                check.wait = check.wait.filter(|_| !check.is_final);
            }
            let Piece { group, replica, .. } = piece;
            let series = moved.series.len();
            skipped.samples += moved.timestamps.len() as u64;
            skipped.histograms += moved.histograms.len() as u64;
            if !moved.series.is_empty() && (check.is_final || range.min.0 <= check.complete_ms) {
                let from_ms = pairs.held.lock().fills_from_ms(now_ms, &election);
                self.env.sleep(Duration::from_millis(from_ms.saturating_sub(now_ms))).await;
                let ticket = ticket.derive(Origin::Failover, ticket.scope.clone());
                let (filled, sorted) = self.fill_gaps(&ticket, moved, &group, &replica, check).await?;
                skipped.samples -= filled.written.samples;
                skipped.histograms -= filled.written.histograms;
                stored.add(filled);
                moved = sorted.undecided;
            }
            if is_elected && !is_future {
                pairs.held.lock().advance(&election, range.max.0.min(latest_ms(AHEAD_MAX_MS)));
            } else if !moved.series.is_empty() {
                // A standby whose clock is ahead must not seem to have overtaken the elected replica.
                let range = TimeRange::new(range.min.0.min(latest_ms(0)), range.max.0.min(latest_ms(0)));
                let probe =
                    moved.series.iter().min_by_key(|one| one.id).map(|one| (one.id, range_of(&moved, one)));
                let rows = self.pack(moved, ticket.derive(Origin::Standby, Scope::default()), series);
                let bytes = rows.memory.bytes();
                outcome = outcome.and(pairs.hold(Piece { group, replica, range, probe, bytes, rows }));
            }
        }
        outcome.map(|()| skipped)
    }

    fn pack(&self, rows: Batch, ticket: Ticket, series: usize) -> Held {
        let rows = Packed::new(rows);
        let memory =
            self.env.resources.ledger.charge(Share::Writes, (rows.memory() + size_of::<Ticket>()) as u64);
        Held { rows, series, ticket, memory }
    }

    pub(crate) async fn store_held_samples(self: Arc<Self>) {
        loop {
            if self.store_held_piece().await.is_none() {
                self.env.sleep(INTERVAL).await;
            }
        }
    }

    /// Stores the held samples that their series lack, because the node stops.
    pub(crate) async fn finish_held_samples(&self) {
        let is_empty = async || {
            let _storing = self.pairs.storing.lock().await;
            self.pairs.held.lock().is_empty()
        };
        let finish = async {
            if !is_empty().await && self.env.cluster.view().nodes.len() > 1 {
                self.env.sleep(STOP_DELAY).await;
            }
            while !is_empty().await {
                self.pairs.held.lock().stop();
                self.env.sleep(INTERVAL / 10).await;
            }
        };
        if self.env.within(STOP_TIMEOUT, finish).await.is_none() {
            tracing::warn!("the last samples of standby replicas are dropped without a check");
        }
    }

    /// Returns `None` if no piece is due, or after a failure.
    async fn store_held_piece(&self) -> Option<()> {
        let pairs = &self.pairs;
        let _storing = pairs.storing.lock().await;
        let elections = pairs.elections();
        let (mut held, check) = pairs.held.lock().take_due(pairs.running_ms(), &elections)?;
        let Piece { group, replica, range, rows, .. } = &held.piece;
        let election = elections.get(group).filter(|election| election.replica == *replica);
        let (namespace, name) = split_key(group);
        if self.catalog.find(namespace).is_none_or(|found| group_key(&found.id, name) != *group) {
            return Some(());
        }
        let mut ticket = rows.ticket.clone();
        ticket.scope.account = self.env.resources.ledger.account(Share::Maintenance);
        let batch = rows.rows.unpack();
        let is_overdue = !check.is_final && range.max.0 <= check.complete_ms.saturating_add(AHEAD_MAX_MS);
        let filled = self.fill_gaps(&ticket, batch, group, replica, check);
        let sorted = match self.in_time(self.env.settings().write_timeout, filled).await {
            Ok((_, sorted)) => sorted,
            Err(error) => {
                tracing::debug!(%error, namespace, group = name, "cannot store held samples yet");
                held.has_failed = true;
                pairs.held.lock().restore(pairs.running_ms(), held);
                return None;
            }
        };
        if let Some(election) = election {
            pairs.held.lock().advance(election, range.max.0);
        } else if is_overdue && sorted.unmatched == rows.series {
            self.detector.suggest("ha_group_labels", || {
                let cause = format!(
                    "the standby replica {replica:?} of {name} sends series that the elected one lacks, which are stored up to minutes late"
                );
                let fix = "if they are different shards, add a label for the shard to `ha_group_labels`";
                Problem::new(ProblemKind::Suggestion, cause, fix).in_namespace(namespace)
            });
        }

        let pack = |rest, rows: &Held| self.pack(rest, rows.ticket.clone(), rows.series);
        if !sorted.deferred.series.is_empty() {
            let rows = pack(sorted.deferred, &held.piece.rows);
            pairs.held.lock().defer(pairs.running_ms(), &held, rows.memory.bytes(), rows);
        }
        if !sorted.undecided.series.is_empty() {
            held.piece.rows = pack(sorted.undecided, &held.piece.rows);
            held.piece.bytes = held.piece.rows.memory.bytes();
            pairs.held.lock().restore(pairs.running_ms(), held);
        }
        Some(())
    }

    /// Stores the samples that their series lack, and waits until they are durable.
    async fn fill_gaps(
        &self,
        ticket: &Ticket,
        rows: Batch,
        group: &str,
        replica: &str,
        check: Check,
    ) -> Result<(Stored, Sorted), Error> {
        let _memory = ticket.scope.account.charge(3 * rows.memory() as u64);
        let settings = self.env.settings();
        let namespace = self.catalog.resolve(&ticket.scope.namespace).await?;
        self.env.cluster.before_read(settings.write_timeout).await?;
        let source =
            self.queries.plan_stored(&namespace).open_cluster(&self.env.cluster, settings.write_timeout);
        let account = self.env.resources.ledger.account(Share::Queries);
        let env = self.env.clone();
        let pairs = self.pairs.clone();
        let group = group.to_owned();
        let replica = replica.to_owned();
        let compare = move || {
            let sender = env.engine.key().hash(replica.as_bytes());
            let bound =
                |series: SeriesId, time| pairs.cadences.lock().observe((series.0 ^ sender.0) as u64, time);
            // A copy, because a lookup for each sample would compete with the writes for the lock.
            let scrapes = pairs.held.lock().progress().scrapes().clone();
            let record = Record::new(&scrapes, env.engine.key(), &group, &replica);
            let mut comparison = Comparison::new(&rows, &check, &record, &bound, &settings.ingest);
            if !check.is_final {
                let view = env.cluster.view();
                comparison.with_replica(&*env.engine, &view.held_by(view.me), namespace.name());
            }
            let prefix = model::namespace::prefix(namespace.name());
            let target = |up: &Labels| env.engine.key().hash(&[&prefix, up.as_bytes()].concat()).0 as u64;
            let filled = |up: &Labels| pairs.held.lock().progress().filled(target(up));
            let sorted = match comparison.with_cluster(
                &source,
                &namespace.config.ha_group_labels,
                &filled,
                &account,
            ) {
                // A retry would fail again, and samples that overlap are better than none.
                Err(model::Error::Limit { .. }) => Sorted { missing: rows, ..Sorted::default() },
                sorted => sorted?,
            };
            if matches!(check.wait, Some(Wait::Running { .. } | Wait::Stopping { .. })) {
                pairs.held.lock().record_scrapes(&sorted.missing_scrapes);
                for (up, range) in &sorted.missing_up {
                    pairs.held.lock().record_fill(target(up), *range);
                }
            }
            Ok::<_, model::Error>(sorted)
        };
        let sorted = self.env.blocking("held samples", compare).await??;
        match sorted.missing.series.is_empty() {
            true => Ok((Stored::nothing(), sorted)),
            false => Ok((self.write_batch(ticket, &sorted.missing).await?, sorted)),
        }
    }
}
