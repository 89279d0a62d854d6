//! The pure decision logic for a `SarsenNamespace`.

use crate::api::{DeletePolicy, NamespaceSpec, SarsenNamespace, Span, names};
use crate::database::Settings;
use kube::ResourceExt;
use std::collections::BTreeMap;

/// The default namespace, which cannot be deleted.
const DEFAULT: &str = "default";

/// The inputs to [`decide`].
#[derive(Clone, Debug)]
pub struct Input<'a> {
    pub object: &'a SarsenNamespace,
    /// All `SarsenNamespace` objects in the Kubernetes namespace. May include `object`.
    pub all: &'a [&'a SarsenNamespace],
    pub database: Database,
}

/// The result of querying the database for its namespaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Database {
    /// The referenced `SarsenCluster` does not exist.
    Missing,
    /// The cluster is paused.
    Paused,
    /// The restore of `spec.restoreFrom` has not ended. A rule's first sample would prevent it.
    Restoring,
    /// The request failed or its response was unusable.
    Unreachable(String),
    /// The settings of each namespace.
    Namespaces(BTreeMap<String, Settings>),
}

/// The next step for the namespace controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Nothing,
    /// Add the finalizer, so that the namespace is deleted with the object.
    AddFinalizer,
    RemoveFinalizer,
    /// Apply the given settings, whose text differs from the database's. They may still mean the same.
    Apply(Settings),
    /// Delete the namespace from the database, then remove the finalizer.
    Delete,
}

/// The contents of the `Applied` condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the settings are in effect. `None` if that is unknown.
    pub applied: Option<bool>,
    pub reason: &'static str,
    pub message: String,
}

impl Verdict {
    fn restoring() -> Verdict {
        Verdict {
            applied: None,
            reason: "Restoring",
            message: "waiting for the restore of the database".into(),
        }
    }

    /// Returns the `Applied` condition for settings that are in effect.
    pub fn applied() -> Verdict {
        Verdict { applied: Some(true), reason: "Applied", message: "the settings are applied".into() }
    }

    /// Returns the `Applied` condition for a request that the database rejected permanently.
    pub fn refused(why: String) -> Verdict {
        Verdict { applied: Some(false), reason: "Refused", message: why }
    }

    /// Returns the `Applied` condition for an unavailable database.
    pub fn unreachable(why: String) -> Verdict {
        Verdict { applied: None, reason: "DatabaseSilent", message: why }
    }
}

/// Returns the next step, and the `Applied` condition to report if that step succeeds.
pub fn decide(input: &Input) -> (Step, Verdict) {
    let object = input.object;
    let has_finalizer = has_finalizer(object);
    let deletes =
        object.spec.deletion_policy == DeletePolicy::Delete || object.spec.tokens_secret_name.is_some();
    if object.metadata.deletion_timestamp.is_some() {
        return if has_finalizer { leave(input) } else { (Step::Nothing, Verdict::applied()) };
    }
    let (spec, cluster) = (&object.spec, &object.spec.cluster);
    let (step, verdict) = match (older(input), &input.database) {
        (Some(other), _) => {
            let message = format!(
                "SarsenNamespace {other} is older and describes the same namespace {} of cluster {cluster}: delete one of the two",
                spec.name
            );
            (Step::Nothing, Verdict { applied: Some(false), reason: "Conflict", message })
        }
        (None, Database::Missing) => {
            let message = format!(
                "no SarsenCluster {cluster} in this namespace; the settings will be applied once it exists"
            );
            (Step::Nothing, Verdict { applied: None, reason: "ClusterMissing", message })
        }
        (None, Database::Paused) => {
            let message = format!("cluster {cluster} is paused: nothing is applied");
            (Step::Nothing, Verdict { applied: None, reason: "Paused", message })
        }
        (None, Database::Restoring) => (Step::Nothing, Verdict::restoring()),
        (None, Database::Unreachable(why)) => (Step::Nothing, Verdict::unreachable(why.clone())),
        (None, Database::Namespaces(all)) => (apply(spec, all), Verdict::applied()),
    };
    match (deletes, has_finalizer) {
        // Add the finalizer first, so that the object can never be deleted without its namespace.
        (true, false) => (Step::AddFinalizer, verdict),
        (false, true) => (Step::RemoveFinalizer, verdict),
        _ => (step, verdict),
    }
}

/// Returns whether the object has the operator's finalizer.
pub fn has_finalizer(object: &SarsenNamespace) -> bool {
    object.finalizers().iter().any(|finalizer| finalizer == names::NAMESPACE_FINALIZER)
}

/// Returns the step that applies the settings that differ from the database's.
fn apply(spec: &NamespaceSpec, all: &BTreeMap<String, Settings>) -> Step {
    let wanted = settings(spec);
    // Let the database decide whether the namespace can be created.
    let Some(now) = all.get(&spec.name) else { return Step::Apply(wanted) };
    let different: Settings = wanted
        .into_iter()
        .filter(|(setting, text)| !now.get(setting).is_some_and(|now| is_same(now, text)))
        .collect();
    if different.is_empty() { Step::Nothing } else { Step::Apply(different) }
}

/// Decides whether to delete the database namespace of an object that is being deleted.
fn leave(input: &Input) -> (Step, Verdict) {
    let NamespaceSpec { name, cluster, deletion_policy, .. } = &input.object.spec;
    let kept = |message: String| {
        (Step::RemoveFinalizer, Verdict { applied: Some(false), reason: "NamespaceKept", message })
    };
    if *deletion_policy == DeletePolicy::Retain {
        return kept(format!("namespace {name} stays in the database, because deletionPolicy is Retain"));
    }
    if name == DEFAULT {
        let way = "to remove old samples, give it a retention";
        return kept(format!("namespace {DEFAULT} cannot be deleted; {way}"));
    }
    if let Some(other) = others(input).next() {
        let other = other.name_any();
        return kept(format!(
            "namespace {name} stays in the database: SarsenNamespace {other} describes it, too"
        ));
    }
    let waits = "set deletionPolicy to Retain to delete only the Kubernetes object";
    match &input.database {
        Database::Missing => {
            kept(format!("there is no SarsenCluster {cluster} to delete namespace {name} from"))
        }
        Database::Paused => {
            let message = format!("cluster {cluster} is paused: namespace {name} is not deleted; {waits}");
            (Step::Nothing, Verdict { applied: None, reason: "Paused", message })
        }
        Database::Restoring => (Step::Nothing, Verdict::restoring()),
        Database::Unreachable(why) => (
            Step::Nothing,
            Verdict::unreachable(format!("namespace {name} waits to be deleted: {why}; {waits}")),
        ),
        Database::Namespaces(all) if all.contains_key(name) => {
            let message = format!("namespace {name} was deleted from the database");
            (Step::Delete, Verdict { applied: Some(false), reason: "NamespaceDeleted", message })
        }
        Database::Namespaces(_) => kept(format!("the database has no namespace {name}")),
    }
}

/// Returns the other objects for the same database namespace, excluding objects that are being deleted.
fn others<'a>(input: &Input<'a>) -> impl Iterator<Item = &'a SarsenNamespace> {
    let object = input.object;
    input.all.iter().copied().filter(move |other| {
        other.uid() != object.uid()
            && (&other.spec.cluster, &other.spec.name) == (&object.spec.cluster, &object.spec.name)
            && other.metadata.deletion_timestamp.is_none()
    })
}

/// Returns the name of an older object for the same database namespace, which takes precedence.
fn older(input: &Input) -> Option<String> {
    let age = |object: &SarsenNamespace| (object.creation_timestamp(), object.name_any());
    others(input).filter(|other| age(other) < age(input.object)).map(ResourceExt::name_any).min()
}

/// Returns the settings that the spec sets, under the database's names for them.
fn settings(spec: &NamespaceSpec) -> Settings {
    let limit = |max: Option<u32>| max.map(|max| max.to_string());
    let all = [
        ("retention", &spec.retention),
        ("durability", &spec.durability),
        ("read_consistency", &spec.read_consistency),
        ("write_consistency", &spec.write_consistency),
        ("retention_rules", &spec.retention_rules),
        ("downsample", &spec.downsample),
        ("rollups", &spec.rollups),
        ("series_max", &limit(spec.series_max)),
        ("samples_per_second_max", &limit(spec.samples_per_second_max)),
        ("query_concurrency_max", &limit(spec.query_concurrency_max)),
        ("query_samples_max", &limit(spec.query_samples_max)),
        ("ha_replica_label", &spec.ha_replica_label),
        ("ha_group_labels", &spec.ha_group_labels),
        ("dedup_interval", &spec.dedup_interval),
        ("graphite_steps", &spec.graphite_steps),
        ("write_relabel_configs", &spec.write_relabel_configs),
    ];
    all.into_iter().filter_map(|(setting, text)| Some((setting.to_owned(), text.clone()?))).collect()
}

/// Returns whether two values are equal, or are the same duration in different units.
fn is_same(one: &str, other: &str) -> bool {
    one == other || Span::retention(one).is_some_and(|span| Span::retention(other) == Some(span))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::assert_matches;

    fn object(name: &str, created: &str, spec: Value) -> SarsenNamespace {
        let mut object = json!({
            "apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenNamespace", "spec": { "cluster": "metrics" },
            "metadata": { "name": name, "uid": format!("uid-{name}"), "creationTimestamp": created },
        });
        object["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        serde_json::from_value(object).unwrap()
    }

    fn namespace(spec: Value) -> SarsenNamespace {
        object("one", "2026-01-01T00:00:00Z", spec)
    }

    /// Returns an object that has the finalizer and a deletion timestamp.
    fn going(spec: Value) -> SarsenNamespace {
        let mut object = namespace(spec);
        object.metadata.deletion_timestamp = object.metadata.creation_timestamp.clone();
        object.metadata.finalizers = Some(vec![names::NAMESPACE_FINALIZER.into()]);
        object
    }

    fn says() -> Database {
        let settings = [
            ("retention", "forever"),
            ("durability", "fsync"),
            ("read_consistency", "majority"),
            ("write_consistency", "majority"),
        ];
        let settings: Settings = settings.map(|(key, value)| (key.into(), value.into())).into();
        Database::Namespaces([(DEFAULT.to_owned(), settings)].into())
    }

    fn decided(object: &SarsenNamespace, database: Database) -> (Step, Verdict) {
        decide(&Input { object, all: &[object], database })
    }

    fn step(object: &SarsenNamespace, database: Database) -> Step {
        decided(object, database).0
    }

    #[test]
    fn only_changed_settings_are_applied() {
        let wanted =
            namespace(json!({ "retention": "90d", "durability": "fsync", "readConsistency": "one" }));
        let different = [("retention", "90d"), ("read_consistency", "one")];
        let different: Settings = different.map(|(key, value)| (key.into(), value.into())).into();
        assert_eq!(step(&wanted, says()), Step::Apply(different.clone()));
        let Database::Namespaces(mut all) = says() else { unreachable!() };
        all.get_mut(DEFAULT).unwrap().extend(different);
        assert_eq!(decided(&wanted, Database::Namespaces(all)), (Step::Nothing, Verdict::applied()));
        assert_eq!(step(&namespace(json!({})), says()), Step::Nothing);
    }

    #[test]
    fn limits_and_rules_are_applied_under_the_names_of_the_database() {
        let wanted = namespace(json!({ "seriesMax": 1000, "retentionRules": "up:1d", "haGroupLabels": "" }));
        let settings = [("series_max", "1000"), ("retention_rules", "up:1d"), ("ha_group_labels", "")];
        assert_eq!(
            step(&wanted, says()),
            Step::Apply(settings.map(|(key, value)| (key.into(), value.into())).into())
        );
    }

    #[test]
    fn tiers_are_applied_together_with_the_retention_that_they_need() {
        let wanted = namespace(json!({ "retention": "30d", "downsample": "5m:1y,1h:5y" }));
        let settings = [("retention", "30d"), ("downsample", "5m:1y,1h:5y")];
        assert_eq!(
            step(&wanted, says()),
            Step::Apply(settings.map(|(key, value)| (key.into(), value.into())).into())
        );
    }

    #[test]
    fn the_same_time_in_other_units_is_no_difference() {
        for (one, other) in
            [("1d", "24h"), ("1y", "365d"), ("1w", "168h"), ("1h30m", "90m"), ("forever", "forever")]
        {
            assert!(is_same(one, other) && is_same(other, one), "{one} {other}");
        }
        for (one, other) in
            [("1d", "25h"), ("forever", "1d"), ("", "0s"), ("5", "5"), ("99999999999999999999y", "1y")]
        {
            assert!(one == other || !is_same(one, other), "{one} {other}");
        }
    }

    #[test]
    fn a_namespace_that_the_database_does_not_have_is_asked_for_even_without_settings() {
        assert_eq!(step(&namespace(json!({ "name": "other" })), says()), Step::Apply(Settings::new()));
    }

    #[test]
    fn the_condition_is_unknown_while_the_database_is_unavailable() {
        let wanted = namespace(json!({ "retention": "90d" }));
        for (database, reason, word) in [
            (Database::Missing, "ClusterMissing", "no SarsenCluster metrics"),
            (Database::Paused, "Paused", "paused"),
            (Database::Unreachable("no node answers".into()), "DatabaseSilent", "no node answers"),
        ] {
            let (step, verdict) = decided(&wanted, database);
            assert_eq!((step, verdict.applied, verdict.reason), (Step::Nothing, None, reason));
            assert!(verdict.message.contains(word), "{verdict:?}");
        }
    }

    #[test]
    fn of_two_for_the_same_namespace_the_older_one_wins_and_the_other_names_it() {
        let old = object("z", "2026-01-01T00:00:00Z", json!({ "retention": "90d" }));
        let new = object("a", "2026-01-01T00:00:01Z", json!({ "retention": "30d" }));
        let elsewhere = object("b", "2025-01-01T00:00:00Z", json!({ "name": "other" }));
        let all = [&new, &old, &elsewhere];
        let of = |object| decide(&Input { object, all: &all, database: says() });
        assert_matches!(of(&old).0, Step::Apply(_));
        let (step, verdict) = of(&new);
        assert_eq!((step, verdict.applied, verdict.reason), (Step::Nothing, Some(false), "Conflict"));
        assert!(verdict.message.contains("SarsenNamespace z is older"), "{verdict:?}");
        // An object that is being deleted causes no conflict.
        let mut left = old.clone();
        left.metadata.deletion_timestamp = old.metadata.creation_timestamp.clone();
        let input = Input { object: &new, all: &[&left, &new], database: says() };
        assert_matches!(decide(&input).0, Step::Apply(_));
        // Of two objects created in the same second, exactly one wins.
        let twin = object("y", "2026-01-01T00:00:00Z", json!({}));
        let both = [&old, &twin];
        let loses = |object| decide(&Input { object, all: &both, database: says() }).1.reason == "Conflict";
        assert_eq!((loses(&old), loses(&twin)), (true, false));
    }

    #[test]
    fn finalizer_follows_the_deletion_policy() {
        let mut object = namespace(json!({ "deletionPolicy": "Delete", "retention": "90d" }));
        assert_eq!(step(&object, says()), Step::AddFinalizer);
        object.metadata.finalizers = Some(vec![names::NAMESPACE_FINALIZER.into()]);
        assert_matches!(step(&object, says()), Step::Apply(_));
        object.spec.deletion_policy = DeletePolicy::Retain;
        assert_eq!(step(&object, says()), Step::RemoveFinalizer);
        object.metadata.finalizers = None;
        object.metadata.deletion_timestamp = object.metadata.creation_timestamp.clone();
        assert_eq!(step(&object, says()), Step::Nothing);
    }

    #[test]
    fn deleted_object_deletes_its_namespace_if_allowed() {
        let other = json!({ "name": "other", "deletionPolicy": "Delete" });
        let Database::Namespaces(mut all) = says() else { unreachable!() };
        all.insert("other".into(), Settings::new());
        let has_it = Database::Namespaces(all);
        assert_eq!(step(&going(other.clone()), has_it.clone()), Step::Delete);
        for (object, database, word) in [
            (going(json!({ "name": "other", "deletionPolicy": "Retain" })), has_it.clone(), "stays"),
            (going(json!({ "deletionPolicy": "Delete" })), has_it.clone(), "give it a retention"),
            (going(other.clone()), says(), "no namespace other"),
            (going(other.clone()), Database::Missing, "no SarsenCluster"),
        ] {
            let (step, verdict) = decided(&object, database);
            assert_eq!(step, Step::RemoveFinalizer);
            assert!(verdict.message.contains(word), "{verdict:?}");
        }
        for database in [Database::Paused, Database::Unreachable("nobody answers".into())] {
            let (step, verdict) = decided(&going(other.clone()), database);
            assert_eq!((step, verdict.applied), (Step::Nothing, None));
            assert!(verdict.message.contains("set deletionPolicy to Retain"), "{verdict:?}");
        }
        let twin = object("two", "2026-02-01T00:00:00Z", json!({ "name": "other" }));
        let gone = going(other);
        let (step, verdict) = decide(&Input { object: &gone, all: &[&twin, &gone], database: has_it });
        assert_eq!(step, Step::RemoveFinalizer);
        assert!(verdict.message.contains("SarsenNamespace two"), "{verdict:?}");
    }
}
