//! Parses and prints namespace settings, and computes the changes that an update would make.
//!
//! An update names only the settings to change. The user sees the diff first, and must confirm a change that removes
//! samples.

use crate::limits::{QUERIES, QUERY_SAMPLES, RATE, SERIES};
use crate::retention::tiers::{self, DOWNSAMPLE};
use crate::retention::{self, RETENTION_RULES};
use crate::text_settings::{self, DEDUP_INTERVAL, GROUP_LABELS, RELABEL, REPLICA_LABEL, TextSetting, Values};
use crate::{Database, Error, Reader, Scope};
use api::SettingChange;
use cluster::details::DetailsPatch;
use cluster::quorum::Consistency;
use cluster::state::{Command, DETAILS};
use cluster::view::{Namespace, NamespacePatch, View};
use common::setting::{Durability, Retention, Setting};
use common::time::print_rfc3339;
use model::downsample::Downsampling;
use model::{Share, TimeRange};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use model::namespace::DEFAULT;

/// Requested values as the user wrote them, by namespace and then by setting name.
pub type Wanted = BTreeMap<String, BTreeMap<String, String>>;

/// Names of the settings in a [`Namespace`], in display order. The others are in `text_settings`.
pub const SETTINGS: [&str; 4] = ["retention", "durability", "write_consistency", "read_consistency"];

impl Database {
    pub fn default_namespace(&self) -> Namespace {
        self.cluster.view().namespace()
    }

    pub fn namespaces(&self) -> Vec<api::Namespace> {
        let view = self.cluster.view();
        let describe = |(name, namespace): (&String, &Namespace)| {
            let [retention, durability, write_consistency, read_consistency] =
                SETTINGS.map(|setting| get(namespace, setting));
            let details = view.details.of(name);
            let text = |setting: TextSetting| details.settings.get(setting.name).cloned();
            let elections = details.elections.iter().filter(|_| text(REPLICA_LABEL).is_some());
            let elected =
                elections.map(|(group, election)| (group.clone(), election.replica.clone())).collect();
            api::Namespace {
                name: name.clone(),
                retention,
                durability,
                write_consistency,
                read_consistency,
                ha_replica_label: text(REPLICA_LABEL),
                ha_group_labels: text(GROUP_LABELS),
                dedup_interval: text(DEDUP_INTERVAL),
                write_relabel_configs: text(RELABEL),
                downsample: text(DOWNSAMPLE),
                downsampled_until: details
                    .current_horizon()
                    .filter(|time| *time > i64::MIN)
                    .map(print_rfc3339),
                retention_rules: text(RETENTION_RULES),
                series_max: text(SERIES.setting),
                samples_per_second_max: text(RATE.setting),
                query_concurrency_max: text(QUERIES.setting),
                query_samples_max: text(QUERY_SAMPLES.setting),
                elected,
            }
        };
        view.namespaces.iter().map(describe).collect()
    }

    /// Applies a partial update, unless `dry_run` is set, and returns the changes. It creates the namespaces that do not
    /// exist, with the current settings of `default` for those that it omits.
    pub async fn apply_namespaces(
        self: &Arc<Self>,
        command_id: Option<&[u8]>,
        wanted: &Wanted,
        dry_run: bool,
    ) -> Result<api::NamespaceChanges, Error> {
        if !dry_run {
            self.cluster.catch_up().await?;
        }
        let view = self.cluster.view();
        let (patches, mut changes) = plan(&view.namespaces, wanted).map_err(Error::Invalid)?;
        let (mut details, text_changes) = plan_details(&view, wanted).map_err(Error::Invalid)?;
        let is_new = |name: &&String| view.namespace_named(name).is_none();
        // A namespace of an older release needs no new feature version until it gets series or details.
        let needs_creation =
            |name: &&String| !view.namespaces.contains_key(*name) || details.contains_key(*name);
        let created: Vec<String> = wanted.keys().filter(is_new).filter(needs_creation).cloned().collect();
        let has_rules = |(name, patch): (&String, &DetailsPatch)| {
            Some((name.clone(), patch.set.get(RELABEL.name)?.clone())).filter(|_| dry_run && !is_new(&name))
        };
        let relabeling = match details.iter().find_map(has_rules) {
            Some((name, rules)) => Some(self.preview_relabeling(name, rules).await?),
            None => None,
        };
        let feature = text_changes.first().map(|change| format!("`{}`", change.setting));
        let feature = created.first().map(|_| "a second namespace".to_owned()).or(feature);
        if !dry_run && let Some(feature) = &feature {
            self.cluster.require_feature(DETAILS, feature).await?;
        }
        // Without the feature version there are no details, and a patch that changes nothing would be rejected.
        let has_details = feature.is_some() || !view.details.namespaces.is_empty();
        changes.extend(text_changes);
        let removes_source = |change: &&SettingChange| {
            change.removes
                && change.setting == DOWNSAMPLE.name
                && tiers::removes_source(&change.from, &change.to)
        };
        let source_of = changes.iter().find(removes_source).map(|change| change.namespace.clone());
        if let Some(name) = source_of.filter(|_| !dry_run)
            && !self.are_tiers_complete().await?
        {
            return Err(Error::Conflict(format!(
                "namespace `{name}`: the coarser tier may still need the one that this change removes; try again later, or shorten it instead"
            )));
        }

        let (mut before, mut after, mut downsampled) = (Vec::new(), Vec::new(), Vec::new());
        for (name, patch) in patches.iter().filter(|(name, _)| !is_new(name)) {
            let (settings, mut values) = (view.namespaces[name], view.details.of(name).settings.clone());
            let old = retention::all_of(&settings, &values);
            details.get(name).into_iter().for_each(|patch| patch.apply_to(&mut values));
            let new = retention::all_of(&patch.apply(settings), &values);
            downsampled.extend(values.contains_key(DOWNSAMPLE.name).then(|| name.clone()));

            for rule in new.iter().filter(|rule| retention::is_shorter(rule, &old)) {
                let setting = if rule.selector.is_empty() { "retention" } else { RETENTION_RULES.name };
                let change = changes.iter_mut().find(|one| one.namespace == *name && one.setting == setting);
                change.into_iter().for_each(|change| change.removes = true);
            }
            if changes.iter().any(|change| change.namespace == *name && change.removes) {
                before.extend(old.into_iter().map(|rule| (name.as_str(), rule)));
                after.extend(new.into_iter().map(|rule| (name.as_str(), rule)));
            }
        }
        let mut hides = None;
        if changes.iter().any(|change| change.removes) {
            let is_downsampled = (changes.iter().filter(|change| change.removes))
                .all(|change| change.setting == "retention" && downsampled.contains(&change.namespace));
            hides = Some(api::Hidden { is_downsampled, ..self.hidden_by(before, after).await });
        }
        let summaries = self.estimate_summaries(&changes);

        // A command with an id is recorded even if it changes nothing now, so that its repetition changes nothing either.
        if !dry_run && (!changes.is_empty() || !created.is_empty() || command_id.is_some()) {
            // New namespaces come first, because they copy the settings that `default` had when the changes were computed.
            for name in &created {
                let patch = details.get(name).cloned();
                let patch =
                    patch.unwrap_or_else(|| DetailsPatch { namespace: name.clone(), ..Default::default() });
                self.cluster.propose_once(command_id, Command::CreateNamespace { patch }).await?;
            }
            // A write may have created one of them first, so they are patched as well.
            details.retain(|_, _| has_details);
            for patch in details.into_values() {
                self.cluster.propose_once(command_id, Command::PatchDetails { patch }).await?;
            }
            for (name, patch) in patches.into_iter().filter(|(_, patch)| *patch != NamespacePatch::default())
            {
                self.cluster.propose_once(command_id, Command::PatchNamespace { name, patch }).await?;
            }
            self.apply_to_engine();
        }
        Ok(api::NamespaceChanges { applied: !dry_run, changes, created, hides, summaries, relabeling })
    }

    /// Deletes a namespace. Fails with [`Error::Conflict`] if it has series, unless they are to be deleted too.
    pub async fn delete_namespace(
        self: &Arc<Self>,
        command_id: Option<&[u8]>,
        name: &str,
        with_series: bool,
    ) -> Result<(), Error> {
        self.cluster.catch_up().await?;
        if let Some(why) = refuse_deletion(&self.cluster.view().namespaces, name) {
            return Err(Error::Invalid(why));
        }
        let has_series = |reader: &Reader| {
            Ok::<_, Error>(
                !reader.label_names(&reader.lookup(Vec::new(), TimeRange::ALL, 1))?.items.is_empty(),
            )
        };
        let scope = Scope {
            namespace: name.to_owned().into(),
            account: self.account(name, Share::Queries),
            ..Scope::default()
        };
        if !with_series && self.query(scope, has_series).await? {
            return Err(Error::Conflict(format!(
                "the namespace `{name}` has series, which would be permanently deleted; confirm with --yes, or in the API with `delete_series=true`"
            )));
        }
        self.cluster.propose_once(command_id, Command::DeleteNamespace { name: name.to_owned() }).await?;
        tracing::info!(namespace = name, "deleted a namespace on request");
        Ok(())
    }
}

pub fn storage_settings(namespace: &Namespace) -> (Option<i64>, storage::Durability) {
    let interval = storage::Durability::Interval(Duration::from_millis(200));
    (namespace.retention(), if namespace.fsync { storage::Durability::Fsync } else { interval })
}

/// Returns the settings of the namespaces that are downsampled.
pub fn downsampling(view: &View) -> BTreeMap<String, Downsampling> {
    view.details
        .namespaces
        .iter()
        .filter_map(|(name, details)| Some((name.clone(), tiers::of(details)?)))
        .collect()
}

/// Returns whether other nodes have copies of this node's data.
pub fn is_replicated(view: &View) -> bool {
    view.nodes.len() > 1 && view.replication_factor > 1
}

/// Returns the value of `setting` as text that an update accepts. Panics if it is not one of [`SETTINGS`].
pub fn get(namespace: &Namespace, setting: &str) -> String {
    match setting {
        "retention" => namespace.retention().map_or(Retention::Forever, Retention::Millis).print(),
        "durability" => if namespace.fsync { Durability::Fsync } else { Durability::Interval }.print(),
        "write_consistency" => namespace.write.to_string(),
        "read_consistency" => namespace.read.to_string(),
        _ => unreachable!("BUG: not a setting of namespaces"),
    }
}

/// Parses `text` and assigns it to `setting`. The error is a message for the user.
fn set(patch: &mut NamespacePatch, setting: &str, text: &str) -> Result<(), String> {
    let bad = |expects: &str| format!("`{setting}` is set to `{text}`, but takes {expects}");
    let consistency = || text.parse::<Consistency>().map_err(|_| bad("`one`, `majority` or `all`"));
    match setting {
        "retention" => match Retention::parse(text).ok_or_else(|| bad(Retention::EXPECTS))? {
            Retention::Forever => patch.retention_ms = Some(0),
            Retention::Millis(ms) => patch.retention_ms = Some(ms.unsigned_abs()),
        },
        "durability" => {
            let durability = Durability::parse(text).ok_or_else(|| bad(Durability::EXPECTS))?;
            patch.fsync = Some(durability == Durability::Fsync);
        }
        "write_consistency" => patch.write = Some(consistency()?),
        "read_consistency" => patch.read = Some(consistency()?),
        _ if text_settings::ALL.iter().any(|known| known.name == setting) => {}
        _ => {
            let known = [&SETTINGS[..], &text_settings::ALL.map(|known| known.name)].concat().join(", ");
            return Err(format!("unknown setting `{setting}`; a namespace has {known}"));
        }
    }
    Ok(())
}

/// Parses `wanted`. Returns the patch of each namespace, and the changes that the patches would make to `now`.
fn plan(
    now: &BTreeMap<String, Namespace>,
    wanted: &Wanted,
) -> Result<(BTreeMap<String, NamespacePatch>, Vec<SettingChange>), String> {
    let (mut patches, mut changes) = (BTreeMap::new(), Vec::new());
    for (name, settings) in wanted {
        if name.ends_with(&format!(".{}", RELABEL.name)) {
            return Err(format!("give `{}` as one string that contains the list", RELABEL.name));
        }
        model::namespace::check_name(name)?;
        let before = now.get(name).unwrap_or(&now[DEFAULT]);
        let mut patch = NamespacePatch::default();
        for (setting, text) in settings {
            set(&mut patch, setting, text).map_err(|why| format!("namespace `{name}`: {why}"))?;
        }
        let after = patch.apply(*before);
        let keeps = |namespace: &Namespace| match namespace.retention_ms {
            0 => u64::MAX,
            ms => ms,
        };
        for setting in SETTINGS {
            let (from, to) = (get(before, setting), get(&after, setting));
            if from != to {
                let removes =
                    setting == "retention" && now.contains_key(name) && keeps(&after) < keeps(before);
                changes.push(SettingChange {
                    namespace: name.clone(),
                    setting: setting.to_owned(),
                    from,
                    to,
                    removes,
                });
            }
        }
        patches.insert(name.clone(), patch);
    }
    Ok((patches, changes))
}

/// Like [`plan`], for the settings that are stored as text. Omits the namespaces for which `wanted` has none.
fn plan_details(
    view: &View,
    wanted: &Wanted,
) -> Result<(BTreeMap<String, DetailsPatch>, Vec<SettingChange>), String> {
    let (mut patches, mut changes) = (BTreeMap::new(), Vec::new());
    for (name, settings) in wanted {
        let origin = if view.namespace_named(name).is_some() { name } else { DEFAULT };
        let (mut values, invalid) =
            (view.details.of(origin).settings.clone(), |why| format!("namespace `{name}`: {why}"));
        let mut patch = DetailsPatch { namespace: name.clone(), ..DetailsPatch::default() };
        let given = |known: TextSetting| Some((settings.get(known.name)?, known));
        for (text, known) in text_settings::ALL.into_iter().filter_map(given) {
            let (from, to) = (known.get(&values).to_owned(), known.set(&mut patch, text).map_err(invalid)?);
            if from != to {
                let (namespace, setting) = (name.clone(), known.name.to_owned());
                let removes =
                    known.name == DOWNSAMPLE.name && origin == name && tiers::is_shorter(&from, &to);
                changes.push(SettingChange { namespace, setting, from, to, removes });
            }
        }
        patch.apply_to(&mut values);
        text_settings::check(&values).map_err(invalid)?;
        let mut fixed = NamespacePatch::default();
        settings.iter().try_for_each(|(setting, text)| set(&mut fixed, setting, text))?;
        let before = view.namespaces.get(name).copied().unwrap_or(view.namespace());
        check_rules(&patch.set, &fixed.apply(before)).map_err(invalid)?;
        tiers::check(&values, &fixed.apply(before)).map_err(invalid)?;
        tiers::check_change(view.details.of(name), &values).map_err(invalid)?;
        if !patch.set.is_empty() || !patch.reset.is_empty() {
            patches.insert(name.clone(), patch);
        }
    }
    Ok((patches, changes))
}

/// Fails if one of the retention rules in `values` could have no effect.
fn check_rules(values: &Values, namespace: &Namespace) -> Result<(), String> {
    let longest = retention::parse(RETENTION_RULES.get(values))?.iter().map(|rule| rule.retention_ms).max();
    match longest.zip(namespace.retention()) {
        Some((longest, own)) if longest > own => Err(format!(
            "`{}` can only shorten the retention of {}; to keep some series longer, raise `retention`, and give the others a rule with `!=`",
            RETENTION_RULES.name,
            get(namespace, "retention")
        )),
        _ => Ok(()),
    }
}

/// Returns the reason why the namespace cannot be deleted, or `None` if it can.
fn refuse_deletion(now: &BTreeMap<String, Namespace>, name: &str) -> Option<String> {
    match name {
        DEFAULT => Some(format!(
            "`{DEFAULT}` cannot be deleted; to delete old samples, set a retention \
             (`sarsen ns apply {DEFAULT} retention=30d`)"
        )),
        _ if !now.contains_key(name) => {
            Some(format!("there is no namespace `{name}`; `sarsen ns list` shows all"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> BTreeMap<String, Namespace> {
        BTreeMap::from([(DEFAULT.to_string(), Namespace::default())])
    }

    fn wanted(name: &str, settings: &[(&str, &str)]) -> Wanted {
        let settings = settings.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        BTreeMap::from([(name.to_string(), settings)])
    }

    #[test]
    fn only_what_is_different_is_a_change() {
        let asked = [("retention", "30d"), ("durability", "fsync"), ("read_consistency", "one")];
        let (patches, changes) = plan(&now(), &wanted(DEFAULT, &asked)).unwrap();
        assert_eq!((patches[DEFAULT].fsync, patches[DEFAULT].write), (Some(true), None));
        let changed = BTreeMap::from([(DEFAULT.to_owned(), patches[DEFAULT].apply(Namespace::default()))]);
        let told: Vec<_> =
            changes.iter().map(|c| (c.setting.as_str(), c.from.as_str(), c.to.as_str(), c.removes)).collect();
        assert_eq!(
            told,
            [("retention", "forever", "30d", true), ("read_consistency", "majority", "one", false)]
        );
        assert_eq!(changed[DEFAULT].retention_ms, 30 * 86_400_000);
        assert_eq!(plan(&changed, &wanted(DEFAULT, &asked)).unwrap().1, []);
        let (_, longer) = plan(&changed, &wanted(DEFAULT, &[("retention", "forever")])).unwrap();
        assert!(!longer[0].removes, "keeping more removes nothing");
    }

    #[test]
    fn what_is_not_there_or_makes_no_sense_is_refused_with_the_reason() {
        let why = |name: &str, setting: &str, text: &str| {
            plan(&now(), &wanted(name, &[(setting, text)])).unwrap_err()
        };
        assert!(why("a b", "retention", "1d").contains("not a valid namespace name"));
        assert!(why(DEFAULT, "retention", "15m").contains("at least 1h"));
        assert!(
            why(DEFAULT, "retentoin", "15d")
                .contains("unknown setting `retentoin`; a namespace has retention")
        );
        assert!(why(DEFAULT, "write_consistency", "two").contains("`one`, `majority` or `all`"));
        assert!(why(DEFAULT, "durability", "never").contains("`fsync` or `interval`"));
        assert!(refuse_deletion(&now(), DEFAULT).unwrap().contains("retention=30d"));
        assert!(refuse_deletion(&now(), "x").unwrap().contains("sarsen ns list"));
    }

    #[test]
    fn every_setting_reads_what_it_prints() {
        let other = Namespace {
            retention_ms: 86_400_000,
            fsync: false,
            write: Consistency::All,
            read: Consistency::One,
        };
        for namespace in [Namespace::default(), other] {
            let mut patch = NamespacePatch::default();
            SETTINGS.iter().for_each(|setting| set(&mut patch, setting, &get(&namespace, setting)).unwrap());
            let before = Namespace { retention_ms: 5, fsync: !namespace.fsync, ..Namespace::default() };
            assert_eq!(patch.apply(before), namespace);
        }
    }
}
