//! Relabelling rules in YAML files.

use common::yaml::{or_default, present};
use serde::{Deserialize, Deserializer};

/// As in Prometheus, a key without a value is empty text, and not the default.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Rule {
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
    let convert = |rule| {
        let Rule { action, source_labels, separator, regex, modulus, target_label, replacement } = rule;
        api::RelabelRule { action, source_labels, separator, regex, modulus, target_label, replacement }
    };
    or_default(from).map(|rules: Vec<Rule>| Some(rules.into_iter().map(convert).collect()))
}
