//! The description of a block, from its `meta.json` and the files beside it.

use super::period;
use super::store::{Result, Store};
use crate::import::prompb::Label;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ops::Range;

pub const FILE: &str = "meta.json";
const BYTES_MAX: u64 = 64 << 20;
const TENANT_LABEL: &str = "__org_id__";
/// The labels that Mimir and Cortex give to blocks, and not to their series.
const INTERNAL_LABELS: [&str; 5] =
    [TENANT_LABEL, "__ingester_id__", "__shard_id__", "__compactor_shard_id__", "__out_of_order__"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Meta {
    version: u32,
    ulid: String,
    min_time: i64,
    max_time: i64,
    #[serde(default)]
    stats: Stats,
    #[serde(default)]
    compaction: Compaction,
    thanos: Option<Thanos>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Stats {
    num_series: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Compaction {
    parents: Vec<Parent>,
    deletable: bool,
    hints: Vec<String>,
}

#[derive(Deserialize)]
struct Parent {
    ulid: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Thanos {
    labels: Option<BTreeMap<String, String>>,
    downsample: Downsample,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Downsample {
    resolution: u64,
}

pub struct Block {
    pub ulid: String,
    pub folder: String,
    /// The name in messages, with the block's period.
    pub title: String,
    pub range: Range<i64>,
    pub series_count: u64,
    /// The external labels.
    pub labels: Vec<Label>,
    pub tenant: Option<String>,
    /// Whether Thanos, Mimir or Cortex manages the block.
    pub is_uploaded: bool,
    pub is_downsampled: bool,
    pub is_deleted: bool,
    /// Whether the block has all in-order samples of its period.
    pub is_in_order: bool,
    pub has_tombstones: bool,
    /// The blocks that this one replaces. In a bucket, one block does not replace its parents: it may be one of several shards.
    pub replaces: Vec<String>,
}

impl Block {
    /// Returns `None` if the folder has no description.
    pub fn read(store: &Store, folder: &str) -> Result<Option<Block>> {
        let names = store.list(folder)?;
        let has = |name: &str| names.iter().any(|one| one == name);
        if !has(FILE) {
            return Ok(None);
        }
        let mut file = store.reader(&format!("{folder}{FILE}"))?;
        let text = file.read_all(BYTES_MAX)?;
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text);
        let meta: Meta = serde_json::from_slice(text).map_err(|error| file.damage(error))?;
        if meta.version != 1 {
            return Err(file.damage(format_args!("version {} is not supported", meta.version)));
        }

        let is_uploaded = meta.thanos.is_some();
        let Thanos { labels, downsample } = meta.thanos.unwrap_or_default();
        let mut labels = labels.unwrap_or_default();
        let tenant = labels.remove(TENANT_LABEL);
        labels.retain(|name, _| !INTERNAL_LABELS.contains(&name.as_str()));
        let Compaction { parents, deletable, hints } = meta.compaction;
        let range = meta.min_time..meta.max_time;
        Ok(Some(Block {
            title: format!("the block {} ({})", meta.ulid, period(&range)),
            ulid: meta.ulid,
            folder: folder.to_owned(),
            range,
            series_count: meta.stats.num_series,
            labels: labels
                .into_iter()
                .map(|(name, value)| Label { name: name.into(), value: value.into() })
                .collect(),
            tenant,
            is_uploaded,
            is_downsampled: downsample.resolution > 0,
            is_deleted: deletable || has("deletion-mark.json"),
            is_in_order: !hints.iter().any(|hint| hint == "from-out-of-order" || hint == "from-stale-series"),
            has_tombstones: has("tombstones"),
            replaces: parents.into_iter().filter(|_| !is_uploaded).map(|parent| parent.ulid).collect(),
        }))
    }

    /// Returns whether the source has removed the block.
    pub fn is_gone(&self, store: &Store) -> bool {
        match store {
            Store::Folder(root) => root.join(&self.folder).try_exists().is_ok_and(|exists| !exists),
            Store::Bucket(_) => matches!(Block::read(store, &self.folder), Ok(None)),
        }
    }
}

/// Returns whether the name of a folder is a ULID.
pub fn is_block(name: &str) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_digit() || byte.is_ascii_uppercase();
    name.strip_suffix('/').is_some_and(|name| name.len() == 26 && name.bytes().all(is_digit))
}
