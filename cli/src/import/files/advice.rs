//! Tells the user what a source has, and what the options leave out or merge.

use super::meta::Block;
use super::omissions::Omissions;
use super::period;
use super::selection::Selection;
use crate::import::copier::relabel;
use crate::import::progress::{note, warn};
use crate::import::prompb::{Label, series_name};
use crate::table;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Longest gap between blocks that is not shown. A block begins with its first sample.
const HIDDEN_GAP_MS: i64 = 3_600_000;
/// Maximum number of periods that are shown for a label set.
const PERIODS_MAX: usize = 4;

/// Returns the time that the blocks cover, without gaps of up to `gap_ms`.
fn coverage<'a>(blocks: impl IntoIterator<Item = &'a Block>, gap_ms: i64) -> Vec<Range<i64>> {
    let mut ranges = Vec::from_iter(blocks.into_iter().map(|block| block.range.clone()));
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, last| {
        let is_joined = next.start <= last.end.saturating_add(gap_ms);
        if is_joined {
            last.end = last.end.max(next.end);
        }
        is_joined
    });
    ranges
}

/// Returns the [`coverage`] of each label set.
fn periods(blocks: &[Block], gap_ms: i64) -> BTreeMap<&[Label], Vec<Range<i64>>> {
    let mut all = BTreeMap::<&[Label], Vec<&Block>>::new();
    blocks.iter().for_each(|block| all.entry(&block.labels).or_default().push(block));
    all.into_iter().map(|(labels, blocks)| (labels, coverage(blocks, gap_ms))).collect()
}

/// Returns the selected parts of `periods` that are not `covered`.
fn uncovered(mut periods: Vec<Range<i64>>, covered: &[Range<i64>], selection: &Selection) -> Vec<Range<i64>> {
    for covered in covered {
        let around =
            |one: &Range<i64>| [one.start..one.end.min(covered.start), one.start.max(covered.end)..one.end];
        periods = periods.iter().flat_map(around).filter(|part| !part.is_empty()).collect();
    }
    periods.iter().filter_map(|one| selection.clip(one)).collect()
}

fn list(periods: &[Range<i64>]) -> String {
    match periods {
        [first, .., last] if periods.len() > PERIODS_MAX => {
            format!("{}, with {} gaps", period(&(first.start..last.end)), periods.len() - 1)
        }
        _ => Vec::from_iter(periods.iter().map(period)).join(", "),
    }
}

fn with_labels(labels: &[Label]) -> String {
    if labels.is_empty() { String::new() } else { format!(" with the labels {}", series_name(labels)) }
}

pub fn describe(blocks: &[Block], owner: &str) {
    for (labels, periods) in periods(blocks, HIDDEN_GAP_MS) {
        let count = blocks.iter().filter(|block| block.labels == labels).count();
        let count = table::counted(count as u64, "block", "blocks");
        note(format_args!("found {count}{owner}{}: {}", with_labels(labels), list(&periods)));
    }
}

/// Returns the number of the blocks and of their samples, and their periods.
fn amount(blocks: &[&Block]) -> String {
    let samples = blocks.iter().map(|block| block.sample_count).fold(0, u64::saturating_add);
    let samples = if samples > 0 { format!(" with {samples} samples") } else { String::new() };
    let periods = list(&coverage(blocks.iter().copied(), HIDDEN_GAP_MS));
    format!("{}{samples}: {periods}", table::counted(blocks.len() as u64, "block", "blocks"))
}

/// Reports the whole blocks that the selection leaves out, and warns of the periods that `--match` leaves empty.
pub fn report_selection(blocks: &[Block], selection: &Selection) {
    let (timely, untimely): (Vec<_>, Vec<_>) =
        blocks.iter().partition(|block| selection.clip(&block.range).is_some());
    if !untimely.is_empty() {
        note(format_args!("--start or --end leaves out {}", amount(&untimely)));
    }

    // A label that is external in some blocks is hardly a label of the series in the others.
    let mut required =
        BTreeSet::from_iter(blocks.iter().flat_map(|block| &block.labels).map(|label| &label.name));
    required.retain(|name| selection.requires(name));
    let is_kept = |block: &&Block| {
        selection.may_have_series(&block.labels)
            && required.iter().all(|name| block.labels.iter().any(|label| label.name == *name))
    };
    let (kept, dropped): (Vec<_>, Vec<_>) = timely.into_iter().partition(is_kept);
    if dropped.is_empty() {
        return;
    }

    note(format_args!("by their external labels, --match leaves out {}", amount(&dropped)));
    let lost = uncovered(coverage(dropped, HIDDEN_GAP_MS), &coverage(kept, HIDDEN_GAP_MS), selection);
    if lost.iter().any(|one| one.end.abs_diff(one.start) > HIDDEN_GAP_MS.unsigned_abs()) {
        warn(format_args!(
            "--match selects no block of {}; if it is meant to choose a replica, use --replica-label NAME instead",
            list(&lost)
        ));
    }
}

/// Reports the selected periods that only `downsampled` blocks cover.
pub fn report_downsampled(
    downsampled: &[Block],
    raw: &[Block],
    selection: &Selection,
    omissions: &mut Omissions,
) {
    // A downsampled block also covers the pauses between the blocks that it was made from.
    let raw = periods(raw, HIDDEN_GAP_MS);
    for (labels, periods) in periods(downsampled, HIDDEN_GAP_MS) {
        let lacking = uncovered(periods, raw.get(labels).map_or(&[], Vec::as_slice), selection);
        for range in lacking.iter().filter(|_| selection.may_have_series(labels)) {
            omissions.add(
                &format!("{}{}", period(range), with_labels(labels)),
                "it exists only downsampled; keep Thanos for that period, and exclude it with --start"
                    .to_owned(),
            );
        }
    }
}

/// Points out label sets that cover the same time. Only the user knows whether they are replicas.
pub fn advise_on_replicas(blocks: &[Block], changes: &[Label]) {
    let streams = Vec::from_iter(periods(blocks, 0));
    let changed = |labels: &[Label]| {
        let mut labels = labels.to_vec();
        relabel(&mut labels, changes);
        labels
    };
    let mut differing = BTreeSet::new();
    let mut merged = None;
    for (index, (labels, own)) in streams.iter().enumerate() {
        let overlaps =
            |other: &Range<i64>| own.iter().any(|one| one.start < other.end && other.start < one.end);
        for (other, _) in streams[..index].iter().filter(|(_, periods)| periods.iter().any(overlaps)) {
            let [first, second] = [other, labels].map(|labels| BTreeSet::from_iter(changed(labels)));
            differing.extend(first.symmetric_difference(&second).map(|label| label.name.clone()));
            if first == second {
                merged.get_or_insert([other, labels].map(|labels| series_name(labels)));
            }
        }
    }

    if let Some([first, second]) = merged {
        warn(format_args!(
            "--label merges {first} and {second}, which cover the same time. Unless they are exact copies, their samples alternate and counters seem to reset; for replicas, use --replica-label NAME instead"
        ));
    } else if !differing.is_empty() {
        let names = Vec::from_iter(differing.iter().map(|name| String::from_utf8_lossy(name))).join("`, `");
        note(format_args!(
            "note: label sets of the same time differ in `{names}`, and all are kept. If such a label tells replicas apart, sums count each replica; to merge them, add --replica-label NAME"
        ));
    }
}
