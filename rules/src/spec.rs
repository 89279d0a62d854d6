//! Rule groups as the user wrote them: their YAML, and the bytes that the control plane stores.

use crate::Group;
use common::time::parse_duration_ms;
use common::yaml::{self, or_default};
use prost::Message;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum size of one group, before compression.
const GROUP_BYTES_MAX: usize = 2 << 20;
/// Maximum [memory](GroupSpec::memory) of one group.
const GROUP_MEMORY_MAX: u64 = 32 << 20;
/// Maximum length of the name of a file or group. Names are label values of the stored state.
const NAME_BYTES_MAX: usize = 250;

/// A rule file or group that cannot be loaded. The message names the place and the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);

/// One group. Text is kept as it was written, because clients compare it with their files. Empty text means unset.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GroupSpec {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    pub interval: String,
    #[prost(string, tag = "3")]
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    pub query_offset: String,
    #[prost(uint64, optional, tag = "4")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    #[prost(btree_map = "string, string", tag = "5")]
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "texts")]
    pub labels: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "6")]
    #[serde(deserialize_with = "or_default")]
    pub rules: Vec<RuleSpec>,
    /// A key of vmalert, without effect. Grafana refuses answers that contain it.
    #[prost(uint64, optional, tag = "7")]
    #[serde(skip_serializing)]
    concurrency: Option<u64>,
    /// A key of Thanos, without effect: rules never use partial answers.
    #[prost(string, optional, tag = "8")]
    #[serde(skip_serializing)]
    partial_response_strategy: Option<String>,
    /// Mimir's former name for `query_offset`, into which parsing copies it.
    #[prost(string, tag = "9")]
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    evaluation_delay: String,
    /// A key of Mimir: whether the turns are multiples of the interval.
    #[prost(bool, optional, tag = "10")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub align_evaluation_time_on_interval: Option<bool>,
    /// The file under whose name the state is stored, if the group has moved.
    #[prost(string, tag = "11")]
    #[serde(skip)]
    pub(crate) origin: String,
    /// The key `namespace` of a file for mimirtool.
    #[prost(string, tag = "12")]
    #[serde(skip)]
    pub(crate) declared: String,
}

#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RuleSpec {
    #[prost(string, tag = "1")]
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    pub record: String,
    #[prost(string, tag = "2")]
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    pub alert: String,
    #[prost(string, tag = "3")]
    pub expr: String,
    #[prost(string, tag = "4")]
    #[serde(rename = "for", skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    pub hold: String,
    #[prost(string, tag = "5")]
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    pub keep_firing_for: String,
    #[prost(btree_map = "string, string", tag = "6")]
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "texts")]
    pub labels: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "7")]
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "texts")]
    pub annotations: BTreeMap<String, String>,
}

/// Deserializes a map in which a missing value is empty text, as Prometheus does.
fn texts<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    let map: BTreeMap<String, Option<String>> = or_default(from)?;
    Ok(map.into_iter().map(|(name, value)| (name, value.unwrap_or_default())).collect())
}

/// A rule file of Prometheus or mimirtool, a `PrometheusRule` object, or a Kubernetes list of them.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Document {
    #[serde(deserialize_with = "or_default")]
    groups: Vec<GroupSpec>,
    spec: Option<Box<Document>>,
    #[serde(deserialize_with = "or_default")]
    items: Vec<Document>,
    namespace: serde_json::Value,
    #[serde(rename = "apiVersion")]
    _api_version: IgnoredAny,
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    #[serde(rename = "metadata")]
    _metadata: IgnoredAny,
    #[serde(rename = "status")]
    _status: IgnoredAny,
}

impl Document {
    fn into_groups(self) -> Vec<GroupSpec> {
        let Document { mut groups, spec, items, namespace, .. } = self;
        groups.extend(spec.map(|spec| *spec).into_iter().chain(items).flat_map(Document::into_groups));
        for group in &mut groups {
            namespace.as_str().unwrap_or_default().clone_into(&mut group.declared);
        }
        groups
    }
}

/// Parses and validates the rule file `name`.
pub fn parse_file(name: &str, text: &str) -> Result<Vec<GroupSpec>, Invalid> {
    let documents = yaml::parse_all(name, text).map_err(|error| Invalid(error.to_string()))?;
    let mut groups = Vec::from_iter(documents.into_iter().flat_map(Document::into_groups));
    let mut names = BTreeSet::new();
    for group in &mut groups {
        group.validate(name)?;
        if !names.insert(&group.name) {
            return Err(Invalid(format!(
                "{name}: the group name {:?} is repeated; rename one, or move it to another file",
                group.name
            )));
        }
    }
    Ok(groups)
}

/// Parses and validates one group of the file `name`.
pub fn parse_group(name: &str, text: &str) -> Result<GroupSpec, Invalid> {
    let mut group: GroupSpec = yaml::parse(name, text).map_err(|error| Invalid(error.to_string()))?;
    group.validate(name).map(|()| group)
}

/// Formats groups, or collections of them, as YAML.
pub fn to_yaml(groups: &impl Serialize) -> String {
    let print = |prefer_block_scalars| {
        let mut options = serde_saphyr::SerializerOptions::default();
        options.prefer_block_scalars = prefer_block_scalars;
        serde_saphyr::to_string_with_options(groups, options).expect("BUG: rules are YAML")
    };
    // Go's parser refuses a block that begins with a tab.
    Some(print(true)).filter(|text| !text.contains(" \t")).unwrap_or_else(|| print(false))
}

impl GroupSpec {
    /// Removes the `query_offset` that parsing has added. Clients compare a listed group with their file.
    pub fn remove_implied(&mut self) {
        if self.query_offset == self.evaluation_delay {
            self.query_offset.clear();
        }
    }

    /// Returns the file under whose name the state is stored while the group is in `file`.
    pub(crate) fn origin_in<'a>(&'a self, file: &'a str) -> &'a str {
        if self.origin.is_empty() { file } else { &self.origin }
    }

    fn validate(&mut self, file: &str) -> Result<(), Invalid> {
        if self.query_offset.is_empty() {
            self.query_offset.clone_from(&self.evaluation_delay);
        } else if !self.evaluation_delay.is_empty()
            && parse_duration_ms(&self.evaluation_delay) != parse_duration_ms(&self.query_offset)
        {
            return Err(Invalid(format!(
                "{file}: group {:?}: `evaluation_delay` and `query_offset` differ; remove one",
                self.name
            )));
        }
        for (what, name) in [("file", file), ("group", &self.name)] {
            if name.is_empty() || name.len() > NAME_BYTES_MAX {
                return Err(Invalid(format!(
                    "{file}: the name of a {what} must have 1 to {NAME_BYTES_MAX} bytes"
                )));
            }
        }
        if self.encoded_len() > GROUP_BYTES_MAX || self.memory() > GROUP_MEMORY_MAX {
            return Err(Invalid(format!("{file}: group {:?} is too large; split it", self.name)));
        }
        Group::new("", file, self).map(drop)
    }

    /// Returns an estimate of the memory of the compiled group, in bytes. Each rule has a copy of the group's labels.
    pub fn memory(&self) -> u64 {
        use crate::alert::memory;
        let labels = memory(&self.labels);
        let rule = |rule: &RuleSpec| {
            1024 + 4 * rule.expr.len()
                + rule.record.len()
                + rule.alert.len()
                + labels
                + memory(&rule.labels)
                + memory(&rule.annotations)
        };
        1024 + self.rules.iter().map(|one| rule(one) as u64).sum::<u64>()
    }

    /// Returns the bytes that the control plane stores: the protobuf message, compressed with snappy.
    pub fn to_bytes(&self) -> Vec<u8> {
        snap::raw::Encoder::new().compress_vec(&self.encode_to_vec()).expect("BUG: a group is too large")
    }

    /// Decodes the output of [`GroupSpec::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<GroupSpec, Invalid> {
        let decode = || {
            snap::raw::decompress_len(bytes).ok().filter(|len| *len <= GROUP_BYTES_MAX)?;
            GroupSpec::decode(&snap::raw::Decoder::new().decompress_vec(bytes).ok()?[..]).ok()
        };
        decode().ok_or_else(|| Invalid("a stored rule group is malformed; load it again".to_owned()))
    }
}
