//! The targets of requests, as Go's HTTP server takes them.
//!
//! Prometheus's server takes every byte in a URL but control characters, and URLs of a megabyte; dashboards send both. The library behind this
//! server refuses bytes such as `"` and `<`, and whatever is longer than 64 KiB. So the first line of a request is rewritten before the library sees
//! it: odd bytes are escaped, and a long query goes with the request as [`LongQuery`].

use axum::http::{Extensions, Uri};
use parking_lot::Mutex;
use std::borrow::Cow;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

/// Longest first line. What is longer goes into a form.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// Longest target that the library takes, escaped.
const TARGET_BYTES_MAX: usize = 60_000;

/// A query that does not fit into the URL of a request; `None` if it was over [`LINE_BYTES_MAX`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LongQuery(pub Option<String>);

/// The query of a request's URL.
pub fn query<'a>(extensions: &'a Extensions, uri: &'a Uri) -> &'a str {
    match extensions.get() {
        Some(LongQuery(Some(query))) => query,
        _ => uri.query().unwrap_or_default(),
    }
}

/// Whether a connection is at the beginning of a request, and what its first line had too much. Shared with the readers of the bodies.
#[derive(Clone, Debug, Default)]
pub struct Place(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// Behind its first line.
    within: bool,
    query: Option<LongQuery>,
}

impl Place {
    /// The request has been read to its end.
    pub fn behind_request(&self) {
        self.0.lock().within = false;
    }

    /// What goes with the request that has just been read.
    pub fn take_query(&self) -> Option<LongQuery> {
        self.0.lock().query.take()
    }
}

/// What comes over a connection, with requests that begin with a line that the library takes.
#[derive(Debug)]
pub struct Targets<S> {
    stream: S,
    place: Place,
    /// The beginning of a line.
    line: Vec<u8>,
    /// How much of a line that is too long was thrown away.
    dropped: usize,
    /// What was read and is still to be handed on.
    ready: io::Cursor<Vec<u8>>,
}

impl<S> Targets<S> {
    /// Around a new connection.
    pub fn new(stream: S, place: Place) -> Targets<S> {
        Targets { stream, place, line: Vec::new(), dropped: 0, ready: io::Cursor::default() }
    }

    /// Takes the next bytes of a request's beginning.
    fn take(&mut self, mut bytes: &[u8]) {
        let is_end = bytes.is_empty();
        if self.line.is_empty() {
            // Some senders end a body with a line of its own.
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
        // What is no request, and a connection that ends, is for the library to judge.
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

/// Whether this begins like `GET /`, as far as it goes.
fn may_be_request(line: &[u8]) -> bool {
    let end = line.iter().position(|&b| b == b' ').unwrap_or(line.len());
    let is_method = end <= 16 && line[..end].iter().all(u8::is_ascii_uppercase);
    is_method && line.get(end + 1).is_none_or(|&b| b == b'/')
}

/// A first line such as `GET /api/v1/query?query=up HTTP/1.1`, and the query if it is too long for it.
fn rewritten(line: Vec<u8>, is_too_long: bool) -> (Vec<u8>, Option<LongQuery>) {
    let mut parts = line.splitn(3, |&b| b == b' ');
    let (Some(method), Some(target), protocol) = (parts.next(), parts.next(), parts.next()) else {
        return (line, None);
    };
    let protocol = if is_too_long { b"HTTP/1.1\r\n" } else { protocol.unwrap_or_default() };
    let is_odd = |&b: &u8| !(b.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/?%[]".contains(&b));
    let odd = target.iter().filter(|byte| is_odd(byte)).count();
    let is_long = is_too_long || target.len() + 2 * odd > TARGET_BYTES_MAX;
    // Go refuses control characters, and so does the library.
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

/// A path without doubled slashes, without one at its end, and without the prefix under which a proxy shows this node.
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
                    // Connections wait long between requests, and there are many.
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
