//! Retry policy for reads during a placement change.

/// Maximum number of attempts under one placement. Moves change it every second, so that all attempts of a slow read
/// may be stale. Only the deadline limits those.
const ATTEMPTS: u32 = 6;

/// Delay before the first retry. It doubles, because a busy node may need seconds to store a new placement.
const AGAIN_AFTER_MS: u64 = 100;

/// The attempt counter and deadline of one read.
#[derive(Clone, Copy, Debug)]
pub struct Attempts {
    made: u32,
    /// The epoch of the last attempt, and the number of attempts under it.
    epoch: u64,
    made_in_epoch: u32,
    deadline_ms: u64,
}

impl Attempts {
    pub fn until(deadline_ms: u64) -> Attempts {
        Attempts { made: 0, epoch: 0, made_in_epoch: 0, deadline_ms }
    }

    /// Returns the number of finished attempts.
    pub fn made(&self) -> u32 {
        self.made
    }

    /// Returns the deadline shared by all attempts.
    pub fn deadline_ms(&self) -> u64 {
        self.deadline_ms
    }

    /// Records an attempt that was made under `epoch`. Returns the delay before the next one, or `None` if the result is final.
    /// `is_behind` means that the attempt failed because a replica has a different placement.
    pub fn again_after_ms(&mut self, is_behind: bool, epoch: u64, now_ms: u64) -> Option<u64> {
        self.made += 1;
        self.made_in_epoch = if epoch == self.epoch { self.made_in_epoch + 1 } else { 1 };
        self.epoch = epoch;
        let delay_ms = AGAIN_AFTER_MS << (self.made_in_epoch - 1);
        let is_time = self.deadline_ms.saturating_sub(now_ms) > delay_ms;
        (is_behind && is_time && self.made_in_epoch < ATTEMPTS).then_some(delay_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_tried_again_while_it_is_behind_and_there_is_time() {
        let tries = |is_behind: bool, deadline_ms: u64| {
            let mut attempts = Attempts::until(deadline_ms);
            let (mut now_ms, mut count) = (0, 1);
            while let Some(after_ms) = attempts.again_after_ms(is_behind, 7, now_ms) {
                now_ms += after_ms;
                count += 1;
            }
            count
        };
        assert_eq!(
            [tries(false, 10_000), tries(true, 10_000), tries(true, 350), tries(true, 0)],
            [1, 6, 3, 1]
        );
    }

    #[test]
    fn a_read_outlasts_a_placement_that_arrives_seconds_late() {
        let mut attempts = Attempts::until(30_000);
        let mut now_ms = 0;
        while now_ms < 3_000 {
            now_ms += attempts.again_after_ms(true, 7, now_ms).expect("the read is retried");
        }
    }

    #[test]
    fn a_read_is_retried_until_its_deadline_while_the_placement_changes() {
        let mut attempts = Attempts::until(30_000);
        let last_second =
            (1..).find(|second| attempts.again_after_ms(true, *second, second * 1000).is_none());
        assert_eq!(last_second, Some(30));
    }
}
