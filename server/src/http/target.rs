//! Rewrites request targets, so that the server accepts the same URLs as Go's HTTP server.
//!
//! Prometheus accepts any byte except control characters in a URL, and URLs of up to a megabyte. Dashboards rely on
//! both. hyper rejects bytes such as `"` and `<`, and targets over 64 KiB. The request line is therefore rewritten
//! before hyper sees it: such bytes are percent-encoded, and a long query string moves to a [`LongQuery`] extension.

use axum::http::{Extensions, Uri};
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

/// A connection's parsing state: whether a request line comes next, and any long query taken from the last one. Shared
/// with the body reader, which reports the end of each request.
#[derive(Clone, Debug, Default)]
pub struct Place(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// Whether the current request's first line has been read, so that further bytes pass through unchanged.
    within: bool,
    query: Option<LongQuery>,
}

impl Place {
    /// Records that the current request has been read completely, so that a request line comes next.
    pub fn behind_request(&self) {
        self.0.lock().within = false;
    }

    /// Takes the long query of the request that was just read, if it had one.
    pub fn take_query(&self) -> Option<LongQuery> {
        self.0.lock().query.take()
    }
}

/// A stream adapter that rewrites each request line into a form that hyper accepts.
#[derive(Debug)]
pub struct Targets<S> {
    stream: S,
    place: Place,
    /// The part of the request line received so far.
    line: Vec<u8>,
    /// Number of bytes discarded from an overlong request line.
    dropped: usize,
    /// Processed bytes that hyper has not read yet.
    ready: io::Cursor<Vec<u8>>,
}

impl<S> Targets<S> {
    pub fn new(stream: S, place: Place) -> Targets<S> {
        Targets { stream, place, line: Vec::new(), dropped: 0, ready: io::Cursor::default() }
    }

    /// Buffers `bytes` until the request line is complete, and then rewrites it into `ready`. An empty slice means EOF.
    fn take(&mut self, mut bytes: &[u8]) {
        let is_end = bytes.is_empty();
        if self.line.is_empty() {
            // Skip the extra line break that some clients send after a body.
            while let [b'\r' | b'\n', rest @ ..] = bytes {
                bytes = rest;
            }
        }
        let end = bytes.iter().position(|&b| b == b'\n').map(|at| at + 1);
        let (line, rest) = bytes.split_at(end.unwrap_or(bytes.len()));
        self.line.extend_from_slice(line);
        if self.line.len() > LINE_BYTES_MAX {
            self.dropped += self.line.len() - LINE_BYTES_MAX;
            self.line.truncate(LINE_BYTES_MAX);
        }
        // Wait for the rest of the line. On EOF or input that is not HTTP, pass it on for hyper to handle.
        if end.is_none() && !is_end && may_be_request(&self.line) {
            return;
        }
        let line = std::mem::take(&mut self.line);
        let is_too_long = std::mem::take(&mut self.dropped) > 0;
        let (mut line, query) = rewritten(line, is_too_long);
        *self.place.0.lock() = State { within: true, query };
        line.extend_from_slice(rest);
        self.ready = io::Cursor::new(line);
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
fn rewritten(line: Vec<u8>, is_too_long: bool) -> (Vec<u8>, Option<LongQuery>) {
    let mut parts = line.splitn(3, |&b| b == b' ');
    let (Some(method), Some(target), protocol) = (parts.next(), parts.next(), parts.next()) else {
        return (line, None);
    };
    let protocol = if is_too_long { b"HTTP/1.1\r\n" } else { protocol.unwrap_or_default() };
    let is_odd = |&b: &u8| !(b.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/?%[]".contains(&b));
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
pub fn clean<'a>(path: &'a str, prefix: &str) -> Cow<'a, str> {
    let is_clean = !path.contains("//") && (path == "/" || !path.ends_with('/'));
    if is_clean && (prefix.is_empty() || !path.get(1..).is_some_and(|path| path.starts_with(prefix))) {
        return Cow::Borrowed(path);
    }
    let mut segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let under = prefix.split('/').filter(|segment| !segment.is_empty()).count();
    if segments.len() >= under && segments[..under].join("/") == prefix {
        segments.drain(..under);
    }
    Cow::Owned(format!("/{}", segments.join("/")))
}

impl<S: AsyncRead + Unpin> AsyncRead for Targets<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let (read, all) = (self.ready.position() as usize, self.ready.get_ref().len());
            if read < all {
                let count = buf.remaining().min(all - read);
                buf.put_slice(&self.ready.get_ref()[read..read + count]);
                self.ready.set_position((read + count) as u64);
                if read + count == all {
                    // Free the buffer, because there may be many idle connections.
                    self.ready = io::Cursor::default();
                }
                return Poll::Ready(Ok(()));
            }
            if self.place.0.lock().within {
                return Pin::new(&mut self.stream).poll_read(cx, buf);
            }
            let mut bytes = [0; 8 << 10];
            let mut piece = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut piece))?;
            let is_end = piece.filled().is_empty();
            self.take(piece.filled());
            if is_end && self.ready.get_ref().is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }
}
