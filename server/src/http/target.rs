//! Rewrites request targets, so that the server accepts the same URLs as Go's HTTP server.
//!
//! Prometheus accepts any byte except control characters in a URL, and URLs of up to a megabyte. Dashboards rely on
//! both. hyper rejects bytes such as `"` and `<`, and targets over 64 KiB. The request line is therefore rewritten
//! before hyper sees it: such bytes are percent-encoded, and a long query string moves to a [`LongQuery`] extension.
//!
//! Only a request line may be rewritten, so its position must be exact. hyper alone parses the framing. It is never
//! given a byte beyond a point where a message can end, and [`Framing`] is told what it found:
//!
//! | part | passed on up to | next part |
//! |---|---|---|
//! | request line | its line break | head |
//! | head | an empty line | the body that hyper announces |
//! | body with a length | that length | request line |
//! | chunked body | each `CRLF CRLF` | request line, once hyper reports the end |
//!
//! If a response precedes the end of its request's body, the connection is closed (see [`super::linger`]).

use axum::http::{Extensions, Uri};
use bytes::{Buf, Bytes};
use model::{Ledger, Reservation, Share};
use parking_lot::Mutex;
use std::borrow::Cow;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

/// Maximum length of a request line. Longer parameters must be sent in a form body.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// Maximum length of a percent-encoded target that is passed to hyper unshortened.
const TARGET_BYTES_MAX: usize = 60_000;

/// Size of a request head above which its memory is reserved.
const LONG_HEAD_BYTES: usize = 16 << 10;

/// Maximum size of one read. hyper doubles its buffer, up to 400 kB, whenever a read fills it, and an idle connection
/// keeps that buffer.
const READ_BYTES_MAX: usize = (32 << 10) - 1;

/// A query string that is too long for hyper. Holds `None` if the request line exceeded [`LINE_BYTES_MAX`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LongQuery(pub Option<String>);

/// Returns a request's query string, from its [`LongQuery`] if it has one.
pub fn query<'a>(extensions: &'a Extensions, uri: &'a Uri) -> &'a str {
    match extensions.get() {
        Some(LongQuery(Some(query))) => query,
        _ => uri.query().unwrap_or_default(),
    }
}

/// A connection's position in its current request. Shared by the stream, the service and the body reader.
#[derive(Clone, Debug, Default)]
pub struct Framing(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    part: Part,
    /// The last four bytes of a head or chunked body that were passed on.
    tail: u32,
    query: Option<LongQuery>,
}

/// The part of a request that the next byte belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Part {
    #[default]
    Line,
    Head,
    /// A body with this number of bytes left, which is never zero.
    Sized(u64),
    Chunked,
}

impl Part {
    fn body(length: Option<u64>) -> Part {
        match length {
            Some(0) => Part::Line,
            Some(length) => Part::Sized(length),
            None => Part::Chunked,
        }
    }
}

impl Framing {
    /// Records that hyper has parsed a head. `length` is that of the body, or `None` if it is chunked.
    pub fn begin_body(&self, length: Option<u64>) {
        self.0.lock().part = Part::body(length);
    }

    /// Records that hyper has reached the end of the body.
    pub fn end_body(&self) {
        self.0.lock().part = Part::Line;
    }

    /// Takes the long query of the request that was just read, if it had one.
    pub fn take_query(&self) -> Option<LongQuery> {
        self.0.lock().query.take()
    }

    /// Advances over `bytes`, up to the first point where the message can end. Returns the number of bytes passed.
    fn advance(&self, bytes: &[u8]) -> usize {
        let State { part, tail, .. } = &mut *self.0.lock();
        if let Part::Sized(left) = *part {
            let count = left.min(bytes.len() as u64);
            *part = Part::body(Some(left - count));
            return count as usize;
        }
        let may_end = |&byte: &u8| {
            *tail = *tail << 8 | u32::from(byte);
            match tail.to_be_bytes() {
                [b'\r', b'\n', b'\r', b'\n'] => true,
                [.., b'\n', b'\n'] | [.., b'\n', b'\r', b'\n'] => *part == Part::Head,
                _ => false,
            }
        };
        bytes.iter().position(may_end).map_or(bytes.len(), |at| at + 1)
    }
}

/// A stream adapter that rewrites each request line into a form that hyper accepts.
#[derive(Debug)]
pub struct Targets<S> {
    stream: S,
    framing: Framing,
    /// The part of the request line received so far, cut one byte after [`LINE_BYTES_MAX`].
    line: Vec<u8>,
    /// The part of the rewritten request line that hyper has not read yet.
    rewritten: Bytes,
    /// Bytes that were received and not yet looked at.
    received: Bytes,
    /// Number of bytes in the current request line and head so far.
    head_bytes: usize,
    memory: Option<Reservation>,
    ledger: Ledger,
}

impl<S: AsyncRead + Unpin> Targets<S> {
    pub fn new(stream: S, framing: Framing, ledger: Ledger) -> Targets<S> {
        let (line, rewritten, received) = Default::default();
        Targets { stream, framing, line, rewritten, received, head_bytes: 0, memory: None, ledger }
    }

    /// Reserves the memory for a head of `bytes` and its copies. An error closes the connection.
    fn count_head(&mut self, bytes: usize) -> io::Result<()> {
        self.head_bytes = bytes;
        if bytes <= LONG_HEAD_BYTES {
            self.memory = None;
            return Ok(());
        }
        let memory = self.memory.get_or_insert_with(|| self.ledger.charge(Share::Queries, 0));
        memory.cover(2 * bytes).map_err(io::Error::other)
    }

    /// Reads a request line into `line`. Stops early at EOF or at input that is not HTTP, which hyper handles.
    fn poll_line(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while may_be_request(&self.line) {
            if self.received.is_empty() {
                let mut bytes = [0; 8 << 10];
                let mut piece = ReadBuf::new(&mut bytes);
                // Free the old buffer first, because there may be many idle connections.
                self.received = Bytes::new();
                ready!(Pin::new(&mut self.stream).poll_read(cx, &mut piece))?;
                self.received = Bytes::copy_from_slice(piece.filled());
                if self.received.is_empty() {
                    break;
                }
            }
            // Skip the extra line break that some clients send after a body.
            while self.line.is_empty() && matches!(self.received.first(), Some(b'\r' | b'\n')) {
                self.received.advance(1);
            }
            let end = self.received.iter().position(|&b| b == b'\n').map(|at| at + 1);
            self.line.extend_from_slice(&self.received.split_to(end.unwrap_or(self.received.len())));
            self.line.truncate(LINE_BYTES_MAX + 1);
            self.count_head(self.line.len())?;
            if end.is_some() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Targets<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let (part, filled) = (this.framing.0.lock().part, buf.filled().len());
        if part == Part::Line {
            this.count_head(this.line.len())?;
            ready!(this.poll_line(cx))?;
            let (line, query) = rewritten(std::mem::take(&mut this.line));
            this.rewritten = line.into();
            *this.framing.0.lock() = State { part: Part::Head, tail: 0, query };
        }
        let buffered = if this.rewritten.is_empty() { &mut this.received } else { &mut this.rewritten };
        if buffered.is_empty() {
            let mut piece = ReadBuf::new(buf.initialize_unfilled_to(buf.remaining().min(READ_BYTES_MAX)));
            ready!(Pin::new(&mut this.stream).poll_read(cx, &mut piece))?;
            let count = this.framing.advance(piece.filled());
            this.received = Bytes::copy_from_slice(&piece.filled()[count..]);
            buf.advance(count);
        } else {
            let count = this.framing.advance(&buffered[..buffered.len().min(buf.remaining())]);
            buf.put_slice(&buffered.split_to(count));
        }
        if part == Part::Head {
            this.count_head(this.head_bytes + buf.filled().len() - filled)?;
        }
        Poll::Ready(Ok(()))
    }
}

/// Returns whether `line`, which may be incomplete, could be the start of a request line such as `GET /`.
fn may_be_request(line: &[u8]) -> bool {
    let end = line.iter().position(|&b| b == b' ').unwrap_or(line.len());
    let is_method = end <= 16 && line[..end].iter().all(u8::is_ascii_uppercase);
    is_method && line.get(end + 1).is_none_or(|&b| b == b'/')
}

/// Rewrites a request line such as `GET /api/v1/query?query=up HTTP/1.1`. Also returns its query string if that had to
/// be removed for length.
fn rewritten(line: Vec<u8>) -> (Vec<u8>, Option<LongQuery>) {
    let is_too_long = line.len() > LINE_BYTES_MAX;
    let mut parts = line.splitn(3, |&b| b == b' ');
    let (Some(method), Some(target), protocol) = (parts.next(), parts.next(), parts.next()) else {
        return (line, None);
    };
    let protocol = if is_too_long { b"HTTP/1.1\r\n" } else { protocol.unwrap_or_default() };
    let is_odd = |byte: &u8| {
        !byte.is_ascii_graphic()
            || matches!(byte, b'"' | b'#' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{'..=b'}')
    };
    let odd = target.iter().filter(|byte| is_odd(byte)).count();
    let is_long = is_too_long || target.len() + 2 * odd > TARGET_BYTES_MAX;
    // Leave control characters for hyper to reject, as Go does.
    if !may_be_request(&line)
        || !protocol.starts_with(b"HTTP/1.")
        || target.iter().any(u8::is_ascii_control)
        || !(is_long || odd > 0)
    {
        return (line, None);
    }
    let (mut kept, mut query) = (target, None);
    if is_long && let Some(cut) = target.iter().position(|&b| b == b'?') {
        kept = &target[..cut];
        query =
            Some(LongQuery((!is_too_long).then(|| String::from_utf8_lossy(&target[cut + 1..]).into_owned())));
    }
    let mut new = [method, b" "].concat();
    for byte in kept {
        match is_odd(byte) {
            true => new.extend_from_slice(format!("%{byte:02X}").as_bytes()),
            false => new.push(*byte),
        }
    }
    new.push(b' ');
    new.extend_from_slice(protocol);
    (new, query)
}

/// Normalizes a path by removing repeated slashes, a trailing slash and the proxy's `prefix`.
///
/// An empty label value in a Pushgateway path is kept. Removing it would turn the next name into a value.
pub fn clean<'a>(path: &'a str, prefix: &str) -> Cow<'a, str> {
    let is_clean = !path.contains("//") && (path == "/" || !path.ends_with('/'));
    if is_clean && (prefix.is_empty() || !path.get(1..).is_some_and(|path| path.starts_with(prefix))) {
        return Cow::Borrowed(path);
    }
    let all = path.trim_end_matches('/').split('/');
    let mut below = all.clone();
    let mut expected = prefix.split('/').filter(|segment| !segment.is_empty());
    let has_prefix = expected.all(|expected| below.find(|segment| !segment.is_empty()) == Some(expected));
    // With an empty name, the first segment of such a route would name a namespace.
    let is_nameless = ["/ns//influx/", "/ns//otlp/", "/ns//prometheus/", "/ns//opentelemetry/", "/ns//api/"]
        .iter()
        .any(|start| path.contains(start));
    let mut kept = Vec::new();
    for segment in if has_prefix { below } else { all } {
        if !segment.is_empty() || ends_with_label_name(&kept) || kept == ["ns"] && is_nameless {
            kept.push(segment);
        }
    }
    // Empty values leave no name without a value, so these are extra slashes.
    if ends_with_label_name(&kept) && !path.ends_with('/') {
        kept.retain(|segment| !segment.is_empty());
    }
    Cow::Owned(format!("/{}", kept.join("/")))
}

/// Returns whether `segments` begin a Pushgateway path and end with a label name, so that its value comes next.
fn ends_with_label_name(segments: &[&str]) -> bool {
    let segments = if let ["ns", _, route @ ..] = segments { route } else { segments };
    let segments = segments.strip_prefix(&["api", "v1", "import", "prometheus"]).unwrap_or(segments);
    matches!(segments, ["metrics", "job" | "job@base64", ..]) && segments.len().is_multiple_of(2)
}
