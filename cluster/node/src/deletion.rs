//! Cluster-wide deletion of series.

use super::{Error, Node};
use cluster_control::ControlError;
use cluster_core::placement::NodeId;
use cluster_core::state::{Command, Fault, Outcome, RECORD_BYTES_MAX, Refusal};
use cluster_core::view::is_wipe;
use cluster_core::view::{Health, View};
use model::Deletion;

/// Timeout for all live nodes to apply a deletion. Progress is polled every [`LOOK_MS`].
const MADE_WITHIN_MS: u64 = 10_000;
const LOOK_MS: u64 = 50;

impl Node {
    /// Deletes, on all nodes, the existing samples that `deletion` selects. A node that is down deletes them before it
    /// serves requests again. `id` identifies `request`, from which a repetition may derive another `deletion`; see
    /// [`Node::propose_once`].
    ///
    /// Waits a while for the live nodes to apply the deletion, and returns the addresses of those that have not.
    ///
    /// # Errors
    /// Fails if the deletion is not known to be committed, or if a node does not support deletions.
    pub async fn delete_for(
        &self,
        id: Option<&[u8]>,
        request: &Deletion,
        deletion: &Deletion,
    ) -> Result<Vec<String>, Error> {
        self.await_outcome(self.commit_deletion(id, request, deletion).await?).await
    }

    /// Like [`Node::delete_for`], for several deletions. Nodes apply them in order, so it waits only for the last.
    pub async fn delete_all(&self, deletions: &[Deletion]) -> Result<Vec<String>, Error> {
        let Some((last, others)) = deletions.split_last() else { return Ok(Vec::new()) };
        for deletion in others {
            self.commit_deletion(None, deletion, deletion).await?;
        }
        self.delete_for(None, last, last).await
    }

    async fn commit_deletion(
        &self,
        id: Option<&[u8]>,
        request: &Deletion,
        deletion: &Deletion,
    ) -> Result<Outcome, Error> {
        let token = id.map(|id| self.token(id, &Command::DeleteSeries { deletion: request.encode() }));
        let deletion = deletion.encode();
        if deletion.len() > RECORD_BYTES_MAX {
            let text = format!(
                "the selectors of one deletion must have at most {RECORD_BYTES_MAX} bytes; split the request"
            );
            return Err(Refusal::new(Fault::Limit, text).into());
        }
        self.catch_up().await?;
        self.propose_as(token, Command::DeleteSeries { deletion }).await
    }

    /// Like [`Node::delete_for`], unless `namespace` has lost the [fingerprint](View::fingerprint) that it has in `view`.
    pub async fn delete_if_unchanged(
        &self,
        view: &View,
        namespace: &str,
        deletion: &Deletion,
    ) -> Result<(), Error> {
        let command = Command::IfUnchanged {
            namespace: namespace.to_owned(),
            fingerprint: view.fingerprint(namespace),
            patch: None,
            deletion: Some(deletion.encode()),
        };
        self.await_outcome(self.propose(command).await?).await.map(drop)
    }

    async fn await_outcome(&self, outcome: Outcome) -> Result<Vec<String>, Error> {
        let Outcome::Record { id: number, .. } = outcome else {
            return Err(Refusal::invalid("BUG: a deletion has no number").into());
        };
        Ok(self.await_deletion(number as i64).await)
    }

    /// Waits a while for the live nodes to apply the deletion `number`. Returns the addresses of those that have not.
    pub async fn await_deletion(&self, number: i64) -> Vec<String> {
        let performer = &self.shared.performer;
        let end_ms = performer.now_ms() + MADE_WITHIN_MS;
        let mut view = self.view();
        loop {
            // Keep the first view that has the deletion. While shards move, no report may ever have the latest epoch.
            if view.deleted < number {
                view = self.view();
            }
            let late = self.still_deleting(&view, number);
            if late.is_empty() || performer.now_ms() >= end_ms {
                return late;
            }
            performer.pause(LOOK_MS).await;
        }
    }

    /// Waits a while until this node's Raft log no longer contains the selectors of the deletions so far, and returns
    /// whether that happened. The selectors are kept until every holder of a replica has applied them.
    pub async fn await_deletions_erased(&self) -> bool {
        let (shared, last) = (&self.shared, self.view().deleted);
        let erased = async {
            shared
                .view_where(|view| view.deletions.iter().all(|one| one.number > last || is_wipe(one)))
                .await;
            // The compacted Raft log was queued for writing before the view changed. Wait until it is written.
            let mut progress = shared.log_progress.subscribe();
            let (queued, _) = *progress.borrow();
            progress.wait_for(|(_, written)| *written >= queued).await.is_ok()
        };
        shared.performer.within(MADE_WITHIN_MS, erased).await == Some(true)
    }

    /// Returns the addresses of the nodes that may still answer without deletion `number`.
    fn still_deleting(&self, view: &View, number: i64) -> Vec<String> {
        let health = self.shared.health.lock().clone();
        let seen = |node: NodeId| health.nodes.iter().find(|(other, _)| *other == node).map(|(_, seen)| seen);
        let may_lack = |node: &NodeId| match *node == view.me {
            true => view.deleted < number,
            false => seen(*node).is_none_or(|seen| seen.beat.epoch < view.epoch()),
        };
        // After a restart or an election, live nodes may not be known as such yet.
        let may_answer = |node: NodeId| {
            let mut shards =
                (0..view.shards()).map(|shard| view.placement.holding(model::Shard(shard as u16)));
            shards.any(|holders| {
                holders.contains(&node)
                    && 2 * holders.iter().filter(|one| may_lack(one)).count() > holders.len()
            })
        };
        let is_late = |node: NodeId| {
            may_lack(&node)
                && (node == view.me
                    || seen(node).is_some_and(|seen| seen.health == Health::Up)
                    || may_answer(node))
        };
        let late = view.nodes.iter().filter(|(node, _)| is_late(**node));
        late.map(|(_, peer)| peer.address.clone()).collect()
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        Error::Control(ControlError::Refused(refusal))
    }
}
