//! Searches several blocks at once through their catalog.

use super::pages::Stream;
use super::postings::{View, VisitValue};
use super::presence::Presence;
use super::rows::{self, Cursor, Location, Row, split};
use super::{Catalog, Part, Sectors};
use crate::postings::{Values, resolve, union};
use crate::samples::{Located, Shortcut};
use crate::{Reader, Result, SampleCursor};
use foldhash::HashMap;
use model::{Matcher, SeriesId, TimeRange, namespace};
use std::borrow::Cow;
use std::sync::Arc;

/// Series are read through shortcuts if at most [`SPARSE_MAX`] of this many adjacent rows are selected. Otherwise they
/// share the pages of their blocks, which are then worth reading whole.
const NEIGHBOURHOOD_ROWS: u32 = 1024;
const SPARSE_MAX: usize = 16;

/// Maximum number of locations in [`Matches`]. More would not fit a cache, once each shard has added its own.
const MATCHED_LOCATIONS_MAX: usize = 2048;

/// The rows that a selector matched in some blocks of a catalog, for a cache. They depend on no deletion.
pub struct Matches(Vec<MatchedRow>);

struct MatchedRow {
    /// The caller's number for the labels.
    series: u32,
    is_sparse: bool,
    presence: Presence,
    locations: Vec<Location>,
}

impl Matches {
    /// Returns the caller's number for each series.
    pub fn series(&self) -> impl Iterator<Item = u32> {
        self.0.iter().map(|row| row.series)
    }

    /// Returns the heap memory in bytes.
    pub fn memory(&self) -> usize {
        self.0.iter().map(|row| size_of::<MatchedRow>() + size_of_val(&row.locations[..])).sum()
    }
}

/// A series in a block.
pub struct Place(Kind);

enum Kind {
    Numbered(Arc<Reader>, u32),
    /// Boxed, because a wide selection has millions of places without a shortcut.
    Direct(Box<(Arc<Reader>, u32, Shortcut)>),
}

impl Place {
    pub fn new(block: &Arc<Reader>, number: u32) -> Place {
        Place(Kind::Numbered(block.clone(), number))
    }

    #[inline]
    pub fn block(&self) -> &Arc<Reader> {
        match &self.0 {
            Kind::Numbered(block, _) => block,
            Kind::Direct(direct) => &direct.0,
        }
    }

    /// Returns the series, for a [`SampleCursor`].
    #[inline]
    pub fn series(&self) -> Located<'_> {
        match &self.0 {
            Kind::Numbered(_, number) => Located::from(*number),
            Kind::Direct(direct) => Located { number: direct.1, shortcut: Some(&direct.2) },
        }
    }

    /// Returns the heap memory in bytes.
    pub fn memory(&self) -> usize {
        match &self.0 {
            Kind::Numbered(..) => 0,
            Kind::Direct(direct) => size_of_val(&**direct),
        }
    }
}

/// Receives the canonical labels of a series and its places, which it may take. Returns whether to go on.
type Visit<'a> = &'a mut dyn FnMut(&[u8], &mut Vec<Place>) -> Result<bool>;

/// Blocks that are searched together: all blocks of a catalog in its order, or a block without a catalog.
///
/// A search returns `false` or `None` if the group has no usable catalog. The caller must then search the blocks one by
/// one, and may meet the series that were already visited again.
pub struct Group {
    blocks: Vec<Arc<Reader>>,
    catalog: Option<Arc<Catalog>>,
}

impl Group {
    /// Divides `blocks` into groups, ordered by time. A catalog is left out unless all of its blocks are there, and are
    /// in no earlier catalog.
    pub fn divide(blocks: &[Arc<Reader>], catalogs: impl IntoIterator<Item = Arc<Catalog>>) -> Vec<Group> {
        let mut rest = Vec::from_iter(blocks.iter().map(Some));
        let by_id = HashMap::from_iter(blocks.iter().enumerate().map(|(at, block)| (block.meta().id, at)));

        let mut groups = Vec::new();
        for catalog in catalogs {
            let members = catalog.summary.blocks.iter();
            let found = members.map(|member| {
                by_id.get(&member.id).filter(|at| rest[**at].is_some_and(|block| member.is(block)))
            });
            if let Some(positions) = found.collect::<Option<Vec<_>>>() {
                positions.iter().for_each(|at| rest[**at] = None);
                let blocks = positions.iter().map(|at| blocks[**at].clone()).collect();
                groups.push(Group { blocks, catalog: Some(catalog) });
            }
        }

        groups.extend(
            rest.into_iter().flatten().map(|block| Group { blocks: vec![block.clone()], catalog: None }),
        );
        groups.sort_by_key(|group| group.blocks[0].meta().span.min);
        groups
    }

    pub fn blocks(&self) -> &[Arc<Reader>] {
        &self.blocks
    }

    /// Returns the blocks that may have samples in `range`.
    pub fn blocks_in(&self, range: TimeRange) -> impl Iterator<Item = &Arc<Reader>> {
        self.blocks.iter().filter(move |block| block.meta().span.overlaps(&range))
    }

    /// Returns the catalog, even if it is damaged.
    pub fn catalog(&self) -> Option<&Arc<Catalog>> {
        self.catalog.as_ref()
    }

    /// Runs `search` on the catalog, unless that is missing or turns out to be damaged.
    fn search<T>(&self, search: impl FnOnce(&Arc<Catalog>) -> Result<T>) -> Result<Option<T>> {
        let Some(catalog) = self.catalog.as_ref().filter(|catalog| !catalog.is_damaged()) else {
            return Ok(None);
        };
        match search(catalog) {
            Err(_) if catalog.is_damaged() => Ok(None),
            result => result.map(Some),
        }
    }

    /// Visits the series that match, are not deleted, and whose span in a block that `is_wanted` overlaps `range`.
    pub fn select(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        is_wanted: &dyn Fn(&Reader) -> bool,
        visit: Visit<'_>,
    ) -> Result<bool> {
        self.visit_rows(range, is_wanted, visit, |catalog, part| matching_rows(catalog, part, matchers))
    }

    /// Like [`Group::select`], for the series with these ids and a few others.
    pub fn find(&self, ids: &[SeriesId], range: TimeRange, visit: Visit<'_>) -> Result<bool> {
        self.visit_rows(range, &|_| true, visit, |catalog, part| {
            let mut stream = Stream::new(catalog);
            let mut found = Vec::new();
            ids.iter().try_for_each(|id| rows::find(&mut stream, part, *id, &mut found))?;
            found.sort_unstable();
            found.dedup();
            Ok(found)
        })
    }

    /// Returns one bit for each block, which is set if the block overlaps `range` and `is_wanted`.
    pub fn wanted(&self, range: TimeRange, is_wanted: &dyn Fn(&Reader) -> bool) -> u64 {
        let has_bit = |block: &Reader| block.meta().span.overlaps(&range) && is_wanted(block);
        self.blocks.iter().enumerate().fold(0, |bits, (at, block)| bits | u64::from(has_bit(block)) << at)
    }

    /// Returns the rows that match in the [`wanted`](Group::wanted) blocks, unless they are too many. `number_of` gets
    /// the canonical labels of each.
    pub fn matches(
        &self,
        matchers: &[Matcher],
        wanted: u64,
        number_of: &mut dyn FnMut(&[u8]) -> u32,
    ) -> Result<Option<Matches>> {
        let searched = self.search(|catalog| {
            let mut matched = Vec::new();
            for part in &catalog.summary.parts {
                let rows = matching_rows(catalog, part, matchers)?;
                if (matched.len() + rows.len()) * wanted.count_ones() as usize > MATCHED_LOCATIONS_MAX {
                    return Ok(None);
                }

                read_rows(catalog, part, &rows, wanted, |row, is_sparse| {
                    if !row.locations.is_empty() {
                        let series = number_of(&row.labels);
                        let locations = row.locations.clone();
                        matched.push(MatchedRow { series, is_sparse, presence: row.presence, locations });
                    }
                    Ok(true)
                })?;
            }
            Ok(Some(Matches(matched)))
        });
        Ok(searched?.flatten())
    }

    /// Like [`Group::select`], for the `matches` of the same `wanted` blocks. `visit` gets the number of the labels.
    pub fn select_matches(
        &self,
        matches: &Matches,
        range: TimeRange,
        wanted: u64,
        visit: &mut dyn FnMut(u32, &mut Vec<Place>) -> Result<()>,
    ) -> Result<bool> {
        let searched = self.search(|catalog| {
            let mut placer = self.placer(catalog, range, wanted);
            for row in &matches.0 {
                if placer.place(row.presence, &row.locations, row.is_sparse)? {
                    visit(row.series, &mut placer.places)?;
                }
            }
            Ok(())
        });
        Ok(searched?.is_some())
    }

    fn visit_rows(
        &self,
        range: TimeRange,
        is_wanted: &dyn Fn(&Reader) -> bool,
        visit: Visit<'_>,
        rows_of: impl Fn(&Catalog, &Part) -> Result<Vec<u32>>,
    ) -> Result<bool> {
        let wanted = self.wanted(range, is_wanted);
        if wanted == 0 {
            return Ok(true);
        }

        let searched = self.search(|catalog| {
            let mut placer = self.placer(catalog, range, wanted);
            for part in &catalog.summary.parts {
                let goes_on =
                    read_rows(catalog, part, &rows_of(catalog, part)?, wanted, |row, is_sparse| {
                        let is_found = placer.place(row.presence, &row.locations, is_sparse)?;
                        Ok(!is_found || visit(&row.labels, &mut placer.places)?)
                    })?;
                if !goes_on {
                    break;
                }
            }
            Ok(())
        });
        Ok(searched?.is_some())
    }

    fn placer<'a>(&'a self, catalog: &'a Arc<Catalog>, range: TimeRange, wanted: u64) -> Placer<'a> {
        Placer {
            blocks: &self.blocks,
            catalog,
            range,
            is_complete: wanted == self.wanted(range, &|_| true)
                && self.blocks_in(range).all(|block| !block.may_have_deleted()),
            cursors: Vec::new(),
            places: Vec::new(),
        }
    }

    /// Returns the catalog, if it can list labels. It cannot while it has labels that may be deleted.
    pub fn listing_catalog(&self) -> Option<&Arc<Catalog>> {
        // A damaged block fails only the queries that need it.
        let may_hide = |block: &Arc<Reader>| block.hides_samples().unwrap_or(true);
        self.catalog.as_ref().filter(|catalog| !catalog.is_damaged() && !self.blocks.iter().any(may_hide))
    }

    /// Visits the values of the label `name`, or the label names if it is `None`, of the series that match. A text may
    /// be visited several times. Deletions are ignored.
    pub fn visit_texts(
        &self,
        name: Option<&str>,
        matchers: &[Matcher],
        visit: &mut dyn FnMut(&str, Presence),
    ) -> Result<bool> {
        let searched = self.search(|catalog| {
            for part in &catalog.summary.parts {
                if matchers.iter().all(|matcher| matcher.name == namespace::LABEL) {
                    let views = View::all_of(catalog, part, matchers)?;
                    views.iter().try_for_each(|view| view.visit_texts(name, visit))?;
                } else {
                    visit_texts_of_rows(
                        catalog,
                        part,
                        &matching_rows(catalog, part, matchers)?,
                        name,
                        visit,
                    )?;
                }
            }
            Ok(())
        });
        Ok(searched?.is_some())
    }

    /// Visits the `values` that the label `name` has in the namespaces that `matchers` select, without reading any series.
    /// A value may be visited several times. Deletions are ignored.
    pub fn walk_values(
        &self,
        name: &str,
        values: &Values<'_>,
        matchers: &[Matcher],
        visit: VisitValue<'_>,
    ) -> Result<bool> {
        let searched = self.search(|catalog| {
            for part in &catalog.summary.parts {
                for view in View::all_of(catalog, part, matchers)? {
                    view.walk_values(name, values, visit)?;
                }
            }
            Ok(())
        });
        Ok(searched?.is_some())
    }
}

fn matching_rows(catalog: &Catalog, part: &Part, matchers: &[Matcher]) -> Result<Vec<u32>> {
    let views = View::all_of(catalog, part, matchers)?;
    let lists = views.iter().map(|view| resolve(view, matchers).map(Cow::Owned));
    Ok(union(lists.collect::<Result<_>>()?))
}

/// Passes each of `rows`, and whether it is sparse, to `visit` while that returns `true`. Returns whether all were passed.
fn read_rows(
    catalog: &Catalog,
    part: &Part,
    rows: &[u32],
    wanted: u64,
    mut visit: impl FnMut(&Row, bool) -> Result<bool>,
) -> Result<bool> {
    if rows.is_empty() {
        return Ok(true);
    }

    let mut cursor = Cursor::new(catalog, part, wanted);
    for near in rows.chunk_by(|a, b| a / NEIGHBOURHOOD_ROWS == b / NEIGHBOURHOOD_ROWS) {
        for &number in near {
            if !visit(cursor.row(number)?, near.len() <= SPARSE_MAX)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

fn visit_texts_of_rows(
    catalog: &Catalog,
    part: &Part,
    rows: &[u32],
    name: Option<&str>,
    visit: &mut dyn FnMut(&str, Presence),
) -> Result<()> {
    let mut cursor = Cursor::new(catalog, part, 0);
    let mut texts: HashMap<Box<[u8]>, Presence> = HashMap::default();
    for &number in rows {
        let row = cursor.row(number)?;
        for (_, label_name, value) in split(&row.labels) {
            let text = match name {
                None => label_name,
                Some(name) if name.as_bytes() == label_name => value,
                Some(_) => continue,
            };
            match texts.get_mut(text) {
                Some(presence) => presence.add(row.presence),
                None => _ = texts.insert(text.into(), row.presence),
            }
        }
    }

    for (text, presence) in texts {
        visit(catalog.text(&text)?, presence);
    }
    Ok(())
}

/// Turns the locations of rows into the places of a search.
struct Placer<'a> {
    blocks: &'a [Arc<Reader>],
    catalog: &'a Arc<Catalog>,
    range: TimeRange,
    /// Whether no span that overlaps the range is left out, so that the presence of a row tells about its places.
    is_complete: bool,
    /// A cursor for each block, once one is needed.
    cursors: Vec<SampleCursor>,
    places: Vec<Place>,
}

impl Placer<'_> {
    /// Replaces the places with those of a row, and returns whether its span in one of them overlaps the range.
    fn place(&mut self, presence: Presence, locations: &[Location], is_sparse: bool) -> Result<bool> {
        let overlaps = presence.overlaps(self.range);
        if overlaps == Some(false) {
            return Ok(false);
        }

        self.places.clear();
        let mut is_found = self.is_complete && overlaps == Some(true);
        for Location { block: at, number, offsets } in locations {
            let block = &self.blocks[*at];
            if *number >= block.series_count() {
                return Err(self.catalog.malformed("a series that does not exist"));
            }
            if !block.is_visible(*number)? {
                continue;
            }

            let place = if is_sparse {
                let checksums = self.catalog.summary.blocks[*at].sectors.clone();
                let sectors = Sectors { catalog: self.catalog.clone(), checksums };
                Place(Kind::Direct(Box::new((
                    block.clone(),
                    *number,
                    Shortcut { offsets: offsets.clone(), sectors },
                ))))
            } else {
                Place::new(block, *number)
            };
            is_found = is_found || self.overlaps(*at, &place)?;
            self.places.push(place);
        }
        Ok(is_found)
    }

    fn overlaps(&mut self, at: usize, place: &Place) -> Result<bool> {
        let span = place.block().meta().span;
        if self.range.min <= span.min && span.max <= self.range.max {
            return Ok(true);
        }
        self.cursors.resize_with(self.blocks.len(), SampleCursor::default);
        Ok(self.cursors[at].span(place.block(), place.series())?.overlaps(&self.range))
    }
}
