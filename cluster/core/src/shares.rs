//! Each namespace's [share](resources::fair) of the control state.
//!
//! The node that proposes a change checks it, because all releases must agree on what the state itself accepts.

use crate::details::{DetailsPatch, NamespaceDetails};
use crate::rules::{RULES_BYTES_MAX, RulesPatch};
use crate::state::DETAILS_BYTES_MAX;
use crate::view::View;
use prost::Message;
use resources::fair;

/// Room that elections leave to settings.
const SETTINGS_BYTES: usize = 256 << 10;

impl NamespaceDetails {
    pub(crate) fn rules_bytes(&self) -> usize {
        self.rules.iter().map(|(name, file)| name.len() + file.encoded_len()).sum()
    }
}

impl View {
    /// Returns whether a namespace other than `default` can hold series.
    pub fn has_several_namespaces(&self) -> bool {
        self.namespaces_in_use().nth(1).is_some()
    }

    pub fn has_room_for_rules(&self, namespace: &str, patches: &[RulesPatch]) -> bool {
        let own = self.details.of(namespace);
        let mut growth = 0;
        for RulesPatch { file, set, remove, .. } in patches {
            let stored = |name: &String| Some(name.len() + own.rules.get(file)?.groups.get(name)?.len());
            growth += set.iter().map(|(name, group)| name.len() + group.len()).sum::<usize>() as isize;
            growth -= set.keys().chain(remove).filter_map(stored).sum::<usize>() as isize;
        }
        let after = |bytes: usize| bytes.saturating_add_signed(growth) as u64;
        growth <= 0
            || !self.has_several_namespaces()
            || fair::admits(after(self.details.rules_bytes()), RULES_BYTES_MAX as u64, || {
                after(own.rules_bytes())
            })
    }

    /// Returns whether the elections of `patch` fit. Those of known groups always do.
    pub fn has_room_for_elections(&self, patch: &DetailsPatch) -> bool {
        let own = self.details.of(&patch.namespace);
        let after = |bytes: usize| (bytes + patch.encoded_len()) as u64;
        let own_bytes =
            || u64::from(self.has_several_namespaces()) * after(own.encoded_len() - own.rules_bytes());
        let total = || after(self.details.encoded_len() - self.details.rules_bytes());
        patch.elect.keys().all(|group| own.elections.contains_key(group))
            || fair::admits(total(), (DETAILS_BYTES_MAX - SETTINGS_BYTES) as u64, own_bytes)
    }
}
