//! Concurrency limits for requests from peers.
//!
//! Each kind of request has its own pool of slots, so queries and repair do not delay each other. A request holds a
//! slot while it works, and releases it while its response waits for the network. It also holds one permit of its
//! peer's quota from start to finish. A peer that sends too many requests, or does not read the responses, therefore
//! delays only itself.
//!
//! Locking: the mutex is held briefly and never together with another lock.

use cluster_core::placement::NodeId;
use parking_lot::Mutex;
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
    working: Option<OwnedSemaphorePermit>,
    _share: OwnedSemaphorePermit,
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
        // The semaphores are never closed.
        const OPEN: &str = "BUG: a semaphore is closed";
        let share = self.share(peer).acquire_owned().await.expect(OPEN);
        let working = self.all.clone().acquire_owned().await.expect(OPEN);
        Slot { all: self.all.clone(), working: Some(working), _share: share }
    }
}

impl Slot {
    /// Releases the slot while `wait` runs, and then reacquires it. Blocks, so it must not run on a runtime thread.
    pub fn release_during<T>(&mut self, wait: impl FnOnce() -> T) -> T {
        self.working = None;
        let waited = wait();
        self.working = Handle::current().block_on(self.all.clone().acquire_owned()).ok();
        waited
    }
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
            let mut slot = at_once(&slots, peer).await.expect("nobody works");
            let (go, gone) = oneshot::channel::<()>();
            let (waits, waiting) = oneshot::channel();
            stalled.push(spawn_blocking(move || {
                slot.release_during(|| {
                    waits.send(()).expect("somebody listens");
                    gone.blocking_recv().expect("it ends")
                });
                assert!(slot.working.is_some());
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
}
