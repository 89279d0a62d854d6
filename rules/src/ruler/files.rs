//! Reads and changes the rule files in the control plane.

use super::load::{Load, check_owner, decode, origin_for};
use super::{Parts, Ruler};
use crate::GroupSpec;
use api::RuleChanges;
use cluster_core::Feature;
use cluster_core::namespaces::NamespaceChange;
use cluster_core::rules::{RuleFile, RulesPatch};
use cluster_core::state::Command;
use database::{Error, block_if};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum time for which a listing waits for the leader.
const LISTING_WAIT: std::time::Duration = std::time::Duration::from_secs(2);

impl Ruler {
    /// Returns the files of a namespace, or only the one with the name `only`.
    pub fn files(&self, namespace: &str, only: Option<&str>) -> BTreeMap<String, Vec<GroupSpec>> {
        let view = self.parts.cluster.view();
        let files =
            view.details.of(namespace).rules.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
        files.map(|(name, file)| (name.clone(), decode(file))).collect()
    }

    /// Like [`Ruler::files`], as clients have written them. Includes the changes that other nodes have just acknowledged,
    /// unless no leader answers.
    pub async fn listed_files(
        &self,
        namespace: &str,
        only: Option<&str>,
    ) -> BTreeMap<String, Vec<GroupSpec>> {
        if self.parts.cluster.view().leader.is_some() {
            let _ = self.parts.database.env.within(LISTING_WAIT, self.parts.cluster.catch_up()).await;
        }
        let mut files = database::block_if(true, || self.files(namespace, only));
        files.values_mut().flatten().for_each(GroupSpec::remove_implied);
        files
    }

    /// Returns a description and the expression of each rule of a namespace.
    pub fn expressions(&self, namespace: &str) -> Vec<(String, String)> {
        let mut all = Vec::new();
        for (file, groups) in self.files(namespace, None) {
            for GroupSpec { name, rules, .. } in groups {
                all.extend(
                    rules
                        .into_iter()
                        .map(|rule| (format!("{}{} in {file}/{name}", rule.record, rule.alert), rule.expr)),
                );
            }
        }
        all
    }

    /// Returns the files of a namespace, including all changes that were committed before the call.
    async fn current(&self, namespace: &str) -> Result<BTreeMap<String, RuleFile>, Error> {
        self.parts.cluster.catch_up().await?;
        Ok(self.parts.cluster.view().details.of(namespace).rules.clone())
    }

    /// Fails if the rules of all namespaces would take over a quarter of the memory. Every node compiles all groups, and
    /// their compressed size, which the control plane limits, says little about that. Blocks.
    fn check_memory(self: &Arc<Self>, patches: &[RulesPatch]) -> Result<(), Error> {
        self.refresh();
        let catalog = self.catalog.lock();
        let (mut added, mut freed) = (0, 0);
        for RulesPatch { namespace, file, set, remove, .. } in patches {
            let slot =
                |group: &String| catalog.namespaces.get(namespace)?.slots.get(&(file.clone(), group.clone()));
            freed += set.keys().chain(remove).filter_map(slot).map(|slot| slot.memory.bytes()).sum::<u64>();
            let groups = set.values().filter_map(|bytes| GroupSpec::from_bytes(bytes).ok());
            added += groups.map(|group| group.memory()).sum::<u64>();
        }
        let slots = catalog.namespaces.values().flat_map(|namespace| namespace.slots.values());
        let got = slots.map(|slot| slot.memory.bytes()).sum::<u64>() + added - freed;
        let (what, key, max) =
            ("bytes of memory for rules", resources::memory::KEY, self.ledger().budget() / 4);
        let namespace = &patches[0].namespace;
        let view = self.parts.cluster.view();
        let slots =
            catalog.namespaces.get(namespace).into_iter().flat_map(|namespace| namespace.slots.values());
        let own = || {
            u64::from(view.has_several_namespaces())
                * (slots.map(|slot| slot.memory.bytes()).sum::<u64>() + added - freed)
        };
        if added > freed && got > max {
            return Err(model::Error::Limit { what, key, max, got }.into());
        }
        if added > freed && !resources::fair::admits(got, max, own)
            || !view.has_room_for_rules(namespace, patches)
        {
            return Err(Error::Invalid(format!(
                "the rules of `{namespace}` have used up their share of the room for rules; delete unused ones"
            )));
        }
        Ok(())
    }

    async fn apply(self: &Arc<Self>, patches: Vec<RulesPatch>) -> Result<(), Error> {
        let Parts { cluster, database, .. } = &self.parts;
        let Some(RulesPatch { namespace, .. }) = patches.first() else { return Ok(()) };
        assert!(
            patches.iter().all(|patch| patch.namespace == *namespace),
            "BUG: rules leave their namespace"
        );
        block_if(true, || self.check_memory(&patches))?;
        database.catalog.create_on_demand(namespace).await?;
        cluster.require_feature(Feature::Details, "loading rules").await?;
        // A missing namespace refuses a patch, while a `NamespaceChange` would create it.
        if patches.len() == 1 || cluster.view().namespace_named(namespace).is_none() {
            for patch in patches {
                cluster.propose(Command::PatchRules { patch }).await?;
            }
        } else {
            let change = NamespaceChange::new(namespace);
            cluster.change_namespaces(None, vec![NamespaceChange { rules: patches, ..change }]).await?;
        }
        // The client's next request to this node must see the change.
        cluster.catch_up().await.map_err(|error| cluster_node::Error::Unconfirmed(error.into()).into())
    }

    /// Validates all files, and then replaces them.
    pub async fn load(self: &Arc<Self>, namespace: &str, load: &Load) -> Result<RuleChanges, Error> {
        let stored = match load.dry_run {
            true => self.parts.cluster.view().details.of(namespace).rules.clone(),
            false => self.current(namespace).await?,
        };
        let (patches, changes) = block_if(true, || load.plan(namespace, &stored))?;
        if !load.dry_run {
            self.apply(patches).await?;
        }
        Ok(changes)
    }

    /// Adds or replaces one group for a user.
    pub async fn put_group(
        self: &Arc<Self>,
        namespace: &str,
        file: &str,
        mut group: GroupSpec,
    ) -> Result<(), Error> {
        let stored = self.current(namespace).await?;
        check_owner(file, stored.get(file), "")?;
        group.origin = origin_for(&stored, file, &group.name);
        let set = [(group.name.clone(), group.to_bytes().into())].into();
        self.apply(vec![RulesPatch {
            namespace: namespace.to_owned(),
            file: file.to_owned(),
            set,
            ..RulesPatch::default()
        }])
        .await
    }

    /// Deletes one group, or the whole file. A file that a program manages needs `force`. Returns whether there was
    /// anything to delete.
    pub async fn delete(
        self: &Arc<Self>,
        namespace: &str,
        file: &str,
        group: Option<&str>,
        force: bool,
    ) -> Result<bool, Error> {
        let stored = self.current(namespace).await?.remove(file);
        check_owner(file, stored.as_ref().filter(|_| !force), "")?;
        let groups = stored.unwrap_or_default().groups;
        let remove: Vec<_> =
            groups.into_keys().filter(|name| group.is_none_or(|group| group == name)).collect();
        if remove.is_empty() {
            return Ok(false);
        }
        let patch = RulesPatch {
            namespace: namespace.to_owned(),
            file: file.to_owned(),
            remove,
            ..RulesPatch::default()
        };
        self.apply(vec![patch]).await.map(|()| true)
    }
}
