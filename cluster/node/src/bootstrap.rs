//! Connects the bootstrap state machine to the node.

use super::background::Background;
use super::performer::Thread;
use super::shared::{Data, Shared};
use cluster_core::machine::Now;
use cluster_core::peer::Kind;
use cluster_replication::bootstrap::{
    Bootstrap, BootstrapWork, Done, Filled, Notice, Progress, Report, perform,
};
use cluster_replication::repair;
use std::sync::Arc;

/// Tick interval while shards are bootstrapping. The rate limiter releases transfers on ticks.
const BUSY_TICK_MS: u64 = 50;
const IDLE_TICK_MS: u64 = 500;

impl Background for Bootstrap {
    type Work = BootstrapWork;
    type Done = Done;
    type Notice = Notice;
    type Report = Report;

    const NAME: &str = "bootstrap";
    const KIND: Kind = Kind::Bootstrap;

    fn perform(_: &Shared, data: &Data, local: BootstrapWork) -> Done {
        perform(&*data.replica, local)
    }

    async fn report(shared: &Arc<Shared>, data: &Data, report: Report) {
        match report {
            Report::Filled(Filled { shard, since, blocks, bytes, missed, failure }) => {
                tracing::debug!(
                    shard = shard.0,
                    blocks,
                    bytes,
                    missed,
                    failure = failure.as_deref(),
                    "finished copying the blocks of a shard"
                );
                // One cause usually affects many shards, so only a new cause is logged.
                let previous = std::mem::replace(&mut *shared.fill_failure.lock(), failure.clone());
                if let Some(why) = failure.filter(|why| previous.as_ref() != Some(why)) {
                    tracing::warn!(%why, "cannot copy the blocks of some shards; fetching their rows instead");
                }
                // The send fails only if the node is stopping.
                let _ = data.repair.send(repair::Notice::Filled { shard, since }).await;
            }
            Report::Fetched { token, samples } => {
                let _ = data.repair.send(repair::Notice::Fetched { token, samples }).await;
            }
            Report::Forget(shards) => {
                let node = shared.clone();
                let forget = move || shards.into_iter().for_each(|(shard, since)| node.forget(shard, since));
                shared.performer.work(Thread::Any, Box::new(forget));
            }
        }
    }

    fn publish(&self, _: Now, data: &Data) {
        *data.filled.lock() = (self.progress(), self.copies());
    }

    fn next_tick_ms(&self, now_ms: u64) -> u64 {
        let Progress { waiting, running, .. } = self.progress();
        now_ms + if waiting + running > 0 { BUSY_TICK_MS } else { IDLE_TICK_MS }
    }
}
