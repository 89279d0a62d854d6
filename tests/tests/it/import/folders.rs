//! Imports of small folders and buckets, each with one peculiarity of the program that writes them.
#![expect(clippy::disallowed_methods, reason = "the tests damage the files of other programs")]

use super::layout::{Block, Chunk, Samples, minutes, samples, segment, series, tombstone};
use super::*;
use std::fs;
use std::path::PathBuf;

const MINUTE_MS: i64 = 60_000;
const CHECKPOINT: &str = "wal/checkpoint.00000002/00000000";

/// A folder, and the node that imports it.
struct Case {
    dir: TempDir,
    root: PathBuf,
    node: Sarsen,
}

impl Case {
    fn new() -> Case {
        let dir = temporary();
        Case { root: dir.path().join("source"), node: start(&dir, "node", &[]), dir }
    }

    /// Returns a folder whose series `secret` was deleted in the block, so that the log has it without a tombstone.
    /// Also returns the block's folder.
    fn with_deletion(hints: &[&'static str]) -> (Case, PathBuf) {
        let case = Case::new();
        let early = minutes(at(0), 120, 1);
        let deleted = vec![("secret".to_owned(), at(0)..=at(120))];
        let block =
            Block { deleted, hints: hints.into(), ..block(0).with("secret", &early).with("kept", &early) };
        let folder = block.write(&case.root);
        let log =
            [series(1, "secret"), series(2, "kept"), samples(1, &early), samples(2, &minutes(at(0), 180, 1))];
        case.log("wal/00000000", &log);
        (case, folder)
    }

    fn log(&self, name: &str, records: &[Vec<u8>]) {
        segment(&self.root, name, records);
    }

    fn command(&self, flags: &[&str]) -> Command {
        command(self.dir.path(), self.root.to_str().unwrap(), self.node.client.url(), flags)
    }

    fn import(&self, code: i32, flags: &[&str]) -> String {
        ends_with(code, &mut self.command(flags))
    }

    fn stored(&self, selector: &str) -> Samples {
        stored(&self.node.client, selector)
    }

    fn counts<const N: usize>(&self, selectors: [&str; N]) -> [usize; N] {
        selectors.map(|selector| self.stored(selector).len())
    }
}

fn at(minute: i64) -> i64 {
    recent_window() + minute * MINUTE_MS
}

/// Returns an empty block of two hours.
fn block(minute: i64) -> Block {
    Block::new(at(minute)..at(minute + 120))
}

#[test]
fn tombstone_of_a_moved_series_ends_with_its_definition() {
    let case = Case::new();
    let moved = |id| tombstone(id, i64::MIN..=i64::MAX);
    Block { hints: vec!["from-stale-series"], ..block(0).with("old_pod", &minutes(at(0), 10, 1)) }
        .write(&case.root);
    let [early, late] = [0, 300].map(|minute| minutes(at(minute), 60, 1));
    case.log(CHECKPOINT, &[moved(2), series(3, "returns"), samples(3, &early), moved(3)]);
    case.log(
        "wal/00000003",
        &[series(2, "new_pod"), samples(2, &late), series(3, "returns"), samples(3, &late)],
    );

    case.import(0, &[]);
    assert_eq!(case.counts(["old_pod", "new_pod"]), [10, 60]);
    assert_eq!(case.stored("returns"), late);
}

#[test]
fn id_means_the_series_that_was_last_defined() {
    let case = Case::new();
    let [early, late] = [0, 10].map(|minute| minutes(at(minute), 10, 1));
    let deletion = tombstone(1, at(5)..=at(15));
    case.log(
        "wal/00000000",
        &[series(1, "a"), samples(1, &early), deletion, series(1, "b"), samples(1, &late)],
    );

    case.import(0, &[]);
    assert_eq!([case.stored("a"), case.stored("b")], [&early[..5], &late]);
}

#[test]
fn samples_that_prometheus_discards_are_skipped() {
    let case = Case::new();
    let request = [(at(0), 1.0), (at(2), 30.0), (at(1), 99.0), (at(3), 40.0), (at(3), 98.0)];
    case.log("wal/00000000", &[series(1, "sent_total"), samples(1, &request)]);

    assert_contains(&case.import(0, &[]), &["skipping 1 samples of the log that are out of order"]);
    assert_eq!(case.stored("sent_total"), [(at(0), 1.0), (at(2), 30.0), (at(3), 40.0)]);
}

#[test]
fn placeholders_of_an_agent_are_no_samples() {
    let case = Case::new();
    let sent = minutes(at(0), 20, 1000);
    let placeholders = [samples(1, &[(at(9), 0.0)]), samples(2, &[(at(-30), 0.0)])];
    case.log(CHECKPOINT, &[[series(1, "sent_total"), series(2, "idle")], placeholders].concat());
    case.log("wal/00000003", &[samples(1, &sent[..5]), samples(1, &sent[10..])]);
    case.log("wal/00000004", &[samples(1, &sent[5..10])]);

    assert_contains(&case.import(0, &[]), &["skipping 2 zeros"]);
    assert_eq!([case.stored("sent_total"), case.stored("idle")], [sent, Vec::new()]);
}

#[test]
fn zeros_in_other_checkpoints_are_samples() {
    for (is_server, zeros) in [(true, &[(at(0), 0.0)][..]), (false, &[(at(0), 0.0), (at(1), 0.0)])] {
        let case = Case::new();
        case.log(CHECKPOINT, &[series(1, "up"), samples(1, zeros)]);
        case.log("wal/00000003", &[]);
        if is_server {
            fs::create_dir(case.root.join("chunks_head")).unwrap();
        }
        case.import(0, &[]);
        assert_eq!(case.stored("up"), zeros);
    }
}

#[test]
fn mark_of_a_reset_after_a_deleted_spike_is_ignored() {
    let case = Case::new();
    let counts = (0..).zip([1000, 1001, 999_999, 1003, 1004, 1005]);
    let chunks = counts.map(|(minute, count)| Chunk::histogram(at(minute), count, minute == 3)).collect();
    let deleted = vec![("wait".to_owned(), at(2)..=at(2))];
    Block { series: [("wait".to_owned(), chunks)].into(), deleted, ..block(0) }.write(&case.root);

    case.import(0, &[]);
    assert_eq!(number(&case.node.client, "resets(wait[1h])", at(5)), 0.0);
}

#[test]
fn deleted_samples_stay_deleted_whatever_the_hints() {
    for hints in [&[][..], &["from-a-later-release"]] {
        let (case, _) = Case::with_deletion(hints);
        case.import(0, &[]);
        assert_eq!(case.counts(["secret", "kept"]), [0, 180]);
    }
}

#[test]
fn block_with_an_unknown_hint_does_not_cut_off_the_log() {
    let case = Case::new();
    let all = minutes(at(0), 120, 1);
    Block { hints: vec!["from-a-later-release"], ..block(0).with("moved", &all) }.write(&case.root);
    case.log("wal/00000000", &[series(1, "logged"), samples(1, &all)]);

    case.import(0, &[]);
    assert_eq!(case.counts(["moved", "logged"]), [120, 120]);
}

#[test]
fn block_without_its_counted_tombstones_is_left_out() {
    let (case, folder) = Case::with_deletion(&[]);
    fs::remove_file(folder.join("tombstones")).unwrap();
    assert_contains(&case.import(1, &[]), &["tombstones: 0 of the 1 deletions", "numTombstones"]);
    assert_eq!(case.counts(["secret", "kept"]), [0, 60]);
}

#[test]
fn block_without_a_description_still_deletes_in_the_log() {
    let (case, folder) = Case::with_deletion(&[]);
    let meta = fs::read(folder.join("meta.json")).unwrap();
    fs::write(folder.join("meta.json"), "").unwrap();
    assert_contains(&case.import(1, &[]), &["meta.json", "deleted and cleaned"]);

    fs::write(folder.join("meta.json"), meta).unwrap();
    case.import(0, &[]);
    assert_eq!(case.counts(["secret", "kept"]), [0, 180]);
}

#[test]
fn empty_segment_is_named_only_if_definitions_are_missing() {
    let case = Case::new();
    let [early, late] = [0, 120].map(|minute| minutes(at(minute), 10, 1));
    case.log("wal/00000000", &[series(1, "a"), samples(1, &early)]);
    case.log("wal/00000001", &[]);
    case.log("wal/00000002", &[samples(1, &late)]);
    case.import(0, &[]);

    case.log("wal/00000003", &[samples(2, &late)]);
    assert_contains(&case.import(1, &[]), &["wal/00000001: it is empty", "10 samples, the first in"]);
}

#[test]
fn unknown_encoding_and_record_are_named_and_the_rest_is_copied() {
    let case = Case::new();
    let mut block =
        block(0).with("a", &minutes(at(0), 10, 1)).with("b", &[(at(0), 1.0)]).with("c", &[(at(0), 1.0)]);
    block.series.get_mut("b").unwrap()[0].encoding = 5;
    block.write(&case.root);
    case.log("wal/00000000", &[vec![14, 0], series(1, "d"), samples(1, &[(at(120), 1.0)])]);

    assert_contains(&case.import(1, &[]), &["encoding 5", "record type 14"]);
    assert_eq!(case.counts(["a", "c", "d"]), [10, 1, 1]);
}

#[test]
fn position_is_not_saved_inside_the_source() {
    let (case, _) = Case::with_deletion(&[]);
    let text = ends_with(0, case.command(&[]).env_remove("XDG_STATE_HOME").env("HOME", &case.root));
    assert_contains(&text, &["inside the source; set XDG_STATE_HOME"]);
    assert!(!case.root.join(".local").exists());
}

/// Returns a bucket whose compactor has merged the replicas of a day, and the samples of its newest blocks.
fn bucket_of_a_pair() -> (Case, Samples) {
    let case = Case::new();
    let old = Block::new(at(-1440)..at(0)).with("up", &minutes(at(-1440), 1440, 1));
    old.uploaded(json!({"site": "north"})).write(&case.root);

    // The first replica was away for twenty minutes.
    let [mut first, second] = [0, 17_000].map(|offset| minutes(at(0) + offset, 120, 1));
    first.drain(40..60);
    for (replica, samples) in [("a", &first), ("b", &second)] {
        block(0).with("up", samples).uploaded(json!({"site": "north", "replica": replica})).write(&case.root);
    }
    (case, [&first[..40], &second[40..59], &first[40..]].concat())
}

#[test]
fn replicas_of_a_pair_are_merged_without_a_selector() {
    let (case, newest) = bucket_of_a_pair();
    let text = case.import(0, &["--replica-label=replica"]);
    assert!(!text.contains("warning"), "{text}");
    assert_eq!(case.stored("up{site='north',replica=''}"), [minutes(at(-1440), 1440, 1), newest].concat());

    assert_contains(
        &case.import(0, &["--replica-label=replika", "--dry-run"]),
        &["no block has the external label"],
    );
    assert_contains(
        &case.import(1, &["--replica-label=replica", "--match={replica='a'}"]),
        &["from --match"],
    );
}

#[test]
fn samples_of_another_replica_in_the_target_give_a_warning() {
    let (case, _) = bucket_of_a_pair();
    case.import(0, &["--match={replica='b'}", "--label=replica="]);
    assert_contains(
        &case.import(0, &["--replica-label=replica"]),
        &["100 further samples of up", "delete that period"],
    );
}

#[test]
fn filters_say_which_blocks_they_leave_out() {
    let (case, _) = bucket_of_a_pair();
    let text = case.import(0, &["--match={replica='a'}", "--label=replica="]);
    assert_contains(
        &text,
        &["--match leaves out 2 blocks", "warning: --match selects no block of", "--replica-label"],
    );
    assert_eq!(case.counts(["up"]), [100]);

    let text = case.import(0, &["--match={replica=~'a|deduped|'}", "--label=replica="]);
    assert!(text.contains("--match leaves out 1 block") && !text.contains("warning"), "{text}");
    assert_eq!(case.counts(["up"]), [1540]);

    let start = format!("--start={}", at(0) / 1000);
    assert_contains(&case.import(0, &[&start, "--dry-run"]), &["--start or --end leaves out 1 block"]);
}

#[test]
fn receivers_give_the_union_of_their_series_and_samples() {
    for flag in ["--replica-label=replica", "--label=replica="] {
        let case = Case::new();
        let all = minutes(at(0), 120, 1);
        let gapped = [&all[..50], &all[51..]].concat();
        for (replica, [first, second]) in [("a", ["x", "y"]), ("b", ["y", "z"]), ("c", ["z", "x"])] {
            block(0)
                .with(first, &gapped)
                .with(second, &all)
                .uploaded(json!({"replica": replica}))
                .write(&case.root);
        }
        case.import(0, &[flag]);
        assert_eq!(case.counts(["x{replica=''}", "y{replica=''}", "z{replica=''}"]), [120; 3], "{flag}");
    }
}

#[test]
fn tenant_of_mimir_has_each_sample_once() {
    let case = Case::new();
    let tenant = case.root.join("shop");
    let [early, late] = [0, 120].map(|minute| minutes(at(minute), 120, 1));
    block(0).with("a", &early).with("b", &early).uploaded(json!({"__org_id__": "shop"})).write(&tenant);
    for (name, shard) in [("a", "1_of_2"), ("b", "2_of_2")] {
        block(0).with(name, &early).uploaded(json!({"__compactor_shard_id__": shard})).write(&tenant);
    }
    for [first, second] in [["a", "b"], ["b", "c"], ["a", "c"]] {
        block(120).with(first, &late).with(second, &late).uploaded(json!({})).write(&tenant);
    }
    let delayed =
        block(0).with("a", &minutes(at(0) + 500, 7, 1)).uploaded(json!({"__out_of_order__": "true"}));
    fs::write(delayed.write(&tenant).join("no-compact-mark.json"), "{}").unwrap();

    let gone = || block(0).with("gone", &early).uploaded(json!({})).write(&tenant);
    fs::write(gone().join("deletion-mark.json"), "{}").unwrap();
    fs::remove_file(gone().join("meta.json")).unwrap();
    let mark = format!("markers/{}-deletion-mark.json", gone().file_name().unwrap().display());
    fs::create_dir(tenant.join("markers")).unwrap();
    fs::write(tenant.join(mark), "{}").unwrap();

    case.import(0, &[]);
    assert_eq!(case.counts(["a", "b", "c", "gone"]), [247, 240, 120, 0]);
}

#[test]
fn block_that_was_uploaded_without_its_tombstones_gives_a_warning() {
    let case = Case::new();
    let deleted = vec![("a".to_owned(), at(0)..=at(5))];
    Block { deleted, ..block(0).with("a", &minutes(at(0), 10, 1)).uploaded(json!({})) }.write(&case.root);
    assert_contains(&case.import(0, &[]), &["still has deleted samples"]);
}
