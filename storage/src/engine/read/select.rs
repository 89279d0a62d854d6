//! The read path: the engine's implementation of [`Source`].

use super::lru;
use super::prefetch::{self, Prefetch};
use super::selection::Search;
use crate::block::catalog::{Group, Place};
use crate::engine::Engine;
use crate::engine::summaries::summarized::times_of;
use crate::head::{Head, Snapshot};
use crate::shard::{State, fold_head};
use crate::{block, merge};
use model::downsample::{DAY_MS, Resolution, Summary, Tiers};
use model::fragment::Division;
use model::{
    Account, Digest, Error, Exemplar, LabelQuery, Labels, Lane, Limited, Matcher, Metadata, Reservation,
    Samples, Selection, SeriesId, SeriesSet, Shard, ShardSet, Source, Table, TimeRange, Timestamp, Warning,
};
use parking_lot::MutexGuard;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use thread_local::ThreadLocal;

/// A selected series, with references to its samples in the head and in blocks.
pub(in crate::engine) struct Selected {
    pub id: SeriesId,
    pub labels: Labels,
    head: Option<Snapshot>,
    blocks: Vec<Place>,
}

impl Selected {
    /// Replaces the content of `into` with the samples in `range`.
    pub fn read(&self, range: TimeRange, places: &mut Cursors, into: &mut Samples) -> crate::Result<()> {
        combine(range, self.head.as_ref(), &self.blocks, places, into)
    }

    pub fn places(&self) -> &[Place] {
        &self.blocks
    }

    /// Returns a key by which series are read in the order of their files.
    pub fn place(&self) -> Option<(u64, u32)> {
        self.blocks.first().map(|place| (place.block().number(), place.series().number))
    }

    /// Returns the memory in bytes, apart from the chunks that are shared with the head.
    pub fn memory(&self) -> usize {
        let blocks = self.blocks.capacity() * size_of::<Place>()
            + self.blocks.iter().map(Place::memory).sum::<usize>();
        size_of::<Selected>() + self.labels.memory() + blocks + self.head.as_ref().map_or(0, Snapshot::memory)
    }

    /// Returns the average size of a row in the series' blocks, or 0 if it has none.
    pub fn bytes_per_row(&self) -> f64 {
        let blocks = self.blocks.iter().map(|place| place.block().meta());
        blocks.clone().map(|meta| meta.data_bytes()).sum::<u64>() as f64
            / blocks.map(|meta| meta.samples).sum::<u64>().max(1) as f64
    }

    /// Estimates the largest possible decoded size from the totals of the blocks, without reading them.
    fn decoded_bytes_max(&self) -> u64 {
        let blocks = self.blocks.iter().map(|place| place.block().meta());
        let head = self.head.as_ref().map_or(0, Snapshot::decoded_bytes_max);
        head + blocks.map(|meta| 16 * meta.samples + (4 << 10) * meta.histograms).sum::<u64>()
    }

    /// Returns the decoded size of the samples in `range` over time.
    pub fn measure(&self, range: TimeRange, places: &mut Cursors) -> crate::Result<block::Slices> {
        let mut slices = block::Slices::default();
        self.head.iter().for_each(|head| head.measure(range, &mut slices));
        for (at, place) in overlapping(&self.blocks, range) {
            places.get(at, place).measure(place.block(), place.series(), range, &mut slices)?;
        }
        Ok(slices)
    }

    /// Returns the digest of the samples in `range`, or `None` if there are none. Reads them slice by slice.
    pub fn digest(
        &self,
        range: TimeRange,
        places: &mut Cursors,
        buffer: &mut Samples,
    ) -> crate::Result<Option<Digest>> {
        let mut sum = None;
        for slice in self.measure(range, places)?.split(range) {
            self.read(slice, places, buffer)?;
            if !buffer.is_empty() {
                *sum.get_or_insert_default() += Digest::of(self.id, buffer);
            }
        }
        Ok(sum)
    }
}

/// The blocks of a shard that overlap a time range.
pub(in crate::engine) struct BlocksIn {
    all: Arc<[Arc<block::Reader>]>,
    /// All blocks of the shard, divided by their catalogs.
    pub groups: Arc<[Group]>,
    range: TimeRange,
}

impl BlocksIn {
    pub fn iter(&self) -> impl Iterator<Item = &Arc<block::Reader>> {
        self.all.iter().filter(|block| block.meta().span.overlaps(&self.range))
    }
}

/// Reusable cursors for the blocks that were read last. Adjacent series are mostly in the same blocks.
#[derive(Default)]
pub(in crate::engine) struct Cursors {
    /// Each cursor with the number of its block.
    all: Vec<(u64, block::SampleCursor)>,
    /// Positions of the cursor that was used last, and of the one that is replaced next.
    last: usize,
    oldest: usize,
    /// Number of blocks of the series that had the most.
    blocks_max: usize,
    skips_objects: bool,
}

impl Cursors {
    /// Maximum number of cursors. Each pins a few pages, regardless of the cache size.
    const MAX: usize = 512;
    /// Number of cursors beyond those of one series, for neighbours that have begun or ended at other times.
    const SPARE: usize = 8;

    /// See [`block::SampleCursor::without_objects`].
    pub fn without_objects() -> Cursors {
        Cursors { skips_objects: true, ..Cursors::default() }
    }

    /// Returns the cursor for a place, which is at position `at` in the list of its series.
    fn get(&mut self, at: usize, place: &Place) -> &mut block::SampleCursor {
        let number = place.block().number();
        let mut positions = (self.last..self.all.len()).chain(0..self.last);
        self.blocks_max = self.blocks_max.max(at + 1);
        self.last = match positions.find(|&position| self.all[position].0 == number) {
            Some(position) => position,
            None if self.all.len() < Cursors::MAX.min(self.blocks_max + Cursors::SPARE) => {
                let cursor = self.skips_objects.then(block::SampleCursor::without_objects);
                self.all.push((number, cursor.unwrap_or_default()));
                self.all.len() - 1
            }
            None => {
                let position = self.oldest;
                self.oldest = (position + 1) % self.all.len();
                position
            }
        };

        let (block, cursor) = &mut self.all[self.last];
        *block = number;
        cursor
    }

    fn read(&mut self, at: usize, place: &Place, range: TimeRange, into: &mut Samples) -> crate::Result<()> {
        self.get(at, place).read(place.block(), place.series(), range, into)
    }
}

/// The series that a selector matched.
struct Set {
    series: Vec<Selected>,
    prefetch: Prefetch,
    visible: TimeRange,
    /// For each shard that has any, the times at which summaries can stand in for the samples.
    summarized: BTreeMap<Shard, Vec<TimeRange>>,
    shards: u32,
    warnings: Vec<Warning>,
    /// Block cursors of each reading thread.
    places: ThreadLocal<RefCell<Cursors>>,
    account: Account,
    _memory: Reservation,
    /// Memory of the largest series that each thread has decoded, because the caller reuses its buffer.
    decoded: ThreadLocal<RefCell<Reservation>>,
}

/// Number of floats above which a thread does not keep its buffers. A histogram counts as 16.
const PARTS_SAMPLES_MAX: usize = 1 << 16;

thread_local! {
    /// Buffers for the parts of a series before they are merged.
    static PARTS: RefCell<Vec<Samples>> = RefCell::default();
}

/// Returns the entries of a series' block list that overlap `range`, with their positions.
fn overlapping(blocks: &[Place], range: TimeRange) -> impl Iterator<Item = (usize, &Place)> {
    blocks.iter().enumerate().filter(move |(_, place)| place.block().meta().span.overlaps(&range))
}

/// Replaces the contents of `into` with one series' samples in `range`, merged from the head and blocks.
pub(in crate::engine) fn combine(
    range: TimeRange,
    head: Option<&Snapshot>,
    blocks: &[Place],
    places: &mut Cursors,
    into: &mut Samples,
) -> crate::Result<()> {
    into.clear();
    let spans = || overlapping(blocks, range).map(|(_, place)| place.block().meta().span);
    let are_in_order = || spans().is_sorted_by(|a, b| a.max < b.min);
    match (head, blocks) {
        (None, _) if are_in_order() => {
            overlapping(blocks, range).try_for_each(|(at, block)| places.read(at, block, range, into))
        }
        (Some(head), []) if !head.has_side() => {
            head.runs(range, into, &mut Vec::new());
            Ok(())
        }
        _ => PARTS.with_borrow_mut(|parts| {
            parts.iter_mut().for_each(Samples::clear);
            parts.resize_with((blocks.len() + 1).max(parts.len()), Samples::default);
            let mut side = Vec::new();
            if let Some(head) = head {
                head.runs(range, &mut parts[0], &mut side);
            }
            for (at, (block, part)) in blocks.iter().zip(&mut parts[1..]).enumerate() {
                places.read(at, block, range, part)?;
            }
            let all: Vec<&Samples> = parts[..=blocks.len()].iter().chain(&side).collect();
            merge::merge(&all, into);
            if parts.iter().map(|part| part.timestamps.capacity() + 16 * part.histograms.len()).sum::<usize>()
                > PARTS_SAMPLES_MAX
            {
                parts.clear();
            }
            Ok(())
        }),
    }
}

impl SeriesSet for Set {
    fn len(&self) -> usize {
        self.series.len()
    }

    fn id(&self, index: usize) -> SeriesId {
        self.series[index].id
    }

    fn labels(&self, index: usize) -> Labels {
        self.series[index].labels.clone()
    }

    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error> {
        let range = range.intersection(self.visible);
        self.prefetch.before_read(&self.series, index, range, &self.account)?;

        let places = self.places.get_or_default();
        let (series, places) = (&self.series[index], &mut *places.borrow_mut());
        let locate = |error: crate::Error| {
            let failed = if let crate::Error::Cold { object, .. } = error { Some(object) } else { None };
            prefetch::locate(error.into(), series, range, failed)
        };
        if series.decoded_bytes_max() > self.account.negligible_bytes() {
            // The samples are decoded into parts, and then merged.
            let bytes = 2 * series.measure(range, places).map_err(locate)?.bytes();
            self.decoded.get_or(|| RefCell::new(self.account.charge(0))).borrow_mut().cover(bytes)?;
        }
        series.read(range, places, into).map_err(locate)
    }

    fn read_summaries(
        &self,
        index: usize,
        resolution: Resolution,
        range: TimeRange,
        into: &mut Vec<Summary>,
    ) -> Result<(), Error> {
        let summarized = self.summarized.get(&self.series[index].id.shard(self.shards)).into_iter().flatten();
        let mut rows = Samples::default();
        for range in summarized.filter(|days| days.overlaps(&range)).map(|days| days.intersection(range)) {
            self.read(index, resolution.rows(range), &mut rows)?;
            resolution.decode(&rows, range, into);
        }
        Ok(())
    }

    fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// The tiers are a setting of the namespace, which [`model::downsample::Downsampled`] adds.
    fn tiers(&self, _: usize) -> Option<&Tiers> {
        None
    }
}

/// Collects the selected series of one shard, joining head and block entries by id.
pub(in crate::engine) struct Collector<'a> {
    key: model::SeriesKey,
    range: TimeRange,
    series: &'a mut Vec<Selected>,
    by_id: Table,
    pub series_max: usize,
    /// Whether the caller needs labels. If not, they are left empty.
    with_labels: bool,
}

impl Collector<'_> {
    /// Adds the series in `slots` that have head samples in the range.
    pub fn head(&mut self, head: &Head, slots: impl IntoIterator<Item = u32>) -> crate::Result<()> {
        for slot in slots {
            let series = &head.series[slot as usize];
            if let Some(snapshot) = series.snapshot(self.range) {
                self.entry(series.id, || head.labels(slot))?.head = Some(snapshot);
            }
        }
        Ok(())
    }

    /// Like [`Collector::head`], but lets waiting writes go first. The caller must list the blocks afterwards, because a
    /// flush may move samples there meanwhile.
    pub fn head_yielding<N: IntoIterator<Item = u32>>(
        &mut self,
        state: &mut MutexGuard<'_, State>,
        select: impl FnMut(&Head) -> crate::Result<N>,
    ) -> crate::Result<()> {
        fold_head(state, select, |(), head, slot| self.head(head, [slot]))
    }

    pub fn ids(&self) -> impl Iterator<Item = SeriesId> {
        self.series.iter().map(|series| series.id)
    }

    /// Returns the numbers of the windows in which the collected series have head samples.
    pub fn head_windows(&self, window_ms: i64) -> BTreeSet<i64> {
        let mut windows = BTreeSet::new();
        let heads = self.series.iter().filter_map(|series| series.head.as_ref());
        heads.for_each(|head| head.windows(window_ms, &mut windows));
        windows
    }

    /// Adds the block's series that overlap the range and satisfy `wanted`.
    pub fn block(
        &mut self,
        block: &Arc<block::Reader>,
        wanted: impl Fn(SeriesId) -> bool,
    ) -> crate::Result<()> {
        self.block_series(block, 0..block.series_count(), wanted)
    }

    /// Like [`Collector::block`], for the series with these ascending numbers.
    pub fn block_series(
        &mut self,
        block: &Arc<block::Reader>,
        numbers: impl IntoIterator<Item = u32>,
        wanted: impl Fn(SeriesId) -> bool,
    ) -> crate::Result<()> {
        let span = block.meta().span;
        let inside = self.range.min <= span.min && span.max <= self.range.max;
        let (mut cursor, mut reading, mut bytes) =
            (block.cursor(), block::SampleCursor::default(), Vec::new());
        for number in numbers {
            if !inside && !reading.span(block, number)?.overlaps(&self.range) {
                continue;
            }
            bytes.clear();
            cursor.bytes(number, &mut bytes)?;
            let id = self.key.id(&bytes);
            if wanted(id) {
                let selected = self.entry(id, || Labels::from_canonical(&bytes))?;
                selected.blocks.push(Place::new(block, number));
            }
        }
        Ok(())
    }

    /// Adds the series of a group that have one of the sorted `ids`. Returns `false` if it has no usable catalog.
    pub fn find_in_catalog(&mut self, group: &Group, ids: &[SeriesId]) -> crate::Result<bool> {
        group.find(ids, self.range, &mut |labels, places| {
            let id = self.key.id(labels);
            if ids.binary_search(&id).is_ok() {
                self.entry(id, || Labels::from_canonical(labels))?.blocks.append(places);
            }
            Ok(true)
        })
    }

    /// Returns the entry for `id`, creating it if necessary. Equal ids mean equal labels, because the head checks for
    /// id collisions on append.
    fn entry(&mut self, id: SeriesId, labels: impl FnOnce() -> Labels) -> crate::Result<&mut Selected> {
        let at = match self.by_id.find(id, |at| self.series[at].id) {
            Some(at) => at as usize,
            None => {
                if self.series.len() >= self.series_max {
                    return Err(crate::Error::Limit {
                        what: "series selected by one query",
                        key: "limits.query_series_max",
                        max: self.series_max as u64,
                        got: self.series.len() as u64 + 1,
                    });
                }
                self.by_id.insert(id, self.series.len() as u32, |at| self.series[at].id);
                let labels = if self.with_labels { labels() } else { Labels::default() };
                self.series.push(Selected { id, labels, head: None, blocks: Vec::new() });
                self.series.len() - 1
            }
        };
        Ok(&mut self.series[at])
    }
}

impl Engine {
    /// Calls `read` with the shard's lock, and then lists the blocks that overlap `range`. In this order no sample is
    /// missed, even if `read` lets a flush have the lock.
    pub(in crate::engine) fn view_shard<T>(
        &self,
        shard: &crate::shard::ShardStore,
        range: TimeRange,
        read: impl FnOnce(&mut MutexGuard<'_, State>) -> T,
    ) -> (T, BlocksIn) {
        let mut state = shard.state.lock();
        let result = read(&mut state);
        (
            result,
            BlocksIn { all: state.blocks.shared().clone(), groups: state.blocks.groups().clone(), range },
        )
    }

    fn collect_all(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        series_max: usize,
        shards: Option<&ShardSet>,
        account: &Account,
        summarized: &mut BTreeMap<Shard, Vec<TimeRange>>,
    ) -> Result<(Vec<Selected>, Reservation), Error> {
        let (mut series, mut bytes, mut memory) = (Vec::new(), size_of::<Set>(), account.charge(0));
        self.caches.selections.with_entry(lru::key(None, [matchers]), |found| {
            let mut search = Search::new(self.key, matchers, found);
            let shard_count = self.wanted(shards).count();
            for (done, shard) in (1..).zip(self.wanted(shards)) {
                account.check()?;
                let first = series.len();
                let mut collector = self.collector(range, true, &mut series);
                collector.series_max = series_max;
                let days = self.collect_shard(shard, &mut search, &mut collector)?;
                if !days.is_empty() {
                    summarized.insert(shard.number, days);
                }
                search.limit(self.caches.selections.bytes_max);
                // One shard has a small part of the series, so counting it afterwards is early enough.
                bytes += series[first..].iter().map(Selected::memory).sum::<usize>();
                // Shards are random samples, so the list can grow to its final size at once, instead of doubling.
                let (each, spare) = (series.len() / done, series.capacity() - series.len());
                let expected = ((each + each / 16) * (shard_count - done)).min(series_max - series.len());
                let room = if spare < 2 * each { expected.max(spare) } else { spare };
                memory.cover(bytes + room * size_of::<Selected>())?;
                series.reserve_exact(room);
            }
            Ok::<(), Error>(())
        })?;
        series.shrink_to_fit();
        memory.set(bytes as u64);
        Ok((series, memory))
    }

    /// Collects the series of one shard, and returns the times at which summaries can stand in for their samples.
    fn collect_shard(
        &self,
        shard: &crate::shard::ShardStore,
        search: &mut Search<'_>,
        collector: &mut Collector<'_>,
    ) -> crate::Result<Vec<TimeRange>> {
        let range = collector.range;
        let (days, blocks) = self.view_shard(shard, range, |state| {
            collector.head_yielding(state, |head| search.in_head(head, range))?;
            // Summaries do not speed up a shorter range.
            let is_long = range.max.0.saturating_sub(range.min.0) >= DAY_MS;
            Ok::<_, crate::Error>(if is_long { state.summarized_in(range) } else { Vec::new() })
        });
        let days = days?;

        search.in_blocks(&blocks.groups, range, &|_| true, |id, labels, places| {
            collector.entry(id, labels)?.blocks.append(places);
            Ok(())
        })?;

        let has_summaries = |block: &block::Reader| {
            let span = block.meta().span;
            !span.overlaps(&range) && times_of(span).any(|times| times.overlaps(&range))
        };
        if days.is_empty() || blocks.all.iter().any(|block| has_summaries(block) && block.problem().is_some())
        {
            return Ok(Vec::new());
        }
        search.in_blocks(&blocks.groups, TimeRange::ALL, &has_summaries, |id, _, places| {
            if let Some(at) = collector.by_id.find(id, |at| collector.series[at].id) {
                collector.series[at as usize].blocks.append(places);
            }
            Ok(())
        })?;
        Ok(days)
    }

    /// Creates a collector for one shard that appends to `series`.
    pub(in crate::engine) fn collector<'a>(
        &self,
        range: TimeRange,
        with_labels: bool,
        series: &'a mut Vec<Selected>,
    ) -> Collector<'a> {
        Collector {
            key: self.key,
            range,
            series,
            by_id: Table::default(),
            series_max: usize::MAX,
            with_labels,
        }
    }

    /// Returns the shards in `shards`, or all shards if `None`.
    pub(in crate::engine) fn wanted<'a>(
        &'a self,
        shards: Option<&'a ShardSet>,
    ) -> impl Iterator<Item = &'a crate::shard::ShardStore> {
        self.shards.iter().filter(move |shard| shards.is_none_or(|wanted| wanted.contains(shard.number)))
    }

    /// Calls `visit` with every series that matches and its samples in `range`, sorted by labels.
    pub fn dump(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        visit: &mut dyn FnMut(&Labels, &Samples),
    ) -> Result<(), Error> {
        let range = self.visible(range).intersection(Lane::Samples.rows());
        let (mut all, _) =
            self.collect_all(matchers, range, usize::MAX, None, &Account::default(), &mut BTreeMap::new())?;
        all.sort_by(|a, b| a.labels.cmp(&b.labels));
        let (mut places, mut samples) = (Cursors::default(), Samples::default());
        for series in &all {
            series.read(range, &mut places, &mut samples)?;
            if !samples.is_empty() {
                visit(&series.labels, &samples);
            }
        }
        Ok(())
    }
}

impl Engine {
    /// Adds the warnings about damage to the result of a lookup.
    fn with_warnings<T>(
        &self,
        found: Result<Limited<T>, Error>,
        query: &LabelQuery,
    ) -> Result<Limited<T>, Error> {
        Ok(Limited {
            warnings: self.damage.warnings(self.visible(query.range), query.shards.as_ref()),
            ..found?
        })
    }
}

impl Source for Engine {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        let visible = self.visible(selection.range);
        let (shards, account) = (selection.shards.as_ref(), selection.account.clone());
        let (Selection { matchers, series_max, .. }, mut summarized) = (selection, BTreeMap::new());
        let (series, _memory) =
            self.collect_all(matchers, visible, *series_max, shards, &account, &mut summarized)?;
        let warnings = self.damage.warnings(visible, selection.shards.as_ref());
        // A caller may read a wider range than it selected, but must still not see expired samples.
        let visible = TimeRange { min: Timestamp(self.retention.cut_off()), max: Timestamp::MAX };
        let prefetch = match self.blocks.files.is_connected() {
            true => Prefetch::new(&series, self.cold.query_bytes_max()),
            false => Prefetch::default(),
        };
        Ok(Box::new(Set {
            series,
            prefetch,
            visible,
            summarized,
            shards: self.options.shards,
            warnings,
            places: ThreadLocal::new(),
            account,
            _memory,
            decoded: ThreadLocal::new(),
        }))
    }

    fn divide(&self, selection: &Selection) -> Option<Division> {
        Some(Division::local(self, self.options.shards, selection))
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.with_warnings(self.label_sets(query), query)
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.with_warnings(self.texts(None, query), query)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.with_warnings(self.texts(Some(name), query), query)
    }

    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        Ok(self.metadata.get(family))
    }

    fn exemplars(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<Limited<Exemplar>, Error> {
        Ok(self.exemplars.select(selectors, self.visible(range)))
    }
}
