//! The fair quota: the rule by which namespaces share a limited space.
//!
//! If entries can be evicted, the [`largest`] namespace loses one. Otherwise the last 5 % of the space are kept for the
//! smaller namespaces ([`admits`]): one namespace can fill 95 %, a second 99 %, a third 99.6 %.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// The part of the space in which large namespaces are refused.
const RESERVE: f64 = 0.05;

/// Returns whether a namespace with the share `own` of a space may grow while the share `free` is left.
pub fn admits_share(free: f64, own: impl FnOnce() -> f64) -> bool {
    free >= RESERVE || free >= 0.0 && own() <= (free / RESERVE).powi(2)
}

/// Returns whether a namespace may grow to the size `own`, which brings all to `total`. One that is alone passes 0.
pub fn admits(total: u64, max: u64, own: impl FnOnce() -> u64) -> bool {
    let share = |size: u64| size as f64 / max.max(1) as f64;
    total <= max && admits_share(share(max - total), || share(own()))
}

/// Returns the namespace whose entries have the greatest total size.
pub fn largest<K: Ord>(entries: impl IntoIterator<Item = (K, u64)>) -> Option<K> {
    let mut totals = BTreeMap::<K, u64>::new();
    entries.into_iter().for_each(|(owner, size)| *totals.entry(owner).or_default() += size);
    totals.into_iter().max_by_key(|(_, size)| *size).map(|(owner, _)| owner)
}

/// A space that is held through [`Claim`]s. Clones share it.
#[derive(Clone, Debug)]
pub struct Quota {
    max: u64,
    used: Arc<Mutex<Used>>,
}

#[derive(Debug, Default)]
struct Used {
    total: u64,
    by_namespace: BTreeMap<String, u64>,
}

/// A part of a [`Quota`], until it is dropped.
#[derive(Debug)]
pub struct Claim {
    quota: Quota,
    namespace: String,
    size: u64,
}

impl Quota {
    pub fn new(max: u64) -> Quota {
        Quota { max, used: Arc::default() }
    }

    /// Returns an empty claim.
    pub fn claim(&self, namespace: &str) -> Claim {
        Claim { quota: self.clone(), namespace: namespace.to_owned(), size: 0 }
    }
}

impl Claim {
    /// Grows to at least `size`. Returns false, and changes nothing, if the quota does not admit that.
    pub fn cover(&mut self, size: u64) -> bool {
        size <= self.size || self.change(size, false)
    }

    /// Sets the size, even beyond the quota.
    pub fn set(&mut self, size: u64) {
        self.change(size, true);
    }

    fn change(&mut self, size: u64, is_forced: bool) -> bool {
        let mut used = self.quota.used.lock().unwrap_or_else(PoisonError::into_inner);
        let own = used.by_namespace.get(&self.namespace).copied().unwrap_or(0) + size - self.size;
        let total = used.total + size - self.size;
        if !is_forced && !admits(total, self.quota.max, || own) {
            return false;
        }
        match own {
            0 => used.by_namespace.remove(&self.namespace),
            _ => used.by_namespace.insert(self.namespace.clone(), own),
        };
        used.total = total;
        self.size = size;
        true
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_greedy_namespaces_leave_room_for_another() {
        let quota = Quota::new(100_000);
        let fill = |number: u32| {
            let mut claim = quota.claim(&number.to_string());
            while claim.cover(claim.size + 1) {}
            claim
        };
        let claims: Vec<Claim> = (0..11).map(fill).collect();
        assert!(claims[0].size >= 95_000 && claims[1].size >= 3_500 && claims[10].size > 0);
        drop(claims);
        assert!(quota.used.lock().unwrap().by_namespace.is_empty());
        assert!(admits(100, 100, || 0) && !admits(101, 100, || 0));
    }
}
