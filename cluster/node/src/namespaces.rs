//! Proposes changes of namespaces.

use super::{Error, Node};
use cluster_core::namespaces::NamespaceChange;
use cluster_core::state::{ATOMIC_CHANGES, Command, DETAILS};
use cluster_core::wire::Writer;

/// Maximum size of an atomic change. It must fit into one entry of the Raft log.
const ATOMIC_BYTES_MAX: usize = 4_000_000;

impl Node {
    /// Applies all changes or none. See [`Node::propose_once`] for `id`.
    ///
    /// Until every node has confirmed [`ATOMIC_CHANGES`], they are applied step by step, as older releases do. Below
    /// [`DETAILS`], only [`NamespaceChange::settings`] are applied.
    ///
    /// # Errors
    /// Fails like [`Node::propose`].
    pub async fn change_namespaces(
        &self,
        id: Option<&[u8]>,
        changes: Vec<NamespaceChange>,
    ) -> Result<(), Error> {
        let mut steps = NamespaceChange::steps(&changes);
        let version = self.shared.state().await?.feature_version();
        let mut encoded = Writer::default();
        encoded.put(&changes);
        if version < DETAILS {
            steps.retain(|step| matches!(step, Command::PatchNamespace { .. }));
        } else if steps.len() > 1
            && encoded.0.len() <= ATOMIC_BYTES_MAX
            && (version >= ATOMIC_CHANGES || self.raise_features_for(&steps).await)
        {
            steps = vec![Command::ApplyNamespaces { changes }];
        }
        for step in steps {
            self.propose_once(id, step).await?;
        }
        Ok(())
    }

    /// Tries to raise the feature version if several of `steps` have an effect. Raising it prevents a downgrade.
    async fn raise_features_for(&self, steps: &[Command]) -> bool {
        let view = self.view();
        let has_effect = |step: &&Command| match step {
            Command::CreateNamespace { patch } => view.namespace_named(&patch.namespace).is_none(),
            _ => true,
        };
        steps.iter().filter(has_effect).count() > 1
            && view.nodes.keys().all(|node| view.answers(*node))
            && self.require_feature(ATOMIC_CHANGES, "an atomic change").await.is_ok()
    }
}
