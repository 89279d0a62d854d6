//! Caches which series of each block match a selector.
//!
//! Dashboards and rules repeat the same selectors and blocks are immutable, so the matching series are cached with
//! their ids and labels. Head series are looked up on every call.

use super::lru::Cached;
use crate::{Result, block, postings};
use foldhash::HashMap;
use model::{Labels, Matcher, SeriesId, SeriesKey, Table, TimeRange};
use std::sync::{Arc, Weak};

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

/// The cache entry of one selector.
#[derive(Default)]
pub(in crate::engine) struct CachedSeries {
    /// The matching series, deduplicated across blocks.
    series: Vec<(SeriesId, Labels)>,
    by_id: Table,
    /// Keyed by block reader number.
    blocks: HashMap<u64, CachedBlock>,
    has_grown: bool,
    /// Memory of `series` and their labels.
    series_bytes: usize,
    /// Whether the entry outgrew the cache while it was filled, and has lost blocks for that reason.
    is_too_large: bool,
}

impl CachedSeries {
    /// Forgets all series if they take more than `bytes_max`. A block may have far more matching series than a query
    /// selects in its time range, so the query's own limits do not bound the entry.
    pub fn limit(&mut self, bytes_max: u64) {
        if self.series_bytes as u64 > bytes_max {
            *self = CachedSeries { is_too_large: true, ..CachedSeries::default() };
        }
    }

    /// Returns the number, id and labels of the block's series that match and may have samples in `range`.
    pub fn in_block<'a>(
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
            let id = key.id(&bytes);
            let at = self.by_id.find(id, |at| self.series[at].0).unwrap_or_else(|| {
                let at = self.series.len() as u32;
                self.by_id.insert(id, at, |at| self.series[at].0);
                self.series_bytes += bytes.len() + 64;
                self.series.push((id, Labels::from_canonical(&bytes)));
                at
            });
            places.push(Match { number, at });
        }
        Ok(places.into())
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
        // Reset the entry when most of its series belong to removed blocks.
        if is_used.iter().filter(|is_used| **is_used).count() * 2 < is_used.len() {
            *self = CachedSeries::default();
            return Some(0);
        }
        Some(bytes + self.series_bytes)
    }
}
