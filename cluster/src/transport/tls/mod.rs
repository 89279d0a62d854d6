//! Mutual TLS 1.3 between nodes, and when a node may do without it.
//!
//! Releases without TLS send the token in clear, and the token is the key to everything. So a node never sends it just because an address does not
//! answer TLS: see [`Fallback`]. Inside TLS the token is not sent at all.

mod authority;
mod credentials;
mod trust;

pub use authority::NODE_NAME;
pub use credentials::{Credentials, Provided};
pub use trust::{KeyOnly, Trust};

use super::handshake::{self, Refusal, Refused, Token};
use super::net::Stream;
use crate::placement::NodeId;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::{fmt, io};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The first byte of a TLS connection: a handshake record. No HTTP request begins with it.
pub const FIRST_BYTE: u8 = 0x16;

const HTTP2: &[u8] = b"h2";
/// HTTP/2, chosen by a node that has no cluster yet. That its token is another says nothing against the caller's.
const WAITING: &[u8] = b"sarsen-waiting";

/// When a node talks in clear to a peer that does not speak TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// Never.
    Never,
    /// While that peer calls in clear with the right token, so that nothing is given away. Also to join, with a token that may be of a cluster
    /// without TLS.
    Proven,
    /// Always.
    Always,
}

/// A node's side of TLS.
pub struct Tls {
    /// What it presents and accepts.
    pub credentials: Credentials,
    fallback: Fallback,
    /// Peers that call in clear. Each of their streams holds the value.
    clear: Mutex<BTreeMap<NodeId, Weak<()>>>,
}

/// Why there is no encrypted connection to a peer.
pub(super) enum Failure {
    /// The peer answered with something other than TLS.
    NoTls,
    /// The peer's certificate is not of this cluster.
    Refused(Refused),
    Io(io::Error),
}

/// What a connection proves of its caller.
#[derive(Clone)]
pub(super) enum Proof {
    /// It is a node of this cluster.
    Certificate,
    /// Nothing: each call must have the token.
    Clear,
    /// It is refused, whatever it asks.
    Refused(Refused),
}

impl Tls {
    /// With these credentials.
    pub fn new(credentials: Credentials, fallback: Fallback) -> Tls {
        Tls { credentials, fallback, clear: Mutex::default() }
    }

    /// The peers that call this node without encryption now.
    pub fn peers_in_clear(&self) -> Vec<NodeId> {
        let mut clear = self.clear.lock();
        clear.retain(|_, streams| streams.strong_count() > 0);
        clear.keys().copied().collect()
    }

    /// Notes that a peer calls in clear with the right token, until the result is dropped.
    pub(super) fn note_clear(&self, peer: NodeId) -> Arc<()> {
        let mut clear = self.clear.lock();
        let streams = clear.get(&peer).and_then(Weak::upgrade).unwrap_or_default();
        clear.insert(peer, Arc::downgrade(&streams));
        streams
    }

    fn fallback(&self) -> Fallback {
        if self.credentials.trusts_token() { self.fallback } else { Fallback::Never }
    }

    /// Whether the token may go in clear to a peer that does not speak TLS. `None`: to a node that this one asks to join.
    pub(super) fn may_call_in_clear(&self, peer: Option<NodeId>, token: Option<&Token>) -> bool {
        match (self.fallback(), peer) {
            (Fallback::Never, _) => false,
            (Fallback::Always, _) => true,
            (Fallback::Proven, Some(peer)) => self.peers_in_clear().contains(&peer),
            (Fallback::Proven, None) => !token.is_some_and(Token::is_drawn),
        }
    }

    /// What a connection without TLS is worth.
    pub(super) fn proof_in_clear(&self) -> Proof {
        if self.fallback() != Fallback::Never {
            return Proof::Clear;
        }
        let why =
            "this node takes only encrypted connections; upgrade the caller, or turn its `cluster_tls` on";
        Proof::Refused(Refused { reason: Refusal::Unencrypted, why: why.to_owned() })
    }

    /// The caller's handshake. The result is a connection to a node of this cluster.
    pub(super) async fn connect(&self, stream: Stream, peer: Option<NodeId>) -> Result<Stream, Failure> {
        let mut config = ClientConfig::builder_with_protocol_versions(&[&TLS13])
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(KeyOnly { is_mandatory: true }))
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(self.credentials.present())));
        config.alpn_protocols = vec![HTTP2.into(), WAITING.into()];
        let name = peer.map_or(NODE_NAME.to_owned(), |peer| format!("{:x}.{NODE_NAME}", peer.0));
        let name = ServerName::try_from(name).expect("BUG: not a name");
        let stream =
            TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| match error
                .get_ref()
                .and_then(|inner| inner.downcast_ref())
            {
                Some(rustls::Error::InvalidMessage(_)) => Failure::NoTls,
                _ => Failure::Io(error),
            })?;
        let (_, session) = stream.get_ref();
        match self.credentials.judge(session.peer_certificates().unwrap_or_default()) {
            Ok(()) => Ok(Box::new(stream)),
            Err(refused) if refused.reason == Refusal::Token && session.alpn_protocol() == Some(WAITING) => {
                Err(Failure::Refused(handshake::waits()))
            }
            Err(refused) => Err(Failure::Refused(refused)),
        }
    }

    /// The handshake of the node that is called. Also gives the node that the caller wants to reach.
    pub(super) async fn accept(
        &self,
        stream: Stream,
        waits: bool,
    ) -> io::Result<(Stream, Proof, Option<NodeId>)> {
        let mut config = ServerConfig::builder_with_protocol_versions(&[&TLS13])
            .with_client_cert_verifier(Arc::new(KeyOnly { is_mandatory: true }))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(self.credentials.present())));
        config.alpn_protocols = vec![if waits { WAITING } else { HTTP2 }.into()];
        config.send_tls13_tickets = 0;
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
        let (_, session) = stream.get_ref();
        let wanted = session.server_name().and_then(|name| name.strip_suffix(NODE_NAME)?.strip_suffix('.'));
        let wanted = wanted.and_then(|id| u128::from_str_radix(id, 16).ok()).map(NodeId);
        let judged = self.credentials.judge(session.peer_certificates().unwrap_or_default());
        Ok((Box::new(stream), judged.map_or_else(Proof::Refused, |()| Proof::Certificate), wanted))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("fallback", &self.fallback).finish_non_exhaustive()
    }
}
