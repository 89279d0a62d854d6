//! Concurrency limits for requests from peers.
//!
//! Each kind of request has its own pool of slots, so queries and repair do not delay each other. A request holds a
//! slot while it works, and releases it while its response waits for the network. It also holds one permit of its
//! peer's quota from start to finish. A peer that sends too many requests, or does not read the responses, therefore
//! delays only itself. A request that waits for the cold tier releases both, until it has something to send.
//!
//! Locking: the mutex is held briefly and never together with another lock.

use cluster_core::placement::NodeId;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The pool of slots for one kind of request.
pub(super) struct SlotPool {
    all: Arc<Semaphore>,
    share: usize,
    shares: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
}

/// The slot and quota permit of one request. Both are released on drop.
pub(super) struct Slot {
    all: Arc<Semaphore>,
    share: Arc<Semaphore>,
    working: Option<OwnedSemaphorePermit>,
    quota: Option<OwnedSemaphorePermit>,
}

tokio::task_local! {
    /// The slot of the request that this thread serves.
    static CURRENT: RefCell<Slot>;
}

impl SlotPool {
    /// Creates a pool of `count` slots, of which each peer may use half.
    pub fn new(count: usize) -> SlotPool {
        let count = count.max(1);
        SlotPool { all: Arc::new(Semaphore::new(count)), share: count.div_ceil(2), shares: Mutex::default() }
    }

    fn share(&self, peer: NodeId) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        // Remove the entries of peers without active requests.
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        shares.entry(peer).or_insert_with(|| Arc::new(Semaphore::new(self.share))).clone()
    }

    /// Waits for a permit of the peer's quota and then for a slot. Waiters are served in FIFO order.
    pub async fn take(&self, peer: NodeId) -> Slot {
        let mut slot = Slot { all: self.all.clone(), share: self.share(peer), working: None, quota: None };
        slot.acquire().await;
        slot
    }
}

impl Slot {
    /// Waits for the permits that are missing. The semaphores are never closed.
    async fn acquire(&mut self) {
        if self.quota.is_none() {
            self.quota = self.share.clone().acquire_owned().await.ok();
        }
        if self.working.is_none() {
            self.working = self.all.clone().acquire_owned().await.ok();
        }
    }

    /// Runs a request in this slot. It blocks, so it must not run on a runtime thread.
    pub fn serve<T>(self, request: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(RefCell::new(self), request)
    }
}

/// Runs `send` for the current request, without its slot if that `will_wait`. Afterwards the request has both permits.
pub(super) fn send<T>(will_wait: bool, send: impl FnOnce() -> T) -> T {
    CURRENT.with(|slot| {
        let slot = &mut *slot.borrow_mut();
        if will_wait {
            slot.working = None;
        }

        let sent = send();
        if slot.working.is_none() {
            Handle::current().block_on(slot.acquire());
        }
        sent
    })
}

/// Releases both permits of the current request, if any. Only [`send`] reacquires them, because it holds no locks.
pub(super) fn step_aside() {
    let _ = CURRENT.try_with(|slot| {
        let slot = &mut *slot.borrow_mut();
        slot.working = None;
        slot.quota = None;
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use std::task::Poll;
    use tokio::sync::oneshot;
    use tokio::task::spawn_blocking;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    /// Returns a slot if one is available without waiting.
    async fn at_once(slots: &SlotPool, peer: NodeId) -> Option<Slot> {
        let mut taking = std::pin::pin!(slots.take(peer));
        poll_fn(|context| match taking.as_mut().poll(context) {
            Poll::Ready(slot) => Poll::Ready(Some(slot)),
            Poll::Pending => Poll::Ready(None),
        })
        .await
    }

    #[tokio::test]
    async fn one_peer_has_half_of_the_places_and_leaves_the_others_to_the_rest() {
        let slots = SlotPool::new(4);
        let first = at_once(&slots, A).await.expect("all are free");
        let second = at_once(&slots, A).await.expect("half");
        assert!(at_once(&slots, A).await.is_none(), "more than half");
        let others = [at_once(&slots, B).await.expect("free"), at_once(&slots, B).await.expect("free")];
        assert!(at_once(&slots, NodeId(3)).await.is_none(), "all are taken");
        drop(first);
        assert!(at_once(&slots, NodeId(3)).await.is_some());
        drop((second, others));
        drop(at_once(&slots, B).await);
        assert_eq!(slots.shares.lock().len(), 1, "of those who left");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn peers_that_do_not_take_their_answers_keep_no_place() {
        let slots = Arc::new(SlotPool::new(2));
        let (mut stalled, mut releases) = (Vec::new(), Vec::new());
        for peer in [A, B] {
            let slot = at_once(&slots, peer).await.expect("the pool has a free slot");
            let (go, gone) = oneshot::channel::<()>();
            let (waits, waiting) = oneshot::channel();
            stalled.push(spawn_blocking(move || {
                slot.serve(|| {
                    send(true, || {
                        waits.send(()).expect("the test is waiting");
                        gone.blocking_recv().expect("it ends")
                    });
                    assert!(CURRENT.with(|slot| slot.borrow().working.is_some()));
                });
            }));
            waiting.await.expect("it waits");
            releases.push(go);
        }
        assert!(at_once(&slots, A).await.is_none(), "its share is used up");
        let working = [at_once(&slots, NodeId(3)).await, at_once(&slots, NodeId(4)).await];
        assert!(working.iter().all(Option::is_some), "two do not take their answers");
        releases.into_iter().for_each(|go| go.send(()).expect("it waits"));
        drop(working);
        for one in stalled {
            one.await.expect("it goes on");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn request_that_waits_for_the_cold_tier_delays_no_other_until_it_sends() {
        let slots = Arc::new(SlotPool::new(1));
        let slot = at_once(&slots, A).await.expect("the pool has a free slot");
        let runtime = Handle::current();
        let request = move || {
            let is_free = || runtime.block_on(at_once(&slots, A)).is_some();
            assert!(!is_free());
            step_aside();
            assert!(is_free());
            send(false, || ());
            assert!(!is_free());
        };
        spawn_blocking(move || slot.serve(request)).await.expect("it ends");
    }
}
