//! One HTTP/2 connection to a peer, encrypted if both sides support TLS.

use super::handshake::{Refused, Token};
use super::net::{self, Counted, Stream};
use super::tls::{Failure, Tls};
use super::{Bounds, Counters, frame};
use cluster_core::placement::NodeId;
use http::{Request as HttpRequest, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::body::Body;

/// A connection failure: a human-readable message, and the refusal if the connection was rejected.
pub(super) type Unconnected = (String, Option<Refused>);

/// The peer to connect to, and this node's credentials.
pub(super) struct Dial<'a> {
    pub address: &'a str,
    /// The expected node id. `None` accepts any node at the address, for joining its cluster.
    pub peer: Option<NodeId>,
    pub token: Option<&'a Token>,
    pub tls: Option<&'a Tls>,
}

impl Dial<'_> {
    /// Connects, and returns the stream with the token that requests must carry if the stream is unencrypted.
    async fn connect(
        &self,
        bounds: &Bounds,
        counters: &Arc<Counters>,
    ) -> Result<(Stream, Option<Token>), Unconnected> {
        if let Some(tls) = self.tls {
            match tls.connect(self.socket(bounds, counters).await?, self.peer).await {
                Ok(stream) => return Ok((stream, None)),
                Err(Failure::NoTls) if tls.may_call_in_clear(self.peer, self.token) => {}
                Err(Failure::NoTls) => {
                    let why = "it does not speak TLS; check that this is its cluster port, not its HTTP port. If \
                         it runs a release without TLS and this persists, set `cluster_tls: optional` here";
                    return Err((why.to_owned(), None));
                }
                Err(Failure::Refused(refused)) => return Err((refused.why.clone(), Some(refused))),
                Err(Failure::Io(error)) => return Err((error.to_string(), None)),
            }
        }
        Ok((self.socket(bounds, counters).await?, self.token.cloned()))
    }

    async fn socket(&self, bounds: &Bounds, counters: &Arc<Counters>) -> Result<Stream, Unconnected> {
        let late = |_| (format!("it did not answer within {} s", bounds.connect_timeout.as_secs_f64()), None);
        let stream = timeout(bounds.connect_timeout, net::connect(self.address)).await.map_err(late)?;
        let stream = stream.map_err(|error| (error.to_string(), None))?;
        Ok(Box::new(Counted::new(stream, counters.clone())))
    }
}

/// A guard that closes the connection when dropped.
pub(super) struct Connection(JoinHandle<()>);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A handle for opening streams on a connection.
#[derive(Clone)]
pub(super) struct Channel {
    sender: SendRequest<Body>,
    origin: Uri,
    /// The token that each request must carry. `None` on an encrypted connection.
    pub token: Option<Token>,
}

impl Channel {
    pub async fn open(
        dial: Dial<'_>,
        bounds: &Bounds,
        counters: &Arc<Counters>,
    ) -> Result<(Channel, Connection), Unconnected> {
        let origin = Uri::builder().scheme("http").authority(dial.address).path_and_query("/").build();
        let origin = origin.map_err(|_| ("not an address of the form host:port".to_owned(), None))?;
        let (stream, token) = dial.connect(bounds, counters).await?;
        let (sender, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(net::STREAM_WINDOW)
            .initial_connection_window_size(net::CONNECTION_WINDOW)
            .max_frame_size(net::HTTP_FRAME)
            .max_header_list_size(net::HEADERS_MAX)
            .keep_alive_interval(bounds.ping_interval)
            .keep_alive_timeout(bounds.ping_timeout)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| (error.to_string(), None))?;
        let driving = tokio::spawn(async move {
            // Connection errors are reported through the connection's streams.
            let _ = connection.await;
        });
        Ok((Channel { sender, origin, token }, Connection(driving)))
    }

    pub fn client(&self, bounds: &Bounds) -> tonic::client::Grpc<Channel> {
        tonic::client::Grpc::with_origin(self.clone(), self.origin.clone())
            .max_decoding_message_size(bounds.frame_bytes_max + frame::HEADER_BYTES_MAX)
    }
}

impl tower_service::Service<HttpRequest<Body>> for Channel {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Incoming>, hyper::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.sender.poll_ready(cx)
    }

    fn call(&mut self, request: HttpRequest<Body>) -> Self::Future {
        Box::pin(self.sender.send_request(request))
    }
}
