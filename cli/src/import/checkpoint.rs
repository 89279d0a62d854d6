//! The file from which an interrupted import resumes (`docs/format/import.md`).
//!
//! It only saves time: without a readable file, the import starts over.

use super::copier::Counts;
use super::{Options, progress};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::{env, fmt, fs};

/// The progress of an import from a server. Times are Unix milliseconds.
#[derive(Debug, Serialize, Deserialize)]
pub struct State {
    /// Start of the first window that may have samples.
    pub start: i64,
    /// Start of the next window. Everything before it is copied.
    pub next: i64,
    /// Start and end of the last window that had samples, none of them missing.
    pub last_copied: Option<(i64, i64)>,
    pub counts: Counts,
}

/// The path of the file, or `None` if none is kept.
pub struct Checkpoint(Option<PathBuf>);

impl Checkpoint {
    /// Names the file after the options that determine which samples are copied and counted.
    pub fn of(options: &Options) -> Checkpoint {
        let Options { from, from_config, from_header, selector, between, labels, .. } = options;
        let from_config = from_config.as_ref().and_then(|path| std::path::absolute(path).ok());
        let mut hasher = DefaultHasher::new();
        (from, from_config, from_header, selector, &between.start, &between.end, labels).hash(&mut hasher);
        (&options.remote.url, &options.namespace.namespace, options.no_compare, &options.replica_labels)
            .hash(&mut hasher);
        Hash::hash_slice(&options.headers, &mut hasher);
        // The checkpoints of earlier releases keep their names.
        if options.graphite {
            "graphite".hash(&mut hasher);
        }
        let dir = env::var_os("XDG_STATE_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let dir = dir.unwrap_or_else(|| env::home_dir().unwrap_or_default().join(".local/state"));
        let path = dir.join(format!("sarsen/import-{:016x}.json", hasher.finish()));
        if options.dry_run {
            return Checkpoint(None);
        }

        // The home folder of the user `prometheus` is often its data folder.
        if is_inside(&path, Path::new(from.strip_prefix("file://").unwrap_or(from))) {
            progress::note(format_args!(
                "note: an interrupted import will start over, because {} is inside the source; set XDG_STATE_HOME to another folder",
                dir.display()
            ));
            return Checkpoint(None);
        }
        Checkpoint(Some(path))
    }

    pub fn load<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(&fs::read(self.0.as_ref()?).ok()?).ok()
    }

    /// Replaces the file, or warns once that it cannot.
    #[expect(clippy::disallowed_methods, reason = "the file is not part of a database")]
    pub fn save(&self, state: &impl Serialize) {
        static WARNING: Once = Once::new();
        let Some(path) = &self.0 else { return };
        let write = || {
            let temporary = path.with_extension("tmp");
            fs::create_dir_all(path.parent().unwrap_or(path))?;
            fs::write(&temporary, serde_json::to_vec(state)?)?;
            fs::rename(&temporary, path)
        };
        if let Err(error) = write() {
            WARNING.call_once(|| {
                progress::warn(format_args!(
                    "cannot write {self}: {error}; set XDG_STATE_HOME, or resume with --start after an interruption"
                ));
            });
        }
    }

    #[expect(clippy::disallowed_methods, reason = "the file is not part of a database")]
    pub fn remove(&self) {
        if let Some(path) = &self.0 {
            // The file is missing if no window was copied, or if `save` has warned.
            let _ = fs::remove_file(path);
        }
    }
}

/// Returns whether a file at `path`, whose folders need not exist, would be below `folder`.
fn is_inside(path: &Path, folder: &Path) -> bool {
    let existing = std::path::absolute(path)
        .ok()
        .and_then(|path| path.ancestors().find_map(|one| one.canonicalize().ok()));
    existing.zip(folder.canonicalize().ok()).is_some_and(|(existing, folder)| existing.starts_with(folder))
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_ref().map_or(Ok(()), |path| path.display().fmt(f))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_in_the_format_page_is_read_and_written() {
        let page = include_str!("../../../docs/format/import.md");
        let example = page.lines().find(|line| line.starts_with('{')).unwrap();
        let state: State = serde_json::from_str(example).unwrap();
        assert_eq!(serde_json::to_string(&state).unwrap(), example);
    }
}
