//! Label name, label value and series queries.
//!
//! Dashboards request the same few lists on every load and blocks are immutable, so results are cached per query and
//! block. A *text* is a label name or value in the result.
//!
//! ```text
//! query ─▶ CachedTexts { texts, numbered
//!                | heads:  the text number of each label in a head's index
//!                | blocks: the text numbers of each block; with time spans once a query covered only part of it }
//! ```
//!
//! Each call marks the texts that the current heads and blocks have in its time range, and returns those.
//! A lookup of [paths] walks the sorted names of heads and catalogs instead, and skips the names below a marked text.
//!
//! Invariants:
//! * Only immutable facts are cached: block contents, and a head's label numbers. Whether a head series has samples in
//!   the range is checked on every call.
//! * Cache entries of blocks that the shard no longer has never contribute to a result.

use super::lru::{self, Cached};
use super::selection::Search;
use crate::block::catalog::{Catalog, Group, Next, Presence};
use crate::engine::Engine;
use crate::head::Head;
use crate::postings::{self, Values, union};
use crate::shard::{Pace, SLOTS_PER_LOCK, State, fold_head, in_steps};
use crate::{Result, block};
use foldhash::HashMap;
use hashbrown::HashTable;
use model::labels::METRIC_NAME;
use model::{Error, LabelQuery, Labels, Limited, MatchOp, Matcher, SeriesId, TimeRange, namespace, paths};
use parking_lot::MutexGuard;
use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};

/// Maximum number of series for which reading their labels is cheaper than reading every posting list.
const FEW: usize = 64;

/// A label query without its time range.
struct LookupKey {
    /// The label whose values are requested, or `None` to request label names.
    name: Option<String>,
    selectors: Vec<Vec<Matcher>>,
    /// The depth at which metric names are [cut](paths::cut).
    depth: Option<usize>,
}

impl LookupKey {
    fn new(name: Option<&str>, mut selectors: Vec<Vec<Matcher>>) -> LookupKey {
        let depths = selectors.iter().map(|matchers| matchers.iter().find_map(paths::hinted_depth));
        let depth = depths.collect::<Option<Vec<_>>>().and_then(|depths| depths.into_iter().max());
        for matchers in &mut selectors {
            matchers.retain(|matcher| paths::hinted_depth(matcher).is_none());
        }
        LookupKey {
            name: name.map(str::to_owned),
            selectors,
            depth: depth.filter(|_| name == Some(METRIC_NAME)),
        }
    }

    /// Returns the text that stands for a name or value in the result.
    fn text<'a>(&self, whole: &'a str) -> &'a str {
        self.depth.map_or(whole, |depth| paths::cut(whole, depth))
    }

    /// Returns whether `text` stands for all metric names that begin with it.
    fn is_branch(&self, text: &str) -> bool {
        self.depth.is_some_and(|depth| paths::is_branch(text, depth))
    }

    /// Returns the only selector and the names that it admits, if this is a lookup of paths by a regular expression.
    fn pattern(&self) -> Option<(&[Matcher], Values<'_>)> {
        let [matchers] = &self.selectors[..] else { return None };
        let is_pattern = |matcher: &&Matcher| matcher.name == METRIC_NAME && matcher.op == MatchOp::Matches;
        let regex = matchers.iter().find(is_pattern)?.regex()?;
        self.depth.map(|_| (&matchers[..], Values::new(regex, false)))
    }

    /// Returns the selectors. Having none means the same as having one without matchers.
    fn selectors(&self) -> impl Iterator<Item = &[Matcher]> {
        self.selectors.iter().map(Vec::as_slice).chain(self.selectors.is_empty().then_some(&[][..]))
    }

    /// Returns whether a matching series of `group` has the name or value `text` in `range`, or `None` if its catalog
    /// fails.
    fn has_text(&self, text: &str, group: &Group, range: TimeRange) -> Result<Option<bool>> {
        let has_label = match &self.name {
            Some(name) if self.is_branch(text) => {
                let Ok(below) = Matcher::with_prefix(name, text, &Default::default()) else {
                    return Ok(None);
                };
                below
            }
            Some(name) => Matcher::equal(name, text),
            None => Matcher::new(text, MatchOp::NotEqual, "").expect("BUG: only a regex can be invalid"),
        };
        let mut is_found = false;
        for matchers in self.selectors() {
            let mut matchers = matchers.to_vec();
            if !namespace::is_named_in(&matchers) {
                matchers.push(namespace::matcher(namespace::DEFAULT));
            }
            matchers.push(has_label.clone());

            let is_done = group.select(&matchers, range, &|_| true, &mut |_, _| {
                is_found = true;
                Ok(false)
            })?;
            if is_found || !is_done {
                return Ok(is_found.then_some(true));
            }
        }
        Ok(Some(false))
    }
}

/// Returns the series of `index` that match any selector, or `None` for all series.
fn matching_series(selectors: &[Vec<Matcher>], index: &impl postings::Index) -> Result<Option<Vec<u32>>> {
    if (selectors.is_empty() || selectors.iter().any(Vec::is_empty)) && !index.has_namespaces()? {
        return Ok(None);
    }
    let default = [Vec::new()];
    let selectors = if selectors.is_empty() { &default } else { selectors };
    // Merge a few lists at a time, because each of thousands of selectors may match every series.
    let mut all = Vec::new();
    for some in selectors.chunks(16) {
        let before = (!all.is_empty()).then(|| Ok(std::mem::take(&mut all)));
        let lists = some.iter().map(|matchers| postings::resolve(index, matchers)).chain(before);
        all = union(lists.map(|list| list.map(Cow::Owned)).collect::<Result<_>>()?);
    }
    Ok(Some(all))
}

/// Like [`matching_series`] for a block, but excludes fully deleted series.
fn matching_visible_series(selectors: &[Vec<Matcher>], block: &block::Reader) -> Result<Option<Vec<u32>>> {
    let asked = matching_series(selectors, block)?;
    if !block.may_have_deleted() {
        return Ok(asked);
    }
    let mut series = asked.unwrap_or_else(|| (0..block.series_count()).collect());
    block.retain_visible(&mut series)?;
    Ok(Some(series))
}

/// Returns for each label number whether one of `series` has the label and may have samples in `range`. Returns `None` if
/// the head was rebuilt meanwhile.
fn labels_among(state: &mut MutexGuard<'_, State>, series: &[u32], range: TimeRange) -> Option<Vec<bool>> {
    let mut found = vec![false; state.head.index.label_count()];
    in_steps(state, 0..series.len() as u32, |head, positions| {
        for slot in positions.map(|at| series[at as usize]).filter(|&slot| head.overlaps(slot, range)) {
            head.index.labels_in(slot).for_each(|label| found[label as usize] = true);
        }
    })?;
    Some(found)
}

/// Returns whether a series with this label may have samples in `range` and has a slot that `is_selected` accepts.
/// Returns `None` if the head was rebuilt meanwhile.
fn has_samples(
    state: &mut MutexGuard<'_, State>,
    pace: &mut Pace,
    label: u32,
    range: TimeRange,
    is_selected: impl Fn(&Head, u32) -> bool,
) -> Option<bool> {
    for position in 0..state.head.index.slots(label).len() {
        pace.visit(state)?;
        let slot = state.head.index.slots(label)[position];
        if state.head.overlaps(slot, range) && is_selected(&state.head, slot) {
            return Some(true);
        }
    }
    Some(false)
}

/// A string interner that numbers strings in order of first appearance.
#[derive(Default)]
struct Texts {
    /// All strings, concatenated.
    all: String,
    /// End offset of each string in `all`.
    ends: Vec<usize>,
    by_text: HashTable<u32>,
    hasher: RandomState,
    /// String numbers in lexicographic order. Updated lazily, so it may lack the newest strings.
    sorted: Vec<u32>,
}

impl Texts {
    fn get(&self, number: u32) -> &str {
        let at = number as usize;
        &self.all[at.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[at]]
    }

    /// Interns `text` and returns its number.
    fn number(&mut self, text: &str) -> u32 {
        let hash = self.hasher.hash_one(text);
        if let Some(&number) = self.by_text.find(hash, |&number| self.get(number) == text) {
            return number;
        }
        let number = u32::try_from(self.ends.len()).expect("BUG: more texts than u32 can count");
        self.all.push_str(text);
        self.ends.push(self.all.len());
        let mut by_text = std::mem::take(&mut self.by_text);
        by_text.insert_unique(hash, number, |&number| self.hasher.hash_one(self.get(number)));
        self.by_text = by_text;
        number
    }

    /// Returns the strings that are flagged as part of the result, in sorted order, up to `limit`.
    fn marked(&mut self, marks: &[bool], limit: Option<usize>) -> Limited<String> {
        if self.sorted.len() < self.ends.len() {
            let mut sorted = std::mem::take(&mut self.sorted);
            sorted.extend(sorted.len() as u32..self.ends.len() as u32);
            // The stable sort exploits the already sorted prefix.
            sorted.sort_by(|&a, &b| self.get(a).cmp(self.get(b)));
            self.sorted = sorted;
        }
        let mut found = self.sorted.iter().filter(|&&number| marks[number as usize]);
        let items =
            found.by_ref().take(limit.unwrap_or(usize::MAX)).map(|&n| self.get(n).to_owned()).collect();
        Limited { items, truncated: found.next().is_some(), warnings: Vec::new() }
    }

    fn bytes(&self) -> usize {
        self.all.capacity()
            + self.ends.capacity() * 8
            + self.by_text.capacity() * 5
            + self.sorted.capacity() * 4
    }
}

/// The cached label names or values of one shard's in-memory series.
#[derive(Default)]
struct HeadTexts {
    /// Id of the head index that `texts` refers to.
    index: u64,
    /// Interned string id of each label name, or of each value of the queried name, in index order.
    texts: Vec<u32>,
}

impl HeadTexts {
    /// Flags the texts that `series`, or all series, have in `range`. Returns `None` if the head was rebuilt meanwhile.
    fn mark(
        &self,
        key: &LookupKey,
        state: &mut MutexGuard<'_, State>,
        series: Option<&[u32]>,
        range: TimeRange,
        marks: &mut [bool],
    ) -> Option<()> {
        let selected = match series {
            Some([]) => return Some(()),
            Some(series) => Some(labels_among(state, series, range)?),
            None => None,
        };

        let asked = key.name.as_deref().and_then(|name| state.head.index.name_position(name));
        let mut pace = Pace::default();
        for (at, &text) in self.texts.iter().enumerate() {
            // A value has one label, and a name those of all its values.
            let (name, positions) = match asked {
                Some(name) => (name, at..at + 1),
                None => (at, 0..state.head.index.name(at).1.len()),
            };
            let mark = &mut marks[text as usize];
            for position in positions {
                if *mark {
                    break;
                }
                pace.visit(state)?;
                let label = state.head.index.name(name).1[position];
                *mark = match &selected {
                    Some(selected) => selected.get(label as usize) == Some(&true),
                    None => has_samples(state, &mut pace, label, range, |_, _| true)?,
                };
            }
        }
        Some(())
    }
}

/// The cached label names or values of a block.
struct CachedBlock {
    block: Weak<block::Reader>,
    texts: BlockTexts,
}

enum BlockTexts {
    /// Interned string ids only. Sufficient when the query range covers the whole block.
    Plain(Box<[u32]>),
    /// Interned string ids with the time spans of the series that have them. Overlapping spans of one string are
    /// merged, which does not change query results.
    Timed(Box<[(u32, TimeRange)]>),
}

/// The cached label names or values of a catalog.
struct CachedCatalog {
    catalog: Weak<Catalog>,
    /// Interned string ids, each with the times at which it has samples.
    texts: Box<[(u32, Presence)]>,
}

/// The cache entry of one query.
#[derive(Default)]
pub(in crate::engine) struct CachedTexts {
    texts: Texts,
    /// Indexed by shard.
    heads: Vec<HeadTexts>,
    /// Keyed by block reader number.
    blocks: HashMap<u64, CachedBlock>,
    /// Keyed by catalog number.
    catalogs: HashMap<u64, CachedCatalog>,
    /// Whether anything was added since the last call to `prune`.
    has_grown: bool,
}

impl CachedTexts {
    /// Flags the label names or values that a shard's in-memory series have in the query's time range. Starts again if the
    /// head is rebuilt meanwhile.
    fn mark_head(
        &mut self,
        key: &LookupKey,
        shard: model::Shard,
        state: &mut MutexGuard<'_, State>,
        range: TimeRange,
        marks: &mut Vec<bool>,
    ) -> Result<()> {
        if let Some((matchers, names)) = key.pattern() {
            while state.head.may_overlap(range)
                && self.walk_head(key, (matchers, &names), state, range, marks).is_none()
            {}
            return Ok(());
        }
        if state.head.may_overlap(range) && self.mark_few_in_head(key, &state.head, range, marks)? {
            return Ok(());
        }

        while state.head.may_overlap(range) {
            if self.number_head_texts(key, shard, state).is_none() {
                continue;
            }
            let head_texts = &self.heads[usize::from(shard.0)];
            marks.resize(self.texts.ends.len(), false);
            if head_texts.texts.iter().all(|&text| marks[text as usize]) {
                break;
            }

            let series = matching_series(&key.selectors, &state.head.index)?;
            if head_texts.mark(key, state, series.as_deref(), range, marks).is_some() {
                break;
            }
        }
        Ok(())
    }

    /// Interns `text`, and returns its position in `marks`.
    fn mark_of(&mut self, text: &str, marks: &mut Vec<bool>) -> usize {
        let known = self.texts.ends.len();
        let number = self.texts.number(text) as usize;
        self.has_grown |= number == known;
        marks.resize(self.texts.ends.len(), false);
        number
    }

    /// Flags the paths of a head that match a [pattern](LookupKey::pattern). Returns `None` if it was rebuilt meanwhile.
    fn walk_head(
        &mut self,
        key: &LookupKey,
        (matchers, names): (&[Matcher], &Values<'_>),
        state: &mut MutexGuard<'_, State>,
        range: TimeRange,
        marks: &mut Vec<bool>,
    ) -> Option<()> {
        let is_selected = |head: &Head, slot| namespace::selects(matchers, &head.labels(slot));
        let mut pace = Pace::default();
        let mut position = 0;
        while let Some(label) = state.head.index.metric_name_at(position) {
            let name = state.head.index.value(label);
            let verdict = names.test(name);
            position = if verdict.is_member {
                let at = self.mark_of(key.text(name), marks);
                marks[at] = marks[at] || has_samples(state, &mut pace, label, range, is_selected)?;
                let text = self.texts.get(at as u32);
                let is_done = marks[at] && key.is_branch(text);
                state.head.index.next_metric_name(position, is_done.then_some(text.as_bytes()))
            } else {
                state.head.index.next_metric_name(position, verdict.excluded_through.as_deref())
            };
            pace.visit(state)?;
        }
        Some(())
    }

    /// Like [`CachedTexts::walk_head`], for a selector without other labels. Returns `false` if the catalog fails.
    fn walk_catalog(
        &mut self,
        key: &LookupKey,
        (matchers, names): (&[Matcher], &Values<'_>),
        group: &Group,
        range: TimeRange,
        marks: &mut Vec<bool>,
    ) -> Result<bool> {
        let mut has_failed = false;
        let is_walked = group.walk_values(METRIC_NAME, names, matchers, &mut |name, presence| {
            let text = key.text(name);
            let at = self.mark_of(text, marks);
            if !marks[at] {
                let is_admitted = matchers.iter().all(|one| one.name != METRIC_NAME || one.matches(name));
                let overlaps = match presence.overlaps(range) {
                    _ if !is_admitted => return Ok(Next::Entry),
                    Some(false) => return Ok(Next::Entry),
                    Some(true) => Some(true),
                    None => key.has_text(text, group, range)?,
                };
                has_failed |= overlaps.is_none();
                marks[at] = overlaps == Some(true);
            }
            Ok(if key.is_branch(text) { Next::AfterPrefix(text.len()) } else { Next::Entry })
        })?;
        Ok(is_walked && !has_failed)
    }

    /// Flags the texts of the matching series one by one, if these are few. Returns whether they are.
    fn mark_few_in_head(
        &mut self,
        key: &LookupKey,
        head: &Head,
        range: TimeRange,
        marks: &mut Vec<bool>,
    ) -> Result<bool> {
        let is_wide = |matchers: &[Matcher]| matchers.iter().all(|matcher| matcher.name == namespace::LABEL);
        if key.selectors().any(is_wide) {
            return Ok(false);
        }
        let series = matching_series(&key.selectors, &head.index)?;
        let Some(mut series) = series.filter(|series| series.len() <= SLOTS_PER_LOCK as usize) else {
            return Ok(false);
        };

        let mut mark = |text: &str| {
            let at = self.mark_of(key.text(text), marks);
            marks[at] = true;
        };
        series.retain(|&slot| head.overlaps(slot, range));
        match &key.name {
            Some(name) => head
                .index
                .values_in(&series, name)
                .into_iter()
                .filter(|value| !value.is_empty())
                .for_each(mark),
            None => series
                .iter()
                .flat_map(|&slot| head.index.labels_in(slot))
                .for_each(|label| mark(head.index.pair(label).0)),
        }
        Ok(true)
    }

    /// Interns the texts that a head has gained since the last query. Returns `None` if it was rebuilt meanwhile.
    fn number_head_texts(
        &mut self,
        key: &LookupKey,
        shard: model::Shard,
        state: &mut MutexGuard<'_, State>,
    ) -> Option<()> {
        let index = &state.head.index;
        let at = usize::from(shard.0);
        if self.heads.len() <= at {
            self.heads.resize_with(at + 1, HeadTexts::default);
        }
        let known = &mut self.heads[at];
        if known.index != index.number() {
            *known = HeadTexts { index: index.number(), texts: Vec::new() };
        }

        let count = key.name.as_deref().map_or(index.name_count(), |name| index.labels_of(name).len());
        in_steps(state, known.texts.len() as u32..count as u32, |Head { index, .. }, positions| {
            let values = key.name.as_deref().map(|name| index.labels_of(name));
            for at in positions.map(|at| at as usize) {
                let text = values.map_or_else(|| index.name(at).0, |labels| index.value(labels[at]));
                known.texts.push(self.texts.number(key.text(text)));
            }
            self.has_grown = true;
        })
    }

    /// Flags the label names or values that a group has in the query's time range. Returns `false` if it has no catalog
    /// that can tell.
    fn mark_catalog(
        &mut self,
        key: &LookupKey,
        group: &Group,
        range: TimeRange,
        marks: &mut Vec<bool>,
    ) -> Result<bool> {
        let Some(catalog) = group.listing_catalog() else { return Ok(false) };
        if let Some((matchers, names)) = key.pattern()
            && matchers.iter().all(|matcher| [METRIC_NAME, namespace::LABEL].contains(&&*matcher.name))
        {
            return self.walk_catalog(key, (matchers, &names), group, range, marks);
        }

        if !self.catalogs.contains_key(&catalog.number()) {
            let mut texts = Vec::new();
            for matchers in key.selectors() {
                let mut visit =
                    |text: &str, presence| texts.push((self.texts.number(key.text(text)), presence));
                if !group.visit_texts(key.name.as_deref(), matchers, &mut visit)? {
                    return Ok(false);
                }
                // Each of thousands of selectors may match every text.
                if key.selectors.len() > 1 || key.depth.is_some() {
                    Presence::merge_equal(&mut texts);
                }
            }
            let cached = CachedCatalog { catalog: Arc::downgrade(catalog), texts: texts.into() };
            self.catalogs.insert(catalog.number(), cached);
            self.has_grown = true;
        }

        marks.resize(self.texts.ends.len(), false);
        for (text, presence) in &self.catalogs[&catalog.number()].texts {
            let mark = &mut marks[*text as usize];
            if *mark {
                continue;
            }
            let overlaps = match presence.overlaps(range) {
                None => key.has_text(self.texts.get(*text), group, range)?,
                known => known,
            };
            let Some(overlaps) = overlaps else { return Ok(false) };
            *mark = overlaps;
        }
        Ok(true)
    }

    /// Flags the label names or values that a block has in the query's time range.
    fn mark_block(
        &mut self,
        key: &LookupKey,
        block: &Arc<block::Reader>,
        range: TimeRange,
        marks: &mut Vec<bool>,
    ) -> Result<()> {
        let span = block.meta().span;
        let is_cut = span.min < range.min || range.max < span.max;
        let is_known = match self.blocks.get(&block.number()).map(|known| &known.texts) {
            Some(BlockTexts::Plain(_)) => !is_cut,
            Some(BlockTexts::Timed(_)) => true,
            None => false,
        };
        if !is_known {
            let texts = match is_cut {
                true => BlockTexts::Timed(self.timed(key, block)?),
                false => BlockTexts::Plain(self.plain(key, block)?),
            };
            self.blocks.insert(block.number(), CachedBlock { block: Arc::downgrade(block), texts });
            self.has_grown = true;
        }
        marks.resize(self.texts.ends.len(), false);
        let marks = marks.as_mut_slice();
        match &self.blocks[&block.number()].texts {
            BlockTexts::Plain(texts) => texts.iter().for_each(|&text| marks[text as usize] = true),
            BlockTexts::Timed(texts) => {
                let overlapping = texts.iter().filter(|(_, span)| span.overlaps(&range));
                overlapping.for_each(|(text, _)| marks[*text as usize] = true);
            }
        }
        Ok(())
    }

    fn plain(&mut self, key: &LookupKey, block: &block::Reader) -> Result<Box<[u32]>> {
        let found = match (&key.name, matching_visible_series(&key.selectors, block)?) {
            (Some(name), None) => {
                let mut texts = Vec::new();
                block.visit_values(name, &mut |value| texts.push(self.texts.number(key.text(value))))?;
                texts.dedup();
                return Ok(texts.into());
            }
            (None, None) => block.label_names()?,
            (_, Some(series)) if series.is_empty() => Vec::new(),
            (Some(name), Some(series)) => block.label_values_among(name, &series)?,
            (None, Some(series)) => block.label_names_among(&series)?,
        };
        let mut texts = Vec::from_iter(found.iter().map(|text| self.texts.number(key.text(text))));
        texts.dedup();
        Ok(texts.into())
    }

    fn timed(&mut self, key: &LookupKey, block: &block::Reader) -> Result<Box<[(u32, TimeRange)]>> {
        let name = key.name.as_deref();
        let series = matching_visible_series(&key.selectors, block)?;
        let is_all = series.is_none();
        let series = series.unwrap_or_else(|| (0..block.series_count()).collect());
        let mut reading = block::SampleCursor::default();
        let spans = series.iter().map(|&n| reading.span(block, n)).collect::<Result<Vec<TimeRange>>>()?;
        let mut found: Vec<(u32, TimeRange)> = Vec::new();
        let mut add = |text: u32, span: TimeRange| match found.last_mut() {
            // Most series span the whole block, so most spans merge here.
            Some(last) if last.0 == text && last.1.overlaps(&span) => {
                last.1 = last.1.hull(span);
            }
            _ => found.push((text, span)),
        };
        if !is_all && series.len() <= FEW {
            let mut cursor = block.cursor();
            for (&number, &span) in series.iter().zip(&spans) {
                for (label, value) in cursor.labels(number)?.iter() {
                    match name {
                        None => add(self.texts.number(label), span),
                        Some(name) if name == label => add(self.texts.number(key.text(value)), span),
                        Some(_) => {}
                    }
                }
            }
        } else {
            block.visit_lists(name, &mut |text, list| {
                let at = |number: u32| match is_all {
                    true => Some(number as usize),
                    false => series.binary_search(&number).ok(),
                };
                let mut spans = list.iter().filter_map(|&number| at(number)).map(|at| spans[at]).peekable();
                if spans.peek().is_some() {
                    let text = self.texts.number(key.text(text));
                    spans.for_each(|span| add(text, span));
                }
            })?;
        }
        found.sort_unstable_by_key(|(text, span)| (*text, span.min));
        found.dedup_by(|next, last| {
            let is_joined = next.0 == last.0 && next.1.min <= last.1.max;
            if is_joined {
                last.1.max = last.1.max.max(next.1.max);
            }
            is_joined
        });
        Ok(found.into())
    }
}

impl Cached for CachedTexts {
    fn prune(&mut self) -> Option<usize> {
        if !std::mem::take(&mut self.has_grown) {
            return None;
        }
        self.blocks.retain(|_, known| known.block.strong_count() > 0);
        self.catalogs.retain(|_, known| known.catalog.strong_count() > 0);
        let mut is_used = vec![false; self.texts.ends.len()];
        let mut bytes = self.texts.bytes();
        for head in &self.heads {
            bytes += size_of::<HeadTexts>() + head.texts.capacity() * 4;
            head.texts.iter().for_each(|&text| is_used[text as usize] = true);
        }
        for known in self.blocks.values() {
            bytes += size_of::<(u64, CachedBlock)>() * 2;
            match &known.texts {
                BlockTexts::Plain(texts) => {
                    bytes += size_of_val(&**texts);
                    texts.iter().for_each(|&text| is_used[text as usize] = true);
                }
                BlockTexts::Timed(texts) => {
                    bytes += size_of_val(&**texts);
                    texts.iter().for_each(|&(text, _)| is_used[text as usize] = true);
                }
            }
        }
        for known in self.catalogs.values() {
            bytes += size_of::<(u64, CachedCatalog)>() * 2 + size_of_val(&*known.texts);
            known.texts.iter().for_each(|&(text, _)| is_used[text as usize] = true);
        }
        // Reset the cache entry when most of its strings belong to removed blocks.
        if is_used.iter().filter(|is_used| **is_used).count() * 2 < is_used.len() {
            *self = CachedTexts::default();
            return Some(0);
        }
        Some(bytes)
    }
}

impl Engine {
    /// Returns the values of the label `name`, or all label names if `None`, among the series that match `query`.
    pub(in crate::engine) fn texts(
        &self,
        name: Option<&str>,
        query: &LabelQuery,
    ) -> Result<Limited<String>, Error> {
        let key = LookupKey::new(name, query.selectors.clone());
        let text = lru::key(name, query.selectors.iter().map(Vec::as_slice));
        self.caches.lookups.with_entry(text, |found| {
            let marks = self.mark(&key, query, found)?;
            Ok(found.texts.marked(&marks, query.limit))
        })
    }

    /// Returns, for each cached label name or value, whether it currently occurs in the query's range.
    fn mark(&self, key: &LookupKey, query: &LabelQuery, found: &mut CachedTexts) -> Result<Vec<bool>, Error> {
        let mut memory = query.account.charge(0);
        let (range, mut marks) = (self.visible(query.range), Vec::new());
        if range.min <= range.max {
            for shard in self.wanted(query.shards.as_ref()) {
                let (head, blocks) = self.view_shard(shard, range, |state| {
                    found.mark_head(key, shard.number, state, range, &mut marks)
                });
                head?;
                for group in blocks.groups.iter().filter(|group| group.blocks_in(range).next().is_some()) {
                    if !found.mark_catalog(key, group, range, &mut marks)? {
                        group
                            .blocks_in(range)
                            .try_for_each(|block| found.mark_block(key, block, range, &mut marks))?;
                    }
                }
                query.account.check()?;
                // The texts, and their copies in the result.
                memory.cover(2 * found.texts.bytes())?;
            }
        }
        marks.resize(found.texts.ends.len(), false);
        Ok(marks)
    }

    /// Returns the label sets of the series that match `query`.
    pub(in crate::engine) fn label_sets(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        let range = self.visible(query.range);
        if range.min > range.max {
            return Ok(Limited::default());
        }
        let everything = [Vec::new()];
        let selectors = if query.selectors.is_empty() { &everything[..] } else { &query.selectors };
        let mut seen: HashMap<SeriesId, Labels> = HashMap::default();
        let (mut bytes, mut memory) = (0, query.account.charge(0));
        for matchers in selectors {
            self.caches.selections.with_entry(lru::key(None, [&matchers[..]]), |found| {
                let mut search = Search::new(self.key, matchers, found);
                for shard in self.wanted(query.shards.as_ref()) {
                    query.account.check()?;
                    let mut counted = |labels: Labels| {
                        bytes += 2 * size_of::<(SeriesId, Labels)>() + labels.memory();
                        labels
                    };
                    let (head, blocks) = self.view_shard(shard, range, |state| {
                        fold_head(
                            state,
                            |head| search.in_head(head, range),
                            |(), head, slot| {
                                if head.overlaps(slot, range) {
                                    let id = head.series[slot as usize].id;
                                    seen.entry(id).or_insert_with(|| counted(head.labels(slot)));
                                }
                                Ok(())
                            },
                        )
                    });
                    head?;
                    search.in_blocks(&blocks.groups, range, &|_| true, |id, labels, _| {
                        seen.entry(id).or_insert_with(|| counted(labels()));
                        Ok(())
                    })?;
                    search.limit(self.caches.selections.bytes_max);
                    memory.cover(bytes)?;
                }
                Ok::<(), Error>(())
            })?;
        }
        let mut items: Vec<Labels> = seen.into_values().collect();
        items.sort_unstable();
        let truncated = query.limit.is_some_and(|limit| items.len() > limit);
        items.truncate(query.limit.unwrap_or(usize::MAX));
        Ok(Limited { items, truncated, warnings: Vec::new() })
    }
}
