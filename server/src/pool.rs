//! A pool of the buffers that remote write requests reuse.

use model::{Batch, Ledger, Reservation, Share};
use parking_lot::Mutex;
use std::sync::Arc;

/// Maximum size of pooled buffers. Larger ones are freed, so a huge request cannot pin its memory.
const BYTES_MAX: u64 = 16 << 20;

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
    /// Creates a pool that holds at most `idle_max` buffers, in at most a quarter of the caches' share.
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
        let pooled: u64 = idle.iter().flat_map(|idle| &idle.memory).map(Reservation::bytes).sum();
        if idle.len() < self.idle_max && pooled + bytes <= self.ledger.limit(Share::Caches) / 4 {
            idle.push(buffers);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_come_back_unless_they_are_too_large_or_too_many() {
        let ledger = Ledger::new(3200);
        let pool = Pool::new(1, ledger.clone());
        let give = |bytes| pool.give(Buffers { body: Vec::with_capacity(bytes), ..Buffers::default() });
        give(40);
        give(50);
        assert_eq!(ledger.used(Share::Caches), 40);
        assert_eq!(pool.take().body.capacity(), 40);
        assert_eq!(pool.take().body.capacity(), 0);
        give(101);
        assert_eq!((pool.take().body.capacity(), ledger.total()), (0, 0));
    }
}
