//! A member's persistent state: segment log records that are replayed on open. The layout is in `docs/format/raft.md`.
//!
//! Later records supersede earlier ones. An entry replaces all entries from its index on, and a snapshot replaces the
//! entries that it covers.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use cluster_core::wire::{Malformed, Reader, Writer};
use raft::eraftpb::{ConfState, Entry, EntryType, HardState};
use std::collections::{BTreeMap, BTreeSet};

/// Format version of all record types.
const VERSION: u8 = 1;

/// Exclusive upper bound on indexes and terms. Real values never reach it, and larger ones could overflow in sums.
pub(super) const COUNT_MAX: u64 = 1 << 62;

const IDENTITY: u8 = b'I';
const ENTRY: u8 = b'E';
const HARD_STATE: u8 = b'H';
const SNAPSHOT: u8 = b'S';

/// The identity of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Cluster id.
    pub cluster: u128,
    /// Member id. Never zero and never reused within a cluster.
    pub member: u64,
    /// Random id, generated when the member's log is created. Never zero.
    pub incarnation: u64,
}

impl Identity {
    /// Names the owner of a log in a message. An empty log has none.
    pub fn describe(owner: Option<Identity>) -> String {
        owner.map_or("no member".to_owned(), |Identity { cluster, member, incarnation }| {
            format!("member {member} (incarnation {incarnation:x}) of cluster {cluster:032x}")
        })
    }
}

/// A group of records to append to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The value to pass to [`super::Member::persisted`] once this batch and all earlier ones are durable.
    pub sequence: u64,
    pub records: Vec<Vec<u8>>,
    /// Whether the batch must be synced now. Otherwise it may be synced with a later batch.
    pub sync: bool,
    /// Whether the batch holds the complete state. If so, it starts a new segment and older segments are deleted.
    pub whole: bool,
}

/// A snapshot of the state machine and the membership at one log index.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Snapshot {
    pub index: u64,
    pub term: u64,
    pub members: ConfState,
    /// Incarnation of each member, by member id.
    pub incarnations: BTreeMap<u64, u64>,
    /// The encoded state machine.
    pub state: Vec<u8>,
}

impl Snapshot {
    /// Encodes the snapshot's payload: everything except the index, term and membership.
    pub fn data(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION);
        out.count(self.incarnations.len());
        for (member, incarnation) in &self.incarnations {
            out.u64(*member);
            out.u64(*incarnation);
        }
        out.0.extend_from_slice(&self.state);
        out.0
    }

    pub fn from_parts(index: u64, term: u64, members: ConfState, data: &[u8]) -> Result<Snapshot, Malformed> {
        let mut reader = Reader::new(data, "snapshot of a Raft member");
        if reader.u8()? != VERSION {
            return Err(reader.malformed());
        }
        let incarnations = reader.list(|reader| Ok((reader.u64()?, reader.u64()?)))?.into_iter().collect();
        Ok(Snapshot { index, term, members, incarnations, state: reader.rest().to_vec() })
    }

    /// Returns whether the snapshot satisfies the invariants that the Raft library assumes.
    pub fn is_possible(&self) -> bool {
        let ConfState { voters, learners, voters_outgoing, learners_next, .. } = &self.members;
        let mut seen = BTreeSet::new();
        let single = voters.iter().chain(learners).all(|id| *id != 0 && seen.insert(*id));
        // Membership changes one member at a time, so joint configurations never occur.
        let joint = !voters_outgoing.is_empty() || !learners_next.is_empty() || self.members.auto_leave;
        let counted = (1..COUNT_MAX).contains(&self.index) && self.term < COUNT_MAX;
        !voters.is_empty() && single && !joint && counted
    }

    pub fn to_message(&self) -> raft::eraftpb::Snapshot {
        let mut message = raft::eraftpb::Snapshot::default();
        message.mut_metadata().index = self.index;
        message.mut_metadata().term = self.term;
        message.mut_metadata().set_conf_state(self.members.clone());
        message.data = self.data().into();
        message
    }

    pub fn from_message(message: &raft::eraftpb::Snapshot) -> Result<Snapshot, Malformed> {
        let metadata = message.get_metadata();
        let members = metadata.get_conf_state().clone();
        Snapshot::from_parts(metadata.index, metadata.term, members, &message.data)
    }
}

fn record(kind: u8) -> Writer {
    let mut out = Writer::default();
    out.u8(kind);
    out.u8(VERSION);
    out
}

pub(super) fn identity(identity: &Identity) -> Vec<u8> {
    let mut out = record(IDENTITY);
    out.u128(identity.cluster);
    out.u64(identity.member);
    out.u64(identity.incarnation);
    out.0
}

pub(super) fn entry(entry: &Entry) -> Vec<u8> {
    let mut out = record(ENTRY);
    out.u64(entry.index);
    out.u64(entry.term);
    out.u8(match entry.get_entry_type() {
        EntryType::EntryNormal => 0,
        EntryType::EntryConfChange => 1,
        EntryType::EntryConfChangeV2 => 2,
    });
    out.bytes(&entry.context);
    out.0.extend_from_slice(&entry.data);
    out.0
}

pub(super) fn hard_state(state: &HardState) -> Vec<u8> {
    let mut out = record(HARD_STATE);
    out.u64(state.term);
    out.u64(state.vote);
    out.u64(state.commit);
    out.0
}

pub(super) fn snapshot(snapshot: &Snapshot) -> Vec<u8> {
    let mut out = record(SNAPSHOT);
    out.u64(snapshot.index);
    out.u64(snapshot.term);
    let members = &snapshot.members;
    for list in [&members.voters, &members.learners, &members.voters_outgoing, &members.learners_next] {
        out.count(list.len());
        list.iter().for_each(|id| out.u64(*id));
    }
    out.u8(u8::from(members.auto_leave));
    out.0.extend_from_slice(&snapshot.data());
    out.0
}

pub(super) fn is_snapshot(record: &[u8]) -> bool {
    record.first() == Some(&SNAPSHOT)
}

/// Returns the commands among `entries`, with their indexes.
pub(super) fn commands(entries: &[Entry]) -> impl Iterator<Item = (u64, &[u8])> {
    let is_command =
        |entry: &&Entry| entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty();
    entries.iter().filter(is_command).map(|entry| (entry.index, &entry.data[..]))
}

/// The state recovered by replaying a log.
#[derive(Clone, Debug, Default)]
pub struct Durable {
    pub(super) identity: Option<Identity>,
    pub(super) hard_state: HardState,
    pub(super) snapshot: Snapshot,
    /// The entries after the snapshot, without gaps.
    pub(super) entries: Vec<Entry>,
}

/// Replays the records of a log in order.
///
/// Obsolete segments are deleted one at a time, so a crash may leave a segment that depends on a deleted one. Errors in
/// it are tolerated if a complete rewrite of the state follows, which is always written before deletion starts.
#[derive(Default)]
pub(super) struct Replay {
    durable: Durable,
    /// A replay error that no complete rewrite has superseded yet.
    broken: Option<Malformed>,
    /// Whether a rewrite is being read after an error. A rewrite starts with an identity and ends with a hard state.
    begun: bool,
}

impl Replay {
    /// Applies the next record.
    pub fn take(&mut self, record: &[u8]) {
        let kind = record.first();
        if self.broken.is_some() && kind == Some(&IDENTITY) {
            self.durable = Durable { identity: self.durable.identity, ..Durable::default() };
            self.begun = true;
        }
        if self.broken.is_some() && !self.begun {
            return;
        }
        match self.durable.replay(record) {
            Err(error) => (self.broken, self.begun) = (Some(error), false),
            Ok(()) if self.begun && kind == Some(&HARD_STATE) => (self.broken, self.begun) = (None, false),
            Ok(()) => {}
        }
    }

    /// Returns the recovered state.
    ///
    /// # Errors
    /// Fails if a record is malformed or missing.
    pub fn finish(mut self) -> Result<Durable, Malformed> {
        match self.broken {
            Some(error) => Err(error),
            None => self.durable.finish().map(|()| self.durable),
        }
    }
}

impl Durable {
    /// Returns the identity of the log's owner, or `None` if the log is empty.
    pub fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// Returns whether the log has a snapshot, which means that its owner created the group or was admitted to it.
    pub fn has_state(&self) -> bool {
        self.snapshot.index > 0
    }

    /// Returns the encoded state machine of the snapshot.
    pub fn state(&self) -> &[u8] {
        &self.snapshot.state
    }

    /// Returns the committed commands that follow the snapshot, with their indexes.
    pub fn committed(&self) -> impl Iterator<Item = (u64, &[u8])> {
        commands(&self.entries).take_while(|(index, _)| *index <= self.hard_state.commit)
    }

    /// Applies the next record.
    pub fn replay(&mut self, record: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(record, "record of the Raft log");
        let kind = reader.u8()?;
        if reader.u8()? != VERSION {
            return Err(Malformed { what: "record of the Raft log (unknown version)" });
        }
        if self.identity.is_none() && kind != IDENTITY {
            return Err(Malformed { what: "Raft log (the first record is not an identity)" });
        }
        match kind {
            IDENTITY => {
                let identity =
                    Identity { cluster: reader.u128()?, member: reader.u64()?, incarnation: reader.u64()? };
                reader.end()?;
                if identity.member == 0
                    || identity.incarnation == 0
                    || self.identity.is_some_and(|known| known != identity)
                {
                    return Err(Malformed { what: "Raft log (two identities)" });
                }
                self.identity = Some(identity);
            }
            ENTRY => {
                let mut entry = Entry { index: reader.u64()?, term: reader.u64()?, ..Entry::default() };
                entry.set_entry_type(match reader.u8()? {
                    0 => EntryType::EntryNormal,
                    1 => EntryType::EntryConfChange,
                    2 => EntryType::EntryConfChangeV2,
                    _ => return Err(reader.malformed()),
                });
                entry.context = reader.bytes()?.to_vec().into();
                entry.data = reader.rest().to_vec().into();
                self.push(entry)?;
            }
            HARD_STATE => {
                self.hard_state.term = reader.u64()?;
                self.hard_state.vote = reader.u64()?;
                self.hard_state.commit = reader.u64()?;
                reader.end()?;
            }
            SNAPSHOT => {
                let (index, term) = (reader.u64()?, reader.u64()?);
                let mut ids = || reader.list(Reader::u64);
                let (voters, learners, outgoing, next) = (ids()?, ids()?, ids()?, ids()?);
                let mut members = ConfState { voters, learners, ..ConfState::default() };
                members.voters_outgoing = outgoing;
                members.learners_next = next;
                members.auto_leave = reader.u8()? != 0;
                let snapshot = Snapshot::from_parts(index, term, members, reader.rest())?;
                if !snapshot.is_possible() {
                    return Err(Malformed { what: "Raft log (invalid snapshot)" });
                }
                self.install(snapshot);
            }
            _ => return Err(reader.malformed()),
        }
        Ok(())
    }

    fn push(&mut self, entry: Entry) -> Result<(), Malformed> {
        let Some(position) = entry.index.checked_sub(self.snapshot.index + 1) else {
            // The snapshot already includes this entry.
            return Ok(());
        };
        if position > self.entries.len() as u64 {
            return Err(Malformed { what: "Raft log (an entry is missing)" });
        }
        self.entries.truncate(position as usize);
        self.entries.push(entry);
        Ok(())
    }

    /// Installs a newer snapshot. Later entries are kept only if the log contains the snapshot's index and term.
    pub(super) fn install(&mut self, snapshot: Snapshot) {
        if snapshot.index <= self.snapshot.index {
            return;
        }
        let position = (snapshot.index - self.snapshot.index - 1) as usize;
        match self.entries.get(position) {
            Some(entry) if entry.term == snapshot.term => drop(self.entries.drain(..=position)),
            _ => self.entries.clear(),
        }
        self.snapshot = snapshot;
    }

    /// Returns the index of the last entry, or of the snapshot if there are no entries.
    pub(super) fn last_index(&self) -> u64 {
        self.snapshot.index + self.entries.len() as u64
    }

    /// Completes the replay. Everything in the snapshot counts as committed, whatever the hard state says. Fails if a
    /// committed entry is missing, since entries are written before the hard state that commits them.
    pub(super) fn finish(&mut self) -> Result<(), Malformed> {
        self.hard_state.commit = self.hard_state.commit.max(self.snapshot.index);
        self.hard_state.term = self.hard_state.term.max(self.snapshot.term);
        if self.hard_state.commit > self.last_index() {
            return Err(Malformed { what: "Raft log (a committed entry is missing)" });
        }
        Ok(())
    }
}
