//! Saves and restores namespaces with their settings, rules and horizons, and the metadata of metrics.

use crate::format::{Family, Namespace, Settings};
use cluster::backups::Restore;
use cluster::details::{CLUSTER, DetailsPatch, NamespaceDetails};
use cluster::rules::RulesPatch;
use cluster::state::Command;
use cluster::view::{self, NamespacePatch, View};
use model::{Metadata, MetricType, namespace};
use std::collections::HashSet;

/// A setting that marks a namespace whose creation is not complete, so that a resumed restore completes it.
const INCOMPLETE: &str = "restoring";

pub(crate) fn save(view: &View, metadata: Vec<Metadata>) -> Settings {
    let describe = |(name, namespace): (&str, &view::Namespace)| {
        let mut details = NamespaceDetails { elections: Default::default(), ..view.details.of(name).clone() };
        // Other files follow the configuration or the operator of each cluster.
        details.rules.retain(|_, file| file.owner.is_empty());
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

/// Returns the commands that restore one namespace, given the current `view`.
pub(crate) fn commands(view: &View, restore: &Restore, name: &str, saved: &Namespace) -> Vec<Command> {
    let (now, is_new) = (view.details.of(name), name != CLUSTER && view.namespace_named(name).is_none());
    if !includes(restore, name)
        || !(is_new || restore.replaces_settings || now.settings.contains_key(INCOMPLETE))
    {
        return Vec::new();
    }
    let (empty, mut commands) =
        (DetailsPatch { namespace: name.to_owned(), ..DetailsPatch::default() }, Vec::new());
    if is_new {
        let set = [(INCOMPLETE.to_owned(), "yes".to_owned())].into();
        commands.push(Command::CreateNamespace { patch: DetailsPatch { set, ..empty.clone() } });
    }
    if name != CLUSTER {
        let patch = NamespacePatch {
            retention_ms: Some(saved.retention_ms),
            fsync: Some(saved.fsync),
            write: saved.write_consistency.parse().ok(),
            read: saved.read_consistency.parse().ok(),
        };
        commands.push(Command::PatchNamespace { name: name.to_owned(), patch });
    }
    for (file, rules) in &saved.details.rules {
        let current = now.rules.get(file);
        if current.is_none_or(|current| current.owner.is_empty()) {
            let remove = current.iter().flat_map(|current| current.groups.keys().cloned()).collect();
            let (namespace, file, set) = (name.to_owned(), file.clone(), rules.groups.clone());
            commands.push(Command::PatchRules {
                patch: RulesPatch { namespace, file, set, remove, owner: String::new() },
            });
        }
    }
    // A new namespace begins with the settings of `default`.
    let current = &view.details.of(if is_new { namespace::DEFAULT } else { name }).settings;
    let reset = current.keys().cloned().chain([INCOMPLETE.to_owned()]).collect();
    let (set, horizon) =
        (saved.details.settings.clone(), saved.details.horizon.filter(|horizon| *horizon > i64::MIN));
    commands.push(Command::PatchDetails { patch: DetailsPatch { set, reset, horizon, ..empty } });
    commands
}
