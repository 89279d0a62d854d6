//! Waiting for conditions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Polls `ask` until it returns `Ok`. Panics with the last error if that takes longer than `bound`.
pub fn until<T>(what: &str, bound: Duration, mut ask: impl FnMut() -> Result<T, String>) -> T {
    let start = Instant::now();
    loop {
        let seen = match ask() {
            Ok(answer) => return answer,
            Err(seen) => seen,
        };
        assert!(start.elapsed() < bound, "waited {bound:?} for {what}; last seen: {seen}");
        // Back off by a twentieth of the elapsed time, so that polling does not starve the process under test of CPU.
        let pause = (start.elapsed() / 20).clamp(Duration::from_millis(5), Duration::from_millis(100));
        std::thread::park_timeout(pause);
    }
}

/// Sets a flag when it is dropped, so that a failing test stops the threads that its scope waits for.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
