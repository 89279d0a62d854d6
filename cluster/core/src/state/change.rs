//! Applies commands to the state.

use super::*;
use crate::placement::Change;
use crate::quorum::blocking;
use crate::stop::Reason;
use model::{Deletion, Shard};
use planted::plant;

impl State {
    pub(super) fn change(&mut self, command: &Command) -> Result<Outcome, Refusal> {
        match command {
            Command::AddNode { id, disk, incarnation, cluster, profile } => {
                self.add_node(*id, *disk, *incarnation, *cluster, profile)
            }
            Command::RegisterStart { node, disk, profile } => self.register(*node, *disk, profile),
            Command::NoteStart { node, starts, boot } => self.note_start(*node, *starts, *boot),
            Command::SetNodeState { id, state } => {
                self.is_not_leaving(*id, *state)?;
                self.set_node_state(*id, *state)
            }
            Command::AcceptLoss { loss } => self.accept_loss(loss),
            Command::ApplyNamespace { name, namespace } => self.apply_namespace(name, *namespace),
            Command::PatchNamespace { .. } => self.change(&self.resolve(command.clone())),
            Command::PatchDetails { patch } => self.patch_details(patch),
            Command::CreateNamespace { patch } => {
                self.create_namespace(patch, State::change_details_within_limit)
            }
            Command::ApplyNamespaces { changes } => self.apply_namespaces(changes),
            Command::DeleteNamespace { name } => self.delete_namespace(name),
            Command::IfUnchanged { namespace, fingerprint, patch, deletion } => {
                self.require_unchanged(namespace, *fingerprint)?;
                match (patch, deletion) {
                    (Some(patch), None) => self.patch_details(patch),
                    (None, Some(deletion)) => self.delete_series(deletion),
                    _ => Err(Refusal::invalid("a conditional command has either a patch or a deletion")),
                }
            }
            Command::AdvanceExpiry { step } => self.advance_expiry(step),
            Command::AdoptPlacement { from_epoch, placement } => self.adopt(*from_epoch, placement),
            Command::MoveShards { from_epoch, changes } => self.move_shards(*from_epoch, changes),
            Command::NoteData => {
                self.has_data = true;
                Ok(Outcome::Done)
            }
            Command::SetReplicationFactor { factor } => match factor {
                0 => Err(Refusal::invalid("the replication factor must be at least 1")),
                _ if *factor > REPLICATION_FACTOR_MAX => Err(Refusal::invalid(format!(
                    "the replication factor must be at most {REPLICATION_FACTOR_MAX}: more copies only make writes slower"
                ))),
                _ => {
                    self.replication_factor = *factor;
                    Ok(Outcome::Done)
                }
            },
            Command::PauseAutopilot { paused } => {
                self.settings.autopilot_paused = *paused;
                Ok(Outcome::Done)
            }
            Command::HoldLease { holder, ttl_ms } => self.hold_lease(holder, *ttl_ms),
            Command::EndLease { renewals } => {
                self.settings.lease.take_if(|lease| lease.renewals == *renewals);
                Ok(Outcome::Done)
            }
            Command::ThrottleMoves { bytes_per_second } => {
                self.settings.move_bytes_per_second = *bytes_per_second;
                Ok(Outcome::Done)
            }
            Command::RaiseFeatures { version } => {
                if *version < self.feature_version || *version > Feature::VERSION_MAX {
                    return Err(Refusal::invalid(format!(
                        "the feature version is {} and cannot be lowered; this release supports versions up to {}",
                        self.feature_version,
                        Feature::VERSION_MAX
                    )));
                }
                self.feature_version = *version;
                Ok(Outcome::Done)
            }
            Command::StartJob { kind, lost, epoch, at_ms, by, copies, bytes } => {
                self.start_job((kind, *lost), *epoch, *at_ms, by, (*copies, *bytes))
            }
            Command::ChangeJob { id, revision, step, at_ms } => self.change_job(*id, *revision, step, *at_ms),
            Command::Put { table, id, revision, bytes } => self.table_mut(*table).put(*id, *revision, bytes),
            Command::DeleteSeries { deletion } => self.delete_series(deletion),
            Command::PatchRules { patch } => self.patch_rules(patch),
            Command::ChangeBackups { change } => self.change_backups(change),
            Command::RecordGaps { gaps } => self.record_gaps(gaps),
            Command::WithdrawGaps { ids } => self.withdraw_gaps(ids),
            Command::AcceptGaps { through } => self.accept_gaps(*through),
            Command::ChangeCold { change } => self.change_cold(change),
            Command::Delete { table, id, revision } => {
                let records = self.table_mut(*table);
                records.seen(*id, *revision)?;
                records.all.remove(id);
                Ok(Outcome::Done)
            }
        }
    }

    pub(super) fn delete_series(&mut self, bytes: &[u8]) -> Result<Outcome, Refusal> {
        self.require(Feature::Deletions)?;
        let deletion = Deletion::decode(1, bytes).ok_or_else(|| Refusal::invalid("malformed deletion"))?;
        let next = self.placement.change(&[]).map_err(Refusal::invalid)?;
        let outcome = self.tombstones.put(0, 0, bytes).map_err(|refusal| {
            let why =
                "too many deletions wait for a node that is away; start it, or remove it from the cluster";
            Refusal::new(refusal.fault, format!("{why} ({refusal})"))
        })?;
        self.placement = next;
        self.note_deletion_for_backups(bytes);
        self.update_cold(|cold| cold.note_deletion(&deletion));
        Ok(outcome)
    }

    fn table_mut(&mut self, table: Table) -> &mut Records {
        match table {
            Table::Tombstones => &mut self.tombstones,
        }
    }

    fn add_node(
        &mut self,
        id: NodeId,
        disk: u128,
        incarnation: u64,
        cluster: u128,
        profile: &Profile,
    ) -> Result<Outcome, Refusal> {
        check(profile)?;
        if incarnation == 0 || id.0 == 0 {
            return Err(Refusal::invalid("a node's id and incarnation must not be 0"));
        }
        if cluster != 0 && cluster != self.cluster.id {
            return Err(Refusal::new(
                Fault::Directory(Reason::Foreign),
                format!(
                    "the data directory belongs to cluster {cluster:032x} but the node at the --join address belongs \
                     to cluster {:032x}; remove --join to stay in the former, or start with an empty directory to \
                     join the latter",
                    self.cluster.id
                ),
            ));
        }
        if let Some((other, _)) = self.holder_of(&profile.address, id) {
            let text = format!(
                "{} is the address of node {other}, which is a member with another data directory. If this is that node and \
                 its directory is not mounted, put the directory back. If it is lost, run `sarsen cluster remove {other} --lost` \
                 and start again. If this is another node, give it an address of its own (--cluster-listen)",
                profile.address
            );
            return Err(Refusal::new(Fault::Directory(Reason::Wiped), text));
        }
        let known = self.nodes.get(&id);
        if let Some(node) = known {
            self.same_directory(id, node, disk, profile)?;
        } else if self.members().count() >= NODES_MAX {
            return Err(Refusal::new(Fault::Limit, format!("a cluster has at most {NODES_MAX} nodes")));
        }
        let (member, state) = match known {
            Some(node) if node.incarnation == incarnation => (node.member, node.state),
            // The node lost its Raft log but not its data, so it keeps its state.
            Some(node) => (self.members_given + 1, node.state),
            None => (self.members_given + 1, NodeState::Joining),
        };
        self.members_given = self.members_given.max(member);
        self.nodes.insert(
            id,
            Node { profile: profile.clone(), disk, incarnation, member, state, gone: Gone::default() },
        );
        Ok(Outcome::Member(member))
    }

    fn register(&mut self, id: NodeId, disk: u128, profile: &Profile) -> Result<Outcome, Refusal> {
        check(profile)?;
        let Some(node) = self.nodes.get(&id) else {
            return Err(Refusal::new(
                Fault::Directory(Reason::Foreign),
                format!(
                    "node {id} is not a member of this cluster; start it with an empty data directory and --join"
                ),
            ));
        };
        self.same_directory(id, node, disk, profile)?;
        if let Some((other, _)) = self.holder_of(&profile.address, id) {
            let text = format!(
                "{} is already the address of node {other}; give this node another address",
                profile.address
            );
            return Err(Refusal::new(Fault::Directory(Reason::Other), text));
        }
        if let Some(node) = self.nodes.get_mut(&id) {
            node.profile = profile.clone();
        }
        Ok(Outcome::Done)
    }

    fn note_start(&mut self, id: NodeId, starts: u64, boot: u128) -> Result<Outcome, Refusal> {
        if starts == 0 || boot == 0 {
            return Err(Refusal::invalid("a node's start count and boot id must not be 0"));
        }
        let node = self
            .nodes
            .get_mut(&id)
            .ok_or_else(|| Refusal::new(Fault::NotFound, format!("there is no node {id}")))?;
        if starts > node.profile.starts {
            (node.profile.starts, node.profile.boot) = (starts, boot);
        }
        Ok(Outcome::Done)
    }

    /// Checks that a known node is not removed and uses its own data directory, not a stale or duplicated copy.
    pub(super) fn same_directory(
        &self,
        id: NodeId,
        node: &Node,
        disk: u128,
        profile: &Profile,
    ) -> Result<(), Refusal> {
        let (known, said) = (&node.profile, profile);
        let (reason, text) = if node.state == NodeState::Gone {
            let text = format!(
                "node {id} was permanently removed; start it with an empty data directory and --join, as a new one"
            );
            (Reason::Removed, text)
        } else if node.disk != disk {
            let text = format!(
                "node {id} has another data directory (disk {:032x}, and this is {disk:032x}); put the right one back",
                node.disk
            );
            (Reason::Foreign, text)
        } else if said.starts == known.starts && said.boot != known.boot {
            let text = format!(
                "start {} of node {id} is registered by another process: two processes use copies of one data \
                 directory; stop one of them, and start it with an empty directory and --join",
                said.starts
            );
            (Reason::Copied, text)
        } else if said.starts < known.starts {
            let text = format!(
                "this is start {} of node {id}, and start {} is registered: the data directory is an old copy, from a backup or a \
                 snapshot; put the newest one back, or remove the node and let it join with an empty directory",
                said.starts, known.starts
            );
            (Reason::Stale, text)
        } else {
            return Ok(());
        };
        Err(Refusal::new(Fault::Directory(reason), text))
    }

    /// Returns the member other than `id` that is registered at `address`.
    pub(super) fn holder_of(&self, address: &str, id: NodeId) -> Option<(NodeId, &Node)> {
        self.members().find(|(other, node)| *other != id && node.profile.address == address)
    }

    /// Rejects setting a node to `Up` or `Lost` while a job empties it, since such a request may predate the job.
    fn is_not_leaving(&self, id: NodeId, state: NodeState) -> Result<(), Refusal> {
        let empties = |job: &Job| job.is_active() && job.kind.empties() == Some(id);
        let mut jobs = self.jobs.all.iter().filter(|(_, job)| empties(job));
        match jobs.next() {
            Some((job, _)) if matches!(state, NodeState::Up | NodeState::Lost) => Err(Refusal::new(
                Fault::Conflict,
                format!("job {job} is draining node {id}; cancel it first (`sarsen jobs cancel {job}`)"),
            )),
            _ => Ok(()),
        }
    }

    pub(super) fn set_node_state(&mut self, id: NodeId, state: NodeState) -> Result<Outcome, Refusal> {
        let lost = self.depends_on(id);
        let node = self
            .nodes
            .get_mut(&id)
            .ok_or_else(|| Refusal::new(Fault::NotFound, format!("there is no node {id}")))?;
        if node.state == NodeState::Gone && state != NodeState::Gone {
            return Err(Refusal::invalid(format!(
                "node {id} was permanently removed; it can only join as a new node, with an empty data directory"
            )));
        }
        plant!(RemoveAnyway, let lost = None);
        if state == NodeState::Gone
            && self.has_data
            && let Some(shard) = lost
        {
            return Err(Refusal::new(
                Fault::Conflict,
                format!(
                    "without node {id} too few copies of shard {} are left to rebuild from; drain the node first, \
                     bring others back, or continue without them with `sarsen cluster accept-loss`",
                    shard.0
                ),
            ));
        }
        node.state = state;
        Ok(Outcome::Done)
    }

    /// Returns a shard that could not be healed without this node, if any. A new replica must be copied from enough
    /// holders to intersect every majority.
    fn depends_on(&self, id: NodeId) -> Option<Shard> {
        let gone = |node: NodeId| {
            let is_away = |node: &Node| matches!(node.state, NodeState::Gone | NodeState::Lost);
            node == id || self.nodes.get(&node).is_none_or(is_away)
        };
        let mut shards = (0..self.placement.shards().len()).map(|shard| Shard(shard as u16));
        shards.find(|shard| {
            let holding = self.placement.holding(*shard);
            let left = holding.iter().filter(|node| !gone(**node)).count();
            holding.contains(&id) && left < blocking(holding.len())
        })
    }

    fn hold_lease(&mut self, holder: &str, ttl_ms: u64) -> Result<Outcome, Refusal> {
        if holder.is_empty() || holder.len() > TEXT_BYTES_MAX || ttl_ms > LEASE_MS_MAX {
            return Err(Refusal::invalid(format!(
                "a lease needs a holder name of 1 to {TEXT_BYTES_MAX} bytes and a duration of at most {LEASE_MS_MAX} ms"
            )));
        }
        let renewals = match &self.settings.lease {
            Some(lease) if lease.holder != holder => {
                return Err(Refusal::new(
                    Fault::Conflict,
                    format!(
                        "{:?} holds the lease; it expires {} ms after its last renewal",
                        lease.holder, lease.ttl_ms
                    ),
                ));
            }
            Some(lease) => lease.renewals + 1,
            None => self.applied,
        };
        let lease = Lease { holder: holder.to_owned(), ttl_ms, renewals };
        self.settings.lease = (ttl_ms > 0).then_some(lease);
        Ok(Outcome::Done)
    }

    fn move_shards(&mut self, from_epoch: u64, changes: &[Change]) -> Result<Outcome, Refusal> {
        let epoch = self.placement.epoch();
        let conflict = |text: String| Err(Refusal::new(Fault::Conflict, text));
        if from_epoch != epoch {
            return conflict(format!(
                "moves computed from epoch {from_epoch} do not follow epoch {epoch}; compute them again"
            ));
        }
        if changes.is_empty() {
            return Err(Refusal::invalid("there is nothing to move"));
        }
        for change in changes {
            let Change::Begin { to: Some(to), .. } = change else { continue };
            if self.nodes.get(to).is_none_or(|node| !node.state.has_share()) {
                return conflict(format!("node {to} takes no copies; make a new plan"));
            }
        }
        match self.placement.change(changes) {
            Ok(placement) => {
                self.placement = placement;
                Ok(Outcome::Epoch(epoch + 1))
            }
            Err(why) => conflict(why.to_string()),
        }
    }

    fn adopt(&mut self, from_epoch: u64, placement: &Placement) -> Result<Outcome, Refusal> {
        let epoch = self.placement.epoch();
        let conflict = |text: String| Err(Refusal::new(Fault::Conflict, text));
        if from_epoch != epoch || epoch.checked_add(1) != Some(placement.epoch()) {
            return conflict(format!(
                "a placement of epoch {} computed from epoch {from_epoch} does not follow epoch {epoch}; compute it again",
                placement.epoch()
            ));
        }
        if self.needs_moves() {
            return conflict("the cluster has data, so its placement can change only by moves".into());
        }
        if placement.shards().len() != self.placement.shards().len() {
            return Err(Refusal::invalid(format!(
                "the placement has {} shards, but this cluster has {}",
                placement.shards().len(),
                self.placement.shards().len()
            )));
        }
        let member = |id: &NodeId| self.member(*id).is_some();
        if placement.shards().iter().any(Vec::is_empty) {
            return Err(Refusal::invalid("every shard needs a copy"));
        }
        if let Some(replica) = placement.shards().iter().flatten().find(|replica| !member(&replica.node)) {
            return conflict(format!("the placement names the unknown node {}", replica.node));
        }
        self.placement = placement.clone();
        Ok(Outcome::Epoch(self.placement.epoch()))
    }
}

impl Records {
    fn seen(&self, id: u64, revision: u64) -> Result<(), Refusal> {
        match self.all.get(&id) {
            None => Err(Refusal::new(Fault::NotFound, format!("there is no record {id}"))),
            Some(record) if record.revision != revision => Err(Refusal::new(
                Fault::Conflict,
                format!(
                    "record {id} is at revision {}, not {revision}: it was changed concurrently",
                    record.revision
                ),
            )),
            Some(_) => Ok(()),
        }
    }

    fn put(&mut self, id: u64, revision: u64, bytes: &[u8]) -> Result<Outcome, Refusal> {
        let used: usize = self
            .all
            .iter()
            .filter(|(other, _)| **other != id)
            .map(|(_, record)| record.bytes.len() + 16)
            .sum();
        if bytes.len() > RECORD_BYTES_MAX || used + bytes.len() + 16 > RECORDS_BYTES_MAX {
            return Err(Refusal::new(
                Fault::Limit,
                format!(
                    "a record has at most {RECORD_BYTES_MAX} bytes, and all together {RECORDS_BYTES_MAX}"
                ),
            ));
        }
        let id = match id {
            0 => {
                self.given += 1;
                self.given
            }
            _ => {
                self.seen(id, revision)?;
                id
            }
        };
        let revision = if self.all.contains_key(&id) { revision + 1 } else { 1 };
        self.all.insert(id, Record { revision, bytes: bytes.to_vec() });
        Ok(Outcome::Record { id, revision })
    }
}

fn check(profile: &Profile) -> Result<(), Refusal> {
    let Profile { address, http_address, capacity, starts, boot, .. } = profile;
    if address.is_empty() || address.len().max(http_address.len()) > TEXT_BYTES_MAX {
        return Err(Refusal::invalid(format!("an address must have 1 to {TEXT_BYTES_MAX} bytes")));
    }
    if *capacity == 0 || *starts == 0 || *boot == 0 {
        return Err(Refusal::invalid("a node's capacity, start count and boot id must not be 0"));
    }
    Ok(())
}
