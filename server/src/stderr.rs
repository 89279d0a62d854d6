//! Standard error, which may be closed, on a full disk, or a pipe that no process empties.
//!
//! A line that it does not take is dropped and counted. No thread waits for a reader that has stopped, and none panics, as `eprintln!` would.

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicU64, Ordering};

/// A pipe that takes anything takes so much at once (`PIPE_BUF`): a write of it does not wait.
const PIECE: usize = 4096;

/// A reader may be so late, once. As long as it does not read, the following lines do not wait.
const PATIENCE: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

static LINES: Mutex<Lines> = Mutex::new(Lines { is_torn: false, is_stuck: false, is_over: false });
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Lines that were dropped since the start.
pub fn dropped() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// Writes a line for people.
pub fn say(text: &str) {
    put(format!("{text}\n").as_bytes());
}

/// Writes the last line before the end. What other threads log after it is dropped.
pub fn conclude(text: &str) {
    let mut lines = LINES.lock();
    lines.put(&mut io::stderr(), format!("{text}\n").as_bytes());
    lines.is_over = true;
}

fn put(lines: &[u8]) {
    if !LINES.lock().put(&mut io::stderr(), lines) {
        DROPPED.fetch_add(1, Ordering::Relaxed);
    }
}

/// Takes whole lines, one with each write, and never fails.
#[derive(Clone, Copy, Debug)]
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        put(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Lines {
    /// The last line was cut off.
    is_torn: bool,
    /// The last line was not taken.
    is_stuck: bool,
    /// The last line of all is written.
    is_over: bool,
}

impl Lines {
    /// Whether all of it was written, or nothing is to be written any more.
    fn put(&mut self, to: &mut (impl Write + AsFd), line: &[u8]) -> bool {
        if self.is_over {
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

    /// How many bytes were written.
    fn write(&mut self, to: &mut (impl Write + AsFd), bytes: &[u8]) -> usize {
        let mut at = 0;
        while at < bytes.len() && self.takes(&*to) {
            match to.write(&bytes[at..bytes.len().min(at + PIECE)]) {
                Ok(0) => break,
                Ok(written) => at += written,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        at
    }

    fn takes(&self, to: &impl AsFd) -> bool {
        let patience = if self.is_stuck { Timespec { tv_sec: 0, tv_nsec: 0 } } else { PATIENCE };
        // What is broken is ready, too: the write says so. So does it when this cannot be asked.
        poll(&mut [PollFd::new(to, PollFlags::OUT)], Some(&patience)) != Ok(0)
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
        let mut lines = Lines { is_torn: false, is_stuck: false, is_over: false };
        let written = (0..1000).take_while(|_| lines.put(&mut writer, LINE)).count();
        assert!((1..1000).contains(&written), "{written}");
        assert!(!lines.put(&mut writer, b"lost\n"));
        // Room for the next lines.
        let mut seen = vec![0; written * LINE.len()];
        reader.read_exact(&mut seen).unwrap();
        assert!(lines.put(&mut writer, b"found\n"));
        // After the last line there is none.
        lines.is_over = true;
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
        let mut lines = Lines { is_torn: false, is_stuck: false, is_over: false };
        assert!(!lines.put(&mut writer, b"lost\n"));
        let mut full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        assert!(!lines.put(&mut full, b"lost\n"));
    }
}
