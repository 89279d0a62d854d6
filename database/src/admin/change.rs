//! Computes the effect of an update of a namespace. An update names only the settings to change. No I/O.

use crate::namespace::config::{LIFETIMES, RELABEL};
use crate::namespace::{Config, Lifetimes, retention, tiers};
use api::SettingChange;
use cluster_core::namespaces::NamespaceChange;
use cluster_core::view::View;
use model::{TimeRange, Timestamp};
use std::collections::BTreeMap;

/// Requested values as the user wrote them, by namespace and then by setting name.
pub type Wanted = BTreeMap<String, BTreeMap<String, String>>;

#[derive(Debug)]
pub(super) struct Update<'a> {
    pub name: &'a str,
    /// Whether the namespace cannot hold series yet.
    pub is_new: bool,
    pub before: Config,
    pub after: Config,
    /// The command, which has all given settings.
    pub change: NamespaceChange,
    /// The settings that differ.
    pub differences: Vec<SettingChange>,
}

impl<'a> Update<'a> {
    /// Parses and checks `settings`. The error is a message for the user.
    pub fn plan(
        view: &View,
        name: &'a str,
        settings: &BTreeMap<String, String>,
    ) -> Result<Update<'a>, String> {
        if name.ends_with(&format!(".{RELABEL}")) {
            return Err(format!("give `{RELABEL}` as one string that contains the list"));
        }
        model::namespace::check_name(name)?;
        let invalid = |why| format!("namespace `{name}`: {why}");
        let before = Config::of(view, name);
        let mut after = before.clone();
        settings.iter().try_for_each(|(setting, text)| after.set(setting, text)).map_err(invalid)?;
        settings.keys().try_for_each(|setting| after.check_new(setting)).map_err(invalid)?;
        after.check().map_err(invalid)?;
        let details = view.details.of(name);

        let is_new = view.namespace_named(name).is_none();
        let mut change = NamespaceChange::new(name);
        let mut differences = Vec::new();
        for &setting in Config::NAMES.iter().filter(|setting| settings.contains_key(**setting)) {
            after.store(setting, &mut change);
            // The stored text comes first, so that a value that this release cannot parse can be turned off.
            let from = details.settings.get(setting).cloned().unwrap_or_else(|| before.get(setting));
            let to = after.get(setting);
            if from != to {
                let removes = !is_new && removes(setting, &before, &after);
                differences.push(SettingChange {
                    namespace: name.into(),
                    setting: setting.into(),
                    from,
                    to,
                    removes,
                });
            }
        }
        Ok(Update { name, is_new, before, after, change, differences })
    }

    /// Returns the lifetimes before and after, if the update changes those of existing data.
    ///
    /// The present lies somewhere in `now`. An update that expires data is judged by the worst case.
    pub fn lifetimes(&self, view: &View, now: TimeRange) -> Option<[Lifetimes; 2]> {
        let is_changed =
            !self.is_new && self.differences.iter().any(|one| LIFETIMES.contains(&&*one.setting));
        let mut horizon = view.details.of(self.name).horizon;
        if let [Some(old), Some(new)] = [&self.before, &self.after].map(|config| config.downsample.first())
            && old.resolution != new.resolution
        {
            // The horizon may move at any moment, on the strength of the old tiers.
            horizon = horizon.max(
                view.details
                    .round
                    .as_ref()
                    .zip(self.before.retention_ms())
                    .and_then(|(round, ms)| round.horizon_due(self.name, ms)),
            );
        }
        let then = if self.removing().next().is_some() { now.max } else { now.min };
        let at =
            |(config, time): (&Config, Timestamp)| Lifetimes::at(self.name, config, horizon, Some(time.0));
        is_changed.then(|| [(&self.before, now.min), (&self.after, then)].map(at))
    }

    /// Returns the settings whose change expires data.
    pub fn removing(&self) -> impl Iterator<Item = &str> {
        self.differences.iter().filter(|one| one.removes).map(|one| one.setting.as_str())
    }
}

/// Returns whether the new value of `setting` expires data that the settings `before` keep.
fn removes(setting: &str, before: &Config, after: &Config) -> bool {
    match setting {
        "retention" => after.retention_ms().unwrap_or(i64::MAX) < before.retention_ms().unwrap_or(i64::MAX),
        "retention_rules" => {
            after.retention_rules.iter().any(|rule| retention::is_shorter(rule, &before.retentions()))
        }
        "downsample" => tiers::is_shorter(&before.downsample, &after.downsample),
        "rollups" => after.rollups.iter().any(|one| one.replaces_more(&before.rollups)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_core::placement::{NodeId, Placement};
    use cluster_core::view::Namespace;
    use model::namespace::DEFAULT;

    fn plan<'a>(default: Namespace, name: &'a str, settings: &[(&str, &str)]) -> Result<Update<'a>, String> {
        let mut view = View::at_rest(1, NodeId(1), &[], 1, Placement::empty(1).unwrap());
        view.namespaces.insert(DEFAULT.to_owned(), default);
        Update::plan(
            &view,
            name,
            &settings.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        )
    }

    #[test]
    fn only_different_values_are_listed_as_changes() {
        let asked = [("retention", "30d"), ("durability", "fsync"), ("read_consistency", "one")];
        let Update { change, differences, .. } = plan(Namespace::default(), DEFAULT, &asked).unwrap();
        assert_eq!((change.settings.fsync, change.settings.write), (Some(true), None));
        let listed: Vec<_> = differences.iter().map(|c| (&*c.setting, &*c.from, &*c.to, c.removes)).collect();
        assert_eq!(
            listed,
            [("retention", "forever", "30d", true), ("read_consistency", "majority", "one", false)]
        );
        let changed = change.settings.apply(Namespace::default());
        assert_eq!(changed.retention_ms, 30 * 86_400_000);
        assert_eq!(plan(changed, DEFAULT, &asked).unwrap().differences, []);
        assert!(!plan(changed, DEFAULT, &[("retention", "forever")]).unwrap().differences[0].removes);
        assert!(!plan(changed, "new", &[("retention", "1d")]).unwrap().differences[0].removes);
    }

    #[test]
    fn invalid_names_and_values_are_refused_with_the_reason() {
        let why = |name: &str, setting: &str, text: &str| {
            plan(Namespace::default(), name, &[(setting, text)]).unwrap_err()
        };
        assert!(why("a b", "retention", "1d").contains("not a valid namespace name"));
        assert!(why(DEFAULT, "retention", "15m").contains("at least 1h"));
        assert!(
            why(DEFAULT, "retentoin", "15d")
                .contains("unknown setting `retentoin`; a namespace has retention")
        );
        assert!(why(DEFAULT, "write_consistency", "two").contains("`one`, `majority` or `all`"));
        assert!(why(DEFAULT, "durability", "never").contains("`fsync` or `interval`"));
    }
}
