//! The namespace settings that the control plane stores as text. A new one needs a row in [`ALL`].

use crate::limits::{QUERIES, QUERY_SAMPLES, RATE, SERIES};
use crate::retention::RETENTION_RULES;
use api::RelabelRule;
use cluster::details::DetailsPatch;
use common::setting::Setting;
use ingest::pairs::PairLabels;
use ingest::relabel::Program;
use std::collections::BTreeMap;
use std::time::Duration;

/// The value that turns a setting off.
pub(crate) const OFF: &str = "off";

/// Maximum deduplication interval. A longer one is probably a mistake in the unit.
const DEDUP_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// Values by setting name. Defaults are omitted.
pub(crate) type Values = BTreeMap<String, String>;

pub(crate) struct TextSetting {
    pub name: &'static str,
    pub default: &'static str,
    /// Returns the value in its normal form, or the reason why it is invalid.
    pub normalize: fn(&str) -> Result<String, String>,
}

pub(crate) const REPLICA_LABEL: TextSetting =
    TextSetting { name: "ha_replica_label", default: OFF, normalize: replica_label };
pub(crate) const GROUP_LABELS: TextSetting =
    TextSetting { name: "ha_group_labels", default: "cluster", normalize: group_labels };
pub(crate) const DEDUP_INTERVAL: TextSetting =
    TextSetting { name: "dedup_interval", default: OFF, normalize: interval };
pub(crate) const RELABEL: TextSetting =
    TextSetting { name: "write_relabel_configs", default: OFF, normalize: rules };

/// The settings, in display order.
pub(crate) const ALL: [TextSetting; 9] = [
    RETENTION_RULES,
    SERIES.setting,
    RATE.setting,
    QUERIES.setting,
    QUERY_SAMPLES.setting,
    REPLICA_LABEL,
    GROUP_LABELS,
    DEDUP_INTERVAL,
    RELABEL,
];

impl TextSetting {
    /// Returns the value as text that an update accepts.
    pub fn get<'a>(&self, values: &'a Values) -> &'a str {
        values.get(self.name).map_or(self.default, String::as_str)
    }

    /// Parses `text` into `patch`, and returns the new value. The error is a message for the user.
    pub fn set(&self, patch: &mut DetailsPatch, text: &str) -> Result<String, String> {
        let value = (self.normalize)(text.trim()).map_err(|why| format!("`{}`: {why}", self.name))?;
        match value == self.default {
            true => patch.reset.push(self.name.to_owned()),
            false => drop(patch.set.insert(self.name.to_owned(), value.clone())),
        }
        Ok(value)
    }
}

/// Returns the interval in which reads return one sample, if there is one.
pub(crate) fn dedup_interval_ms(values: &Values) -> Option<i64> {
    common::time::parse_duration_ms(values.get(DEDUP_INTERVAL.name)?)
}

pub(crate) fn pair_labels(values: &Values) -> Option<PairLabels> {
    let replica = values.get(REPLICA_LABEL.name)?.clone();
    let group = GROUP_LABELS.get(values).split_terminator(',').map(str::to_owned).collect();
    Some(PairLabels { replica, group })
}

/// Parses relabelling rules, given as a list in YAML or JSON.
pub(crate) fn relabel_rules(text: &str) -> Result<Vec<RelabelRule>, String> {
    if [OFF, ""].contains(&text) {
        return Ok(Vec::new());
    }
    let from_yaml = |_| common::yaml::parse("the list of rules", text).map_err(|error| error.to_string());
    serde_json::from_str(text).or_else(from_yaml)
}

/// Fails if the values contradict each other.
pub(crate) fn check(values: &Values) -> Result<(), String> {
    match pair_labels(values) {
        Some(PairLabels { replica, group }) if group.contains(&replica) => Err(format!(
            "`{replica}` is both the `ha_replica_label` and one of the `ha_group_labels`; the replicas of a group must differ only in the former"
        )),
        _ => Ok(()),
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

fn replica_label(text: &str) -> Result<String, String> {
    Ok(if text.is_empty() { OFF } else { label(text)? }.to_owned())
}

fn group_labels(text: &str) -> Result<String, String> {
    let mut names =
        text.split_terminator(',').map(|name| label(name.trim())).collect::<Result<Vec<_>, _>>()?;
    if names.contains(&OFF) {
        return Err(
            "to turn the election off, set `ha_replica_label=off`; for one group, set no labels".into()
        );
    }
    names.sort_unstable();
    names.dedup();
    Ok(names.join(","))
}

fn interval(text: &str) -> Result<String, String> {
    match if [OFF, "", "0"].contains(&text) { Some(Duration::ZERO) } else { Duration::parse(text) } {
        Some(Duration::ZERO) => Ok(OFF.to_owned()),
        Some(interval) if interval <= DEDUP_INTERVAL_MAX => Ok(interval.print()),
        _ => Err(format!("`{text}` is neither `off` nor a scrape interval of at most 1h, such as 15s")),
    }
}

fn rules(text: &str) -> Result<String, String> {
    let rules = relabel_rules(text)?;
    Program::new(&rules, &model::Account::default())?;
    Ok(if rules.is_empty() {
        OFF.to_owned()
    } else {
        serde_json::to_string(&rules).expect("BUG: rules are JSON")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_normalized_and_defaults_are_not_stored() {
        let yaml = "- source_labels: [a]\n  regex: 007\n  target_label: b\n  replacement: ''\n";
        let json = r#"[{"source_labels":["a"],"regex":"007","target_label":"b","replacement":""}]"#;
        for (setting, text, normal) in [
            (REPLICA_LABEL, " __replica__ ", "__replica__"),
            (REPLICA_LABEL, "", OFF),
            (GROUP_LABELS, "zone, cluster,zone", "cluster,zone"),
            (GROUP_LABELS, "cluster", "cluster"),
            (GROUP_LABELS, "", ""),
            (DEDUP_INTERVAL, "60s", "1m"),
            (DEDUP_INTERVAL, "0s", OFF),
            (RELABEL, yaml, json),
            (RELABEL, "[]", OFF),
        ] {
            let mut patch = DetailsPatch::default();
            assert_eq!(setting.set(&mut patch, text).as_deref(), Ok(normal));
            assert_eq!(setting.get(&patch.set), normal);
            assert_eq!(patch.set.is_empty(), normal == setting.default);
            assert_eq!(setting.set(&mut patch, normal).as_deref(), Ok(normal));
        }
    }

    #[test]
    fn invalid_values_are_refused_with_the_reason() {
        for (setting, text, words) in [
            (REPLICA_LABEL, "a,b", "not the name"),
            (REPLICA_LABEL, "__name__", "not the name"),
            (GROUP_LABELS, "a,,b", "not the name"),
            (GROUP_LABELS, "off", "ha_replica_label=off"),
            (DEDUP_INTERVAL, "15d", "at most 1h"),
            (RELABEL, "[{action: drop, regexp: a}]", "did you mean `regex`"),
            (RELABEL, "[{action: drop}, {action: drop, regex: '('}]", "rule 2: error parsing regexp"),
        ] {
            let why = setting.set(&mut DetailsPatch::default(), text).unwrap_err();
            assert!(why.contains(words) && why.contains(setting.name), "{why}");
        }
        assert!(check(&Values::from([(REPLICA_LABEL.name.to_owned(), "cluster".to_owned())])).is_err());
    }
}
