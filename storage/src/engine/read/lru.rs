//! An LRU cache of query results with bounded memory.
//!
//! Lock order: a value ▸ a shard. No other lock is taken while the entry list is locked.

use model::{Ledger, Matcher, Pressure, Reservation, Share, varint};
use parking_lot::Mutex;
use std::sync::Arc;

/// Maximum number of entries. A lookup searches them linearly.
const ENTRIES_MAX: usize = 1024;

/// A cached value that grows incrementally and may be evicted at any time.
pub(in crate::engine) trait Cached: Default {
    /// Drops stale parts and returns the remaining size in bytes, or `None` if nothing was added since the last call.
    fn prune(&mut self) -> Option<usize>;
}

/// Returns the key of a query for the label `name`. It does not keep the compiled regular expressions alive.
pub(in crate::engine) fn key<'a>(
    name: Option<&str>,
    selectors: impl IntoIterator<Item = &'a [Matcher]>,
) -> Vec<u8> {
    let mut key = Vec::with_capacity(128);
    let mut put = |tag: u8, text: &str| {
        key.push(tag);
        varint::put(&mut key, text.len() as u64);
        key.extend_from_slice(text.as_bytes());
    };
    name.into_iter().for_each(|name| put(b'n', name));
    for selector in selectors {
        put(b's', "");
        for matcher in selector {
            put(matcher.op as u8, &matcher.name);
            put(b'v', &matcher.value);
        }
    }
    key
}

struct Entry<V> {
    key: Vec<u8>,
    value: Mutex<V>,
}

/// An entry and the size of its key and value.
type SizedEntry<V> = (Arc<Entry<V>>, Reservation);

/// An LRU cache from keys to values.
pub(in crate::engine) struct Lru<V> {
    pub bytes_max: u64,
    ledger: Ledger,
    /// Most recently used last.
    entries: Mutex<Vec<SizedEntry<V>>>,
}

impl<V: Cached> Lru<V> {
    pub fn new(bytes_max: u64, ledger: Ledger) -> Lru<V> {
        Lru { bytes_max, ledger, entries: Mutex::default() }
    }

    /// Calls `update` with the key's cached or default value. Other callers with the same key wait.
    pub fn with_entry<T>(&self, key: Vec<u8>, update: impl FnOnce(&mut V) -> T) -> T {
        let (entry, is_new) = self.get_or_insert(key);
        let mut value = entry.value.lock();
        let found = update(&mut value);
        let bytes = value.prune().or(is_new.then_some(0));
        drop(value);
        if let Some(bytes) = bytes {
            self.set_size(&entry, (entry.key.len() + bytes) as u64);
        }
        found
    }

    pub fn clear(&self) {
        let _dropped_after_unlocking = std::mem::take(&mut *self.entries.lock());
    }

    /// Also returns whether the entry is new.
    fn get_or_insert(&self, key: Vec<u8>) -> (Arc<Entry<V>>, bool) {
        let mut entries = self.entries.lock();
        let found = entries.iter().rposition(|(known, _)| known.key == key);
        let last = match found {
            Some(at) => entries.remove(at),
            None => (Arc::new(Entry { key, value: Mutex::default() }), self.ledger.charge(Share::Caches, 0)),
        };
        let entry = last.0.clone();
        entries.push(last);
        let oldest = (entries.len() > ENTRIES_MAX).then(|| entries.remove(0));
        drop(entries);
        drop(oldest);
        (entry, found.is_none())
    }

    /// Updates an entry's size. Evicts that entry if it alone exceeds the limit or memory is short, and otherwise the
    /// oldest as needed.
    fn set_size(&self, resized: &Arc<Entry<V>>, bytes: u64) {
        let mut entries = self.entries.lock();
        let Some(at) = entries.iter().position(|(known, _)| Arc::ptr_eq(known, resized)) else { return };
        let mut forgotten = Vec::new();
        if bytes > self.bytes_max || self.ledger.pressure() != Pressure::None {
            forgotten.push(entries.remove(at));
        } else {
            entries[at].1.set(bytes);
            let mut total: u64 = entries.iter().map(|(_, size)| size.bytes()).sum();
            let too_many = entries.iter().take_while(|(_, size)| {
                let is_over = total > self.bytes_max;
                total -= size.bytes();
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

    fn touch(cache: &Lru<Heavy>, key: u32, bytes: usize) -> u32 {
        cache.with_entry(key.to_le_bytes().into(), |value| {
            *value = Heavy(bytes.saturating_sub(size_of_val(&key)), value.1 + 1);
            value.1
        })
    }

    #[test]
    fn the_oldest_answers_go_first_and_one_that_is_too_large_goes_alone() {
        let cache = Lru::new(100, Ledger::unlimited());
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
        let cache = Lru::new(1 << 20, Ledger::unlimited());
        assert!((0..2 * ENTRIES_MAX as u32).all(|key| touch(&cache, key, 0) == 1));
        assert_eq!(cache.entries.lock().len(), ENTRIES_MAX);
    }
}
