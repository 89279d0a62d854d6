//! Creates the node's clock, and warns when other evidence contradicts it or a shortened retention hides samples.

use crate::app::App;
use crate::time;
use model::clock::{Clock, Doubt};
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Interval between clock checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Creates the node's clock, initially unconfirmed. `future_max` is how far in the future a sample may be. Clocks
/// count as agreeing within half of that, because a sender's clock may be off in the opposite direction.
pub fn machine(future_max: Duration) -> Clock {
    let began = Instant::now();
    let running = move || u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    let tolerance_ms = i64::try_from(future_max.as_millis() / 2).unwrap_or(i64::MAX);
    Clock::new(Arc::new(time::now), Arc::new(running), tolerance_ms)
}

/// Returns a message that says what contradicts the clock, the consequence and the fix.
pub fn sentence(doubt: Doubt) -> String {
    format!(
        "{doubt}: until one of them is set right, no sample is refused, hidden or removed because of its age; check the clock (`timedatectl`, NTP)"
    )
}

/// Logs when the clock becomes doubted or stops being doubted, and counts the samples that a lowered limit hides.
/// Runs until `stopped` resolves.
pub async fn watch(app: Arc<App>, stopped: impl Future<Output = ()>) {
    let mut stopped = std::pin::pin!(stopped);
    let mut doubted = None;
    loop {
        let doubt = app.clock.doubt();
        match (doubted, doubt) {
            (before, now) if before == now.map(Doubt::word) => {}
            (_, Some(doubt)) => tracing::warn!("{}", sentence(doubt)),
            (_, None) => tracing::info!("nothing contradicts this machine's clock any more"),
        }
        doubted = doubt.map(Doubt::word);
        if let Some(engine) =
            app.opened().map(|db| db.engine.clone()).filter(|engine| engine.shortened().is_some())
        {
            let app = app.clone();
            // The panic hook logs a panic.
            let _ = tokio::task::spawn_blocking(move || app.shortening.count(&engine)).await;
        }
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            () = &mut stopped => return,
        }
    }
}
