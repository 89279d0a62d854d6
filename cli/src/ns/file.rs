//! The file that `sarsen ns apply -f` reads and `sarsen ns export` writes: a map from namespaces to their settings.

use super::{RELABEL, ROLLUPS, Wanted};
use crate::output::{Output, print_json};
use anyhow::{Context, anyhow, ensure};
use common::terminal::escaped;
use common::yaml::{self, Entry, Value};
use serde::de::value::SeqAccessDeserializer;
use serde::de::{Deserialize, Deserializer, SeqAccess, Visitor};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;

/// The settings whose items can be given as a list.
const LISTS: [&str; 3] = ["downsample", "retention_rules", "ha_group_labels"];

/// Returns the settings that are `None` at their default.
pub fn optional_settings(ns: &api::Namespace) -> impl Iterator<Item = (&str, Option<&str>)> {
    let known = [
        ("retention_rules", &ns.retention_rules),
        ("downsample", &ns.downsample),
        (ROLLUPS, &ns.rollups),
        ("series_max", &ns.series_max),
        ("samples_per_second_max", &ns.samples_per_second_max),
        ("query_concurrency_max", &ns.query_concurrency_max),
        ("query_samples_max", &ns.query_samples_max),
        ("ha_replica_label", &ns.ha_replica_label),
        ("ha_group_labels", &ns.ha_group_labels),
        ("dedup_interval", &ns.dedup_interval),
        ("graphite_steps", &ns.graphite_steps),
        (RELABEL, &ns.write_relabel_configs),
    ];
    let other =
        ns.other.iter().filter(|(_, value)| value.is_string()).map(|(name, value)| (&**name, value.as_str()));
    known.map(|(name, value)| (name, value.as_deref())).into_iter().chain(other)
}

/// Returns the name, the value and the default of every setting.
pub fn settings(ns: &api::Namespace) -> impl Iterator<Item = (&str, &str, &str)> {
    let basic = [
        ("retention", &*ns.retention, "forever"),
        ("durability", &ns.durability, "fsync"),
        ("write_consistency", &ns.write_consistency, "majority"),
        ("read_consistency", &ns.read_consistency, "majority"),
    ];
    basic.into_iter().chain(optional_settings(ns).map(|(name, value)| {
        let default = if name == "ha_group_labels" { "cluster" } else { "off" };
        (name, value.unwrap_or(default), default)
    }))
}

/// Prints the defaults too, because a new namespace would inherit other values from `default`.
pub fn export(all: &[api::Namespace], output: Output) -> anyhow::Result<()> {
    if output == Output::Json {
        let values = |ns| serde_json::Value::from_iter(settings(ns).map(|(name, value, _)| (name, value)));
        return print_json(&all.iter().map(|ns| (&ns.name, values(ns))).collect());
    }
    for ns in all {
        println!("{}:", yaml_string(&ns.name));
        for (name, value, _) in settings(ns) {
            // A setting accepts these in any form that another program gives them.
            let is_amount = value.starts_with(|c: char| matches!(c, '1'..='9')) && is_word(value);
            let value = if is_amount || value == "off" { value.to_owned() } else { yaml_string(value) };
            println!("  {}: {value}", yaml_string(name));
        }
    }
    Ok(())
}

fn is_word(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
}

/// Formats `text` so that parsers of YAML 1.1 and 1.2 read it as a string.
fn yaml_string(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];
    let is_keyword = KEYWORDS.iter().any(|keyword| text.eq_ignore_ascii_case(keyword));
    if text.starts_with(|c: char| c.is_ascii_alphabetic()) && is_word(text) && !is_keyword {
        return text.to_owned();
    }
    // A JSON string is also a YAML string.
    escaped(&json!(text).to_string()).into_owned()
}

pub fn from_file(file: &Path) -> anyhow::Result<Wanted> {
    let name = file.display().to_string();
    let text = yaml::read(file)?;
    let mut wanted = Wanted::new();
    let mut has_rule_lists = false;
    for top in yaml::entries(&name, &text)? {
        if let Value::Map(entries) = &top.value {
            let is_nested = entries.iter().any(|entry| matches!(entry.value, Value::Map(_)));
            ensure!(
                top.key != "namespaces" || !is_nested,
                "{name}:{}: remove `namespaces:`; the names of the namespaces are the top level",
                top.line
            );
            if !is_nested {
                wanted.entry(top.key.clone()).or_default();
            }
            has_rule_lists |=
                entries.iter().any(|entry| entry.key == RELABEL && matches!(entry.value, Value::Empty));
        }
        for Entry { key, line, value } in
            top.flatten(|key| key.ends_with(".downsample") || key.ends_with(".retention_rules"))
        {
            let (namespace, setting) = key.rsplit_once('.').with_context(|| {
                format!("{name}:{line}: `{key}` is not inside a namespace; indent it under `default:`")
            })?;
            let text = match &value {
                // A limit can be any number of YAML, such as `1e6`.
                Value::Scalar { inferred, .. }
                    if setting.ends_with("_max") && inferred.parse::<u64>().is_ok() =>
                {
                    Ok(inferred.clone())
                }
                Value::List(_) if setting == RELABEL => {
                    has_rule_lists = true;
                    continue;
                }
                Value::List(_) if setting == ROLLUPS => {
                    has_rule_lists = true;
                    continue;
                }
                Value::Empty if setting == ROLLUPS => Ok("off".to_owned()),
                Value::Map(entries) if entries.is_empty() => continue,
                Value::List(items) if items.is_empty() && LISTS[..2].contains(&setting) => {
                    Ok("off".to_owned())
                }
                _ if LISTS.contains(&setting) => value.items(':').map(|items| items.join(",")),
                _ => value.text().map(str::to_owned),
            };
            let text = text.map_err(|why| anyhow!("{name}:{line}: `{key}` {why}"))?;
            wanted.entry(namespace.to_owned()).or_default().insert(setting.to_owned(), text);
        }
    }
    if has_rule_lists {
        for (namespace, lists) in yaml::parse::<BTreeMap<String, RuleLists>>(&name, &text)? {
            let Some(settings) = wanted.get_mut(&namespace) else { continue };
            if let Some(rules) = lists.write_relabel_configs.0 {
                settings.insert(RELABEL.to_owned(), serde_json::to_string(&crate::relabel::convert(rules))?);
            }
            if let Some(rules) = lists.rollups.0 {
                settings.insert(ROLLUPS.to_owned(), serde_json::to_string(&rules)?);
            }
        }
    }
    Ok(wanted)
}

#[derive(serde::Deserialize)]
struct RuleLists {
    #[serde(default)]
    write_relabel_configs: RuleList<crate::relabel::Rule>,
    #[serde(default)]
    rollups: RuleList<api::RollupRule>,
}

/// Rules, unless they are missing or given as a scalar.
#[derive(Default)]
struct RuleList<R>(Option<Vec<R>>);

impl<'de, R: Deserialize<'de>> Deserialize<'de> for RuleList<R> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(RuleList(None))
    }
}

impl<'de, R: Deserialize<'de>> Visitor<'de> for RuleList<R> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list of rules, or `off`")
    }
    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(RuleList(Some(Vec::new())))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list)).map(|rules| RuleList(Some(rules)))
    }
}
