//! The node's single memory budget.
//!
//! Everything whose size depends on input holds a [`Reservation`] in the [`Ledger`], taken before it allocates. Each
//! [`Share`] has a limit of its own. The limits add up to more than the budget, so relief begins as the total rises:
//!
//! ```text
//! total above 12/16 of the budget   caches shrink                                 Pressure::Caches
//!             13/16                 the head flushes and releases idle series     Pressure::Head
//!             14/16                 the largest query fails                       Account::revoked
//!             15/16                 new series and maintenance wait
//!             16/16                 write requests wait
//! ```
//!
//! The ledger never blocks and frees nothing itself: owners observe the pressure and react. Its counters are shared by
//! all threads, so reserve per request, batch or column, never per sample.

use crate::{Busy, Error};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Poll, Waker};

/// The configuration key from which the budget is derived.
pub const KEY: &str = "limits.memory_bytes_max";

/// The purpose of a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// Recent samples, their series and their index.
    Head,
    /// Data that can be dropped at any time and read or computed again.
    Caches,
    /// Flushes, compaction, replay, repair and bootstrap.
    Maintenance,
    /// Bodies and decoded batches of write requests.
    Writes,
    /// Parameters, regular expressions, columns, fetched rows and answers of read requests.
    Queries,
}

impl Share {
    pub const ALL: [Share; 5] =
        [Share::Head, Share::Caches, Share::Maintenance, Share::Writes, Share::Queries];

    pub fn as_str(self) -> &'static str {
        match self {
            Share::Head => "head",
            Share::Caches => "caches",
            Share::Maintenance => "maintenance",
            Share::Writes => "writes",
            Share::Queries => "queries",
        }
    }

    /// Maximum size of the share, in sixteenths of the budget.
    fn limit(self) -> u64 {
        match self {
            Share::Head => 8,
            Share::Caches => 2,
            Share::Maintenance => 4,
            Share::Writes => 8,
            Share::Queries => 10,
        }
    }

    /// The total of all shares above which this one cannot grow, in sixteenths of the budget.
    fn ceiling(self) -> u64 {
        match self {
            Share::Caches => 12,
            Share::Queries => 14,
            Share::Head | Share::Maintenance => 15,
            Share::Writes => 16,
        }
    }
}

/// The relief that storage should provide. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    None,
    /// Caches should shrink.
    Caches,
    /// The head should flush and release idle series.
    Head,
}

/// Counts reserved bytes against a budget. Clones share the counts. The default is unlimited.
#[derive(Clone, Debug)]
pub struct Ledger(Arc<Totals>);

#[derive(Debug, Default)]
struct Totals {
    budget: u64,
    used: [AtomicU64; Share::ALL.len()],
    /// The accounts of [`Share::Queries`], which can be revoked.
    queries: Mutex<Vec<Weak<Balance>>>,
}

impl Default for Ledger {
    fn default() -> Ledger {
        Ledger::unlimited()
    }
}

impl Ledger {
    pub fn new(budget_bytes: u64) -> Ledger {
        Ledger(Arc::new(Totals { budget: budget_bytes, ..Totals::default() }))
    }

    /// Creates a ledger that counts, but refuses no amount that could be allocated.
    pub fn unlimited() -> Ledger {
        Ledger::new(1 << 56)
    }

    pub fn budget(&self) -> u64 {
        self.0.budget
    }

    /// Returns the maximum number of bytes that `share` can reserve.
    pub fn limit(&self, share: Share) -> u64 {
        self.sixteenths(share.limit())
    }

    pub fn used(&self, share: Share) -> u64 {
        self.0.used[share as usize].load(Relaxed)
    }

    /// Returns the bytes in use by all shares.
    pub fn total(&self) -> u64 {
        Share::ALL.into_iter().map(|share| self.used(share)).sum()
    }

    /// Returns the number of bytes that `share` can reserve now.
    pub fn available(&self, share: Share) -> u64 {
        let own = self.limit(share).saturating_sub(self.used(share));
        own.min(self.sixteenths(share.ceiling()).saturating_sub(self.total()))
    }

    pub fn pressure(&self) -> Pressure {
        match self.total() {
            total if total > self.sixteenths(13) => Pressure::Head,
            total if total > self.sixteenths(Share::Caches.ceiling()) => Pressure::Caches,
            _ => Pressure::None,
        }
    }

    /// Opens an account for one request, whose reservations are counted together.
    pub fn account(&self, share: Share) -> Account {
        let balance = Arc::new(Balance {
            ledger: self.clone(),
            share,
            used: AtomicU64::new(0),
            is_revoked: AtomicBool::new(false),
            waker: Mutex::new(None),
        });
        if share == Share::Queries {
            let mut queries = lock(&self.0.queries);
            queries.retain(|query| query.strong_count() > 0);
            queries.push(Arc::downgrade(&balance));
        }
        Account(balance)
    }

    /// Reserves `bytes` in an account of their own. Fails like [`Reservation::grow`].
    pub fn reserve(&self, share: Share, bytes: u64) -> Result<Reservation, Error> {
        self.account(share).reserve(bytes)
    }

    /// Counts `bytes` in an account of their own, even if they exceed the budget.
    pub fn charge(&self, share: Share, bytes: u64) -> Reservation {
        self.account(share).charge(bytes)
    }

    fn sixteenths(&self, count: u64) -> u64 {
        self.0.budget / 16 * count
    }

    /// Returns the number of bytes by which `share` is over its limit or the total is over the share's ceiling.
    fn excess(&self, share: Share) -> u64 {
        let own = self.used(share).saturating_sub(self.limit(share));
        own.max(self.total().saturating_sub(self.sixteenths(share.ceiling())))
    }

    /// Revokes the largest queries until the others fit.
    fn revoke_excess(&self) {
        let mut excess = self.excess(Share::Queries);
        if excess == 0 {
            return;
        }
        let mut queries: Vec<_> = lock(&self.0.queries).iter().filter_map(Weak::upgrade).collect();
        // Revoked queries come first, because their memory is about to be released.
        queries.sort_by_cached_key(|query| (query.is_revoked.load(Relaxed), query.used.load(Relaxed)));
        for query in queries.iter().rev() {
            let used = query.used.load(Relaxed);
            // Small queries go on: failing them would free almost nothing.
            if excess == 0 || (used <= self.small() && !query.is_revoked.load(Relaxed)) {
                break;
            }
            excess = excess.saturating_sub(used);
            query.is_revoked.store(true, Relaxed);
            if let Some(waker) = lock(&query.waker).take() {
                waker.wake();
            }
        }
    }

    /// Size up to which a request counts as small.
    fn small(&self) -> u64 {
        self.0.budget / 256
    }
}

/// The memory of one request. Clones share the count. The default is unlimited.
#[derive(Clone, Debug)]
pub struct Account(Arc<Balance>);

#[derive(Debug)]
struct Balance {
    ledger: Ledger,
    share: Share,
    used: AtomicU64,
    is_revoked: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

impl Default for Account {
    fn default() -> Account {
        Ledger::unlimited().account(Share::Queries)
    }
}

impl Account {
    /// Reserves `bytes`. Fails like [`Reservation::grow`].
    pub fn reserve(&self, bytes: u64) -> Result<Reservation, Error> {
        let mut reservation = self.charge(0);
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    /// Counts `bytes`, even if they exceed the budget.
    pub fn charge(&self, bytes: u64) -> Reservation {
        let mut reservation = Reservation { account: self.clone(), bytes: 0 };
        reservation.set(bytes);
        reservation
    }

    pub fn used(&self) -> u64 {
        self.0.used.load(Relaxed)
    }

    /// Fails if this is a query that must end to free its memory.
    pub fn check(&self) -> Result<(), Error> {
        if self.0.is_revoked.load(Relaxed) { Err(Error::Busy(Busy::Memory)) } else { Ok(()) }
    }

    /// Waits until [`Account::check`] fails, and returns its error. Only the latest waiter is woken.
    pub async fn revoked(&self) -> Error {
        std::future::poll_fn(|context| {
            *lock(&self.0.waker) = Some(context.waker().clone());
            self.check().err().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Bytes counted in a [`Ledger`] until this value is dropped.
#[derive(Debug)]
#[must_use = "the bytes are released when the reservation is dropped"]
pub struct Reservation {
    account: Account,
    bytes: u64,
}

impl Reservation {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Reserves `bytes` more. Fails with [`Error::Limit`] if the account alone would exceed the limit of its share,
    /// and with [`Busy::Memory`] if others are using the memory. A failure leaves the reservation unchanged.
    pub fn grow(&mut self, bytes: u64) -> Result<(), Error> {
        let (ledger, share) = (&self.account.0.ledger, self.account.0.share);
        let (max, got) = (ledger.limit(share), self.account.used().saturating_add(bytes));
        if got > max {
            return Err(Error::Limit { what: "bytes of memory for one request", key: KEY, max, got });
        }
        self.account.check()?;
        let before = self.bytes;
        self.count(before + bytes);
        let ledger = &self.account.0.ledger;
        let fits = match share {
            // A query may use the memory of the larger ones that it displaces, but never more than the budget.
            Share::Queries => {
                ledger.revoke_excess();
                let is_covered = self.account.check().is_ok() && ledger.total() <= ledger.sixteenths(15);
                ledger.excess(share) == 0 || is_covered
            }
            // A cache displaces nothing, and neither does a share that is over its own limit.
            _ if share == Share::Caches || ledger.used(share) > max => ledger.excess(share) == 0,
            _ => {
                ledger.revoke_excess();
                ledger.excess(share) == 0
            }
        };
        if !fits {
            self.count(before);
            return Err(Error::Busy(Busy::Memory));
        }
        Ok(())
    }

    /// Releases `bytes`, or everything if less is reserved.
    pub fn shrink(&mut self, bytes: u64) {
        self.count(self.bytes.saturating_sub(bytes));
    }

    /// Grows or shrinks to `bytes`. Fails like [`Reservation::grow`].
    pub fn resize(&mut self, bytes: u64) -> Result<(), Error> {
        if bytes > self.bytes {
            return self.grow(bytes - self.bytes);
        }
        self.count(bytes);
        Ok(())
    }

    /// Sets the size to `bytes`, even if that exceeds the budget. For memory that is already allocated, and for work
    /// that must go on.
    pub fn set(&mut self, bytes: u64) {
        let grows = bytes > self.bytes;
        self.count(bytes);
        if grows {
            self.account.0.ledger.revoke_excess();
        }
    }

    /// Takes over the bytes of another reservation of the same account.
    pub fn absorb(&mut self, mut other: Reservation) {
        assert!(Arc::ptr_eq(&self.account.0, &other.account.0), "BUG: reservations of different accounts");
        self.bytes += std::mem::take(&mut other.bytes);
    }

    fn count(&mut self, bytes: u64) {
        // Atomic addition wraps, so this subtracts when the reservation shrinks.
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        if change != 0 {
            let balance = &self.account.0;
            balance.used.fetch_add(change, Relaxed);
            balance.ledger.0.used[balance.share as usize].fetch_add(change, Relaxed);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.count(0);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
