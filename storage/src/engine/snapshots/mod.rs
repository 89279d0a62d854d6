//! Snapshots: point-in-time copies of the data directory, made of hard links to the block files. A snapshot copies no
//! block data, and uses space only for blocks that the engine has since deleted.

mod inventory;
mod take;

pub(super) use inventory::Inventory;
pub use inventory::{KeptSnapshot, describe_snapshots};
pub use take::Snapshot;
