//! Lets the cluster's read loop wait in simulated time.

use super::Host;
use cluster_node::performer::{Performer, Thread, Work};
use cluster_replication::read::request::Event;
use cluster_replication::read::{Executor, Post, Stop};
use std::any::Any;
use std::sync::Arc;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

pub struct ReadExecutor {
    host: Host,
    post: Post,
    events: UnboundedReceiver<Event>,
    /// Guards of cancelled requests. They are kept, to model responses that are already in flight.
    cancelled: Vec<Box<dyn Any + Send>>,
}

impl ReadExecutor {
    pub fn new(host: &Host) -> ReadExecutor {
        let (sender, events) = unbounded_channel();
        let post: Post = Arc::new(move |event| sender.send(event).map_err(|_| Stop));
        ReadExecutor { host: host.clone(), post, events, cancelled: Vec::new() }
    }
}

impl Executor for ReadExecutor {
    fn sender(&self) -> Post {
        self.post.clone()
    }

    fn receive(&mut self, timeout_ms: u64) -> Option<Event> {
        let performer = self.host.performer();
        performer.block_on(performer.within(timeout_ms, self.events.recv())).flatten()
    }

    fn try_receive(&mut self) -> Option<Event> {
        self.events.try_recv().ok()
    }

    fn read_local(&mut self, reads: Vec<Work>, _: bool) {
        reads.into_iter().for_each(|read| self.host.work(Thread::Any, read));
    }

    fn cancel(&mut self, guards: Vec<Box<dyn Any + Send>>) {
        self.cancelled.extend(guards);
    }
}
