//! Injects each planted bug, and tests that the check listed for it catches it.

use super::{Row, TABLE, search};
use crate::history::{
    self,
    tests::{saved, variants},
};
use planted::Bug::{self, *};

fn is_caught(test: &str, bug: Bug) {
    let table = std::fs::read_to_string(TABLE).unwrap();
    let Row { check, seed, .. } = Row::find(&table, bug).unwrap();
    assert_eq!(test.starts_with("scripted_"), seed.is_none(), "the prefix selects the tests that always run");
    match seed {
        Some(first) => println!("{bug:?} is caught by seed {}", search(bug, check, first).unwrap()),
        None => is_caught_by_script(bug, check),
    }
}

/// A bug of the database has a script, because a search through histories would take minutes.
fn is_caught_by_script(bug: Bug, check: &str) {
    planted::activate(Some(bug));
    let mut violations =
        variants(saved(format!("{bug:?}.txt"))).filter_map(|script| history::run(&script, false).violation);
    assert!(
        violations.any(|violation| format!("{:?}", violation.check) == check),
        "{check} does not catch {bug:?}"
    );
}

macro_rules! planted {
    ($($name:ident: $bug:expr;)*) => {
        $(#[test]
        fn $name() {
            is_caught(stringify!($name), $bug);
        })*

        #[test]
        fn every_bug_has_its_test() {
            assert_eq!([$($bug),*], Bug::ALL);
        }
    };
}

planted! {
    one_word_is_not_a_majority: AcknowledgeAtOne;
    a_hint_is_no_copy: CountHint;
    nothing_is_acknowledged_before_its_sync: AcknowledgeBeforeSync;
    another_placement_is_refused: SkipEpochCheck;
    unknown_series_are_asked_for: SkipLabelRequest;
    numbers_end_with_their_session: KeepOldNumbers;
    the_greater_value_wins: MergeByArrival;
    a_majority_is_read: ReadOne;
    what_differs_is_fetched: SkipFetch;
    summaries_are_compared: TrustSummaries;
    damage_is_not_answered_from: ReadDamaged;
    digests_see_values: CompareSeriesOnly;
    recent_windows_are_repaired: SkipRecentWindows;
    damage_is_repaired_only_when_everything_is_back: MarkRepairedEarly;
    damaged_peers_are_no_proof_of_repair: TrustDamagedPeers;
    views_do_not_go_back: ViewGoesBack;
    a_placement_is_not_replaced_over_data: AdoptOverData;
    the_raft_log_is_synced: SkipRaftSync;
    histograms_travel: DropHistograms;
    a_lookup_is_of_a_majority: LookUpOne;
    gaps_are_named: SilentGaps;
    a_moving_shard_is_written_to_both_majorities: OldMajorityOnly;
    a_copy_is_complete_only_after_its_passes: CutOverUnpassed;
    files_prove_nothing: TrustFiles;
    only_who_has_accepted_a_move_is_copied_from: PassBeforeAccepted;
    a_move_ends_when_enough_have_accepted_its_cut_over: FinishUnaccepted;
    the_epoch_that_a_node_worked_under_is_remembered: ForgetEpoch;
    reads_under_another_placement_are_refused: ReadAnyEpoch;
    who_gave_a_shard_up_takes_no_rows_of_it: AcceptAfterLeaving;
    a_copy_is_read_from_only_after_its_cut_over: ReadBeforeCutOver;
    one_pass_is_not_enough: PassOne;
    a_retry_joins_the_running_scan: RestartScan;
    a_copy_goes_only_when_the_others_have_everything: DropUnpassed;
    the_last_copy_is_not_removed: RemoveAnyway;
    who_was_removed_stops: StayAfterRemoval;
    copies_are_spread_over_failure_domains: IgnoreDomains;
    a_rebuild_leaves_the_reserve_of_series: IgnoreSeriesRoom;
    operations_are_bound_to_their_epoch: SkipOperationEpoch;
    what_is_asked_again_is_begun_once: BeginTwice;
    a_job_ends_when_another_takes_its_place: KeepOutdone;
    who_was_removed_gives_nobody_rows: TakeFromRemoved;
    a_silent_node_is_no_copy: CountSuspect;
    a_failed_sync_is_not_tried_again: RetrySync;
    names_are_synced_too: SkipFolderSync;
    a_missed_write_does_not_bring_back_what_was_deleted: KeepHints;
    the_first_write_is_noted_before_it_goes_out: SkipNote;
    a_write_goes_out_under_the_newest_placement: KeepPlacement;
    a_write_brings_labels_to_who_became_a_replica: ForgetUnknown;
    all_parts_of_a_write_are_waited_for: FirstPartOnly;
    the_epoch_is_checked_again_after_an_append: SkipRecheck;
    a_failed_sync_is_not_acknowledged: AnswerFailedSync;
    the_first_read_asks_whether_there_is_data: ReadBeforeNote;
    only_a_single_node_reads_alone: ReadOwnCopy;
    every_attempt_reads_a_majority: RetryAtOne;
    attempts_do_not_share_answers: MixAttempts;
    a_deletion_comes_before_its_view: ViewBeforeDeletion;
    a_failed_deletion_holds_back_its_view: AcceptFailedDeletion;
    a_start_makes_the_deletions_that_it_missed: OpenWithoutDeletions;
    a_member_has_its_identity_first: MemberBeforeIdentity;
    raft_waits_for_its_log: PersistedEarly;
    a_failed_raft_log_stops_the_node: IgnoreLogFailure;
    a_failed_node_file_stops_the_node: IgnoreFileFailure;
    hints_go_with_their_node: KeepHintsOfRemoved;
    a_node_without_a_view_reaches_its_peers: PeersFromView;
    a_node_reports_the_epoch_that_it_works_under: ClaimAcceptance;
    a_copy_of_a_running_node_does_not_start: SkipCopyCheck;
    an_unreachable_node_is_no_copy: CountUnreachable;
    a_slow_reply_completes_a_read_of_the_state: ForgetEarlierAttempts;
    elections_adapt_to_the_round_trip: FixedElectionTimeout;
    concurrent_patches_all_apply: PatchStaleState;
    a_repeated_command_applies_once: IgnoreCommandId;
    replica_without_labels_does_not_count: AcknowledgeBeforeLabels;
    scripted_a_horizon_needs_the_summaries_of_a_majority: AgreeAlone;
    scripted_a_horizon_waits_for_the_grace_period: SkipHorizonGrace;
    scripted_raw_samples_stay_until_their_groups_are_stored: RecordUnwrittenRollup;
    scripted_deletion_by_dropped_label_keeps_groups: DeleteSplitGroups;
    scripted_summaries_of_other_samples_are_not_read: TrustOwnSummaries;
    scripted_a_horizon_waits_for_equal_samples: AgreeOnAnySamples;
    scripted_a_failed_write_is_not_acknowledged: IgnoreFailedWrite;
    scripted_the_cache_notices_late_samples: ReuseChangedSteps;
    scripted_a_preview_counts_all_series: PreviewOneSeries;
    scripted_a_restore_writes_all_batches: DropLastBatch;
    scripted_each_namespace_has_its_own_rate: ShareRateLimit;
    scripted_held_rows_undo_no_deletion: KeepDeletedRows;
    scripted_a_prune_spares_other_clusters: PruneForeignBackups;
    scripted_a_prune_keeps_the_blocks_of_all_backups: PruneSharedBlocks;
    scripted_a_healthy_cluster_accepts_writes: RefuseForPlacement;
    scripted_a_healthy_cluster_answers_without_warnings: WarnOfReusedSteps;
    scripted_a_preview_with_a_warning_still_counts: PreviewOnlyWarning;
    scripted_series_below_the_limit_are_accepted: RejectBelowLimit;
    scripted_the_series_limit_holds_on_several_nodes: IgnoreLimitInCluster;
    scripted_a_complete_restore_reports_no_problem: ReportFalseGap;
    scripted_a_block_stays_until_its_object_is_verified: DropBeforeProof;
    scripted_an_object_stays_while_a_replica_has_its_stub: DeleteObjectInUse;
    scripted_a_fork_deletes_no_object_of_its_original: ForkOwnsObjects;
    a_block_of_others_is_checked_page_by_page: TrustSender;
    a_block_of_others_is_durable_before_it_is_visible: ShowUnsynced;
    a_replica_keeps_what_it_acknowledges: DropByOwnClock;
    one_reading_of_a_clock_removes_nothing: RemoveAtOnce;
    what_is_missing_is_damage: TakeMissingForEmpty;
    bytes_are_checked_where_they_are_used: BelieveTheDisk;
    merging_keeps_the_samples_of_all_blocks: MergeTheFirstOnly;
    merging_keeps_histograms: MergeFloatsOnly;
    merging_keeps_every_series: MergeKnownSeries;
    a_block_is_durable_before_it_is_used: ShowUnwritten;
    what_was_deleted_stays_so_after_a_restart: ForgetDeletions;
    deleting_reaches_memory: DeleteBlocksOnly;
    deleting_reaches_blocks: DeleteHeadOnly;
    an_old_clock_does_not_stop_merging: WaitForOldestRow;
    scripted_a_new_block_outdates_summaries: KeepStaleSummaries;
    scripted_rows_in_memory_outdate_summaries: SummariesIgnoreHead;
    scripted_samples_stay_until_they_are_summarized: ExpireUnsummarized;
    read_includes_latest_appends_of_peers: OmitArrivals;
    an_unreadable_file_is_kept: DropUnreadable;
    intact_pages_of_a_damaged_file_are_used: SkipSalvage;
    a_flush_keeps_the_rows_after_its_boundary: ForgetUnflushedRows;
    the_digest_of_a_minute_includes_the_head: MinutesIgnoreHead;
    a_flush_of_one_shard_keeps_the_log: TruncateLogForOneShard;
    logged_values_are_exact: RoundLoggedValues;
    each_record_has_its_labels: ReuseLoggedLabels;
    a_new_owner_restores_the_alerts: SkipRestore;
    a_former_owner_drops_its_alerts: KeepOldState;
    a_failed_query_resolves_no_alert: FailureIsEmpty;
    missed_turns_are_recorded: SkipCatchUp;
    a_checkpoint_follows_its_state: CheckpointWithoutState;
    a_rule_sees_earlier_rules: SkipFlush;
    a_rule_fails_with_its_input: IgnoreFailedInput;
    a_new_owner_ends_old_series: ForgetSeries;
    a_slow_turn_checks_for_a_new_owner: SkipFence;
    a_node_without_a_majority_reopens_no_alert: RenewBlindly;
    a_node_without_a_majority_renews_its_alerts: SkipRenewal;
    the_standby_takes_over: SkipTakeover;
    rules_wait_for_the_senders_after_an_outage: ForgetOutages;
    scripted_turns_follow_the_delay_of_the_senders: IgnoreLatency;
    scripted_a_rule_records_the_result_of_its_query: RecordTooMuch;
}
