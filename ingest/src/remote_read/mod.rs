//! Prometheus remote read: decodes requests and encodes both response types.
//!
//! ```text
//! request  := snappy(ReadRequest)
//! samples  := snappy(ReadResponse)                       everything at once
//! streamed := frame*                                     one series per frame, sorted by labels
//! frame    := len: varint, crc32c: u32 BE, ChunkedReadResponse
//! ```
//!
//! Frames contain chunks in Prometheus's block format ([`chunks`](self::chunks)), which clients decode on demand.

mod bits;
mod chunks;
mod floats;
mod histograms;
mod request;
mod response;

pub use request::{Query, Request, ResponseType};
pub use response::{Frames, Results};
