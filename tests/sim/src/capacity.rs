//! The sizes of a node's buffers and queues. With the product's sizes, no simulated load would fill them.

use crate::random::{Random, mix};
use cluster_control::ControlError;
use cluster_node::performer::Queue;
use model::Busy;

/// Percentage of the seeds in which some sizes are small.
const TIGHT_PERCENT: u64 = 30;

/// A buffer or queue whose overflows are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Buffer {
    Log,
    Calls,
    Inputs,
    Notices,
    Hints,
    Lingering,
    /// The memory budget.
    Memory,
}

impl Buffer {
    pub const ALL: [Buffer; 7] = [
        Buffer::Log,
        Buffer::Calls,
        Buffer::Inputs,
        Buffer::Notices,
        Buffer::Hints,
        Buffer::Lingering,
        Buffer::Memory,
    ];
}

impl From<Queue> for Buffer {
    fn from(queue: Queue) -> Buffer {
        match queue {
            Queue::Inputs => Buffer::Inputs,
            Queue::Notices => Buffer::Notices,
            Queue::Hints => Buffer::Hints,
            Queue::Lingering => Buffer::Lingering,
        }
    }
}

/// The sizes in one run. `None` stands for the product's size.
#[derive(Clone, Copy, Debug, Default)]
pub struct Capacities {
    /// Bytes that wait for a commit of the write-ahead log.
    pub log_bytes: Option<usize>,
    /// Pending calls of one kind to one peer.
    pub calls: Option<usize>,
    inputs: Option<usize>,
    notices: Option<usize>,
    /// Bytes of hints that wait for the disk.
    hint_bytes: Option<usize>,
    lingering_bytes: Option<usize>,
    proposals: Option<usize>,
    /// Pending Raft operations of the leader.
    waiting: Option<usize>,
    /// Raft entries between two snapshots.
    raft_entries: Option<usize>,
    suspects: Option<usize>,
    /// Concurrent pulls of a repair.
    pub pulls: Option<usize>,
    /// Concurrent requests and imports of a bootstrap.
    transfers: Option<usize>,
}

impl Capacities {
    pub fn of(seed: u64) -> Capacities {
        let mut rng = Random::new(mix(seed ^ mix(21)));
        if !rng.percent(TIGHT_PERCENT) {
            return Capacities::default();
        }

        let mut draw = |sizes: &[usize]| rng.percent(50).then(|| *rng.pick(sizes));
        Capacities {
            log_bytes: draw(&[64, 512, 2048]),
            calls: draw(&[4, 8, 16]),
            inputs: draw(&[1, 2, 8]),
            notices: draw(&[1, 2]),
            hint_bytes: draw(&[128, 1024]),
            lingering_bytes: draw(&[0, 4096]),
            proposals: draw(&[1, 2, 4]),
            waiting: draw(&[1, 4]),
            raft_entries: draw(&[4, 32]),
            suspects: draw(&[1, 4]),
            pulls: draw(&[1, 2]),
            transfers: draw(&[1, 2]),
        }
    }

    /// Returns whether a request has failed on a buffer that is small in this run.
    pub fn explain(&self, failure: &str) -> bool {
        let refusals = [
            (self.log_bytes, Busy::LogBacklog.to_string()),
            (self.calls, Busy::PeerQueueFull.to_string()),
            (self.calls, "the queue to node".to_owned()),
            (self.proposals, ControlError::Busy.to_string()),
        ];
        refusals.iter().any(|(size, refusal)| size.is_some() && failure.contains(refusal))
    }

    /// Returns whether a command may have timed out on the leader's small queue, whose refusals the asked node retries.
    pub fn explain_timeout(&self, failure: &str) -> bool {
        self.waiting.is_some() && failure.contains("no leader of the control plane answered in time")
    }

    /// Sets the sizes that belong to the cluster node.
    pub fn apply(&self, options: &mut cluster_node::Options) {
        for (size, option) in [
            (self.inputs, &mut options.inputs_max),
            (self.notices, &mut options.notices_max),
            (self.hint_bytes, &mut options.bounds.queue_bytes_max),
            (self.lingering_bytes, &mut options.lingering_bytes_max),
            (self.proposals, &mut options.control.proposals_max),
            (self.waiting, &mut options.control.waiting_max),
            (self.suspects, &mut options.repair.suspects_max),
            (self.pulls, &mut options.repair.pulls_max),
            (self.transfers, &mut options.bootstrap.peer_max),
            (self.transfers, &mut options.bootstrap.under_way_max),
            (self.transfers, &mut options.bootstrap.imports_max),
        ] {
            *option = size.unwrap_or(*option);
        }
        if let Some(entries) = self.raft_entries {
            options.control.raft.snapshot_entries = entries as u64;
        }
    }
}
