//! Saves and restores namespaces with their settings, rules and horizons, and the metadata of metrics.

use crate::compat::INCOMPLETE;
use crate::format::{Family, Namespace, Settings};
use cluster_core::backups::{LOSS, Restore};
use cluster_core::details::{CLUSTER, NamespaceDetails};
use cluster_core::namespaces::NamespaceChange;
use cluster_core::rules::RulesPatch;
use cluster_core::view::{self, NamespacePatch, View};
use database::namespace::Lifetimes;
use model::{Metadata, MetricType, namespace};
use prost::Message;
use std::collections::{BTreeMap, HashSet};

impl Namespace {
    /// Returns the rows that these settings keep at the time `now`, if the horizon is at least `horizon`.
    pub fn lifetimes(&self, name: &str, horizon: Option<i64>, now: Option<i64>) -> Lifetimes {
        let fields = view::Namespace { retention_ms: self.retention_ms, ..Default::default() };
        let details = NamespaceDetails {
            settings: self.details.settings.clone(),
            horizon: self.details.horizon.max(horizon),
            rollups: self.details.rollups.clone(),
            ..Default::default()
        };
        Lifetimes::new(name, &fields, &details, now)
    }

    /// Returns the stored text of each setting that does not have its default, and a checksum of each rule file.
    pub fn entries(&self) -> BTreeMap<String, String> {
        let usual = view::Namespace::default();
        let fields = [
            ("retention", self.retention_ms.to_string(), usual.retention_ms.to_string()),
            ("durability", self.fsync.to_string(), usual.fsync.to_string()),
            ("write_consistency", self.write_consistency.clone(), usual.write.to_string()),
            ("read_consistency", self.read_consistency.clone(), usual.read.to_string()),
        ];
        let fields = fields
            .into_iter()
            .filter(|(_, text, usual)| text != usual)
            .map(|(name, text, _)| (name.to_owned(), text));
        let rules = self.details.rules.iter().map(|(name, file)| {
            (format!("rule file {name}"), crc32fast::hash(&file.encode_to_vec()).to_string())
        });
        fields.chain(self.details.settings.clone()).chain(rules).collect()
    }
}

pub(crate) fn save(view: &View, metadata: Vec<Metadata>) -> Settings {
    let describe = |(name, namespace): (&str, &view::Namespace)| {
        let mut details = NamespaceDetails { elections: Default::default(), ..view.details.of(name).clone() };
        // Other files follow the configuration or the operator of each cluster.
        details.rules.retain(|_, file| file.owner.is_empty());
        details.settings.remove(LOSS);
        let view::Namespace { retention_ms, fsync, write, read } = *namespace;
        let (write_consistency, read_consistency) = (write.to_string(), read.to_string());
        (name.to_owned(), Namespace { retention_ms, fsync, write_consistency, read_consistency, details })
    };
    let family = |Metadata { family, metric_type, help, unit }| Family {
        name: family,
        metric_type: metric_type as u64,
        help,
        unit,
    };
    Settings {
        namespaces: view
            .namespaces_in_use()
            .chain([(CLUSTER, &view::Namespace::default())])
            .map(describe)
            .collect(),
        metadata: metadata.into_iter().map(family).collect(),
    }
}

pub(crate) fn metadata(settings: Settings) -> Vec<Metadata> {
    let describe = |Family { name, metric_type, help, unit }| Metadata {
        family: name,
        metric_type: MetricType::from_wire(metric_type),
        help,
        unit,
    };
    settings.metadata.into_iter().map(describe).collect()
}

/// Returns whether a restore brings back the settings and metadata of a namespace. They may have been deleted with it.
pub(crate) fn includes(restore: &Restore, name: &str) -> bool {
    !restore.keeps_deleted && (restore.namespace.is_empty() || restore.namespace == name)
}

/// Returns the families of `saved` that a restore adds to the `known` ones.
pub(crate) fn missing_metadata(
    restore: &Restore,
    mut saved: Vec<Metadata>,
    known: &[Metadata],
) -> Vec<Metadata> {
    let known: HashSet<&str> = known.iter().map(|one| one.family.as_str()).collect();
    saved.retain(|one| {
        includes(restore, namespace::unqualify(&one.family).0) && !known.contains(one.family.as_str())
    });
    saved
}

/// Returns the change that restores one namespace, given the current `view`.
pub(crate) fn change(
    view: &View,
    restore: &Restore,
    name: &str,
    saved: &Namespace,
) -> Option<NamespaceChange> {
    let is_new = name != CLUSTER && view.namespace_named(name).is_none();
    let is_incomplete = view.details.of(name).settings.contains_key(INCOMPLETE);
    if !includes(restore, name) || !(is_new || is_incomplete || restore.replaces_settings) {
        return None;
    }
    let mut change = NamespaceChange::new(name);
    if name != CLUSTER {
        change.settings = NamespacePatch {
            retention_ms: Some(saved.retention_ms),
            fsync: Some(saved.fsync),
            write: saved.write_consistency.parse().ok(),
            read: saved.read_consistency.parse().ok(),
        };
    }
    for (file, rules) in &saved.details.rules {
        let current = view.details.of(name).rules.get(file);
        if current.is_none_or(|current| current.owner.is_empty()) {
            change.rules.push(RulesPatch {
                namespace: name.to_owned(),
                file: file.clone(),
                set: rules.groups.clone(),
                remove: current.iter().flat_map(|current| current.groups.keys().cloned()).collect(),
                owner: String::new(),
            });
        }
    }
    // A new namespace begins with the settings of `default`.
    let current = &view.details.of(if is_new { namespace::DEFAULT } else { name }).settings;
    change.details.reset = current.keys().filter(|name| *name != LOSS).cloned().collect();
    change.details.set = saved.details.settings.clone();
    change.details.rollups = saved.details.rollups.clone();
    change.details.horizon = saved.details.horizon.filter(|horizon| *horizon > i64::MIN);
    Some(change)
}
