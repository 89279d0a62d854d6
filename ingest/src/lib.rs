//! Decodes wire formats into batches: remote write 1 and 2, Prometheus text, OpenMetrics, JSON lines, OTLP, Influx
//! line protocol and Graphite. Also encodes remote read responses.
//!
//! ```text
//! body --negotiate--> protocol --decompress--> Batch::bytes --decode--> columns --store--> Sink --> Reply
//!                                                                         |
//!                                  series unknown to the sink: validate labels, canonicalize, append again
//! ```
//!
//! A known series costs one pass over its label bytes and one hash of them in place. Labels are checked for UTF-8,
//! order and limits only if the sink does not know the hash. This is safe because non-canonical bytes cannot have the
//! id of an existing series.
//!
//! This crate does no I/O and starts no threads. Every function that takes untrusted bytes returns an error for invalid
//! input, never panics, and allocates no more than [`Limits::batch_bytes_max`] allows.

mod builder;
pub mod compression;
mod exemplars;
pub mod exposition;
mod extra;
pub mod filter;
pub mod graphite;
pub mod import;
pub mod influx;
mod json_lines;
pub mod limits;
mod metadata;
pub mod otlp;
pub mod pairs;
pub mod problems;
pub mod relabel;
pub mod remote_read;
pub mod remote_write;
pub mod reply;
mod rows;
mod series;
pub mod store;

pub use extra::add_labels;
pub use import::Import;
pub use json_lines::encode_summaries;
pub use limits::Limits;
pub use problems::{Problem, Problems, Reason};
pub use reply::{Refusal, Reply};
pub use store::{Counted, Stored, assign_namespace, store};
