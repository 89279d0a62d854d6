//! Proposes changes of namespaces.

use super::{Error, Node, compat};
use cluster_core::Feature;
use cluster_core::namespaces::NamespaceChange;
use cluster_core::state::Command;
use cluster_core::wire::Writer;

/// Maximum size of an atomic change. It must fit into one entry of the Raft log.
const ATOMIC_BYTES_MAX: usize = 4_000_000;

impl Node {
    /// Applies all changes or none. See [`Node::propose_once`] for `id`. Nodes up to 0.1.0 C apply them step by step.
    ///
    /// # Errors
    /// Fails like [`Node::propose`].
    pub async fn change_namespaces(
        &self,
        id: Option<&[u8]>,
        changes: Vec<NamespaceChange>,
    ) -> Result<(), Error> {
        let mut steps = NamespaceChange::steps(&changes);
        let state = self.shared.state().await?;
        let mut encoded = Writer::default();
        encoded.put(&changes);
        let is_atomic = compat::adapt_steps(&state, &mut steps)
            && steps.len() > 1
            && encoded.0.len() <= ATOMIC_BYTES_MAX
            && self.enable_feature(Feature::AtomicChanges).await;
        if is_atomic {
            steps = vec![Command::ApplyNamespaces { changes }];
        }
        for step in steps {
            self.propose_once(id, step).await?;
        }
        Ok(())
    }
}
