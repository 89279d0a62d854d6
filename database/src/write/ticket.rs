//! The right to write rows that were accepted or read at one moment.

use super::Origin;
use crate::Error;
use crate::resources::Scope;
use cluster_node::DeletionCursor;
use model::{Labels, namespace};

/// Taken before data is accepted or read. It becomes invalid when its namespace is deleted, even if the name is reused.
#[derive(Clone)]
pub struct Ticket {
    pub scope: Scope,
    pub origin: Origin,
    pub(super) deletions: DeletionCursor,
}

impl Ticket {
    /// Returns a ticket of the same moment, for other rows.
    pub fn derive(&self, origin: Origin, scope: Scope) -> Ticket {
        Ticket {
            scope: Scope { namespace: self.scope.namespace.clone(), ..scope },
            origin,
            deletions: self.deletions.clone(),
        }
    }

    /// Returns whether anything was deleted after the ticket was taken.
    pub fn is_outdated(&self) -> bool {
        self.deletions.later().next().is_some()
    }

    /// Returns whether a sample of the namespace was deleted after the ticket was taken.
    pub fn is_deleted(&self, labels: &Labels, time_ms: i64) -> bool {
        let labels =
            Labels::from_canonical(&[&namespace::prefix(&self.scope.namespace), labels.as_bytes()].concat());
        self.deletions.later().any(|deletion| deletion.range.contains(time_ms) && deletion.concerns(&labels))
    }

    /// Fails if the namespace was deleted. The error is temporary, because this node may have learned of the deletion
    /// late, and the sender may mean a new namespace of that name.
    pub(super) fn check(&self) -> Result<(), Error> {
        let name = &self.scope.namespace;
        if self.deletions.later().any(|deletion| deletion.ends_namespace(name)) {
            let message = format!("the namespace `{name}` was deleted during this write");
            return Err(Error::Overloaded { message, key: "unknown_namespace", retry_after_s: 1 });
        }
        Ok(())
    }
}
