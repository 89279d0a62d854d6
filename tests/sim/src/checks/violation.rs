//! Failed checks.

use std::fmt;

/// A check of the simulator. `docs/design/simulation.md` describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// Reads and lookups return every acknowledged row, and nothing that was not sent.
    Reads,
    /// Acknowledged rows are on enough disks, under the current placement.
    Acknowledgements,
    /// Every read majority of the newest placement has the acknowledged rows.
    Readable,
    /// Durable data survives restarts and bit rot, or is known to be damaged.
    Durability,
    /// No valid row is refused permanently.
    Clocks,
    /// A node that reports SAFE is right.
    Safe,
    /// While one node is sick, the others answer every request, name it, and take its copies.
    Sickness,
    /// No move overfills a node, moves end, and the status tells the truth about the room.
    Room,
    /// Blocks copied from peers are intact.
    CopiedBlocks,
    /// A replica serves only under its own placement, and never from damaged data.
    Replicas,
    /// Moves and removals keep the copies that are needed.
    Moves,
    /// An operation starts once, under the epoch that its request names.
    Operations,
    /// Commands work at a long round trip. Concurrent ones all apply, and a repeated one applies once.
    Commands,
    /// A copy of a running node does not start.
    Identity,
    /// An accepted loss loses only the rows that it announces, and the cluster continues.
    Loss,
    /// A gap covers every lost row, and faults that the cluster tolerates leave none.
    Gaps,
    /// After lasting damage, the rows that some disk still has come back.
    Recovery,
    /// Views, epochs and leaders are consistent.
    ControlPlane,
    /// Blocks are merged although a sender writes old rows.
    Merging,
    /// Acknowledged samples are stored until a deletion or their retention removes them.
    Stored,
    /// Answers have the acknowledged samples, and no others.
    Answers,
    /// A preview measures what its command removes, and its undo works.
    Previews,
    /// A job that reports success has left nothing out.
    Completeness,
    /// A namespace cannot hurt another, and nothing outlives it.
    Isolation,
    /// Rules, summaries and deltas wait for their inputs, and undo no deletion.
    Derivation,
    /// Only its owner removes a backup, and never the last copy of anything.
    Ownership,
    /// Hints stay within their size limit.
    Hints,
    /// Requests that have ended hold no memory.
    Memory,
    /// No alert resolves while its condition holds.
    Resolutions,
    /// The `for` of an alert does not start again.
    Pending,
    /// Every turn of a recording rule is stored, with the right values.
    Recordings,
    /// Alerts reach the Alertmanager, and resolved ones stay so.
    Notifications,
    /// Another node evaluates the rules of one that has failed.
    Takeover,
    /// A request succeeds if its node runs and reaches a majority.
    Availability,
    /// Clients get answers after the faults end.
    Liveness,
    /// Views, placement and digests converge after the faults end.
    Convergence,
    /// At the end, each replica has the right samples.
    Content,
    /// The run does not panic.
    Panic,
}

/// The first failed check of a run.
#[derive(Clone, Debug)]
pub struct Violation {
    pub check: Check,
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.check, self.message)
    }
}
