//! Reads overlapping blocks as one, series by series. Each file is read once, from front to back.

use super::block::{self, Chunk, Index, Series, Tombstones};
use super::meta::Block;
use super::omissions::Omissions;
use super::replicas;
use super::selection::Selection;
use super::store::{self, Reader, Store};
use crate::import::copier::relabel;
use crate::import::prompb::{Label, TimeSeries};
use crate::import::values::hash;
use anyhow::Result;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// Number of samples from which a part of a series is passed on.
const PIECE_SAMPLES: usize = 2000;

/// Blocks with the same external labels, apart from those of replicas, whose periods overlap.
pub struct Group {
    pub blocks: Vec<Block>,
    pub range: Range<i64>,
}

/// The place of a sample in a group.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Position {
    /// Number of earlier series, in all blocks together.
    pub series: u64,
    pub time: i64,
}

impl Position {
    pub const START: Position = Position { series: 0, time: i64::MIN };
}

impl Group {
    /// Groups blocks, and sorts the groups by time.
    pub fn all(mut blocks: Vec<Block>) -> Vec<Group> {
        blocks.sort_by_cached_key(|block| (block.labels.clone(), block.range.start));
        let mut groups: Vec<Group> = Vec::new();
        for block in blocks {
            match groups.last_mut() {
                Some(last) if last.labels() == block.labels && block.range.start < last.range.end => {
                    last.range.end = last.range.end.max(block.range.end);
                    last.blocks.push(block);
                }
                _ => groups.push(Group { range: block.range.clone(), blocks: vec![block] }),
            }
        }
        groups.sort_by_key(|group| group.range.start);
        groups
    }

    pub fn labels(&self) -> &[Label] {
        &self.blocks[0].labels
    }

    /// Returns whether the group has the external labels and the whole period of `block`.
    pub fn covers(&self, block: &Block) -> bool {
        self.labels() == block.labels
            && self.range.start <= block.range.start
            && block.range.end <= self.range.end
    }

    /// Returns a hash of the blocks' names.
    pub fn id(&self) -> u64 {
        hash(Vec::from_iter(self.blocks.iter().map(|block| (&block.folder, &block.ulid))))
    }

    pub fn series_count(&self) -> u64 {
        self.blocks.iter().map(|block| block.series_count).fold(0, u64::saturating_add)
    }
}

/// An open block.
struct Member<'a> {
    store: &'a Store,
    block: &'a Block,
    index: Index,
    tombstones: Tombstones,
    /// The next series.
    series: Option<Series>,
    /// The number of the current file of chunks, and that file unless it is missing.
    file: (u64, Option<Reader>),
}

impl<'a> Member<'a> {
    fn open(store: &'a Store, block: &'a Block) -> store::Result<Member<'a>> {
        let tombstones = block.tombstones(store)?;
        let index = Index::open(store.reader(&format!("{}index", block.folder))?)?;
        Ok(Member { store, block, index, tombstones, series: None, file: (0, None) })
    }

    /// Reads the next intact series, if the last one has been taken.
    fn refill(&mut self, omissions: &mut Omissions) -> Result<()> {
        while self.series.is_none()
            && let Some(next) = self.index.next()
        {
            self.series = omissions.tolerate(&self.block.title, next)?;
        }
        Ok(())
    }

    /// Returns the samples of a chunk that are not deleted. A missing file is reported only for its first chunk.
    fn read(&mut self, id: u64, chunk: Chunk) -> store::Result<TimeSeries> {
        if self.file.0 != chunk.file() {
            self.file = (chunk.file(), None);
            self.file.1 =
                Some(self.store.reader(&format!("{}chunks/{:06}", self.block.folder, chunk.file()))?);
        }
        let Some(file) = &mut self.file.1 else { return Ok(TimeSeries::default()) };
        let mut samples = block::read_chunk(file, chunk.offset())?;
        for deleted in self.tombstones.get(&id).into_iter().flatten() {
            samples.retain(|time| !deleted.contains(&time));
        }
        Ok(samples)
    }
}

/// A chunk of the current series.
struct Pending {
    member: usize,
    id: u64,
    chunk: Chunk,
}

/// Returns the selected samples of a group, with one sample for each series and timestamp.
pub struct Cursor<'a> {
    group: &'a Group,
    selection: &'a Selection,
    members: Vec<Member<'a>>,
    from: Position,
    /// [`Position::series`] of the current series, and of the next.
    numbers: Range<u64>,
    /// The times of the current series that are wanted.
    times: Range<i64>,
    /// Its unread chunks, latest first.
    pending: Vec<Pending>,
    /// Whether those chunks come from several replicas.
    has_replicas: bool,
    /// Its labels, and the samples that an unread chunk may repeat.
    current: TimeSeries,
}

impl<'a> Cursor<'a> {
    pub fn open(
        store: &'a Store,
        group: &'a Group,
        selection: &'a Selection,
        from: Position,
        omissions: &mut Omissions,
    ) -> Result<Cursor<'a>> {
        let mut members = Vec::new();
        for block in &group.blocks {
            members.extend(omissions.tolerate(&block.title, Member::open(store, block))?);
        }
        let current = TimeSeries::default();
        Ok(Cursor {
            group,
            selection,
            members,
            from,
            numbers: 0..0,
            times: 0..0,
            pending: Vec::new(),
            has_replicas: false,
            current,
        })
    }

    /// Returns the next part of a series, after [`Position::series`].
    pub fn next(&mut self, omissions: &mut Omissions) -> Result<Option<(u64, TimeSeries)>> {
        while self.pending.is_empty() {
            if !self.begin_series(omissions)? {
                return Ok(None);
            }
        }

        if self.has_replicas {
            return Ok(Some((self.numbers.start, self.merge_replicas(omissions)?)));
        }

        let enough = self.current.count() + PIECE_SAMPLES;
        while self.current.count() < enough
            && let Some(Pending { member, id, chunk }) = self.pending.pop()
        {
            let member = &mut self.members[member];
            let samples = member.read(id, chunk);
            self.current.append(omissions.tolerate(&member.block.title, samples)?.unwrap_or_default());
        }
        self.current.retain(|time| self.times.contains(&time));
        self.current.deduplicate();

        let rest = self.pending.last().map(|next| self.current.split_off(next.chunk.min)).unwrap_or_default();
        Ok(Some((self.numbers.start, std::mem::replace(&mut self.current, rest))))
    }

    /// Returns all of the current series, because the choice of a sample depends on its neighbours.
    fn merge_replicas(&mut self, omissions: &mut Omissions) -> Result<TimeSeries> {
        let mut all = BTreeMap::<&[Label], TimeSeries>::new();
        while let Some(Pending { member, id, chunk }) = self.pending.pop() {
            let block = self.members[member].block;
            let samples = omissions.tolerate(&block.title, self.members[member].read(id, chunk))?;
            all.entry(&block.replica).or_default().append(samples.unwrap_or_default());
        }

        let mut merged = std::mem::take(&mut self.current);
        all.into_values().for_each(|replica| replicas::fill_gaps(&mut merged, replica));
        merged.retain(|time| self.times.contains(&time));
        Ok(merged)
    }

    /// Moves to the next series, and lists its selected chunks. Returns false at the end.
    fn begin_series(&mut self, omissions: &mut Omissions) -> Result<bool> {
        for member in &mut self.members {
            member.refill(omissions)?;
        }
        let lowest = self.members.iter().filter_map(|member| Some(&member.series.as_ref()?.labels)).min();
        let Some(mut labels) = lowest.cloned() else { return Ok(false) };

        self.numbers.start = self.numbers.end;
        for (member, open) in self.members.iter_mut().enumerate() {
            if let Some(Series { id, chunks, .. }) = open.series.take_if(|series| series.labels == labels) {
                self.numbers.end += 1;
                self.pending.extend(chunks.into_iter().map(|chunk| Pending { member, id, chunk }));
            }
        }

        // As in Thanos, an external label overrides that of a series.
        relabel(&mut labels, self.group.labels());
        let is_selected = self.numbers.start >= self.from.series && self.selection.has_series(&labels);
        self.times = self.selection.range.clone();
        if self.numbers.start == self.from.series {
            self.times.start = self.times.start.max(self.from.time);
        }
        self.pending
            .retain(|one| is_selected && one.chunk.max >= self.times.start && one.chunk.min < self.times.end);
        self.pending.sort_by_key(|one| one.chunk.min);
        self.pending.reverse();
        let replica = |chunk: &Pending| &self.members[chunk.member].block.replica;
        self.has_replicas = self.pending.iter().any(|chunk| replica(chunk) != replica(&self.pending[0]));
        self.current.labels = labels;
        Ok(true)
    }
}
