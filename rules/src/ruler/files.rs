//! Reads and changes the rule files in the control plane.

use super::{Parts, Ruler};
use crate::GroupSpec;
use crate::spec::{parse_file, to_yaml};
use api::{GroupChange, RuleChanges, SkippedFile};
use cluster_core::rules::{RuleFile, RulesPatch};
use cluster_core::state::{Command, DETAILS};
use database::{Error, block_if};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A request to replace whole files of a namespace.
#[derive(Default)]
pub struct Load {
    /// The text of each file, by name. A file without groups is deleted.
    pub files: BTreeMap<String, String>,
    /// The program that manages the files, or empty for a user.
    pub owner: String,
    /// Whether the owner's other files are deleted.
    pub prune: bool,
    /// Whether an invalid file is left as it was. Otherwise it fails the whole request.
    pub skip_invalid: bool,
    pub dry_run: bool,
}

/// Returns the groups of a stored file that can be decoded.
fn decode(file: &RuleFile) -> Vec<GroupSpec> {
    file.groups.values().filter_map(|bytes| GroupSpec::from_bytes(bytes).ok()).collect()
}

/// Fails if the file belongs to another owner, which would undo the change.
fn check_owner(name: &str, stored: Option<&RuleFile>, owner: &str) -> Result<(), Error> {
    match stored.filter(|stored| stored.owner != owner).map(|stored| stored.owner.as_str()) {
        None => Ok(()),
        Some("") => {
            Err(Error::Conflict(format!("{name} was loaded by a user; remove it with `sarsen rules delete`")))
        }
        Some(other) => Err(Error::Conflict(format!(
            "{name} is managed by the {other}; change it there, or remove it with `sarsen rules delete --force`"
        ))),
    }
}

impl Load {
    /// Returns the patches that turn `stored` into the requested files, and their description.
    fn plan(
        &self,
        namespace: &str,
        stored: &BTreeMap<String, RuleFile>,
    ) -> Result<(Vec<RulesPatch>, RuleChanges), Error> {
        let (mut patches, mut answer) =
            (Vec::new(), RuleChanges { applied: !self.dry_run, ..RuleChanges::default() });
        let pruned = stored
            .iter()
            .filter(|(name, file)| self.prune && file.owner == self.owner && !self.files.contains_key(*name));
        // Deletions come first, so that they make room.
        for (name, text) in pruned
            .map(|(name, _)| (name, ""))
            .chain(self.files.iter().map(|(name, text)| (name, text.as_str())))
        {
            let parsed = parse_file(name, text).map_err(|invalid| Error::Invalid(invalid.0));
            let groups = match check_owner(name, stored.get(name), &self.owner).and(parsed) {
                Err(error) if self.skip_invalid => {
                    answer.skipped.push(SkippedFile { file: name.clone(), error: error.to_string() });
                    continue;
                }
                groups => groups?,
            };
            let mut before = stored.get(name).map(|file| file.groups.clone()).unwrap_or_default();
            let (namespace, owner) = (namespace.to_owned(), self.owner.clone());
            let mut patch = RulesPatch { namespace, file: name.clone(), owner, ..RulesPatch::default() };
            let yaml =
                |bytes: &[u8]| GroupSpec::from_bytes(bytes).map(|group| to_yaml(&group)).unwrap_or_default();
            let mut describe = |group: &str, from, to| {
                answer.changes.push(GroupChange { file: name.clone(), group: group.to_owned(), from, to });
            };
            for group in groups {
                let (old, new) = (before.remove(&group.name), group.to_bytes());
                if old.as_deref() != Some(&new[..]) {
                    describe(&group.name, old.as_deref().map(yaml), Some(to_yaml(&group)));
                    patch.set.insert(group.name, new.into());
                }
            }
            for (group, old) in before {
                describe(&group, Some(yaml(&old)), None);
                patch.remove.push(group);
            }
            patches.extend((!patch.set.is_empty() || !patch.remove.is_empty()).then_some(patch));
        }
        Ok((patches, answer))
    }
}

impl Ruler {
    /// Returns the files of a namespace, or only the one with the name `only`.
    pub fn files(&self, namespace: &str, only: Option<&str>) -> BTreeMap<String, Vec<GroupSpec>> {
        let view = self.parts.cluster.view();
        let files =
            view.details.of(namespace).rules.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
        files.map(|(name, file)| (name.clone(), decode(file))).collect()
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
        let (what, key, max) = ("bytes of memory for rules", model::memory::KEY, self.ledger().budget() / 4);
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
        if added > freed && !model::fair::admits(got, max, own)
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
        block_if(true, || self.check_memory(&patches))?;
        database.catalog.create_on_demand(namespace).await?;
        cluster.require_feature(DETAILS, "loading rules").await?;
        for patch in patches {
            cluster.propose(Command::PatchRules { patch }).await?;
        }
        // The client's next request to this node must see the change.
        cluster.catch_up().await.map_err(|error| cluster_node::Error::Unconfirmed(error.into()).into())
    }

    /// Validates all files, and then replaces them one by one.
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
        group: GroupSpec,
    ) -> Result<(), Error> {
        check_owner(file, self.current(namespace).await?.get(file), "")?;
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
