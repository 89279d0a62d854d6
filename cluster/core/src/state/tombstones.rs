//! Retires the records of deletions.
//!
//! A record is needed until every member has applied it, but a dead member may never be removed. If only members
//! without replicas are missing, one record is overwritten with the *wipe*, a deletion of everything, which supersedes
//! the records before it. The other nodes are past its number. A returning node applies it like any deletion, before it
//! receives a replica, so this needs no feature version.

use super::{Command, RECORDS_BYTES_MAX, State, Table};
use crate::placement::NodeId;
use crate::view::WIPE;

impl State {
    /// Returns the next command that retires a deletion record. `has_applied` tells whether a node has applied all
    /// deletions.
    pub fn retire_deletion(
        &self,
        has_applied: impl Fn(NodeId) -> bool,
        is_down: impl Fn(NodeId) -> bool,
    ) -> Option<Command> {
        let table = Table::Tombstones;
        let records = self.records(table);
        let (oldest, first) = records.first_key_value()?;
        let missing: Vec<NodeId> = self.members().map(|(id, _)| id).filter(|id| !has_applied(*id)).collect();
        if missing.is_empty() || records.values().skip(1).any(|record| record.bytes == *WIPE) {
            return Some(Command::Delete { table, id: *oldest, revision: first.revision });
        }
        if missing.iter().any(|id| !is_down(*id) || self.placement.is_held_by(*id)) {
            return None;
        }
        // A command that is refused for lack of room would be proposed forever.
        let room = RECORDS_BYTES_MAX.saturating_sub(records.values().map(|one| one.bytes.len() + 16).sum());
        let (id, newest) = records.iter().rfind(|(_, record)| WIPE.len() <= room + record.bytes.len())?;
        (newest.bytes != *WIPE).then(|| Command::Put {
            table,
            id: *id,
            revision: newest.revision,
            bytes: WIPE.clone(),
        })
    }
}
