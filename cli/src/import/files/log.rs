//! Reads the samples that no block has yet: the last checkpoint, the write-ahead log, and the log of out-of-order samples.
//!
//! The first pass collects series and tombstones, which may follow their samples. The second sorts the samples by series.

use super::block::Tombstones;
use super::input::Input;
use super::omissions::Omissions;
use super::record::{self, Row};
use super::segment::Segment;
use super::selection::Selection;
use super::sorter::Sorter;
use super::store::{Reader, Store};
use crate::import::batch::widen;
use crate::import::progress::{self, StatusLine};
use crate::import::prompb::{Label, TimeSeries};
use anyhow::Result;
use prost::bytes::Bytes;
use std::collections::HashMap;
use std::ops::Range;

/// Size of the records whose samples are sorted in memory: a base, and an allowance for each series.
const SORTED_BYTES: usize = 32 << 20;
const SORTED_BYTES_PER_SERIES: usize = 128;

struct SegmentFile {
    reader: Reader,
    is_last: bool,
    is_out_of_order: bool,
}

/// The open segments. They stay readable if a running Prometheus deletes them.
#[derive(Default)]
pub struct Segments(Vec<SegmentFile>);

impl Segments {
    /// Opens the logs in the folder `root`, which has the entries `names`.
    pub fn open(store: &Store, root: &str, names: &[String], omissions: &mut Omissions) -> Result<Segments> {
        let has = |folder: &str| names.iter().any(|name| name == folder);
        if has("wbl/") && !has("wal/") {
            omissions.add(&format!("{root}wal/"), "its segments are missing".to_owned());
        }

        let mut all = Segments::default();
        for name in names.iter().filter(|name| ["wal/", "wbl/"].contains(&name.as_str())) {
            let folder = format!("{root}{name}");
            let Some(names) = omissions.tolerate(&folder, store.list(&folder))? else { continue };
            let number =
                |name: &String| name.strip_prefix("checkpoint.")?.strip_suffix('/')?.parse::<u32>().ok();
            let checkpoint = names.iter().filter_map(|name| Some((u64::from(number(name)?), name))).max();
            if let Some((_, name)) = checkpoint {
                all.add(store, &format!("{folder}{name}"), Some(0), omissions)?;
            }

            let complete = all.0.len();
            // Without a checkpoint, only the log of out-of-order samples may have been truncated.
            let first = (name == "wal/").then(|| checkpoint.map_or(0, |(number, _)| number + 1));
            all.add(store, &folder, first, omissions)?;
            if checkpoint.is_some() && (complete == 0 || complete == all.0.len()) {
                omissions.add(
                    &folder,
                    "the segments in its checkpoint, or those after it, are missing".to_owned(),
                );
            }
            // A start of Prometheus adds an empty segment before it repairs the previous one.
            if let Some(last) = all.0[complete..].iter_mut().rfind(|file| file.reader.len > 0) {
                last.is_last = true;
            }
        }
        Ok(all)
    }

    /// Opens the segments of a folder from the number `first` on.
    fn add(
        &mut self,
        store: &Store,
        folder: &str,
        first: Option<u64>,
        omissions: &mut Omissions,
    ) -> Result<()> {
        let mut expected = first;
        for name in omissions.tolerate(folder, store.list(folder))?.unwrap_or_default() {
            if name.starts_with('0') && name.parse::<u32>().is_err() {
                omissions.add(folder, format!("{name} is not a plain segment, so its samples are missing"));
            }
            let Some(number) =
                name.parse::<u32>().ok().map(u64::from).filter(|number| Some(*number) >= first)
            else {
                continue;
            };
            if let Some(missing) = expected.replace(number + 1).filter(|expected| *expected != number) {
                omissions.add(folder, format!("the segment {missing:08} is missing"));
            }
            if let Some(reader) = omissions.tolerate(folder, store.reader(&format!("{folder}{name}")))? {
                self.0.push(SegmentFile {
                    reader,
                    is_last: false,
                    is_out_of_order: folder.ends_with("wbl/"),
                });
            }
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Passes all rows to `visitor`, except for the in-order samples before `cut_off`. Returns the number of those.
    fn scan(&self, cut_off: i64, omissions: &mut Omissions, visitor: &mut impl Visitor) -> Result<u64> {
        let mut skipped = 0;
        let mut status = StatusLine::default();
        for (index, SegmentFile { reader, is_last, is_out_of_order }) in self.0.iter().enumerate() {
            status.show(|| format!("reading the log: {index} of {} segments", self.0.len()));
            let part = format!("the log segment {}", reader.path);
            for record in Segment::new(reader.clone(), *is_last) {
                let Some(record) = omissions.tolerate(&part, record)? else { continue };
                let decoded = record::decode(&record, &mut |id, row| {
                    if *is_out_of_order || timestamp(&row).is_none_or(|time| time >= cut_off) {
                        visitor.row(id, row);
                    } else {
                        skipped += 1;
                    }
                });
                if let Err(cause) = decoded {
                    omissions.add(&part, cause);
                }
                visitor.end_record(record.len())?;
            }
        }
        Ok(skipped)
    }
}

trait Visitor {
    fn row(&mut self, id: u64, row: Row);

    fn end_record(&mut self, _bytes: usize) -> Result<()> {
        Ok(())
    }
}

fn timestamp(row: &Row) -> Option<i64> {
    match row {
        Row::Float(sample) => Some(sample.timestamp),
        Row::Histogram(histogram) => Some(histogram.timestamp),
        Row::Series(_) | Row::Tombstone(_) => None,
    }
}

/// The result of the first pass.
#[derive(Default)]
struct Catalog {
    /// The number of each encoded label set.
    series: HashMap<Bytes, u32>,
    /// The number of each id. A label set can have several ids.
    numbers: HashMap<u64, u32>,
    tombstones: Tombstones,
    range: Option<Range<i64>>,
}

impl Visitor for Catalog {
    fn row(&mut self, id: u64, row: Row) {
        if let Some(time) = timestamp(&row) {
            widen(&mut self.range, time..time.saturating_add(1));
        }
        match row {
            Row::Series(labels) => {
                let next = self.series.len() as u32;
                self.numbers.insert(id, *self.series.entry(Bytes::copy_from_slice(labels)).or_insert(next));
            }
            Row::Tombstone(range) => self.tombstones.entry(id).or_default().push(range),
            Row::Float(_) | Row::Histogram(_) => {}
        }
    }
}

/// The state of the second pass.
struct Collector<'a> {
    catalog: &'a Catalog,
    range: &'a Range<i64>,
    /// The labels of each series, by its number, if it is selected.
    selected: Vec<Option<&'a Bytes>>,
    sorter: Sorter,
    unsorted_bytes: usize,
    /// Number of samples whose series is not defined.
    orphans: u64,
}

/// The tombstone of a stale series that has moved to a block. It covers only its own id.
const MOVED: std::ops::RangeInclusive<i64> = i64::MIN..=i64::MAX;

impl Visitor for Collector<'_> {
    fn row(&mut self, id: u64, row: Row) {
        let has_moved = self.catalog.tombstones.get(&id).is_some_and(|ranges| ranges.contains(&MOVED));
        if has_moved || !timestamp(&row).is_some_and(|time| self.range.contains(&time)) {
            return;
        }
        let Some(&number) = self.catalog.numbers.get(&id) else {
            self.orphans += 1;
            return;
        };
        if self.selected[number as usize].is_some() {
            let series = self.sorter.unsorted.entry(number).or_default();
            match row {
                Row::Float(sample) => series.samples.push(sample),
                Row::Histogram(histogram) => series.histograms.push(*histogram),
                Row::Series(_) | Row::Tombstone(_) => {}
            }
        }
    }

    fn end_record(&mut self, bytes: usize) -> Result<()> {
        self.unsorted_bytes += bytes;
        if self.unsorted_bytes > SORTED_BYTES + SORTED_BYTES_PER_SERIES * self.selected.len() {
            self.unsorted_bytes = 0;
            self.sorter.spill()?;
        }
        Ok(())
    }
}

pub struct Log {
    segments: Segments,
    /// The time before which in-order samples are in blocks, or have been deleted there.
    cut_off: i64,
    catalog: Catalog,
}

impl Log {
    pub fn new(segments: Segments, cut_off: i64, omissions: &mut Omissions) -> Result<Log> {
        let mut catalog = Catalog::default();
        if let skipped @ 1.. = segments.scan(cut_off, omissions, &mut catalog)? {
            let end = common::time::print_rfc3339(cut_off);
            progress::note(format_args!(
                "skipping {skipped} samples of the log from before {end}, where the blocks of in-order samples end"
            ));
        }
        Ok(Log { segments, cut_off, catalog })
    }

    /// Returns the time that the samples span, if there are any.
    pub fn range(&self) -> Option<&Range<i64>> {
        self.catalog.range.as_ref()
    }

    pub fn series_count(&self) -> u64 {
        self.catalog.series.len() as u64
    }

    /// Passes each selected series to `consume`, after its number.
    pub fn read(
        &self,
        selection: &Selection,
        omissions: &mut Omissions,
        consume: &mut dyn FnMut(u64, TimeSeries) -> Result<()>,
    ) -> Result<()> {
        let catalog = &self.catalog;
        let mut selected = vec![None; catalog.series.len()];
        for (labels, number) in
            catalog.series.iter().filter(|(labels, _)| selection.has_series(&decode(labels)))
        {
            selected[*number as usize] = Some(labels);
        }
        let mut deleted = HashMap::<_, Vec<_>>::new();
        for (id, ranges) in &catalog.tombstones {
            deleted
                .entry(catalog.numbers.get(id).copied())
                .or_default()
                .extend(ranges.iter().filter(|one| **one != MOVED));
        }

        let range = &selection.range;
        let mut collector =
            Collector { catalog, range, selected, sorter: Sorter::default(), unsorted_bytes: 0, orphans: 0 };
        self.segments.scan(self.cut_off, omissions, &mut collector)?;
        if let orphans @ 1.. = collector.orphans {
            progress::warn(format_args!(
                "{orphans} samples of the log belong to no series; Prometheus ignores them too"
            ));
        }

        for (number, labels) in (0..).zip(collector.selected) {
            let Some(labels) = labels else { continue };
            let mut series = TimeSeries { labels: decode(labels), ..collector.sorter.take(number)? };
            for range in deleted.get(&Some(number)).into_iter().flatten() {
                series.retain(|time| !range.contains(&time));
            }
            series.deduplicate();
            consume(number.into(), series)?;
        }
        Ok(())
    }
}

fn decode(encoded: &Bytes) -> Vec<Label> {
    let pairs = record::labels(&mut Input(encoded)).expect("BUG: the labels were valid before");
    pairs
        .iter()
        .map(|[name, value]| Label { name: encoded.slice_ref(name), value: encoded.slice_ref(value) })
        .collect()
}
