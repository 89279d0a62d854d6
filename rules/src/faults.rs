//! Bugs that can be injected, to prove that the simulator detects them. They need the feature `planted-bugs`.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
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

impl Mistake {
    pub const ALL: [Mistake; 16] = [
        Mistake::SkipRestore,
        Mistake::KeepOldState,
        Mistake::FailureIsEmpty,
        Mistake::SkipCatchUp,
        Mistake::CheckpointWithoutState,
        Mistake::SkipFlush,
        Mistake::IgnoreFailedInput,
        Mistake::ForgetSeries,
        Mistake::SkipFence,
        Mistake::RenewBlindly,
        Mistake::SkipRenewal,
        Mistake::SkipTakeover,
        Mistake::ForgetOutages,
        Mistake::IgnoreSilence,
        Mistake::IgnoreLatency,
        Mistake::RecordTooMuch,
    ];
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Mistake>> = const { std::cell::Cell::new(None) };
}

/// Enables one bug on this thread, or none.
#[cfg(feature = "planted-bugs")]
pub fn plant(mistake: Option<Mistake>) {
    PLANTED.set(mistake);
}

#[cfg(feature = "planted-bugs")]
pub(crate) fn planted(mistake: Mistake) -> bool {
    PLANTED.get() == Some(mistake)
}

#[cfg(not(feature = "planted-bugs"))]
pub(crate) const fn planted(_: Mistake) -> bool {
    false
}
