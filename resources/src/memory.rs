//! The node's single memory budget.
//!
//! Everything whose size depends on input holds a [`Reservation`] in the [`Ledger`], taken before it allocates. Each
//! [`Share`] has a limit of its own. The limits add up to more than the budget, so relief begins as the total rises:
//!
//! ```text
//! total above 12/16 of the budget   caches shrink                                 Pressure::Caches
//!             13/16                 the head flushes and releases idle series     Pressure::Head
//!             14/16                 the largest query fails                       Account::check
//!             15/16                 new series and maintenance wait
//!             16/16                 write requests wait
//! ```
//!
//! The ledger never blocks and frees nothing itself: owners observe the pressure and react. Its counters are shared by
//! all threads, so reserve per request, batch or column, never per sample.

use std::cmp::Reverse;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::{Poll, Waker};

/// The configuration key from which the budget is derived.
pub const KEY: &str = "limits.memory_bytes_max";

/// The reason why work may not continue.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum Denied {
    /// The work alone needs too much memory.
    #[error("{what}: {got} is over the limit of {max} (raise `{KEY}` to allow more)")]
    Limit { what: &'static str, max: u64, got: u64 },
    #[error("the node's memory is in use by other work (`{KEY}`); try again in 1 s")]
    Busy,
    #[error("canceled")]
    Canceled,
}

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
    /// Measured memory that no reservation explains, such as connection buffers and fragmentation.
    Other,
}

impl Share {
    pub const ALL: [Share; 6] =
        [Share::Head, Share::Caches, Share::Maintenance, Share::Writes, Share::Queries, Share::Other];

    pub fn as_str(self) -> &'static str {
        match self {
            Share::Head => "head",
            Share::Caches => "caches",
            Share::Maintenance => "maintenance",
            Share::Writes => "writes",
            Share::Queries => "queries",
            Share::Other => "other",
        }
    }

    /// Returns the maximum size of the share, and the total of all shares above which it cannot grow. Both are in
    /// sixteenths of the budget.
    fn bounds(self) -> (u64, u64) {
        match self {
            Share::Head => (11, 15),
            Share::Caches => (2, 12),
            Share::Maintenance => (4, 15),
            Share::Writes => (8, 16),
            Share::Queries => (10, 14),
            Share::Other => (16, 16),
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

/// The bytes in use by all accounts of one namespace, by share. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct Owner(Arc<[AtomicU64; Share::ALL.len()]>);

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
        self.sixteenths(share.bounds().0)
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
        own.min(self.sixteenths(share.bounds().1).saturating_sub(self.total()))
    }

    pub fn pressure(&self) -> Pressure {
        match self.total() {
            total if total > self.sixteenths(13) => Pressure::Head,
            total if total > self.sixteenths(12) => Pressure::Caches,
            _ => Pressure::None,
        }
    }

    /// Opens an account for one request, whose reservations are counted together.
    pub fn account(&self, share: Share) -> Account {
        self.account_of(share, None)
    }

    /// Like [`Ledger::account`], for a request whose memory also counts for its `owner`.
    pub fn account_of(&self, share: Share, owner: Option<Owner>) -> Account {
        let balance = Arc::new(Balance {
            ledger: self.clone(),
            share,
            owner,
            used: AtomicU64::new(0),
            is_responding: AtomicBool::new(false),
            cold: Mutex::default(),
            end: OnceLock::new(),
            waker: Mutex::new(None),
        });
        if share == Share::Queries {
            let mut queries = lock(&self.0.queries);
            if queries.len() == queries.capacity() {
                queries.retain(|query| query.strong_count() > 0);
            }
            queries.push(Arc::downgrade(&balance));
        }
        let kept = Arc::new(Mutex::new(Reservation { balance: balance.clone(), bytes: 0 }));
        Account { balance, kept }
    }

    /// Reserves `bytes` in an account of their own. Fails like [`Reservation::grow`].
    pub fn reserve(&self, share: Share, bytes: u64) -> Result<Reservation, Denied> {
        self.account(share).reserve(bytes)
    }

    /// Counts `bytes` in an account of their own, even if they exceed the budget.
    pub fn charge(&self, share: Share, bytes: u64) -> Reservation {
        self.account(share).charge(bytes)
    }

    fn sixteenths(&self, count: u64) -> u64 {
        self.0.budget / 16 * count
    }

    /// Returns the number of bytes by which `share` or the total exceeds the `bounds`.
    fn excess(&self, share: Share, (limit, ceiling): (u64, u64)) -> u64 {
        let own = self.used(share).saturating_sub(self.sixteenths(limit));
        own.max(self.total().saturating_sub(self.sixteenths(ceiling)))
    }

    fn queries(&self) -> Vec<Arc<Balance>> {
        lock(&self.0.queries).iter().filter_map(Weak::upgrade).collect()
    }

    /// Revokes the largest queries of the largest owners until the others fit, after the share `cause` has grown.
    ///
    /// Small queries are spared, because failing them would free almost nothing. A response that has begun can only be
    /// cut off, so it is revoked last, and never for another query.
    fn revoke_excess(&self, cause: Share) {
        let mut excess = self.excess(Share::Queries, Share::Queries.bounds());
        if excess == 0 {
            return;
        }
        let mut queries = self.queries();
        // Queries that have already ended come first, because their memory is about to be released.
        queries.sort_by_cached_key(|query| {
            let (used, is_responding) = (query.used.load(Relaxed), query.is_responding.load(Relaxed));
            Reverse((query.end.get().is_some(), !is_responding, query.owner_used().unwrap_or(used), used))
        });
        for query in queries {
            let used = query.used.load(Relaxed);
            let is_spared =
                used <= self.0.budget / 256 || cause == Share::Queries && query.is_responding.load(Relaxed);
            if excess > 0 && (query.end.get().is_some() || !is_spared) {
                excess = excess.saturating_sub(used);
                query.end_with(Denied::Busy);
            }
        }
    }
}

/// The memory of one request, and the signal that stops it. Clones share both. The default is unlimited.
#[derive(Clone)]
pub struct Account {
    balance: Arc<Balance>,
    kept: Arc<Mutex<Reservation>>,
}

/// The requests to the bucket of the cold tier that one node has made for an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdReads {
    pub requests: u64,
    pub bytes: u64,
}

#[derive(Debug)]
struct Balance {
    ledger: Ledger,
    share: Share,
    owner: Option<Owner>,
    used: AtomicU64,
    is_responding: AtomicBool,
    cold: Mutex<ColdReads>,
    /// The reason why the request must stop.
    end: OnceLock<Denied>,
    waker: Mutex<Option<Waker>>,
}

impl Balance {
    #[inline]
    fn check(&self) -> Result<(), Denied> {
        self.end.get().map_or(Ok(()), |error| Err(*error))
    }

    fn owner_used(&self) -> Option<u64> {
        self.owner.as_ref().map(|owner| owner.0[self.share as usize].load(Relaxed))
    }

    fn end_with(&self, error: Denied) {
        self.end.get_or_init(|| error);
        if let Some(waker) = lock(&self.waker).take() {
            waker.wake();
        }
    }

    /// Returns the [`Share::bounds`] for this account at the size `bytes`. A large write leaves room for the others.
    fn bounds(&self, bytes: u64) -> (u64, u64) {
        let (limit, ceiling) = self.share.bounds();
        let is_large_write = self.share == Share::Writes && bytes > self.ledger.budget() / 32;
        if is_large_write { (limit - 1, ceiling - 1) } else { (limit, ceiling) }
    }
}

impl Default for Account {
    fn default() -> Account {
        Ledger::unlimited().account(Share::Other)
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Account").finish_non_exhaustive()
    }
}

impl Account {
    /// Reserves `bytes`. Fails like [`Reservation::grow`].
    pub fn reserve(&self, bytes: u64) -> Result<Reservation, Denied> {
        let mut reservation = self.charge(0);
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    /// Reserves `bytes` until the last clone of this account is dropped. Fails like [`Reservation::grow`].
    pub fn keep(&self, bytes: u64) -> Result<(), Denied> {
        lock(&self.kept).grow(bytes)
    }

    /// Returns an account for one attempt of the same request. It releases the bytes that it keeps on its own.
    pub fn nested(&self) -> Account {
        Account { balance: self.balance.clone(), kept: Arc::new(Mutex::new(self.charge(0))) }
    }

    /// Counts `bytes`, even if they exceed the budget.
    pub fn charge(&self, bytes: u64) -> Reservation {
        let mut reservation = Reservation { balance: self.balance.clone(), bytes: 0 };
        reservation.set(bytes);
        reservation
    }

    pub fn used(&self) -> u64 {
        self.balance.used.load(Relaxed)
    }

    pub fn share(&self) -> Share {
        self.balance.share
    }

    pub fn cold_reads(&self) -> ColdReads {
        *lock(&self.balance.cold)
    }

    pub fn count_cold_reads(&self, more: ColdReads) {
        let mut all = lock(&self.balance.cold);
        all.requests += more.requests;
        all.bytes += more.bytes;
    }

    /// Fails if the request holds more than a quarter of what it may. Call this before slow work that is likely to be
    /// repeated until the memory runs out, so that the refusal comes early.
    pub fn check_headroom(&self, what: &'static str) -> Result<(), Denied> {
        let (max, got) = (self.balance.ledger.limit(self.balance.share) / 4, self.used());
        if got > max { Err(Denied::Limit { what, max, got }) } else { Ok(()) }
    }

    /// Returns the size up to which a short-lived buffer need not be reserved.
    pub fn negligible_bytes(&self) -> u64 {
        self.balance.ledger.budget() / 64
    }

    /// Fails if the request must stop: it was canceled, or revoked to free its memory.
    #[inline]
    pub fn check(&self) -> Result<(), Denied> {
        self.balance.check()
    }

    /// Makes every further check and reservation fail with [`Denied::Canceled`].
    pub fn cancel(&self) {
        self.balance.end_with(Denied::Canceled);
    }

    /// Waits until [`Account::check`] fails, and returns its error. Only the latest waiter is woken.
    pub async fn ended(&self) -> Denied {
        std::future::poll_fn(|context| {
            *lock(&self.balance.waker) = Some(context.waker().clone());
            self.check().err().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Declares that a streamed response begins, after which other queries cannot displace this one. Fails if streams
    /// would then hold more than three quarters of the queries' share, so that slow readers cannot take all of it.
    pub fn begin_response(&self) -> Result<(), Denied> {
        let ledger = &self.balance.ledger;
        let streams = ledger.queries().into_iter().filter(|query| query.is_responding.load(Relaxed));
        let others: u64 = streams.map(|query| query.used.load(Relaxed)).sum();
        if others > 0 && others + self.used() > ledger.limit(Share::Queries) / 4 * 3 {
            return Err(Denied::Busy);
        }
        self.balance.is_responding.store(true, Relaxed);
        self.check()
    }
}

/// Bytes counted in a [`Ledger`] until this value is dropped.
#[derive(Debug)]
#[must_use = "the bytes are released when the reservation is dropped"]
pub struct Reservation {
    balance: Arc<Balance>,
    bytes: u64,
}

impl Reservation {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the bytes that the account's [`Owner`] uses in its share, if it has one.
    pub fn owner_used(&self) -> Option<u64> {
        self.balance.owner_used()
    }

    /// Reserves `bytes` more. Fails with [`Denied::Limit`] if the account alone would exceed the limit of its share,
    /// with [`Denied::Busy`] if others are using the memory, and like [`Account::check`]. A failure leaves the
    /// reservation unchanged.
    pub fn grow(&mut self, bytes: u64) -> Result<(), Denied> {
        if bytes == 0 {
            return Ok(());
        }
        let got = self.balance.used.load(Relaxed).saturating_add(bytes);
        let (limit, ceiling) = self.balance.bounds(got);
        let max = self.balance.ledger.sixteenths(limit);
        self.balance.check()?;
        if got > max {
            return Err(Denied::Limit { what: "bytes of memory for one request", max, got });
        }
        let before = self.bytes;
        self.count(before + bytes);
        let Balance { ledger, share, .. } = &*self.balance;
        // A cache displaces nothing, and neither does a share that is over its own limit.
        if *share == Share::Queries || *share != Share::Caches && ledger.used(*share) <= max {
            ledger.revoke_excess(*share);
        }
        // A query may overdraw a little, while the larger ones that it displaced release their memory.
        let overdraft = u64::from(*share == Share::Queries);
        let fits = ledger.excess(*share, (limit + overdraft, ceiling + overdraft)) == 0;
        let outcome = if fits { self.balance.check() } else { Err(Denied::Busy) };
        outcome.inspect_err(|_| self.count(before))
    }

    /// Grows to at least `bytes`, and somewhat beyond, so that a call for each series rarely reaches the ledger. Fails
    /// like [`Reservation::grow`].
    #[inline]
    pub fn cover(&mut self, bytes: usize) -> Result<(), Denied> {
        let bytes = bytes as u64;
        if bytes <= self.bytes {
            return Ok(());
        }
        self.grow((bytes - self.bytes).saturating_add((bytes / 16).clamp(4 << 10, 1 << 20)))
    }

    /// Releases `bytes`, or everything if less is reserved.
    pub fn shrink(&mut self, bytes: u64) {
        self.count(self.bytes.saturating_sub(bytes));
    }

    /// Grows or shrinks to `bytes`. Fails like [`Reservation::grow`].
    pub fn resize(&mut self, bytes: u64) -> Result<(), Denied> {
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
            self.balance.ledger.revoke_excess(self.balance.share);
        }
    }

    fn count(&mut self, bytes: u64) {
        // Atomic addition wraps, so this subtracts when the reservation shrinks.
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        if change != 0 {
            self.balance.used.fetch_add(change, Relaxed);
            self.balance.ledger.0.used[self.balance.share as usize].fetch_add(change, Relaxed);
            if let Some(owner) = &self.balance.owner {
                owner.0[self.balance.share as usize].fetch_add(change, Relaxed);
            }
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    /// A sixteenth of the budget in these tests.
    const PART: u64 = 1 << 20;

    fn ledger() -> Ledger {
        Ledger::new(16 * PART)
    }

    fn is_busy<T>(result: Result<T, Denied>) -> bool {
        matches!(result, Err(Denied::Busy))
    }

    #[test]
    fn reservations_are_counted_until_they_are_dropped() {
        let ledger = ledger();
        let account = ledger.account(Share::Queries);
        let mut first = account.reserve(100).unwrap();
        account.keep(7).unwrap();
        first.shrink(40);
        first.cover(50).unwrap();
        assert_eq!((account.used(), ledger.used(Share::Queries), ledger.total()), (67, 67, 67));
        drop(account);
        assert_eq!(ledger.total(), 60);
        drop(first);
        assert_eq!(ledger.total(), 0);
    }

    #[test]
    fn only_a_request_that_can_never_fit_fails_permanently() {
        let ledger = ledger();
        assert_matches!(ledger.reserve(Share::Head, 12 * PART), Err(Denied::Limit { .. }));
        let _held = ledger.reserve(Share::Head, 5 * PART).unwrap();
        assert!(is_busy(ledger.reserve(Share::Head, 7 * PART)));
        assert_eq!((ledger.total(), ledger.available(Share::Head)), (5 * PART, 6 * PART));
    }

    #[test]
    fn relief_comes_in_order() {
        let ledger = ledger();
        let (large, small) = (ledger.account(Share::Queries), ledger.account(Share::Queries));
        large.keep(4 * PART).unwrap();
        small.keep(PART).unwrap();
        let mut other = ledger.charge(Share::Other, 7 * PART);
        assert_eq!(ledger.pressure(), Pressure::None);
        other.set(7 * PART + 1);
        assert!(ledger.pressure() == Pressure::Caches && is_busy(ledger.reserve(Share::Caches, 1)));
        other.set(8 * PART + 1);
        assert!(ledger.pressure() == Pressure::Head && large.check().is_ok());
        other.set(9 * PART + 1);
        assert!(is_busy(large.check()) && small.check().is_ok() && ledger.reserve(Share::Head, 1).is_ok());
        other.set(10 * PART + 1);
        assert!(is_busy(ledger.reserve(Share::Head, 1)) && ledger.reserve(Share::Writes, 1).is_ok());
    }

    #[test]
    fn the_largest_query_fails_whichever_asks() {
        let ledger = ledger();
        let [first, second, third] = [(); 3].map(|()| ledger.account(Share::Queries));
        first.keep(7 * PART).unwrap();
        second.keep(3 * PART + 1).unwrap();
        assert!(is_busy(first.check()));
        drop(first);
        assert!(is_busy(third.keep(7 * PART)) && second.check().is_ok());
    }

    #[test]
    fn a_stream_is_cut_off_only_for_other_shares() {
        let ledger = ledger();
        let [stream, second, query] = [(); 3].map(|()| ledger.account(Share::Queries));
        stream.keep(7 * PART).unwrap();
        stream.begin_response().unwrap();
        second.keep(PART).unwrap();
        assert!(is_busy(second.begin_response()));
        drop(second);
        assert!(is_busy(query.keep(3 * PART + 1)) && stream.check().is_ok());
        let _head = ledger.charge(Share::Head, 8 * PART);
        assert!(is_busy(stream.check()));
    }

    #[test]
    fn large_writes_leave_room_for_small_ones() {
        let ledger = ledger();
        let _large = ledger.reserve(Share::Writes, 7 * PART).unwrap();
        assert!(is_busy(ledger.reserve(Share::Writes, PART)));
        assert!(ledger.reserve(Share::Writes, PART / 2).is_ok());
    }

    #[test]
    fn a_canceled_request_can_reserve_nothing() {
        let account = Account::default();
        account.cancel();
        assert_matches!(account.reserve(1), Err(Denied::Canceled));
    }

    #[test]
    fn the_queries_of_the_largest_owner_are_revoked_first() {
        let (ledger, heavy) = (Ledger::new(1600), Owner::default());
        let query = |owner: &Owner, bytes| {
            let account = ledger.account_of(Share::Queries, Some(owner.clone()));
            account.keep(bytes).map(|()| account)
        };
        let many = [140, 150, 160, 170].map(|bytes| query(&heavy, bytes).unwrap());
        let largest = query(&Owner::default(), 400).unwrap();
        assert!(largest.check().is_ok());
        assert_eq!(many.map(|account| account.check().is_ok()), [true, true, true, false]);
    }
}
