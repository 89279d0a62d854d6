//! Decodes the JSON lines that VictoriaMetrics exports.
//!
//! ```text
//! {"metric":{"__name__":"up"},"values":[1,null,"Infinity"],"timestamps":[1797797594000,…]}
//! ```
//!
//! Before 1.80, it wrote bare `NaN` and `+Inf`, so only the labels go through a JSON parser.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::prompb::{Label, STALE_NAN, Sample, TimeSeries};
use super::server::{Failure, excerpt};
use super::source::{Consumer, MESSAGE_BYTES_MAX, damaged, too_large};
use serde::de::{Deserialize, Deserializer, Visitor};
use std::collections::BTreeMap;
use std::io::{BufRead, Read};

/// The bits of the NaN that Prometheus stores for a value that is not a number.
const NORMAL_NAN: u64 = 0x7ff8_0000_0000_0001;

pub fn lines(mut body: impl BufRead, consume: &mut Consumer) -> Result<(), Failure> {
    let mut line = Vec::new();
    while body.by_ref().take(MESSAGE_BYTES_MAX).read_until(b'\n', &mut line).map_err(damaged)? > 0 {
        if line.len() as u64 == MESSAGE_BYTES_MAX {
            return Err(too_large());
        }
        // VictoriaMetrics appends the text of an error to an export that has begun.
        consume(series(&line).ok_or_else(|| damaged(excerpt(&line)))?)?;
        line.clear();
    }
    Ok(())
}

fn series(line: &[u8]) -> Option<TimeSeries> {
    let line = line.strip_prefix(br#"{"metric":"#)?;
    let mut objects = serde_json::Deserializer::from_slice(line).into_iter::<BTreeMap<Text, Text>>();
    let labels = objects.next()?.ok()?.into_iter();
    let labels = labels.map(|(name, value)| Label { name: name.0.into(), value: value.0.into() }).collect();
    let columns = std::str::from_utf8(line.get(objects.byte_offset()..)?).ok()?.trim_end();
    // Remote write cannot carry the summaries that Sarsen appends.
    let columns =
        columns.split_once(r#","summaries":""#).map_or(columns.strip_suffix('}'), |parts| Some(parts.0))?;
    let (values, timestamps) =
        columns.strip_prefix(r#","values":["#)?.strip_suffix(']')?.split_once(r#"],"timestamps":["#)?;
    let (mut values, timestamps) = (values.split_terminator(','), timestamps.split_terminator(','));
    let sample = |time: &str| Some(Sample { timestamp: time.parse().ok()?, value: value(values.next()?)? });
    let samples = timestamps.map(sample).collect::<Option<_>>()?;
    values.next().is_none().then_some(TimeSeries { labels, samples, histograms: Vec::new() })
}

fn value(text: &str) -> Option<f64> {
    match text {
        // A stale marker is the only NaN that VictoriaMetrics stores.
        "null" | "NaN" => Some(f64::from_bits(STALE_NAN)),
        "\"NaN\"" => Some(f64::from_bits(NORMAL_NAN)),
        _ => text.trim_matches('"').parse().ok(),
    }
}

/// A JSON string that need not be valid UTF-8.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Text(Vec<u8>);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Text, D::Error> {
        struct Bytes;
        impl Visitor<'_> for Bytes {
            type Value = Text;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a string")
            }
            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Text, E> {
                Ok(Text(bytes.to_vec()))
            }
        }
        deserializer.deserialize_bytes(Bytes)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn the_special_values_of_all_versions_and_any_label_bytes_are_kept() {
        let line = b"{\"metric\":{\"a\":\"\\\"}\xff\"},\"values\":[-0,NaN,null,\"NaN\",+Inf,\"-Infinity\"],\
            \"timestamps\":[1,2,3,4,5,-6]}\n";
        let decoded = series(line).unwrap();
        assert_eq!(decoded.labels[0].value, b"\"}\xff"[..]);
        let [zero, high, low] = [-0.0, f64::INFINITY, f64::NEG_INFINITY].map(f64::to_bits);
        let samples: Vec<_> =
            decoded.samples.iter().map(|one| (one.timestamp, one.value.to_bits())).collect();
        assert_eq!(
            samples,
            [(1, zero), (2, STALE_NAN), (3, STALE_NAN), (4, NORMAL_NAN), (5, high), (-6, low)]
        );
        assert!((0..line.len() - 1).all(|length| series(&line[..length]).is_none()));
    }

    #[test]
    fn the_samples_of_a_line_with_summaries_are_kept() {
        let line = br#"{"metric":{},"values":[1],"timestamps":[2],"summaries":"AA=="}"#;
        assert_eq!(series(line).unwrap().samples.len(), 1);
    }

    #[test]
    fn columns_of_different_lengths_are_refused() {
        for (values, timestamps) in [("1,2", "1"), ("1", "1,2")] {
            let line = format!(r#"{{"metric":{{}},"values":[{values}],"timestamps":[{timestamps}]}}"#);
            assert!(series(line.as_bytes()).is_none());
        }
    }
}
