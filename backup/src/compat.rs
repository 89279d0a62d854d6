//! Fallbacks for nodes of older releases.

use cluster_core::namespaces::NamespaceChange;

/// A setting that marks a namespace while it is created in several steps, so that a resumed restore completes it.
pub(crate) const INCOMPLETE: &str = "restoring";

/// Splits `change` for nodes of 0.1.0 C, which have no atomic changes, so that it can be interrupted anywhere.
pub(crate) fn resumable(mut change: NamespaceChange) -> Vec<NamespaceChange> {
    let mut end = NamespaceChange::new(&change.details.namespace);
    end.details.reset.push(INCOMPLETE.to_owned());
    change.details.set.insert(INCOMPLETE.to_owned(), "yes".to_owned());
    vec![change, end]
}
