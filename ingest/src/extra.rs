//! Sets labels on every series of a decoded remote write request.
//!
//! The decoders hash label bytes in place and never look at single labels. This is a separate pass, so that requests
//! without extra labels do not pay for it.

use crate::{Limits, Refusal, series};
use model::{Batch, Labels, SeriesKey, labels};

/// Sets `extra` on every series and exemplar of `batch`, replacing labels of the same name. An empty value removes the
/// label. Names must be unique. The series are validated later, when they are stored.
pub fn add_labels(
    batch: &mut Batch,
    extra: &[(String, String)],
    key: SeriesKey,
    limits: &Limits,
) -> Result<(), Refusal> {
    if extra.is_empty() {
        return Ok(());
    }
    let mut extra: Vec<_> = extra.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
    extra.sort_unstable();
    let (mut budget, mut merged) = (limits.budget(), Vec::new());
    for index in 0..batch.series.len() {
        // Malformed labels stay as they are, and are reported when the series is stored.
        if merge(batch.labels(&batch.series[index]), &extra, &mut merged).is_some() {
            budget.take(merged.len())?;
            let one = &mut batch.series[index];
            (one.id, one.checked) = (key.hash(&merged), false);
            (one.labels_at, one.labels_len) = (batch.bytes.len() as u32, merged.len() as u32);
            batch.bytes.extend_from_slice(&merged);
        }
    }
    let mut canonical = Vec::new();
    for mut exemplar in std::mem::take(&mut batch.exemplars) {
        if merge(exemplar.series.as_bytes(), &extra, &mut merged).is_some()
            && let Ok(rewritten) = series::check(&merged, &mut canonical, limits)
        {
            budget.take(merged.len())?;
            exemplar.series = Labels::from_canonical(rewritten.unwrap_or(&merged));
            batch.exemplars.push(exemplar);
        }
    }
    Ok(())
}

/// Replaces the content of `into` with the labels `raw` and the sorted labels `extra`. The result is canonical if `raw`
/// is, so that known series need no validation. Returns `None` if `raw` is malformed.
fn merge(raw: &[u8], extra: &[(&[u8], &[u8])], into: &mut Vec<u8>) -> Option<()> {
    into.clear();
    let mut pending = extra.iter().filter(|(_, value)| !value.is_empty()).peekable();
    for pair in series::pairs(raw) {
        let (name, value) = pair.ok()?;
        while let Some((name, value)) = pending.next_if(|(next, _)| *next <= name) {
            labels::push(into, name, value);
        }
        if extra.binary_search_by_key(&name, |(name, _)| name).is_err() {
            labels::push(into, name, value);
        }
    }
    pending.for_each(|(name, value)| labels::push(into, name, value));
    Some(())
}
