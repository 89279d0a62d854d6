//! The environment of a read: its event queue, and the threads on which it waits and reads the local replica.

use super::request::{Event, Token};
use super::serve::Stop;
use resources::threads::Jobs;
use std::any::Any;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};

use std::time::Duration;

/// Appends an event to a read's queue. Fails if the read has ended.
pub type Post = Arc<dyn Fn(Event) -> Result<(), Stop> + Send + Sync>;

/// Runs one read, and makes no decisions. Implemented by [`Blocking`] and by the simulator.
pub trait Executor {
    /// Returns the sending end of the event queue.
    fn sender(&self) -> Post;

    /// Waits for the next event. Returns `None` if none arrives within `timeout_ms`.
    fn receive(&mut self, timeout_ms: u64) -> Option<Event>;

    /// Returns the next event if one is queued.
    fn try_receive(&mut self) -> Option<Event>;

    /// Runs blocking reads of the local replica. `awaits_peers` is true if responses may arrive meanwhile.
    fn read_local(&mut self, reads: Vec<Box<dyn FnOnce() + Send>>, awaits_peers: bool);

    /// Cancels requests to peers by dropping their guards.
    fn cancel(&mut self, _guards: Vec<Box<dyn Any + Send>>) {}
}

/// The executor for threads of the operating system. Dropping it waits for its local reads.
pub struct Blocking {
    post: Post,
    events: Receiver<Event>,
    /// Dropped after `events`, so that a local read stops at its next chunk.
    reads: Jobs,
}

impl Default for Blocking {
    fn default() -> Blocking {
        let (sender, events) = channel();
        let post = Arc::new(move |event| sender.send(event).map_err(|_| Stop));
        Blocking { post, events, reads: Jobs::default() }
    }
}

impl Executor for Blocking {
    fn sender(&self) -> Post {
        self.post.clone()
    }

    fn receive(&mut self, timeout_ms: u64) -> Option<Event> {
        self.events.recv_timeout(Duration::from_millis(timeout_ms)).ok()
    }

    fn try_receive(&mut self) -> Option<Event> {
        self.events.try_recv().ok()
    }

    fn read_local(&mut self, reads: Vec<Box<dyn FnOnce() + Send>>, awaits_peers: bool) {
        let work = move || reads.into_iter().for_each(|read| read());
        if awaits_peers { self.reads.start(work) } else { work() }
    }
}

/// Receives the chunks of one response. Never blocks; queued bytes are bounded by `limits.query_fetch_bytes_max`.
pub struct Inbox {
    mailbox: Mailbox,
    token: Token,
    ended: bool,
}

/// The sending end of one read's event queue, with a limit on the queued bytes.
#[derive(Clone)]
pub(super) struct Mailbox {
    post: Post,
    queued: Arc<AtomicU64>,
    bytes_max: u64,
}

impl Mailbox {
    pub fn new(post: Post, bytes_max: u64) -> Mailbox {
        Mailbox { post, queued: Arc::default(), bytes_max }
    }

    pub fn inbox(&self, token: Token) -> Inbox {
        Inbox { mailbox: self.clone(), token, ended: false }
    }

    /// Accounts for an event that has left the queue.
    pub fn release(&self, event: &Event) {
        if let Event::Chunk(_, bytes) = event {
            self.queued.fetch_sub(bytes.len() as u64, Ordering::Relaxed);
        }
    }
}

impl Inbox {
    /// Queues a chunk of the response. Returns [`Stop`] if the reader is gone or the queue is full.
    pub fn put(&mut self, chunk: Vec<u8>) -> Result<(), Stop> {
        let Mailbox { post, queued, bytes_max } = &self.mailbox;
        if queued.load(Ordering::Relaxed) > *bytes_max {
            self.fail("the queued responses exceed `limits.query_fetch_bytes_max`");
            return Err(Stop);
        }
        queued.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        post(Event::Chunk(self.token, chunk))
    }

    /// Ends the response. The reader treats this as a failure unless the response was already complete.
    pub fn fail(&mut self, why: impl Into<String>) {
        self.end(Event::Failed(self.token, why.into()));
    }

    pub(super) fn end(&mut self, last: Event) {
        if !std::mem::replace(&mut self.ended, true) {
            // The reader may already be gone.
            let _ = (self.mailbox.post)(last);
        }
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        // Ignored if the response was complete.
        self.fail("the connection ended");
    }
}
