//! Lingering close, which ensures that the last response on a connection reaches the client.
//!
//! The server may respond before reading a request's body, for example if the body is too large or of the wrong type,
//! or if the node is starting. If it closed at once, the kernel would answer further data with a TCP reset, which makes
//! the client's kernel discard the unread response. The client would see a broken connection instead of the 413, and
//! retry forever. So the server sends the response, shuts down its write half, and discards incoming data until the
//! client closes or a time or size limit is reached.

use super::target::Framing;
use axum::body::HttpBody;
use axum::http::header::{CONNECTION, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, Incoming, SizeHint};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// Maximum time to wait for the client to finish sending.
const TIME_MAX: Duration = Duration::from_secs(30);

/// Maximum number of bytes to discard. Many times larger than the default body limits.
const BYTES_MAX: usize = 256 << 20;

/// Shared flag that is true while part of a connection's latest request body is unread.
#[derive(Clone, Debug, Default)]
pub struct Unread(Arc<AtomicBool>);

impl Unread {
    /// Wraps `body` so that reaching its end clears this flag. Tells `framing` where the body begins and ends.
    pub fn watch(&self, body: Incoming, framing: Framing) -> Watched {
        let ended = body.is_end_stream();
        self.0.store(!ended, Ordering::Relaxed);
        framing.begin_body(body.size_hint().exact());
        Watched { body, ended, unread: self.clone(), framing }
    }

    /// Adds `Connection: close` if the body is unread, so that the client does not reuse the connection.
    pub fn announce(&self, mut response: Response) -> Response {
        if self.0.load(Ordering::Relaxed) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// A request body that signals when it has been read to the end.
#[derive(Debug)]
pub struct Watched {
    body: Incoming,
    ended: bool,
    unread: Unread,
    framing: Framing,
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        // The end is reported only once, because the connection may have moved on to its next request.
        if self.ended {
            return Poll::Ready(None);
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        // An error also ends the body.
        self.ended = !matches!(frame, Some(Ok(_))) || self.body.is_end_stream();
        if self.ended {
            self.unread.0.store(false, Ordering::Relaxed);
            self.framing.end_body();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A stream whose shutdown drains the peer's remaining data if a body was left [`Unread`].
#[derive(Debug)]
pub struct Lingering<S> {
    stream: S,
    unread: Unread,
    /// The drain deadline and the bytes discarded so far. Set once the write half is shut down.
    draining: Option<(Pin<Box<Sleep>>, usize)>,
}

impl<S> Lingering<S> {
    pub fn new(stream: S, unread: Unread) -> Lingering<S> {
        Lingering { stream, unread, draining: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Lingering<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.draining.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
            if !this.unread.0.load(Ordering::Relaxed) {
                return Poll::Ready(Ok(()));
            }
        }
        let (deadline, drained) =
            this.draining.get_or_insert_with(|| (Box::pin(tokio::time::sleep(TIME_MAX)), 0));
        let mut scratch = [0; 16 << 10];
        loop {
            if deadline.as_mut().poll(cx).is_ready() || *drained > BYTES_MAX {
                return Poll::Ready(Ok(()));
            }
            let mut buf = ReadBuf::new(&mut scratch);
            match ready!(Pin::new(&mut this.stream).poll_read(cx, &mut buf)) {
                Ok(()) if !buf.filled().is_empty() => *drained += buf.filled().len(),
                // EOF or an error: either way, the client has stopped sending.
                _ => return Poll::Ready(Ok(())),
            }
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn pair(unread: bool) -> (Lingering<tokio::io::DuplexStream>, tokio::io::DuplexStream) {
        let (here, there) = tokio::io::duplex(1 << 10);
        (Lingering::new(here, Unread(Arc::new(AtomicBool::new(unread)))), there)
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_that_goes_on_may_finish_and_finds_its_answer() {
        let (mut here, mut there) = pair(true);
        let sender = tokio::spawn(async move {
            there.write_all(&[7; 100_000]).await.unwrap();
            let mut answer = String::new();
            there.read_to_string(&mut answer).await.unwrap();
            answer
        });
        here.write_all(b"413").await.unwrap();
        here.shutdown().await.unwrap();
        assert_eq!(sender.await.unwrap(), "413");
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_that_never_closes_is_left_after_a_while() {
        let (mut here, _there) = pair(true);
        let begun = tokio::time::Instant::now();
        here.shutdown().await.unwrap();
        assert_eq!(begun.elapsed().as_secs(), TIME_MAX.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_waited_for_when_all_was_read() {
        let (mut here, _there) = pair(false);
        let begun = tokio::time::Instant::now();
        here.shutdown().await.unwrap();
        assert_eq!(begun.elapsed().as_millis(), 0);
    }
}
