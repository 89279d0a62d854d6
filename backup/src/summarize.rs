//! Restores samples that are behind the target's horizon, where queries read only summaries.

use crate::Result;
use crate::format::Object;
use crate::restore::Writer;
use crate::transfer::Fetched;
use model::downsample::{self, DAY_MS};
use model::{Labels, Samples, Share, TimeRange, dedup, merge, namespace};
use std::collections::BTreeMap;
use storage::block::Reader;

/// Summarizes the days that `writer` has left, from the `objects` of a shard. `fetch` returns `None` for a damaged one.
pub(crate) fn shard(
    objects: &[Object],
    writer: &mut Writer,
    mut fetch: impl FnMut(&Object) -> Result<Option<Fetched>>,
) -> Result<()> {
    let mut open = Vec::<(&Object, Option<Fetched>)>::new();
    for first in std::mem::take(&mut writer.unsummarized)
        .into_iter()
        .flat_map(|days| (days.min.0..days.max.0).step_by(DAY_MS as usize))
    {
        let range = TimeRange::new(first, first + DAY_MS - 1);
        let is_needed =
            |object: &Object| object.span().overlaps(&dedup::widen(range, dedup::INTERVAL_MS_MAX));
        open.retain(|(object, _)| is_needed(object));
        for object in objects.iter().filter(|object| is_needed(object)) {
            if !open.iter().any(|(known, _)| *known == object) {
                open.push((object, fetch(object)?));
            }
        }
        day(range, open.iter().filter_map(|(_, fetched)| Some(&fetched.as_ref()?.reader)), writer)?;
    }
    Ok(())
}

/// Summarizes one day. An interval can have samples in several of the `blocks`.
fn day<'a>(range: TimeRange, blocks: impl Iterator<Item = &'a Reader>, writer: &mut Writer) -> Result<()> {
    let mut all = BTreeMap::<Labels, Vec<(&Reader, u32)>>::new();
    for block in blocks {
        let mut cursor = block.cursor();
        for number in 0..block.series_count() {
            let labels = cursor.labels(number)?;
            if writer.selects(&labels)
                && writer
                    .fit(&labels)
                    .is_some_and(|fit| fit.summarized.iter().any(|one| one.overlaps(&range)))
            {
                all.entry(labels).or_default().push((block, number));
            }
        }
    }
    let bytes: usize = all.iter().map(|(labels, places)| labels.memory() + size_of_val(&places[..])).sum();
    let _memory = writer.target.ledger.charge(Share::Maintenance, bytes as u64);
    for (labels, places) in all {
        let target = &writer.target.namespaces[namespace::of(labels.as_bytes())].target;
        let dedup_ms = dedup::interval_for(&labels, target.dedup_ms);
        let wide = dedup::widen(range, dedup_ms.unwrap_or(0));
        let mut parts = vec![Samples::default(); places.len()];
        for ((block, number), part) in places.into_iter().zip(&mut parts) {
            block.read(number, wide, part)?;
        }
        let mut rows = Samples::default();
        merge::merge(&parts.iter().collect::<Vec<_>>(), &mut rows);
        writer.filter.remove_deleted(&labels, wide, &mut rows);
        let unused =
            crate::rollups::unused(&writer.target.namespaces[namespace::of(labels.as_bytes())], &labels);
        unused.iter().flat_map(|unused| &unused.dropped).for_each(|range| rows.cut_out(0, 0, *range));
        let mut summaries = Vec::new();
        for (number, &(resolution, expired_until)) in target.tiers.resolutions.iter().enumerate() {
            match number {
                0 => downsample::summarize(resolution, &mut rows, range, dedup_ms, &mut summaries),
                _ => summaries = downsample::coarsen(resolution, &summaries),
            }
            summaries.retain_mut(|summary| summary.supersedes(None));
            if range.max.0 > expired_until {
                resolution.encode(&summaries, &mut rows);
                writer.filter.keep_selected(resolution.rows(range), &mut rows);
                writer.remove_conflicts(&labels, &mut rows)?;
                writer.append(&labels, &rows)?;
            }
        }
    }
    Ok(())
}
