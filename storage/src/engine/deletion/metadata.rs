//! Removes the metadata of metric families whose series were deleted.
//!
//! A node has the metadata of all families but only the series of its shards, so it cannot know which families a
//! deletion emptied. It removes each family that the deletion's name matchers admit and that has no local series left.

use crate::engine::Engine;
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

/// Removes the families of `namespace` that have visible series in `block` from `families`.
fn exclude_stored(block: &block::Reader, namespace: &str, families: &mut BTreeSet<String>) -> Result<()> {
    for name in block.label_values(METRIC_NAME)? {
        if families_of(namespace, &name).any(|family| families.contains(&*family)) {
            let selector = namespace::confine(namespace, &[Matcher::equal(METRIC_NAME, name.as_str())]);
            let mut series = block.select(&selector)?;
            block.retain_visible(&mut series)?;
            if !series.is_empty() {
                families_of(namespace, &name).for_each(|family| _ = families.remove(&*family));
            }
        }
    }
    Ok(())
}

impl Engine {
    /// Durably removes the metadata that `new` has left without series. The caller holds the write lock on
    /// [`Engine::deleted`], and has applied `new` to all shards.
    pub(in crate::engine) fn delete_metadata(&self, new: &[Arc<Deletion>]) -> Result<()> {
        let new: Vec<_> = new.iter().filter(|one| !one.is_expiry()).collect();
        let mut families = self.metadata.families(|family| new.iter().any(|one| may_match(one, family)));
        if families.is_empty() {
            return Ok(());
        }

        let namespaces: BTreeSet<String> =
            families.iter().map(|one| namespace::unqualify(one).0.to_owned()).collect();
        let mut blocks = Vec::new();
        for shard in &self.shards {
            let state = shard.state.lock();
            let head = &state.head;
            for &label in head.index.labels_of(METRIC_NAME) {
                for namespace in &namespaces {
                    let is_left = |&slot: &u32| {
                        !head.series[slot as usize].is_empty() && head.index.namespace(slot) == namespace
                    };
                    if head.index.slots(label).iter().any(is_left) {
                        let name = head.index.value(label);
                        families_of(namespace, name).for_each(|family| _ = families.remove(&*family));
                    }
                }
            }
            blocks.extend(state.blocks.iter().cloned());
        }
        for block in &blocks {
            for namespace in &namespaces {
                if !families.is_empty() {
                    // An unreadable block must not fail the deletion. Senders repeat their metadata.
                    let _ = exclude_stored(block, namespace, &mut families);
                }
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
