//! The core types of the database, and the traits that connect the other crates.
//!
//! A [`Sink`] accepts a [`Batch`] of samples, and a [`Source`] returns [`SeriesSet`]s. `storage` implements both traits
//! for one node, and `cluster` for many. `ingest` writes to a sink and `query` reads from a source, without knowing the
//! implementation. [`Replica`] is the interface through which `cluster` uses one node's engine.
//!
//! This crate is pure: it uses no files, sockets, system clocks or threads.

pub mod batch;
pub mod clock;
pub mod dedup;
pub mod deletion;
pub mod digest;
pub mod downsample;
pub mod error;
pub mod exemplar;
pub mod fragment;
pub mod histogram;
pub mod id;
mod input;
pub mod labels;
mod lane;
pub mod matcher;
pub mod merge;
pub mod metadata;
pub mod namespace;
pub mod paths;
pub mod replica;
pub mod reserved;
pub mod rollup;
pub mod sealed;
pub mod shards;
pub mod sink;
pub mod source;
mod table;
pub mod time;
pub mod value;
pub mod varint;
mod warning;
mod wrapped;

pub use batch::{Batch, BatchSeries, HistogramRow};
pub use clock::Clock;
pub use deletion::{Deletion, DeletionKind};
pub use digest::{Digest, DigestKey};
pub use error::{Busy, Error};
pub use exemplar::Exemplar;
pub use histogram::Histogram;
pub use id::{SeriesId, SeriesKey, Shard};
pub use input::Input;
pub use labels::Labels;
pub use lane::Lane;
pub use matcher::{MatchOp, Matcher};
// The traits of this crate take these.
pub use metadata::{Metadata, MetricType};
pub use replica::{
    Arrival, BlockPage, Damage, Forgotten, Holding, Occupancy, Recovery, Replica, SeriesLoad, SnapshotTotals,
};
pub use resources::memory::{Account, ColdReads, Denied, Ledger, Pressure, Reservation, Share};
pub use sealed::{BLOCK_PAGE, Import, SealedBlock, SealedBlocks};
pub use shards::ShardSet;
pub use sink::{
    AppendOptions, AppendOrigin, Appended, Durable, RejectReason, Rejection, Sink, Written, combine_durable,
};
pub use source::{LabelQuery, Limited, Samples, Selection, SeriesSet, Source};
pub use table::Table;
pub use time::{TimeRange, Timestamp};
pub use warning::Warning;
pub use wrapped::{SeriesAdapter, WrappedSet};
