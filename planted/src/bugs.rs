//! The list of all bugs. `tests/sim/planted.md` names the check that catches each.

macro_rules! bugs {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A bug that can be planted. The order groups the bugs by the scenario that finds them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Bug {
            $($(#[$doc])* $name,)*
        }

        impl Bug {
            pub const ALL: &[Bug] = &[$(Bug::$name),*];
        }
    };
}

bugs! {
    // The cluster
    /// One replica's acknowledgement satisfies a write that needs more.
    AcknowledgeAtOne,
    /// A replica that failed and will get a hint counts towards the write quorum.
    CountHint,
    /// A replica acknowledges rows before they are synced.
    AcknowledgeBeforeSync,
    /// A replica accepts writes from a different placement epoch.
    SkipEpochCheck,
    /// A replica drops the rows of unknown series instead of requesting their labels.
    SkipLabelRequest,
    /// A replica keeps using a sender's series numbers after the sender has restarted.
    KeepOldNumbers,
    /// Of two values with the same timestamp, the value read first wins, ignoring the conflict rule.
    MergeByArrival,
    /// One replica's response counts as a read quorum.
    ReadOne,
    /// A read does not fetch the rows that differ between replicas.
    SkipFetch,
    /// A replica reports that its digests match the requester's without comparing them.
    TrustSummaries,
    /// A replica serves reads from ranges that it knows are damaged.
    ReadDamaged,
    /// Repair compares only which series exist, not their samples.
    CompareSeriesOnly,
    /// Repair never compares the most recent windows.
    SkipRecentWindows,
    /// Damage is marked as repaired before all data has been fetched again.
    MendAtOnce,
    /// Damage is marked as repaired once the other replicas have given what they have, although they are damaged too.
    MendBestEffort,
    /// A joining node accepts every snapshot, even if it is older than the node's current state.
    ViewGoesBack,
    /// The placement can be replaced outright although the cluster has data.
    AdoptOverData,
    /// The Raft log is written but not synced.
    SkipRaftSync,
    /// Histograms are omitted from rows sent between nodes.
    DropHistograms,
    /// A lookup returns only the first replica's results.
    LookUpOne,
    /// A partial result carries no warning.
    SilentGaps,
    /// A write to a moving shard needs a majority of only the old replicas.
    OldMajorityOnly,
    /// A new replica is declared complete without any repair pass.
    CutOverUnpassed,
    /// A new replica is declared complete as soon as its block transfer ends, without a repair pass.
    TrustFiles,
    /// An old replica serves a new replica's repair pass before it has accepted the move's epoch.
    PassBeforeAccepted,
    /// A move finishes before enough old replicas have accepted the cut-over.
    FinishUnaccepted,
    /// A node does not persist the latest epoch that it has seen.
    ForgetEpoch,
    /// A replica serves reads from a different placement epoch.
    ReadAnyEpoch,
    /// A node that has given up a shard still accepts its rows from a sender with a stale placement.
    AcceptAfterLeaving,
    /// A new replica serves reads before it is complete.
    ReadBeforeCutOver,
    /// A new replica is declared complete after a repair pass over only one old replica.
    PassOne,
    /// A replica is dropped before the remaining replicas have all its data.
    DropUnpassed,
    /// A node is removed although it holds the only replica of a shard.
    RemoveAnyway,
    /// A node keeps running after it was removed.
    StayAfterRemoval,
    /// Placement ignores failure domains.
    IgnoreDomains,
    /// A job starts although it was planned under a different placement epoch.
    SkipOperationEpoch,
    /// A repeated request for a running or finished job starts the job again.
    BeginTwice,
    /// A job keeps running after another job has superseded it.
    KeepOutdone,
    /// A replica accepts rows from a node that it knows was removed.
    TakeFromRemoved,
    /// A suspect node counts as up.
    CountSuspect,
    /// A failed fsync is retried, and the retry's result is trusted. The simulated disk injects this bug.
    RetrySync,
    /// Directories are not synced after their files. The simulated disk injects this bug.
    SkipFolderSync,
    /// Hints survive a series deletion and are delivered afterwards.
    KeepHints,
    /// The first write is sent before the cluster has recorded that it has data.
    SkipNote,
    /// A write is sent under its original placement although a newer placement is known.
    KeepPlacement,
    /// A write that restarts under a newer placement omits the series that the local replica does not know.
    ForgetUnknown,
    /// A write that is split into parts reports the outcome of only the first part.
    FirstPartOnly,
    /// A replica acknowledges rows although it accepted a newer placement while it appended them.
    SkipRecheck,
    /// A replica acknowledges rows although their fsync failed.
    AnswerFailedSync,
    /// A node that believes the cluster is empty serves reads without catching up with the leader.
    ReadBeforeNote,
    /// A node that holds a replica of every shard reads only locally.
    ReadOwnCopy,
    /// A retried read needs only one replica.
    RetryAtOne,
    /// A response to an earlier attempt of a read counts for the current attempt.
    MixAttempts,
    /// A node switches to a view before applying the view's deletions.
    ViewBeforeDeletion,
    /// A node switches to a view although applying its deletions failed.
    AcceptFailedDeletion,
    /// A node serves its data without applying the deletions committed while the data was being opened.
    OpenWithoutDeletions,
    /// The node file records membership before the data directory has its identity.
    MemberBeforeIdentity,
    /// The control plane proceeds before its Raft log is written.
    PersistedEarly,
    /// The control plane proceeds after a write to its Raft log has failed.
    IgnoreLogFailure,
    /// A node keeps running although its node file could not be written.
    IgnoreFileFailure,
    /// Hints for a removed node stay on disk.
    KeepHintsOfRemoved,
    /// A node connects to its peers only once it has a view.
    PeersFromView,
    /// A node reports an epoch to the leader as accepted although it could not accept it.
    ClaimAcceptance,
    /// A copy of a data directory starts although the original still runs.
    SkipCopyCheck,
    /// A node's replicas count as live while it sends messages, even if writes do not reach it.
    CountUnreachable,
    /// A retry of a read-index request invalidates the earlier attempts.
    ForgetEarlierAttempts,
    /// The election timeout does not grow with the round trip.
    FixedElectionTimeout,
    /// A partial namespace update is based on a state that lacks the preceding log entries.
    PatchStaleState,
    /// The id of a command is ignored, so a repeated command applies again.
    IgnoreCommandId,
    /// A replica counts toward the quorum while it still waits for the labels of a series.
    AcknowledgeBeforeLabels,

    // The database and its backups
    /// A horizon moves once one replica has summarized the samples.
    AgreeAlone,
    /// A horizon moves without waiting for a round after a change of the retention.
    SkipHorizonGrace,
    /// A rollup replaces raw samples although its groups are not stored.
    RecordUnwrittenRollup,
    /// A deletion by a dropped label takes the groups that its selector happens to match.
    DeleteSplitGroups,
    /// A read uses the local summaries of a series although another replica has other samples of it.
    TrustOwnSummaries,
    /// Summaries replace samples although the replicas that made them have different samples.
    AgreeOnAnySamples,
    /// The database acknowledges a write that has failed to become durable.
    IgnoreFailedWrite,
    /// The result cache reuses steps whose samples have changed.
    ReuseChangedSteps,
    /// The preview of a deletion counts only one series.
    PreviewOneSeries,
    /// A restore does not write its last batch.
    DropLastBatch,
    /// The samples of all namespaces count towards each namespace's rate.
    ShareRateLimit,
    /// Held and derived rows are written although they were deleted.
    KeepDeletedRows,
    /// A prune removes the backups of other clusters.
    PruneForeignBackups,
    /// A prune keeps only the blocks of the newest backup.
    PruneSharedBlocks,
    /// A write is refused for a change of the placement, although there is none.
    RefuseForPlacement,
    /// An answer from the result cache has a warning.
    WarnOfReusedSteps,
    /// The preview of a deletion counts nothing if it has a warning.
    PreviewOnlyWarning,
    /// A namespace with a series limit gets only one series.
    RejectBelowLimit,
    /// The nodes of a cluster ignore the series limit of a namespace.
    IgnoreLimitInCluster,
    /// A restore reports missing samples although it has written all.
    ReportFalseGap,

    // The storage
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

    // Rules
    /// A new owner starts without the stored alerts.
    SkipRestore,
    /// A node keeps its alerts although another node has evaluated later turns.
    KeepOldState,
    /// A failed query counts as an empty result.
    FailureIsEmpty,
    /// Missed turns are not recorded.
    SkipCatchUp,
    /// The checkpoint is written although the state was not.
    CheckpointWithoutState,
    /// A rule is evaluated before the results that it reads are written.
    SkipFlush,
    /// A rule is evaluated although a rule whose results it reads has failed.
    IgnoreFailedInput,
    /// A new owner does not look up the series of the previous turn.
    ForgetSeries,
    /// A slow turn notifies without checking whether another node has taken over.
    SkipFence,
    /// A node without a majority sends its alerts unconditionally.
    RenewBlindly,
    /// A node without a majority sends nothing.
    SkipRenewal,
    /// The standby never evaluates.
    SkipTakeover,
    /// Rules do not wait after an outage.
    ForgetOutages,
    /// Rules do not wait although their namespace receives nothing.
    IgnoreSilence,
    /// Turns begin before the samples of a sender with a steady delay have arrived.
    IgnoreLatency,
    /// A recording rule stores a greater value than its query has returned.
    RecordTooMuch,
}
