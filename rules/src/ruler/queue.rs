//! Orders the notifications that wait for one Alertmanager.
//!
//! Namespaces take turns. Within one, the alert that was delivered longest ago comes first, so new alerts precede repeats,
//! and a slow Alertmanager gets every alert eventually. Among equals, alert names take turns.

use crate::Notification;
use model::{Labels, Reservation};
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// Time after its last notification for which the delivery of an alert is remembered.
const MEMORY_MS: i64 = 600_000;

pub(super) type Queued = Arc<(Notification, Reservation)>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// The number of the batch that last delivered the alert in its current state.
    delivered: Option<u64>,
    /// Number of alerts of the same name that came before it in its turn.
    rank: usize,
    arrival: u64,
}

/// The newest notification of each alert of one namespace.
#[derive(Default)]
struct Lane {
    waiting: BTreeMap<Position, Queued>,
    positions: HashMap<Labels, Position>,
    /// The number of the last batch with a part of this lane.
    served: u64,
}

struct Delivery {
    batch: u64,
    notified_ms: i64,
}

#[derive(Default)]
pub(super) struct Queue {
    lanes: BTreeMap<Arc<str>, Lane>,
    /// By the hash of an alert and its state.
    deliveries: HashMap<u64, Delivery>,
    hasher: RandomState,
    arrivals: u64,
    batches: u64,
}

fn state(one: &Notification) -> (&Labels, i64, bool) {
    let is_resolved = one.ends_ms <= one.expires_ms;
    (&one.labels, one.starts_ms, is_resolved)
}

impl Queue {
    /// Adds the notifications of one turn. Each replaces an older one of its alert.
    pub fn push(&mut self, namespace: &str, turn: &[Queued]) {
        let lane = self.lanes.entry(namespace.into()).or_default();
        let mut ranks = BTreeMap::new();
        for queued in turn {
            let new = &queued.0;
            if let Some(old) = lane.positions.get(&new.labels) {
                // A renewal cannot begin an alert.
                if new.is_renewal && !lane.waiting[old].0.is_renewal {
                    continue;
                }
                lane.waiting.remove(old);
            }
            let delivered = self.deliveries.get_mut(&self.hasher.hash_one(state(new))).map(|delivery| {
                delivery.notified_ms = new.expires_ms;
                delivery.batch
            });
            let rank = *ranks.entry(new.labels.get("alertname")).and_modify(|rank| *rank += 1).or_insert(0);
            self.arrivals += 1;
            let position = Position { delivered, rank, arrival: self.arrivals };
            lane.positions.insert(new.labels.clone(), position);
            lane.waiting.insert(position, queued.clone());
        }
    }

    /// Drops the notifications that have expired, and returns their number.
    pub fn expire(&mut self, now_ms: i64) -> u64 {
        let mut count = 0;
        self.lanes.retain(|_, lane| {
            for (_, queued) in lane.waiting.extract_if(.., |_, queued| queued.0.expires_ms < now_ms) {
                lane.positions.remove(&queued.0.labels);
                count += 1;
            }
            !lane.waiting.is_empty()
        });
        self.deliveries.retain(|_, delivery| now_ms - delivery.notified_ms < MEMORY_MS);
        count
    }

    /// Returns the next notifications with their namespaces. They stay in the queue until [`Queue::finish`].
    pub fn batch(&mut self, len_max: usize) -> Vec<(Arc<str>, Queued)> {
        self.batches += 1;
        let mut lanes = Vec::from_iter(self.lanes.iter_mut().filter(|(_, lane)| !lane.waiting.is_empty()));
        lanes.sort_by_key(|(_, lane)| lane.served);
        lanes.iter_mut().take(len_max).for_each(|(_, lane)| lane.served = self.batches);
        let mut lanes = Vec::from_iter(lanes.iter().map(|(name, lane)| (*name, lane.waiting.values())));
        let mut batch = Vec::new();
        while batch.len() < len_max && !lanes.is_empty() {
            lanes.retain_mut(|(name, rest)| {
                rest.next().map(|one| batch.push((name.clone(), one.clone()))).is_some()
            });
        }
        batch.truncate(len_max);
        batch
    }

    /// Removes a notification that needs no further attempt, unless a newer one has replaced it.
    pub fn finish(&mut self, namespace: &str, queued: &Queued) {
        let delivery = Delivery { batch: self.batches, notified_ms: queued.0.expires_ms };
        self.deliveries.insert(self.hasher.hash_one(state(&queued.0)), delivery);
        if let Some(lane) = self.lanes.get_mut(namespace)
            && let Some(position) = lane.positions.get(&queued.0.labels)
            && Arc::ptr_eq(&lane.waiting[position], queued)
        {
            lane.waiting.remove(position);
            lane.positions.remove(&queued.0.labels);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Ledger, Share};

    /// Returns alerts with the given ids, whose first letter is the name.
    fn alerts(ids: &str, change: impl Fn(&mut Notification)) -> Vec<Queued> {
        let alert = |id: &str| {
            let mut one = Notification {
                labels: Labels::from_pairs([("alertname", &id[..1]), ("id", id)]).unwrap(),
                annotations: BTreeMap::new(),
                starts_ms: 0,
                ends_ms: 240_000,
                generator_url: String::new(),
                expires_ms: 30_000,
                is_renewal: false,
            };
            change(&mut one);
            Arc::new((one, Ledger::new(1 << 20).charge(Share::Caches, 0)))
        };
        ids.split(' ').map(alert).collect()
    }

    fn firing(ids: &str) -> Vec<Queued> {
        alerts(ids, |_| {})
    }

    fn deliver(queue: &mut Queue, len: usize) -> String {
        let batch = queue.batch(len);
        batch.iter().for_each(|(namespace, one)| queue.finish(namespace, one));
        Vec::from_iter(batch.iter().map(|(_, one)| one.0.labels.get("id").unwrap())).join(" ")
    }

    #[test]
    fn namespaces_and_names_take_turns() {
        let mut queue = Queue::default();
        queue.push("a", &firing("a1 a2 a3 p1"));
        queue.push("b", &firing("b1 b2"));
        assert_eq!([1, 1, 9, 9].map(|len| deliver(&mut queue, len)), ["a1", "b1", "p1 b2 a2 a3", ""]);
    }

    #[test]
    fn new_and_changed_alerts_precede_repeats() {
        let mut queue = Queue::default();
        queue.push("a", &firing("a1 a2 a3"));
        assert_eq!(deliver(&mut queue, 2), "a1 a2");
        assert_eq!(queue.expire(30_001), 1);
        queue.push("a", &firing("a1 a2 a3"));
        queue.push("a", &alerts("a2", |one| one.ends_ms = 1));
        assert_eq!(deliver(&mut queue, 9), "a2 a3 a1");
    }

    #[test]
    fn a_change_during_a_request_is_sent_afterwards() {
        let mut queue = Queue::default();
        queue.push("a", &firing("a1"));
        let sent = queue.batch(1);
        queue.push("a", &alerts("a1", |one| one.ends_ms = 1));
        queue.finish("a", &sent[0].1);
        assert_eq!(queue.batch(1)[0].1.0.ends_ms, 1);
    }

    #[test]
    fn a_renewal_does_not_replace_an_undelivered_alert() {
        let mut queue = Queue::default();
        queue.push("a", &firing("a1"));
        queue.push("a", &alerts("a1", |one| one.is_renewal = true));
        assert!(!queue.batch(1)[0].1.0.is_renewal);
    }
}
