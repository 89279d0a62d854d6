//! Fallbacks for nodes of older releases.

use super::shared::Shared;
use cluster_core::Feature;
use cluster_core::state::{Command, State};

/// Returns the limit for series numbers in a write. Receivers up to 0.1.0 C accept 2^22 across all shards.
pub(super) fn numbers_max(shared: &Shared, shards: u32) -> u32 {
    if shared.peers_support(Feature::AnyNumber) { u32::MAX } else { ((1 << 22) / shards.max(1)).max(64) }
}

/// Removes the steps of a namespace change that nodes up to 0.1.0 B do not know. Returns whether one command should
/// replace the steps. That prevents a return to 0.1.0 C, so the first such command needs a reason.
pub(super) fn adapt_steps(state: &State, steps: &mut Vec<Command>) -> bool {
    if !state.has(Feature::Details) {
        steps.retain(|step| matches!(step, Command::PatchNamespace { .. }));
        return false;
    }
    state.has(Feature::AtomicChanges) || has_several_effects(state, steps)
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
