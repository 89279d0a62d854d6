//! Mutual TLS 1.3 between nodes, and the rules for falling back to plaintext.
//!
//! Releases without TLS send the token in plaintext, and the token grants full access to the cluster. A node therefore
//! does not send it merely because an address does not speak TLS; see [`Fallback`]. The token is never sent over TLS.

mod authority;
mod credentials;
mod trust;

pub use authority::NODE_NAME;
pub use credentials::{Credentials, Provided};
pub use trust::{KeyOnly, Trust};

use super::handshake::{self, Refused, Token};
use super::net::Stream;
use crate::Refusal;
use cluster_core::placement::NodeId;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::{fmt, io};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The first byte of a TLS connection: a handshake record. No HTTP request begins with it.
pub const FIRST_BYTE: u8 = 0x16;

const HTTP2: &[u8] = b"h2";
/// ALPN id with which a node that has no cluster yet selects HTTP/2. A token mismatch with such a node does not mean
/// that the caller's token is wrong.
const WAITING: &[u8] = b"sarsen-waiting";

/// The policy for using plaintext with a peer that does not speak TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    Never,
    /// Plaintext is used only while the peer itself connects in plaintext with the correct token, so that nothing new
    /// is disclosed, and for joining with a user-chosen or older token, whose cluster may have no TLS.
    Proven,
    Always,
}

/// A node's TLS configuration and state.
pub struct Tls {
    pub credentials: Credentials,
    fallback: Fallback,
    /// Peers that connect in plaintext. Each of a peer's open streams holds a strong reference to the value.
    clear: Mutex<BTreeMap<NodeId, Weak<()>>>,
    is_member: AtomicBool,
}

/// The reason why a TLS connection to a peer failed.
pub(super) enum Failure {
    /// The peer responded with something other than TLS.
    NoTls,
    /// The peer's certificate failed verification.
    Refused(Refused),
    Io(io::Error),
}

/// The authentication result for an incoming connection.
#[derive(Clone)]
pub(super) enum Proof {
    /// The caller's certificate proves that it may access this cluster.
    Certificate,
    /// The connection is plaintext, so each request must carry the token.
    Clear,
    /// Authentication failed, and every request is rejected.
    Refused(Refused),
}

impl Tls {
    pub fn new(credentials: Credentials, fallback: Fallback) -> Tls {
        Tls { credentials, fallback, clear: Mutex::default(), is_member: AtomicBool::new(false) }
    }

    /// Returns the peers that currently have plaintext streams to this node.
    pub fn peers_in_clear(&self) -> Vec<NodeId> {
        let mut clear = self.clear.lock();
        clear.retain(|_, streams| streams.strong_count() > 0);
        clear.keys().copied().collect()
    }

    /// Records that a peer has connected in plaintext with the correct token, until the returned guard is dropped.
    pub(super) fn note_clear(&self, peer: NodeId) -> Arc<()> {
        let mut clear = self.clear.lock();
        let streams = clear.get(&peer).and_then(Weak::upgrade).unwrap_or_default();
        clear.insert(peer, Arc::downgrade(&streams));
        streams
    }

    /// Records that the node is a member, which restricts the plaintext fallback. A restarted member still contacts its
    /// `--join` addresses, where anything may be listening by now.
    pub(super) fn note_member(&self) {
        self.is_member.store(true, Ordering::Relaxed);
    }

    fn fallback(&self) -> Fallback {
        if self.credentials.trusts_token() { self.fallback } else { Fallback::Never }
    }

    /// Whether the token may be sent in plaintext to a peer that does not speak TLS. `peer` is `None` when joining.
    pub(super) fn may_call_in_clear(&self, peer: Option<NodeId>, token: Option<&Token>) -> bool {
        match (self.fallback(), peer) {
            (Fallback::Never, _) => false,
            (Fallback::Always, _) => true,
            (Fallback::Proven, Some(peer)) => self.peers_in_clear().contains(&peer),
            (Fallback::Proven, None) if self.is_member.load(Ordering::Relaxed) => {
                !self.peers_in_clear().is_empty()
            }
            (Fallback::Proven, None) => !token.is_some_and(Token::is_drawn),
        }
    }

    /// Returns the authentication result for an incoming plaintext connection.
    pub(super) fn proof_in_clear(&self) -> Proof {
        if self.fallback() != Fallback::Never {
            return Proof::Clear;
        }
        let why =
            "this node takes only encrypted connections; upgrade the caller, or turn its `cluster_tls` on";
        Proof::Refused(Refused { reason: Refusal::Unencrypted, why: why.to_owned() })
    }

    /// Performs the client side of the TLS handshake, and verifies that the server belongs to this cluster.
    pub(super) async fn connect(&self, stream: Stream, peer: Option<NodeId>) -> Result<Stream, Failure> {
        let mut config = ClientConfig::builder_with_provider(common::trust::provider().into())
            .with_protocol_versions(&[&TLS13])
            .expect("BUG: the provider lacks TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(KeyOnly))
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

    /// Performs the server side of the TLS handshake. Also returns the node id that the caller requested through SNI.
    pub(super) async fn accept(
        &self,
        stream: Stream,
        waits: bool,
    ) -> io::Result<(Stream, Proof, Option<NodeId>)> {
        let mut config = ServerConfig::builder_with_provider(common::trust::provider().into())
            .with_protocol_versions(&[&TLS13])
            .expect("BUG: the provider lacks TLS 1.3")
            .with_client_cert_verifier(Arc::new(KeyOnly))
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
