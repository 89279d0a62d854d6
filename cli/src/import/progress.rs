//! Shows the progress of long work on standard error.

use crate::table;
use common::terminal::escaped;
use common::time::print_rfc3339;
use std::fmt::Arguments;
use std::io::{IsTerminal, Write, stderr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Minimum time between updates on a terminal, and between lines elsewhere.
const INTERVAL_TERMINAL: Duration = Duration::from_millis(200);
const INTERVAL_LOG: Duration = Duration::from_secs(10);

/// Returns the cursor to the start of the line, and clears the line.
const CLEAR: &str = "\r\x1b[K";

/// Prints to standard error. `eprint!` would panic if the reader of a pipe has gone.
fn print(text: Arguments) {
    let _ = write!(stderr(), "{}{text}", if stderr().is_terminal() { CLEAR } else { "" });
}

pub fn note(text: Arguments) {
    print(format_args!("{}\n", escaped(&text.to_string())));
}

pub fn warn(text: Arguments) {
    note(format_args!("warning: {text}"));
}

/// Warns, unless the last such warning was the same and is recent. Many connections fail at once for one reason.
pub fn warn_unless_repeated(text: String) {
    static LAST: Mutex<LastWarning> = Mutex::new(LastWarning(None));
    if LAST.lock().unwrap_or_else(PoisonError::into_inner).replace(&text, Instant::now()) {
        warn(format_args!("{text}"));
    }
}

/// The text of the last warning that was shown, and its time.
struct LastWarning(Option<(String, Instant)>);

impl LastWarning {
    /// Records `text` and returns `true` if it is due to be shown.
    fn replace(&mut self, text: &str, now: Instant) -> bool {
        let is_due = self.0.as_ref().is_none_or(|(last, shown)| last != text || now >= *shown + INTERVAL_LOG);
        if is_due {
            self.0 = Some((text.to_owned(), now));
        }
        is_due
    }
}

/// A line that is overwritten on a terminal, and repeated occasionally elsewhere.
pub struct StatusLine {
    shown: Instant,
    is_terminal: bool,
}

impl Default for StatusLine {
    fn default() -> StatusLine {
        StatusLine { shown: Instant::now(), is_terminal: stderr().is_terminal() }
    }
}

impl StatusLine {
    /// Shows `line` if an update is due.
    pub fn show(&mut self, line: impl FnOnce() -> String) {
        if self.shown.elapsed() >= if self.is_terminal { INTERVAL_TERMINAL } else { INTERVAL_LOG } {
            self.shown = Instant::now();
            let line = line();
            if self.is_terminal { print(format_args!("{line}")) } else { note(format_args!("{line}")) }
        }
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        print(format_args!(""));
    }
}

/// The progress of an import.
pub struct Progress {
    /// The part of the work that is done, from 0 to 1.
    share: f64,
    /// The time of the samples that are being copied.
    at: i64,
    samples: u64,
    /// The values of `share` and `samples` when this process began to copy.
    initial: (f64, u64),
    began: Instant,
    /// The estimated remaining time, as of the last [`Progress::advance`].
    seconds_left: Option<u64>,
    status: StatusLine,
}

impl Progress {
    pub fn new(share: f64, at: i64, samples: u64) -> Progress {
        let initial = (share, samples);
        Progress {
            share,
            at,
            samples,
            initial,
            began: Instant::now(),
            seconds_left: None,
            status: StatusLine::default(),
        }
    }

    /// Adds samples of the current step. Retries count them again, until the step is done.
    pub fn add(&mut self, samples: u64) {
        self.samples += samples;
        self.show();
    }

    /// Records the end of a step, with `samples` in total.
    pub fn advance(&mut self, share: f64, at: i64, samples: u64) {
        let ratio = (1.0 - share) / (share - self.initial.0);
        self.seconds_left = ratio.is_finite().then(|| (self.began.elapsed().as_secs_f64() * ratio) as u64);
        self.share = share;
        self.at = at;
        self.samples = samples;
        self.show();
    }

    fn show(&mut self) {
        self.status.show(|| {
            let percent = ((100.0 * self.share) as u64).min(100);
            let rate = (self.samples - self.initial.1) as f64 / self.began.elapsed().as_secs_f64();
            let left =
                self.seconds_left.map(|left| format!(", {} left", table::seconds(left))).unwrap_or_default();
            format!("{percent} %, at {}, {} samples, {rate:.0}/s{left}", print_rfc3339(self.at), self.samples)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_warning_is_shown_once_per_interval() {
        let start = Instant::now();
        let mut last = LastWarning(None);
        let warnings = [("full", 0), ("full", 9), ("full", 10), ("down", 10), ("down", 11)];
        let shown = warnings.map(|(text, seconds)| last.replace(text, start + Duration::from_secs(seconds)));
        assert_eq!(shown, [true, false, true, true, false]);
    }
}
