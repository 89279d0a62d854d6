//! Plans the replacement of rule files. No I/O.

use crate::GroupSpec;
use crate::spec::{RuleSpec, parse_file, to_yaml};
use api::{GroupChange, RuleChanges, SkippedFile};
use cluster_core::rules::{RuleFile, RulesPatch};
use database::Error;
use std::collections::{BTreeMap, BTreeSet};

/// Groups by the names of their file and of themselves.
type Groups = BTreeMap<(String, String), GroupSpec>;

/// A request to replace whole files of a namespace.
#[derive(Default)]
pub struct Load {
    /// The text of each file, by name. A file without groups is deleted.
    pub files: BTreeMap<String, String>,
    /// The program that manages the files, or empty for a user.
    pub owner: String,
    /// Whether the owner's other files are deleted.
    pub prune: bool,
    /// The files that `prune` deletes only if they have moved.
    pub kept: BTreeSet<String>,
    /// Whether an invalid file is left as it was. Otherwise it fails the whole request.
    pub skip_invalid: bool,
    pub dry_run: bool,
}

/// Returns the groups of a stored file that can be decoded.
pub(super) fn decode(file: &RuleFile) -> Vec<GroupSpec> {
    file.groups.values().filter_map(|bytes| GroupSpec::from_bytes(bytes).ok()).collect()
}

/// Fails if the file belongs to another owner, which would undo the change.
pub(super) fn check_owner(name: &str, stored: Option<&RuleFile>, owner: &str) -> Result<(), Error> {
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

fn base_name(file: &str) -> Option<&str> {
    file.rsplit('/').next()
}

/// Returns the origin for a group of `file`: the one that it has, or else one whose state no other group uses.
pub(super) fn origin_for(stored: &BTreeMap<String, RuleFile>, file: &str, group: &str) -> String {
    let origin = |content: &RuleFile| Some(GroupSpec::from_bytes(content.groups.get(group)?).ok()?.origin);
    stored.get(file).and_then(origin).unwrap_or_else(|| {
        let used = BTreeSet::from_iter(stored.values().filter_map(origin));
        let free = (2..).map(|number| format!("{file}#{number}")).find(|name| !used.contains(name));
        free.filter(|_| used.contains(file)).unwrap_or_default()
    })
}

impl Load {
    /// Returns the name under which a file is stored. That is its key `namespace` if a file with another key has its name.
    fn name_of(&self, name: &str, groups: &[GroupSpec], stored: &BTreeMap<String, RuleFile>) -> String {
        let declared =
            |groups: &[GroupSpec]| groups.iter().map(|one| one.declared.clone()).find(|key| !key.is_empty());
        let of_stored = |name: &str| declared(&decode(stored.get(name)?));
        let is_displaced = |key: &String| match of_stored(name) {
            Some(other) => other != *key,
            None => !stored.contains_key(name) && of_stored(key).as_ref() == Some(key),
        };
        declared(groups)
            .filter(|key| self.owner.is_empty() && !self.files.contains_key(key) && is_displaced(key))
            .unwrap_or_else(|| name.to_owned())
    }

    /// Returns the groups that the request replaces or deletes, and those that it stores.
    fn sides(
        &self,
        stored: &BTreeMap<String, RuleFile>,
        skipped: &mut Vec<SkippedFile>,
    ) -> Result<[Groups; 2], Error> {
        let mut before = Groups::new();
        let mut after = Groups::new();
        let add = |side: &mut Groups, file: &str, groups: Vec<GroupSpec>| {
            side.extend(groups.into_iter().map(|one| ((file.to_owned(), one.name.clone()), one)))
        };
        let mut named = BTreeSet::new();
        for (name, text) in &self.files {
            let parsed = parse_file(name, text).map_err(|invalid| Error::Invalid(invalid.0));
            let name = self.name_of(name, parsed.as_deref().unwrap_or_default(), stored);
            match check_owner(&name, stored.get(&name), &self.owner).and(parsed) {
                Err(error) if self.skip_invalid => {
                    skipped.push(SkippedFile { file: name.clone(), error: error.to_string() })
                }
                groups => {
                    add(&mut after, &name, groups?);
                    add(&mut before, &name, stored.get(&name).map(decode).unwrap_or_default());
                }
            }
            named.insert(name);
        }
        let added = Vec::from_iter(after.keys().filter(|key| !before.contains_key(key)));
        for (name, file) in stored
            .iter()
            .filter(|(name, file)| self.prune && file.owner == self.owner && !named.contains(*name))
        {
            let is_successor = |old: &GroupSpec, key: &(String, String)| {
                let is_shared = |rule: &RuleSpec| {
                    old.rules.iter().any(|other| (&other.record, &other.alert) == (&rule.record, &rule.alert))
                };
                key.1 == old.name
                    && (after[key].rules == old.rules
                        || base_name(&key.0) == base_name(name) && after[key].rules.iter().any(is_shared))
            };
            let has_moved = || decode(file).iter().any(|old| added.iter().any(|key| is_successor(old, key)));
            if !self.kept.contains(name) || has_moved() {
                add(&mut before, name, decode(file));
            }
        }
        Ok([before, after])
    }

    /// Returns the patches that turn `stored` into the requested files, and their description.
    pub(super) fn plan(
        &self,
        namespace: &str,
        stored: &BTreeMap<String, RuleFile>,
    ) -> Result<(Vec<RulesPatch>, RuleChanges), Error> {
        let mut answer = RuleChanges { applied: !self.dry_run, ..RuleChanges::default() };
        let [before, mut after] = self.sides(stored, &mut answer.skipped)?;
        let mut removed = Vec::from_iter(before.iter().filter(|(key, _)| !after.contains_key(key)));
        for (key @ (file, name), group) in &mut after {
            // A group that comes from another file keeps its state.
            let candidates = removed
                .iter()
                .enumerate()
                .filter(|(_, (_, old))| old.name == *name && !before.contains_key(key));
            let best = candidates.max_by_key(|(_, ((from, _), old))| {
                (old.rules == group.rules, base_name(from) == base_name(file))
            });
            group.origin = match best.map(|(index, _)| index).map(|index| removed.swap_remove(index)) {
                Some(((from, _), old)) => old.origin_in(from).to_owned(),
                None => origin_for(stored, file, name),
            };
        }
        let mut patches = BTreeMap::new();
        for key @ (file, group) in BTreeSet::from_iter(before.keys().chain(after.keys())) {
            if before.get(key) == after.get(key) {
                continue;
            }
            let patch = patches.entry(file).or_insert_with(|| RulesPatch {
                namespace: namespace.to_owned(),
                file: file.clone(),
                owner: self.owner.clone(),
                ..RulesPatch::default()
            });
            match after.get(key) {
                Some(new) => _ = patch.set.insert(group.clone(), new.to_bytes().into()),
                None => patch.remove.push(group.clone()),
            }
            let [from, to] = [&before, &after].map(|side| side.get(key).map(to_yaml));
            answer.changes.extend((from != to).then(|| GroupChange {
                file: file.clone(),
                group: group.clone(),
                from,
                to,
            }));
        }
        // Deletions come first, so that they make room.
        let mut patches = Vec::from_iter(patches.into_values());
        patches.sort_by_key(|patch| !patch.set.is_empty());
        answer.changes.sort_by_key(|change| self.files.contains_key(&change.file));
        Ok((patches, answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies a load of files that have the group `g`. Returns each stored file with the origin of its group.
    fn apply(stored: &mut BTreeMap<String, RuleFile>, files: &[&str], key: &str, load: Load) -> String {
        let files = files
            .iter()
            .map(|name| (name.to_string(), format!("namespace: {key}\ngroups: [{{name: g}}]")))
            .collect();
        for patch in (Load { files, ..load }).plan("default", stored).unwrap().0 {
            stored.insert(patch.file, RuleFile { owner: patch.owner, groups: patch.set });
        }
        stored.retain(|_, file| !file.groups.is_empty());
        Vec::from_iter(
            stored.iter().map(|(name, file)| format!("{name}={}", decode(file)[0].origin_in(name))),
        )
        .join(" ")
    }

    #[test]
    fn a_group_keeps_its_state_wherever_its_file_moves_and_never_shares_it() {
        let mut stored = BTreeMap::new();
        for (files, expected) in [
            (&["1/a", "1/b"][..], "1/a=1/a 1/b=1/b"),
            (&[], "1/a=1/a 1/b=1/b"),
            (&["2/a", "2/b"], "2/a=1/a 2/b=1/b"),
            (&["2/a", "c"], "2/a=1/a c=1/b"),
            (&["1/a", "2/a", "c"], "1/a=1/a#2 2/a=1/a c=1/b"),
        ] {
            let load = Load { prune: true, kept: stored.keys().cloned().collect(), ..Load::default() };
            assert_eq!(apply(&mut stored, files, "", load), expected);
        }
    }

    #[test]
    fn files_with_one_name_and_different_keys_do_not_replace_each_other() {
        let mut stored = BTreeMap::new();
        let names = ["a", "b", "a", "b"].map(|key| apply(&mut stored, &["f"], key, Load::default()));
        assert_eq!(names, ["f=f", "b=b f=f", "b=b f=f", "b=b f=f"]);
    }
}
