//! The description of a block, from its `meta.json` and the files beside it.

use super::block::{TOMBSTONES_ADVICE, Tombstones, read_tombstones};
use super::period;
use super::store::{Error, Result, Store};
use crate::import::prompb::Label;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ops::Range;

pub const FILE: &str = "meta.json";
pub const TOMBSTONES: &str = "tombstones";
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
    num_samples: u64,
    num_tombstones: usize,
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

/// The samples that a block has of its period.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    /// All in-order samples, so the log's copies of them are obsolete.
    InOrder,
    /// Late samples, or stale series. The log does not repeat them.
    Partial,
    Unknown,
}

impl Contents {
    fn of(hints: &[String]) -> Contents {
        let is_known = |hint: &String| ["from-out-of-order", "from-stale-series"].contains(&hint.as_str());
        match hints {
            [] => Contents::InOrder,
            _ if hints.iter().all(is_known) => Contents::Partial,
            _ => Contents::Unknown,
        }
    }
}

pub struct Block {
    pub ulid: String,
    pub folder: String,
    /// The name in messages, with the block's period.
    pub title: String,
    pub range: Range<i64>,
    pub series_count: u64,
    pub sample_count: u64,
    /// The external labels, and apart from them those of `--replica-label`.
    pub labels: Vec<Label>,
    pub replica: Vec<Label>,
    pub tenant: Option<String>,
    /// Whether Thanos, Mimir or Cortex manages the block.
    pub is_uploaded: bool,
    pub is_downsampled: bool,
    pub is_deleted: bool,
    pub contents: Contents,
    has_tombstones: bool,
    /// Number of deleted intervals, according to the description.
    pub tombstone_count: usize,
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
            contents: Contents::of(&hints),
            has_tombstones: has(TOMBSTONES),
            tombstone_count: meta.stats.num_tombstones,
            sample_count: meta.stats.num_samples,
            replica: Vec::new(),
            replaces: parents.into_iter().filter(|_| !is_uploaded).map(|parent| parent.ulid).collect(),
        }))
    }

    /// Returns whether the block was uploaded without its tombstones. Thanos and Mimir then show the deleted samples.
    pub fn has_lost_tombstones(&self) -> bool {
        self.is_uploaded && !self.has_tombstones && self.tombstone_count > 0
    }

    /// Reads the tombstones, and fails if there are fewer than the description counts.
    pub fn tombstones(&self, store: &Store) -> Result<Tombstones> {
        let path = format!("{}{TOMBSTONES}", self.folder);
        let all =
            if self.has_tombstones { read_tombstones(store.reader(&path)?)? } else { Tombstones::new() };

        let found: usize = all.values().map(Vec::len).sum();
        if found < self.tombstone_count && !self.has_lost_tombstones() {
            return Err(Error::Damage(format!(
                "{path}: {found} of the {} deletions that {FILE} counts were found; {TOMBSTONES_ADVICE}",
                self.tombstone_count
            )));
        }
        Ok(all)
    }

    /// Moves the external labels with these names to [`Block::replica`].
    pub fn split_replica(&mut self, names: &[String]) {
        let is_replica = |label: &mut Label| names.iter().any(|name| label.name == *name);
        self.replica = self.labels.extract_if(.., is_replica).collect();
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
