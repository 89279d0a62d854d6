//! Parses and prints namespace settings, and computes the changes that an update would make.
//!
//! An update names only the settings to change. The user sees the diff first, and must confirm a change that removes
//! samples.

use crate::text_settings::{self, DEDUP_INTERVAL, GROUP_LABELS, RELABEL, REPLICA_LABEL, TextSetting};
use crate::{Database, Error};
use api::SettingChange;
use cluster::details::{Details, DetailsPatch};
use cluster::quorum::Consistency;
use cluster::state::{Command, DETAILS};
use cluster::view::{Namespace, NamespacePatch, View};
use common::setting::{Durability, Retention, Setting};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The namespace that all series belong to.
pub const DEFAULT: &str = "default";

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
            let [ha_replica_label, ha_group_labels, dedup_interval, write_relabel_configs] =
                [REPLICA_LABEL, GROUP_LABELS, DEDUP_INTERVAL, RELABEL]
                    .map(|setting| details.settings.get(setting.name).cloned());
            let elections = details.elections.iter().filter(|_| ha_replica_label.is_some());
            let elected =
                elections.map(|(group, election)| (group.clone(), election.replica.clone())).collect();
            api::Namespace {
                name: name.clone(),
                retention,
                durability,
                write_consistency,
                read_consistency,
                ha_replica_label,
                ha_group_labels,
                dedup_interval,
                write_relabel_configs,
                elected,
            }
        };
        view.namespaces.iter().map(describe).collect()
    }

    /// Applies a partial update, unless `dry_run` is set, and returns the changes.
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
        let (details, text_changes) = plan_details(&view.details, wanted).map_err(Error::Invalid)?;
        let rules = details.iter().find_map(|patch| patch.set.get(RELABEL.name)).filter(|_| dry_run);
        let relabeling = match rules {
            Some(rules) => Some(self.preview_relabeling(rules.clone()).await?),
            None => None,
        };
        if !dry_run && let Some(change) = text_changes.first() {
            self.cluster.require_feature(DETAILS, &format!("`{}`", change.setting)).await?;
        }
        // Without the feature version there are no details, and a patch that changes nothing would be rejected.
        let has_details = !text_changes.is_empty() || !view.details.namespaces.is_empty();
        changes.extend(text_changes);
        let hides = match changes.iter().find(|change| change.removes).map(|change| &change.namespace) {
            Some(name) => Some(self.hidden_by(&patches[name].apply(view.namespaces[name])).await),
            None => None,
        };
        // A command with an id is recorded even if it changes nothing now, so that its repetition changes nothing either.
        if !dry_run && (!changes.is_empty() || command_id.is_some()) {
            for patch in details.into_iter().filter(|_| has_details) {
                self.cluster.propose_once(command_id, Command::PatchDetails { patch }).await?;
            }
            for (name, patch) in patches {
                self.cluster.propose_once(command_id, Command::PatchNamespace { name, patch }).await?;
            }
        }
        Ok(api::NamespaceChanges { applied: !dry_run, changes, hides, relabeling })
    }

    pub async fn delete_namespace(&self, command_id: Option<&[u8]>, name: &str) -> Result<(), Error> {
        if let Some(why) = refuse_deletion(&self.cluster.view().namespaces, name) {
            return Err(Error::Invalid(why));
        }
        self.cluster.propose_once(command_id, Command::DeleteNamespace { name: name.to_owned() }).await?;
        Ok(())
    }
}

/// Returns the retention, or `None` if samples are kept forever.
pub(crate) fn retention_ms(namespace: &Namespace) -> Option<i64> {
    i64::try_from(namespace.retention_ms).ok().filter(|&ms| ms > 0)
}

pub fn storage_settings(namespace: &Namespace) -> (Option<i64>, storage::Durability) {
    let interval = storage::Durability::Interval(Duration::from_millis(200));
    (retention_ms(namespace), if namespace.fsync { storage::Durability::Fsync } else { interval })
}

/// Returns the engine's size limit. With several nodes there is none, because repair would restore the removed data.
pub fn size_limit(retention_bytes: u64, view: &View) -> Option<u64> {
    (retention_bytes > 0 && view.nodes.len() == 1).then_some(retention_bytes)
}

/// Returns the value of `setting` as text that an update accepts. Panics if it is not one of [`SETTINGS`].
pub fn get(namespace: &Namespace, setting: &str) -> String {
    match setting {
        "retention" => retention_ms(namespace).map_or(Retention::Forever, Retention::Millis).print(),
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
        let before = now.get(name).ok_or_else(|| {
            if name.ends_with(&format!(".{}", RELABEL.name)) {
                return format!("give `{}` as one string that contains the list", RELABEL.name);
            }
            format!(
                "there is no namespace `{name}`, and this version cannot create one: every series belongs to `{DEFAULT}`, \
                 so another namespace would hold nothing"
            )
        })?;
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
                let removes = setting == "retention" && keeps(&after) < keeps(before);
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
fn plan_details(now: &Details, wanted: &Wanted) -> Result<(Vec<DetailsPatch>, Vec<SettingChange>), String> {
    let (mut patches, mut changes) = (Vec::new(), Vec::new());
    for (name, settings) in wanted {
        let (mut values, invalid) =
            (now.of(name).settings.clone(), |why| format!("namespace `{name}`: {why}"));
        let mut patch = DetailsPatch { namespace: name.clone(), ..DetailsPatch::default() };
        let given = |known: TextSetting| Some((settings.get(known.name)?, known));
        for (text, known) in text_settings::ALL.into_iter().filter_map(given) {
            let (from, to) = (known.get(&values).to_owned(), known.set(&mut patch, text).map_err(invalid)?);
            if from != to {
                let (namespace, setting) = (name.clone(), known.name.to_owned());
                changes.push(SettingChange { namespace, setting, from, to, removes: false });
            }
        }
        patch.apply_to(&mut values);
        text_settings::check(&values).map_err(invalid)?;
        if !patch.set.is_empty() || !patch.reset.is_empty() {
            patches.push(patch);
        }
    }
    Ok((patches, changes))
}

/// Returns the reason why the namespace cannot be deleted, or `None` if it can.
fn refuse_deletion(now: &BTreeMap<String, Namespace>, name: &str) -> Option<String> {
    match name {
        DEFAULT => Some(format!(
            "`{DEFAULT}` cannot be deleted: every series belongs to it; to delete old samples, set a retention \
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
        assert!(why("other", "retention", "1d").contains("every series belongs to `default`"));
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
