//! An LRU cache of query results with bounded memory.
//!
//! Lock order: a value ▸ a shard. No other lock is taken while the entry list is locked.

use parking_lot::Mutex;
use std::sync::Arc;

/// Maximum number of entries. A lookup searches them linearly.
const ENTRIES_MAX: usize = 1024;

/// A cached value that grows incrementally and may be evicted at any time.
pub(super) trait Cached: Default {
    /// Drops stale parts and returns the remaining size in bytes, or `None` if nothing was added since the last call.
    fn prune(&mut self) -> Option<usize>;
}

struct Entry<K, V> {
    key: K,
    value: Mutex<V>,
}

/// An entry and the size of its value in bytes.
type SizedEntry<K, V> = (Arc<Entry<K, V>>, usize);

/// An LRU cache from keys to values.
pub(super) struct Lru<K, V> {
    bytes_max: usize,
    /// Most recently used last.
    entries: Mutex<Vec<SizedEntry<K, V>>>,
}

impl<K: PartialEq, V: Cached> Lru<K, V> {
    pub fn new(bytes_max: u64) -> Lru<K, V> {
        Lru { bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX), entries: Mutex::default() }
    }

    /// Calls `update` with the key and its cached or default value. Other callers with the same key wait.
    pub fn with_entry<T>(&self, key: K, update: impl FnOnce(&K, &mut V) -> T) -> T {
        let entry = self.get_or_insert(key);
        let mut value = entry.value.lock();
        let found = update(&entry.key, &mut value);
        let bytes = value.prune();
        drop(value);
        if let Some(bytes) = bytes {
            self.set_size(&entry, bytes);
        }
        found
    }

    fn get_or_insert(&self, key: K) -> Arc<Entry<K, V>> {
        let mut entries = self.entries.lock();
        let last = match entries.iter().rposition(|(known, _)| known.key == key) {
            Some(at) => entries.remove(at),
            None => (Arc::new(Entry { key, value: Mutex::default() }), 0),
        };
        let entry = last.0.clone();
        entries.push(last);
        let oldest = (entries.len() > ENTRIES_MAX).then(|| entries.remove(0));
        drop(entries);
        drop(oldest);
        entry
    }

    /// Updates an entry's size. Evicts that entry if it alone exceeds the limit, and otherwise the oldest as needed.
    fn set_size(&self, resized: &Arc<Entry<K, V>>, bytes: usize) {
        let mut entries = self.entries.lock();
        let Some(at) = entries.iter().position(|(known, _)| Arc::ptr_eq(known, resized)) else { return };
        let mut forgotten = Vec::new();
        if bytes > self.bytes_max {
            forgotten.push(entries.remove(at));
        } else {
            entries[at].1 = bytes;
            let mut total: usize = entries.iter().map(|(_, bytes)| bytes).sum();
            let too_many = entries.iter().take_while(|(_, bytes)| {
                let is_over = total > self.bytes_max;
                total -= bytes;
                is_over
            });
            let too_many = too_many.count();
            forgotten.extend(entries.drain(..too_many));
        }
        drop(entries);
        drop(forgotten);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A value with a given size in bytes and a count of its uses.
    #[derive(Default)]
    struct Heavy(usize, u32);

    impl Cached for Heavy {
        fn prune(&mut self) -> Option<usize> {
            Some(self.0)
        }
    }

    fn touch(cache: &Lru<u32, Heavy>, key: u32, bytes: usize) -> u32 {
        cache.with_entry(key, |_, value| {
            *value = Heavy(bytes, value.1 + 1);
            value.1
        })
    }

    #[test]
    fn the_oldest_answers_go_first_and_one_that_is_too_large_goes_alone() {
        let cache = Lru::new(100);
        assert_eq!([1, 2, 3].map(|key| touch(&cache, key, 30)), [1; 3]);
        assert_eq!(touch(&cache, 1, 30), 2);
        assert_eq!(touch(&cache, 4, 101), 1);
        assert_eq!(touch(&cache, 4, 40), 1);
        // Adding entry 4 exceeded the limit, and evicted entry 2 as the least recently used.
        assert_eq!([1, 3, 4].map(|key| touch(&cache, key, 20)), [3, 2, 2]);
        assert_eq!(touch(&cache, 2, 20), 1);
    }

    #[test]
    fn questions_without_answers_are_bounded_too() {
        let cache = Lru::new(100);
        assert!((0..2 * ENTRIES_MAX as u32).all(|key| touch(&cache, key, 0) == 1));
        assert_eq!(cache.entries.lock().len(), ENTRIES_MAX);
    }
}
