//! The names and messages at a location. `docs/format/backup.md` describes them.

use crate::cipher::{self, Cipher};
use cluster_core::details::NamespaceDetails;
use model::{Digest, SeriesKey, TimeRange};
use prost::Message;
use std::collections::BTreeMap;

pub(crate) const FORMAT: u32 = 1;
pub(crate) const MARKER: &str = "sarsen-repository";

/// Identifies a repository. It is never encrypted.
#[derive(Message)]
pub(crate) struct Marker {
    #[prost(uint32, tag = "1")]
    pub format: u32,
    #[prost(fixed64, tag = "2")]
    pub id: u64,
    /// An encrypted empty object, if the repository is encrypted.
    #[prost(bytes = "vec", tag = "3")]
    pub key_check: Vec<u8>,
}

impl Marker {
    /// Creates the marker that is stored as `name`.
    pub fn new(name: &str, id: u64, secret: Option<&[u8]>) -> Marker {
        let key_check = secret.map(|secret| Cipher::new(secret, name).seal(None));
        Marker { format: FORMAT, id, key_check: key_check.unwrap_or_default() }
    }

    /// Returns the secret of the marker's location, given that of this node, or the reason why that does not fit.
    pub fn choose_secret(
        &self,
        name: &str,
        own: Option<Vec<u8>>,
        writes: bool,
    ) -> Result<Option<Vec<u8>>, &'static str> {
        match own {
            Some(_) if self.key_check.is_empty() && writes => {
                Err("it is not encrypted, but `backup_key_file` is set; choose a new location")
            }
            _ if self.key_check.is_empty() => Ok(None),
            None => Err("it is encrypted; set `backup_key_file` on every node"),
            Some(own) if cipher::is_key_of(&own, name, &self.key_check) => Ok(Some(own)),
            Some(_) => Err("it is encrypted with another key than that in `backup_key_file`"),
        }
    }
}

#[derive(Clone, Message)]
pub(crate) struct Manifest {
    #[prost(string, tag = "1")]
    pub cluster: String,
    /// The key of the series ids, which digests depend on.
    #[prost(fixed64, repeated, tag = "2")]
    pub key: Vec<u64>,
    #[prost(uint64, tag = "3")]
    pub started_ms: u64,
    /// The id of each shard's index.
    #[prost(fixed64, repeated, tag = "4")]
    pub indexes: Vec<u64>,
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    #[prost(uint64, tag = "6")]
    pub samples: u64,
    /// The reasons why samples may be missing.
    #[prost(string, repeated, tag = "7")]
    pub problems: Vec<String>,
    /// See [`crate::lineage`].
    #[prost(fixed64, tag = "8")]
    pub lineage: u64,
    /// The addresses of the cluster's nodes, by their ids.
    #[prost(btree_map = "string, string", tag = "9")]
    pub nodes: BTreeMap<String, String>,
    /// The value of [`cluster_core::backups::LOSS`].
    #[prost(string, tag = "10")]
    pub loss: String,
    /// The encoded deletions that a restore must apply.
    #[prost(bytes = "vec", repeated, tag = "11")]
    pub deletions: Vec<Vec<u8>>,
    /// The clusters that this one was fully restored from, directly or not, each with the start time of that restore.
    #[prost(btree_map = "string, uint64", tag = "12")]
    pub ancestors: BTreeMap<String, u64>,
}

/// The objects of one shard.
#[derive(Message)]
pub(crate) struct Index {
    #[prost(message, repeated, tag = "1")]
    pub objects: Vec<Object>,
}

/// A block. The samples determine the fields that make up its name.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Object {
    #[prost(sint64, tag = "1")]
    pub first: i64,
    #[prost(sint64, tag = "2")]
    pub last: i64,
    #[prost(uint64, tag = "3")]
    pub samples: u64,
    #[prost(fixed64, tag = "4")]
    pub digest_high: u64,
    #[prost(fixed64, tag = "5")]
    pub digest_low: u64,
    #[prost(uint64, tag = "6")]
    pub bytes: u64,
    /// A hash of the object's size and entity tag, which shows whether it was overwritten.
    #[prost(fixed32, tag = "7")]
    pub tag: u32,
}

#[derive(Clone, Message)]
pub(crate) struct Settings {
    /// By name. The empty name has the settings of the cluster.
    #[prost(btree_map = "string, message", tag = "1")]
    pub namespaces: BTreeMap<String, Namespace>,
    #[prost(message, repeated, tag = "2")]
    pub metadata: Vec<Family>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Namespace {
    #[prost(uint64, tag = "1")]
    pub retention_ms: u64,
    #[prost(bool, tag = "2")]
    pub fsync: bool,
    #[prost(string, tag = "3")]
    pub write_consistency: String,
    #[prost(string, tag = "4")]
    pub read_consistency: String,
    #[prost(message, required, tag = "5")]
    pub details: NamespaceDetails,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Family {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub metric_type: u64,
    #[prost(string, tag = "3")]
    pub help: String,
    #[prost(string, tag = "4")]
    pub unit: String,
}

impl Manifest {
    pub fn key(&self) -> SeriesKey {
        SeriesKey(self.key.clone().try_into().unwrap_or_default())
    }
}

impl Object {
    pub fn new(span: TimeRange, samples: u64, Digest(digest): Digest) -> Object {
        let (digest_high, digest_low) = ((digest >> 64) as u64, digest as u64);
        Object { first: span.min.0, last: span.max.0, samples, digest_high, digest_low, bytes: 0, tag: 0 }
    }

    /// Parses an entry of a listing. Returns `None` for a foreign file.
    pub fn listed(meta: &object_store::ObjectMeta) -> Option<Object> {
        let name = meta.location.filename()?;
        let [first, last, samples, digest] =
            name.strip_suffix(".block")?.split('_').collect::<Vec<_>>().try_into().ok()?;
        let (span, digest) =
            (TimeRange::new(first.parse().ok()?, last.parse().ok()?), u128::from_str_radix(digest, 16).ok()?);
        let tag = crc32fast::hash(
            format!("{} {}", meta.size, meta.e_tag.as_deref().unwrap_or_default()).as_bytes(),
        );
        Some(Object { bytes: meta.size, tag, ..Object::new(span, samples.parse().ok()?, Digest(digest)) })
    }

    pub fn span(&self) -> TimeRange {
        TimeRange::new(self.first, self.last)
    }

    pub fn digest(&self) -> Digest {
        Digest(u128::from(self.digest_high) << 64 | u128::from(self.digest_low))
    }

    pub fn file_name(&self) -> String {
        format!("{}_{}_{}_{:032x}.block", self.first, self.last, self.samples, self.digest().0)
    }
}

/// The name of a backup, such as `20260101T030000.000Z-1a2b3c4d`: its start and its *source*. Backups of one source have
/// the same series ids, and share their objects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name(String);

impl Name {
    pub fn new(started_ms: u64, key: SeriesKey) -> Name {
        let time = common::time::print_rfc3339((started_ms - started_ms % 1000) as i64);
        let time: String = time.chars().take(19).filter(|c| !matches!(c, '-' | ':')).collect();
        Name(format!("{time}.{:03}Z-{:08x}", started_ms % 1000, key.hash(b"backup").0 as u32))
    }

    pub fn parse(text: &str) -> Option<Name> {
        let shape = b"00000000T000000.000Z-00000000";
        let fits =
            |(byte, shape): (u8, &u8)| if *shape == b'0' { byte.is_ascii_hexdigit() } else { byte == *shape };
        (text.len() == shape.len() && text.bytes().zip(shape).all(fits)).then(|| Name(text.to_owned()))
    }

    /// Returns the time in the name, in Unix milliseconds.
    pub fn time_ms(&self) -> Option<u64> {
        let [year, month, day_hour, minute, second] =
            [0..4, 4..6, 6..11, 11..13, 13..20].map(|part| &self.0[part]);
        common::time::parse_time(&format!("{year}-{month}-{day_hour}:{minute}:{second}"))?.try_into().ok()
    }

    pub fn source(&self) -> &str {
        &self.0[self.0.len() - 8..]
    }

    /// Returns the name of one of the backup's own objects.
    pub fn file(&self, file: &str) -> String {
        format!("backups/{self}/{file}")
    }

    pub fn index(&self, shard: u32, id: u64) -> String {
        self.file(&format!("index-{shard}-{id:016x}"))
    }

    /// Returns the folder with the blocks of a shard.
    pub fn blocks(&self, shard: u32) -> String {
        format!("blocks/{}/{shard}", self.source())
    }

    pub fn block(&self, shard: u32, object: &Object) -> String {
        format!("{}/{}", self.blocks(shard), object.file_name())
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}
