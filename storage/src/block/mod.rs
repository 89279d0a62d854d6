//! The immutable block: one shard's samples of one window of time, with their index, in one self-contained file.
//!
//! ```text
//! blocks/<namespace>/<shard>/<min>-<max>-<level>-<id>.block
//!
//! head | values | times | extras | symbols | shapes | series | groups | labels | postings | checksums | windows | footer
//! ```
//!
//! `docs/format/block.md` draws every byte. In short: the footer says where the sections are; `labels` is an FST from
//! label to the `postings` of the series that have it; `groups` finds a series in the `series` table, which refers to
//! `symbols` for its labels, to a column of `times` that it shares with all series of the same scrape, to its chunks of
//! `values`, and to `extras` for what is rare (start timestamps, native histograms). `windows` are digests, by which copies are compared.
//!
//! Invariants:
//! * Written once, complete, under a temporary name; the name ends in `.block` only after the content was fsynced.
//! * Series lie in [`order`], and their number is their position. Ids are not stored: they are the hash of the labels.
//! * Every byte is covered by a checksum that also covers the file's id and the byte's place, so a page of another
//!   file, or of another place in this one, is as corrupt as a flipped bit. A page is checked after it was read into memory
//!   of our own, and only that copy is used; what fails is an error and never data.
//! * No state outside the file: it can be copied to another node of the cluster as it is.

mod builder;
mod column;
mod cursor;
mod extras;
mod files;
mod format;
mod hidden;
mod index;
mod output;
mod pages;
mod part;
mod postings;
mod reader;
mod reading;
mod series;
mod symbols;
#[cfg(test)]
mod tests;
mod verify;
mod windows;

pub use builder::Builder;
pub use cursor::LabelCursor;
pub use files::Files;
pub use format::{FORMAT_VERSION, Section, later_version};
pub(crate) use part::Part;
pub use reader::{Reader, Stats, found_damaged};
pub use reading::Reading;

use model::{Digest, Labels, Shard, TimeRange};
use std::cmp::Ordering;
use std::path::{Path, PathBuf};

/// How the name of an import that is not finished ends.
pub(crate) const PART: &str = ".part";

/// What a block is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The shard that its series belong to.
    pub shard: Shard,
    /// The window of time that it covers; all its samples lie inside.
    pub range: TimeRange,
    /// 0 for a block from the head, one more for each merge.
    pub level: u8,
    /// Tells it from every other block of the node, for ever.
    pub id: u128,
}

impl Header {
    /// The file's name.
    pub fn file_name(&self) -> String {
        format!("{}-{}-{}-{:032x}.block", self.range.min, self.range.max, self.level, self.id)
    }

    /// The file's name while it comes from another node.
    pub fn part_name(&self) -> String {
        format!("{}-{}-{}-{:032x}{PART}", self.range.min, self.range.max, self.level, self.id)
    }

    /// What tells the block of this name from every other.
    pub fn id_of_file_name(name: &str) -> Option<u128> {
        u128::from_str_radix(name.strip_suffix(".block")?.rsplit_once('-')?.1, 16).ok()
    }

    /// The range of time that a file's name tells, for a file that tells nothing else any more.
    pub fn range_of_file_name(name: &str) -> Option<TimeRange> {
        // From the end, since numbers before the epoch begin with a minus.
        let (rest, _id) = name.strip_suffix(".block")?.rsplit_once('-')?;
        let (range, _level) = rest.rsplit_once('-')?;
        let minus = 1 + range.get(1..)?.find('-')?;
        let (min, max) = (range.get(..minus)?.parse().ok()?, range.get(minus + 1..)?.parse().ok()?);
        (min <= max).then(|| TimeRange::new(min, max))
    }
}

/// What is known of a block without reading more than its footer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meta {
    /// Where it lies.
    pub path: PathBuf,
    /// The shard that its series belong to.
    pub shard: Shard,
    /// The window of time that it covers.
    pub range: TimeRange,
    /// How often its samples have been merged.
    pub level: u8,
    /// Tells it from every other block of the node.
    pub id: u128,
    /// From the first sample to the last.
    pub span: TimeRange,
    /// How many series.
    pub series: u64,
    /// How many samples, histograms included.
    pub samples: u64,
    /// How many of them are native histograms.
    pub histograms: u64,
    /// How many chunks of floats.
    pub chunks: u64,
    /// How many columns of timestamps they share.
    pub columns: u64,
    /// Of all samples; a file of version 1 does not say.
    pub digest: Option<Digest>,
    /// Length of the file.
    pub bytes: u64,
}

/// The bytes of a block with the series that `fill` adds, for tests and benchmarks.
pub fn in_memory(
    header: Header,
    window_ms: i64,
    fill: impl FnOnce(&mut Builder<'_>) -> crate::Result<()>,
) -> crate::Result<(Vec<u8>, Meta)> {
    let vfs: &dyn disk::Vfs = &disk::CrashVfs::new();
    let mut builder = Builder::new(vfs, Path::new("/"), header, window_ms)?;
    fill(&mut builder)?;
    let meta = builder.finish()?;
    let mut bytes = vec![0; meta.bytes as usize];
    vfs.open(&meta.path, disk::OpenMode::Read)?.read_exact_at(&mut bytes, 0)?;
    Ok((bytes, meta))
}

/// The order of series in a block: by metric name, then by labels. Series of one metric resemble each other, in their
/// labels and in their values.
pub fn order(a: &Labels, b: &Labels) -> Ordering {
    a.metric_name().unwrap_or("").cmp(b.metric_name().unwrap_or("")).then_with(|| a.cmp(b))
}
