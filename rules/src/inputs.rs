//! Finds the turns of a group for which the recording rules that it reads are behind.

use crate::stored::{CLOCK_SKEW_MS, Checkpoint};
use crate::{Failure, Group, Host};
use std::sync::Arc;

/// Time after the deadline of a turn from which it is no longer expected. Its readers then stop waiting.
const OVERDUE_MS: i64 = 60_000;

pub struct Inputs {
    /// The oldest turn that is still expected.
    expected_from_ms: i64,
    /// The time from which the reader's turns lack an input.
    lacking_ms: i64,
    /// Like `lacking_ms`, for the inputs that are still expected.
    awaited_ms: i64,
}

impl Inputs {
    /// Returns inputs that lack nothing.
    pub fn new(host: &impl Host) -> Inputs {
        let expected_from_ms = host.now_ms() - host.options().wait_ms - OVERDUE_MS;
        Inputs { expected_from_ms, lacking_ms: i64::MAX, awaited_ms: i64::MAX }
    }

    /// Reads the checkpoints of the other groups that `group` reads. One that has no recent checkpoint is expected to
    /// start with the reader, at `created_ms`.
    pub async fn read(host: &impl Host, group: &Group, created_ms: i64) -> Result<Inputs, Failure> {
        let options = host.options();
        let now_ms = host.now_ms();
        let all = host.groups();
        let mut inputs = Inputs::new(host);
        let mut readers = None;
        for other in all.iter().filter(|other| other.hash != group.hash && group.reads(other)) {
            // Groups that read each other's series do not wait.
            if readers.get_or_insert_with(|| readers_of(group, &all)).contains(&other.hash) {
                continue;
            }
            let lead_ms = (group.query_offset_ms(options) - other.query_offset_ms(options)).max(0);
            let from_ms = inputs.expected_from_ms - other.interval_ms;
            match Checkpoint::read(host, other, from_ms, now_ms + CLOCK_SKEW_MS).await? {
                Some(Checkpoint { turn_ms, recorded_ms }) => {
                    inputs.lacking_ms = inputs.lacking_ms.min(other.next_turn(recorded_ms) + lead_ms);
                    inputs.expect(other.next_turn(recorded_ms) + lead_ms);
                    inputs.expect(other.next_turn(turn_ms) + lead_ms);
                }
                None => {
                    inputs.lacking_ms = 0;
                    if created_ms >= inputs.expected_from_ms {
                        inputs.awaited_ms = 0;
                    }
                }
            }
        }
        Ok(inputs)
    }

    /// Records that the reader's turns from `time_ms` on should wait, unless their input is overdue.
    pub fn expect(&mut self, time_ms: i64) {
        if time_ms >= self.expected_from_ms {
            self.awaited_ms = self.awaited_ms.min(time_ms);
        }
    }

    /// Returns whether a turn lacks an input that is still expected.
    pub fn are_behind(&self, turn_ms: i64) -> bool {
        self.awaited_ms <= turn_ms
    }

    /// Returns the time up to which the other groups have recorded all inputs.
    pub fn recorded_ms(&self) -> i64 {
        self.lacking_ms - 1
    }
}

/// Returns the hashes of the groups with recording rules that read `group`, directly or through other groups.
fn readers_of(group: &Group, all: &[Arc<Group>]) -> Vec<u64> {
    let mut readers = Vec::new();
    let mut rest = Vec::from_iter(all.iter().map(Arc::as_ref).filter(|one| !one.recorded.is_empty()));
    let mut unvisited = vec![group];
    while let Some(input) = unvisited.pop() {
        for reader in rest.extract_if(.., |one| one.reads(input)) {
            readers.push(reader.hash);
            unvisited.push(reader);
        }
    }
    readers
}
