//! Finds the series that match a selector in heads, catalogs and blocks.
//!
//! Dashboards and rules repeat the same selectors, and blocks and catalogs are immutable, so their matching series are
//! cached with their ids and labels. Heads are searched on every call, and so are catalogs with many matches.

use super::lru::Cached;
use crate::block::catalog::{Catalog, Group, Matches, Place};
use crate::head::Head;
use crate::{Result, block, postings};
use foldhash::HashMap;
use model::{Labels, Matcher, SeriesId, SeriesKey, Table, TimeRange};
use std::sync::{Arc, Weak};

/// The search for one selector, shard by shard.
pub(in crate::engine) struct Search<'a> {
    key: SeriesKey,
    matchers: &'a [Matcher],
    /// The matchers in the order that suited the previous index.
    ordered: Vec<&'a Matcher>,
    cache: &'a mut CachedSeries,
}

impl<'a> Search<'a> {
    pub fn new(key: SeriesKey, matchers: &'a [Matcher], cache: &'a mut CachedSeries) -> Search<'a> {
        Search { key, matchers, ordered: matchers.iter().collect(), cache }
    }

    /// Returns the slots of the matching series, or none if the head has no samples in `range`.
    pub fn in_head(&mut self, head: &Head, range: TimeRange) -> Result<Vec<u32>> {
        if !head.span().is_some_and(|span| span.overlaps(&range)) {
            return Ok(Vec::new());
        }
        postings::resolve_next(&head.index, &mut self.ordered)
    }

    /// Visits the matching series that may have samples in `range` in the blocks that satisfy `is_wanted`. `visit` gets
    /// the id, the labels, and places that it may take.
    ///
    /// A place is visited twice if its catalog fails halfway. Equal samples are merged, so that changes no result.
    pub fn in_blocks(
        &mut self,
        groups: &[Group],
        range: TimeRange,
        is_wanted: &dyn Fn(&block::Reader) -> bool,
        mut visit: impl FnMut(SeriesId, &dyn Fn() -> Labels, &mut Vec<Place>) -> Result<()>,
    ) -> Result<()> {
        let mut places = Vec::new();
        for group in groups {
            if self.in_catalog(group, range, is_wanted, &mut visit)? {
                continue;
            }

            for block in group.blocks_in(range).filter(|block| is_wanted(block)) {
                for (number, id, labels) in self.cache.in_block(self.key, &mut self.ordered, block, range)? {
                    places.clear();
                    places.push(Place::new(block, number));
                    visit(id, &|| labels.clone(), &mut places)?;
                }
            }
        }
        Ok(())
    }

    /// Like [`Search::in_blocks`], for one group. Returns `false` if it has no usable catalog.
    fn in_catalog(
        &mut self,
        group: &Group,
        range: TimeRange,
        is_wanted: &dyn Fn(&block::Reader) -> bool,
        visit: &mut impl FnMut(SeriesId, &dyn Fn() -> Labels, &mut Vec<Place>) -> Result<()>,
    ) -> Result<bool> {
        let Some(catalog) = group.catalog() else { return Ok(false) };
        let wanted = group.wanted(range, is_wanted);
        if wanted == 0 {
            return Ok(true);
        }

        let cache = &mut *self.cache;
        let key = (catalog.number(), wanted);
        if !cache.is_too_large && !cache.catalogs.contains_key(&key) {
            let matches =
                group.matches(self.matchers, wanted, &mut |labels| cache.intern(self.key, labels))?;
            cache.matches_bytes += matches.as_ref().map_or(0, Matches::memory);
            cache.catalogs.insert(key, CachedCatalog { catalog: Arc::downgrade(catalog), matches });
            cache.has_grown = true;
        }

        match cache.catalogs.get(&key).and_then(|known| known.matches.as_ref()) {
            Some(matches) => group.select_matches(matches, range, wanted, &mut |at, places| {
                let (id, labels) = &cache.series[at as usize];
                visit(*id, &|| labels.clone(), places)
            }),
            None => group.select(self.matchers, range, is_wanted, &mut |labels, places| {
                visit(self.key.id(labels), &|| Labels::from_canonical(labels), places).map(|()| true)
            }),
        }
    }

    /// Empties the cache entry if its series take more than `bytes_max`. A block may have far more matching series than
    /// a query selects in its time range, so the query's own limits do not bound the entry.
    pub fn limit(&mut self, bytes_max: u64) {
        if (self.cache.series_bytes + self.cache.matches_bytes) as u64 > bytes_max {
            *self.cache = CachedSeries { is_too_large: true, ..CachedSeries::default() };
        }
    }
}

/// A matching series in one block.
struct Match {
    /// Series number in the block.
    number: u32,
    /// Index into [`CachedSeries::series`].
    at: u32,
}

struct CachedBlock {
    block: Weak<block::Reader>,
    places: Box<[Match]>,
    /// Time span of each series. Loaded once a query covers only part of the block.
    spans: Option<Box<[TimeRange]>>,
}

struct CachedCatalog {
    catalog: Weak<Catalog>,
    /// Its numbers are indexes into [`CachedSeries::series`]. `None` if too many rows match.
    matches: Option<Matches>,
}

/// The cache entry of one selector.
#[derive(Default)]
pub(in crate::engine) struct CachedSeries {
    /// The matching series, deduplicated across blocks.
    series: Vec<(SeriesId, Labels)>,
    by_id: Table,
    /// Keyed by block reader number.
    blocks: HashMap<u64, CachedBlock>,
    /// Keyed by catalog number, and by the bits of the wanted blocks.
    catalogs: HashMap<(u64, u64), CachedCatalog>,
    /// Memory of the matches in `catalogs`.
    matches_bytes: usize,
    has_grown: bool,
    /// Memory of `series` and their labels.
    series_bytes: usize,
    /// Whether the entry outgrew the cache while it was filled, and has lost blocks for that reason.
    is_too_large: bool,
}

impl CachedSeries {
    /// Returns the number, id and labels of the block's series that match and may have samples in `range`.
    fn in_block<'a>(
        &'a mut self,
        key: SeriesKey,
        matchers: &mut Vec<&Matcher>,
        block: &Arc<block::Reader>,
        range: TimeRange,
    ) -> Result<impl Iterator<Item = (u32, SeriesId, &'a Labels)> + use<'a>> {
        let span = block.meta().span;
        let is_cut = span.min < range.min || range.max < span.max;
        if !self.blocks.contains_key(&block.number()) {
            let places = self.places(key, matchers, block)?;
            self.blocks
                .insert(block.number(), CachedBlock { block: Arc::downgrade(block), places, spans: None });
            self.has_grown = true;
        }
        let known = self.blocks.get_mut(&block.number()).expect("BUG: the block was just inserted");
        if is_cut && known.spans.is_none() {
            let mut reading = block::SampleCursor::default();
            let spans = known.places.iter().map(|place| reading.span(block, place.number));
            known.spans = Some(spans.collect::<Result<_>>()?);
            self.has_grown = true;
        }
        let (series, spans) = (&self.series, known.spans.as_deref().filter(|_| is_cut));
        let places = known.places.iter().enumerate();
        let places = places.filter(move |(n, _)| spans.is_none_or(|spans| spans[*n].overlaps(&range)));
        Ok(places.map(move |(_, place)| {
            let (id, labels) = &series[place.at as usize];
            (place.number, *id, labels)
        }))
    }

    fn places(
        &mut self,
        key: SeriesKey,
        matchers: &mut Vec<&Matcher>,
        block: &block::Reader,
    ) -> Result<Box<[Match]>> {
        let mut numbers = postings::resolve_next(block, matchers)?;
        block.retain_visible(&mut numbers)?;
        let (mut cursor, mut bytes) = (block.cursor(), Vec::new());
        let mut places = Vec::with_capacity(numbers.len());
        for number in numbers {
            bytes.clear();
            cursor.bytes(number, &mut bytes)?;
            places.push(Match { number, at: self.intern(key, &bytes) });
        }
        Ok(places.into())
    }

    /// Returns the index in `series` of these canonical labels, which are added if necessary.
    fn intern(&mut self, key: SeriesKey, labels: &[u8]) -> u32 {
        let id = key.id(labels);
        self.by_id.find(id, |at| self.series[at].0).unwrap_or_else(|| {
            let at = self.series.len() as u32;
            self.by_id.insert(id, at, |at| self.series[at].0);
            self.series_bytes += labels.len() + 64;
            self.series.push((id, Labels::from_canonical(labels)));
            at
        })
    }
}

impl Cached for CachedSeries {
    fn prune(&mut self) -> Option<usize> {
        if self.is_too_large {
            return Some(usize::MAX / 2);
        }
        if !std::mem::take(&mut self.has_grown) {
            return None;
        }
        self.blocks.retain(|_, known| known.block.strong_count() > 0);
        let mut is_used = vec![false; self.series.len()];
        let mut bytes = self.by_id.bytes();
        for known in self.blocks.values() {
            let spans = known.spans.as_deref().map_or(0, size_of_val);
            bytes += 2 * size_of::<(u64, CachedBlock)>() + size_of_val(&*known.places) + spans;
            known.places.iter().for_each(|place| is_used[place.at as usize] = true);
        }

        self.catalogs.retain(|_, known| known.catalog.strong_count() > 0);
        self.matches_bytes = 0;
        for matches in self.catalogs.values().filter_map(|known| known.matches.as_ref()) {
            self.matches_bytes += matches.memory();
            matches.series().for_each(|at| is_used[at as usize] = true);
        }
        bytes += self.matches_bytes + self.catalogs.len() * 2 * size_of::<((u64, u64), CachedCatalog)>();

        // Reset the entry when most of its series belong to removed blocks.
        if is_used.iter().filter(|is_used| **is_used).count() * 2 < is_used.len() {
            *self = CachedSeries::default();
            return Some(0);
        }
        Some(bytes + self.series_bytes)
    }
}
