//! Removes the metadata of metric families whose series were deleted.
//!
//! A node has the metadata of all families but only the series of its shards, so it cannot know which families a
//! deletion emptied. It removes each family that the deletion's name matchers admit and that has no local series left.

use super::apply::hiding;
use crate::engine::Engine;
use crate::head::Head;
use crate::{Result, block};
use model::labels::METRIC_NAME;
use model::namespace::{self, FAMILY_SUFFIXES};
use model::{Deletion, Matcher};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the qualified names of the families that the metric `name` of `namespace` may belong to.
fn families_of<'a>(namespace: &'a str, name: &'a str) -> impl Iterator<Item = std::borrow::Cow<'a, str>> {
    FAMILY_SUFFIXES
        .into_iter()
        .filter_map(move |suffix| Some(namespace::qualify(namespace, name.strip_suffix(suffix)?)))
}

/// Returns whether a selector of `deletion` can match series of the family with this qualified name.
fn may_match(deletion: &Deletion, family: &str) -> bool {
    let (namespace, family) = namespace::unqualify(family);
    let admits = |selector: &[Matcher], name: &str| {
        selector.iter().all(|matcher| matcher.name != METRIC_NAME || matcher.matches(name))
    };
    deletion.selectors.iter().any(|selector| {
        namespace::may_select(selector, namespace)
            && FAMILY_SUFFIXES.iter().any(|suffix| admits(selector, &format!("{family}{suffix}")))
    })
}

/// Returns the namespaces of qualified family names.
fn namespaces_of(families: &BTreeSet<String>) -> BTreeSet<String> {
    families.iter().map(|family| namespace::unqualify(family).0.to_owned()).collect()
}

/// Returns whether the metric `name` of `namespace` may belong to one of `families`.
fn is_among(families: &BTreeSet<String>, namespace: &str, name: &str) -> bool {
    families_of(namespace, name).any(|family| families.contains(&*family))
}

/// Removes the families that the metric `name` of `namespace` may belong to.
fn exclude(families: &mut BTreeSet<String>, namespace: &str, name: &str) {
    for family in families_of(namespace, name) {
        families.remove(&*family);
    }
}

/// Removes the families of `namespace` that have visible series in `block`.
fn exclude_in_block(families: &mut BTreeSet<String>, namespace: &str, block: &block::Reader) -> Result<()> {
    for name in block.label_values(METRIC_NAME)? {
        if is_among(families, namespace, &name) {
            let selector = namespace::confine(namespace, &[Matcher::equal(METRIC_NAME, name.as_str())]);
            let mut series = block.select(&selector)?;
            block.retain_visible(&mut series)?;
            if !series.is_empty() {
                exclude(families, namespace, &name);
            }
        }
    }
    Ok(())
}

/// Removes the families of `namespace` that have samples in `head`.
fn exclude_in_head(families: &mut BTreeSet<String>, namespace: &str, head: &Head) {
    let is_left =
        |&slot: &u32| !head.series[slot as usize].is_empty() && head.index.namespace(slot) == namespace;
    for &label in head.index.labels_of(METRIC_NAME) {
        let name = head.index.value(label);
        if is_among(families, namespace, name) && head.index.slots(label).iter().any(is_left) {
            exclude(families, namespace, name);
        }
    }
}

impl Engine {
    /// Returns the families that `new` may match, and that have no series in a block once `new` is applied.
    ///
    /// This may read the index of every block, so the caller has [exclusive](super::DeletionLock::exclusive) access without
    /// blocking appends. A family that is first described meanwhile counts as later than the deletion.
    pub(in crate::engine) fn families_leaving_blocks(&self, new: &[Arc<Deletion>]) -> BTreeSet<String> {
        let is_matched = |family: &str| new.iter().any(|one| !one.is_expiry() && may_match(one, family));
        let mut families = self.metadata.families(is_matched);
        for block in self.shards.iter().flat_map(|shard| shard.blocks()) {
            if families.is_empty() {
                break;
            }
            let block = hiding(&block, new).unwrap_or(block);
            for namespace in namespaces_of(&families) {
                // An unreadable block must not fail the deletion. Senders repeat their metadata.
                let _ = exclude_in_block(&mut families, &namespace, &block);
            }
        }
        families
    }

    /// Durably removes the metadata of those `families` that have no samples in memory. The caller blocks appends, and has
    /// applied the deletions to all shards.
    pub(in crate::engine) fn delete_metadata(&self, mut families: BTreeSet<String>) -> Result<()> {
        for shard in &self.shards {
            for namespace in namespaces_of(&families) {
                exclude_in_head(&mut families, &namespace, &shard.state.lock().head);
            }
        }
        if families.is_empty() {
            return Ok(());
        }

        let log = self.wal.log();
        self.metadata.remove(&self.wal, &log, &families)?;
        self.wal.commit(&log)
    }
}
