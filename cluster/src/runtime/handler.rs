//! Passes peer requests from the transport to the node, and runs blocking requests on worker threads.

use super::places::{Place, Places};
use crate::node::{Declined, Port, Respond};
use crate::placement::NodeId;
use crate::read;
use crate::transport::{Emitter, Handler, Kind, Reply};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Maximum number of concurrent requests of each kind, per CPU.
const PLACES: [(Kind, usize); 3] = [(Kind::Read, 4), (Kind::Repair, 2), (Kind::Bootstrap, 2)];

pub(super) struct Calls {
    port: Port,
    places: BTreeMap<Kind, Arc<Places>>,
}

impl Calls {
    pub fn new(port: Port) -> Calls {
        let cpus = std::thread::available_parallelism().map_or(1, |cpus| cpus.get());
        Calls { port, places: PLACES.map(|(kind, each)| (kind, Arc::new(Places::new(each * cpus)))).into() }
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
        let Some(places) = self.places.get(&kind).cloned() else { return emitter.busy() };
        let port = self.port.clone();
        tokio::spawn(async move {
            // Wait for a slot only as long as the caller waits for the response.
            match timeout(within, places.take(from)).await {
                Ok(place) => drop(spawn_blocking(move || emit(&port, from, kind, &body, emitter, place))),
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
fn emit(port: &Port, from: NodeId, kind: Kind, body: &[u8], emitter: Emitter, mut place: Place) {
    let Some(serving) = port.serve().filter(|_| !emitter.is_stopped()) else { return emitter.busy() };
    let mut send = |chunk: Vec<u8>| {
        let sent = if emitter.is_full() { place.aside(|| emitter.emit(chunk)) } else { emitter.emit(chunk) };
        sent.map_err(|_| read::Stop)
    };
    match serving.stream(from, kind, body, &mut send) {
        Ok(()) => {}
        Err(Declined::Busy) => emitter.busy(),
        Err(Declined::Malformed(why)) => emitter.fail(why),
    }
}
