//! Compares the stored groups of a rollup with those that its raw samples give.

use super::{Reader, Scan, require_complete};
use crate::Error;
use model::labels::METRIC_NAME;
use model::rollup::{Rule, Seam};
use model::{Batch, Labels, Matcher, Reservation, Samples, Sink, TimeRange, merge, namespace};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Size at which a batch of rows is written.
const BATCH_BYTES: usize = 1 << 20;

/// The result of comparing computed rows with the stored ones.
#[derive(Default)]
pub(crate) struct Comparison {
    /// The timestamp of the first computed row.
    pub first: Option<i64>,
    /// The computed rows that are not stored.
    pub missing: Vec<Batch>,
    /// Whether a stored row is not among the computed ones.
    pub has_others: bool,
    _memory: Option<Reservation>,
}

/// Returns the rows of `computed` that are not `stored`, or `None` if `stored` has other rows.
fn missing_rows(computed: &Samples, stored: &Samples) -> Option<Samples> {
    let mut missing = Samples::default();
    let mut floats = stored.timestamps.iter().zip(&stored.values).peekable();
    for (time, value) in computed.timestamps.iter().zip(&computed.values) {
        if floats.next_if(|known| known.0 == time && known.1.to_bits() == value.to_bits()).is_none() {
            merge::push_float(&mut missing, *time, *value, 0);
        }
    }
    let mut histograms = stored.histograms.iter().peekable();
    for row in &computed.histograms {
        if histograms.next_if(|known| known.0 == row.0 && known.2.cmp_conflict(&row.2).is_eq()).is_none() {
            missing.histograms.push(row.clone());
        }
    }
    (floats.next().is_none() && histograms.next().is_none()).then_some(missing)
}

/// Compares the groups of one metric of the namespace `name`.
pub(crate) fn compare(
    reader: &Reader,
    name: &str,
    rule: &Arc<Rule>,
    metric: &str,
    times: TimeRange,
) -> Result<Comparison, Error> {
    let mut computed: BTreeMap<Labels, Samples> = reader.roll_up(rule, metric, times)?;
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
    while let Some(labels) = scan.next(reader, &mut stored)? {
        // An earlier pass may have divided the day elsewhere. Nothing reads the seams that it has left.
        if Seam::of(&labels).is_some() {
            stored.restrict(TimeRange { min: times.max, ..times });
        }
        if stored.is_empty() {
            continue;
        }
        let Some(missing) = computed.get(&labels).and_then(|rows| missing_rows(rows, &stored)) else {
            return Ok(Comparison { has_others: true, ..Comparison::default() });
        };
        computed.insert(labels, missing);
    }
    require_complete(scan.warnings())?;
    let mut missing = Vec::<Batch>::new();
    let mut bytes = BATCH_BYTES;
    for (labels, rows) in computed.iter().filter(|(_, rows)| !rows.is_empty()) {
        if bytes >= BATCH_BYTES {
            missing.push(Batch::default());
            bytes = 0;
        }
        let labels = [&namespace::prefix(name), labels.as_bytes()].concat();
        bytes += missing
            .last_mut()
            .map_or(0, |batch| batch.push(reader.env.engine.key().id(&labels), &labels, rows));
    }
    Ok(Comparison { first, missing, has_others: false, _memory: Some(memory) })
}
