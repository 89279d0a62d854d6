//! Announces a lowered retention or size limit while it can be undone.

use crate::config::{Bytes, Setting};
use crate::time::{print_duration_ms, print_rfc3339};
use storage::{Amount, Engine, Lowered, Shortened};

/// Describes the samples that a lowered limit will remove and how to keep them. Returns `None` if there are none.
pub fn shortened_sentence(engine: &Engine) -> Option<String> {
    let Shortened { retention_ms, bytes } = engine.shortened()?;
    let by_time = retention_ms.and_then(|lowered| {
        let (samples, left) = at_stake(engine, &lowered)?;
        let was = lowered.was.map_or("forever".to_owned(), print_duration_ms);
        Some(format!(
            "the retention was shortened: {samples} are hidden, and removed for good after {left} of running time. \
             `sarsen ns apply default retention={was}` brings them back; "
        ))
    });
    let by_size = bytes.and_then(|lowered| {
        let (samples, left) = at_stake(engine, &lowered)?;
        let was = lowered.was.map_or("0".to_owned(), |was| Bytes(was).print());
        Some(format!(
            "`retention_bytes` was lowered: {samples} exceed it, and are removed for good after {left} of running time. \
             Setting it back to {was} keeps them; "
        ))
    });
    let causes: String = by_time.into_iter().chain(by_size).collect();
    (!causes.is_empty()).then(|| causes + "`sarsen ns purge` frees the space now")
}

/// Formats the samples beyond a lowered limit, and the time until they are removed.
fn at_stake<T>(engine: &Engine, lowered: &Lowered<T>) -> Option<(String, String)> {
    let Amount { samples, oldest, .. } = engine.amount_before(lowered.before);
    let left_ms = i64::try_from(lowered.left_ms / 60_000 * 60_000).unwrap_or(i64::MAX).max(60_000);
    Some((format!("{samples} samples from {} on", print_rfc3339(oldest?)), print_duration_ms(left_ms)))
}
