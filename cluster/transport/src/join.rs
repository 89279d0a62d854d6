//! Join requests from non-members, and the server that answers while a node is waiting for a cluster.

use super::channel::{Channel, Dial};
use super::codec::Codec;
use super::frame::{RequestFrame, ResponseFrame, Status};
use super::handshake::{self, Identity, Refused, Token};
use super::link::JOIN;
use super::server::Server;
use super::tls::Tls;
use super::{Bounds, Counters, Error, Kind, Listener};
use crate::{Refusal, Run};
use bytes::Bytes;
use cluster_core::placement::NodeId;
use http::uri::PathAndQuery;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

/// Maximum number of addresses used from one DNS name. A cluster-wide name resolves to one address per node.
const ADDRESSES_MAX: usize = 256;

/// The identity that a non-member presents: an [`Identity`] without a cluster id or address.
#[derive(Clone)]
pub struct JoinIdentity {
    /// The node's current or intended id. It lets a node detect that it has called itself.
    pub node: NodeId,
    pub run: Run,
    pub token: Option<Token>,
    /// `None` disables encryption.
    pub tls: Option<Arc<Tls>>,
}

/// Sends a join request to `address` and returns the response of the remote [`super::Handler::join`].
///
/// A name may resolve to several addresses, including this node and other nodes that have no cluster yet. All are tried
/// concurrently, and the first successful response wins. The timeout `within` begins once a connection is open.
pub async fn join(
    address: &str,
    join_identity: &JoinIdentity,
    body: Bytes,
    bounds: &Bounds,
    within: Duration,
) -> Result<Bytes, Error> {
    let failed = |why: String, reason| Error::Join { address: address.to_owned(), why, reason };
    let found = match timeout(within, tokio::net::lookup_host(address)).await {
        Ok(Ok(found)) => found.take(ADDRESSES_MAX).collect::<BTreeSet<_>>(),
        Ok(Err(error)) => return Err(failed(format!("its name cannot be resolved ({error})"), None)),
        Err(_) => return Err(failed("its name was not resolved in time".to_owned(), None)),
    };
    let mut asking = JoinSet::new();
    for at in found {
        let (join_identity, body, bounds) = (join_identity.clone(), body.clone(), *bounds);
        asking.spawn(async move { ask(at.to_string(), &join_identity, body, &bounds, within).await });
    }
    // Number of addresses that failed with each error message.
    let mut refusals: BTreeMap<String, usize> = BTreeMap::new();
    let mut reasons = BTreeSet::new();
    while let Some(asked) = asking.join_next().await {
        match asked {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err((why, reason))) => {
                *refusals.entry(why).or_default() += 1;
                reasons.extend(reason);
            }
            // The tasks are aborted only when this future is dropped.
            Err(_) => {}
        }
    }
    let count: usize = refusals.values().sum();
    let told = refusals.into_iter().map(|(why, of)| match count {
        1 => why,
        _ => format!("{why} ({of} of {count} addresses)"),
    });
    let why = told.collect::<Vec<_>>().join(", ");
    let why = if why.is_empty() { "its name has no address".to_owned() } else { why };
    // A member's refusal takes precedence over a refusal from this node itself or from a waiting node.
    let weight = |reason: &Refusal| matches!(reason, Refusal::Waiting | Refusal::Node);
    Err(failed(why, reasons.into_iter().min_by_key(weight)))
}

async fn ask(
    address: String,
    join_identity: &JoinIdentity,
    body: Bytes,
    bounds: &Bounds,
    within: Duration,
) -> Result<Bytes, (String, Option<Refusal>)> {
    let counters = Arc::new(Counters::default());
    let JoinIdentity { node, run, token, tls } = join_identity;
    let dial = Dial { address: &address, peer: None, token: token.as_ref(), tls: tls.as_deref() };
    let late = |_| ("it did not answer in time".to_owned(), None);
    let opened =
        timeout(bounds.open_timeout(), Channel::open(dial, bounds, &counters)).await.map_err(late)?;
    let (channel, _connection) =
        opened.map_err(|(why, refused)| (why, refused.map(|refused| refused.reason)))?;
    let timeout_ms = u32::try_from(within.as_millis()).unwrap_or(u32::MAX);
    let mut request = tonic::Request::new(RequestFrame { kind: Kind::Control, id: 0, timeout_ms, body });
    handshake::greet_non_member(channel.token.as_ref(), *node, *run, request.metadata_mut());
    let mut client = channel.client(bounds);
    client.ready().await.map_err(|error| (error.to_string(), None))?;
    let answer =
        client.unary(request, PathAndQuery::from_static(JOIN), Codec::<RequestFrame, ResponseFrame>::new());
    let answer = timeout(within, answer).await.map_err(late)?.map_err(|status| {
        (status.message().to_owned(), Refused::of(&status).map(|refused| refused.reason))
    })?;
    let answer = answer.into_inner();
    match answer.status {
        Status::Done => Ok(answer.body),
        Status::Busy => Err(("it is overloaded".to_owned(), None)),
        Status::Failed => Err((String::from_utf8_lossy(&answer.body).into_owned(), None)),
    }
}

/// A server that tells every caller that this node has no cluster yet. It stops when dropped.
pub struct Waiting(JoinHandle<()>);

impl Waiting {
    pub fn start(listener: Listener, join_identity: JoinIdentity, bounds: Bounds) -> Waiting {
        let JoinIdentity { node, run, token, tls } = join_identity;
        let identity = Arc::new(Identity { cluster: 0, node, run, token, tls, address: String::new() });
        Waiting(tokio::spawn(Server::waiting(identity, bounds).run(listener)))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.abort();
    }
}
