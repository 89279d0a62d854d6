//! The commands and messages that older releases do not understand.
//!
//! A cluster begins with feature version 1. The first request that needs a higher one raises it, if all nodes support
//! it. That prevents a downgrade. Fallbacks for older nodes are in the `compat` modules.

/// A command or message that needs a feature version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    Deletions,
    /// The details of namespaces, series outside `default`, rules and backups.
    Details,
    /// Changes of several namespaces in one command, and deletions during a backup.
    AtomicChanges,
    /// The latest appends in a read request.
    Arrivals,
    /// Series numbers of any size in a write.
    AnyNumber,
    /// Rollups, and conditional commands.
    Rollups,
    /// Imports of rollups that do not restart a backup.
    ImportsDuringBackups,
    Gaps,
    /// Requests of repair that have an id, or ask for sums.
    RepairSums,
    Cold,
}

impl Feature {
    /// Highest feature version that this binary supports.
    pub const VERSION_MAX: u32 = 9;

    pub fn version(self) -> u32 {
        match self {
            // Released in 0.1.0 B.
            Feature::Deletions => 2,
            // Released in 0.1.0 C.
            Feature::Details => 3,
            // Released in 0.2.0.
            Feature::AtomicChanges => 4,
            Feature::Arrivals | Feature::AnyNumber => 5,
            Feature::Rollups => 6,
            // Released in 0.3.0.
            Feature::ImportsDuringBackups | Feature::Gaps => 7,
            // Released in 0.4.0.
            Feature::RepairSums => 8,
            // Released in 0.5.0.
            Feature::Cold => 9,
        }
    }
}
