//! An LRU cache of query results with bounded memory.
//!
//! Lock order: an answer ▸ a shard. No other lock is taken while the entry list is locked.

use parking_lot::Mutex;
use std::sync::Arc;

/// Maximum number of entries. A lookup searches them linearly.
const QUESTIONS_MAX: usize = 1024;

/// A cached value that grows incrementally and may be evicted at any time.
pub(super) trait Answer: Default {
    /// Drops stale parts and returns the remaining size in bytes, or `None` if nothing was added since the last call.
    fn tidy(&mut self) -> Option<usize>;
}

struct Entry<Q, A> {
    question: Q,
    answer: Mutex<A>,
}

/// An entry and the size of its answer in bytes.
type Weighed<Q, A> = (Arc<Entry<Q, A>>, usize);

/// An LRU cache from questions (keys) to answers (values).
pub(super) struct Recent<Q, A> {
    bytes_max: usize,
    /// Most recently used last.
    entries: Mutex<Vec<Weighed<Q, A>>>,
}

impl<Q: PartialEq, A: Answer> Recent<Q, A> {
    pub fn new(bytes_max: u64) -> Recent<Q, A> {
        Recent { bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX), entries: Mutex::default() }
    }

    /// Calls `ask` with the question and its cached or default answer. Other callers with the same question wait.
    pub fn ask<T>(&self, question: Q, ask: impl FnOnce(&Q, &mut A) -> T) -> T {
        let entry = self.recall(question);
        let mut answer = entry.answer.lock();
        let found = ask(&entry.question, &mut answer);
        let bytes = answer.tidy();
        drop(answer);
        if let Some(bytes) = bytes {
            self.weigh(&entry, bytes);
        }
        found
    }

    fn recall(&self, question: Q) -> Arc<Entry<Q, A>> {
        let mut entries = self.entries.lock();
        let last = match entries.iter().rposition(|(known, _)| known.question == question) {
            Some(at) => entries.remove(at),
            None => (Arc::new(Entry { question, answer: Mutex::default() }), 0),
        };
        let entry = last.0.clone();
        entries.push(last);
        let oldest = (entries.len() > QUESTIONS_MAX).then(|| entries.remove(0));
        drop(entries);
        drop(oldest);
        entry
    }

    /// Updates an entry's size. Evicts that entry if it alone exceeds the limit, and otherwise the oldest as needed.
    fn weigh(&self, weighed: &Arc<Entry<Q, A>>, bytes: usize) {
        let mut entries = self.entries.lock();
        let Some(at) = entries.iter().position(|(known, _)| Arc::ptr_eq(known, weighed)) else { return };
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

    /// An answer with a given size in bytes and a count of its uses.
    #[derive(Default)]
    struct Heavy(usize, u32);

    impl Answer for Heavy {
        fn tidy(&mut self) -> Option<usize> {
            Some(self.0)
        }
    }

    fn ask(recent: &Recent<u32, Heavy>, question: u32, bytes: usize) -> u32 {
        recent.ask(question, |_, answer| {
            *answer = Heavy(bytes, answer.1 + 1);
            answer.1
        })
    }

    #[test]
    fn the_oldest_answers_go_first_and_one_that_is_too_large_goes_alone() {
        let recent = Recent::new(100);
        assert_eq!([1, 2, 3].map(|question| ask(&recent, question, 30)), [1; 3]);
        assert_eq!(ask(&recent, 1, 30), 2);
        assert_eq!(ask(&recent, 4, 101), 1);
        assert_eq!(ask(&recent, 4, 40), 1);
        // That exceeded the limit, and evicted entry 2 as the least recently used.
        assert_eq!([1, 3, 4].map(|question| ask(&recent, question, 20)), [3, 2, 2]);
        assert_eq!(ask(&recent, 2, 20), 1);
    }

    #[test]
    fn questions_without_answers_are_bounded_too() {
        let recent = Recent::new(100);
        assert!((0..2 * QUESTIONS_MAX as u32).all(|question| ask(&recent, question, 0) == 1));
        assert_eq!(recent.entries.lock().len(), QUESTIONS_MAX);
    }
}
