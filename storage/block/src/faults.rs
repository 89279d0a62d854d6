//! Bugs that can be injected to verify that the simulation detects them. The `cluster` crate has the same mechanism.
//!
//! They are compiled out without the `planted-bugs` feature, which no release enables.

/// An injectable bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mistake {
    /// A block import verifies neither page checksums nor that the series belong to the shard.
    TrustSender,
    /// An imported block becomes visible without an fsync.
    ShowUnsynced,
    /// A replica acknowledges rows but drops them because they are too old by its own clock.
    DropByOwnClock,
    /// Retention deletes files immediately.
    RemoveAtOnce,
    /// Files missing from the data directory are treated as if they had never existed.
    TakeMissingForEmpty,
    /// Block pages are used without verifying their checksums.
    BelieveTheDisk,
    /// Compaction keeps only the first block's samples of a series that is in several blocks.
    MergeTheFirstOnly,
    /// Compaction drops native histograms.
    MergeFloatsOnly,
    /// Compaction drops series that are not in the first block.
    MergeKnownSeries,
    /// A newly written block becomes visible without an fsync.
    ShowUnwritten,
    /// Deleted samples in blocks reappear after a restart.
    ForgetDeletions,
    /// A deletion skips the head.
    DeleteBlocksOnly,
    /// A deletion skips the blocks.
    DeleteHeadOnly,
    /// Compaction skips every time range from the oldest in-memory sample on, so one sender with a slow clock stops it.
    WaitForOldestRow,
    /// Summaries count as up to date although the blocks of their day have changed.
    KeepStaleSummaries,
    /// Summaries count as up to date although the head has late samples of their day.
    SummariesIgnoreHead,
    /// Samples expire by the clock alone, whether or not they are summarized.
    ExpireUnsummarized,
    /// A replica does not report the series of its latest appends to a reader that lacks them.
    OmitArrivals,
    /// A quarantined file that cannot be opened is deleted.
    DropUnreadable,
    /// The intact series of a damaged block are not salvaged.
    SkipSalvage,
    /// A flush also removes the open rows of a series that are later than its boundary.
    ForgetUnflushedRows,
    /// The digest of a minute is taken from a block although the head has samples of that minute.
    MinutesIgnoreHead,
    /// The flush of one shard for a new replica truncates the WAL of all.
    TruncateLogForOneShard,
}

impl Mistake {
    pub const ALL: [Mistake; 23] = [
        Mistake::TrustSender,
        Mistake::ShowUnsynced,
        Mistake::DropByOwnClock,
        Mistake::RemoveAtOnce,
        Mistake::TakeMissingForEmpty,
        Mistake::BelieveTheDisk,
        Mistake::MergeTheFirstOnly,
        Mistake::MergeFloatsOnly,
        Mistake::MergeKnownSeries,
        Mistake::ShowUnwritten,
        Mistake::ForgetDeletions,
        Mistake::DeleteBlocksOnly,
        Mistake::DeleteHeadOnly,
        Mistake::WaitForOldestRow,
        Mistake::KeepStaleSummaries,
        Mistake::SummariesIgnoreHead,
        Mistake::ExpireUnsummarized,
        Mistake::OmitArrivals,
        Mistake::DropUnreadable,
        Mistake::SkipSalvage,
        Mistake::ForgetUnflushedRows,
        Mistake::MinutesIgnoreHead,
        Mistake::TruncateLogForOneShard,
    ];
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Mistake>> = const { std::cell::Cell::new(None) };
}

/// Injects a bug on the current thread, or clears it with `None`.
#[cfg(feature = "planted-bugs")]
pub fn plant(mistake: Option<Mistake>) {
    PLANTED.set(mistake);
}

/// Returns whether this bug is injected on the current thread.
#[cfg(feature = "planted-bugs")]
pub fn planted(mistake: Mistake) -> bool {
    PLANTED.get() == Some(mistake)
}

/// Always returns `false`, because bug injection is compiled out.
#[cfg(not(feature = "planted-bugs"))]
#[inline(always)]
pub const fn planted(_: Mistake) -> bool {
    false
}
