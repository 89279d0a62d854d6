//! Connects the repair state machine to the node.

use super::background::Background;
use super::control;
use super::shared::{Data, Shared};
use cluster_control::Event;
use cluster_core::machine::Now;
use cluster_core::peer::Kind;
use cluster_core::{Feature, jobs};
use cluster_replication::bootstrap;
use cluster_replication::repair::{Done, Notice, Repair, RepairWork, Report, perform};
use std::sync::Arc;

const TICK_MS: u64 = 200;

impl Background for Repair {
    type Work = RepairWork;
    type Done = Done;
    type Notice = Notice;
    type Report = Report;

    const NAME: &str = "repair";
    const KIND: Kind = Kind::Repair;

    fn perform(_: &Shared, data: &Data, local: RepairWork) -> Done {
        perform(&*data.replica, local)
    }

    async fn report(shared: &Arc<Shared>, data: &Data, report: Report) {
        match report {
            Report::Copied(copied) => {
                // The leader stops reserving room for a complete copy, so it must first see the copy on the disk.
                control::report(shared.clone()).await;
                shared.tell_control(Event::Copied(copied)).await;
            }
            Report::Fetch(period) => {
                // Bootstrap may itself be waiting for room in the queue of repair.
                let notices = data.bootstrap.clone();
                shared
                    .performer
                    .spawn(Box::pin(async move { _ = notices.send(bootstrap::Notice::Fetch(period)).await }));
            }
        }
    }

    fn observe(&mut self, shared: &Shared) {
        self.set_upgraded(shared.peers_with(Feature::RepairSums));
    }

    fn publish(&self, now: Now, data: &Data) {
        *data.repaired.lock() = self.progress(now);
        *data.copy_failure.lock() = self.copy_failure().map(|why| jobs::cut(why.to_owned()));
        *data.exhausted.lock() = self.exhausted().collect();
        let mut compared = data.compared.lock();
        compared.clear();
        compared.extend(self.compared());
    }

    fn next_tick_ms(&self, now_ms: u64) -> u64 {
        now_ms + TICK_MS
    }
}
