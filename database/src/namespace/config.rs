//! The settings of a namespace. A new one needs an entry in `settings!`.
//!
//! The control plane stores [`SETTINGS`] in fields, and the others as text in their normal form.

use super::retention::{self, Rule};
use super::{rollups, tiers};
use api::RelabelRule;
use cluster_core::details::{DOWNSAMPLE, NamespaceDetails};
use cluster_core::namespaces::NamespaceChange;
use cluster_core::quorum::Consistency;
use cluster_core::view::{self, View};
use common::setting::{Durability, Retention, Setting};
use common::terminal::shell_word;
use graphite::Steps;
use ingest::pairs::PairLabels;
use ingest::relabel::Program;
use model::downsample::{Downsampling, Tier};
use model::rollup::{self, Rollup};
use std::sync::Arc;
use std::time::Duration;

/// The value that turns a setting off.
pub(crate) const OFF: &str = "off";
pub(crate) const RELABEL: &str = "write_relabel_configs";
/// The settings that decide how long data is kept.
pub(crate) const LIFETIMES: [&str; 4] = ["retention", "retention_rules", "downsample", "rollups"];
/// Names of the settings in a [`view::Namespace`].
pub const SETTINGS: [&str; 4] = ["retention", "durability", "write_consistency", "read_consistency"];
/// Names of all settings.
pub const NAMES: &[&str] = Config::NAMES;

/// Declares each setting as `name: type = default, parse, print;`, in display order.
macro_rules! settings {
    ($($(#[$doc:meta])* $name:ident: $type:ty = $default:expr, $parse:expr, $print:expr;)+) => {
        #[derive(Clone, Debug)]
        pub(crate) struct Config {
            $($(#[$doc])* pub $name: $type,)+
            /// The stored settings that this release cannot parse, each with the reason. They have their defaults.
            pub invalid: Vec<(String, String)>,
            /// The rollups that have replaced raw samples, also those of former rules.
            pub rolled_up: Arc<[Rollup]>,
        }

        impl Default for Config {
            fn default() -> Config {
                Config { $($name: $default,)+ invalid: Vec::new(), rolled_up: Arc::default() }
            }
        }

        impl Config {
            pub const NAMES: &[&str] = &[$(stringify!($name)),+];

            /// Parses `text` and assigns it to the named setting. The error is a message for the user.
            pub fn set(&mut self, name: &str, text: &str) -> Result<(), String> {
                let invalid = |why: String| format!("`{name}`: {why}");
                match name {
                    $(stringify!($name) => self.$name = $parse(text.trim()).map_err(invalid)?,)+
                    _ => return Err(format!("unknown setting `{name}`; a namespace has {}", Self::NAMES.join(", "))),
                }
                self.invalid.retain(|(setting, _)| setting != name);
                Ok(())
            }

            /// Returns the normal form of a setting. Panics if `name` is not one of [`Config::NAMES`].
            pub fn get(&self, name: &str) -> String {
                match name {
                    $(stringify!($name) => $print(&self.$name),)+
                    _ => unreachable!("BUG: not a setting of namespaces"),
                }
            }
        }
    };
}

settings! {
    retention: Retention = Retention::Forever, standard, Setting::print;
    durability: Durability = Durability::Fsync, standard, Setting::print;
    write_consistency: Consistency = Consistency::Majority, consistency, ToString::to_string;
    read_consistency: Consistency = Consistency::Majority, consistency, ToString::to_string;
    /// Finest first.
    downsample: Vec<Tier> = Vec::new(), tiers::parse, tiers::print;
    retention_rules: Vec<Rule> = Vec::new(), retention::parse, retention::print;
    rollups: Vec<rollups::Setting> = Vec::new(), rollups::parse, rollups::print;
    series_max: Option<u64> = None, limit, or_off;
    samples_per_second_max: Option<u64> = None, limit, or_off;
    query_concurrency_max: Option<u64> = None, limit, or_off;
    query_samples_max: Option<u64> = None, limit, or_off;
    ha_replica_label: Option<String> = None, replica_label, or_off;
    ha_group_labels: Vec<String> = vec!["cluster".to_owned()], group_labels, |names: &[String]| names.join(",");
    /// In milliseconds.
    dedup_interval: Option<i64> = None, interval, |ms: &Option<i64>| or_off(&ms.map(common::time::print_duration_ms));
    graphite_steps: Steps = Steps::default(), steps, |steps: &Steps| or_off(&(!steps.is_empty()).then_some(steps));
    write_relabel_configs: Vec<RelabelRule> = Vec::new(), relabel_rules, print_relabel_rules;
}

impl From<&view::Namespace> for Config {
    fn from(fields: &view::Namespace) -> Config {
        Config {
            retention: fields.retention().map_or(Retention::Forever, Retention::Millis),
            durability: if fields.fsync { Durability::Fsync } else { Durability::Interval },
            write_consistency: fields.write,
            read_consistency: fields.read,
            ..Config::default()
        }
    }
}

impl Config {
    /// Parses the settings of a namespace. One that does not exist gets those with which it would be created.
    pub fn of(view: &View, name: &str) -> Config {
        let origin = if view.namespace_named(name).is_some() { name } else { super::DEFAULT };
        let config =
            Config::parse(view.namespaces.get(name).unwrap_or(&view.namespace()), view.details.of(origin));
        if origin == name { config } else { Config { rolled_up: Arc::default(), ..config } }
    }

    pub fn parse(fields: &view::Namespace, details: &NamespaceDetails) -> Config {
        let mut config = Config { rolled_up: rollups::recorded(details), ..Config::from(fields) };
        for (name, text) in &details.settings {
            if let Err(why) = config.set(name, text) {
                config.invalid.push((name.clone(), why));
            }
        }
        config
    }

    /// Adds the stored form of the named setting to `change`.
    pub fn store(&self, name: &str, NamespaceChange { settings, details, .. }: &mut NamespaceChange) {
        match name {
            "retention" => settings.retention_ms = Some(self.retention_ms().map_or(0, i64::unsigned_abs)),
            "durability" => settings.fsync = Some(self.durability == Durability::Fsync),
            "write_consistency" => settings.write = Some(self.write_consistency),
            "read_consistency" => settings.read = Some(self.read_consistency),
            _ if self.get(name) == Config::default().get(name) => details.reset.push(name.to_owned()),
            _ => drop(details.set.insert(name.to_owned(), self.get(name))),
        }
    }

    /// Returns `None` if samples are kept forever.
    pub fn retention_ms(&self) -> Option<i64> {
        if let Retention::Millis(ms) = self.retention { Some(ms) } else { None }
    }

    /// Returns the retention rules, with the namespace's own retention as a rule without matchers.
    pub fn retentions(&self) -> Vec<Rule> {
        let own = self.retention_ms().map(|retention_ms| Rule { selector: Vec::new(), retention_ms });
        self.retention_rules.iter().cloned().chain(own).collect()
    }

    /// Returns the longest time for which data is kept at any resolution.
    fn longest_ms(&self) -> i64 {
        self.downsample.last().map(|tier| tier.retention_ms).or(self.retention_ms()).unwrap_or(i64::MAX)
    }

    /// Returns the limits that are set, by their names.
    pub fn limits(&self) -> std::collections::BTreeMap<String, u64> {
        let names = Config::NAMES.iter().filter(|name| name.ends_with("_max"));
        names.filter_map(|name| Some(((*name).to_owned(), self.get(name).parse().ok()?))).collect()
    }

    /// Returns the names of the settings that differ.
    pub fn differences(&self, other: &Config) -> impl Iterator<Item = &'static str> {
        Config::NAMES.iter().copied().filter(|name| self.get(name) != other.get(name))
    }

    /// Returns the command that gives these lifetimes to a namespace with the `current` settings.
    pub fn command_from(&self, namespace: &str, current: &Config) -> String {
        let mut wanted = self.clone();
        // A rule without effect would be refused.
        wanted.retention_rules.retain(|rule| rule.retention_ms <= self.longest_ms());
        let argument = |name: &str| format!(" {name}={}", shell_word(&wanted.get(name)));
        let arguments: String =
            self.differences(current).filter(|name| LIFETIMES.contains(name)).map(argument).collect();
        format!("sarsen ns apply {}{arguments}", shell_word(namespace))
    }

    /// Returns the current and the former rollup rules, each once.
    pub fn rollup_rules(&self) -> impl Iterator<Item = &rollup::Rule> {
        let former = self.rolled_up.iter().map(|one| &*one.rule).filter(|rule| !self.has_rollup_rule(rule));
        self.rollups.iter().map(|one| &*one.rule).chain(former)
    }

    pub fn has_rollup_rule(&self, rule: &rollup::Rule) -> bool {
        self.rollups.iter().any(|one| one.rule.id == rule.id)
    }

    pub fn pair_labels(&self) -> Option<PairLabels> {
        Some(PairLabels { replica: self.ha_replica_label.clone()?, group: self.ha_group_labels.clone() })
    }

    /// Returns the level at which a read sees every acknowledged sample.
    pub fn complete_consistency(&self) -> Consistency {
        if self.write_consistency == Consistency::One { Consistency::All } else { Consistency::Majority }
    }

    /// Returns whether this release cannot parse `downsample`. Samples and summaries then stay as they are.
    pub fn has_unknown_tiers(&self) -> bool {
        self.invalid.iter().any(|(setting, _)| setting == DOWNSAMPLE)
    }

    /// Returns `None` unless the namespace is downsampled.
    pub fn downsampling(&self, horizon: Option<i64>) -> Option<Downsampling> {
        let horizon = horizon.filter(|_| !self.downsample.is_empty() || self.has_unknown_tiers())?;
        Some(Downsampling { tiers: self.downsample.clone(), horizon, dedup_ms: self.dedup_interval })
    }

    /// Makes the checks that apply only to a new value of the named setting.
    pub fn check_new(&self, name: &str) -> Result<(), String> {
        match name {
            "retention_rules" => retention::check(&self.retention_rules, self.longest_ms()),
            RELABEL => Program::new(&self.write_relabel_configs, &model::Account::default())
                .map(drop)
                .map_err(|why| format!("`{name}`: {why}")),
            _ => Ok(()),
        }
    }

    /// Fails if the settings contradict each other.
    pub fn check(&self) -> Result<(), String> {
        match self.ha_replica_label.as_ref().filter(|replica| self.ha_group_labels.contains(replica)) {
            Some(replica) => Err(format!(
                "`{replica}` is both the `ha_replica_label` and one of the `ha_group_labels`; the replicas of a group must differ only in the former"
            )),
            None => tiers::check(&self.downsample, self.retention_ms())
                .and(rollups::check(&self.rollups, self.retention_ms())),
        }
    }
}

/// Returns one of [`SETTINGS`] as text that an update accepts.
pub fn get(namespace: &view::Namespace, setting: &str) -> String {
    Config::from(namespace).get(setting)
}

pub(super) fn or_off(value: &Option<impl ToString>) -> String {
    value.as_ref().map_or(OFF.to_owned(), ToString::to_string)
}

fn standard<T: Setting>(text: &str) -> Result<T, String> {
    T::parse(text).ok_or_else(|| format!("`{text}` is not {}", T::EXPECTS))
}

fn consistency(text: &str) -> Result<Consistency, String> {
    text.to_ascii_lowercase().parse().map_err(|_| format!("`{text}` is not `one`, `majority` or `all`"))
}

fn steps(text: &str) -> Result<Steps, String> {
    Steps::parse(if text == OFF { "" } else { text })
}

fn limit(text: &str) -> Result<Option<u64>, String> {
    match if [OFF, ""].contains(&text) { Ok(0) } else { text.replace('_', "").parse::<u64>() } {
        Ok(number) => Ok((number > 0).then_some(number)),
        Err(_) => Err(format!("`{text}` is neither `off` nor a whole number, such as 100000")),
    }
}

fn label(name: &str) -> Result<&str, String> {
    let is_mistake = |c: char| c.is_whitespace() || c.is_control() || ",=\"'[]{}".contains(c);
    if name.is_empty() || name.contains(is_mistake) || name == model::labels::METRIC_NAME {
        return Err(format!(
            "`{name}` is not the name of an external label, such as `cluster` or `__replica__`"
        ));
    }
    Ok(name)
}

fn replica_label(text: &str) -> Result<Option<String>, String> {
    Ok(if [OFF, ""].contains(&text) { None } else { Some(label(text)?.to_owned()) })
}

fn group_labels(text: &str) -> Result<Vec<String>, String> {
    let mut names =
        text.split_terminator(',').map(|name| label(name.trim())).collect::<Result<Vec<_>, _>>()?;
    if names.contains(&OFF) {
        return Err(
            "to turn the election off, set `ha_replica_label=off`; for one group, set no labels".into()
        );
    }
    names.sort_unstable();
    names.dedup();
    Ok(names.into_iter().map(str::to_owned).collect())
}

fn interval(text: &str) -> Result<Option<i64>, String> {
    match if [OFF, "", "0"].contains(&text) {
        Some(0)
    } else {
        Duration::parse(text).map(common::time::millis)
    } {
        Some(ms @ 0..=model::dedup::INTERVAL_MS_MAX) => Ok((ms > 0).then_some(ms)),
        _ => Err(format!("`{text}` is neither `off` nor a scrape interval of at most 1h, such as 15s")),
    }
}

/// Parses relabelling rules, given as a list in YAML or JSON.
fn relabel_rules(text: &str) -> Result<Vec<RelabelRule>, String> {
    if [OFF, ""].contains(&text) {
        return Ok(Vec::new());
    }
    let from_yaml = |_| common::yaml::parse("the list of rules", text).map_err(|error| error.to_string());
    serde_json::from_str(text).or_else(from_yaml)
}

fn print_relabel_rules(rules: &[RelabelRule]) -> String {
    or_off(&(!rules.is_empty()).then(|| serde_json::to_string(rules).expect("BUG: rules are JSON")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_normalized_and_defaults_are_not_stored() {
        let yaml = "- source_labels: [a]\n  regex: 007\n  target_label: b\n  replacement: ''\n";
        let json = r#"[{"source_labels":["a"],"regex":"007","target_label":"b","replacement":""}]"#;
        for (setting, text, normal) in [
            ("ha_replica_label", " __replica__ ", "__replica__"),
            ("ha_replica_label", "", OFF),
            ("ha_group_labels", "zone, cluster,zone", "cluster,zone"),
            ("ha_group_labels", "cluster", "cluster"),
            ("ha_group_labels", "", ""),
            ("dedup_interval", "60s", "1m"),
            ("dedup_interval", "0s", OFF),
            (RELABEL, yaml, json),
            (RELABEL, "[]", OFF),
        ] {
            let mut config = Config::default();
            let is_default = normal == config.get(setting);
            for text in [text, normal] {
                config.set(setting, text).unwrap();
                assert_eq!(config.get(setting), normal);
            }
            let mut change = NamespaceChange::default();
            config.store(setting, &mut change);
            assert_eq!(change.details.set.get(setting).map(String::as_str), (!is_default).then_some(normal));
            assert_eq!(change.details.reset.len(), usize::from(is_default));
        }
    }

    #[test]
    fn every_setting_reads_what_it_prints() {
        let other = view::Namespace {
            retention_ms: 86_400_000,
            fsync: false,
            write: Consistency::All,
            read: Consistency::One,
        };
        for fields in [view::Namespace::default(), other] {
            let mut config = Config::default();
            let mut change = NamespaceChange::default();
            for name in Config::NAMES {
                config.set(name, &get(&fields, name)).unwrap();
                config.store(name, &mut change);
            }
            let before = view::Namespace { retention_ms: 5, fsync: !fields.fsync, ..Default::default() };
            assert_eq!(change.settings.apply(before), fields);
            assert!(change.details.set.is_empty());
        }
    }

    #[test]
    fn invalid_values_are_refused_with_the_reason() {
        for (setting, text, words) in [
            ("ha_replica_label", "a,b", "not the name"),
            ("ha_replica_label", "__name__", "not the name"),
            ("ha_group_labels", "a,,b", "not the name"),
            ("ha_group_labels", "off", "ha_replica_label=off"),
            ("dedup_interval", "15d", "at most 1h"),
            (RELABEL, "[{action: drop, regexp: a}]", "did you mean `regex`"),
            (RELABEL, "[{action: drop}, {action: drop, regex: '('}]", "rule 2: error parsing regexp"),
        ] {
            let mut config = Config::default();
            let why = config.set(setting, text).and_then(|()| config.check_new(setting)).unwrap_err();
            assert!(why.contains(words) && why.contains(setting), "{why}");
        }
        assert!(Config { ha_replica_label: Some("cluster".into()), ..Config::default() }.check().is_err());
    }
}
