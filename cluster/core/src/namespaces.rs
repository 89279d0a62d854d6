//! A change of a namespace as one value.

use crate::details::{CLUSTER, DetailsPatch};
use crate::rules::RulesPatch;
use crate::state::Command;
use crate::view::NamespacePatch;
use model::namespace::DEFAULT;

/// Changes some settings and rule files of a namespace. One that does not exist begins with the settings of `default`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamespaceChange {
    /// The name of the namespace, and its settings that are stored as text.
    pub details: DetailsPatch,
    pub settings: NamespacePatch,
    pub rules: Vec<RulesPatch>,
}

crate::layout! { struct NamespaceChange { details, settings, rules } }

impl NamespaceChange {
    /// Returns the change that only creates the namespace.
    pub fn new(name: &str) -> NamespaceChange {
        let details = DetailsPatch { namespace: name.to_owned(), ..DetailsPatch::default() };
        NamespaceChange { details, ..NamespaceChange::default() }
    }

    /// Returns the separate commands that together have the effect of [`Command::ApplyNamespaces`].
    pub fn steps(changes: &[NamespaceChange]) -> Vec<Command> {
        // Creations come first, because they copy the settings that `default` had before the changes.
        let created = changes.iter().filter(|one| ![DEFAULT, CLUSTER].contains(&&*one.details.namespace));
        let mut steps: Vec<_> =
            created.map(|one| Command::CreateNamespace { patch: one.details.clone() }).collect();
        for NamespaceChange { details, settings, rules } in changes {
            let name = details.namespace.clone();
            if *details != NamespaceChange::new(&name).details {
                steps.push(Command::PatchDetails { patch: details.clone() });
            }
            if *settings != NamespacePatch::default() {
                steps.push(Command::PatchNamespace { name, patch: *settings });
            }
            steps.extend(rules.iter().cloned().map(|patch| Command::PatchRules { patch }));
        }
        steps
    }
}
