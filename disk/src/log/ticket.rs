//! A future that waits for durability without blocking a thread.

use super::{Position, Shared};
use crate::Error;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Resolves when the log is durable up to a position, or when the log fails.
///
/// Polling does not start a commit, so another thread must commit. [`Ticket::wait`] commits if necessary.
#[must_use = "nothing is known to be durable before the ticket resolves"]
pub struct Ticket {
    pub(super) shared: Arc<Shared>,
    pub(super) upto: Position,
    /// Key of the registered waker, assigned on the first pending poll.
    pub(super) id: Option<u64>,
}

impl Ticket {
    /// Returns the position that the ticket waits for.
    pub fn upto(&self) -> Position {
        self.upto
    }

    /// Blocks until the position is durable, committing if no other thread is doing so.
    pub fn wait(self) -> Result<(), Error> {
        self.shared.commit(self.upto)
    }
}

impl Future for Ticket {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let shared = self.shared.clone();
        let mut state = shared.state.lock();
        if let Some(done) = shared.outcome(&state, self.upto) {
            return Poll::Ready(done);
        }
        let id = *self.id.get_or_insert_with(|| {
            state.tickets += 1;
            state.tickets
        });
        state.wakers.insert((self.upto, id), context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.shared.state.lock().wakers.remove(&(self.upto, id));
        }
    }
}

impl std::fmt::Debug for Ticket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ticket").field("upto", &self.upto).finish_non_exhaustive()
    }
}
