//! The results of commands.

use crate::stop::{Reason, Stop};

/// The result of a successful command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Success without a value.
    Done,
    /// The node's Raft member id.
    Member(u64),
    /// The new placement epoch.
    Epoch(u64),
    /// The id and revision of a record or job.
    Record { id: u64, revision: u64 },
}

/// The category of a [`Refusal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The command is invalid.
    Invalid,
    /// The node, job, namespace or record does not exist.
    NotFound,
    /// The command is stale or conflicts with the current state.
    Conflict,
    /// A size or count limit would be exceeded.
    Limit,
    /// The requesting node's data directory cannot be used.
    Directory(Reason),
}

/// The error for a rejected command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Refusal {
    pub fault: Fault,
    /// Message for the user, with the cause and the remedy.
    pub text: String,
}

impl Refusal {
    pub fn new(fault: Fault, text: impl ToString) -> Refusal {
        Refusal { fault, text: text.to_string() }
    }

    pub fn invalid(text: impl ToString) -> Refusal {
        Refusal::new(Fault::Invalid, text)
    }
}

impl From<Refusal> for Stop {
    fn from(Refusal { fault, text }: Refusal) -> Stop {
        match fault {
            Fault::Directory(reason) => Stop::new(reason, text),
            Fault::Invalid | Fault::NotFound | Fault::Conflict | Fault::Limit => Stop::other(text),
        }
    }
}
