//! Sections, pages and the footer.

use super::cold::{OBJECT_START, Remote};
use super::{Header, Meta, windows};
use disk::{OpenMode, Vfs};
use model::{Digest, Shard, TimeRange};
use std::ops::Range;
use std::path::Path;

/// Format version of newly written blocks. Older versions remain readable.
pub(super) const FORMAT_VERSION: u32 = 4;

/// Format version of [stubs](super::cold).
pub(super) const STUB_VERSION: u32 = 5;

/// Highest format version that this program reads.
pub const VERSION_MAX: u32 = STUB_VERSION;

/// Magic bytes at the start and the end of the file.
pub(super) const MAGIC: [u8; 8] = *b"SARSENBK";

/// Page size in bytes. Each page has one checksum.
pub(super) const PAGE: usize = 32 << 10;

/// Length of the file header in bytes: magic, version, four zeros.
pub(super) const HEAD_LEN: usize = 16;

/// Returns the block's format version if it is newer than this program supports. The file header and the footer must
/// agree, so that corruption is not mistaken for a newer version.
pub fn later_version(vfs: &dyn Vfs, path: &Path) -> Option<u32> {
    let file = vfs.open(path, OpenMode::Read).ok()?;
    let version_at = |at: u64| {
        let mut bytes = [0; 4];
        file.read_exact_at(&mut bytes, at).ok()?.then_some(u32::from_le_bytes(bytes))
    };
    let mut magic = [0; MAGIC.len()];
    let head = version_at(MAGIC.len() as u64).filter(|version| *version > VERSION_MAX)?;
    let footer = version_at(file.len().ok()?.checked_sub(AFTER_VERSION as u64 + 4)?)?;
    (file.read_exact_at(&mut magic, 0).ok()? && magic == MAGIC && head == footer).then_some(head)
}

/// A section of a block file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// Chunks of float values.
    Values,
    /// Timestamp columns.
    Times,
    /// Start timestamps and native histograms.
    Extras,
    /// Deduplicated label names and values.
    Symbols,
    /// Distinct lists of label names.
    Shapes,
    /// Labels and sample offsets of every series.
    Series,
    /// Offset of each group in the series section.
    Groups,
    /// The FST from label to postings.
    Labels,
    Postings,
}

impl Section {
    /// All sections in file order.
    pub const ALL: [Section; 9] = [
        Section::Values,
        Section::Times,
        Section::Extras,
        Section::Symbols,
        Section::Shapes,
        Section::Series,
        Section::Groups,
        Section::Labels,
        Section::Postings,
    ];
}

/// The footer of a block file. Its length depends only on the format version.
///
/// ```text
/// ends: 9 x u64 | id: u128 | range: 2 x i64 | span: 2 x i64 | series, samples, histograms, chunks, columns: 5 x u64
/// | digest: u128, from version 2 on | length of a window, number of windows: 2 x u64, from version 3 on
/// | the object, in version 5
/// | shard: u16 | level: u8 | zero: u8 | version: u32
/// | checksum of the checksums: u32 | checksum of the footer: u32 | magic
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Footer {
    pub version: u32,
    /// End offset of each section. The first section starts after the file header.
    pub ends: [u64; 9],
    pub header: Header,
    pub span: TimeRange,
    pub series: u64,
    pub samples: u64,
    pub histograms: u64,
    pub chunks: u64,
    pub columns: u64,
    /// Digest of all samples. `None` in version 1.
    pub digest: Option<Digest>,
    /// Length in milliseconds of the windows whose digests follow the page checksums.
    pub window_ms: i64,
    /// Number of windows with samples. Zero before version 3.
    pub windows: u64,
    /// `Some` for a stub.
    pub remote: Option<Remote>,
    /// Checksum of the page checksums and window digests.
    pub checksums: u32,
}

pub(super) const FOOTER_LEN: usize = footer_len(FORMAT_VERSION);
pub(super) const FOOTER_LEN_MAX: usize = footer_len(VERSION_MAX);

/// Returns the footer length in bytes. An unknown version gets the newest length, and is then rejected by the checksum
/// or version check.
const fn footer_len(version: u32) -> usize {
    9 * 8
        + 16
        + 4 * 8
        + 5 * 8
        + 4
        + 3 * 4
        + 8
        + match version {
            1 => 0,
            2 => 16,
            3 | 4 => 32,
            _ => 32 + Remote::LEN,
        }
}

/// Number of footer bytes after the version: two checksums and the magic.
const AFTER_VERSION: usize = 16;

/// The byte offset and description of a format error.
pub(super) type Defect = (u64, String);

impl Footer {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(FOOTER_LEN);
        self.ends.iter().for_each(|end| out.extend(end.to_le_bytes()));
        out.extend(self.header.id.to_le_bytes());
        for range in [self.header.range, self.span] {
            out.extend(range.min.0.to_le_bytes());
            out.extend(range.max.0.to_le_bytes());
        }
        for count in [self.series, self.samples, self.histograms, self.chunks, self.columns] {
            out.extend(count.to_le_bytes());
        }
        if let Some(digest) = self.digest {
            out.extend(digest.0.to_le_bytes());
        }
        if self.version > 2 {
            out.extend(self.window_ms.to_le_bytes());
            out.extend(self.windows.to_le_bytes());
        }
        if let Some(remote) = &self.remote {
            remote.encode(&mut out);
        }
        out.extend(self.header.shard.0.to_le_bytes());
        out.extend([self.header.level, 0]);
        out.extend(self.version.to_le_bytes());
        out.extend(self.checksums.to_le_bytes());
        out.extend(crc32fast::hash(&out).to_le_bytes());
        out.extend(MAGIC);
        out
    }

    /// Decodes the footer from the last bytes of a file and validates it against `file_len`.
    pub fn decode_end(end: &[u8], file_len: usize) -> Result<Footer, Defect> {
        // The version determines the length, and is at the same offset from the end in all versions.
        let version =
            end.len().checked_sub(AFTER_VERSION + 4).and_then(|at| end.get(at..)?.first_chunk::<4>());
        let version = version.map(|bytes| u32::from_le_bytes(*bytes));
        let len = footer_len(version.unwrap_or(FORMAT_VERSION));
        let bytes = end.len().checked_sub(len).and_then(|from| end.get(from..));
        let Some((at, bytes)) = file_len.checked_sub(len).zip(bytes) else {
            return Err((0, format!("{} bytes is too short for a block file", end.len().min(file_len))));
        };
        let fail = |what: String| Err((at as u64, what));
        let mut fields = Fields(bytes);
        let ends = std::array::from_fn(|_| fields.u64());
        let id = fields.u128();
        let [range, span] = std::array::from_fn(|_| TimeRange::new(fields.u64() as i64, fields.u64() as i64));
        let [series, samples, histograms, chunks, columns] = std::array::from_fn(|_| fields.u64());
        let version = version.unwrap_or(0);
        let digest = (version > 1).then(|| Digest(fields.u128()));
        let (window_ms, windows) = if version > 2 { (fields.u64() as i64, fields.u64()) } else { (1, 0) };
        let mut remote = (!(1..STUB_VERSION).contains(&version)).then(|| Remote::decode(&mut fields));
        let place = fields.u64();
        let checksums = fields.u32();
        let checksum = fields.u32();
        if fields.0 != MAGIC {
            return fail(
                "the footer does not end with the magic bytes; the file is truncated or is not a block"
                    .into(),
            );
        }
        let covered = bytes.get(..len - 12).unwrap_or(&[]);
        if crc32fast::hash(covered) != checksum {
            return fail("the footer fails its checksum".into());
        }
        if !(1..=VERSION_MAX).contains(&version) {
            return fail(format!("format version {version}, this program reads up to {VERSION_MAX}"));
        }
        let header = Header { shard: Shard(place as u16), level: (place >> 16) as u8, range, id };
        if let Some(remote) = &mut remote {
            remote.cold.object.shard = header.shard;
        }
        let footer = Footer {
            version,
            ends,
            header,
            span,
            series,
            samples,
            histograms,
            chunks,
            columns,
            digest,
            window_ms,
            windows,
            remote,
            checksums,
        };
        let ascending = ends.iter().try_fold(HEAD_LEN as u64, |from, &end| (from <= end).then_some(end));
        let Some(body) = ascending.and_then(|end| usize::try_from(end).ok()).filter(|&end| end <= at) else {
            return fail("the sections overlap or extend past the end of the file".into());
        };
        let between = (at - body).checked_sub(4 * body.div_ceil(PAGE)).map(|len| len as u64);
        if between.is_none() || between != windows.checked_mul(windows::ENTRY as u64) || window_ms < 1 {
            return fail(format!(
                "unexpected length of the checksums and digests: {} bytes for a body of {body} bytes",
                at - body
            ));
        }
        if u32::try_from(series).is_err() {
            return fail(format!("invalid series count {series}"));
        }
        if footer
            .remote
            .as_ref()
            .is_some_and(|remote| !remote.is_valid(footer.section(Section::Values).len()))
        {
            return fail("invalid description of the object".into());
        }
        Ok(footer)
    }

    pub fn len(&self) -> usize {
        footer_len(self.version)
    }

    /// Returns a fingerprint made of the checksums at the end of the file. With the block id and the file length, it
    /// identifies the file.
    pub fn seal(&self) -> u64 {
        u64::from(self.checksums) << 32 | u64::from(crc32fast::hash(&self.encode()))
    }

    pub fn section(&self, section: Section) -> Range<usize> {
        let number = section as usize;
        let end = |number: usize| self.ends.get(number).map_or(0, |&end| end as usize);
        if number == 0 { HEAD_LEN..end(0) } else { end(number - 1)..end(number) }
    }

    /// Returns the place of the samples of the section `values` or `extras`, which for a stub is in its object.
    #[inline]
    pub fn sample_section(&self, section: Section) -> Range<usize> {
        let Some(remote) = &self.remote else { return self.section(section) };
        let place = remote.section(section);
        OBJECT_START + place.start..OBJECT_START + place.end
    }

    /// Returns the offset at which the sections end and the page checksums start.
    pub fn body_len(&self) -> usize {
        self.section(Section::Postings).end
    }

    pub fn meta(&self, path: &Path, bytes: usize) -> Meta {
        Meta {
            path: path.into(),
            shard: self.header.shard,
            range: self.header.range,
            level: self.header.level,
            id: self.header.id,
            span: self.span,
            series: self.series,
            samples: self.samples,
            histograms: self.histograms,
            chunks: self.chunks,
            columns: self.columns,
            digest: self.digest,
            cold: self.remote.as_ref().map(|remote| remote.cold),
            bytes: bytes as u64,
        }
    }
}

/// Reads little-endian fields from a buffer whose length was already checked.
pub(super) struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    pub fn u128(&mut self) -> u128 {
        u128::from(self.u64()) | u128::from(self.u64()) << 64
    }

    pub fn u64(&mut self) -> u64 {
        let (head, rest) = self.0.split_first_chunk::<8>().unwrap_or((&[0; 8], &[]));
        self.0 = rest;
        u64::from_le_bytes(*head)
    }

    fn u32(&mut self) -> u32 {
        let (head, rest) = self.0.split_first_chunk::<4>().unwrap_or((&[0; 4], &[]));
        self.0 = rest;
        u32::from_le_bytes(*head)
    }
}

/// Returns whether the page at byte `offset` of the block `id` matches its entry in `checksums`.
pub(super) fn is_page_intact(checksums: &[u8], content: &[u8], id: u128, offset: usize) -> bool {
    let stored = checksums.get(offset / PAGE * 4..).and_then(|rest| rest.first_chunk::<4>());
    stored.is_some_and(|stored| u32::from_le_bytes(*stored) == page_checksum(content, id, offset as u64))
}

/// Returns the checksum of the page `content` at byte `offset` of the block `id`.
pub(super) fn page_checksum(content: &[u8], id: u128, offset: u64) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(content);
    hasher.update(&id.to_le_bytes());
    hasher.update(&offset.to_le_bytes());
    hasher.finalize()
}
