//! Assigns groups to nodes by rendezvous hashing, so that a lost node moves only its own groups.

use crate::Group;
use crate::group::hash;

/// A node's part in evaluating a group. Each node decides from its own view, so nodes may disagree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Evaluates every turn on time.
    Owner,
    /// Evaluates if the checkpoint is overdue. This covers an owner that seems alive, but cannot work.
    Standby,
}

impl Role {
    /// Returns the role of the node `me`, if it has one. `others` are the other nodes that seem able to work.
    pub fn of(group: &Group, me: u128, others: &[u128]) -> Option<Role> {
        let score = |node: u128| (hash([&group.hash.to_le_bytes()[..], &node.to_le_bytes()]), node);
        let own = score(me);
        match others.iter().filter(|other| score(**other) > own).take(2).count() {
            0 => Some(Role::Owner),
            1 => Some(Role::Standby),
            _ => None,
        }
    }
}
