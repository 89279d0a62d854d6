//! The log file of a process under test.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Substrings that identify a panic message from a node or from Rust's default panic hook.
const PANICS: [&str; 2] = ["a bug: a thread panicked", " panicked at "];

/// An open log. It stays readable after its directory is removed, as when a test wipes a disk.
#[derive(Debug)]
pub struct Log {
    path: PathBuf,
    file: File,
}

impl Log {
    pub fn open(path: &Path) -> io::Result<Log> {
        Ok(Log { path: path.into(), file: OpenOptions::new().read(true).open(path)? })
    }

    /// Returns everything logged so far.
    pub fn text(&self) -> String {
        let mut bytes = vec![0; self.file.metadata().expect("a log has a length").len() as usize];
        self.file.read_exact_at(&mut bytes, 0).expect("a log can be read");
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Fails the test if the process has logged a panic. A node survives most panics, so clients may not notice.
    pub fn assert_no_panic(&self) {
        let text = self.text();
        let from_panic = text.lines().skip_while(|line| !PANICS.iter().any(|marker| line.contains(marker)));
        let excerpt = from_panic.take(3).collect::<Vec<_>>().join("\n");
        if excerpt.is_empty() {
            return;
        }
        let message = format!("{} has a panic:\n{excerpt}", self.path.display());
        // Destructors call this, and a second panic would abort the process.
        if std::thread::panicking() { eprintln!("{message}") } else { panic!("{message}") }
    }
}

#[cfg(test)]
mod tests {
    use super::PANICS;
    use crate::process::Process;
    use std::process::Command;

    #[test]
    fn a_node_reports_panics_with_the_expected_message() {
        assert!(include_str!("../../server/src/log.rs").contains(PANICS[0]));
    }

    #[test]
    #[should_panic(expected = "has a panic")]
    fn a_logged_panic_fails_the_test_even_if_the_log_was_removed() {
        let dir = tempfile::tempdir().unwrap();
        let mut process =
            Process::start("echo", Command::new("echo").arg(PANICS[0]), &dir.path().join("log"));
        process.await_end();
        drop(dir);
    }
}
