//! Tests of importing the VictoriaMetrics JSON lines format.

use crate::files::{forms, run};
use crate::sink::Memory;
use ingest::{Import, Limits, Reply};
use model::Samples;
use model::downsample::{Resolution, TIMES, summarize};

const FILE: &str = r#"{"metric":{"__name__":"room_celsius","room":"Küche"},"values":[21.5,22],"timestamps":[1700000000000,1700000015000]}
{"metric":{"room":"hall","__name__":"room_celsius"},"values":[-1e-3],"timestamps":[1700000000000]}
{"metric":{"__name__":"door_open"},"values":[1],"timestamps":[1700000000000]}
"#;

fn import_with(body: &[u8], piece: usize, extra_labels: &[(String, String)]) -> (Memory, Reply) {
    let mut import = Import::json_lines(extra_labels.to_vec(), Limits::default());
    import.piece_bytes = piece;
    run(import, body, piece)
}

fn import(body: impl AsRef<[u8]>) -> (Memory, Reply) {
    import_with(body.as_ref(), usize::MAX, &[])
}

#[test]
fn a_file_gives_the_same_samples_or_a_cause_in_every_form_in_which_people_save_it() {
    let (expected, _) = import(FILE);
    assert_eq!(
        expected.dump(),
        [
            "door_open 1700000000000=1",
            r#"room_celsius{room="Küche"} 1700000000000=21.5 1700000015000=22"#,
            r#"room_celsius{room="hall"} 1700000000000=-0.001"#
        ]
    );
    for (form, (_, body)) in forms(FILE) {
        for piece in [1, 7, 100, usize::MAX] {
            let (sink, reply) = import_with(&body, piece, &[]);
            let cause = match form {
                "windows-1252 by its name" | "Latin-1 by its name" => "line 1: invalid UTF-8",
                "marks where files were joined without a line end" => "trailing characters",
                _ => "",
            };
            assert!(reply.body.contains(cause), "{form}: {}", reply.body);
            if cause.is_empty() {
                assert_eq!((reply.status, reply.body.as_str()), (204, ""), "{form}, in pieces of {piece}");
                assert_eq!(sink.dump(), expected.dump(), "{form}");
            } else {
                assert_eq!(reply.status, 400, "{form}");
            }
        }
    }
}

#[test]
fn words_stand_for_what_json_has_no_number_for() {
    let stale = model::value::stale().to_bits();
    let line = |value: &str| {
        format!(r#"{{"metric":{{"__name__":"a","b":"+Inf \" NaN \\"}},"values":[{value}],"timestamps":[5]}}"#)
    };
    for (value, expected) in [
        ("null", stale),
        ("NaN", stale),
        ("\"NaN\"", 0x7ff8_0000_0000_0001),
        ("\"Infinity\"", f64::INFINITY.to_bits()),
        ("+Inf", f64::INFINITY.to_bits()),
        ("\"-Infinity\"", f64::NEG_INFINITY.to_bits()),
        ("-Inf", f64::NEG_INFINITY.to_bits()),
        ("Infinity", f64::INFINITY.to_bits()),
        ("-Infinity", f64::NEG_INFINITY.to_bits()),
        ("0.1", 0.1f64.to_bits()),
        ("123456789012345678", 123_456_789_012_345_678f64.to_bits()),
        ("5.284879949617703e-187", 5.284879949617703e-187f64.to_bits()),
    ] {
        let (sink, reply) = import(line(value));
        assert_eq!(reply.body, "", "{value}");
        assert_eq!(sink.bits(r#"a{b="+Inf \" NaN \\"}"#, 5), Some(expected), "{value}");
    }
}

#[test]
fn a_bad_line_is_named_and_the_others_are_stored() {
    for (line, cause) in [
        ("Export of June", "expected a series such as"),
        (r#"{"metric":{"__name__":"a"},"values":[1,2],"timestamps":[5]}"#, "2 values but 1 timestamps"),
        (r#"{"metric":{"__name__":"a","":"c"},"values":[1],"timestamps":[5]}"#, "an empty name"),
        (r#"{"metric":{"b":"c"},"values":[1],"timestamps":[5]}"#, "no metric name"),
        (
            r#"{"metric":{"__name__":"a","b":"1","b":"2"},"values":[1],"timestamps":[5]}"#,
            "duplicated label b",
        ),
        (r#"{"metric":{"__name__":"a"},"values":["much"],"timestamps":[5]}"#, "\"much\""),
        (
            r#"{"metric":{"__name__":"a"},"values":[1],"timestamps":[5.5]}"#,
            "a timestamp in whole milliseconds",
        ),
        (r#"{"metric":{"__name__":"a"},"values":[1]}"#, "missing field `timestamps`"),
        (r#"{"status":"success","data":[]}"#, "missing field `metric`"),
    ] {
        let (sink, reply) = import(format!("\n{line}\n{FILE}"));
        assert_eq!((reply.status, sink.dump().len()), (400, 3), "{line}");
        assert!(reply.body.starts_with("line 2: ") && reply.body.contains(cause), "{line}: {}", reply.body);
        assert_eq!(reply.body.lines().count(), 1, "{}", reply.body);
    }
}

#[test]
fn lines_without_samples_and_unknown_fields_are_no_mistake() {
    let (sink, reply) = import(
        r#"{"metric":{"__name__":"a"},"values":[],"timestamps":[]}
{"more":[{}],"timestamps":[5.0],"values":[1],"metric":{"__name__":"b","empty":""}}"#,
    );
    assert_eq!((reply.body.as_str(), sink.dump()), ("", vec!["b 5=1".to_string()]));
}

#[test]
fn unix_seconds_are_found_at_that_second() {
    for at in ["1797797594", "1797797594.0", "1797797594000"] {
        let line = format!(r#"{{"metric":{{"__name__":"a"}},"values":[1],"timestamps":[{at}]}}"#);
        assert_eq!(import(line).0.dump(), ["a 1797797594000=1"], "{at}");
    }
}

#[test]
fn extra_labels_stand_in_place_of_others() {
    let extra = [("room".to_string(), "any".to_string())];
    let (sink, reply) = import_with(FILE.as_bytes(), usize::MAX, &extra);
    assert_eq!(reply.body, "");
    assert_eq!(sink.dump()[0], r#"door_open{room="any"} 1700000000000=1"#);
    assert_eq!(sink.dump().len(), 2);
}

#[test]
fn a_line_without_end_is_refused_before_it_fills_the_memory() {
    let mut import = Import::json_lines(Vec::new(), Limits { line_bytes_max: 1000, ..Limits::default() });
    import.piece_bytes = 100;
    import.push(&[b'x'; 1101]).unwrap();
    let refusal = import.advance().unwrap_err();
    assert_eq!((refusal.status, refusal.limit), (413, Some("limits.import_line_bytes_max")));
    assert!(refusal.message.contains("max_rows_per_line"), "{refusal}");
}

#[test]
fn a_long_line_is_not_handled_again_for_each_chunk() {
    let mut import = Import::json_lines(Vec::new(), Limits::default());
    let ((), allocated) = crate::allocations::during(|| {
        for _ in 0..8000 {
            import.push(&[b'1'; 1000]).unwrap();
            assert!(!import.advance().unwrap());
        }
    });
    assert!(allocated.count < 20, "{allocated:?}");
}

#[test]
fn a_body_without_lines_is_accepted() {
    for body in ["", "\n", " \r\n\n", "\u{feff}"] {
        let (_, reply) = import(body);
        assert_eq!(reply.status, 204, "{body:?}: {reply:?}");
    }
}

#[test]
fn a_line_with_summaries_stores_them_in_place_of_its_samples() {
    let mut samples =
        Samples { timestamps: vec![1, 2, 3], values: vec![4.0, 1.0, 2.0], ..Samples::default() };
    let (mut summaries, mut rows) = (Vec::new(), Samples::default());
    summarize(Resolution::DAY, &mut samples, TIMES, None, &mut summaries);
    Resolution::DAY.encode(&summaries, &mut rows);
    let line = |text: &str| {
        format!(r#"{{"metric":{{"__name__":"a"}},"values":[4,2],"timestamps":[1,3],"summaries":"{text}"}}"#)
    };
    let (mut expected, text) = (import(FILE).0.dump(), ingest::encode_summaries(&rows));
    let columns = rows.timestamps.iter().zip(&rows.values);
    let stored: String = columns.map(|(row, value)| format!(" {row}={value}@{}", 3 << 24)).collect();
    expected.insert(0, format!("a{stored}"));
    for piece in [1, 100, usize::MAX] {
        let (sink, reply) = import_with(format!("{}\n{FILE}no series", line(&text)).as_bytes(), piece, &[]);
        assert_eq!(sink.dump(), expected);
        assert_eq!((reply.status, reply.body.matches("line 5:").count()), (400, 1), "{}", reply.body);
    }
    rows.timestamps[0] = 1;
    for text in ["?", &text[..text.len() - 4], &ingest::encode_summaries(&rows)] {
        let (sink, reply) = import(line(text));
        assert!(sink.dump().is_empty() && reply.body.contains("`summaries` is damaged"), "{}", reply.body);
    }
}
