//! Effects of starting, finishing and cancelling jobs on the state.

use super::*;
use crate::jobs::{ACTIVE_MAX, Kind, OVER_MAX, Stage, Step, TEXT_BYTES_MAX};
use planted::plant;

fn conflict(text: String) -> Refusal {
    Refusal::new(Fault::Conflict, text)
}

impl State {
    pub(super) fn start_job(
        &mut self,
        (kind, lost): (&Kind, bool),
        epoch: Option<u64>,
        at_ms: u64,
        by: &str,
        (copies, bytes): (u64, u64),
    ) -> Result<Outcome, Refusal> {
        if by.len() > TEXT_BYTES_MAX {
            return Err(Refusal::invalid(format!(
                "the requester's name must have at most {TEXT_BYTES_MAX} bytes"
            )));
        }
        // Check for a retry before checking the epoch, which the original request may itself have advanced.
        let previous = self.previous_answer(kind, lost);
        plant!(BeginTwice, let previous = None);
        if let Some(answer) = previous {
            return answer;
        }
        let now = self.placement.epoch();
        plant!(SkipOperationEpoch, let epoch = None);
        if let Some(seen) = epoch.filter(|seen| *seen != now) {
            return Err(conflict(format!(
                "the request is based on epoch {seen} of the placement, which is now at epoch {now}; review the plan \
                 and try again"
            )));
        }
        // `begin` can fail halfway, so keep a copy to roll back to.
        let before = (self.nodes.clone(), self.jobs.clone());
        let id = match self.begin(kind, lost, at_ms) {
            Ok(id) => id,
            Err(refusal) => {
                (self.nodes, self.jobs) = before;
                return Err(refusal);
            }
        };
        if let Some(job) = id.and_then(|id| self.jobs.all.get_mut(&id)) {
            job.revision += 1;
            (job.copies, job.bytes) = (copies, bytes);
            return Ok(Outcome::Record { id: id.unwrap_or_default(), revision: job.revision });
        }
        self.jobs.given += 1;
        let (id, revision) = (self.jobs.given, 1);
        let (kind, by) = (*kind, by.to_owned());
        let job = Job {
            revision,
            kind,
            stage: Stage::Running,
            created_ms: at_ms,
            finished_ms: 0,
            by,
            copies,
            bytes,
        };
        self.jobs.all.insert(id, job);
        self.forget_jobs();
        Ok(Outcome::Record { id, revision })
    }

    /// Returns the result for a repeated request, if the job is active or is done and still in effect. Clients retry
    /// when they do not know whether a request arrived.
    pub(super) fn previous_answer(&self, kind: &Kind, lost: bool) -> Option<Result<Outcome, Refusal>> {
        let is = |node: NodeId, state: NodeState| self.node_state(node) == Ok(state);
        let same = |job: &Job| match (job.kind, *kind) {
            (Kind::ReplicationFactor { to, .. }, Kind::ReplicationFactor { to: wanted, .. }) => to == wanted,
            (known, wanted) => known == wanted,
        };
        // Whether the job's initial effect is already in place.
        let is_so = match *kind {
            Kind::Add(node) => self.node_state(node).is_ok_and(NodeState::has_share),
            Kind::Drain(node) => is(node, NodeState::Draining),
            Kind::Remove(node) | Kind::Replace { old: node, .. } if lost => is(node, NodeState::Gone),
            Kind::Remove(node) | Kind::Replace { old: node, .. } => {
                is(node, NodeState::Gone) || is(node, NodeState::Draining)
            }
            Kind::Heal(node) => !lost || is(node, NodeState::Lost),
            Kind::ReplicationFactor { to, .. } => to == self.replication_factor,
            Kind::Rebalance => true,
        };
        let stands = |job: &Job| match job.stage {
            Stage::Running | Stage::Paused => true,
            // A new request for a rebalance or a heal starts a new job.
            Stage::Done => !matches!(job.kind, Kind::Rebalance | Kind::Heal(_)),
            Stage::Cancelled | Stage::Failed(_) => false,
        };
        let found = self.jobs.all.iter().rev().find(|(_, job)| same(job) && stands(job)).filter(|_| is_so);
        if let Some((id, job)) = found {
            return Some(Ok(Outcome::Record { id: *id, revision: job.revision }));
        }
        // Old jobs are pruned, but removed nodes and their replacements are remembered.
        let (Kind::Remove(node) | Kind::Replace { old: node, .. }) = *kind else { return None };
        let heir = self.nodes.get(&node).filter(|node| node.state == NodeState::Gone)?.gone.heir;
        match (kind, heir) {
            (Kind::Replace { new, .. }, Some(heir)) if heir != *new => Some(Err(conflict(format!(
                "node {node} was permanently removed and replaced by node {heir}; replace that node instead"
            )))),
            (Kind::Replace { .. }, None) => None,
            _ => Some(Ok(Outcome::Done)),
        }
    }

    /// Checks that a job may start and applies its initial effect, without recording the job. Returns the id of an
    /// active job that takes over the request, if any. May leave partial changes on failure.
    pub(super) fn begin(&mut self, kind: &Kind, lost: bool, at_ms: u64) -> Result<Option<u64>, Refusal> {
        let becomes = |(_, job): &(&u64, &Job)| lost && job.is_active() && kind.is_lost_form_of(&job.kind);
        if let Some((id, job)) = self.jobs.all.iter().find(becomes) {
            let (id, kind) = (*id, job.kind);
            if let Some(node) = kind.leaving() {
                self.remove_permanently(node, &kind, at_ms)?;
            }
            return Ok(Some(id));
        }
        let outdone = |(_, job): &(&u64, &Job)| job.is_active() && kind.supersedes(lost, &job.kind);
        let outdone: Vec<u64> = self.jobs.all.iter().filter(outdone).map(|(id, _)| *id).collect();
        for id in &outdone {
            plant!(KeepOutdone, break);
            let Some(job) = self.jobs.all.get_mut(id) else { continue };
            (job.stage, job.revision, job.finished_ms) = (Stage::Cancelled, job.revision + 1, at_ms);
            // The superseded job's replacement node is no longer needed. Its outgoing node still leaves.
            if let Some(node) = job.kind.coming().filter(|node| kind.coming() != Some(*node)) {
                self.give_up(node)?;
            }
        }
        let active = self.jobs.all.iter().filter(|(id, job)| job.is_active() && !outdone.contains(id));
        if active.clone().count() >= ACTIVE_MAX {
            return Err(Refusal::new(
                Fault::Limit,
                format!("at most {ACTIVE_MAX} jobs can be active at a time"),
            ));
        }
        for (id, job) in active {
            if let Some(why) = kind.conflicts_with(&job.kind) {
                return Err(conflict(format!(
                    "job {id} ({}) is active and {why}: wait until it is done (`sarsen jobs watch {id}`), or cancel \
                     it (`sarsen jobs cancel {id}`)",
                    job.kind
                )));
            }
        }
        self.perform(kind, lost, at_ms)?;
        Ok(None)
    }

    /// Applies a job's initial effect.
    fn perform(&mut self, kind: &Kind, lost: bool, at_ms: u64) -> Result<(), Refusal> {
        match *kind {
            Kind::Add(node) => self.take_in(node),
            Kind::Drain(node) => self.empty(node, kind),
            Kind::Remove(node) => self.send_away(node, lost, kind, at_ms),
            Kind::Replace { old, new } => {
                if old == new {
                    return Err(Refusal::invalid(format!("node {old} cannot replace itself")));
                }
                let state = self.node_state(new)?;
                if !matches!(state, NodeState::Joining | NodeState::Up) {
                    return Err(conflict(format!(
                        "node {new} is {state:?} and takes no copies; start another with --join and an empty data directory"
                    )));
                }
                self.set_node_state(new, NodeState::Up)?;
                self.send_away(old, lost, kind, at_ms)
            }
            Kind::Rebalance => Ok(()),
            Kind::ReplicationFactor { from, to } => {
                if from != self.replication_factor {
                    return Err(conflict(format!(
                        "the replication factor is {} now, not {from}; review the plan and try again",
                        self.replication_factor
                    )));
                }
                if to == from {
                    return Err(Refusal::invalid(format!("the replication factor is {to} already")));
                }
                self.change(&Command::SetReplicationFactor { factor: to }).map(drop)
            }
            Kind::Heal(node) if lost => self.lose(node),
            Kind::Heal(node) => self.node_state(node).map(drop),
        }
    }

    fn node_state(&self, id: NodeId) -> Result<NodeState, Refusal> {
        let node = self.nodes.get(&id);
        node.map(|node| node.state)
            .ok_or_else(|| Refusal::new(Fault::NotFound, format!("there is no node {id}")))
    }

    /// Sets the node to `Up`, so that it gets a share of the replicas.
    fn take_in(&mut self, id: NodeId) -> Result<(), Refusal> {
        match self.node_state(id)? {
            NodeState::Up | NodeState::Away => Err(conflict(format!(
                "node {id} already accepts shard copies; `sarsen cluster rebalance` shows whether any copies \
                 need to move"
            ))),
            NodeState::Lost => Err(conflict(format!(
                "node {id} is lost: it has been unreachable for too long, and receives shard copies again automatically when \
                 it returns"
            ))),
            _ => self.set_node_state(id, NodeState::Up).map(drop),
        }
    }

    /// Starts draining the node. Fails if no other node can take its replicas.
    fn empty(&mut self, id: NodeId, kind: &Kind) -> Result<(), Refusal> {
        let state = self.node_state(id)?;
        if state == NodeState::Lost {
            return Err(conflict(format!(
                "node {id} is lost, and its copies are being rebuilt elsewhere; wait until it is back, or remove or \
                 replace it permanently (--lost)"
            )));
        }
        let others = self.nodes.iter().filter(|(other, node)| **other != id && node.state.has_share());
        if others.count() == 0 {
            return Err(conflict(format!(
                "there is no other node to take the copies of node {id}: add one first (`sarsen server --join`)"
            )));
        }
        if state == NodeState::Joining && matches!(kind, Kind::Drain(_)) {
            return Err(conflict(format!("node {id} is joining and holds nothing; remove it instead")));
        }
        self.set_node_state(id, NodeState::Draining).map(drop)
    }

    /// Marks the node as lost without the usual delay, because the requester knows that it will not return soon.
    fn lose(&mut self, id: NodeId) -> Result<(), Refusal> {
        match self.node_state(id)? {
            NodeState::Lost => Ok(()),
            NodeState::Up | NodeState::Away => self.set_node_state(id, NodeState::Lost).map(drop),
            NodeState::Joining => {
                Err(conflict(format!("node {id} is joining and holds nothing that could be healed")))
            }
            NodeState::Draining => Err(conflict(format!(
                "node {id} is being drained, so it needs no healing; if it never comes back, remove or replace it (--lost)"
            ))),
            NodeState::Gone => Err(Refusal::invalid(format!(
                "node {id} was permanently removed, and its copies are rebuilt automatically"
            ))),
        }
    }

    /// Drains an incoming node that is no longer needed, provided that other nodes can take its replicas.
    fn give_up(&mut self, id: NodeId) -> Result<(), Refusal> {
        let others = self.nodes.iter().any(|(other, node)| *other != id && node.state.has_share());
        match self.node_state(id)? {
            NodeState::Up if others => self.set_node_state(id, NodeState::Draining).map(drop),
            _ => Ok(()),
        }
    }

    /// Marks the node as permanently removed and records its replacement.
    fn remove_permanently(&mut self, id: NodeId, kind: &Kind, at_ms: u64) -> Result<(), Refusal> {
        if self.node_state(id)? == NodeState::Gone {
            return Ok(());
        }
        self.set_node_state(id, NodeState::Gone)?;
        // The replacement may already have been removed.
        let heir = kind.coming().filter(|heir| self.node_state(*heir) != Ok(NodeState::Gone));
        if let Some(node) = self.nodes.get_mut(&id) {
            node.gone = Gone { at_ms, heir };
        }
        Ok(())
    }

    fn send_away(&mut self, id: NodeId, lost: bool, kind: &Kind, at_ms: u64) -> Result<(), Refusal> {
        match self.node_state(id)? {
            NodeState::Gone => Ok(()),
            _ if lost => self.remove_permanently(id, kind, at_ms),
            _ => self.empty(id, kind),
        }
    }

    pub(super) fn change_job(
        &mut self,
        id: u64,
        revision: u64,
        step: &Step,
        at_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let Some(job) = self.jobs.all.get(&id) else {
            return Err(Refusal::new(
                Fault::NotFound,
                format!("there is no job {id}; `sarsen jobs list` shows them"),
            ));
        };
        let kind = job.kind;
        if !job.is_active() {
            return Err(conflict(format!("job {id} ({kind}) is {} already", job.stage.word())));
        }
        if job.revision != revision {
            return Err(conflict(format!(
                "job {id} ({kind}) was changed concurrently; check its state and try again"
            )));
        }
        let stage = match step {
            Step::Pause => Stage::Paused,
            Step::Resume => Stage::Running,
            Step::Cancel => {
                self.undo(id, &kind)?;
                Stage::Cancelled
            }
            Step::Finish => {
                self.end(&kind, at_ms)?;
                Stage::Done
            }
            Step::Fail(why) if why.len() > TEXT_BYTES_MAX => {
                return Err(Refusal::invalid(format!("a reason must have at most {TEXT_BYTES_MAX} bytes")));
            }
            Step::Fail(why) => Stage::Failed(why.clone()),
        };
        let revision = revision + 1;
        if let Some(job) = self.jobs.all.get_mut(&id) {
            (job.stage, job.revision) = (stage, revision);
            job.finished_ms = if job.is_active() { 0 } else { at_ms };
        }
        self.forget_jobs();
        Ok(Outcome::Record { id, revision })
    }

    /// Reverts a cancelled job: its outgoing node stays and its incoming node drains. Fails if the job's node has
    /// already been removed or, for a heal job, is still lost.
    fn undo(&mut self, id: u64, kind: &Kind) -> Result<(), Refusal> {
        if let Kind::Remove(node) | Kind::Replace { old: node, .. } = kind
            && self.node_state(*node)? == NodeState::Gone
        {
            return Err(conflict(format!(
                "node {node} was permanently removed, and its copies are rebuilt with or without job {id}; `sarsen \
                 jobs pause {id}` pauses the rebuild"
            )));
        }
        if let Kind::Heal(node) = kind
            && self.node_state(*node)? == NodeState::Lost
        {
            return Err(conflict(format!(
                "node {node} is lost, and its copies are rebuilt with or without job {id}; `sarsen jobs pause {id}` \
                 pauses the rebuild"
            )));
        }
        if let Kind::ReplicationFactor { from, .. } = kind {
            self.change(&Command::SetReplicationFactor { factor: *from })?;
        }
        // Revert only nodes that are still in the state that the job set. Later changes take precedence.
        let is = |state: &State, node: NodeId, expected| state.node_state(node) == Ok(expected);
        let leaving = kind.leaving().filter(|node| is(self, *node, NodeState::Draining));
        let coming = kind.coming().filter(|node| is(self, *node, NodeState::Up));
        if let Some(node) = leaving {
            self.set_node_state(node, NodeState::Up)?;
        }
        coming.map_or(Ok(()), |node| self.give_up(node))
    }

    fn end(&mut self, kind: &Kind, at_ms: u64) -> Result<(), Refusal> {
        let Some(node) = kind.empties() else { return Ok(()) };
        if self.placement.is_held_by(node) {
            return Err(conflict(format!("node {node} still holds copies")));
        }
        match kind {
            Kind::Remove(_) | Kind::Replace { .. } => self.remove_permanently(node, kind, at_ms),
            _ => Ok(()),
        }
    }

    /// Prunes finished jobs down to the most recent `OVER_MAX`.
    fn forget_jobs(&mut self) {
        let over = self.jobs.all.iter().filter(|(_, job)| !job.is_active());
        let mut over: Vec<(u64, u64)> = over.map(|(id, job)| (job.finished_ms, *id)).collect();
        over.sort_unstable();
        let surplus = over.len().saturating_sub(OVER_MAX);
        over.into_iter().take(surplus).for_each(|(_, id)| drop(self.jobs.all.remove(&id)));
    }
}
