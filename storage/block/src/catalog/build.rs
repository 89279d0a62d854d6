//! Writes a catalog by merging the series of blocks and of other catalogs.

use super::pages::{Stream, Writer};
use super::presence::Presence;
use super::rows::{self, Cursor, Location, Row};
use super::{BLOCKS_MAX, Catalog, Member, Part, Summary, postings, sectors};
use crate::output::Temporary;
use crate::{Files, LabelCursor, Reader, Result, SampleCursor, order_of_bytes};
use foldhash::HashMap;
use model::{Reservation, SeriesKey, Shard, TimeRange};
use std::path::Path;
use std::sync::Arc;

/// Number of rows between two checks of the memory, and of whether to go on.
const STEP_ROWS: u32 = 256;
/// Size of the buffers of a build, and of those for each catalog that it reads.
const BUFFER_BYTES: usize = 512 << 10;
/// Maximum number of timestamp columns of a block whose spans are remembered.
const SPANS_MAX: usize = 1 << 17;

/// An input of a new catalog.
#[derive(Clone)]
pub enum Source {
    Block(Arc<Reader>),
    Catalog(Arc<Catalog>),
}

impl Source {
    /// Returns the memory in bytes that reading it takes.
    pub fn cursor_bytes(&self) -> usize {
        match self {
            Source::Block(block) => {
                let spans = SPANS_MAX.min(block.meta().columns as usize);
                block.cursor_bytes() + 2 * spans * size_of::<(usize, TimeRange)>()
            }
            Source::Catalog(_) => BUFFER_BYTES,
        }
    }

    /// Returns whether a read of it has failed.
    pub fn has_failed(&self) -> bool {
        match self {
            Source::Block(block) => block.problem().is_some(),
            Source::Catalog(catalog) => catalog.is_damaged(),
        }
    }

    pub fn series_count(&self) -> u64 {
        match self {
            Source::Block(block) => block.meta().series,
            Source::Catalog(catalog) => catalog.series_count(),
        }
    }

    fn span(&self) -> TimeRange {
        match self {
            Source::Block(block) => block.meta().span,
            Source::Catalog(catalog) => catalog.span(),
        }
    }
}

/// The parameters of a new catalog.
pub struct Build<'a> {
    pub files: &'a Arc<Files>,
    pub dir: &'a Path,
    pub shard: Shard,
    /// Unique among all catalogs.
    pub id: u128,
    pub key: SeriesKey,
    /// Memory at which a part is completed.
    pub part_bytes_max: usize,
    /// Free bytes that every write must leave on the disk.
    pub free_min: u64,
    /// Follows the memory that the build uses.
    pub memory: Reservation,
}

/// A part that is being written.
struct OpenPart {
    rows: rows::Encoder,
    postings: postings::Builder,
}

impl OpenPart {
    fn finish(self, base: Presence, out: &mut Writer<'_>) -> Result<Part> {
        let row_count = self.rows.count();
        let [rows_at, directory_at, fingerprints_at] = self.rows.finish(out)?;
        Ok(Part { row_count, rows_at, directory_at, fingerprints_at, root: self.postings.finish(base, out)? })
    }
}

impl Build<'_> {
    /// Writes and opens the catalog of `sources`, which have at least one and at most [`BLOCKS_MAX`] blocks. Returns
    /// `None`, and leaves no file, if `go_on` returns `false`.
    pub fn run(mut self, sources: &[Source], go_on: &mut dyn FnMut() -> bool) -> Result<Option<Catalog>> {
        let mut sources = sources.to_vec();
        sources.sort_by_key(|source| source.span().min);
        let span = sources.iter().map(Source::span).reduce(TimeRange::hull).expect("BUG: there is no source");
        let cursor_bytes = BUFFER_BYTES + sources.iter().map(Source::cursor_bytes).sum::<usize>();
        self.memory.set(cursor_bytes as u64);

        self.files.vfs().create_dir_all(self.dir)?;
        let path = self.dir.join(Catalog::file_name(self.shard, self.id));
        let mut file = Temporary::new(self.files.vfs(), path.with_extension("tmp"));
        file.free_min = self.free_min;
        let mut out = Writer::new(file, self.id);

        let mut blocks = Vec::new();
        let mut inputs = Vec::new();
        for source in &sources {
            if !go_on() {
                return Ok(None);
            }
            inputs.extend(Input::new(source, blocks.len())?);
            write_sectors(source, &mut blocks, &mut out)?;
        }
        assert!(blocks.len() <= BLOCKS_MAX, "BUG: a catalog of {} blocks", blocks.len());

        let base = Presence::of(span);
        let mut parts = Vec::new();
        let mut row = Row::new(base);
        let mut holding = Vec::new();
        while !inputs.is_empty() {
            let mut part = OpenPart { rows: rows::Encoder::new(base, &out), postings: Default::default() };
            while !inputs.is_empty() && !part.rows.is_full(&out) {
                next_row(&mut inputs, &mut holding, &mut row)?;
                part.postings.add(part.rows.count(), &row);
                part.rows.add(self.key.id(&row.labels), &row, &mut out)?;

                let bytes = part.rows.memory() + part.postings.memory();
                if part.rows.count().is_multiple_of(STEP_ROWS) {
                    self.memory.set((cursor_bytes + bytes) as u64);
                    if !go_on() {
                        return Ok(None);
                    }
                }
                if bytes >= self.part_bytes_max {
                    break;
                }
            }
            parts.push(part.finish(base, &mut out)?);
        }

        out.put(&Summary { span, blocks, parts }.encode())?;
        let synced = out.finish()?;
        // A file that cannot be opened is not given its name.
        let mut catalog = Catalog::open(self.files, synced.path(), self.id)?;
        synced.rename_lazily(&path)?;
        catalog.path = path;
        Ok(Some(catalog))
    }
}

/// Appends the sector checksums of a source's blocks, and adds these to `blocks`.
fn write_sectors(source: &Source, blocks: &mut Vec<Member>, out: &mut Writer<'_>) -> Result<()> {
    match source {
        Source::Block(block) => {
            blocks.push(Member {
                id: block.meta().id,
                seal: block.seal(),
                sectors: sectors::write(block, out)?,
            });
        }
        Source::Catalog(catalog) => {
            let mut stream = Stream::uncached(catalog);
            for block in &catalog.summary.blocks {
                let start = out.len();
                for at in block.sectors.clone().step_by(BUFFER_BYTES / 4) {
                    out.put(stream.get(at..block.sectors.end.min(at + BUFFER_BYTES / 4))?)?;
                }
                blocks.push(Member { sectors: start..out.len(), ..*block });
            }
        }
    }
    Ok(())
}

/// Merges the least series of the inputs into `row`, and removes the inputs that it exhausts. `holding` is a buffer.
fn next_row(inputs: &mut Vec<Input<'_>>, holding: &mut Vec<usize>, row: &mut Row) -> Result<()> {
    holding.clear();
    holding.push(0);
    for (at, input) in inputs.iter().enumerate().skip(1) {
        let least = &inputs[holding[0]].row().labels;
        if input.row().labels == *least {
            holding.push(at);
        } else if order_of_bytes(&input.row().labels, least).is_lt() {
            holding.clear();
            holding.push(at);
        }
    }

    let first = inputs[holding[0]].row();
    row.labels.clone_from(&first.labels);
    row.presence = first.presence;
    row.locations.clear();
    for input in holding.iter().map(|at| &inputs[*at]) {
        row.presence.add(input.row().presence);
        let moved =
            |location: &Location| Location { block: input.first_block + location.block, ..location.clone() };
        row.locations.extend(input.row().locations.iter().map(moved));
    }

    for &at in holding.iter().rev() {
        if !inputs[at].advance()? {
            inputs.remove(at);
        }
    }
    Ok(())
}

/// A source that has a current series.
struct Input<'a> {
    /// Position of its first block in the new catalog.
    first_block: usize,
    /// Number of the next series in its block or part.
    next: u32,
    reading: Reading<'a>,
}

enum Reading<'a> {
    Block(Box<BlockCursor<'a>>),
    /// The catalog, its current and later parts, and the cursor of the current one.
    Catalog(&'a Catalog, &'a [Part], Box<Cursor<'a>>),
}

struct BlockCursor<'a> {
    block: &'a Reader,
    labels: LabelCursor<'a>,
    samples: SampleCursor,
    /// The span of each column, by offset. Without it, the uncached pages of the columns would be read for each metric.
    spans: HashMap<usize, TimeRange>,
    row: Row,
}

impl<'a> Input<'a> {
    /// Returns `None` if the source has no series.
    fn new(source: &'a Source, first_block: usize) -> Result<Option<Input<'a>>> {
        let reading = match source {
            Source::Block(block) => Reading::Block(Box::new(BlockCursor {
                block,
                labels: LabelCursor::uncached(block),
                samples: SampleCursor::uncached(block),
                spans: HashMap::default(),
                row: Row::new(Presence::of(block.meta().span)),
            })),
            Source::Catalog(catalog) => {
                let parts = &catalog.summary.parts;
                let Some(first) = parts.first() else { return Ok(None) };
                Reading::Catalog(catalog, parts, Box::new(Cursor::uncached(catalog, first)))
            }
        };
        let mut input = Input { first_block, next: 0, reading };
        Ok(input.advance()?.then_some(input))
    }

    #[inline]
    fn row(&self) -> &Row {
        match &self.reading {
            Reading::Block(cursor) => &cursor.row,
            Reading::Catalog(.., cursor) => cursor.current(),
        }
    }

    /// Reads the next series, and returns whether there is one.
    fn advance(&mut self) -> Result<bool> {
        match &mut self.reading {
            Reading::Block(cursor) if self.next == cursor.block.series_count() => return Ok(false),
            Reading::Block(cursor) => cursor.read(self.next)?,
            Reading::Catalog(catalog, parts, cursor) => {
                if self.next == parts[0].row_count {
                    *parts = &parts[1..];
                    let Some(part) = parts.first() else { return Ok(false) };
                    **cursor = Cursor::uncached(catalog, part);
                    self.next = 0;
                }
                cursor.row(self.next)?;
            }
        }
        self.next += 1;
        Ok(true)
    }
}

impl BlockCursor<'_> {
    fn read(&mut self, number: u32) -> Result<()> {
        let Row { labels, presence, locations } = &mut self.row;
        labels.clear();
        self.labels.bytes(number, labels)?;

        let offsets = self.labels.offsets(number)?;
        let column = offsets.column.filter(|_| offsets.extras.is_none());
        let span = match column.and_then(|column| self.spans.get(&column)) {
            Some(span) => *span,
            None => {
                let span = self.samples.span_at(self.block, offsets)?;
                self.spans
                    .extend(column.filter(|_| self.spans.len() < SPANS_MAX).map(|column| (column, span)));
                span
            }
        };
        *presence = Presence::of(span);
        locations.clear();
        locations.push(Location { block: 0, number, offsets: offsets.clone() });
        Ok(())
    }
}
