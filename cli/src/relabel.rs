//! Relabelling rules in YAML files.

use common::yaml::{or_default, present};
use serde::{Deserialize, Deserializer};

/// As in Prometheus, a key without a value is empty text, and not the default.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Rule {
    action: Option<String>,
    #[serde(deserialize_with = "or_default")]
    source_labels: Vec<String>,
    #[serde(deserialize_with = "present")]
    separator: Option<String>,
    #[serde(deserialize_with = "present")]
    regex: Option<String>,
    modulus: Option<u64>,
    target_label: Option<String>,
    #[serde(deserialize_with = "present")]
    replacement: Option<String>,
}

/// Deserializes the rules under a key that is present.
pub fn rules<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<api::RelabelRule>>, D::Error> {
    or_default(from).map(|rules| Some(convert(rules)))
}

pub(crate) fn convert(rules: Vec<Rule>) -> Vec<api::RelabelRule> {
    let convert = |rule| {
        let Rule { action, source_labels, separator, regex, modulus, target_label, replacement } = rule;
        api::RelabelRule { action, source_labels, separator, regex, modulus, target_label, replacement }
    };
    rules.into_iter().map(convert).collect()
}
