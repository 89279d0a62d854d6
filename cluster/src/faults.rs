//! Mistakes that can be made on purpose, so that the simulation shows that it would notice them.
//!
//! Each is a line in the code that it breaks: `if faults::planted(Mistake::…)`. Without the feature `planted-bugs`, which nothing that is
//! shipped turns on, the answer is `false` at compile time and nothing is left of them. With it, one mistake at a time can be planted in one thread.

/// A mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mistake {
    /// One replica's word is enough for a write that needs more.
    AcknowledgeAtOne,
    /// A replica that failed, and will get a hint, counts as one that has the rows.
    CountHint,
    /// A replica answers a frame, and counts itself, before the rows are synced.
    AcknowledgeBeforeSync,
    /// Writes under another placement are taken.
    SkipEpochCheck,
    /// Rows of a series that a replica does not know are dropped, instead of asking for the labels.
    SkipLabelRequest,
    /// The numbers of a sender that was started again are taken for those of its last run.
    KeepOldNumbers,
    /// Of two values at one time, the one that is read first wins.
    MergeByArrival,
    /// One replica's answer is taken for a majority.
    ReadOne,
    /// What differs between copies is not fetched.
    SkipFetch,
    /// A replica says that it has what another one has, without a look.
    TrustSummaries,
    /// A replica answers reads of what it knows to be damaged.
    ReadDamaged,
    /// Repair compares which series there are, and not what they have.
    CompareSeriesOnly,
    /// Repair leaves the newest windows alone, for ever.
    SkipRecentWindows,
    /// Damage is forgotten before everything was brought back.
    MendAtOnce,
    /// A joining node takes every snapshot for news.
    ViewGoesBack,
    /// The first write does not wait until it is agreed on that there is data.
    AdoptOverData,
    /// The Raft log is written and not synced.
    SkipRaftSync,
    /// Histograms are left out of rows that travel.
    DropHistograms,
    /// A lookup gives what the first answer has.
    LookUpOne,
    /// An answer with gaps does not say that it has any.
    SilentGaps,
    /// A write of a shard that moves needs a majority of the old replicas only.
    OldMajorityOnly,
    /// A copy is called complete before anything was compared with the old ones.
    CutOverUnpassed,
    /// A copy that has what comes as files is called complete, without any pass.
    TrustFiles,
    /// A replica answers a copying node while the replica still takes writes under the placement before the move.
    PassBeforeAccepted,
    /// A move ends although the old replicas may still answer reads as before it.
    FinishUnaccepted,
    /// Which placement a node has seen is not remembered when it stops.
    ForgetEpoch,
    /// A replica answers reads that were asked under another placement.
    ReadAnyEpoch,
    /// A replica that gave a shard up still takes rows of it from a node that does not know that yet.
    AcceptAfterLeaving,
    /// A copy answers reads before it is complete.
    ReadBeforeCutOver,
    /// A copy is called complete when one of the old ones has been compared.
    PassOne,
    /// A copy goes before those that stay have everything.
    DropUnpassed,
    /// A node is removed although a shard has no other copy.
    RemoveAnyway,
    /// A node that was removed goes on.
    StayAfterRemoval,
    /// Copies are placed without a look at failure domains.
    IgnoreDomains,
    /// An operation is begun although it was decided on under another placement.
    SkipOperationEpoch,
    /// A repeated request for a running or finished job starts the job again.
    BeginTwice,
    /// A job goes on although another was begun in its place.
    KeepOutdone,
    /// A replica takes rows from a node that it knows to be removed.
    TakeFromRemoved,
    /// A node that has not answered for a moment counts as a copy that is there.
    CountSuspect,
    /// A failed fsync is tried again, and its second answer is taken for the first. The test's disk makes this mistake: nothing below this crate knows of mistakes.
    RetrySync,
    /// Names are not synced after files. Made by the disk, too.
    SkipFolderSync,
    /// Writes that a node has missed are kept over a deletion, and sent afterwards.
    KeepHints,
    /// The first write goes out before the cluster knows that there is data.
    SkipNote,
    /// A write goes out under the placement that it was begun under, although there is a newer one.
    KeepPlacement,
    /// Series that a replica does not know under a newer placement are left out of a write.
    ForgetUnknown,
    /// Of a write in several parts, only the first one is waited for.
    FirstPartOnly,
    /// A replica acknowledges rows although it accepted a newer placement while it appended them.
    SkipRecheck,
    /// A replica acknowledges rows whose sync has failed.
    AnswerFailedSync,
    /// A node that knows of no data reads without asking the leader.
    ReadBeforeNote,
    /// A node that has a copy of every shard reads only its own.
    ReadOwnCopy,
    /// The second attempt of a read is content with one copy.
    RetryAtOne,
    /// An answer to an earlier attempt of a read counts for the present one.
    MixAttempts,
    /// A node works under a view before it has made the view's deletions.
    ViewBeforeDeletion,
    /// A node works under a view whose deletions have failed.
    AcceptFailedDeletion,
    /// A node serves its data without the deletions that came while it opened them.
    OpenWithoutDeletions,
    /// The node file says "member" before the data directory has its identity.
    MemberBeforeIdentity,
    /// The control plane goes on before its log is written.
    PersistedEarly,
    /// The control plane goes on after its log has failed.
    IgnoreLogFailure,
    /// A node goes on although its node file could not be written.
    IgnoreFileFailure,
    /// Hints for a removed node stay on the disk.
    KeepHintsOfRemoved,
    /// A node connects to its peers only once it has a view.
    PeersFromView,
    /// A node tells the leader of a placement that it could not accept.
    ClaimAcceptance,
}

impl Mistake {
    /// All of them.
    pub const ALL: [Mistake; 62] = [
        Mistake::AcknowledgeAtOne,
        Mistake::CountHint,
        Mistake::AcknowledgeBeforeSync,
        Mistake::SkipEpochCheck,
        Mistake::SkipLabelRequest,
        Mistake::KeepOldNumbers,
        Mistake::MergeByArrival,
        Mistake::ReadOne,
        Mistake::SkipFetch,
        Mistake::TrustSummaries,
        Mistake::ReadDamaged,
        Mistake::CompareSeriesOnly,
        Mistake::SkipRecentWindows,
        Mistake::MendAtOnce,
        Mistake::ViewGoesBack,
        Mistake::AdoptOverData,
        Mistake::SkipRaftSync,
        Mistake::DropHistograms,
        Mistake::LookUpOne,
        Mistake::SilentGaps,
        Mistake::OldMajorityOnly,
        Mistake::CutOverUnpassed,
        Mistake::TrustFiles,
        Mistake::PassBeforeAccepted,
        Mistake::FinishUnaccepted,
        Mistake::ForgetEpoch,
        Mistake::ReadAnyEpoch,
        Mistake::AcceptAfterLeaving,
        Mistake::ReadBeforeCutOver,
        Mistake::PassOne,
        Mistake::DropUnpassed,
        Mistake::RemoveAnyway,
        Mistake::StayAfterRemoval,
        Mistake::IgnoreDomains,
        Mistake::SkipOperationEpoch,
        Mistake::BeginTwice,
        Mistake::KeepOutdone,
        Mistake::TakeFromRemoved,
        Mistake::CountSuspect,
        Mistake::RetrySync,
        Mistake::SkipFolderSync,
        Mistake::KeepHints,
        Mistake::SkipNote,
        Mistake::KeepPlacement,
        Mistake::ForgetUnknown,
        Mistake::FirstPartOnly,
        Mistake::SkipRecheck,
        Mistake::AnswerFailedSync,
        Mistake::ReadBeforeNote,
        Mistake::ReadOwnCopy,
        Mistake::RetryAtOne,
        Mistake::MixAttempts,
        Mistake::ViewBeforeDeletion,
        Mistake::AcceptFailedDeletion,
        Mistake::OpenWithoutDeletions,
        Mistake::MemberBeforeIdentity,
        Mistake::PersistedEarly,
        Mistake::IgnoreLogFailure,
        Mistake::IgnoreFileFailure,
        Mistake::KeepHintsOfRemoved,
        Mistake::PeersFromView,
        Mistake::ClaimAcceptance,
    ];
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Mistake>> = const { std::cell::Cell::new(None) };
}

/// From now on this thread makes this mistake, or none.
#[cfg(feature = "planted-bugs")]
pub fn plant(mistake: Option<Mistake>) {
    PLANTED.set(mistake);
}

/// Whether this thread is to make this mistake.
#[cfg(feature = "planted-bugs")]
pub fn planted(mistake: Mistake) -> bool {
    PLANTED.get() == Some(mistake)
}

/// Never: nothing is planted in what is shipped.
#[cfg(not(feature = "planted-bugs"))]
#[inline(always)]
pub const fn planted(_: Mistake) -> bool {
    false
}

/// What [`Mistake::MergeByArrival`] is: times that an earlier copy has are taken out of the later ones.
pub(crate) fn first_wins(copies: &mut [model::Samples]) {
    for at in 1..copies.len() {
        let (before, later) = copies.split_at_mut(at);
        let copy = &mut later[0];
        let known = |t: i64| before.iter().any(|earlier| earlier.timestamps.binary_search(&t).is_ok());
        let kept: Vec<bool> = copy.timestamps.iter().map(|t| !known(*t)).collect();
        let mut keep = kept.iter();
        copy.values.retain(|_| keep.next().copied().unwrap_or(true));
        keep = kept.iter();
        copy.starts.retain(|_| keep.next().copied().unwrap_or(true));
        keep = kept.iter();
        copy.timestamps.retain(|_| keep.next().copied().unwrap_or(true));
    }
}
