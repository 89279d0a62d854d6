//! A pool of the buffers that remote write requests reuse.

use model::{Batch, Ledger, Reservation, Share};
use parking_lot::Mutex;
use std::sync::Arc;

/// Maximum size of pooled buffers. Larger ones are freed, so a huge request cannot pin its memory.
const BYTES_MAX: u64 = 16 << 20;
/// Size up to which buffers are small. Requests keep theirs while they wait for an fsync, and small ones come from many
/// connections at once.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// Maximum number of small idle buffers.
const SMALL_IDLE_MAX: usize = 64;

#[derive(Default)]
pub struct Buffers {
    pub body: Vec<u8>,
    pub batch: Arc<Batch>,
    /// Counts the capacity as a cache, also while a request uses only a part of it.
    memory: Option<Reservation>,
}

/// A stack of idle buffers.
pub struct Pool {
    idle: Mutex<Vec<Buffers>>,
    idle_max: usize,
    ledger: Ledger,
}

impl Pool {
    /// Creates a pool that holds at most `idle_max` buffers that are not small, and takes at most a quarter of the caches' share.
    pub fn new(idle_max: usize, ledger: Ledger) -> Pool {
        Pool { idle: Mutex::new(Vec::new()), idle_max, ledger }
    }

    /// Returns pooled buffers without clearing them, or new ones if the pool is empty.
    pub fn take(&self) -> Buffers {
        self.idle.lock().pop().unwrap_or_default()
    }

    /// Puts `buffers` back, or drops them if they are too large, the pool is full, or memory is short.
    pub fn give(&self, mut buffers: Buffers) {
        // These rows own further allocations.
        let Batch { histograms, metadata, exemplars, .. } = &*buffers.batch;
        if !(histograms.is_empty() && metadata.is_empty() && exemplars.is_empty()) {
            let Some(batch) = Arc::get_mut(&mut buffers.batch) else { return };
            batch.clear_rows();
        }
        let bytes = (buffers.body.capacity() + buffers.batch.memory()) as u64;
        let memory = buffers.memory.get_or_insert_with(|| self.ledger.charge(Share::Caches, 0));
        if bytes > BYTES_MAX || self.ledger.available(Share::Caches) == 0 || memory.resize(bytes).is_err() {
            return;
        }
        let mut idle = self.idle.lock();
        let sizes = idle.iter().flat_map(|idle| &idle.memory).map(Reservation::bytes);
        let is_small = bytes <= SMALL_BYTES_MAX;
        let alike = sizes.clone().filter(|size| (*size <= SMALL_BYTES_MAX) == is_small).count();
        let alike_max = if is_small { SMALL_IDLE_MAX } else { self.idle_max };
        if alike < alike_max && sizes.sum::<u64>() + bytes <= self.ledger.limit(Share::Caches) / 4 {
            idle.push(buffers);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn give(pool: &Pool, bytes: u64) {
        pool.give(Buffers { body: Vec::with_capacity(bytes as usize), ..Buffers::default() });
    }

    #[test]
    fn buffers_come_back_unless_they_are_too_large_or_too_many() {
        const UNIT: u64 = SMALL_BYTES_MAX;
        let ledger = Ledger::new(3200 * UNIT);
        let pool = Pool::new(1, ledger.clone());
        give(&pool, 40 * UNIT);
        give(&pool, 50 * UNIT);
        assert_eq!(ledger.used(Share::Caches), 40 * UNIT);
        assert_eq!(pool.take().body.capacity() as u64, 40 * UNIT);
        assert_eq!(pool.take().body.capacity(), 0);
        give(&pool, 101 * UNIT);
        assert_eq!((pool.take().body.capacity(), ledger.total()), (0, 0));
    }

    #[test]
    fn small_buffers_have_a_limit_of_their_own() {
        let ledger = Ledger::new(1 << 30);
        let pool = Pool::new(1, ledger.clone());
        for _ in 0..2 * SMALL_IDLE_MAX {
            give(&pool, 10);
        }
        give(&pool, 1 << 20);
        assert_eq!(ledger.used(Share::Caches), 10 * SMALL_IDLE_MAX as u64 + (1 << 20));
    }
}
