//! A fake peer that can send arbitrary headers and messages to a node's cluster port.

use crate::grpc::Call;
use std::io;

/// The handshake headers that a node sends when it calls a peer.
#[derive(Clone, Debug)]
pub struct Hello {
    /// Protocol version.
    pub protocol: String,
    /// Cluster id.
    pub cluster: String,
    /// Id of the calling node.
    pub from: String,
    /// Id of the called node.
    pub to: String,
    /// Join token.
    pub token: String,
}

impl Hello {
    /// Opens a `Frames` stream to `address`, sends `message` with a declared length of `announced` bytes, and waits
    /// until the server ends the stream.
    pub fn send(&self, address: &str, message: &[u8], announced: usize) -> io::Result<()> {
        let Hello { protocol, cluster, from, to, token } = self;
        let token = format!("Bearer {token}");
        let headers = [
            ("sarsen-protocol", protocol.as_str()),
            ("sarsen-cluster", cluster),
            ("sarsen-from", from),
            ("sarsen-to", to),
            ("sarsen-starts", "1"),
            ("sarsen-boot", "1"),
            ("authorization", &token),
        ];
        let mut call = Call::begin(address, "/sarsen.Peer/Frames", &headers)?;
        // The server may close the connection during the write.
        let _ = call.send(message, announced);
        call.await_end()
    }
}
