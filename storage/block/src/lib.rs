//! Blocks: immutable, self-contained files with one shard's samples and index for one time range.
//!
//! ```text
//! blocks/<namespace>/<shard>/<min>-<max>-<level>-<id>.block
//!
//! head | values | times | extras | symbols | shapes | series | groups | labels | postings
//!      | checksums | windows | footer
//! ```
//!
//! `docs/format/block.md` specifies the format. The footer locates the sections. `labels` is an FST that maps each
//! label to a list in `postings`. `groups` locates a series in the `series` table. A series entry refers to its labels
//! in `symbols`, a column in `times` shared with the other series of the same scrape, its chunks in `values`, and any
//! start timestamps or native histograms in `extras`. `windows` holds the digests used to compare replicas.
//!
//! A [`catalog`] indexes several blocks at once. The engine's head also uses [`codec`] and [`postings`]. The engine shares this crate's [`Error`].
//!
//! Invariants:
//! * A block is written once under a temporary name, and renamed to `.block` only after it was fsynced.
//! * Series are sorted by [`order`] and numbered by position. Ids are not stored, because they are hashes of labels.
//! * Every byte is covered by a checksum. Page checksums include the block id and offset, so a misplaced page is
//!   detected like a flipped bit. A page is verified after it is read into memory, and only that copy is used.
//! * A block depends on no other local file, so it can be copied unchanged to another node of the cluster. Only a
//!   [stub](cold) depends on an object.

mod builder;
pub mod catalog;
pub mod codec;
pub mod cold;
mod column;
mod cursor;
mod error;
mod extras;
mod failures;
mod files;
mod format;
mod ids;
mod index;
mod lists;
mod output;
mod pages;
mod part;
mod pending;
pub mod postings;
mod reader;
mod samples;
mod series;
mod sizes;
mod slices;
mod symbols;
#[cfg(test)]
mod tests;
mod tombstones;
mod verify;
mod windows;

pub use builder::{Builder, SeriesLabels, Staged};
pub use cursor::LabelCursor;
pub use error::{Error, Result};
pub use failures::{Problem, failed_reads};
pub use files::Files;
pub use format::{Section, VERSION_MAX, later_version};
pub use ids::fingerprint;
pub use part::Part;
pub use reader::{Reader, Stats};
pub use samples::{Located, SampleCursor};
pub use slices::{FLOAT_BYTES, Slices};

use model::labels::{METRIC_NAME, Pairs};
use model::{Digest, Labels, Shard, TimeRange};
use std::cmp::Ordering;
use std::path::{Path, PathBuf};

/// File name suffix of an incomplete import.
pub const PART: &str = ".part";

/// The properties that identify a block and determine its file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub shard: Shard,
    /// Time range that the block covers. All of its samples are within it.
    pub range: TimeRange,
    /// Compaction level: 0 for a block flushed from the head, incremented by each merge.
    pub level: u8,
    /// Unique among all blocks of the node, and never reused.
    pub id: u128,
}

impl Header {
    /// The level of a block that has reached a limit. Merging it would only produce it again.
    pub const FULL: u8 = u8::MAX;

    pub fn file_name(&self) -> String {
        format!("{}-{}-{}-{:032x}.block", self.range.min, self.range.max, self.level, self.id)
    }

    /// Returns the file name used while the block is imported from another node.
    pub fn part_name(&self) -> String {
        format!("{}-{}-{}-{:032x}{PART}", self.range.min, self.range.max, self.level, self.id)
    }

    /// Parses the block id from a file name.
    pub fn id_of_file_name(name: &str) -> Option<u128> {
        u128::from_str_radix(name.strip_suffix(".block")?.rsplit_once('-')?.1, 16).ok()
    }

    /// Parses the time range from a file name, for use when the file's contents are unreadable.
    pub fn range_of_file_name(name: &str) -> Option<TimeRange> {
        // Parse from the end, because timestamps before the epoch start with a minus sign.
        let (rest, _id) = name.strip_suffix(".block")?.rsplit_once('-')?;
        let (range, _level) = rest.rsplit_once('-')?;
        let minus = 1 + range.get(1..)?.find('-')?;
        let (min, max) = (range.get(..minus)?.parse().ok()?, range.get(minus + 1..)?.parse().ok()?);
        (min <= max).then(|| TimeRange::new(min, max))
    }
}

/// Block metadata that is available from the footer alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meta {
    pub path: PathBuf,
    pub shard: Shard,
    /// Time range that the block covers.
    pub range: TimeRange,
    pub level: u8,
    /// Unique among all blocks of the node.
    pub id: u128,
    /// Range from the first to the last sample.
    pub span: TimeRange,
    pub series: u64,
    /// Number of samples, including histograms.
    pub samples: u64,
    pub histograms: u64,
    /// Number of float chunks.
    pub chunks: u64,
    /// Number of distinct timestamp columns.
    pub columns: u64,
    /// Digest of all samples. `None` for a version 1 file.
    pub digest: Option<Digest>,
    /// `Some` for a stub.
    pub cold: Option<cold::Cold>,
    /// File size in bytes.
    pub bytes: u64,
}

impl Meta {
    /// Returns the size of the file that has the values, which for a stub is its object.
    pub fn data_bytes(&self) -> u64 {
        self.cold.map_or(self.bytes, |cold| cold.object.bytes)
    }

    pub fn file_name(&self) -> std::borrow::Cow<'_, str> {
        self.path.file_name().unwrap_or_default().to_string_lossy()
    }
}

/// Builds a block in memory from the series that `fill` adds, for tests and benchmarks.
pub fn in_memory(
    header: Header,
    window_ms: i64,
    fill: impl FnOnce(&mut Builder<'_>) -> Result<()>,
) -> Result<(Vec<u8>, Meta)> {
    let vfs: &dyn disk::Vfs = &disk::CrashVfs::new();
    let mut builder = Builder::new(vfs, Path::new("/"), header, window_ms)?;
    fill(&mut builder)?;
    let meta = builder.finish()?;
    let mut bytes = vec![0; meta.bytes as usize];
    vfs.open(&meta.path, disk::OpenMode::Read)?.read_exact_at(&mut bytes, 0)?;
    Ok((bytes, meta))
}

/// Compares series in block order: by metric name, then by labels. This puts series with similar labels and values next
/// to each other.
pub fn order(a: &Labels, b: &Labels) -> Ordering {
    a.metric_name().unwrap_or("").cmp(b.metric_name().unwrap_or("")).then_with(|| a.cmp(b))
}

/// Like [`order`], for canonical label bytes.
fn order_of_bytes(a: &[u8], b: &[u8]) -> Ordering {
    let metric = |labels| Pairs::new(labels).find(|(name, _)| *name == METRIC_NAME.as_bytes());
    metric(a).cmp(&metric(b)).then_with(|| Pairs::new(a).cmp(Pairs::new(b)))
}
