//! How often a read is tried while the placement changes.

/// How often a read that met an older or newer placement is tried.
const ATTEMPTS: u32 = 4;

/// How long is waited before it is tried again.
const AGAIN_AFTER_MS: u64 = 100;

/// The tries of one read.
#[derive(Clone, Copy, Debug)]
pub struct Attempts {
    made: u32,
    deadline_ms: u64,
}

impl Attempts {
    /// Of a read that may take until then.
    pub fn until(deadline_ms: u64) -> Attempts {
        Attempts { made: 0, deadline_ms }
    }

    /// How many tries are over.
    pub fn made(&self) -> u32 {
        self.made
    }

    /// When all tries have to be over.
    pub fn deadline_ms(&self) -> u64 {
        self.deadline_ms
    }

    /// A try is over. Gives after how long the next one begins, under the view of that moment; `None`: what it came to stands. A try is behind if a replica
    /// works under another placement.
    pub fn again_after_ms(&mut self, is_behind: bool, now_ms: u64) -> Option<u64> {
        self.made += 1;
        let is_time = self.deadline_ms.saturating_sub(now_ms) > AGAIN_AFTER_MS;
        (is_behind && is_time && self.made < ATTEMPTS).then_some(AGAIN_AFTER_MS)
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
            while let Some(after_ms) = attempts.again_after_ms(is_behind, now_ms) {
                now_ms += after_ms;
                count += 1;
            }
            count
        };
        assert_eq!(
            [tries(false, 10_000), tries(true, 10_000), tries(true, 250), tries(true, 0)],
            [1, 4, 3, 1]
        );
    }
}
