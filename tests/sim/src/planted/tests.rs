//! Injects each planted bug, and tests that the check listed for it catches it.

use super::{Row, TABLE, search};
use crate::history::{
    self,
    tests::{saved, variants},
};
use crate::suite::Mistake::{self, Cluster, Rules, Storage};
use cluster_core::faults::Mistake::*;
use rules::faults::Mistake::*;
use storage::faults::Mistake::*;

fn is_caught(mistake: Mistake) {
    let table = std::fs::read_to_string(TABLE).unwrap();
    let Row { check, seed, .. } = Row::find(&table, mistake).unwrap();
    match seed {
        Some(first) => println!("{mistake:?} is caught by seed {}", search(mistake, check, first).unwrap()),
        None => is_caught_by_script(mistake, check),
    }
}

/// A bug of the database has a script, because a search through histories would take minutes.
fn is_caught_by_script(mistake: Mistake, check: &str) {
    Mistake::plant(Some(mistake));
    let mut violations = variants(saved(format!("{mistake:?}.txt")))
        .filter_map(|script| history::run(&script, false).violation);
    assert!(
        violations.any(|violation| format!("{:?}", violation.check) == check),
        "{check} does not catch {mistake:?}"
    );
}

macro_rules! planted {
    ($($name:ident: $mistake:expr;)*) => {
        $(#[test]
        fn $name() {
            is_caught($mistake);
        })*

        #[test]
        fn every_mistake_has_its_test() {
            assert_eq!(vec![$($mistake),*], Mistake::all().collect::<Vec<_>>());
        }
    };
}

planted! {
    one_word_is_not_a_majority: Cluster(AcknowledgeAtOne);
    a_hint_is_no_copy: Cluster(CountHint);
    nothing_is_acknowledged_before_its_sync: Cluster(AcknowledgeBeforeSync);
    another_placement_is_refused: Cluster(SkipEpochCheck);
    unknown_series_are_asked_for: Cluster(SkipLabelRequest);
    numbers_end_with_their_session: Cluster(KeepOldNumbers);
    the_greater_value_wins: Cluster(MergeByArrival);
    a_majority_is_read: Cluster(ReadOne);
    what_differs_is_fetched: Cluster(SkipFetch);
    summaries_are_compared: Cluster(TrustSummaries);
    damage_is_not_answered_from: Cluster(ReadDamaged);
    digests_see_values: Cluster(CompareSeriesOnly);
    recent_windows_are_repaired: Cluster(SkipRecentWindows);
    damage_is_mended_when_everything_is_back: Cluster(MendAtOnce);
    damaged_peers_are_no_proof_of_repair: Cluster(MendBestEffort);
    views_do_not_go_back: Cluster(ViewGoesBack);
    a_placement_is_not_replaced_over_data: Cluster(AdoptOverData);
    the_raft_log_is_synced: Cluster(SkipRaftSync);
    histograms_travel: Cluster(DropHistograms);
    a_lookup_is_of_a_majority: Cluster(LookUpOne);
    gaps_are_named: Cluster(SilentGaps);
    a_moving_shard_is_written_to_both_majorities: Cluster(OldMajorityOnly);
    a_copy_is_complete_only_after_its_passes: Cluster(CutOverUnpassed);
    files_prove_nothing: Cluster(TrustFiles);
    only_who_has_accepted_a_move_is_copied_from: Cluster(PassBeforeAccepted);
    a_move_ends_when_enough_have_accepted_its_cut_over: Cluster(FinishUnaccepted);
    the_epoch_that_a_node_worked_under_is_remembered: Cluster(ForgetEpoch);
    reads_under_another_placement_are_refused: Cluster(ReadAnyEpoch);
    who_gave_a_shard_up_takes_no_rows_of_it: Cluster(AcceptAfterLeaving);
    a_copy_is_read_from_only_after_its_cut_over: Cluster(ReadBeforeCutOver);
    one_pass_is_not_enough: Cluster(PassOne);
    a_copy_goes_only_when_the_others_have_everything: Cluster(DropUnpassed);
    the_last_copy_is_not_removed: Cluster(RemoveAnyway);
    who_was_removed_stops: Cluster(StayAfterRemoval);
    copies_are_spread_over_failure_domains: Cluster(IgnoreDomains);
    operations_are_bound_to_their_epoch: Cluster(SkipOperationEpoch);
    what_is_asked_again_is_begun_once: Cluster(BeginTwice);
    a_job_ends_when_another_takes_its_place: Cluster(KeepOutdone);
    who_was_removed_gives_nobody_rows: Cluster(TakeFromRemoved);
    a_silent_node_is_no_copy: Cluster(CountSuspect);
    a_failed_sync_is_not_tried_again: Cluster(RetrySync);
    names_are_synced_too: Cluster(SkipFolderSync);
    a_missed_write_does_not_bring_back_what_was_deleted: Cluster(KeepHints);
    the_first_write_is_noted_before_it_goes_out: Cluster(SkipNote);
    a_write_goes_out_under_the_newest_placement: Cluster(KeepPlacement);
    a_write_brings_labels_to_who_became_a_replica: Cluster(ForgetUnknown);
    all_parts_of_a_write_are_waited_for: Cluster(FirstPartOnly);
    the_epoch_is_checked_again_after_an_append: Cluster(SkipRecheck);
    a_failed_sync_is_not_acknowledged: Cluster(AnswerFailedSync);
    the_first_read_asks_whether_there_is_data: Cluster(ReadBeforeNote);
    only_a_single_node_reads_alone: Cluster(ReadOwnCopy);
    every_attempt_reads_a_majority: Cluster(RetryAtOne);
    attempts_do_not_share_answers: Cluster(MixAttempts);
    a_deletion_comes_before_its_view: Cluster(ViewBeforeDeletion);
    a_failed_deletion_holds_back_its_view: Cluster(AcceptFailedDeletion);
    a_start_makes_the_deletions_that_it_missed: Cluster(OpenWithoutDeletions);
    a_member_has_its_identity_first: Cluster(MemberBeforeIdentity);
    raft_waits_for_its_log: Cluster(PersistedEarly);
    a_failed_raft_log_stops_the_node: Cluster(IgnoreLogFailure);
    a_failed_node_file_stops_the_node: Cluster(IgnoreFileFailure);
    hints_go_with_their_node: Cluster(KeepHintsOfRemoved);
    a_node_without_a_view_reaches_its_peers: Cluster(PeersFromView);
    a_node_reports_the_epoch_that_it_works_under: Cluster(ClaimAcceptance);
    a_copy_of_a_running_node_does_not_start: Cluster(SkipCopyCheck);
    an_unreachable_node_is_no_copy: Cluster(CountUnreachable);
    a_slow_reply_completes_a_read_of_the_state: Cluster(ForgetEarlierAttempts);
    elections_adapt_to_the_round_trip: Cluster(FixedElectionTimeout);
    concurrent_patches_all_apply: Cluster(PatchStaleState);
    a_repeated_command_applies_once: Cluster(IgnoreCommandId);
    replica_without_labels_does_not_count: Cluster(AcknowledgeBeforeLabels);
    a_horizon_needs_the_summaries_of_a_majority: Cluster(AgreeAlone);
    a_horizon_waits_for_the_grace_period: Cluster(SkipHorizonGrace);
    raw_samples_stay_until_their_groups_are_stored: Cluster(RecordUnwrittenRollup);
    deletion_by_dropped_label_keeps_groups: Cluster(DeleteSplitGroups);
    summaries_of_other_samples_are_not_read: Cluster(TrustOwnSummaries);
    a_horizon_waits_for_equal_samples: Cluster(AgreeOnAnySamples);
    a_failed_write_is_not_acknowledged: Cluster(IgnoreFailedWrite);
    the_cache_notices_late_samples: Cluster(ReuseChangedSteps);
    a_preview_counts_all_series: Cluster(PreviewOneSeries);
    a_restore_writes_all_batches: Cluster(DropLastBatch);
    each_namespace_has_its_own_rate: Cluster(ShareRateLimit);
    held_rows_undo_no_deletion: Cluster(KeepDeletedRows);
    a_prune_spares_other_clusters: Cluster(PruneForeignBackups);
    a_prune_keeps_the_blocks_of_all_backups: Cluster(PruneSharedBlocks);
    a_healthy_cluster_accepts_writes: Cluster(RefuseForPlacement);
    a_healthy_cluster_answers_without_warnings: Cluster(WarnOfReusedSteps);
    a_preview_with_a_warning_still_counts: Cluster(PreviewOnlyWarning);
    series_below_the_limit_are_accepted: Cluster(RejectBelowLimit);
    the_series_limit_holds_on_several_nodes: Cluster(IgnoreLimitInCluster);
    a_complete_restore_reports_no_problem: Cluster(ReportFalseGap);
    a_block_of_others_is_checked_page_by_page: Storage(TrustSender);
    a_block_of_others_is_durable_before_it_is_visible: Storage(ShowUnsynced);
    a_replica_keeps_what_it_acknowledges: Storage(DropByOwnClock);
    one_reading_of_a_clock_removes_nothing: Storage(RemoveAtOnce);
    what_is_missing_is_damage: Storage(TakeMissingForEmpty);
    bytes_are_checked_where_they_are_used: Storage(BelieveTheDisk);
    merging_keeps_the_samples_of_all_blocks: Storage(MergeTheFirstOnly);
    merging_keeps_histograms: Storage(MergeFloatsOnly);
    merging_keeps_every_series: Storage(MergeKnownSeries);
    a_block_is_durable_before_it_is_used: Storage(ShowUnwritten);
    what_was_deleted_stays_so_after_a_restart: Storage(ForgetDeletions);
    deleting_reaches_memory: Storage(DeleteBlocksOnly);
    deleting_reaches_blocks: Storage(DeleteHeadOnly);
    an_old_clock_does_not_stop_merging: Storage(WaitForOldestRow);
    a_new_block_outdates_summaries: Storage(KeepStaleSummaries);
    rows_in_memory_outdate_summaries: Storage(SummariesIgnoreHead);
    samples_stay_until_they_are_summarized: Storage(ExpireUnsummarized);
    read_includes_latest_appends_of_peers: Storage(OmitArrivals);
    an_unreadable_file_is_kept: Storage(DropUnreadable);
    intact_pages_of_a_damaged_file_are_used: Storage(SkipSalvage);
    a_flush_keeps_the_rows_after_its_boundary: Storage(ForgetUnflushedRows);
    the_digest_of_a_minute_includes_the_head: Storage(MinutesIgnoreHead);
    a_flush_of_one_shard_keeps_the_log: Storage(TruncateLogForOneShard);
    a_new_owner_restores_the_alerts: Rules(SkipRestore);
    a_former_owner_drops_its_alerts: Rules(KeepOldState);
    a_failed_query_resolves_no_alert: Rules(FailureIsEmpty);
    missed_turns_are_recorded: Rules(SkipCatchUp);
    a_checkpoint_follows_its_state: Rules(CheckpointWithoutState);
    a_rule_sees_earlier_rules: Rules(SkipFlush);
    a_rule_fails_with_its_input: Rules(IgnoreFailedInput);
    a_new_owner_ends_old_series: Rules(ForgetSeries);
    a_slow_turn_checks_for_a_new_owner: Rules(SkipFence);
    a_node_without_a_majority_reopens_no_alert: Rules(RenewBlindly);
    a_node_without_a_majority_renews_its_alerts: Rules(SkipRenewal);
    the_standby_takes_over: Rules(SkipTakeover);
    rules_wait_for_the_senders_after_an_outage: Rules(ForgetOutages);
    rules_wait_while_nothing_arrives: Rules(IgnoreSilence);
    turns_follow_the_delay_of_the_senders: Rules(IgnoreLatency);
    a_rule_records_the_result_of_its_query: Rules(RecordTooMuch);
}
