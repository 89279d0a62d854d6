//! Cold blocks, whose values are in a bucket.
//!
//! ```text
//! object, in the bucket   an unchanged block file
//! stub, on each node      a block file with the object's index, timestamps and digests, and the checksums of its pages
//! ```
//!
//! A stub is read, verified and copied like any block. Only the sections `values` and `extras` come from the object.
//!
//! Invariants:
//! * A page of an object is verified against its stub before it is used, also if it comes from the cache on disk.
//! * A [`Fault`] of an object is no damage of its stub.
//! * An object never changes. Its stub lists the samples that were deleted since.

mod bucket;
mod cache;
mod fetch;
mod plan;
mod remote;
mod tables;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use bucket::Bucket;
pub use bucket::{Fault, Object, Objects};
pub use cache::CacheOptions;
pub use plan::{Batch, Plan};
pub use remote::Cold;
pub(crate) use remote::{OBJECT_START, Remote};
pub use write::Target;
