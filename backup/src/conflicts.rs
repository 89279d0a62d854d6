//! Finds the summaries of a backup that would replace other samples of the target. No I/O.

use model::downsample::{Resolution, Summary, coarsen};
use model::{Samples, TimeRange};

/// Returns whether `whole` appears to have all samples of `part`. Summaries cannot prove that.
fn includes(whole: &Summary, part: &Summary) -> bool {
    let ends = |one: &Summary| [one.first.time, one.last.time];
    let values = |one: &Summary| [one.floats.first, one.floats.last, one.min, one.max].map(f64::to_bits);
    let [first, last] = ends(whole);
    match whole.count.checked_sub(part.count) {
        None => false,
        Some(_) if part.count == 0 => true,
        Some(0) => ends(whole) == ends(part) && values(whole) == values(part),
        Some(_) => {
            first == part.first.time && last >= part.last.time
                || last == part.last.time && first <= part.first.time
        }
    }
}

/// Removes from `saved` the summaries in `times` for which each side has samples that the other lacks. Returns whether
/// there were any.
///
/// `own` has the rows of the resolution that is `shown` at those times. If that is coarser than `resolution`, the saved
/// summaries have expired, but those that are shown would be made again from them.
pub(crate) fn remove(
    resolution: Resolution,
    shown: Resolution,
    times: TimeRange,
    saved: &mut Samples,
    own: &Samples,
) -> bool {
    let decode = |resolution: Resolution, rows: &Samples| {
        let mut summaries = Vec::new();
        resolution.decode(rows, times, &mut summaries);
        summaries
    };
    let own = decode(shown, own);
    let mut conflicts = decode(resolution, saved);
    if shown != resolution {
        conflicts = coarsen(shown, &conflicts);
    }

    conflicts.retain(|saved| {
        let Ok(at) = own.binary_search_by_key(&saved.end, |own| own.end) else { return false };
        // Finer summaries may be a part of the interval whose rest is in another block. Fewer samples replace nothing.
        let may_be_part = shown != resolution && saved.count < own[at].count;
        !may_be_part && !includes(saved, &own[at]) && !includes(&own[at], saved)
    });
    conflicts
        .iter()
        .flat_map(|one| resolution.exact_rows(one.range()))
        .for_each(|rows| saved.cut_out(0, 0, rows));
    !conflicts.is_empty()
}
