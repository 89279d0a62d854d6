//! Compares the stored groups of a rollup with those that its raw samples give.

use super::{Reader, Scan, require_complete};
use crate::Error;
use model::labels::METRIC_NAME;
use model::rollup::{Rule, Seam};
use model::{Batch, Labels, Matcher, Reservation, Samples, Sink, TimeRange, namespace};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Size at which a batch of rows is written.
const BATCH_BYTES: usize = 1 << 20;

/// The result of comparing computed rows with the stored ones.
#[derive(Default)]
pub(crate) struct Comparison {
    /// The timestamp of the first computed row.
    pub first: Option<i64>,
    /// The computed rows.
    pub rows: Vec<Batch>,
    /// Whether a computed row is not stored.
    pub has_missing: bool,
    /// Whether a stored row is not among the computed ones.
    pub has_others: bool,
    _memory: Option<Reservation>,
}

/// Returns whether all `stored` rows are among the `computed` ones.
fn is_subset(stored: &Samples, computed: &Samples) -> bool {
    let mut floats = computed.timestamps.iter().zip(&computed.values);
    let mut histograms = computed.histograms.iter();
    let mut stored_floats = stored.timestamps.iter().zip(&stored.values);
    let mut stored_histograms = stored.histograms.iter();
    stored_floats.all(|row| floats.any(|it| it.0 == row.0 && it.1.to_bits() == row.1.to_bits()))
        && stored_histograms
            .all(|row| histograms.any(|it| it.0 == row.0 && row.2.cmp_conflict(&it.2).is_eq()))
}

/// Compares the groups of one metric of the namespace `name`.
pub(crate) fn compare(
    reader: &Reader,
    name: &str,
    rule: &Arc<Rule>,
    metric: &str,
    times: TimeRange,
) -> Result<Comparison, Error> {
    let computed: BTreeMap<Labels, Samples> = reader.roll_up(rule, metric, times)?;
    let memory = reader
        .account()
        .reserve(computed.iter().map(|(labels, rows)| 2 * (labels.memory() + rows.memory()) as u64).sum())?;
    let starts = computed.values().flat_map(|rows| {
        rows.timestamps.first().into_iter().chain(rows.histograms.first().map(|row| &row.0))
    });
    let first = starts.min().copied();
    let mut scan =
        Scan::new(&[vec![Matcher::equal(METRIC_NAME, metric), rule.groups()]], times, usize::MAX, None);
    let mut stored = Samples::default();
    let mut missing: usize = computed.values().map(Samples::len).sum();
    while let Some(labels) = scan.next(reader, &mut stored)? {
        // An earlier pass may have divided the day elsewhere. Nothing reads the seams that it has left.
        if Seam::of(&labels).is_some() {
            stored.restrict(TimeRange { min: times.max, ..times });
        }
        if stored.is_empty() {
            continue;
        }
        if !computed.get(&labels).is_some_and(|rows| is_subset(&stored, rows)) {
            return Ok(Comparison { has_others: true, ..Comparison::default() });
        }
        missing -= stored.len();
    }
    require_complete(scan.warnings())?;
    let mut rows = Vec::<Batch>::new();
    let mut bytes = BATCH_BYTES;
    for (labels, samples) in computed.iter().filter(|(_, samples)| !samples.is_empty()) {
        if bytes >= BATCH_BYTES {
            rows.push(Batch::default());
            bytes = 0;
        }
        let labels = [&namespace::prefix(name), labels.as_bytes()].concat();
        bytes += rows
            .last_mut()
            .map_or(0, |batch| batch.push(reader.env.engine.key().id(&labels), &labels, samples));
    }
    Ok(Comparison { first, rows, has_missing: missing > 0, has_others: false, _memory: Some(memory) })
}
