//! The ways in which a history can fail, grouped by the promise that each breaks.

use crate::checks::Check;

macro_rules! problems {
    ($($check:ident { $($(#[$doc:meta])* $name:ident,)+ })+) => {
        /// A class of failures.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Problem { $($($(#[$doc])* $name,)+)+ }

        impl Problem {
            pub const ALL: &[Problem] = &[$($(Problem::$name,)+)+];

            pub fn check(self) -> Check {
                match self { $($(Problem::$name)|+ => Check::$check,)+ }
            }
        }
    };
}

problems! {
    Stored {
        /// An acknowledged sample is still missing after the cluster has recovered.
        SampleLost,
        ValidSampleRejected,
        SettingLost,
        /// Neither replica's sample of a scrape is stored, although both send on time.
        PairLeavesGap,
        /// A replica's backlog or import is dropped, although the other replica did not send it.
        PairDropsBacklog,
        /// Both replicas' samples of several scrapes are stored.
        PairStoresTwice,
        /// A standby's sample is stored, although the elected replica has made every scrape.
        PairStoresStandby,
        HealthyPairFailsOver,
    }
    Answers {
        /// An answer lacks an acknowledged sample that is stored.
        SampleMissed,
        /// An answer has a sample or a value that was never sent.
        SampleInvented,
        ExpiredSampleReturned,
        WrongAggregate,
    }
    Previews {
        /// A dry run miscounts visible samples, or describes another action.
        WrongPreview,
        DeletionPreviewOmitsHidden,
        DeletionPreviewOmitsSummaries,
        ChangePreviewOmitsSummaries,
        /// Samples past the retention that are still visible, because the horizon has not passed them.
        ChangePreviewOmitsHeldSamples,
        ChangePreviewOmitsOtherNodes,
        PurgePreviewOmitsSummaries,
        /// A namespace with hidden samples or rules is deleted without confirmation.
        DropSkipsConfirmation,
        UndoRefused,
        UndoLosesSamples,
    }
    Completeness {
        /// A job fails or hangs although its objects are intact.
        JobFailed,
        /// A purge neither counts nor removes hidden samples while some namespace is downsampled.
        PurgeSkipsHiddenSamples,
        LostSettingsStopRestore,
        /// Long after the faults, the replicas' stubs are not those of the catalogue, or an object is still on its way.
        ColdTierUnsettled,
        /// An object that a stub needs is missing or corrupt, and the status does not name it.
        ColdFaultUnnamed,
        RestoreOmitsSamples,
        RestoreOmitsSettings,
        RestoreOmitsExpired,
        RestoreOmitsSamplesBehindHorizon,
        /// The target has other tiers or an earlier horizon than the backup.
        RestoreOmitsSummaries,
        /// The horizon of the backup hides the target's own samples.
        RestoreHidesOwnSamples,
        /// The backup and the target have different samples in one interval behind the horizon.
        RestoreReplacesSummary,
    }
    Isolation {
        /// A write to a healthy cluster fails, and not for a reason of its own namespace.
        WriteDisturbed,
        /// The same for a read.
        ReadDisturbed,
        DeletionFailsWrites,
        PurgeTouchesOtherNamespaces,
        SampleOutlivesNamespace,
        SeriesLimitIgnored,
        SeriesLimitIgnoresLateSamples,
    }
    Derivation {
        DeletionUndone,
        HorizonTooEarly,
        WrongSummary,
        FinerTierLosesHistory,
        /// The groups of a rollup lack a sample that they have replaced, or have one that was never stored.
        WrongRollup,
        /// A query that a rollup cannot answer has a result there, or no warning.
        RollupGivesWrongNumber,
        /// A panel differs from that of a namespace that keeps all samples, beyond the manual's bound.
        PanelDiffersFromTwin,
        WrongDeltaTotal,
        DeltaOmitsFirstPoint,
        DeltaRestartsAfterPause,
        /// A rule has recorded or resolved without samples that were acknowledged before its turn.
        RuleMissesSamples,
        /// A rule has counted more samples than were sent.
        RuleInventsSamples,
        /// On an ordinary day, or while a namespace receives nothing, a recorded sample or an alert is not what a query
        /// of the final data gives.
        RuleDiffersFromQuery,
        PageMissing,
        /// A turn of a rule has waited on a day without faults.
        TurnPostponed,
    }
    Ownership {
        PruneRemovesForeignBackup,
        PruneDamagesKeptBackup,
        /// No other backup has samples that were lost with their nodes.
        PruneRemovesLastCopy,
        /// A replica has the stub of an object that the cluster has deleted.
        ColdObjectDeletedInUse,
        /// A fork has deleted or added an object in the folder of its original.
        ForkChangesOriginal,
        /// The folder of a cluster has an object that its catalogue lacks.
        ColdObjectLeaked,
    }
}

#[derive(Clone, Debug)]
pub struct Finding {
    pub problem: Problem,
    pub message: String,
}
