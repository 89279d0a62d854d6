//! Replays the logs as Prometheus does at a start, which gives the samples that no block has yet.
//!
//! An id means the series that the latest earlier row defined for it. The first pass collects the series and their
//! tombstones, which follow their samples. The second sorts the samples by series.

use super::block::Deletions;
use super::input::Input;
use super::omissions::Omissions;
use super::record::{self, Row};
use super::selection::Selection;
use super::sorter::Sorter;
use super::wal::{Origin, SegmentFile, Segments, Visitor};
use crate::import::batch::widen;
use crate::import::progress::{note, warn};
use crate::import::prompb::{Label, TimeSeries};
use anyhow::Result;
use common::time::print_rfc3339;
use prost::bytes::Bytes;
use std::collections::{HashMap, HashSet};
use std::ops::{Range, RangeInclusive};

/// Size of the records whose samples are sorted in memory: a base, and an allowance for each series.
const SORTED_BYTES: usize = 32 << 20;
const SORTED_BYTES_PER_SERIES: usize = 128;

/// The tombstone of a stale series that has moved to a block. It ends the definition of its id.
const MOVED: RangeInclusive<i64> = i64::MIN..=i64::MAX;

/// The properties of a folder that affect the replay of its logs.
pub struct Surroundings {
    /// The time before which in-order samples are in blocks, or have been deleted there.
    pub cut_off: i64,
    /// The deletions in blocks that may overlap with the logs after `cut_off`.
    pub deletions: Deletions,
    /// Whether the folder has none of the files that only a server writes.
    pub may_be_of_agent: bool,
}

impl Surroundings {
    fn cuts_off(&self, segment: &SegmentFile, time: i64) -> bool {
        segment.origin != Origin::OutOfOrder && time < self.cut_off
    }
}

#[derive(Clone, Copy)]
struct Definition {
    /// The number of the label set, which can have several definitions.
    number: u32,
    /// The number of earlier definitions.
    ordinal: u64,
}

/// The meaning of each id at the current row.
#[derive(Default)]
struct Ids {
    current: HashMap<u64, Definition>,
    definitions: u64,
}

impl Ids {
    fn define(&mut self, id: u64, number: u32) {
        if self.current.get(&id).is_none_or(|known| known.number != number) {
            self.current.insert(id, Definition { number, ordinal: self.definitions });
            self.definitions += 1;
        }
    }
}

/// The result of the first pass.
#[derive(Default)]
struct Catalog {
    /// The number of each encoded label set.
    series: HashMap<Bytes, u32>,
    /// The deleted times of each series, by its number.
    tombstones: HashMap<u32, Vec<RangeInclusive<i64>>>,
    /// The ordinals of the definitions whose samples have moved to a block.
    moved: HashSet<u64>,
    range: Option<Range<i64>>,
    /// Whether an agent has written the checkpoint, with a zero at the last timestamp of each series.
    has_placeholders: bool,
}

/// The state of the first pass.
struct Inspector<'a> {
    surroundings: &'a Surroundings,
    catalog: Catalog,
    ids: Ids,
    /// Number of samples before the cut-off.
    old_samples: u64,
    /// The ids with a sample in the checkpoint, while each has a single zero there.
    placeholders: Option<HashSet<u64>>,
    /// Number of samples whose id has no definition, and the segment of the first.
    orphans: Option<(u64, String)>,
    /// The empty segments so far, and the number of them that precede such a sample.
    empty_segments: Vec<String>,
    suspect_segments: usize,
}

impl Visitor for Inspector<'_> {
    fn begin_segment(&mut self, segment: &SegmentFile) {
        if segment.is_empty() && segment.origin != Origin::OutOfOrder {
            self.empty_segments.push(segment.title());
        }
    }

    fn row(&mut self, segment: &SegmentFile, id: u64, row: Row) {
        let Inspector { catalog, ids, .. } = self;
        match row {
            Row::Series(labels) => {
                let next = catalog.series.len() as u32;
                ids.define(id, *catalog.series.entry(Bytes::copy_from_slice(labels)).or_insert(next));
            }
            Row::Tombstone(range) if range == MOVED => {
                catalog.moved.extend(ids.current.remove(&id).map(|ended| ended.ordinal));
            }
            Row::Tombstone(range) => {
                if let Some(definition) = ids.current.get(&id) {
                    catalog.tombstones.entry(definition.number).or_default().push(range);
                }
            }
            Row::Float(sample) => self.sample(segment, id, sample.timestamp, sample.value.to_bits() == 0),
            Row::Histogram(histogram) => self.sample(segment, id, histogram.timestamp, false),
        }
    }
}

impl Inspector<'_> {
    fn sample(&mut self, segment: &SegmentFile, id: u64, time: i64, is_zero: bool) {
        if segment.origin == Origin::Checkpoint {
            self.placeholders.take_if(|ids| !(is_zero && ids.insert(id)));
        }

        if self.surroundings.cuts_off(segment, time) {
            self.old_samples += 1;
        } else if self.ids.current.contains_key(&id) {
            widen(&mut self.catalog.range, time..time.saturating_add(1));
        } else {
            self.orphans.get_or_insert_with(|| (0, segment.title())).0 += 1;
            self.suspect_segments = self.empty_segments.len();
        }
    }

    /// Reports the samples that the second pass will skip.
    fn finish(self, omissions: &mut Omissions) -> Catalog {
        if self.old_samples > 0 {
            let end = print_rfc3339(self.surroundings.cut_off);
            note(format_args!(
                "skipping {} samples of the log from before {end}, where the blocks of in-order samples end",
                self.old_samples
            ));
        }
        let placeholders = self.placeholders.map_or(0, |ids| ids.len());
        if placeholders > 0 {
            note(format_args!(
                "skipping {placeholders} zeros in the checkpoint, which are the placeholders of an agent"
            ));
        }

        if let Some((count, first)) = self.orphans {
            warn(format_args!(
                "{count} samples, the first in {first}, belong to no series; Prometheus ignores them too"
            ));
        }
        for title in &self.empty_segments[..self.suspect_segments] {
            omissions
                .add(title, "it is empty, and later samples lack the definition of their series".to_owned());
        }
        Catalog { has_placeholders: placeholders > 0, ..self.catalog }
    }
}

/// The state of the second pass.
struct Collector<'a> {
    log: &'a Log,
    range: &'a Range<i64>,
    ids: Ids,
    /// The labels of each series, by its number, if it is selected.
    selected: Vec<Option<&'a Bytes>>,
    /// The time of the newest in-order sample of each series.
    newest: Vec<Option<i64>>,
    /// Number of selected samples that are older than that.
    discarded: u64,
    sorter: Sorter,
    unsorted_bytes: usize,
}

impl Collector<'_> {
    /// Returns the series to which a sample is added, or `None` if it is skipped.
    fn admit(&mut self, segment: &SegmentFile, id: u64, time: i64) -> Option<&mut TimeSeries> {
        let Log { surroundings, catalog, .. } = self.log;
        let Definition { number, ordinal } = *self.ids.current.get(&id)?;
        self.selected[number as usize]?;
        let is_placeholder = catalog.has_placeholders && segment.origin == Origin::Checkpoint;
        if is_placeholder || surroundings.cuts_off(segment, time) || catalog.moved.contains(&ordinal) {
            return None;
        }

        // A server logs a request before it checks the order. An agent sends all that it has logged.
        let is_selected = self.range.contains(&time);
        if segment.origin != Origin::OutOfOrder && !catalog.has_placeholders {
            let newest = &mut self.newest[number as usize];
            if Some(time) <= *newest {
                self.discarded += u64::from(is_selected && Some(time) < *newest);
                return None;
            }
            *newest = Some(time);
        }
        is_selected.then(|| self.sorter.unsorted.entry(number).or_default())
    }
}

impl Visitor for Collector<'_> {
    fn row(&mut self, segment: &SegmentFile, id: u64, row: Row) {
        match row {
            Row::Series(labels) => {
                // A segment that was being written can have changed since the first pass.
                if let Some(number) = self.log.catalog.series.get(labels) {
                    self.ids.define(id, *number);
                }
            }
            Row::Tombstone(range) if range == MOVED => _ = self.ids.current.remove(&id),
            Row::Tombstone(_) => {}
            Row::Float(sample) => {
                if let Some(series) = self.admit(segment, id, sample.timestamp) {
                    series.samples.push(sample);
                }
            }
            Row::Histogram(histogram) => {
                if let Some(series) = self.admit(segment, id, histogram.timestamp) {
                    series.histograms.push(*histogram);
                }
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
    surroundings: Surroundings,
    catalog: Catalog,
}

impl Log {
    pub fn new(segments: Segments, surroundings: Surroundings, omissions: &mut Omissions) -> Result<Log> {
        let mut inspector = Inspector {
            surroundings: &surroundings,
            catalog: Catalog::default(),
            ids: Ids::default(),
            old_samples: 0,
            placeholders: surroundings.may_be_of_agent.then(HashSet::new),
            orphans: None,
            empty_segments: Vec::new(),
            suspect_segments: 0,
        };
        segments.scan(omissions, &mut inspector)?;
        Ok(Log { catalog: inspector.finish(omissions), segments, surroundings })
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

        let mut collector = Collector {
            log: self,
            range: &selection.range,
            ids: Ids::default(),
            newest: vec![None; selected.len()],
            selected,
            discarded: 0,
            sorter: Sorter::default(),
            unsorted_bytes: 0,
        };
        self.segments.scan(omissions, &mut collector)?;
        // A server has either rejected these samples, or keeps them in another place.
        if collector.discarded > 0 && self.surroundings.may_be_of_agent {
            warn(format_args!(
                "skipping {} samples of the log that are out of order, as a Prometheus server does; an agent may have sent them to its remote storage",
                collector.discarded
            ));
        }

        for (number, labels) in (0..).zip(collector.selected) {
            let Some(labels) = labels else { continue };
            let mut series = TimeSeries { labels: decode(labels), ..collector.sorter.take(number)? };
            let deleted = [catalog.tombstones.get(&number), self.surroundings.deletions.get(&series.labels)];
            for range in deleted.into_iter().flatten().flatten() {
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
