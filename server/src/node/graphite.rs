//! Receives Graphite's plaintext protocol over TCP and UDP.
//!
//! The protocol has no answers. While the database cannot take a write, the node retries and stops reading, which holds
//! a TCP sender back. Rejected lines are counted and logged.

use crate::app::App;
use crate::http::attempt::Progress;
use crate::http::error::{ApiError, Kind};
use crate::http::namespace::Addressed;
use crate::http::serve::{self, Client, Leave, Options};
use crate::http::{access, write};
use crate::log::Throttle;
use crate::memory::reserve_body;
use crate::security::accounts::Role;
use crate::security::https::Caller;
use crate::security::web::Denial;
use api::{Problem, ProblemKind};
use axum::response::IntoResponse;
use database::{Origin, Rows, Scope};
use ingest::{Stored, graphite};
use model::{Batch, Share, Timestamp};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::{Instant, sleep, timeout_at};

/// The name of this protocol in metrics and in the status.
const ROUTE: &str = "graphite";

/// Size of the buffer with which a connection waits for lines.
const IDLE_BYTES: usize = 2 << 10;

/// Size above which received bytes are stored before more are read. Each batch waits for an fsync.
const BATCH_BYTES: usize = 512 << 10;

/// Length from which an unfinished line may hold its memory only while more of it arrives, and the timeout for that.
const LONG_LINE_BYTES: usize = 64 << 10;
const LONG_LINE_TIMEOUT: Duration = Duration::from_secs(30);

const DATAGRAM_BYTES_MAX: usize = 64 << 10;

/// How long a connection is still read after the node has closed its side, for the lines in transit.
const LINGER: Duration = Duration::from_secs(1);

/// Serves like [`serve::serve`].
pub async fn serve_tcp(
    listener: TcpListener,
    app: Arc<App>,
    options: Options,
    stop: impl Future<Output = ()>,
) -> usize {
    let connection = |stream, from: SocketAddr, leave| {
        let (app, options) = (app.clone(), options.clone());
        async move {
            let received = receive(&app, stream, from, leave, &options).await;
            // A reset is how health checks and many senders end a connection.
            received.inspect_err(|error| {
                if error.is::<std::io::Error>() {
                    return;
                }
                warn(from, error);
                // `store` has recorded its own errors.
                if !error.is::<ApiError>() {
                    let caller = Caller { address: from.ip(), is_encrypted: false, names: None };
                    let response = ApiError::bad_data(error.to_string()).into_response();
                    Progress::default().finish(&app, &caller, ROUTE, Some(&response));
                }
            })
        }
    };
    serve::accept(listener, &options, stop, connection).await
}

/// Stores the lines of one connection. It has no idle timeout, because a sender loses the first lines that it writes to
/// a closed connection.
async fn receive(
    app: &App,
    stream: TcpStream,
    from: SocketAddr,
    leave: Leave,
    options: &Options,
) -> anyhow::Result<()> {
    let mut leave = std::pin::pin!(leave.requested());
    let (mut socket, caller) = tokio::select! {
        biased;
        opened = serve::open(stream, from.ip(), Client::default(), None, options) => opened?,
        () = &mut leave => return Ok(()),
    };
    let (mut text, mut closes_at) = (graphite::Stream::default(), None);
    let (mut memory, mut is_first) = (app.resources.ledger.charge(Share::Writes, 0), true);
    loop {
        memory.set((IDLE_BYTES + text.memory()) as u64);
        let mut bytes = Vec::with_capacity(IDLE_BYTES);
        let is_long = text.unfinished() > LONG_LINE_BYTES;
        match closes_at {
            None => tokio::select! {
                read = socket.read_buf(&mut bytes) => read?,
                () = sleep(LONG_LINE_TIMEOUT), if is_long => anyhow::bail!("a long line has no end"),
                () = &mut leave => {
                    closes_at = Some(Instant::now() + LINGER);
                    socket.shutdown().await?;
                    continue;
                }
            },
            Some(at) => match timeout_at(at, socket.read_buf(&mut bytes)).await {
                Ok(read) => read?,
                Err(_) => return Ok(()),
            },
        };
        let is_pickle =
            is_first && matches!(bytes[..], [0, 0..0x20, _, _, 0x80 | b'(' | b']', ..] | [0, 0, _, _]);
        anyhow::ensure!(
            !is_pickle,
            "this port does not take pickle; set `DESTINATION_PROTOCOL = line` in carbon-relay"
        );
        // This also keeps a web page from writing through a visitor's browser.
        let is_http = std::mem::take(&mut is_first)
            && [&b"POST /"[..], b"GET /"].iter().any(|start| bytes.starts_with(start));
        anyhow::ensure!(!is_http, "this port takes Graphite's plaintext protocol, not HTTP");
        loop {
            let is_full = bytes.len() == bytes.capacity() && bytes.len() < BATCH_BYTES;
            let more = if is_full { 3 * bytes.len() } else { 0 };
            // The text gets a copy of the bytes.
            let needed = (2 * (bytes.len() + more) + text.memory()) as u64;
            while let Err(error) = reserve_body(&app.resources, &mut memory, needed).await {
                // Such connections would wait for each other.
                anyhow::ensure!(!is_long, "there is no memory for a long line without an end");
                pause_if_temporary(error.into()).await?;
            }
            bytes.reserve_exact(more);
            tokio::select! {
                biased;
                read = socket.read_buf(&mut bytes), if is_full => read?,
                () = std::future::ready(()) => break,
            };
        }
        if bytes.is_empty() && text.unfinished() > 0 {
            anyhow::ensure!(!app.config.graphite_require_line_end, "the last line has no line end");
            suggest_line_ends(app, from);
        }
        text.push(&bytes)?;
        let limits = (app.resources.settings)().ingest;
        while let Some(lines) = text.lines(&limits)? {
            store(app, &caller, from, lines).await?;
        }
        if bytes.is_empty() || closes_at.is_some_and(|at| at <= Instant::now()) {
            return Ok(());
        }
    }
}

fn suggest_line_ends(app: &App, from: SocketAddr) {
    let Some(db) = app.opened() else { return };
    db.writes.detector.suggest("graphite_require_line_end", || {
        let cause = format!(
            "a Graphite connection from {from} ended within a line, which is stored although it may be cut off"
        );
        Problem::new(ProblemKind::Suggestion, cause, "`graphite_require_line_end` drops such lines")
    });
}

/// Stores datagrams until `stop` resolves. Those that arrive during a write are stored together.
pub async fn serve_udp(socket: Arc<UdpSocket>, app: Arc<App>, stop: impl Future<Output = ()>) {
    let _memory = app.resources.ledger.charge(Share::Writes, (BATCH_BYTES + DATAGRAM_BYTES_MAX) as u64);
    let mut lines = Vec::with_capacity(BATCH_BYTES + DATAGRAM_BYTES_MAX);
    let receive = async {
        while socket.readable().await.is_ok() {
            let mut last = None;
            lines.clear();
            while lines.len() < BATCH_BYTES
                && let Ok((_, from)) = socket.try_recv_buf_from(&mut lines)
            {
                lines.push(b'\n');
                last = Some(from);
            }
            let Some(from) = last else { continue };
            let caller = Caller { address: from.ip(), is_encrypted: false, names: None };
            if let Err(error) = store(&app, &caller, from, &lines).await {
                warn(from, &error);
            }
        }
    };
    tokio::select! {
        () = receive => {}
        () = stop => {}
    }
}

/// Stores complete lines. Fails if the caller may not write, or if all lines were lost.
async fn store(app: &App, caller: &Caller, from: SocketAddr, lines: &[u8]) -> Result<(), ApiError> {
    let now = crate::time::now();
    let progress = Progress::default();
    let stored = loop {
        let error = match attempt(app, caller, lines, now, &progress).await {
            Ok(stored) => break stored,
            Err(error) => error,
        };
        if let Err(error) = pause_if_temporary(error).await {
            error.rejected.iter().for_each(|rejected| app.metrics.rejected(ROUTE, rejected.0));
            progress.finish(app, caller, ROUTE, Some(&error.clone().into_response()));
            return Err(error);
        }
    };
    progress.stored(&stored);
    progress.finish(app, caller, ROUTE, None);
    if let Some(problem) = stored.problems.messages().first() {
        warn(from, &problem.message);
    }
    Ok(())
}

async fn attempt(
    app: &App,
    caller: &Caller,
    lines: &[u8],
    now: Timestamp,
    progress: &Progress,
) -> Result<Stored, ApiError> {
    let bound = match app.security.web().admit(caller, None, Role::Write).await {
        Ok(bound) => bound,
        Err(denial) if app.config.graphite_anonymous && denial != Denial::Rate => None,
        Err(denial) => {
            let error = access::refusal(denial, Role::Write);
            let fix = "`graphite_anonymous` lets Graphite senders write without TLS and credentials";
            return Err(ApiError { message: format!("{}; {fix}", error.message), ..error });
        }
    };
    let (db, namespace) = (app.database()?, Addressed::bound_to(bound).namespace()?);
    progress.admitted(&namespace);
    let scope =
        Scope { account: db.catalog.account(&namespace, Share::Writes), namespace, ..Scope::default() };
    let fill = &mut |batch: &mut Batch, key, limits: &ingest::Limits| {
        graphite::decode(lines, now.0, batch, key, limits)
    };
    let mut buffers = app.buffers.take();
    let is_large = write::may_expand(lines);
    let rows = Rows { batch: &mut buffers.batch, fill, assigned_time: Some(now), is_large, program: 0 };
    let stored = db.writes.write(&db.writes.ticket(Origin::Client, scope), rows).await;
    app.buffers.give(buffers);
    Ok(stored?)
}

/// Waits until the next attempt, or returns the error if it is permanent.
async fn pause_if_temporary(error: ApiError) -> Result<(), ApiError> {
    if error.kind != Kind::Unavailable {
        return Err(error);
    }
    sleep(Duration::from_secs(error.retry_after_s.unwrap_or(1).into())).await;
    Ok(())
}

fn warn(from: SocketAddr, error: &dyn std::fmt::Display) {
    static WARNINGS: Throttle = Throttle::new();
    if WARNINGS.admits() {
        tracing::warn!(%from, %error, "Graphite lines were rejected");
    }
}
