//! A TCP stream wrapper for hyper that detects slow readers and disconnected clients.
//!
//! An unread response stays in memory. Once the socket buffer is full, the client must therefore keep reading at a
//! minimum rate, just as it must when sending a body.
//!
//! A client may shut down its write half after a request and wait for the response, as `nc -N` does. The server cannot
//! tell this from a disconnect. Most requests are completed either way. Only queries are cancelled, because they are
//! useless without a waiting client.
//!
//! HTTP/1.0 has no chunks, so a streamed response ends when the connection does. Until such a response is complete, the
//! socket is set to close with a reset. The kernel then reports a cut as an error, even if the process is killed.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

/// Grace period before the minimum read rate is enforced.
const GRACE: Duration = Duration::from_secs(10);

/// A handle that controls how a connection's [`Socket`] ends. Added to every request as an extension.
#[derive(Clone, Debug, Default)]
pub struct Client(Arc<Flags>);

#[derive(Debug, Default)]
struct Flags {
    /// Whether a client half-close aborts the current request.
    aborts_on_disconnect: AtomicBool,
    /// Whether the end of the connection marks the end of the current response.
    is_close_delimited: AtomicBool,
}

impl Client {
    /// Returns a guard. While it exists, the request is aborted if the client shuts down its write half.
    pub fn abort_on_disconnect(&self) -> DisconnectGuard {
        self.0.aborts_on_disconnect.store(true, Ordering::Relaxed);
        DisconnectGuard(self.clone())
    }

    /// Makes the connection end with a reset, unless it is shut down after the response has been written completely.
    pub fn reset_if_cut(&self) {
        self.0.is_close_delimited.store(true, Ordering::Relaxed);
    }
}

/// Guard returned by [`Client::abort_on_disconnect`].
#[derive(Debug)]
pub struct DisconnectGuard(Client);

impl Drop for DisconnectGuard {
    fn drop(&mut self) {
        self.0.0.aborts_on_disconnect.store(false, Ordering::Relaxed);
    }
}

/// Progress of a response whose write has blocked on a full socket buffer.
#[derive(Debug)]
struct BlockedWrite {
    since: Instant,
    /// Bytes written since the first blocked write.
    bytes: u64,
    deadline: Pin<Box<Sleep>>,
}

/// A TCP stream whose writes fail if the client reads too slowly.
#[derive(Debug)]
pub struct Socket {
    stream: TcpStream,
    client: Client,
    rate_min: u64,
    held: Option<BlockedWrite>,
    /// Whether closing the socket sends a reset.
    resets: bool,
}

impl Socket {
    /// Wraps `stream`. After a grace period, the client must read each response at `rate_min` bytes/s on average.
    pub fn new(stream: TcpStream, client: Client, rate_min: u64) -> Socket {
        Socket { stream, client, rate_min: rate_min.max(1), held: None, resets: false }
    }

    /// Applies [`Client::reset_if_cut`] before the first byte of the response is written.
    fn prepare(&mut self) -> io::Result<()> {
        if !self.resets && self.client.0.is_close_delimited.load(Ordering::Relaxed) {
            self.stream.set_zero_linger()?;
            self.resets = true;
        }
        Ok(())
    }

    fn paced(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match (&written, &mut self.held) {
            (Poll::Ready(Ok(bytes)), Some(held)) => held.bytes += *bytes as u64,
            (Poll::Pending, held) => {
                let since = Instant::now();
                let held = held.get_or_insert_with(|| BlockedWrite {
                    since,
                    bytes: 0,
                    deadline: Box::pin(tokio::time::sleep(GRACE)),
                });
                let seconds = Duration::from_secs((held.bytes / self.rate_min).min(86_400));
                held.deadline.as_mut().reset(held.since + GRACE + seconds);
                ready!(held.deadline.as_mut().poll(cx));
                let text = "the client reads slower than `limits.response_rate_min`";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, text)));
            }
            _ => {}
        }
        written
    }
}

/// Returns whether the peeked bytes show that the client is closing: EOF or the header of a TLS alert. TLS 1.3 hides
/// the record type, so an alert is recognized by its record length, which corresponds to a two-byte payload.
fn is_closing(next: &[u8]) -> bool {
    matches!(next, [] | [21, 3, 3, ..] | [23, 3, 3, 0, 19])
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.prepare()?;
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.paced(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.prepare()?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.paced(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// hyper calls this whenever it has nothing to write: after a response is sent, and while one is being computed.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.held = None;
        if self.client.0.aborts_on_disconnect.load(Ordering::Relaxed) {
            let mut next = [0; 5];
            if let Poll::Ready(count) = self.stream.poll_peek(cx, &mut ReadBuf::new(&mut next))?
                && is_closing(&next[..count])
            {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
        }
        Poll::Ready(Ok(()))
    }

    /// hyper calls this only after a complete response. After an error it drops the socket.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.resets {
            #[expect(deprecated, reason = "only a positive linger time blocks; this restores the default")]
            self.stream.set_linger(None)?;
        }
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_is_not_read_is_given_up_and_one_that_is_read_arrives() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        // Larger than the socket buffers.
        let answer = vec![7; 32 << 20];
        for reads in [false, true] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let mut socket = Socket::new(stream, Client::default(), 16 << 10);
            if reads {
                let mut got = vec![0; answer.len()];
                // A paused clock jumps to the deadline whenever both sides wait for the kernel.
                tokio::time::resume();
                tokio::try_join!(socket.write_all(&answer), client.read_exact(&mut got)).unwrap();
                assert!(got == answer);
            } else {
                let error = socket.write_all(&answer).await.unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::TimedOut);
                assert!(error.to_string().contains("limits.response_rate_min"));
            }
        }
    }
}
