//! A pool of reusable buffers.

use parking_lot::Mutex;

/// A stack of idle values.
pub struct Pool<T> {
    idle: Mutex<Vec<T>>,
    idle_max: usize,
    keep: fn(&T) -> bool,
}

impl<T: Default> Pool<T> {
    /// Creates a pool that holds at most `idle_max` values, and only those for which `keep` returns true.
    pub fn new(idle_max: usize, keep: fn(&T) -> bool) -> Pool<T> {
        Pool { idle: Mutex::new(Vec::new()), idle_max, keep }
    }

    /// Returns a pooled value without clearing it, or a default value if the pool is empty.
    pub fn take(&self) -> T {
        self.idle.lock().pop().unwrap_or_default()
    }

    /// Puts `value` back, or drops it if the pool is full or `keep` rejects it.
    pub fn give(&self, value: T) {
        if (self.keep)(&value) {
            let mut idle = self.idle.lock();
            if idle.len() < self.idle_max {
                idle.push(value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_come_back_unless_they_are_too_large_or_too_many() {
        let pool: Pool<Vec<u8>> = Pool::new(1, |v| v.capacity() <= 100);
        pool.give(Vec::with_capacity(50));
        pool.give(Vec::with_capacity(60));
        assert_eq!(pool.take().capacity(), 50);
        assert_eq!(pool.take().capacity(), 0);
        pool.give(Vec::with_capacity(1000));
        assert_eq!(pool.take().capacity(), 0);
    }
}
