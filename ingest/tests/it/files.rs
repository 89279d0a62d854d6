//! Tests of file encodings and line endings. Every variant must yield the same samples or an error naming the cause.

use crate::sink::{KEY, Memory};
use ingest::exposition::{Options, Unit};
use ingest::{Import, Limits, Reply, Stored, store};
use model::Batch;
use rustix::time::{ClockId, clock_gettime};
use std::sync::Arc;

const NOW: i64 = 1_797_555_618_000;

/// A request: its `Content-Type` and its body.
pub type Sent = (Option<&'static str>, Vec<u8>);

/// Imports `body`, pushing `chunk` bytes at a time and storing every decoded batch.
pub fn run(mut import: Import, body: &[u8], chunk: usize) -> (Memory, Reply) {
    let (sink, mut all) = (Memory::default(), Stored::nothing());
    let outcome = body.chunks(chunk).chain([&[][..]]).try_for_each(|bytes| {
        import.push(bytes)?;
        while import.advance()? {
            let mut batch = Batch::default();
            // Decode twice, as a retried write does.
            import.decode(&mut batch, KEY)?;
            let decoded = import.decode(&mut batch, KEY)?;
            all.add(store(&sink, &mut Arc::new(batch), decoded, &Limits::default()).unwrap());
        }
        Ok(())
    });
    (sink, outcome.map_or_else(|refusal| Reply::refused(None, &refusal), |()| Reply::stored(None, &all)))
}

fn import_with(body: &[u8], content_type: Option<&str>, options: &Options) -> (Memory, Reply) {
    run(Import::exposition(content_type, options.clone(), Limits::default()), body, usize::MAX)
}

/// Imports `body` as if it were too long to buffer, one line per batch.
fn stream(body: &[u8], content_type: Option<&str>) -> (Memory, Reply) {
    let limits = Limits { body_bytes_max: 0, ..Limits::default() };
    let mut import = Import::exposition(content_type, Options::default(), limits);
    import.piece_bytes = 1;
    run(import, body, 7)
}

fn import(body: impl AsRef<[u8]>) -> (Memory, Reply) {
    import_with(body.as_ref(), None, &Options { default_timestamp: NOW, ..Options::default() })
}

/// Imports a valid body and returns the stored samples.
fn stored(body: impl AsRef<[u8]>) -> Vec<String> {
    let (sink, reply) = import(&body);
    let text = String::from_utf8_lossy(body.as_ref());
    assert_eq!((reply.status, reply.body.as_str()), (204, ""), "{text:?}");
    sink.dump()
}

const FILE: &str = "\
# HELP room_celsius Température, in °C
# TYPE room_celsius gauge
room_celsius{room=\"Küche\"} 21.5 1700000000000
room_celsius{room=\"hall\"} 22.5 1700000000000
# written by hand
door_open 1 1700000000000
";

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

fn latin1(text: &str) -> Vec<u8> {
    text.chars().map(|c| u8::try_from(u32::from(c)).unwrap()).collect()
}

/// Simulates concatenating two files that each hold half of `file`. Both start with `mark`; the first ends in `end`.
fn joined(file: &str, end: &str, mark: &str) -> String {
    let middle = file.match_indices('\n').nth(file.lines().count() / 2).unwrap().0 + 1;
    let (first, second) = file.split_at(middle);
    format!("{mark}{}{end}{mark}{second}", first.trim_end())
}

/// Returns named variants of `file` with different encodings, line endings and whitespace.
pub fn forms(file: &str) -> Vec<(&'static str, Sent)> {
    let (le, be) = (u16::to_le_bytes, u16::to_be_bytes);
    let marked = format!("\u{feff}{file}");
    let ends = |end: &str| file.replace('\n', end);
    let every_second = |end: &str| {
        let lines = file.lines().enumerate();
        lines.map(|(i, line)| format!("{line}{}", if i % 2 == 0 { end } else { "\n" })).collect::<String>()
    };
    let text = |text: String| (None, text.into_bytes());
    vec![
        ("as it is", text(file.into())),
        ("byte order mark", text(marked.clone())),
        ("two byte order marks", text(format!("\u{feff}{marked}"))),
        ("UTF-16 LE with a mark", (None, utf16(&marked, le))),
        ("UTF-16 BE with a mark", (None, utf16(&marked, be))),
        ("UTF-16 LE without a mark", (None, utf16(file, le))),
        ("UTF-16 BE without a mark", (None, utf16(file, be))),
        ("UTF-16 with CR LF, as PowerShell writes", (None, utf16(&marked.replace('\n', "\r\n"), le))),
        ("UTF-16, joined", (None, utf16(&joined(file, "\r\n", "\u{feff}"), le))),
        ("windows-1252 by its name", (Some("text/plain; charset=windows-1252"), latin1(file))),
        ("Latin-1 by its name", (Some("text/plain; version=0.0.4; Charset=\"ISO-8859-1\""), latin1(file))),
        ("UTF-8 that is called Latin-1", (Some("text/plain; charset=ISO-8859-1"), file.into())),
        ("UTF-8 by its name", (Some("text/plain; version=0.0.4; charset=utf-8"), file.into())),
        ("CR LF", text(ends("\r\n"))),
        ("CR LF with a mark", text(marked.replace('\n', "\r\n"))),
        ("CR", text(ends("\r"))),
        ("CR, no last line end", text(ends("\r").trim_end().into())),
        ("CR CR LF", text(ends("\r\r\n"))),
        ("CR LF and LF", text(every_second("\r\n"))),
        ("CR and LF", text(every_second("\r"))),
        ("CR joined with LF", text(joined(file, "\r", ""))),
        ("CR joined with a marked file", text(joined(file, "\r", "\u{feff}"))),
        ("no last line end", text(file.trim_end().into())),
        ("no last line end, CR LF", text(ends("\r\n").trim_end().into())),
        ("empty lines at the end", text(format!("{file}\n\r\n\n"))),
        ("empty lines at the beginning", text(format!("\n\r\n{file}"))),
        ("empty lines between", text(ends("\n\n"))),
        ("lines of blanks between", text(ends("\n \t \n"))),
        ("blanks at the ends of lines", text(ends(" \t\n"))),
        ("blanks at the ends of lines, CR LF", text(ends("  \r\n"))),
        ("indented", text(ends("\n  "))),
        ("marks where files were joined", text(joined(file, "\n", "\u{feff}"))),
        ("marks where files were joined without a line end", text(joined(file, "", "\u{feff}"))),
        ("a DOS end of file", text(format!("{file}\x1a"))),
    ]
}

#[test]
fn a_file_gives_the_same_samples_in_every_form_in_which_people_save_it() {
    let (expected, _) = import(FILE);
    assert_eq!(
        expected.dump(),
        [
            "door_open 1700000000000=1",
            r#"room_celsius{room="Küche"} 1700000000000=21.5"#,
            r#"room_celsius{room="hall"} 1700000000000=22.5"#
        ]
    );
    for (form, (content_type, body)) in forms(FILE) {
        for (sink, reply) in
            [import_with(&body, content_type, &Options::default()), stream(&body, content_type)]
        {
            assert_eq!((reply.status, reply.body.as_str()), (204, ""), "{form}");
            assert_eq!(sink.dump(), expected.dump(), "{form}");
            assert_eq!(sink.metadata(), expected.metadata(), "{form}");
            assert_eq!(sink.metadata()[0].help, "Température, in °C", "{form}");
        }
    }
}

#[test]
fn types_and_line_numbers_carry_over_between_batches() {
    let file = "# TYPE h histogram\n# UNIT h seconds\nh_bucket{le=\"1\"} 1 1700000000 # {id=\"x\"} 0.5\n!\n# TYPE i info\ni_info 1 1700000000.5\n";
    let bad = "line 4: expected a metric name, got \"!\"";
    let cut = format!("{bad}\nline 7: the body does not end with # EOF, so it may have been cut off");
    let open_metrics = Some("application/openmetrics-text");
    for (content_type, end, problems) in
        [(None, "# EOF\n", bad), (open_metrics, "# EOF\n", bad), (open_metrics, "", &cut)]
    {
        let (sink, reply) = stream(format!("{file}{end}").as_bytes(), content_type);
        assert_eq!(reply.body, problems);
        assert_eq!(sink.dump(), [r#"h_bucket{le="1.0"} 1700000000000=1"#, "i_info 1700000000500=1"]);
        assert_eq!((sink.exemplars().len(), sink.metadata()[0].unit.as_str()), (1, "seconds"));
    }
}

#[test]
fn a_long_file_is_decoded_in_constant_memory() {
    let limits = Limits { body_bytes_max: 64 << 10, ..Limits::default() };
    let mut import = Import::exposition(None, Options::default(), limits);
    import.piece_bytes = 16 << 10;
    let chunk = format!("a{{b=\"{}\"}} 1\n", "c".repeat(1000));
    let (samples, allocated) = crate::allocations::during(|| {
        let (mut batch, mut samples) = (Batch::default(), 0);
        for bytes in std::iter::repeat_n(chunk.as_bytes(), 4000).chain([&[][..]]) {
            import.push(bytes).unwrap();
            while import.advance().unwrap() {
                assert!(import.decode(&mut batch, KEY).unwrap().problems.is_empty());
                samples += batch.timestamps.len();
            }
        }
        samples
    });
    assert!(samples == 4000 && allocated.peak < 400 << 10, "{samples}, {allocated:?}");
}

#[test]
fn a_comment_ends_at_an_odd_line_end_only_if_a_line_follows() {
    let help = "# HELP a one\r\\ntwo \u{feff}three\rfour\n# a\rremark \u{feff}of b\na 1\n";
    let (sink, reply) = import(help);
    assert_eq!((reply.status, sink.metadata()[0].help.as_str()), (204, "one\r\ntwo \u{feff}three\rfour"));
    assert_eq!(sink.dump(), [format!("a {NOW}=1")]);
    assert_eq!(stored("# a remark\ra 1\n"), [format!("a {NOW}=1")]);
    assert_eq!(stored("# a remark\u{feff}a{b=\"c\"} 1\n"), [format!("a{{b=\"c\"}} {NOW}=1")]);
    assert_eq!(stored("a{b=\"c\rd 1\u{feff}e 2\"} 1\n"), [format!("a{{b=\"c\\rd 1\u{feff}e 2\"}} {NOW}=1")]);
}

#[test]
fn each_bad_line_of_a_file_with_cr_is_named() {
    let (sink, reply) = import("!\r?\ra 1\r");
    assert_eq!(sink.dump(), [format!("a {NOW}=1")]);
    assert_eq!(
        reply.body,
        "line 1: expected a metric name, got \"!\"\nline 2: expected a metric name, got \"?\""
    );
}

#[test]
#[ignore = "needs time"]
fn odd_line_ends_and_marks_cost_linear_time() {
    let cpu_seconds = || clock_gettime(ClockId::ThreadCPUTime).tv_sec;
    for unit in
        ["\r", "\u{feff}", "#\r", "#\u{feff}x", "a{b=\"\r", "\ra{b=\",\"\r", "a x\ra 1\r", "\u{feff} "]
    {
        for head in ["", "\n", "# ", "a{b=\"", "a 1\n!"] {
            let start = cpu_seconds();
            import(format!("{head}{}", unit.repeat((256 << 10) / unit.len())));
            assert!(cpu_seconds() - start < 20, "{head:?} and {unit:?} many times");
        }
    }
}

#[test]
fn what_cannot_be_read_is_refused_with_its_cause_and_the_rest_is_stored() {
    let one = [format!("a {NOW}=1")];
    let none: [String; 0] = [];
    let utf16_after_ascii = [b"a 1\n".to_vec(), utf16("b 2\r\n", u16::to_le_bytes)].concat();
    let mut cut = utf16("\u{feff}a 1\nb 2\n", u16::to_le_bytes);
    cut.pop();
    let curl_d: Vec<u8> = [vec![0xff, 0xfe], b"a 1b 2".to_vec()].concat();
    let utf32: Vec<u8> = "\u{feff}a 1\n".chars().flat_map(|c| u32::from(c).to_le_bytes()).collect();
    let unknown = Some("text/plain; charset=cp850");
    for (what, content_type, body, expected, cause) in [
        ("a code page", None, latin1("a 1\nb{c=\"é\"} 1\n"), &one[..], "charset=windows-1252"),
        ("a code page in a description", None, latin1("# HELP a é\na 1\n"), &one, "line 1: invalid UTF-8"),
        ("a code page in a remark", None, latin1("# é\na 1\n"), &one, ""),
        ("a code page that is not known", unknown, latin1("a 1\nb{c=\"é\"} 1\n"), &none, "cp850"),
        (
            "a title above",
            None,
            "Measured in June\na 1\n".into(),
            &one,
            "line 1: expected a value, got \"in June\"",
        ),
        ("UTF-16 appended to a file", None, utf16_after_ascii, &one, "UTF-16"),
        ("UTF-16 that was cut off", None, cut, &none, "UTF-16"),
        ("UTF-16 through curl -d", None, curl_d, &none, "--data-binary"),
        ("UTF-32", None, utf32, &none, "UTF-32"),
        (
            "no-break spaces",
            None,
            "a 1\nb\u{a0}1\n".into(),
            &one,
            "line 2: expected a value, got \"\\u{a0}1\"",
        ),
        ("a decimal comma", None, "a 1\nb 1,5\n".into(), &one, "line 2: expected a value, got \"1,5\""),
        (
            "curly quotes",
            None,
            "a 1\nb{c=“d”} 1\n".into(),
            &one,
            "line 2: expected a quoted string, got \"“d”} 1\"",
        ),
    ] {
        let options = Options { default_timestamp: NOW, ..Options::default() };
        let (sink, reply) = import_with(&body, content_type, &options);
        assert_eq!(sink.dump(), expected, "{what}");
        assert_eq!(reply.status == 204, cause.is_empty(), "{what}: {}", reply.body);
        assert!(reply.body.contains(cause), "{what}: {}", reply.body);
    }
}

#[test]
fn an_empty_body_and_one_with_only_comments_are_accepted() {
    for body in ["", "\n", "# a remark\n", "# EOF\n", "# HELP a The a.\n# TYPE a gauge\n"] {
        let (sink, reply) = import(body);
        assert_eq!(reply.status, 204, "{body:?}");
        assert!(sink.dump().is_empty());
        assert_eq!(sink.metadata().len(), usize::from(body.contains("gauge")), "{body:?}");
    }
}

#[test]
fn text_without_samples_and_line_ends_is_400_and_names_curls_option() {
    for body in [
        // Files whose newlines were stripped by `curl -d`.
        "# HELP a The a.# TYPE a gaugea 1",
        "# HELP a The a.# TYPE a gaugea 1# EOF",
        "a 1b 2",
    ] {
        let (sink, reply) = import(body);
        assert_eq!(reply.status, 400, "{body:?}");
        let said = format!("no samples in {} bytes", body.len());
        assert!(
            reply.body.contains(&said) && reply.body.contains("--data-binary"),
            "{body:?}: {}",
            reply.body
        );
        assert!(sink.dump().is_empty());
        assert!(sink.metadata().is_empty(), "{body:?}");
    }
}

#[test]
fn unix_seconds_are_found_at_that_second() {
    for (line, expected) in [
        ("x 1.5 1797555618", "x 1797555618000=1.5"),
        ("x 1.5 1797555618.25", "x 1797555618250=1.5"),
        ("x 1.5 1.797555618e+09", "x 1797555618000=1.5"),
        ("x 1.5 946684800", "x 946684800000=1.5"),
        ("x 1.5 -946684800", "x -946684800000=1.5"),
        ("x 1.5 1797555618123", "x 1797555618123=1.5"),
        ("x 1.5 100000000000", "x 100000000000=1.5"),
        ("x 1.5 86400000", "x 86400000=1.5"),
        ("x 1.5 0", "x 0=1.5"),
        ("x 1.5 1797555618\n# EOF", "x 1797555618000=1.5"),
        ("x 1.5 1797555618123\n# EOF", "x 1797555618123=1.5"),
    ] {
        assert_eq!(stored(line), [expected], "{line}");
    }
}

#[test]
fn the_parameters_timestamp_and_timestamp_unit_say_when() {
    let line = "x 1 1797555618\ny 1\n";
    for (timestamp, unit, x, y) in [
        (None, None, 1_797_555_618_000i64, 7i64),
        (Some("1797555000"), None, 1_797_555_618_000, 1_797_555_000_000),
        (Some("1797555000123"), None, 1_797_555_618_000, 1_797_555_000_123),
        (Some("1797555000"), Some("ms"), 1_797_555_618, 1_797_555_000),
        (Some("5.5"), Some("s"), 1_797_555_618_000, 5500),
        (None, Some("ms"), 1_797_555_618, 7),
    ] {
        for body in [line.to_string(), format!("{line}# EOF\n")] {
            let mut options = Options { default_timestamp: 7, ..Options::default() };
            options.timestamp(timestamp, unit).unwrap();
            let (sink, reply) = import_with(body.as_bytes(), None, &options);
            assert_eq!(reply.body, "");
            assert_eq!(sink.dump(), [format!("x {x}=1"), format!("y {y}=1")], "{timestamp:?} {unit:?}");
        }
    }
    let refused = |timestamp, unit| Options::default().timestamp(timestamp, unit).unwrap_err();
    for unit in ["", "S", "us", "seconds"] {
        let refusal = refused(None, Some(unit));
        assert_eq!(
            (refusal.status, refusal.message),
            (400, format!("timestamp_unit must be s or ms, got {unit:?}"))
        );
    }
    for timestamp in ["x", "1.5", "NaN", "99999999999999999999"] {
        assert_eq!(refused(Some(timestamp), None).status, 400);
    }
    assert_eq!(Options::default().unit, Unit::Likely);
}

#[test]
fn an_unknown_escape_stays_as_it_is() {
    for (line, expected) in [
        (r#"a{path="C:\DIR\FILE"} 1"#, r#"a{path="C:\\DIR\\FILE"}"#),
        (r#"a{path="\\host\x",b="\"\ü\""} 1"#, r#"a{b="\"\\ü\"", path="\\host\\x"}"#),
    ] {
        assert_eq!(stored(line), [format!("{expected} {NOW}=1")], "{line}");
    }
}

#[test]
fn a_quoted_metric_name_may_stand_at_any_place() {
    for line in [
        r#"{"my.metric","a b"="1",c="2"} 1"#,
        r#"{"a b"="1","my.metric",c="2"} 1"#,
        r#"{"a b"="1",c="2","my.metric"} 1"#,
        r#"{"a b"="1",c="2","my.metric",} 1"#,
    ] {
        assert_eq!(stored(line), [format!(r#"{{"my.metric", "a b"="1", c="2"}} {NOW}=1"#)], "{line}");
    }
}

#[test]
fn bounds_of_buckets_and_quantiles_are_spelled_as_prometheus_stores_them() {
    for (bound, spelled) in [
        ("1", "1.0"),
        ("1.0", "1.0"),
        ("0", "0.0"),
        ("-0", "0.0"),
        ("-1", "-1.0"),
        ("0.50", "0.5"),
        (".25", "0.25"),
        ("100000", "100000.0"),
        ("999999.5", "999999.5"),
        ("1000000", "1e+06"),
        ("1234567", "1.234567e+06"),
        ("1e300", "1e+300"),
        ("0.0001", "0.0001"),
        ("0.00001", "1e-05"),
        ("+Inf", "+Inf"),
        ("inf", "+Inf"),
        ("-Inf", "-Inf"),
        ("nan", "NaN"),
        ("low", "low"),
    ] {
        for (kind, label, end) in [
            ("histogram", "le", ""),
            ("summary", "quantile", ""),
            ("histogram", "le", "# EOF\n"),
            ("summary", "quantile", "# EOF\n"),
        ] {
            let body = format!("# TYPE a {kind}\na{{{label}=\"{bound}\"}} 1\n{end}");
            assert_eq!(stored(&body), [format!("a{{{label}=\"{spelled}\"}} {NOW}=1")], "{body}");
        }
    }
    for kind in ["counter", "gauge", "summary"] {
        let body = format!("# TYPE h histogram\n# TYPE a {kind}\na{{le=\"1\"}} 1\n");
        assert_eq!(stored(&body), [format!("a{{le=\"1\"}} {NOW}=1")]);
    }
    // No-break spaces, as in text from a web page.
    assert_eq!(
        stored("#\u{a0}TYPE\u{a0}a\u{a0}histogram\na{le=\"1\"} 1\n"),
        [format!("a{{le=\"1.0\"}} {NOW}=1")]
    );
    assert_eq!(stored("a{le=\"1\",quantile=\"1\"} 1\n"), [format!("a{{le=\"1\", quantile=\"1\"}} {NOW}=1")]);
}
