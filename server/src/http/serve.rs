//! The accept loop: connection limit, timeouts for slow and idle clients, and graceful shutdown.
//!
//! At the connection limit, the oldest connection is closed after its current request, so that long-lived connections
//! cannot lock out new clients.

use super::linger::{Lingering, Unread};
pub use super::socket::Client;
use super::socket::Socket;
use super::target::{Framing, Targets};
use crate::config::Config;
use crate::environment;
use crate::problems::{Refusals, Refused};
use crate::security::Security;
use crate::security::https::Caller;
use axum::Router;
use axum::body::HttpBody;
use axum::http::{Request, Version};
use axum::response::Response;
use cluster_transport::{Stream, tls};
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use model::Ledger;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{join, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

/// Time to wait for a free connection slot before asking another connection to close.
const EVICTION_INTERVAL: Duration = Duration::from_millis(100);

/// Options of the accept loop.
#[derive(Clone)]
pub struct Options {
    /// Provides the TLS configuration, if TLS is enabled.
    pub security: Arc<Security>,
    /// Records failed handshakes.
    pub refusals: Arc<Refusals>,
    /// Counts the memory of long request heads.
    pub ledger: Ledger,
    /// Maximum number of open connections. Further clients wait in the listen backlog until one closes.
    pub connections_max: u64,
    /// Timeout for the first byte of a connection, including the TLS handshake if there is one.
    pub header_timeout: Duration,
    /// Timeout for receiving a complete request head, on a new connection and between requests.
    pub idle_timeout: Duration,
    /// Minimum rate at which a client must read a response, in bytes per second.
    pub response_rate_min: u64,
    /// Time that in-flight requests have to finish after `stop` resolves.
    pub shutdown_timeout: Duration,
}

impl Options {
    /// Builds the options from `config`, capping the connections by the open file limit.
    pub fn of(config: &Config) -> Options {
        Options {
            security: Arc::default(),
            refusals: Arc::default(),
            ledger: Ledger::unlimited(),
            connections_max: environment::connections_max(config),
            header_timeout: config.limits.header_timeout,
            idle_timeout: config.limits.idle_timeout,
            response_rate_min: config.limits.response_rate_min.0,
            shutdown_timeout: config.shutdown_timeout,
        }
    }
}

/// Serves until `stop` resolves, then stops accepting connections and waits for in-flight requests. Returns the number
/// of connections still open at the shutdown timeout.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    options: Options,
    stop: impl Future<Output = ()>,
) -> usize {
    let mut builder = Builder::new();
    // Half-close: a client that has shut down its write half still gets its response. See [`super::socket`].
    builder.timer(TokioTimer::new()).header_read_timeout(options.idle_timeout).half_close(true);
    let connection = |stream, from: SocketAddr, leave: Leave| {
        let router = TowerToHyperService::new(router.clone());
        let (builder, options) = (builder.clone(), options.clone());
        async move {
            let mut leave = std::pin::pin!(leave.requested());
            let (unread, client, framing) = (Unread::default(), Client::default(), Framing::default());
            let opening = open(stream, from.ip(), client.clone(), None, &options);
            let (socket, caller) = tokio::select! {
                opened = timeout(options.header_timeout, opening) => opened??,
                () = &mut leave => return Ok(()),
            };
            let (read, write) = split(Lingering::new(socket, unread.clone()));
            let stream = join(Targets::new(read, framing.clone(), options.ledger.clone()), write);
            let service = service_fn(move |mut request: Request<Incoming>| {
                request.extensions_mut().insert(client.clone());
                request.extensions_mut().insert(caller.clone());
                if let Some(query) = framing.take_query() {
                    request.extensions_mut().insert(query);
                }
                let has_chunks = request.version() != Version::HTTP_10;
                let answering = router.call(request.map(|body| unread.watch(body, framing.clone())));
                let (unread, client) = (unread.clone(), client.clone());
                let finish = move |response: Response| {
                    if !has_chunks && response.body().size_hint().exact().is_none() {
                        client.reset_if_cut();
                    }
                    unread.announce(response)
                };
                async move { answering.await.map(finish) }
            });
            let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
            tokio::select! {
                ended = &mut connection => Ok(ended?),
                () = &mut leave => {
                    connection.as_mut().graceful_shutdown();
                    Ok(connection.await?)
                }
            }
        }
    };
    accept(listener, &options, stop, connection).await
}

/// The signal for a connection to finish its current work and close.
pub struct Leave {
    stopped: watch::Receiver<bool>,
    evict: Arc<Notify>,
}

impl Leave {
    /// Resolves when the node stops, or when another client needs this connection's slot.
    pub async fn requested(mut self) {
        tokio::select! {
            _ = self.stopped.wait_for(|stopped| *stopped) => {}
            () = self.evict.notified() => {}
        }
    }
}

/// Runs `connection` in a task for each client. Stops and returns like [`serve`].
pub async fn accept<F: Future<Output = anyhow::Result<()>> + Send + 'static>(
    listener: TcpListener,
    options: &Options,
    stop: impl Future<Output = ()>,
    connection: impl Fn(TcpStream, SocketAddr, Leave) -> F,
) -> usize {
    let slots_max = options.connections_max.clamp(1, 1 << 20) as u32;
    let slots = SlotPool { free: Arc::new(Semaphore::new(slots_max as usize)), evict: Arc::default() };
    let (stopping, stopped) = watch::channel(false);
    let mut stop = std::pin::pin!(stop);
    loop {
        let next = async { (slots.acquire().await, listener.accept().await) };
        let (slot, accepted) = tokio::select! {
            next = next => next,
            () = &mut stop => break,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Usually the process is out of file descriptors. Back off until some connections close.
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        // Responses are written in one piece, so Nagle's algorithm would only add latency.
        let _ = stream.set_nodelay(true);
        let serving =
            connection(stream, from, Leave { stopped: stopped.clone(), evict: slots.evict.clone() });
        tokio::spawn(async move {
            let _slot = slot;
            // These errors are caused by the client: resets, timeouts or malformed requests.
            if let Err(error) = serving.await {
                tracing::debug!(%error, %from, "a connection ended early");
            }
        });
    }
    drop(listener);
    stopping.send_replace(true);
    match timeout(options.shutdown_timeout, slots.free.acquire_many(slots_max)).await {
        Ok(_) => 0,
        Err(_) => slots_max as usize - slots.free.available_permits(),
    }
}

/// Waits for the first byte, and performs the TLS handshake if the client starts one. [`super::access`] decides whether
/// plaintext requests are allowed. `alpn` is the protocol that the handshake must confirm, if any.
pub async fn open(
    stream: TcpStream,
    address: IpAddr,
    client: Client,
    alpn: Option<&[u8]>,
    options: &Options,
) -> std::io::Result<(Stream, Caller)> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    let (socket, web) = (Socket::new(stream, client, options.response_rate_min), options.security.web());
    let is_tls = first == [tls::FIRST_BYTE];
    let Some(https) = web.https.as_ref().filter(|_| is_tls) else {
        if is_tls {
            report_handshake(
                options,
                address,
                "the client uses TLS, but this node has no `tls_server_config`",
            );
        }
        return Ok((Box::new(socket), Caller { address, is_encrypted: false, names: None }));
    };
    let mut config = https.config.clone();
    if let Some(protocol) = alpn {
        Arc::make_mut(&mut config).alpn_protocols = vec![protocol.to_vec()];
    }
    let accepted = TlsAcceptor::from(config).accept(socket).await;
    if let Some(cause) = accepted.as_ref().err().and_then(common::trust::explain_io) {
        report_handshake(options, address, cause);
    }
    let stream = accepted?;
    let names = https.verified_names(stream.get_ref().1);
    Ok((Box::new(stream), Caller { address, is_encrypted: true, names }))
}

fn report_handshake(options: &Options, address: IpAddr, error: &'static str) {
    options.security.log_failed_handshake(address, error);
    let sender = api::Client { address: address.to_canonical().to_string(), ..Default::default() };
    let cause = api::RefusalCause::Handshake;
    options.refusals.record(Refused {
        cause,
        namespace: None,
        id: None,
        owners: Vec::new(),
        reason: cause.word(),
        sender,
        route: "TLS",
        error,
        fix: crate::problems::fix(cause),
    });
}

struct SlotPool {
    free: Arc<Semaphore>,
    /// Tells the oldest connection to close. `Notify` wakes waiters in FIFO order.
    evict: Arc<Notify>,
}

impl SlotPool {
    async fn acquire(&self) -> OwnedSemaphorePermit {
        loop {
            if let Ok(slot) = self.free.clone().try_acquire_owned() {
                return slot;
            }
            self.evict.notify_one();
            if let Ok(slot) = timeout(EVICTION_INTERVAL, self.free.clone().acquire_owned()).await {
                return slot.expect("BUG: never closed");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use axum::routing::{get, post};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Response size that exceeds the kernel's socket buffers.
    const BYTES: usize = 32 << 20;

    /// A body that decrements a counter when dropped.
    struct Large(Vec<u8>, Arc<AtomicUsize>);

    impl AsRef<[u8]> for Large {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    impl Drop for Large {
        fn drop(&mut self) {
            self.1.fetch_sub(1, Ordering::Relaxed);
        }
    }

    async fn listen(router: Router, options: Options) -> std::net::SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, router, options, std::future::pending()));
        address
    }

    /// Sends a request, waits for the response to start, and returns the open connection.
    async fn ask(address: std::net::SocketAddr) -> TcpStream {
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        client.readable().await.unwrap();
        client
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_keep_their_connections_do_not_keep_others_out() {
        let router = Router::new().route("/", get(async || "answer"));
        let options = Options { connections_max: 3, ..Options::of(&Config::default()) };
        let address = listen(router, options).await;
        let started = tokio::time::Instant::now();
        let mut clients = Vec::new();
        for _ in 0..10 {
            clients.push(ask(address).await);
        }
        assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
        let mut answer = String::new();
        clients[0].read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("answer"), "an older one was answered before it was closed: {answer:?}");
    }

    #[tokio::test]
    async fn an_answer_before_the_end_of_the_body_announces_that_the_connection_closes() {
        let router = Router::new().route("/reads", post(async |_: bytes::Bytes| ()));
        let address =
            listen(router.route("/ignores", post(async || ())), Options::of(&Config::default())).await;
        for (path, rest, closes) in [
            ("/ignores", "Content-Length: 2\r\n\r\n", true),
            ("/ignores", "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n", true),
            ("/unknown", "Content-Length: 2\r\n\r\na", true),
            ("/ignores", "Content-Length: 0\r\n\r\n", false),
            ("/reads", "Content-Length: 2\r\n\r\nab", false),
            ("/reads", "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n", false),
        ] {
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(format!("POST {path} HTTP/1.1\r\nHost: x\r\n{rest}").as_bytes()).await.unwrap();
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(client.read_u8().await.unwrap().into());
            }
            assert_eq!(head.contains("connection: close"), closes, "{path} with {rest:?}: {head}");
        }
    }

    /// Returns the number of requests still running after the client half-closes. `is_needed` says whether the handler
    /// holds a `Client::needed` guard.
    async fn left_after_the_client(is_needed: bool) -> usize {
        let count = Arc::new(AtomicUsize::new(0));
        let counted = count.clone();
        let work = move |request: Request<Body>| async move {
            counted.fetch_add(1, Ordering::Relaxed);
            let _memory = Large(Vec::new(), counted);
            let client: &Client = request.extensions().get().unwrap();
            let _needed = is_needed.then(|| client.abort_on_disconnect());
            std::future::pending::<()>().await;
        };
        let address = listen(Router::new().route("/", get(work)), Options::of(&Config::default())).await;
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        while count.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
        client.shutdown().await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        count.load(Ordering::Relaxed)
    }

    #[tokio::test(start_paused = true)]
    async fn only_what_nobody_needs_without_its_client_ends_with_it() {
        assert_eq!(left_after_the_client(true).await, 0);
        assert_eq!(left_after_the_client(false).await, 1);
    }

    /// Requests a large response. Returns the connection and the count of such responses still in memory.
    async fn ask_for_large_answer() -> (TcpStream, Arc<AtomicUsize>) {
        let count = Arc::new(AtomicUsize::new(0));
        let counted = count.clone();
        let large = move || async move {
            counted.fetch_add(1, Ordering::Relaxed);
            Body::from(bytes::Bytes::from_owner(Large(vec![b'x'; BYTES], counted)))
        };
        let router = Router::new().route("/", get(large));
        let client = ask(listen(router, Options::of(&Config::default())).await).await;
        assert_eq!(count.load(Ordering::Relaxed), 1);
        (client, count)
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_nobody_reads_is_not_kept_for_ever() {
        let (_client, count) = ask_for_large_answer().await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(count.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_slowly_gets_everything() {
        let (mut client, _) = ask_for_large_answer().await;
        let (mut piece, mut seen) = (vec![0; 64 << 10], 0);
        while seen < BYTES {
            // A paused clock jumps to the deadline whenever both sides wait for the kernel.
            tokio::time::resume();
            let read = client.read(&mut piece).await.unwrap();
            tokio::time::pause();
            assert!(read > 0, "cut after {seen} bytes");
            seen += read;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}
