//! What happened, line by line.

use std::cell::RefCell;
use std::fmt::{Arguments, Write};

thread_local! {
    /// What nodes have logged since the last line.
    static LOGGED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// From now on traces also have the log of the nodes. For a program that runs one seed.
pub fn capture_log() {
    struct Log;
    impl std::io::Write for Log {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            LOGGED.with_borrow_mut(|logged| logged.write(bytes))
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    tracing_subscriber::fmt().without_time().with_target(false).with_writer(|| Log).init();
}

/// The events of a run. They are always counted, and put into words only on request.
pub struct Trace {
    lines: u64,
    text: Option<String>,
}

impl Trace {
    /// With or without text.
    pub fn new(with_text: bool) -> Trace {
        Trace { lines: 0, text: with_text.then(String::new) }
    }

    /// Adds a line.
    pub fn add(&mut self, now_ms: u64, what: Arguments<'_>) {
        self.lines += 1;
        if let Some(text) = &mut self.text {
            // A String takes everything.
            let _ = writeln!(text, "{:>8}.{:03} {what}", now_ms / 1000, now_ms % 1000);
        }
    }

    /// Adds what the process at a machine has logged in its turn.
    pub fn add_log(&mut self, now_ms: u64, machine: usize) {
        if self.text.is_some() {
            for line in String::from_utf8_lossy(&LOGGED.take()).lines() {
                self.add(now_ms, format_args!("{machine} logs {}", line.trim_start()));
            }
        }
    }

    /// How many lines there were.
    pub fn lines(&self) -> u64 {
        self.lines
    }

    /// The text, if it was kept.
    pub fn into_text(self) -> Option<String> {
        self.text
    }
}
