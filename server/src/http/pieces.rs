//! Streams responses of any length by producing them one piece at a time.
//!
//! Reading a piece from the database takes a query permit, which is released while the client reads. A long response
//! or a slow client therefore does not block other queries, and at most two pieces are buffered per response.
//!
//! Neither an export nor a remote read stream has an end marker, and a proxy may hide that a connection was cut. The
//! last bytes of each piece are therefore sent with the next, so that a stream that stops early ends inside a record.

use super::error::ApiError;
use super::gzip;
use super::text::Text;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use database::{Database, Error, Reader, Scope};
use model::{Account, Reservation};
use std::sync::Arc;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

pub const PIECE_BYTES: usize = 1 << 20;

/// Number of trailing bytes of each chunk that are sent only with the next chunk, so that a truncated response ends in
/// an invalid record. One is too few, because a JSON line is still valid without its line break.
const HELD_BYTES: usize = 2;

/// A body that is read from the database as it is sent.
pub trait Pieces: Send + 'static {
    /// Returns the next chunk of the response, and whether it is the last. May block.
    fn next(&mut self, reader: &Reader) -> Result<(Vec<u8>, bool), Error>;
}

pub enum Content {
    Text(Text),
    Pieces(Box<dyn Pieces>),
}

/// A successful response that is not sent yet.
pub struct Answer {
    pub headers: HeaderMap,
    pub content: Content,
    /// Size from which the body is compressed, or `None` if it must not be.
    pub gzip_bytes_min: Option<usize>,
    pub warnings: Vec<String>,
}

impl Answer {
    pub fn new(content_type: &'static str, content: Content) -> Answer {
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static(content_type))]);
        Answer { headers, content, gzip_bytes_min: None, warnings: Vec::new() }
    }

    /// Adds a `Warning` header, for formats that have no place for warnings.
    pub fn with_warnings(mut self, warnings: impl IntoIterator<Item = String>) -> Answer {
        self.warnings.extend(warnings);
        self
    }

    /// Produces the first piece. Returns it with the remainder, if there is one.
    pub fn begin(self, reader: &Reader) -> Result<(Piece, Option<Rest>), Error> {
        let Answer { mut headers, mut content, gzip_bytes_min, mut warnings } = self;
        let (bytes, is_last) = match &mut content {
            Content::Text(text) => text.next_piece(),
            Content::Pieces(pieces) => pieces.next(reader)?,
        };
        warnings.extend(reader.missing().cloned());
        if !warnings.is_empty() {
            let text = warnings.join(". Also, ").replace(char::is_control, " ");
            let value = HeaderValue::try_from(format!("299 - \"{text}\""));
            headers.insert(
                header::WARNING,
                value.expect("BUG: text without control characters is no header value"),
            );
        }
        let gzip = gzip_bytes_min.filter(|min| bytes.len() >= *min).map(|_| gzip::Stream::default());
        if gzip.is_some() {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        let account = reader.account();
        let mut encoder = Encoder { account: account.clone(), gzip, held: Vec::new() };
        let piece = Piece { headers, ..encoder.encode((bytes, is_last)) };
        if !is_last {
            // Fail now if memory is short, while the client can still be told why.
            account.keep(2 * PIECE_BYTES as u64)?;
            account.begin_response()?;
        }
        Ok((piece, (!is_last).then_some(Rest { content, encoder, has_warned: reader.missing().is_some() })))
    }
}

pub struct Piece {
    /// Empty after the first piece.
    headers: HeaderMap,
    bytes: Bytes,
    is_last: bool,
}

/// The remainder of a response that has begun.
pub struct Rest {
    content: Content,
    encoder: Encoder,
    /// Whether the header says that samples may be missing.
    has_warned: bool,
}

impl Rest {
    /// Sends `piece` and all further pieces but the last, which it returns. A stream may take any time, so the scope's
    /// timeout starts again with each piece.
    pub async fn send(
        mut self,
        mut piece: Piece,
        db: &Arc<Database>,
        scope: &Scope,
        sender: &Sender<Result<Piece, ApiError>>,
    ) -> Result<Piece, Error> {
        while !piece.is_last {
            sender.send(Ok(piece)).await.map_err(|_| model::Error::Canceled)?;
            // Wait until the connection has taken the piece.
            drop(sender.reserve().await);
            let Rest { content, mut encoder, has_warned } = self;
            (piece, self) = match content {
                // Formatting needs no permit, so a full queue cannot cut off an answer that is already computed.
                Content::Text(mut text) => {
                    let format = move || {
                        (
                            encoder.encode(text.next_piece()),
                            Rest { content: Content::Text(text), encoder, has_warned },
                        )
                    };
                    tokio::task::spawn_blocking(format).await.map_err(|_| Error::Panicked)?
                }
                Content::Pieces(mut pieces) => {
                    let deadline = scope.deadline.map(|deadline| db.env.deadline(deadline.timeout));
                    let read = move |reader: &Reader| {
                        let piece = encoder.encode(pieces.next(reader)?);
                        if let Some(warning) = reader.missing().filter(|_| !has_warned) {
                            return Err(Error::Conflict(format!(
                                "it is too late to send the warning: {warning}"
                            )));
                        }
                        Ok((piece, Rest { content: Content::Pieces(pieces), encoder, has_warned }))
                    };
                    db.queries.run(Scope { deadline, ..scope.clone() }, read).await?
                }
            };
        }
        Ok(piece)
    }
}

struct Encoder {
    account: Account,
    gzip: Option<gzip::Stream>,
    /// The last bytes of the previous piece.
    held: Vec<u8>,
}

impl Encoder {
    fn encode(&mut self, (mut bytes, is_last): (Vec<u8>, bool)) -> Piece {
        bytes.splice(..0, self.held.drain(..));
        if !is_last {
            self.held = bytes.split_off(bytes.len().saturating_sub(HELD_BYTES));
        }
        if let Some(gzip) = &mut self.gzip {
            bytes = gzip.compress(&bytes, is_last);
        }
        bytes.shrink_to_fit();
        let counted = Counted { _memory: self.account.charge(bytes.len() as u64), bytes };
        Piece { headers: HeaderMap::new(), bytes: Bytes::from_owner(counted), is_last }
    }
}

/// Bytes that stay in the ledger until the connection has written them.
struct Counted {
    bytes: Vec<u8>,
    _memory: Reservation,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Builds the response from its pieces. An error in place of the first piece is returned, so it can set the HTTP status.
/// A later error aborts the body, so that the client cannot mistake it for complete.
pub async fn respond(pieces: Receiver<Result<Piece, ApiError>>) -> Result<Response, ApiError> {
    // The producer is lost when the node stops.
    let lost = || ApiError::busy("the response was interrupted", 1);
    let mut pieces = ReceiverStream::new(pieces);
    let Piece { headers, bytes, mut is_last } = pieces.next().await.ok_or_else(lost)??;
    if is_last {
        return Ok((headers, Body::from(bytes)).into_response());
    }
    let rest = pieces.chain(tokio_stream::once(Err(lost()))).map_while(move |piece| match piece {
        _ if is_last => None,
        Ok(piece) => {
            is_last = piece.is_last;
            Some(Ok(piece.bytes))
        }
        Err(error) => {
            tracing::warn!(error = error.message, "a streamed response was aborted");
            Some(Err(error.message))
        }
    });
    Ok((headers, Body::from_stream(tokio_stream::once(Ok(bytes)).chain(rest))).into_response())
}
