//! Passes peer requests from the transport to the node, and runs blocking requests on worker threads.

use super::slots::{self, Slot, SlotPool};
use bytes::Bytes;
use cluster_core::placement::NodeId;
use cluster_node::{Declined, Port, Respond, Serving};
use cluster_replication::read;
use cluster_transport::{Emitter, Handler, Kind, Reply};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Maximum number of concurrent requests of each kind, per CPU.
const SLOTS_PER_CPU: [(Kind, usize); 3] = [(Kind::Read, 4), (Kind::Repair, 2), (Kind::Bootstrap, 2)];

/// Maximum number of concurrent fragments, per CPU. They wait for the reads of peers, so sharing the slots of reads
/// could deadlock.
const FRAGMENTS_PER_CPU: usize = 4;

pub(super) struct Calls {
    port: Port,
    slots: BTreeMap<Kind, Arc<SlotPool>>,
    fragments: Arc<SlotPool>,
}

impl Calls {
    pub fn new(port: Port) -> Calls {
        let cpus = std::thread::available_parallelism().map_or(1, |cpus| cpus.get());
        Calls {
            port,
            slots: SLOTS_PER_CPU.map(|(kind, each)| (kind, Arc::new(SlotPool::new(each * cpus)))).into(),
            fragments: Arc::new(SlotPool::new(FRAGMENTS_PER_CPU * cpus)),
        }
    }

    /// Runs a fragment. It sends nothing until it is done, so it is canceled as soon as its caller stops waiting.
    fn fragment(&self, from: NodeId, body: Bytes, within: Duration, emitter: Emitter) {
        let (port, slots) = (self.port.clone(), self.fragments.clone());
        let Some(account) = port.serve().and_then(|serving| serving.query_account()) else {
            return emitter.busy();
        };
        tokio::spawn(async move {
            let Ok(slot) = timeout(within, slots.take(from)).await else { return emitter.busy() };
            let (stopped, working) = (emitter.stopped(), account.clone());
            let work = spawn_blocking(move || {
                emit(&port, emitter, slot, |serving, send| {
                    serving.fragment(&body, &working, send);
                    Ok(())
                })
            });
            tokio::select! { biased;
                _ = work => {}
                () = stopped => account.cancel(),
            }
        });
    }
}

impl Handler for Calls {
    fn frame(&self, from: NodeId, kind: Kind, body: Bytes, _: Duration, reply: Option<Reply>) {
        if let Some(serving) = self.port.serve() {
            serving.frame(Some(from), kind, &body, reply.map(respond));
        }
    }

    fn join(&self, _: IpAddr, body: Bytes, _: Duration, reply: Reply) {
        match self.port.serve() {
            Some(serving) => serving.frame(None, Kind::Control, &body, Some(respond(reply))),
            None => reply.busy(),
        }
    }

    fn stream(&self, from: NodeId, kind: Kind, body: Bytes, within: Duration, emitter: Emitter) {
        if kind == Kind::Read && read::Question::is_fragment(&body) {
            return self.fragment(from, body, within, emitter);
        }
        let Some(slots) = self.slots.get(&kind).cloned() else { return emitter.busy() };
        let port = self.port.clone();
        tokio::spawn(async move {
            // Wait for a slot only as long as the caller waits for the response.
            match timeout(within, slots.take(from)).await {
                Ok(slot) => drop(spawn_blocking(move || {
                    emit(&port, emitter, slot, |serving, send| serving.stream(from, kind, &body, send))
                })),
                Err(_) => emitter.busy(),
            }
        });
    }
}

fn respond(reply: Reply) -> Respond {
    Box::new(|answer| match answer {
        Ok(body) => reply.send(body),
        Err(Declined::Busy) => reply.busy(),
        Err(Declined::Malformed(why)) => reply.fail(why),
    })
}

/// Streams the node's response. The slot is released to other requests while the send queue is full.
fn emit(
    port: &Port,
    emitter: Emitter,
    slot: Slot,
    serve: impl FnOnce(Serving, read::Emit<'_>) -> Result<(), Declined>,
) {
    let Some(serving) = port.serve().filter(|_| !emitter.is_stopped()) else { return emitter.busy() };
    let mut send = |chunk| slots::send(emitter.is_full(), || emitter.emit(chunk)).map_err(|_| read::Stop);
    match slot.serve(|| serve(serving, &mut send)) {
        Ok(()) => {}
        Err(Declined::Busy) => emitter.busy(),
        Err(Declined::Malformed(why)) => emitter.fail(why),
    }
}
