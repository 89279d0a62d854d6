//! The wire encoding of frames. Each frame is one gRPC message, so gRPC supplies its length.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::Kind;
use bytes::{Buf, BufMut, Bytes};
use model::{Input, varint};

/// Maximum size of a frame body. The header adds up to [`HEADER_BYTES_MAX`].
pub const BYTES_MAX: usize = cluster_core::peer::FRAME_BYTES_MAX;

/// Maximum size of a frame header: the kind or status byte, and two varints.
pub const HEADER_BYTES_MAX: usize = 1 + 10 + 5;

/// Size of the prefix that gRPC adds to each message.
const PREFIX_BYTES: usize = 5;

/// A request or a one-way message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestFrame {
    pub kind: Kind,
    /// Id that matches the response to this request. 0 for a one-way frame or a request with its own stream.
    pub id: u64,
    /// The caller's timeout, or 0 for a one-way frame.
    pub timeout_ms: u32,
    /// Opaque payload, interpreted by the handler for `kind`.
    pub body: Bytes,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Status {
    /// Success. The body is the response, or one chunk of it.
    Done = 0,
    /// The peer is overloaded. The request had no effect.
    Busy = 1,
    /// Failure. The body is a human-readable error message.
    Failed = 2,
}

/// A response frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResponseFrame {
    pub status: Status,
    /// Id of the request, or 0 for the chunks of a streamed response.
    pub id: u64,
    /// The response payload or the error message, depending on `status`.
    pub body: Bytes,
}

/// The error for bytes that are not a valid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a malformed frame ({0}); it was written by another program, or is corrupt")]
pub struct Malformed(pub &'static str);

/// A value that is sent as one gRPC message.
pub trait Frame: Sized + Send + Sync + 'static {
    /// Appends the encoded frame to `out`.
    fn encode(&self, out: &mut impl BufMut);

    /// Decodes a frame, consuming all of `bytes`.
    fn decode(bytes: &mut impl Buf) -> Result<Self, Malformed>;

    /// Returns the size on the wire, including gRPC's prefix.
    fn wire_bytes(&self) -> usize;
}

impl Frame for RequestFrame {
    fn encode(&self, out: &mut impl BufMut) {
        put(out, self.kind as u8, &[self.id, self.timeout_ms.into()], &self.body);
    }

    fn decode(bytes: &mut impl Buf) -> Result<RequestFrame, Malformed> {
        let (kind, [id, timeout_ms], body) = take(bytes)?;
        let kind = Kind::ALL.get(usize::from(kind)).copied().ok_or(Malformed("unknown kind"))?;
        let timeout_ms = u32::try_from(timeout_ms).map_err(|_| Malformed("time-out"))?;
        Ok(RequestFrame { kind, id, timeout_ms, body })
    }

    fn wire_bytes(&self) -> usize {
        let numbers = varint::len(self.id) + varint::len(u64::from(self.timeout_ms));
        PREFIX_BYTES + 1 + numbers + self.body.len()
    }
}

impl Frame for ResponseFrame {
    fn encode(&self, out: &mut impl BufMut) {
        put(out, self.status as u8, &[self.id], &self.body);
    }

    fn decode(bytes: &mut impl Buf) -> Result<ResponseFrame, Malformed> {
        let (status, [id], body) = take(bytes)?;
        let status = match status {
            0 => Status::Done,
            1 => Status::Busy,
            2 => Status::Failed,
            _ => return Err(Malformed("unknown status")),
        };
        Ok(ResponseFrame { status, id, body })
    }

    fn wire_bytes(&self) -> usize {
        PREFIX_BYTES + 1 + varint::len(self.id) + self.body.len()
    }
}

fn put(out: &mut impl BufMut, first: u8, numbers: &[u64], body: &[u8]) {
    let mut header = Vec::with_capacity(HEADER_BYTES_MAX);
    header.push(first);
    numbers.iter().for_each(|number| varint::put(&mut header, *number));
    out.put_slice(&header);
    out.put_slice(body);
}

/// Splits a frame into its first byte, its numbers and its body. Each frame has exactly one encoding.
fn take<const N: usize>(bytes: &mut impl Buf) -> Result<(u8, [u64; N], Bytes), Malformed> {
    let frame = bytes.copy_to_bytes(bytes.remaining());
    let mut input = Input(&frame);
    let first = input.byte().ok_or(Malformed("empty frame"))?;
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = input.strict_varint().ok_or(Malformed("invalid varint"))?;
    }
    if input.0.len() > BYTES_MAX {
        return Err(Malformed("the body is too long"));
    }
    Ok((first, numbers, frame.slice_ref(input.0)))
}

#[cfg(test)]
#[allow(clippy::indexing_slicing)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn bytes_of(frame: &impl Frame) -> Vec<u8> {
        let mut out = Vec::new();
        frame.encode(&mut out);
        out
    }

    proptest! {
        #[test]
        fn requests_round_trip(kind in 0..Kind::ALL.len(), id: u64, timeout_ms: u32, body: Vec<u8>) {
            let frame = RequestFrame { kind: Kind::ALL[kind], id, timeout_ms, body: body.into() };
            let bytes = bytes_of(&frame);
            prop_assert!(bytes.len() <= HEADER_BYTES_MAX + frame.body.len());
            prop_assert_eq!(bytes.len() + 5, frame.wire_bytes());
            prop_assert_eq!(RequestFrame::decode(&mut &bytes[..]), Ok(frame));
        }

        #[test]
        fn answers_round_trip(status in 0..3usize, id: u64, body: Vec<u8>) {
            let status = [Status::Done, Status::Busy, Status::Failed][status];
            let frame = ResponseFrame { status, id, body: body.into() };
            prop_assert_eq!(bytes_of(&frame).len() + 5, frame.wire_bytes());
            prop_assert_eq!(ResponseFrame::decode(&mut &bytes_of(&frame)[..]), Ok(frame));
        }

        #[test]
        fn whatever_the_bytes_are_they_are_refused_or_the_only_form_of_a_frame(bytes: Vec<u8>) {
            if let Ok(frame) = RequestFrame::decode(&mut &bytes[..]) {
                prop_assert_eq!(&bytes_of(&frame), &bytes);
            }
            if let Ok(frame) = ResponseFrame::decode(&mut &bytes[..]) {
                prop_assert_eq!(&bytes_of(&frame), &bytes);
            }
        }
    }

    #[test]
    fn the_format_page_shows_the_bytes_that_are_written() {
        let page = include_str!("../../../docs/format/transport.md");
        let body = Bytes::from_static(b"hi");
        let request = RequestFrame { kind: Kind::Write, id: 300, timeout_ms: 5000, body: body.clone() };
        let answer = ResponseFrame { status: Status::Failed, id: 300, body };
        for bytes in [bytes_of(&request), bytes_of(&answer)] {
            let hex = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ");
            assert!(page.contains(&hex), "docs/format/transport.md does not show: {hex}");
        }
        for kind in Kind::ALL {
            let row = format!("| {} | `{}` |", kind as u8, kind.as_str());
            assert!(page.contains(&row), "docs/format/transport.md does not have the row: {row}");
        }
        assert!(page.contains(&format!("{BYTES_MAX} bytes")));
    }
}
