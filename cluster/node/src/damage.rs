//! Retries this node's quarantined files, and keeps its [gaps](cluster_core::gaps) in step with its damage.
//!
//! The bad pages of a large block are requested while it is still in use. For each damage record, in this order:
//!
//! 1. The file is read again, at intervals, for as long as it has a record. Meanwhile repair pulls rows from the peers.
//! 2. Once the peers are exhausted, the file's bad pages are requested from their files, damaged or not.
//! 3. If the record is still open, the cluster gets a gap.

use super::performer::Thread;
use super::shared::Shared;
use super::{Error, Subject};
use cluster_core::gaps::{self, Gap, Key};
use cluster_core::state::Command;
use cluster_core::stop::Stop;
use cluster_replication::repair::pages;
use model::{BlockPage, Damage, Recovery, Replica};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Interval between checks of the damage records.
const INTERVAL_MS: u64 = 1_000;
/// Minimum interval between attempts to recover a file, or to change the gaps.
const RETRY_MS: u64 = 5_000;
/// Repeated attempts take at most one part in this many of the time.
const IDLE_FACTOR: u64 = 20;
/// Maximum number of pages that one attempt requests.
const PAGES_MAX: usize = 256;
/// Timeout for a peer's pages.
const TIMEOUT_MS: u64 = 5_000;
/// Maximum number of gaps in one command.
const BATCH_MAX: usize = 1024;

/// The state of the attempts to recover one damage record.
#[derive(Clone, Copy, Default)]
struct Attempts {
    /// The time at which the last attempt ended, and how long it read the file.
    last: Option<(u64, u64)>,
    /// Whether the last attempt, with the peers exhausted, has found nothing more to fetch.
    is_in_vain: bool,
    /// Number of bad pages to skip, because the last attempts have requested them.
    skipped: usize,
    /// Number of bad pages at the last attempt.
    bad_pages: Option<usize>,
}

pub(super) async fn follow(shared: Arc<Shared>) {
    let _watched = shared.watch("the recovery of damage");
    let data = shared.open_data();
    let replica = data.replica.clone();
    shared
        .responders
        .lock()
        .insert(Subject::Pages as u8, Arc::new(move |question| pages::answer(&*replica, question)));
    let mut attempts = BTreeMap::<u64, Attempts>::new();
    let mut last_error = None;
    let mut heal_at_ms = 0;
    loop {
        shared.performer.pause(INTERVAL_MS).await;
        let mut records = data.replica.damage();
        let began_ms = shared.performer.now_ms();
        if heal_at_ms <= began_ms && records.iter().any(Damage::is_pending) {
            shared.heal_pages().await;
            heal_at_ms = began_ms + RETRY_MS.max((shared.performer.now_ms() - began_ms) * IDLE_FACTOR);
        }
        records.retain(|damage| !damage.is_pending());
        let known = std::mem::take(&mut attempts);
        for damage in &records {
            let mut state = known.get(&damage.number).copied().unwrap_or_default();
            let is_exhausted = data.exhausted.lock().contains(&damage.number);
            let delay_ms = |read_ms| RETRY_MS.max(read_ms * IDLE_FACTOR * records.len() as u64);
            let due_ms = state.last.map_or(0, |(ended_ms, read_ms)| ended_ms + delay_ms(read_ms));
            if due_ms <= shared.performer.now_ms() || is_exhausted && !state.is_in_vain {
                shared.recover(damage, is_exhausted, &mut state).await;
            }
            attempts.insert(damage.number, state);
        }
        let is_lost = |damage: &Damage| attempts.get(&damage.number).is_some_and(|state| state.is_in_vain);
        let error = shared.update_gaps(is_lost).await.err().map(|error| error.to_string());
        if let Some(error) = &error {
            if last_error.as_ref() != Some(error) {
                tracing::warn!(error, "cannot update the cluster's list of gaps; retrying");
            }
            shared.performer.pause(RETRY_MS).await;
        }
        last_error = error;
    }
}

impl Shared {
    /// Runs blocking work on the replica.
    async fn on_replica<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Replica) -> Result<T, model::Error> + Send + 'static,
    ) -> Result<T, String> {
        let replica = self.open_data().replica.clone();
        let outcome = self.performer.run(Thread::Any, move || work(&*replica)).await;
        outcome.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    /// Restores the bad pages of the blocks that are still in use.
    async fn heal_pages(&self) {
        let pages = self.on_replica(|replica| Ok(replica.bad_pages())).await.unwrap_or_default();
        for page in pages.into_iter().take(PAGES_MAX) {
            if self.fetch_page(Damage::PENDING, page).await {
                self.open_data().recovered.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(
                    shard = page.shard.0,
                    offset = page.at,
                    "restored a damaged page of a block from another copy"
                );
            }
        }
    }

    /// Makes one attempt to recover the samples of a damage record.
    async fn recover(&self, damage: &Damage, is_exhausted: bool, state: &mut Attempts) {
        let number = damage.number;
        let began_ms = self.performer.now_ms();
        let recovery = self.on_replica(move |replica| replica.recover(number)).await;
        let now_ms = self.performer.now_ms();
        state.last = Some((now_ms, now_ms - began_ms));
        let pages = match recovery {
            Ok(Recovery::Lacks(pages)) => pages,
            Ok(Recovery::Complete) => {
                self.open_data().recovered.fetch_add(1, Ordering::Relaxed);
                return tracing::info!(shard = damage.shard.0, was = damage.what, "damaged samples are back");
            }
            Err(error) => {
                tracing::debug!(shard = damage.shard.0, error, "a quarantined file is still unreadable");
                Vec::new()
            }
        };
        if is_exhausted {
            let mut restored = 0;
            for page in pages.iter().skip(state.skipped).take(PAGES_MAX) {
                restored += usize::from(self.fetch_page(number, *page).await);
            }
            let next = state.skipped + PAGES_MAX;
            state.skipped = if next < pages.len() { next - restored } else { 0 };
            // A bad sector may stay bad although it is written.
            state.is_in_vain = restored == 0 || state.bad_pages.replace(pages.len()) == Some(pages.len());
        }
    }

    /// Requests a page from the other replicas, until one has it. Returns whether it is restored.
    async fn fetch_page(&self, number: u64, page: BlockPage) -> bool {
        let view = self.known_view();
        let question = pages::question(&page);
        let holders = view.placement.replicas(page.shard).iter().map(|replica| replica.node);
        for peer in holders.filter(|node| *node != view.me && view.answers(*node)) {
            let answer =
                self.ask_about(Subject::Pages, peer, &question, TIMEOUT_MS).await.unwrap_or_default();
            for bytes in pages::candidates(&answer) {
                if self.on_replica(move |replica| replica.restore_page(number, &page, &bytes)).await
                    == Ok(true)
                {
                    return true;
                }
            }
        }
        false
    }

    /// Gives up the damage of accepted gaps, withdraws the gaps whose damage is gone, and records the missing ones.
    async fn update_gaps(&self, is_lost: impl Fn(&Damage) -> bool) -> Result<(), Error> {
        let view = self.known_view();
        let replica = &self.open_data().replica;
        let key = |damage: &Damage| Gap::new(view.me, damage).key();
        let own = || view.gaps().filter(|(_, gap)| gap.node() == view.me);
        let accepted: BTreeSet<Key> =
            own().filter(|(_, gap)| gap.is_accepted).map(|(_, gap)| gap.key()).collect();
        for Damage { number, shard, what, .. } in
            replica.damage().into_iter().filter(|one| accepted.contains(&key(one)))
        {
            self.on_replica(move |replica| replica.mark_repaired(number)).await.map_err(Stop::other)?;
            tracing::warn!(
                shard = shard.0,
                was = what,
                "gave up damaged samples, because their gap is accepted"
            );
        }
        let damage = replica.damage();
        let open: BTreeSet<Key> = damage.iter().map(key).collect();
        let closed = own().filter(|(_, gap)| !open.contains(&gap.key()));
        let ids: Vec<u64> = closed.map(|(id, _)| id).take(BATCH_MAX).collect();
        if !ids.is_empty() {
            self.propose(None, Command::WithdrawGaps { ids }).await?;
        }
        let lost = view.uncovered(damage).into_iter().filter(is_lost).take(BATCH_MAX);
        let gaps: Vec<Gap> = lost.map(|damage| Gap::new(view.me, &damage)).collect();
        if let Some(extent) = gaps::describe(gaps.iter()) {
            let command = Command::RecordGaps { gaps };
            self.require_feature_of(&command).await?;
            self.propose(None, command).await?;
            tracing::error!(
                "samples {extent} are damaged, and no other copy is known to have them; the damaged files are kept and retried"
            );
        }
        Ok(())
    }
}
