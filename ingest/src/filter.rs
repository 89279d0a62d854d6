//! Removes the rows of a batch that must not be stored.

use crate::pairs::labels_of;
use crate::{Limits, Problems, Reason};
use model::reserved::Reserved;
use model::{Batch, BatchSeries, Deletion, Labels, TimeRange, namespace};
use std::sync::Arc;

/// Removes everything that `deletions` would have removed if the batch had been stored before them. The batch must
/// have its namespace. Returns whether it had such rows.
pub fn remove_deleted(batch: &mut Batch, deletions: &[Arc<Deletion>], limits: &Limits) -> bool {
    if deletions.is_empty() {
        return false;
    }
    let rows: Vec<Vec<TimeRange>> = deletions.iter().map(|deletion| deletion.rows()).collect();
    let deleted_of = |labels: &Labels| -> Vec<TimeRange> {
        let matching = deletions.iter().zip(&rows).filter(|(deletion, _)| deletion.concerns(labels));
        matching.flat_map(|(_, rows)| rows).copied().collect()
    };
    let is_kept = |deleted: &[TimeRange], time: i64| !deleted.iter().any(|range| range.contains(time));
    let mut has_removed = false;
    let mut series = std::mem::take(&mut batch.series);
    series.retain_mut(|one| {
        let labels = match labels_of(batch, one, limits) {
            _ if one.checked => Labels::from_canonical(batch.labels(one)),
            Some(labels) => Labels::from_canonical(&[&batch.prefix, labels.as_bytes()].concat()),
            None => return true,
        };
        let deleted = deleted_of(&labels);
        has_removed |= retain_rows(batch, one, |time| is_kept(&deleted, time)) > 0;
        one.floats_len + one.histograms_len > 0
    });
    batch.series = series;
    batch.exemplars.retain(|one| is_kept(&deleted_of(&one.series), one.timestamp));
    batch.metadata.retain(|one| {
        !deletions.iter().any(|deletion| deletion.ends_namespace(namespace::unqualify(&one.family).0))
    });
    has_removed
}

/// Keeps the rows of `series` whose timestamp satisfies `is_kept`. Returns the number of the others.
pub fn retain_rows(batch: &mut Batch, series: &mut BatchSeries, is_kept: impl Fn(i64) -> bool) -> u32 {
    let before = *series;
    series.floats_len = 0;
    series.histograms_len = 0;
    for row in before.floats() {
        if is_kept(batch.timestamps[row]) {
            let to = series.floats().end;
            batch.timestamps.swap(row, to);
            batch.values.swap(row, to);
            if !batch.starts.is_empty() {
                batch.starts.swap(row, to);
            }
            series.floats_len += 1;
        }
    }
    for row in before.histograms() {
        if is_kept(batch.histograms[row].timestamp) {
            batch.histograms.swap(row, series.histograms().end);
            series.histograms_len += 1;
        }
    }
    before.floats_len + before.histograms_len - series.floats_len - series.histograms_len
}

/// Returns false if no series of `batch` has a label with this name or value. It is much faster than parsing the labels.
pub fn may_have_label(batch: &Batch, name: &str) -> bool {
    let finder = memchr::memmem::Finder::new(name);
    batch.series.iter().any(|series| finder.find(batch.labels(series)).is_some())
}

/// Rejects the series that the database reads as its own state, if that state `is_in_use`.
pub fn reject_reserved(
    batch: &mut Batch,
    limits: &Limits,
    problems: &mut Problems,
    is_in_use: impl Fn(Reserved, &Labels) -> bool,
) {
    let mut series = std::mem::take(&mut batch.series);
    series.retain(|one| {
        let Some(metric) = Reserved::named_in(batch.labels(one)) else { return true };
        let is_reserved = |labels: &Labels| {
let is_of_source = || metric == Reserved::DeltaPoints && metric.is_state(&labels.with(crate::otlp::deltas::SOURCE, ""));
(metric.is_state(labels) || is_of_source()) && is_in_use(metric, labels) };
        let Some(labels) = labels_of(batch, one, limits).filter(is_reserved) else { return true };
        problems.add(Reason::InvalidLabels, (one.floats_len + one.histograms_len).into(), || {
            format!("the database keeps its own state in the series {labels}; drop it at the sender, or add a label")
        });
        false
    });
    batch.series = series;
}

/// Rejects the samples that are over a day ahead, if others of the batch are not ahead at all. Such a batch does not
/// suggest that the clock is slow, so it need not wait until that is confirmed.
pub fn reject_outliers(batch: &mut Batch, clock: &model::Clock, problems: &mut Problems) {
    let now_ms = clock.now().0;
    let latest_ms = now_ms + model::downsample::DAY_MS;
    let times = || batch.timestamps.iter().chain(batch.histograms.iter().map(|row| &row.timestamp));
    // Under a confirmed clock, the sink rejects them.
    if !times().any(|time| *time > latest_ms)
        || clock.bounds(None, 0).1 <= latest_ms
        || times().all(|time| *time > now_ms)
    {
        return;
    }
    let reason = model::RejectReason::TooFarInFuture;
    let mut kept = Batch {
        metadata: std::mem::take(&mut batch.metadata),
        exemplars: std::mem::take(&mut batch.exemplars),
        ..Batch::default()
    };
    for one in &batch.series {
        let expected =
            kept.timestamps.len() + kept.histograms.len() + one.floats().len() + one.histograms().len();
        crate::pairs::copy_series(batch, one, batch.labels(one), &mut kept, |time, _| time <= latest_ms);
        if let rows @ 1.. = expected - kept.timestamps.len() - kept.histograms.len() {
            problems.add(Reason::Rejected(reason), rows as u64, || {
                format!("{} for series {}", reason.as_str(), crate::series::Text(batch.labels(one)))
            });
        }
    }
    *batch = kept;
}
