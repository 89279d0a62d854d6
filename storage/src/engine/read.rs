//! The way out: [`Source`] for the engine.

use super::Engine;
use crate::head::{Head, Snapshot, Table};
use crate::{block, merge, postings};
use model::{
    Error, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Samples, Selection, SeriesId, SeriesSet,
    ShardSet, Source, TimeRange, Timestamp,
};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use thread_local::ThreadLocal;

/// One series of a selection, wherever its samples are.
pub(super) struct Selected {
    pub id: SeriesId,
    pub labels: Labels,
    head: Option<Snapshot>,
    blocks: Vec<(Arc<block::Reader>, u32)>,
}

impl Selected {
    /// Replaces the content of `into` with the samples in `range`.
    pub fn read(&self, range: TimeRange, places: &mut Places, into: &mut Samples) -> crate::Result<()> {
        combine(range, self.head.as_ref(), &self.blocks, places, into)
    }
}

/// Where a caller that reads one series after the other is in its blocks: those of neighbours are mostly the same, in the same order.
#[derive(Default)]
pub(super) struct Places(Vec<block::Reading>);

impl Places {
    /// Each may hold some pages, whatever the size of the cache.
    const MAX: usize = 512;

    fn read(
        &mut self,
        at: usize,
        (block, ordinal): &(Arc<block::Reader>, u32),
        range: TimeRange,
        into: &mut Samples,
    ) -> crate::Result<()> {
        if at >= self.0.len() && at < Places::MAX {
            self.0.resize_with(at + 1, block::Reading::default);
        }
        match self.0.get_mut(at) {
            Some(reading) => reading.read(block, *ordinal, range, into),
            None => block.read(*ordinal, range, into),
        }
    }
}

/// The series that a selector matched.
struct Set {
    series: Vec<Selected>,
    visible: TimeRange,
    warnings: Vec<String>,
    /// Of each thread that reads.
    places: ThreadLocal<RefCell<Places>>,
}

thread_local! {
    /// Where parts of a series are decoded before they are merged.
    static PARTS: RefCell<Vec<Samples>> = RefCell::default();
}

/// Merges what head and blocks have of one series in `range` into `into`.
pub(super) fn combine(
    range: TimeRange,
    head: Option<&Snapshot>,
    blocks: &[(Arc<block::Reader>, u32)],
    places: &mut Places,
    into: &mut Samples,
) -> crate::Result<()> {
    into.clear();
    let are_in_order =
        || blocks.array_windows().all(|[(a, _), (b, _)]| a.meta().span.max < b.meta().span.min);
    match (head, blocks) {
        (None, _) if are_in_order() => {
            blocks.iter().enumerate().try_for_each(|(at, block)| places.read(at, block, range, into))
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
            // A run of the side buffer is shared as a whole.
            into.restrict(range);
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
        let places = self.places.get_or_default();
        self.series[index].read(range, &mut places.borrow_mut(), into).map_err(Error::from)
    }

    fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

/// One shard's part of a selection while it is put together.
pub(super) struct Gather<'a> {
    key: model::SeriesKey,
    range: TimeRange,
    series: &'a mut Vec<Selected>,
    by_id: Table,
    pub series_max: usize,
    /// Whether the caller will look at the labels.
    with_labels: bool,
}

impl Gather<'_> {
    /// Adds what a head has in the range of the series in these slots.
    pub fn head(&mut self, head: &Head, slots: impl IntoIterator<Item = u32>) -> Result<(), Error> {
        for slot in slots {
            let series = &head.series[slot as usize];
            if let Some(snapshot) = series.snapshot(self.range) {
                self.entry(series.id, || head.labels(slot))?.head = Some(snapshot);
            }
        }
        Ok(())
    }

    /// The windows of this length, by their numbers, in which the head has samples of what was gathered.
    pub fn head_windows(&self, window_ms: i64) -> BTreeSet<i64> {
        let mut windows = BTreeSet::new();
        let heads = self.series.iter().filter_map(|series| series.head.as_ref());
        heads.for_each(|head| head.windows(window_ms, &mut windows));
        windows
    }

    /// Adds what a block has in the range of those of its series with these numbers that are wanted.
    pub fn block(
        &mut self,
        block: &Arc<block::Reader>,
        numbers: impl IntoIterator<Item = u32>,
        wanted: impl Fn(SeriesId) -> bool,
    ) -> Result<(), Error> {
        let span = block.meta().span;
        let inside = self.range.min <= span.min && span.max <= self.range.max;
        let (mut cursor, mut reading, mut bytes) = (block.cursor(), block::Reading::default(), Vec::new());
        for number in numbers {
            if !inside && !reading.span(block, number)?.overlaps(&self.range) {
                continue;
            }
            bytes.clear();
            cursor.bytes(number, &mut bytes)?;
            let id = self.key.id(&bytes);
            if wanted(id) {
                let selected = self.entry(id, || Labels::from_canonical(&bytes))?;
                selected.blocks.push((block.clone(), number));
            }
        }
        Ok(())
    }

    /// The series with these labels, new or from another place. Equal ids are the same series: the head compares labels
    /// when it creates one.
    fn entry(&mut self, id: SeriesId, labels: impl FnOnce() -> Labels) -> Result<&mut Selected, Error> {
        let at = match self.by_id.find(id, |at| self.series[at].id) {
            Some(at) => at as usize,
            None => {
                if self.series.len() >= self.series_max {
                    return Err(Error::Limit {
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
    /// The blocks of a shard that may have samples in `range`, and what its head has, in one consistent view.
    pub(super) fn view_shard<T>(
        &self,
        shard: &crate::shard::ShardStore,
        range: TimeRange,
        head: impl FnOnce(&Head) -> T,
    ) -> (T, Vec<Arc<block::Reader>>) {
        let state = shard.state.lock();
        let blocks =
            state.blocks.iter().filter(|block| block.meta().span.overlaps(&range)).cloned().collect();
        (head(&state.head), blocks)
    }

    fn gather_all(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        series_max: usize,
        shards: Option<&ShardSet>,
    ) -> Result<Vec<Selected>, Error> {
        let mut series = Vec::new();
        self.selections.ask(matchers.to_vec(), |matchers, found| {
            let mut matchers = matchers.iter().collect();
            for shard in self.wanted(shards) {
                let mut gather = self.gather(range, true, &mut series);
                gather.series_max = series_max;
                let (head, blocks) = self.view_shard(shard, range, |head| {
                    gather.head(head, postings::resolve_next(&head.index, &mut matchers)?)
                });
                head?;
                for block in blocks {
                    for (number, id, labels) in found.in_block(self.key, &mut matchers, &block, range)? {
                        gather.entry(id, || labels.clone())?.blocks.push((block.clone(), number));
                    }
                }
            }
            Ok::<(), Error>(())
        })?;
        Ok(series)
    }

    /// For one shard; what is gathered goes behind what is in `series`.
    pub(super) fn gather<'a>(
        &self,
        range: TimeRange,
        with_labels: bool,
        series: &'a mut Vec<Selected>,
    ) -> Gather<'a> {
        Gather { key: self.key, range, series, by_id: Table::default(), series_max: usize::MAX, with_labels }
    }

    /// The shards that are asked about.
    pub(super) fn wanted<'a>(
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
        let range = self.visible(range);
        let mut all = self.gather_all(matchers, range, usize::MAX, None)?;
        all.sort_by(|a, b| a.labels.cmp(&b.labels));
        let (mut places, mut samples) = (Places::default(), Samples::default());
        for series in &all {
            series.read(range, &mut places, &mut samples)?;
            if !samples.is_empty() {
                visit(&series.labels, &samples);
            }
        }
        Ok(())
    }
}

impl Source for Engine {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        let visible = self.visible(selection.range);
        let series =
            self.gather_all(&selection.matchers, visible, selection.series_max, selection.shards.as_ref())?;
        let warnings = self.damage.lock().warnings(visible, selection.shards.as_ref());
        // A reader may ask for more than it selected by; it is still not shown what has expired.
        let visible = TimeRange { min: Timestamp(self.cut_off()), max: Timestamp::MAX };
        Ok(Box::new(Set { series, visible, warnings, places: ThreadLocal::new() }))
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        Ok(self.label_sets(query)?)
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        Ok(self.texts(None, query)?)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        Ok(self.texts(Some(name), query)?)
    }

    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        let known = self.metadata.lock();
        Ok(match family {
            Some(family) => known.get(family).cloned().into_iter().collect(),
            None => known.values().cloned().collect(),
        })
    }

    fn exemplars(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<Limited<Exemplar>, Error> {
        let items = self.exemplars.lock().latest.select(selectors, self.visible(range));
        Ok(Limited { items, ..Limited::default() })
    }
}
