//! The [`Transport`] handle for sending to peers, and the table of known peers.

use super::frame::{Frame, ResponseFrame};
use super::handshake::{self, Identity, Known, Refused};
use super::link::{Link, LinkContext, outcome};
use super::server::Server;
use super::{Bounds, Counters, Error, Event, Handler, Kind, Lane, Listener, PeerAddress, Queues};
use crate::{Refusal, Run};
use bytes::Bytes;
use cluster_core::placement::NodeId;
use cluster_core::stop::copied;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tonic::Streaming;

/// The outgoing connections to all peers, and the server for incoming connections.
pub struct Transport {
    identity: Arc<Identity>,
    bounds: Bounds,
    seed: u64,
    join: Arc<[String]>,
    counters: Arc<Counters>,
    table: Arc<Table>,
    events: mpsc::UnboundedSender<Event>,
    address: SocketAddr,
    server: Mutex<Option<JoinHandle<()>>>,
}

/// The table of known peers. Both the client and the server side consult it during handshakes.
pub(super) struct Table {
    peers: Mutex<Peers>,
    events: mpsc::UnboundedSender<Event>,
}

#[derive(Default)]
struct Peers {
    peers: BTreeMap<NodeId, Peer>,
    /// The latest start count and boot id that each peer has reported in a handshake.
    met: BTreeMap<NodeId, Run>,
    removed: BTreeSet<NodeId>,
    stopped: bool,
}

struct Peer {
    at: PeerAddress,
    /// The address that the peer advertised in its handshake, if different from that in the replicated state.
    heard: Option<String>,
    /// The source IP of the peer's last connection with its advertised port, if it advertises a host name. DNS may
    /// keep answering with the address of a former pod.
    source: Option<SocketAddr>,
    /// The boot id of another process that claims to be this peer, and the time of its first claim.
    claim: Option<(u128, Instant)>,
    links: [Arc<Link>; Lane::ALL.len()],
    tasks: Vec<JoinHandle<()>>,
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        self.links.iter().for_each(|link| link.down("it has left, or has another address".to_owned()));
    }
}

impl Peer {
    fn is_up(&self) -> bool {
        self.links[Lane::Control as usize].is_up()
    }
}

impl Peers {
    /// Returns whether this node is connected to enough voters to elect or follow a leader, which records addresses.
    fn reach_voters(&self) -> bool {
        let voters = || self.peers.values().filter(|peer| peer.at.is_voter);
        let connected = voters().filter(|peer| peer.is_up()).count();
        self.peers.values().any(Peer::is_up) && 2 * connected >= voters().count()
    }
}

impl Table {
    pub fn new(events: mpsc::UnboundedSender<Event>) -> Table {
        Table { peers: Mutex::default(), events }
    }

    /// Reports that a caller expects a node of another cluster at this address.
    pub fn claimed(&self, from: IpAddr, cluster: Option<u128>, node: NodeId) {
        // The receiver is dropped when the node stops.
        let _ = self.events.send(Event::Claimed { from, cluster, node });
    }

    /// Returns the candidate addresses of a peer, most likely first: the address from its handshake, the address in the
    /// replicated state, the address that it has called from and, while too few voters are connected, the `join` addresses.
    pub fn addresses(&self, node: NodeId, join: &[String]) -> Vec<String> {
        let table = self.peers.lock();
        let Some(peer) = table.peers.get(&node) else { return Vec::new() };
        let mut all: Vec<String> = peer.heard.iter().chain([&peer.at.address]).cloned().collect();
        all.extend(peer.source.map(|source| source.to_string()));
        if !table.reach_voters() {
            all.extend(join.iter().filter(|address| **address != peer.at.address).cloned());
        }
        all
    }

    /// Records that a peer has connected from `from` and advertised `address`, and wakes the links that wait to
    /// reconnect to it.
    pub fn called(&self, node: NodeId, from: IpAddr, address: Option<&str>) {
        if let Some(peer) = self.peers.lock().peers.get_mut(&node) {
            peer.heard = address.filter(|address| **address != peer.at.address).map(str::to_owned);
            let port = port_of_name(address.unwrap_or(&peer.at.address));
            peer.source = port.map(|port| SocketAddr::new(from.to_canonical(), port));
            peer.links.iter().for_each(|link| link.called());
        }
    }
}

/// Returns the port of `address`, unless its host is an IP address.
fn port_of_name(address: &str) -> Option<u16> {
    let (_, port) = address.rsplit_once(':').filter(|_| address.parse::<SocketAddr>().is_err())?;
    port.parse().ok()
}

impl Known for Table {
    fn meet(&self, node: NodeId, run: Run) -> Result<(), Refused> {
        let mut peers = self.peers.lock();
        // Store nothing about unknown nodes: a caller with the token could invent any number of node ids.
        let Some(agreed) = peers.peers.get(&node).map(|peer| peer.at.starts) else { return Ok(()) };
        // Only the control plane knows which boot id registered a start, so compare only the start count here.
        let agreed = Run { starts: agreed, boot: run.boot };
        let met = peers.met.get(&node).copied().filter(|met| met.starts >= agreed.starts);
        if let Some(why) = handshake::outdated(node, run, met.unwrap_or(agreed)) {
            return Err(why);
        }
        if met != Some(run) {
            peers.met.insert(node, run);
            if run.starts > agreed.starts {
                // The receiver is dropped when the node stops.
                let _ = self.events.send(Event::Started(node, run));
            }
        }
        Ok(())
    }

    fn contest(&self, node: NodeId, run: Run, address: Option<&str>) -> Result<(), Refused> {
        let Peers { peers, met, .. } = &mut *self.peers.lock();
        let Some(peer) = peers.get_mut(&node) else { return Ok(()) };
        let link = &peer.links[Lane::Control as usize];
        let is_contested = match met.get(&node).filter(|met| met.starts >= peer.at.starts) {
            Some(met) => met.starts < run.starts && link.is_up(),
            None => link.is_untried() && address.is_some_and(|address| address != peer.at.address),
        };
        if !is_contested {
            return Ok(());
        }
        peer.claim.take_if(|(boot, _)| *boot != run.boot);
        let (_, since) = peer.claim.get_or_insert((run.boot, Instant::now()));
        // If the old process had died before the new one first called, its connection would have timed out by now.
        Err(match link.is_up() && since.elapsed() > link.failure_timeout() {
            true => Refused { reason: Refusal::Copied, why: copied(node, &peer.at.address) },
            false => Refused {
                reason: Refusal::Contested,
                why: format!("checking whether node {node} is still running at {}", peer.at.address),
            },
        })
    }

    fn is_removed(&self, node: NodeId) -> bool {
        self.peers.lock().removed.contains(&node)
    }
}

impl Transport {
    /// Starts serving peers on `listener`. The `join` addresses are also tried while too few voters are
    /// connected. `seed` seeds the jitter of the reconnect backoff.
    pub fn start(
        listener: Listener,
        identity: Identity,
        join: Vec<String>,
        bounds: Bounds,
        seed: u64,
        handler: Arc<dyn Handler>,
    ) -> (Arc<Transport>, mpsc::UnboundedReceiver<Event>) {
        if let Some(tls) = &identity.tls {
            tls.note_member();
        }
        let (events, noticed) = mpsc::unbounded_channel();
        let address = listener.address();
        let (identity, counters) = (Arc::new(identity), Arc::new(Counters::default()));
        let table = Arc::new(Table::new(events.clone()));
        let server = Server::new(&identity, &table, bounds, &counters, handler);
        let serving = tokio::spawn(server.run(listener));
        let server = Mutex::new(Some(serving));
        let join = join.into();
        let transport = Transport { identity, bounds, seed, join, counters, table, events, address, server };
        (Arc::new(transport), noticed)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }

    pub fn queues(&self) -> BTreeMap<NodeId, Queues> {
        let depth = |peer: &Peer| {
            let mut all = Queues::default();
            for link in &peer.links {
                let (frames, bytes, waiting) = link.depth();
                all.frames += frames;
                all.bytes += bytes;
                all.waiting += waiting;
            }
            all
        };
        self.table.peers.lock().peers.iter().map(|(node, peer)| (*node, depth(peer))).collect()
    }

    /// Connects to `peers`, disconnects from all other nodes, and rejects connections from the `removed` nodes.
    pub fn set_peers(&self, peers: &BTreeMap<NodeId, PeerAddress>, removed: &BTreeSet<NodeId>) {
        let mut table = self.table.peers.lock();
        if table.stopped {
            return;
        }
        table.removed.clone_from(removed);
        table.peers.retain(|node, _| peers.contains_key(node));
        table.met.retain(|node, _| peers.contains_key(node));
        for (node, at) in peers {
            if *node == self.identity.node {
                continue;
            }
            match table.peers.get_mut(node) {
                Some(peer) if peer.at.address == at.address => peer.at = at.clone(),
                Some(peer) => {
                    // A peer whose address was given to another one is reached only where it says that it is.
                    let heard =
                        peer.heard.take().filter(|heard| *heard != at.address && peer.at.starts == at.starts);
                    *peer = self.connect(*node, at);
                    peer.heard = heard;
                }
                None => drop(table.peers.insert(*node, self.connect(*node, at))),
            }
        }
    }

    fn connect(&self, node: NodeId, at: &PeerAddress) -> Peer {
        let links = Lane::ALL.map(|lane| Link::new(node, lane, self.bounds, self.counters.clone()));
        let keep = |link: &Arc<Link>| {
            let way = LinkContext {
                identity: self.identity.clone(),
                table: self.table.clone(),
                address: at.address.clone(),
                join: self.join.clone(),
                seed: self.seed,
                events: self.events.clone(),
            };
            tokio::spawn(link.clone().keep(way))
        };
        let tasks = links.iter().map(keep).collect();
        Peer { at: at.clone(), heard: None, source: None, claim: None, links, tasks }
    }

    fn link(&self, node: NodeId, kind: Kind) -> Result<Arc<Link>, Error> {
        let table = self.table.peers.lock();
        let peer = table
            .peers
            .get(&node)
            .ok_or_else(|| Error::Unreachable { node, why: "its address is not known (yet)".to_owned() })?;
        Ok(peer.links[Lane::of(kind) as usize].clone())
    }

    /// Sends a one-way frame. Delivery is not guaranteed.
    pub fn send(&self, to: NodeId, kind: Kind, body: Bytes) -> Result<(), Error> {
        self.link(to, kind)?.send(kind, body)
    }

    /// Sends a request. The frame is queued or rejected before this returns, which fixes its order. The future only
    /// waits for the response.
    pub fn call(
        &self,
        to: NodeId,
        kind: Kind,
        body: Bytes,
        within: Duration,
    ) -> impl Future<Output = Result<Bytes, Error>> + Send + use<> {
        let calling = self.link(to, kind).map(|link| link.call(kind, body, within));
        async move { calling?.await }
    }

    /// Sends a request with a streamed response. Dropping the returned [`Chunks`] cancels the request.
    pub async fn stream(
        &self,
        to: NodeId,
        kind: Kind,
        body: Bytes,
        within: Duration,
    ) -> Result<Chunks, Error> {
        let deadline = Instant::now() + within;
        let link = self.link(to, kind)?;
        let answers = link.stream(&self.identity, kind, body, deadline).await?;
        Ok(Chunks { node: to, kind, link, answers, deadline, ended: false })
    }

    /// Closes all connections and stops accepting new connections.
    pub async fn stop(&self) {
        let peers = {
            let mut table = self.table.peers.lock();
            table.stopped = true;
            std::mem::take(&mut table.peers)
        };
        drop(peers);
        let server = self.server.lock().take();
        if let Some(server) = server {
            server.abort();
            let _ = server.await;
        }
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        if let Some(server) = self.server.lock().take() {
            server.abort();
        }
        self.table.peers.lock().peers.clear();
    }
}

/// A streamed response.
pub struct Chunks {
    node: NodeId,
    kind: Kind,
    link: Arc<Link>,
    answers: Streaming<ResponseFrame>,
    deadline: Instant,
    ended: bool,
}

impl Chunks {
    /// Returns the next chunk, or `None` after the last chunk or after an error.
    pub async fn next(&mut self) -> Option<Result<Bytes, Error>> {
        if self.ended {
            return None;
        }
        let next = match timeout_at(self.deadline, self.answers.message()).await {
            Ok(Ok(Some(answer))) => {
                self.link.received(self.kind, answer.wire_bytes());
                Some(outcome(self.node, answer))
            }
            Ok(Ok(None)) => None,
            Ok(Err(status)) => Some(Err(self.link.error(&status))),
            Err(_) => Some(Err(Error::Deadline(self.node))),
        };
        self.ended = !matches!(next, Some(Ok(_)));
        next
    }
}
