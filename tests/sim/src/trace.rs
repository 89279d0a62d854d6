//! The event trace of a run.

use std::cell::RefCell;
use std::fmt::{Arguments, Write};

thread_local! {
    /// Node log output that has not been added to the trace yet.
    static LOGGED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Includes the nodes' logs in traces. Installs a global subscriber, so it suits only a program that runs one seed.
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

/// The events of a run. They are always counted, but formatted only on request.
pub struct Trace {
    lines: u64,
    text: Option<String>,
}

impl Trace {
    pub fn new(with_text: bool) -> Trace {
        Trace { lines: 0, text: with_text.then(String::new) }
    }

    pub fn add(&mut self, now_ms: u64, what: Arguments<'_>) {
        self.lines += 1;
        if let Some(text) = &mut self.text {
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "{:>8}.{:03} {what}", now_ms / 1000, now_ms % 1000);
        }
    }

    /// Adds the log output that a process has written since the last call.
    pub fn add_log(&mut self, now_ms: u64, machine: usize) {
        if self.text.is_some() {
            for line in String::from_utf8_lossy(&LOGGED.take()).lines() {
                self.add(now_ms, format_args!("{machine} logs {}", line.trim_start()));
            }
        }
    }

    pub fn lines(&self) -> u64 {
        self.lines
    }

    pub fn into_text(self) -> Option<String> {
        self.text
    }
}
