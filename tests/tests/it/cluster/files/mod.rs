//! Damages each kind of file of a killed node in each way, and checks what the node says and answers afterwards.
//!
//! `FILE_KIND` restricts a run to the rows of [`KINDS`] whose pattern contains it.

mod scene;

use super::*;
use Outcome::*;
use disk::{RealVfs, Vfs};
use regex::Regex;
use scene::Scene;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Damage {
    Emptied,
    Zeroed,
    Cut,
    Missing,
    WrongBit,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    /// The node starts, and its own copy becomes complete.
    Whole,
    /// The node starts, and some answers have a warning.
    Warns,
    /// The node runs, but its peers refuse its token, so its queries fail.
    Excluded,
    /// The node exits with an error that contains this text.
    Refuses(&'static str),
}

/// A pattern of paths, and the outcome of each [`Damage`] on a single node and on one of three.
struct Kind(&'static str, [Outcome; 5], [Outcome; 5]);

const fn unless_missing(usual: Outcome, missing: Outcome) -> [Outcome; 5] {
    [usual, usual, usual, missing, usual]
}

const NO_TOKEN: Outcome = Refuses("holds no token");
const WHOLE: [Outcome; 5] = [Whole; 5];
const NEW_CLUSTER: &str = "move the whole folder `cluster` away";
const REJOIN: &str = "--rejoin";

const KINDS: &[Kind] = &[
    Kind(
        "identity",
        unless_missing(Whole, Refuses("identity.copy")),
        unless_missing(Whole, Refuses("identity.copy")),
    ),
    Kind("identity.copy", WHOLE, WHOLE),
    Kind("lock", WHOLE, WHOLE),
    Kind(
        "join-token",
        [NO_TOKEN, NO_TOKEN, Whole, Whole, Whole],
        [NO_TOKEN, NO_TOKEN, Excluded, Excluded, Excluded],
    ),
    Kind("yaml-as-written", WHOLE, WHOLE),
    Kind("cluster/lock", WHOLE, WHOLE),
    Kind("cluster/node", [Refuses(NEW_CLUSTER); 5], [Refuses("remove this node"); 5]),
    Kind("cluster/raft/*.log", [Refuses(NEW_CLUSTER); 5], [Refuses(REJOIN); 5]),
    Kind("cluster/raft.end", WHOLE, WHOLE),
    Kind("cluster/reserve*", WHOLE, WHOLE),
    Kind("cluster/probe", WHOLE, WHOLE),
    Kind("cluster/hints/*/*.log", WHOLE, WHOLE),
    Kind("wal/*.log", unless_missing(Warns, Refuses("data is missing")), WHOLE),
    Kind("wal.end", WHOLE, WHOLE),
    Kind("blocks/default/*/*.block", unless_missing(Warns, Refuses("data is missing")), WHOLE),
    Kind("blocks/default/*/*.part", WHOLE, WHOLE),
    Kind("blocks/covered/*", WHOLE, WHOLE),
    Kind("exemplars/*.log", [Warns; 5], WHOLE),
    Kind("exemplars.end", WHOLE, WHOLE),
    Kind("contents", WHOLE, WHOLE),
    Kind("contents.copy", WHOLE, WHOLE),
    Kind("deletions", WHOLE, WHOLE),
    Kind("deletions.copy", WHOLE, WHOLE),
    Kind("damage", WHOLE, WHOLE),
    Kind("damage.copy", WHOLE, WHOLE),
    Kind("quarantine/*.block", WHOLE, WHOLE),
    Kind("scrub", WHOLE, WHOLE),
    Kind("retention", WHOLE, WHOLE),
    Kind("reads", WHOLE, WHOLE),
    Kind("acts", WHOLE, WHOLE),
    Kind("summarized", WHOLE, WHOLE),
    Kind("cold-cache", WHOLE, WHOLE),
    Kind("cold-locations", WHOLE, WHOLE),
    Kind("snapshots/**", WHOLE, WHOLE),
    Kind("**.tmp", WHOLE, WHOLE),
];

impl Kind {
    /// Returns the pattern as a regular expression. `*` matches within a name, and `**` across names.
    fn regex(&self) -> Regex {
        let pattern = regex::escape(self.0).replace(r"\*\*", ".*").replace(r"\*", "[^/]*");
        Regex::new(&format!("^{pattern}$")).expect("a valid pattern")
    }

    fn files(&self, data: &Path) -> Vec<String> {
        let regex = self.regex();
        list(data).into_iter().filter(|file| regex.is_match(file)).collect()
    }
}

/// Returns the relative paths of all files below `dir`.
fn list(dir: &Path) -> Vec<String> {
    let mut files = Vec::new();
    for entry in RealVfs.list(dir).unwrap_or_default() {
        if entry.is_dir {
            files.extend(list(&dir.join(&entry.name)).iter().map(|file| format!("{}/{file}", entry.name)));
        } else {
            files.push(entry.name);
        }
    }
    files
}

/// Returns the files below `data` that no row of the table matches.
fn unknown_files(data: &Path) -> Vec<String> {
    static ALL: std::sync::LazyLock<Vec<Regex>> =
        std::sync::LazyLock::new(|| KINDS.iter().map(Kind::regex).collect());
    list(data).into_iter().filter(|file| !ALL.iter().any(|kind| kind.is_match(file))).collect()
}

impl Damage {
    fn apply(self, path: &Path) {
        let file = fs::File::options().read(true).write(true).open(path).unwrap();
        let len = file.metadata().unwrap().len();
        // The files are small, apart from their preallocated zeros.
        let mut bytes = vec![0; 64 << 10];
        file.read_at(&mut bytes, 0).unwrap();
        let middle = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) / 2;
        match self {
            Damage::Emptied => file.set_len(0).unwrap(),
            Damage::Zeroed => file.set_len(0).and_then(|()| file.set_len(len)).unwrap(),
            Damage::Cut => file.set_len(middle as u64).unwrap(),
            Damage::Missing => RealVfs.remove(path).unwrap(),
            Damage::WrongBit => file.write_all_at(&[bytes[middle] ^ 1], middle as u64).unwrap(),
        }
    }
}

fn run_case(scene: &mut Scene, kind: &Kind, damage: Damage) {
    scene.reset();
    let data = scene.data();
    let files = kind.files(&data);
    assert!(!files.is_empty(), "the scene has no file of this kind");
    files.iter().for_each(|file| damage.apply(&data.join(file)));

    let outcomes = if scene.is_alone() { kind.1 } else { kind.2 };
    scene.cluster.nodes[1..].iter_mut().for_each(Member::spawn);
    match outcomes[damage as usize] {
        Whole => scene.start_and_await_whole(),
        Warns => scene.start_and_await_warning(),
        Excluded => {
            scene.start_and_await_exclusion();
            scene.put_back(&files);
        }
        Refuses(advice) => {
            let error = scene.refusal();
            assert!(error.contains(advice), "{error}");
            match advice {
                NEW_CLUSTER => scene.found_new_cluster(),
                REJOIN => scene.rejoin(),
                _ => scene.put_back(&files),
            }
        }
    }

    for node in &scene.cluster.nodes {
        assert_eq!(unknown_files(&node.dir.join("data")), [""; 0], "the table lacks a kind of file");
    }
}

/// Tests all kinds of file with one damage, and returns the names of the cases that have failed.
fn run_column(nodes: usize, damage: Damage) -> Vec<String> {
    let only = std::env::var("FILE_KIND").unwrap_or_default();
    let mut scene = Scene::new(nodes);
    let mut failed = Vec::new();
    for kind in KINDS.iter().filter(|kind| kind.0.contains(&only)) {
        // A panic prints the name of its thread.
        let name = format!("{} {damage:?}, {nodes} nodes", kind.0);
        let case = thread::Builder::new().name(name.clone());
        let run = || run_case(&mut scene, kind, damage);
        if thread::scope(|scope| case.spawn_scoped(scope, run).unwrap().join()).is_err() {
            failed.push(name);
        }
    }
    failed
}

#[test]
fn every_damaged_file_is_recovered_or_reported() {
    let mut failed = Vec::new();
    for nodes in [1, 3] {
        let damages = [Damage::Emptied, Damage::Zeroed, Damage::Cut, Damage::Missing, Damage::WrongBit];
        thread::scope(|scope| {
            for column in damages.map(|damage| scope.spawn(move || run_column(nodes, damage))) {
                failed.extend(column.join().unwrap());
            }
        });
    }
    assert_eq!(failed, [""; 0]);
}

#[test]
fn table_covers_a_released_directory_with_all_features_and_notices_another_file() {
    for release in ["a18d74f9-features", "37657191-features"] {
        let dir = folder();
        crate::released::unpack(dir.path(), release);
        fs::write(dir.path().join("n0/cluster/new"), "").unwrap();
        assert_eq!(unknown_files(&dir.path().join("n0")), ["cluster/new"], "{release}");
    }
}
