//! Logging to standard error.
//!
//! ```text
//! ts=2026-01-02T03:04:05.678Z level=info msg="ready" seconds=0.012
//! ```
//!
//! Panics on any thread are logged too. A panic inside a [`storage::critical`] section aborts the process.

use crate::config::{LogFormat, LogLevel};
use crate::stderr::{self, Stderr};
use common::terminal;
use parking_lot::Mutex;
use std::fmt::{self, Write};
use std::panic::PanicHookInfo;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, reload};

static FILTER: OnceLock<reload::Handle<LevelFilter, Registry>> = OnceLock::new();

/// Limits a warning that clients can cause to one per minute.
pub(crate) struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    pub const fn new() -> Throttle {
        Throttle(Mutex::new(None))
    }

    pub fn admits(&self) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|at| at.elapsed() >= Duration::from_secs(60));
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}

/// Installs the logger and the panic hook. Call once per process.
pub fn init(format: LogFormat, level: LogLevel) {
    let (filter, handle) = reload::Layer::new(filter(level));
    FILTER.set(handle).expect("BUG: logging is started twice");
    let registry = tracing_subscriber::registry().with(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(|| Stderr).log_internal_errors(false);
    match format {
        LogFormat::Logfmt => registry.with(lines.event_format(Logfmt)).init(),
        LogFormat::Json => registry.with(lines.json().flatten_event(true).with_target(false)).init(),
    }
    std::panic::set_hook(Box::new(panicked));
}

pub fn set_level(level: LogLevel) {
    if let Some(handle) = FILTER.get() {
        handle.reload(filter(level)).expect("BUG: logging ends with the process");
    }
}

fn filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

fn panicked(info: &PanicHookInfo<'_>) {
    let place = info.location().map(ToString::to_string).unwrap_or_default();
    let what = info.payload_as_str().unwrap_or("(no message)");
    let trace = std::backtrace::Backtrace::force_capture();
    tracing::error!(%place, what, backtrace = %trace, "a bug: a thread panicked");
    if let Some(work) = storage::critical::work() {
        stderr::print_line(&format!(
            "error: a bug stopped {work} half way ({what}, at {place}), so the process ends: the next start recovers all acknowledged writes from the write-ahead log"
        ));
        std::process::abort();
    }
}

struct Logfmt;

impl<S, N> FormatEvent<S, N> for Logfmt
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let level = match *event.metadata().level() {
            Level::ERROR => "error",
            Level::WARN => "warn",
            Level::INFO => "info",
            Level::DEBUG => "debug",
            Level::TRACE => "trace",
        };
        let mut fields = Fields::default();
        event.record(&mut fields);
        let time = crate::time::print_rfc3339(crate::time::now());
        writeln!(writer, "ts={time} level={level} msg={}{}", quoted(&fields.message), fields.rest)
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    rest: String,
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put(field, &format!("{value:?}"));
    }
}

impl Fields {
    fn put(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            self.message = value.to_string();
        } else {
            // A field named after a Rust keyword arrives as a raw identifier, such as `r#type`.
            let name = field.name().trim_start_matches("r#");
            write!(self.rest, " {name}={}", quoted(value)).expect("BUG: writing to memory failed");
        }
    }
}

/// Quotes and escapes `value` unless it is already a single logfmt token.
fn quoted(value: &str) -> String {
    let is_special = |c| terminal::is_control(c) || matches!(c, ' ' | '"' | '=' | '\\');
    let plain = !value.is_empty() && !value.contains(is_special);
    if plain { value.to_string() } else { model::labels::Quoted(value).to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl std::io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_line_has_time_level_message_and_fields_that_cannot_break_it() {
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber =
            tracing_subscriber::fmt().event_format(Logfmt).with_writer(move || writer.clone()).finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(path = "/a b", n = 5, "two words\nand a line");
        });
        let text = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
        let (time, rest) = text.split_once(' ').unwrap();
        assert!(crate::time::parse_time(time.strip_prefix("ts=").unwrap()).is_some(), "{time}");
        assert_eq!(rest, "level=warn msg=\"two words\\nand a line\" path=\"/a b\" n=5\n");
    }
}
