//! Writes to standard error, which may be closed, on a full disk, or a pipe that is never read.
//!
//! Lines that cannot be written are dropped and counted. Unlike `eprintln!`, this never panics and never blocks
//! indefinitely on a stalled reader. Control characters are escaped, because a line may quote text from anywhere.

use common::terminal::escaped;
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum bytes per write (`PIPE_BUF`). A pipe that polls as writable accepts this much without blocking.
const WRITE_BYTES_MAX: usize = 4096;

/// Timeout for standard error to become writable. After a failure, later lines do not wait until a write succeeds.
const WRITE_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

static LINES: Mutex<Lines> = Mutex::new(Lines { is_torn: false, is_stuck: false, is_closed: false });
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Returns the number of lines dropped since startup.
pub fn dropped() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// Writes `text` and a newline, without log formatting.
pub fn print_line(text: &str) {
    let line = line(text);
    if !LINES.lock().put(&mut io::stderr(), &line) {
        DROPPED.fetch_add(1, Ordering::Relaxed);
    }
}

/// Writes the final line before exit. Anything that other threads log afterwards is discarded.
pub fn print_last_line(text: &str) {
    let mut lines = LINES.lock();
    lines.put(&mut io::stderr(), &line(text));
    lines.is_closed = true;
}

fn line(text: &str) -> Vec<u8> {
    format!("{}\n", escaped(text)).into_bytes()
}

/// A writer for standard error that never fails. Each `write` call must contain one complete line.
#[derive(Clone, Copy, Debug)]
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        print_line(String::from_utf8_lossy(line).trim_end_matches('\n'));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Lines {
    /// Whether the previous line was only partly written.
    is_torn: bool,
    /// Whether the previous line could not be written completely.
    is_stuck: bool,
    /// Whether [`print_last_line`] has written the final line.
    is_closed: bool,
}

impl Lines {
    /// Writes `line`. Returns true if it was written completely, or was discarded because the final line is written.
    fn put(&mut self, to: &mut (impl Write + AsFd), line: &[u8]) -> bool {
        if self.is_closed {
            return true;
        }
        let whole = (!self.is_torn || self.write(to, b"\n") == 1) && {
            let written = self.write(to, line);
            self.is_torn = (1..line.len()).contains(&written);
            written == line.len()
        };
        self.is_stuck = !whole;
        whole
    }

    /// Writes as much of `bytes` as possible, and returns the number of bytes written.
    fn write(&mut self, to: &mut (impl Write + AsFd), bytes: &[u8]) -> usize {
        let mut at = 0;
        while at < bytes.len() && self.is_writable(&*to) {
            match to.write(&bytes[at..bytes.len().min(at + WRITE_BYTES_MAX)]) {
                Ok(0) => break,
                Ok(written) => at += written,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        at
    }

    fn is_writable(&self, to: &impl AsFd) -> bool {
        let timeout = if self.is_stuck { Timespec { tv_sec: 0, tv_nsec: 0 } } else { WRITE_TIMEOUT };
        // A broken descriptor or a failed poll counts as ready; the write then reports the error.
        poll(&mut [PollFd::new(to, PollFlags::OUT)], Some(&timeout)) != Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    const LINE: &[u8] = &[b'x'; 10_000];

    #[test]
    fn a_pipe_that_nobody_empties_holds_nobody_up_and_goes_on_with_a_new_line() {
        let (mut reader, mut writer) = io::pipe().unwrap();
        let mut lines = Lines { is_torn: false, is_stuck: false, is_closed: false };
        let written = (0..1000).take_while(|_| lines.put(&mut writer, LINE)).count();
        assert!((1..1000).contains(&written), "{written}");
        assert!(!lines.put(&mut writer, b"lost\n"));
        // Drain the pipe to make room for more lines.
        let mut seen = vec![0; written * LINE.len()];
        reader.read_exact(&mut seen).unwrap();
        assert!(lines.put(&mut writer, b"found\n"));
        // Nothing is written after the final line.
        lines.is_closed = true;
        assert!(lines.put(&mut writer, b"late\n"));
        drop(writer);
        let mut rest = String::new();
        reader.read_to_string(&mut rest).unwrap();
        assert_eq!(rest.trim_start_matches('x'), "\nfound\n");
    }

    #[test]
    fn a_pipe_whose_reader_has_ended_and_a_full_disk_take_nothing() {
        let (reader, mut writer) = io::pipe().unwrap();
        drop(reader);
        let mut lines = Lines { is_torn: false, is_stuck: false, is_closed: false };
        assert!(!lines.put(&mut writer, b"lost\n"));
        let mut full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        assert!(!lines.put(&mut full, b"lost\n"));
    }
}
