//! The `damage` file. With any content, the engine must open, report the same damage after a restart, and allow all of
//! it to be marked as repaired.

use disk::log::Options as LogOptions;
use disk::{CrashVfs, OpenMode, Vfs};
use model::{Damage, Replica, Timestamp};
use std::path::Path;
use std::sync::Arc;
use storage::{Engine, Options};

const TITLE: &str = "sarsen damage\n";

fn open(vfs: &CrashVfs) -> Arc<Engine> {
    let mut options = Options::new("/data", || 7);
    options.shards = 2;
    options.wal = LogOptions {
        segment_bytes: 1 << 16,
        pending_bytes_max: 1 << 20,
        preallocate: false,
        ..LogOptions::default()
    };
    let clock = Arc::new(|| Timestamp(1_000_000_000_000));
    Engine::open(Arc::new(vfs.clone()), options, clock, &|_| {}).expect("damage is no reason to refuse")
}

pub fn check(bytes: &[u8]) -> bool {
    let vfs = CrashVfs::new();
    drop(open(&vfs));
    let file = vfs.open(Path::new("/data/damage"), OpenMode::Create).expect("a simulated disk");
    file.write_all_at(&super::sealed(&[TITLE.as_bytes(), bytes].concat()), 0).expect("a simulated disk");
    drop(file);
    let engine = open(&vfs);
    let damages = Replica::damage(&*engine);
    drop(engine);
    let engine = open(&vfs);
    assert_eq!(Replica::damage(&*engine), damages);
    for Damage { number, range, .. } in &damages {
        assert!(range.min <= range.max);
        engine.mark_repaired(*number).expect("a simulated disk");
    }
    assert_eq!(Replica::damage(&*engine), []);
    drop(engine);
    assert_eq!(Replica::damage(&*open(&vfs)), []);
    // An invalid file is reported as damage to all data.
    !damages.iter().any(|damage| damage.what.contains("(the list of known damage) is corrupt"))
}

/// Returns the example from the format page, which a test checks against the code, and two variations.
pub fn seeds() -> Vec<Vec<u8>> {
    let page = include_str!("../../../docs/format/damage.md");
    let shown = page.split(TITLE).nth(1).and_then(|rest| rest.split("crc32").next()).unwrap_or_default();
    let more =
        "next = 4\n1 0,1 -5 5 log/1/20-30 a hole\n3 - 0 9 log/2/0-9 mended, and the log has it still\n";
    vec![shown.into(), more.into(), "next = 0\n".into()]
}
