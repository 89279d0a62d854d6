//! Tests of the Influx line protocol and of Graphite.

use crate::allocations;
use crate::sink::{KEY, Memory};
use ingest::influx::{self, Options, Precision};
use ingest::{Limits, graphite};
use model::Batch;

const NOW: i64 = 1_700_000_000_999;

/// Returns the stored series and the problems.
fn influx_with(body: impl AsRef<[u8]>, options: Options) -> (Vec<String>, String) {
    let (sink, limits, mut batch) = (Memory::default(), Limits::default(), Batch::default());
    let options = Options { default_timestamp: NOW, ..options };
    let (decoded, _) = influx::decode(body.as_ref(), &options, &mut batch, KEY, &limits).unwrap();
    let problems = ingest::store(&sink, &mut batch.into(), decoded, &limits).unwrap().problems.text();
    (sink.dump(), problems)
}

fn influx(body: impl AsRef<[u8]>) -> Vec<String> {
    let (series, problems) = influx_with(body, Options::default());
    assert_eq!(problems, "");
    series
}

/// Receives `body` in reads of `read_bytes`. Returns the stored series and the problems.
fn graphite(body: impl AsRef<[u8]>, read_bytes: usize) -> (Vec<String>, String) {
    let (sink, limits, mut stream) = (Memory::default(), Limits::default(), graphite::Stream::default());
    let mut problems = ingest::Problems::default();
    for bytes in body.as_ref().chunks(read_bytes).chain([&[][..]]) {
        stream.push(bytes).unwrap();
        while let Some(lines) = stream.lines(&limits).unwrap() {
            let mut batch = Batch::default();
            let decoded = graphite::decode(lines, NOW, &mut batch, KEY, &limits).unwrap();
            problems.extend(ingest::store(&sink, &mut batch.into(), decoded, &limits).unwrap().problems);
        }
    }
    (sink.dump(), problems.text())
}

#[test]
fn each_influx_field_is_a_series() {
    assert_eq!(
        influx(
            "cpu,host=a,Zone=z,empty= value=1.5,n=-2i,u=18446744073709551615u,on=T,off=false,e=1e3 1700000000"
        ),
        [
            r#"cpu_e{Zone="z", host="a"} 1700000000000=1000"#,
            r#"cpu_n{Zone="z", host="a"} 1700000000000=-2"#,
            r#"cpu_off{Zone="z", host="a"} 1700000000000=0"#,
            r#"cpu_on{Zone="z", host="a"} 1700000000000=1"#,
            r#"cpu_u{Zone="z", host="a"} 1700000000000=18446744073709552000"#,
            r#"cpu_value{Zone="z", host="a"} 1700000000000=1.5"#,
        ]
    );
    assert_eq!(influx(",a=b alone=1"), [r#"alone{a="b"} 1700000000999=1"#]);
}

#[test]
fn influx_escapes_are_resolved_and_other_backslashes_stay() {
    assert_eq!(
        influx(r"my\ m\,x=y,a\=b=c\ d\,e=f,path=C:\Temp\\ f\ 1=1"),
        [r#"{"my m,x=y_f 1", "a=b"="c d,e=f", path="C:\\Temp\\"} 1700000000999=1"#]
    );
}

#[test]
fn an_influx_string_is_stored_only_if_it_is_a_number() {
    let body = "m a=\"up, b=2 \\\" \nfake c=3\n\\\\\",n=\"12.5\",e=\"\",i=\"inf\",z=4\nm s=\"only\"\n";
    assert_eq!(influx(body), ["m_n 1700000000999=12.5", "m_z 1700000000999=4"]);
    let skipped =
        influx::decode(body.as_bytes(), &Options::default(), &mut Batch::default(), KEY, &Limits::default());
    assert_eq!(skipped.unwrap().1, 4);
    let (series, problems) = influx_with("m s=\"only\"", Options::default());
    assert!(series.is_empty() && problems.is_empty(), "{problems}");
}

#[test]
fn the_influx_database_is_a_label_unless_a_tag_has_its_name() {
    let (series, _) = influx_with("a v=1\nb,db=own v=1", Options { database: "given", ..Options::default() });
    assert_eq!(series, [r#"a_v{db="given"} 1700000000999=1"#, r#"b_v{db="own"} 1700000000999=1"#]);
}

#[test]
fn influx_timestamps_follow_the_precision_or_their_size() {
    for (precision, timestamp, expected) in [
        (None, "1700000000123456789", 1_700_000_000_123i64),
        (None, "1700000000123456", 1_700_000_000_123),
        (None, "1700000000123", 1_700_000_000_123),
        (None, "1700000000", 1_700_000_000_000),
        (Some("ns"), "1700000000", 1700),
        (Some("n"), "-1", -1),
        (Some("u"), "5000", 5),
        (Some("ms"), "5", 5),
        (Some("s"), "5", 5000),
        (Some("m"), "5", 300_000),
        (Some("h"), "5", 18_000_000),
    ] {
        let options = Options {
            precision: precision.map(|text| Precision::parse(text).unwrap()),
            ..Options::default()
        };
        assert_eq!(influx_with(format!("m v=1 {timestamp}"), options).0, [format!("m_v {expected}=1")]);
    }
    assert!(Precision::parse("d").unwrap_err().message.contains("precision"));
}

#[test]
fn a_bad_influx_line_is_named_and_stores_none_of_its_fields() {
    let hours = Options { precision: Precision::parse("h").ok(), ..Options::default() };
    for (line, cause) in [
        ("m", "line 2: expected a field"),
        ("m,t v=1", "line 2: expected `=` after the tag \"t\""),
        ("m a=1,", "line 2: expected a field"),
        ("m a=1,b=", "line 2: invalid field value \"\""),
        ("m a=1,5", "line 2: expected a field"),
        ("m a=1,b=up", "line 2: invalid field value \"up\""),
        ("m a=1.5i", "line 2: invalid field value"),
        ("m a=1,b=\"open", "line 2: a string has no closing quote"),
        ("m a=1,b=\"x\"y", "line 2: unexpected text \"y\""),
        ("m a=1 2026-01-01", "line 2: invalid timestamp"),
        ("m a=1 9000000000000000000", "line 2: invalid timestamp"),
        ("m a=1,b=\"x\ny\" 1 2", "lines 2 to 3, joined by a string: invalid timestamp"),
        ("m,t=1,t=2 a=1", "duplicated label t"),
        (&format!("m{} a=1", ",t=1".repeat(257)), "limits.labels_per_series_max"),
    ] {
        let (series, problems) = influx_with(format!("before v=1 1\r\n{line}\r\nafter v=1 1"), hours);
        assert_eq!(series, ["after_v 3600000=1", "before_v 3600000=1"], "{line}");
        assert!(problems.contains(cause), "{line}: {problems}");
    }
}

#[test]
fn a_graphite_line_has_only_its_own_tags() {
    let text = "a;x=1 1\nb;x=1 2\nc;y=2;bad 3\nd;y=2;=bad 4\ne;x=1 5\nf 6\ng;long_name_b=1;long_name_a=2 7\n";
    let (series, problems) = graphite(text, 1000);
    let names: Vec<&str> = series.iter().map(|series| series.rsplit_once(' ').unwrap().0).collect();
    let long = r#"g{long_name_a="2", long_name_b="1"}"#;
    assert_eq!(names, [r#"a{x="1"}"#, r#"b{x="1"}"#, r#"c{y="2"}"#, r#"d{y="2"}"#, r#"e{x="1"}"#, "f", long]);
    assert_eq!(problems, "");
}

/// Returns `text` as editors and shells on several systems save it.
fn variants(text: &str) -> Vec<Vec<u8>> {
    let windows = text.replace('\n', "\r\n");
    vec![
        windows.clone().into(),
        text.replace('\n', "\r").into(),
        text.trim_end().into(),
        format!("\u{feff}{windows}\u{1a}").into(),
        text.replace('\n', "\n\u{feff}").into(),
        format!("\n\n# a comment\n{}", text.replace('\n', " \t\n\n  ")).into(),
        format!("\u{feff}{windows}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ]
}

#[test]
fn files_from_any_system_give_the_same_data() {
    let text = "m,ort=Köln v=1 1700000000\nm,ort=Bonn v=2i\nn s=\"a\",v=t\n";
    assert_eq!(influx(text).len(), 3);
    for variant in variants(text) {
        assert_eq!(influx(&variant), influx(text), "{variant:?}");
    }
    let text = "a.b;ort=Köln 1 1700000000\nc 2\nd 3 1700000001\n";
    let expected = graphite(text, 1000);
    assert_eq!((expected.0.len(), expected.1.as_str()), (3, ""));
    for variant in variants(text) {
        for read_bytes in [1, 2, 7, 1000] {
            assert_eq!(graphite(&variant, read_bytes), expected, "{variant:?} in reads of {read_bytes}");
        }
    }
}

#[test]
fn a_graphite_path_is_the_name_and_its_tags_are_labels() {
    let text = "a.b;z=1;A=x=y;e=; 1.5 1700000000.9\nwith space\t-2  1700000000\nnow 1 -1\nnone nan 0\nzero 2 0\nms 1 1700000000123\n";
    let (series, problems) = graphite(text, 1000);
    assert_eq!(problems, "");
    assert_eq!(
        series,
        [
            "ms 1700000000123=1",
            "now 1700000000999=1",
            "zero 1700000000999=2",
            r#"{"a.b", A="x=y", z="1"} 1700000000000=1.5"#,
            r#"{"with space"} 1700000000000=-2"#,
        ]
    );
}

#[test]
fn a_bad_graphite_line_is_quoted_and_the_others_are_stored() {
    for (line, cause) in [
        ("alone", "expected `path"),
        (";t=1 1 1", "expected `path"),
        ("a 1,5 1", "the value is not a number: \"a 1,5 1\""),
        ("a 1 today", "the timestamp"),
        ("a;t=1;t=2 1 1", "duplicated label t"),
    ] {
        let (series, problems) = graphite(format!("{line}\ngood 1 1\n"), 1000);
        assert_eq!(series, ["good 1000=1"]);
        assert!(problems.contains(cause), "{line}: {problems}");
    }
}

#[test]
fn a_graphite_line_is_available_at_once_and_limited_in_length() {
    let (limits, mut stream) =
        (Limits { line_bytes_max: 100, ..Limits::default() }, graphite::Stream::default());
    stream.push(b"a 1\nb 2\nc").unwrap();
    assert_eq!(stream.lines(&limits).unwrap(), Some(&b"a 1\nb 2\n"[..]));
    assert_eq!(stream.lines(&limits).unwrap(), None);
    stream.push(&[b'c'; 100]).unwrap();
    assert!(stream.lines(&limits).unwrap_err().message.contains("limits.import_line_bytes_max"));
}

#[test]
fn lines_are_decoded_without_an_allocation_per_series() {
    let (limits, mut batch) = (Limits::default(), Batch::default());
    let lines = |line: &str| (0..2000).map(|n| line.replace('N', &n.to_string())).collect::<String>();
    let (influx, graphite) =
        (lines("cpu,host=hN,cpu=0 a=1,b=2i 1700000000\n"), lines("a.b;z=N;a=1 1 1700000000\n"));
    let mut decode = || {
        influx::decode(influx.as_bytes(), &Options::default(), &mut batch, KEY, &limits).unwrap();
        graphite::decode(graphite.as_bytes(), NOW, &mut batch, KEY, &limits).unwrap();
    };
    decode();
    let ((), allocated) = allocations::during(decode);
    assert!(allocated.count < 40, "{allocated:?}");
}

#[test]
fn many_influx_fields_with_long_tags_stay_within_the_limit() {
    let limits = Limits { batch_bytes_max: 1 << 20, ..Limits::default() };
    for tag in [1, 4000] {
        let body =
            format!("m,t={} {}a=1", "x".repeat(tag), "a=1,".repeat(if tag == 1 { 1 << 20 } else { 1000 }));
        let (result, allocated) = allocations::during(|| {
            influx::decode(body.as_bytes(), &Options::default(), &mut Batch::default(), KEY, &limits)
        });
        assert_eq!(result.unwrap_err().limit, Some("limits.write_batch_bytes_max"));
        assert!(allocated.peak < 4 * limits.batch_bytes_max, "{allocated:?}");
    }
}
