//! Streams responses of any length by producing them one piece at a time.
//!
//! Producing a piece takes a query permit, which is released while the client reads. A long response or a slow client
//! therefore does not block other queries, and at most two pieces are buffered per response.
//!
//! Neither an export nor a remote read stream has an end marker, and a proxy may hide that a connection was cut. The
//! last bytes of each piece are therefore sent with the next, so that a stream that stops early ends inside a record.

use super::error::ApiError;
use super::gzip;
use super::socket::DisconnectGuard;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use database::{Database, Error, Reader, Scope};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

pub const PIECE_BYTES: usize = 1 << 20;

/// Number of trailing bytes of each chunk that are sent only with the next chunk, so that a truncated response ends in
/// an invalid record. One is too few, because a JSON line is still valid without its line break.
const HELD_BYTES: usize = 2;

pub trait Pieces: Send + 'static {
    /// Description of the response, for log messages.
    const NAME: &str;

    /// Returns the next chunk of the response, and whether it is the last. May block.
    fn next(&mut self, reader: &Reader) -> Result<(Vec<u8>, bool), Error>;
}

/// Streams all chunks as a response. An error in the first chunk is returned, so it can set the HTTP status. A later
/// error aborts the body, so that the client cannot mistake it for complete. Stops when the client disconnects.
pub async fn respond<P: Pieces>(
    db: Arc<Database>,
    scope: Scope,
    guard: Option<DisconnectGuard>,
    mut gzip: Option<gzip::Stream>,
    pieces: P,
) -> Result<Response, ApiError> {
    // `None` marks the end. A channel that closes without it has lost its producer, as happens when the node stops.
    let (sender, made) = mpsc::channel::<Result<Option<Vec<u8>>, ApiError>>(1);
    tokio::spawn(async move {
        let _guard = guard;
        let (mut left, mut held) = (Some(pieces), Vec::new());
        while let Some(mut pieces) = left.take() {
            let next = db.query_piece(scope.clone(), move |reader| Ok((pieces.next(reader)?, pieces)));
            let ((mut bytes, is_last), rest) = match next.await.map_err(ApiError::from) {
                Ok(next) => next,
                Err(error) => {
                    tracing::warn!("{} was aborted: {}", P::NAME, error.message);
                    return sender.send(Err(error)).await;
                }
            };
            bytes.splice(..0, held.drain(..));
            if !is_last {
                held = bytes.split_off(bytes.len().saturating_sub(HELD_BYTES));
                left = Some(rest);
            }
            if let Some(gzip) = &mut gzip {
                bytes = gzip.compress(&bytes, left.is_none());
            }
            sender.send(Ok(Some(bytes))).await?;
        }
        sender.send(Ok(None)).await
    });
    let lost = ApiError::busy("the response was interrupted", 1);
    let mut made =
        ReceiverStream::new(made).chain(tokio_stream::once(Err(lost))).map_while(Result::transpose);
    let first = made.next().await.transpose()?;
    let all = tokio_stream::iter(first.map(Ok)).chain(made.map(|piece| piece.map_err(|error| error.message)));
    Ok(Body::from_stream(all).into_response())
}
