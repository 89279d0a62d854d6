//! File access. All other crates read and write files through this crate.
//!
//! [`RealVfs`] implements [`Vfs`] on the operating system's file system, and [`CrashVfs`] in memory, with simulated
//! crashes. Four wrappers add behavior: [`FaultVfs`] injects faults, [`ReadOnlyVfs`] rejects changes, [`ReserveVfs`]
//! reserves space for when the disk is full, and [`TimedVfs`] measures latency. The segment [`log`] underlies both the
//! write-ahead log and the Raft log.

pub mod crash;
pub mod error;
pub mod fault;
pub mod log;
pub mod read_only;
pub mod real;
mod replace;
mod reserve;
mod rng;
pub mod timed;
pub mod vfs;

pub use crash::CrashVfs;
pub use error::Error;
pub use fault::FaultVfs;
pub use read_only::ReadOnlyVfs;
pub use real::RealVfs;
pub use replace::replace_file;
pub use reserve::ReserveVfs;
pub use rng::Rng;
pub use timed::TimedVfs;
pub use vfs::{Entry, File, OpenMode, Space, Vfs, if_exists};
