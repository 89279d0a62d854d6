//! The engine's periodic work: flushes and retention, memory relief, compaction, catalogs and scrubbing.

use super::Retention;
use crate::read::Queries;
use std::sync::Arc;
use std::time::Duration;
use storage::{Compacted, Engine, Maintained, Result};

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between checks for a shortage of memory.
const RELIEF_INTERVAL: Duration = Duration::from_millis(100);
/// Number of bytes that are scrubbed between checks for the end of the node.
const SCRUB_BYTES: u64 = 64 << 20;

/// Callback that returns false once long work should stop.
type Continues<'a> = &'a mut dyn FnMut() -> bool;
type Work = dyn Fn(&Engine, Continues) -> Result<()> + Send;

/// Blocking work that is repeated until the node stops.
pub struct Chore {
    pub name: &'static str,
    /// Delay before each run.
    pub interval: Duration,
    pub is_low_priority: bool,
    pub work: Box<Work>,
}

impl Chore {
    pub(crate) fn all(retention: Arc<Retention>, queries: Arc<Queries>) -> [Chore; 5] {
        let period_ms = common::time::millis(retention.env.settings().scrub_period);
        let catalog = retention.catalog.clone();
        let chore = |name, work: Box<Work>| {
            let catalog = catalog.clone();
            let work: Box<Work> = Box::new(move |engine, continues| {
                // Under an outdated retention, a flush would drop the old samples that a longer one has just admitted.
                catalog.apply_to_engine();
                work(engine, continues)
            });
            Chore { name, interval: MAINTENANCE_INTERVAL, is_low_priority: false, work }
        };
        [
            chore("maintain", Box::new(move |engine, _| maintain(engine, &retention))),
            Chore {
                interval: RELIEF_INTERVAL,
                ..chore("relieve", Box::new(move |engine, _| relieve(engine, &queries)))
            },
            Chore { is_low_priority: true, ..chore("compact", Box::new(compact)) },
            Chore { is_low_priority: true, ..chore("catalog", Box::new(write_catalogs)) },
            chore("scrub", Box::new(move |engine, continues| scrub(engine, period_ms, continues))),
        ]
    }
}

fn maintain(engine: &Engine, retention: &Retention) -> Result<()> {
    retention.apply_size_limit();
    let Maintained { flushed, expired, .. } = engine.maintain()?;
    if flushed > 0 {
        tracing::info!(blocks = flushed, "flushed samples from memory to blocks");
    }
    if expired > 0 {
        tracing::info!(blocks = expired, "removed expired blocks");
    }
    Ok(())
}

fn relieve(engine: &Engine, queries: &Queries) -> Result<()> {
    queries.relieve();
    let done = engine.relieve()?;
    if done != Maintained::default() {
        tracing::info!(blocks = done.flushed, "flushed early to release memory");
    }
    Ok(())
}

fn compact(engine: &Engine, continues: Continues) -> Result<()> {
    let done = engine.compact(continues)?;
    if done != Compacted::default() {
        tracing::info!(from = done.merged, into = done.written, bytes = done.bytes, "merged blocks");
    }
    Ok(())
}

fn write_catalogs(engine: &Engine, continues: Continues) -> Result<()> {
    if engine.postpones_catalogs() { Ok(()) } else { engine.write_catalogs(continues) }
}

fn scrub(engine: &Engine, period_ms: i64, continues: Continues) -> Result<()> {
    let before = engine.scrub_progress();
    let mut budget = storage::pace(engine.clock().now(), period_ms, &before);
    let mut after = before;
    while budget > 0 && after.rounds == before.rounds && continues() {
        after = engine.scrub_step(budget.min(SCRUB_BYTES))?;
        budget = budget.saturating_sub(SCRUB_BYTES);
    }
    if after.damaged > before.damaged {
        tracing::error!(
            "damaged blocks were found on the disk; `sarsen status` lists them, and repair fetches the data from other replicas"
        );
    }
    Ok(())
}
