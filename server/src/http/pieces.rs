//! Streams responses of any length by producing them one piece at a time.
//!
//! Producing a piece takes a query permit, which is released while the client reads. A long response or a slow client
//! therefore does not block other queries, and at most two pieces are buffered per response.
//!
//! Neither an export nor a remote read stream has an end marker, and a proxy may hide that a connection was cut. The
//! last bytes of each piece are therefore sent with the next, so that a stream that stops early ends inside a record.

use super::error::ApiError;
use super::gzip;
use super::operations::run_blocking;
use super::socket::Needed;
use crate::app::{App, Database};
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use cluster::node::ReadOptions;
use model::{Error, Source};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

/// Target size of a piece.
pub const PIECE_BYTES: usize = 1 << 20;

/// Number of bytes held back from each piece. Two, because a JSON line is still valid without its line break.
const HELD_BYTES: usize = 2;

/// A producer of response pieces.
pub trait Pieces: Send + 'static {
    /// Description of the response, for log messages.
    const NAME: &str;

    /// Produces the next piece. May block.
    fn next(&mut self, source: &dyn Source) -> Result<Vec<u8>, Error>;

    /// Returns whether all pieces have been produced.
    fn is_done(&self) -> bool;
}

/// Streams all pieces as a response. An error in the first piece is returned, so it can set the HTTP status. A later
/// error aborts the body, so that the client cannot mistake it for complete. Stops when the client disconnects.
pub async fn respond<P: Pieces>(
    app: Arc<App>,
    db: Arc<Database>,
    options: ReadOptions,
    needed: Option<Needed>,
    mut gzip: Option<gzip::Stream>,
    pieces: P,
) -> Result<Response, ApiError> {
    // `None` marks the end. A channel that closes without it has lost its producer, as happens when the node stops.
    let (sender, made) = mpsc::channel::<Result<Option<Vec<u8>>, ApiError>>(1);
    tokio::spawn(async move {
        let _needed = needed;
        let (mut left, mut held) = (Some(pieces), Vec::new());
        while let Some(pieces) = left.take() {
            let (mut bytes, rest) = match next(&app, &db, options, pieces).await {
                Ok(next) => next,
                Err(error) => {
                    tracing::warn!("{} broke off: {}", P::NAME, error.message);
                    return sender.send(Err(error)).await;
                }
            };
            bytes.splice(..0, held.drain(..));
            if !rest.is_done() {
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

/// Produces the next piece on a blocking thread while holding a query permit.
async fn next<P: Pieces>(
    app: &App,
    db: &Database,
    options: ReadOptions,
    mut pieces: P,
) -> Result<(Vec<u8>, P), ApiError> {
    let permit = app.queries.enter(1).await?;
    db.cluster.before_read(app.config.limits.query_timeout).await?;
    let source = db.cluster.source(options);
    let work = move || {
        let _permit = permit;
        let piece = pieces.next(&*source)?;
        Ok::<_, Error>((piece, pieces))
    };
    Ok(run_blocking(|| Ok(work())).await??)
}
