//! Warns about a lowered retention or size limit while the change can still be undone.

use common::setting::{Bytes, Setting};

use common::time::{print_duration_ms, print_rfc3339};
use parking_lot::Mutex;
use storage::{Amount, Engine, Lowered, LoweredLimits};

/// Interval between counts of the samples that a lowered limit will remove.
const RECOUNT_MS: u64 = 60_000;

/// Caches the warning about a lowered limit, because counting the affected samples reads the disk. An entry is used
/// only while the engine still has the limits that it describes.
#[derive(Default)]
pub struct Shortening(Mutex<Option<(LoweredLimits, String)>>);

impl Shortening {
    /// Returns the cached warning about a lowered limit, if it is still current.
    pub fn message(&self, engine: &Engine) -> Option<String> {
        self.cached(&engine.shortened()?, 2 * RECOUNT_MS)
    }

    /// Recomputes the warning about a lowered limit if it is outdated, and logs it the first time. Blocks.
    pub fn count(&self, engine: &Engine, namespace: &str) {
        let Some(now) = engine.shortened().filter(|now| self.cached(now, RECOUNT_MS).is_none()) else {
            return;
        };
        let message = describe(engine, namespace, now);
        if let Some(message) = message.as_ref().filter(|_| self.message(engine).is_none()) {
            tracing::warn!("{message}");
        }
        *self.0.lock() = message.map(|message| (now, message));
    }

    fn cached(&self, now: &LoweredLimits, age_ms_max: u64) -> Option<String> {
        let (then, message) = self.0.lock().clone()?;
        let is_current = is_alike(then.retention_ms, now.retention_ms, age_ms_max)
            && is_alike(then.bytes, now.bytes, age_ms_max);
        is_current.then_some(message)
    }
}

/// Returns whether `then` and `now` describe the same change of a limit, observed less than `age_ms_max` apart.
fn is_alike<T: PartialEq>(then: Option<Lowered<T>>, now: Option<Lowered<T>>, age_ms_max: u64) -> bool {
    match (then, now) {
        (Some(then), Some(now)) => {
            let moved_ms = then.before.0.abs_diff(now.before.0).max(then.left_ms.abs_diff(now.left_ms));
            then.was == now.was && moved_ms < age_ms_max
        }
        (then, now) => then.is_none() && now.is_none(),
    }
}

/// Describes the samples that a lowered limit will remove and how to keep them. Returns `None` if there are none.
fn describe(
    engine: &Engine,
    namespace: &str,
    LoweredLimits { retention_ms, bytes }: LoweredLimits,
) -> Option<String> {
    let by_time = retention_ms.and_then(|lowered| {
        let (samples, left) = describe_affected(engine, &lowered)?;
        let was = lowered.was.map_or("forever".to_owned(), print_duration_ms);
        Some(format!(
            "the retention was shortened: {samples} are hidden, and removed for good after {left} of running time. \
             `sarsen ns apply {namespace} retention={was}` brings them back; "
        ))
    });
    let by_size = bytes.and_then(|lowered| {
        let (samples, left) = describe_affected(engine, &lowered)?;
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
fn describe_affected<T>(engine: &Engine, lowered: &Lowered<T>) -> Option<(String, String)> {
    let Amount { samples, oldest, .. } = engine.amount_before(lowered.before);
    let left_ms = i64::try_from(lowered.left_ms / 60_000 * 60_000).unwrap_or(i64::MAX).max(60_000);
    Some((format!("{samples} samples from {} on", print_rfc3339(oldest?.0)), print_duration_ms(left_ms)))
}
