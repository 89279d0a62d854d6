//! The cold tier: moves the values of old blocks to a location, and back.
//!
//! ```text
//! request ─► settings ─► control plane ─► pass, on every node ─► upload     a shard's steward writes, another node verifies
//!                        (`cluster_core::cold`)               ├► replica    exchanges blocks and stubs
//!                                                             └► steward    retires, releases and deletes objects
//! query ─► engine ─► bucket
//! ```
//!
//! A pass compares the catalogue with the local blocks, and does what is due. It keeps no state that matters, so any step
//! may be interrupted. `docs/format/cold.md` has the layout, and `docs/decisions/0022-cold-tier.md` the reasons.
//!
//! Invariants:
//! * A pass that has nothing to do makes no request, apart from the scrub.
//! * An object is released, and later deleted, only after every replica of its shard has reported no stub and no damage.
//! * An unavailable location changes nothing in the catalogue.

mod bucket;
mod pass;
mod peers;
mod probe;
mod replica;
mod requests;
mod steward;
mod upload;

pub use bucket::{Runtime, Traffic, connect};

use crate::Service;
use api::{Problem, ProblemKind};
use bucket::Bucket;
use cluster_core::cold::{Cold, Event, Tick};
use cluster_core::state::Command;
use cluster_node::{Node, Subject};
use database::Shards;
use model::TimeRange;
use model::downsample::DAY_MS;
use parking_lot::Mutex;
use pass::{Memory, Pass};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::Engine;

/// Interval at which the control state is checked for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Bounds of the interval between passes that no change has caused.
const PASS_INTERVAL_MIN: Duration = Duration::from_secs(1);
const PASS_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Number of ticks in a grace period, and their maximum length. A new leader loses one.
const TICKS: u32 = 8;
const TICK_MAX: Duration = Duration::from_mins(15);

/// Time over which the growth of the blocks is measured, and the longest forecast that is worth a message.
const GROWTH_MS: i64 = 7 * DAY_MS;
const DAYS_MAX: f64 = 1_000.0;

/// One node's part in the cold tier. The methods for requests block.
pub struct Tier {
    backups: Arc<Service>,
    shards: Shards,
    bucket: Arc<Bucket>,
    /// The size of the cache on disk, once the engine is connected.
    connected: Mutex<Option<u64>>,
    memory: Mutex<Memory>,
    /// The key of the object whose stub is being created.
    creating: Mutex<Option<u128>>,
    /// The keys of the objects that have the digest of a local block, but other pages.
    unlike: Mutex<BTreeSet<u128>>,
    /// The error of the last pass.
    failure: Mutex<Option<String>>,
}

impl Tier {
    /// Connects the engine to its objects. Sends no request.
    pub fn new(backups: Arc<Service>) -> Arc<Tier> {
        let node = &backups.parts.cluster;
        let tier = Arc::new(Tier {
            shards: backups.parts.database.local.shards(),
            bucket: Bucket::new(backups.parts.access.clone(), Arc::new(Arc::downgrade(node))),
            connected: Mutex::default(),
            memory: Mutex::default(),
            creating: Mutex::default(),
            unlike: Mutex::default(),
            failure: Mutex::default(),
            backups,
        });

        let weak = Arc::downgrade(&tier);
        tier.node().answer_about(Subject::Cold, move |question| weak.upgrade()?.answer(question));
        tier.bucket.add_locations(tier.engine().cold_locations().unwrap_or_default());
        if let Err(error) = tier.configure() {
            tracing::warn!(%error, "cannot prepare the cache of the cold tier");
        }
        tier
    }

    fn node(&self) -> &Arc<Node> {
        &self.backups.parts.cluster
    }

    fn engine(&self) -> &Arc<Engine> {
        self.shards.engine()
    }

    fn settings(&self) -> database::Settings {
        self.backups.parts.database.env.settings()
    }

    /// Returns the totals of the reads of cold values.
    pub fn traffic(&self) -> Traffic {
        Traffic { cache_bytes: self.engine().cold_cache_bytes(), ..self.bucket.traffic() }
    }

    /// Returns the reason why the last pass has failed, if that needs attention.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// Returns the problem of this node with the tier, if it has one.
    pub fn problem(&self) -> Option<Problem> {
        let cause = self.failure()?;
        let fix = "check the location, its credentials and the disk; until then no block moves, and queries of cold time may fail";
        Some(Problem::new(ProblemKind::ColdFailing, format!("the cold tier fails: {cause}"), fix))
    }

    /// Passes the locations and the limits to the engine. Returns whether any location is known.
    fn configure(&self) -> crate::Result<bool> {
        let view = self.node().view();
        let stores = view.details.cold.iter().flat_map(|cold| &cold.stores);
        self.bucket.add_locations(stores.map(|store| (store.owner.get(), store.location.clone())));
        if self.bucket.locations().is_empty() {
            return Ok(false);
        }

        let settings = self.settings();
        self.engine().limit_cold_reads(settings.query_cold_bytes_max);
        let cache_bytes = settings.cold_cache_bytes_max;
        if self.connected.lock().replace(cache_bytes) != Some(cache_bytes) {
            self.engine().connect_bucket(self.bucket.clone(), cache_bytes)?;
        }
        Ok(true)
    }

    /// Runs the passes, and counts the grace periods as the leader, until the node stops.
    pub async fn run(self: Arc<Self>) {
        let mut stopped = self.backups.parts.stopped.clone();
        tokio::select! { biased;
            // A pass ends at its next wait, and may be interrupted anywhere.
            _ = stopped.wait_for(|stopped| *stopped) => {}
            () = self.run_passes() => {}
            () = self.count_time() => {}
        }
    }

    async fn run_passes(self: &Arc<Self>) {
        let env = &self.backups.parts.database.env;
        let progress = || {
            self.node().view().details.cold.as_ref().map(|cold| (cold.revision, cold.clock_ms, cold.setting))
        };
        loop {
            let before = progress();
            if before.is_some() || !self.bucket.locations().is_empty() {
                let tier = self.clone();
                let _ = env.blocking("cold tier", move || tier.pass()).await;
            }

            let interval = self.tick().clamp(PASS_INTERVAL_MIN, PASS_INTERVAL_MAX);
            let next = env.now() + interval;
            // After a failure, the changes of other nodes must not cause a stream of attempts.
            let is_failing = self.failure.lock().is_some();
            while env.now() < next && (is_failing || progress() == before) {
                env.sleep(if before.is_some() { POLL_INTERVAL } else { PASS_INTERVAL_MIN }).await;
            }
        }
    }

    fn pass(&self) {
        let memory = std::mem::take(&mut *self.memory.lock());
        let (memory, failure) = Pass::new(self, memory).run();
        *self.memory.lock() = memory;
        *self.failure.lock() = failure.map(|cause| match self.days_until_full() {
            Some(days) => {
                format!("{cause}; at the rate of the last days, this node's disk is full in {days:.0} days")
            }
            None => cause,
        });
    }

    /// Extrapolates the growth of the local blocks, which stay while the tier fails.
    fn days_until_full(&self) -> Option<f64> {
        let now = self.backups.parts.clock.now().0;
        let recent = TimeRange::new(now - GROWTH_MS, now);
        let mut blocks = self.engine().blocks();
        blocks.retain(|block| recent.hull(block.span) == recent);

        let span = blocks.iter().map(|block| block.span).reduce(TimeRange::hull)?;
        let days = (now - span.min.0).max(1) as f64 / DAY_MS as f64;
        let bytes_per_day = blocks.iter().map(|block| block.data_bytes()).sum::<u64>() as f64 / days;
        Some(self.engine().usable_bytes().ok()? as f64 / bytes_per_day).filter(|days| *days < DAYS_MAX)
    }

    fn tick(&self) -> Duration {
        (self.settings().retention_grace / TICKS).clamp(POLL_INTERVAL, TICK_MAX)
    }

    /// Returns the value of [`Change::grace_ms`](cluster_core::cold::Change). A part of the first tick has passed before.
    fn grace_ms(&self) -> u64 {
        (self.settings().retention_grace + self.tick()).as_millis() as u64
    }

    /// Proposes a tick after each interval in which this node has led, and a period has waited.
    async fn count_time(&self) {
        let env = &self.backups.parts.database.env;
        let waiting = || {
            let view = self.node().view();
            let waits = |cold: &&Cold| cold.periods().any(|(_, period)| !cold.is_due(period));
            let cold = view.details.cold.as_ref().filter(|_| view.leader == Some(view.me)).filter(waits);
            cold.map(|cold| cold.clock_ms)
        };
        loop {
            let Some(from_ms) = waiting() else {
                env.sleep(PASS_INTERVAL_MIN).await;
                continue;
            };

            let tick = self.tick();
            env.sleep(tick).await;
            if waiting() == Some(from_ms) {
                let change = Event::Tick(Tick { from_ms, elapsed_ms: tick.as_millis() as u64 }).into();
                // Without a leader the grace period lasts longer.
                let _ = self.node().propose(Command::ChangeCold { change }).await;
                let _ = self.node().catch_up().await;
            }
        }
    }
}
