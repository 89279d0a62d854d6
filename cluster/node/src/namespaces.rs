//! Proposes changes of namespaces.

use super::{Error, Node};
use cluster_core::namespaces::NamespaceChange;
use cluster_core::state::{ATOMIC_CHANGES, Command, DETAILS, State};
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
        let state = self.shared.state().await?;
        let version = state.feature_version();
        let mut encoded = Writer::default();
        encoded.put(&changes);
        let is_needed = version >= ATOMIC_CHANGES || has_several_effects(&state, &steps);
        if version < DETAILS {
            steps.retain(|step| matches!(step, Command::PatchNamespace { .. }));
        } else if steps.len() > 1
            && encoded.0.len() <= ATOMIC_BYTES_MAX
            && is_needed
            && self.enable_atomic_changes().await
        {
            steps = vec![Command::ApplyNamespaces { changes }];
        }
        for step in steps {
            self.propose_once(id, step).await?;
        }
        Ok(())
    }

    /// Returns whether changes are atomic, and tries to raise the feature version for that. This prevents a downgrade.
    pub async fn enable_atomic_changes(&self) -> bool {
        self.enable_feature(ATOMIC_CHANGES).await
    }

    /// Returns whether the cluster has a feature version, and tries to raise it for that. This prevents a downgrade.
    pub async fn enable_feature(&self, version: u32) -> bool {
        let view = self.view();
        let is_enabled = self.shared.state().await.is_ok_and(|state| state.feature_version() >= version);
        is_enabled
            || view.nodes.keys().all(|node| view.answers(*node))
                && self.require_feature(version, "this change").await.is_ok()
    }
}

/// Returns whether more than one of `steps` changes `state`.
fn has_several_effects(state: &State, steps: &[Command]) -> bool {
    let has_effect = |step: &&Command| match step {
        Command::CreateNamespace { patch } => !state.details().namespaces.contains_key(&patch.namespace),
        Command::PatchNamespace { name, patch } => {
            state.namespaces().get(name).is_none_or(|old| patch.apply(*old) != *old)
        }
        Command::PatchDetails { patch } => {
            let old = &state.details().of(&patch.namespace).settings;
            let mut new = old.clone();
            patch.apply_to(&mut new);
            new != *old
        }
        _ => true,
    };
    steps.iter().filter(has_effect).count() > 1
}
