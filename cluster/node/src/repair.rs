//! Connects the repair state machine to the node.

use super::background::Background;
use super::shared::{Data, Shared};
use cluster_control::Event;
use cluster_core::machine::Now;
use cluster_core::peer::Kind;
use cluster_replication::repair::{Copied, Done, Notice, Repair, RepairWork, perform};
use std::sync::Arc;

const TICK_MS: u64 = 200;

impl Background for Repair {
    type Work = RepairWork;
    type Done = Done;
    type Notice = Notice;
    type Report = Copied;

    const NAME: &str = "repair";
    const KIND: Kind = Kind::Repair;

    fn perform(_: &Shared, data: &Data, local: RepairWork) -> Done {
        perform(&*data.replica, local)
    }

    async fn report(shared: &Arc<Shared>, _: &Data, copied: Copied) {
        shared.tell_control(Event::Copied(copied)).await;
    }

    fn publish(&self, now: Now, data: &Data) {
        *data.repaired.lock() = self.progress(now);
        *data.exhausted.lock() = self.exhausted().collect();
        let mut compared = data.compared.lock();
        compared.clear();
        compared.extend(self.compared());
    }

    fn next_tick_ms(&self, now_ms: u64) -> u64 {
        now_ms + TICK_MS
    }
}
