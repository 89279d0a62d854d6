//! Writes query results in Prometheus's JSON format.
//!
//! The JSON is written directly into buffers, because a matrix can have millions of points and the numbers need
//! special formats: timestamps in seconds with three decimals or none, and values quoted in Go's shortest notation.

use super::error::ApiError;
use super::histogram;
use super::text::{Frame, Text};
use axum::response::{IntoResponse, Response};
use model::histogram::FloatHistogram;
use model::labels::Pairs;
use model::{Account, Exemplar, Labels, Metadata};
use query::{Point, Points, Value, number};

/// Whether each byte must be escaped in a string.
static IS_ESCAPED: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < 256 {
        table[byte] = matches!(byte as u8, ..0x20 | b'"' | b'\\');
        byte += 1;
    }
    table
};

/// A buffer of JSON text. It does not enforce a size limit itself.
#[derive(Debug, Default)]
pub struct Json(pub Vec<u8>);

impl Json {
    /// Appends `text` without escaping.
    pub fn raw(&mut self, text: &str) -> &mut Self {
        self.0.extend_from_slice(text.as_bytes());
        self
    }

    /// Appends a quoted and escaped string.
    pub fn string(&mut self, text: &str) -> &mut Self {
        self.utf8(text.as_bytes())
    }

    /// Like [`Json::string`], for bytes that are known to be UTF-8.
    fn utf8(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.push(b'"');
        let mut copied = 0;
        for (i, &byte) in bytes.iter().enumerate().filter(|(_, byte)| IS_ESCAPED[usize::from(**byte)]) {
            self.0.extend_from_slice(&bytes[copied..i]);
            copied = i + 1;
            match byte {
                b'"' => self.raw("\\\""),
                b'\\' => self.raw("\\\\"),
                b'\n' => self.raw("\\n"),
                b'\r' => self.raw("\\r"),
                b'\t' => self.raw("\\t"),
                control => self.raw(&format!("\\u{control:04x}")),
            };
        }
        self.0.extend_from_slice(&bytes[copied..]);
        self.0.push(b'"');
        self
    }

    /// Appends a serializable value, such as an [`api`] type.
    pub fn value(&mut self, value: &impl serde::Serialize) -> &mut Self {
        serde_json::to_writer(&mut self.0, value).expect("BUG: a type of the API is not JSON");
        self
    }

    pub fn int(&mut self, value: i64) -> &mut Self {
        put_int(&mut self.0, value);
        self
    }

    /// Appends an array, calling `item` to write each element.
    pub fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut item: impl FnMut(&mut Json, T),
    ) -> &mut Self {
        self.0.push(b'[');
        for (i, it) in items.into_iter().enumerate() {
            if i > 0 {
                self.0.push(b',');
            }
            item(self, it);
        }
        self.0.push(b']');
        self
    }

    /// Appends `{"name":"value",…}`.
    pub fn labels(&mut self, labels: &Labels) -> &mut Self {
        self.0.push(b'{');
        for (i, (name, value)) in Pairs::new(labels.as_bytes()).enumerate() {
            if i > 0 {
                self.0.push(b',');
            }
            self.utf8(name).raw(":").utf8(value);
        }
        self.0.push(b'}');
        self
    }

    /// Appends a millisecond timestamp as seconds, with three decimals or none.
    pub fn timestamp(&mut self, millis: i64) -> &mut Self {
        put_timestamp(&mut self.0, millis);
        self
    }

    /// Appends a millisecond timestamp as seconds, without trailing zeros in the fraction.
    fn seconds(&mut self, millis: i64) -> &mut Self {
        put_timestamp(&mut self.0, millis);
        if millis % 1000 != 0 {
            while self.0.last() == Some(&b'0') {
                self.0.pop();
            }
        }
        self
    }

    /// Appends `[timestamp,"value"]`.
    pub fn pair(&mut self, millis: i64, value: f64) -> &mut Self {
        self.0.push(b'[');
        put_timestamp(&mut self.0, millis);
        self.0.extend_from_slice(b",\"");
        put_float(&mut self.0, value);
        self.0.extend_from_slice(b"\"]");
        self
    }

    fn histogram(&mut self, millis: i64, histogram: &FloatHistogram) -> &mut Self {
        histogram::write(self.raw("[").timestamp(millis).raw(","), histogram);
        self.raw("]")
    }
}

/// Annotations in a success envelope: `{"status":"success","data":…,"warnings":[…],"infos":[…]}`.
#[derive(Debug, Default)]
pub struct Notes {
    /// Problems that may make the result wrong.
    pub warnings: Vec<String>,
    /// Possible mistakes in the query.
    pub infos: Vec<String>,
}

/// Maximum number of warnings, and separately of infos, in a response. The rest are reported as a count.
const NOTES_MAX: usize = 10;

/// Builds a success response body. The `data` callback writes the `data` field.
pub fn success(
    notes: &Notes,
    data: impl FnOnce(&mut Json) -> Result<(), ApiError>,
) -> Result<Vec<u8>, ApiError> {
    let mut json = Json::default();
    data(json.raw(SUCCESS))?;
    end_success(&mut json, notes);
    Ok(json.0)
}

/// The start of a success response, up to its `data`.
const SUCCESS: &str = "{\"status\":\"success\",\"data\":";

/// Returns the frame of a success response whose `data` is a list between `start` and `end`.
pub fn success_frame(start: &str, mut end: Json, notes: &Notes) -> Frame {
    end_success(&mut end, notes);
    Frame { start: Json([SUCCESS, start].concat().into()), separator: ",", end, bytes_max: None }
}

/// Appends the remainder of a success response after its `data`.
fn end_success(json: &mut Json, notes: &Notes) {
    for (key, texts, kind) in [("warnings", &notes.warnings, "warning"), ("infos", &notes.infos, "info")] {
        if texts.is_empty() {
            continue;
        }
        let more = texts.len().saturating_sub(NOTES_MAX);
        let more = (more > 0).then(|| format!("{more} more {kind} annotations omitted"));
        let shown = texts.iter().take(NOTES_MAX).chain(&more);
        json.raw(",\"").raw(key).raw("\":").list(shown, |json, text| {
            json.string(text);
        });
    }
    json.raw("}");
}

/// Maximum length of a point such as `[1435781451.781,"0.1"],`.
const PAIR_BYTES_MAX: usize = 56;

/// Returns an upper bound for the length of `bytes` of text or labels in JSON. A control character takes six bytes.
pub fn escaped_bytes_max(bytes: usize) -> usize {
    6 * bytes + 2
}

/// Returns an upper bound for the length of a histogram in JSON. It has at most two buckets per unit of its size.
fn histogram_bytes_max(histogram: &FloatHistogram) -> usize {
    4 * PAIR_BYTES_MAX * (histogram.size() + 1)
}

/// Returns the success response for a query's result, or fails if it exceeds `bytes_max`. `fields` are further fields
/// of its `data`, each after a comma.
pub fn result(
    value: Value,
    fields: &Json,
    notes: &Notes,
    bytes_max: u64,
    account: &Account,
) -> Result<Text, model::Error> {
    let frame = |kind: &str| {
        let end = Json([&b"]"[..], &fields.0[..], b"}"].concat());
        let start = format!("{{\"resultType\":\"{kind}\",\"result\":[");
        Frame { bytes_max: Some(bytes_max), ..success_frame(&start, end, notes) }
    };
    let series_bytes_max = |labels: &Labels| escaped_bytes_max(labels.as_bytes().len()) + 64;
    let (kind, time, text) = match value {
        // Prometheus encodes only scalars and strings with Go's standard JSON, so no zero padding or exponents.
        Value::Scalar(time, value) if value.is_finite() => ("scalar", time, value.to_string()),
        Value::Scalar(time, value) => ("scalar", time, number::plain(value)),
        Value::String(time, text) => ("string", time, text),
        Value::Vector(samples) => {
            let bytes_max = |(labels, _, point): &(Labels, i64, Point)| match point {
                Point::Float(_) => series_bytes_max(labels) + PAIR_BYTES_MAX,
                Point::Histogram(histogram) => series_bytes_max(labels) + histogram_bytes_max(histogram),
            };
            return Text::list(frame("vector"), samples, bytes_max, sample, account);
        }
        Value::Matrix(matrix) => {
            let bytes_max = |(labels, points): &(Labels, Points)| {
                let histograms = points.histograms().iter().map(|(_, one)| histogram_bytes_max(one));
                series_bytes_max(labels) + PAIR_BYTES_MAX * points.floats_max() + histograms.sum::<usize>()
            };
            return Text::list(frame("matrix"), matrix, bytes_max, series, account);
        }
    };
    let write = move |json: &mut Json, text: &String| {
        json.seconds(time).raw(",").string(text);
    };
    let frame = Frame { bytes_max: None, ..frame(kind) };
    Text::list(frame, vec![text], |text| escaped_bytes_max(text.len()) + PAIR_BYTES_MAX, write, account)
}

fn sample(json: &mut Json, (labels, time, point): &(Labels, i64, Point)) {
    json.raw("{\"metric\":").labels(labels);
    match point {
        Point::Float(value) => json.raw(",\"value\":").pair(*time, *value),
        Point::Histogram(histogram) => json.raw(",\"histogram\":").histogram(*time, histogram),
    }
    .raw("}");
}

fn series(json: &mut Json, (labels, points): &(Labels, Points)) {
    json.raw("{\"metric\":").labels(labels);
    if points.floats().next().is_some() {
        json.raw(",\"values\":").list(points.floats(), |json, (time, value)| {
            json.pair(time, value);
        });
    }
    if !points.histograms().is_empty() {
        json.raw(",\"histograms\":").list(points.histograms(), |json, (time, histogram)| {
            json.histogram(*time, histogram);
        });
    }
    json.raw("}");
}

/// Appends `{"family":[{"type":…,"help":…,"unit":…}],…}`. `items` must be sorted by family.
pub fn metadata(json: &mut Json, items: &[Metadata], families_max: usize, per_family_max: usize) {
    json.raw("{");
    for (i, family) in items.chunk_by(|a, b| a.family == b.family).take(families_max).enumerate() {
        json.raw(if i > 0 { "," } else { "" }).string(&family[0].family).raw(":");
        json.list(family.iter().take(per_family_max), |json, m| {
            json.raw("{\"type\":").string(m.metric_type.as_str());
            json.raw(",\"help\":").string(&m.help).raw(",\"unit\":").string(&m.unit).raw("}");
        });
    }
    json.raw("}");
}

/// Appends `[{"seriesLabels":…,"exemplars":[{"labels":…,"value":…,"timestamp":…}]}]`. `items` must be sorted by series.
pub fn exemplars(json: &mut Json, items: &[Exemplar]) {
    json.list(items.chunk_by(|a, b| a.series == b.series), |json, of_series| {
        json.raw("{\"seriesLabels\":").labels(&of_series[0].series).raw(",\"exemplars\":");
        json.list(of_series, |json, one| {
            json.raw("{\"labels\":").labels(&one.labels).raw(",\"value\":\"");
            put_float(&mut json.0, one.value);
            json.raw("\",\"timestamp\":").timestamp(one.timestamp).raw("}");
        });
        json.raw("}");
    });
}

fn put_int(out: &mut Vec<u8>, value: i64) {
    out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

/// Appends a millisecond timestamp as seconds, with exactly three decimals if it has a fraction and none otherwise.
pub fn put_timestamp(out: &mut Vec<u8>, millis: i64) {
    let (seconds, fraction) = ((millis / 1000).unsigned_abs(), (millis % 1000).unsigned_abs());
    if millis < 0 {
        out.push(b'-');
    }
    put_int(out, seconds as i64);
    if fraction != 0 {
        let digit = |d: u64| b'0' + (d % 10) as u8;
        out.extend_from_slice(&[b'.', digit(fraction / 100), digit(fraction / 10), digit(fraction)]);
    }
}

/// Appends the shortest decimal that round-trips. As in Go, magnitudes below 1e-6 or from 1e21 use an exponent.
pub fn put_float(out: &mut Vec<u8>, value: f64) {
    const EXACT: f64 = 9_007_199_254_740_992.0;
    let magnitude = value.abs();
    if value.is_nan() {
        out.extend_from_slice(b"NaN");
    } else if value.is_infinite() {
        out.extend_from_slice(if value > 0.0 { b"+Inf" } else { b"-Inf" });
    } else if value == value.trunc() && magnitude < EXACT && (value != 0.0 || value.is_sign_positive()) {
        // Fast path: most values (counters, sizes, states) are integers, which are many times cheaper to format.
        put_int(out, value as i64);
    } else if magnitude != 0.0 && !(1e-6..1e21).contains(&magnitude) {
        out.extend_from_slice(number::scientific(value).as_bytes());
    } else {
        number::put_plain(out, value);
    }
}

/// Returns a success response. The `write` callback writes its `data` field.
pub fn data(write: impl FnOnce(&mut Json)) -> Response {
    data_with_notes(&Notes::default(), write)
}

fn data_with_notes(notes: &Notes, write: impl FnOnce(&mut Json)) -> Response {
    let body = success(notes, |json| {
        write(json);
        Ok(())
    });
    body.map(super::json_response).into_response()
}

/// Returns a success response whose `data` is the JSON in `text`.
pub fn raw_data(text: &str) -> Response {
    super::json_response(raw_success(text))
}

/// Like [`raw_data`], but returns only the body.
pub fn raw_success(text: &str) -> Vec<u8> {
    [SUCCESS, text, "}"].concat().into()
}

/// Returns a success response with `value` as its `data`.
pub fn answer(value: &impl serde::Serialize) -> Response {
    answer_with_notes(value, &Notes::default())
}

pub fn answer_with_notes(value: &impl serde::Serialize, notes: &Notes) -> Response {
    data_with_notes(notes, |json| {
        json.value(value);
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn float(value: f64) -> String {
        let mut out = Vec::new();
        put_float(&mut out, value);
        String::from_utf8(out).unwrap()
    }

    fn timestamp(millis: i64) -> String {
        let mut out = Vec::new();
        put_timestamp(&mut out, millis);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn floats_are_written_as_go_writes_them() {
        for (value, text) in [
            (0.0, "0"),
            (-0.0, "-0"),
            (1.0, "1"),
            (-1.5, "-1.5"),
            (1461720624535072.0 + 0.25, "1461720624535072.2"),
            (0.1, "0.1"),
            (1e-6, "0.000001"),
            (9.999e-7, "9.999e-07"),
            (1e-7, "1e-07"),
            (-2.5e-100, "-2.5e-100"),
            (5e-324, "5e-324"),
            (123456789012345680.0, "123456789012345680"),
            (1e20, "100000000000000000000"),
            (1e21, "1e+21"),
            (1.7976931348623157e308, "1.7976931348623157e+308"),
            (f64::NAN, "NaN"),
            (f64::INFINITY, "+Inf"),
            (f64::NEG_INFINITY, "-Inf"),
            (0.30000000000000004, "0.30000000000000004"),
        ] {
            assert_eq!(float(value), text);
        }
    }

    #[test]
    fn timestamps_have_three_decimals_or_none() {
        for (millis, text) in [
            (0, "0"),
            (1, "0.001"),
            (1_435_781_451_781, "1435781451.781"),
            (1_435_781_451_000, "1435781451"),
            (1_435_781_451_010, "1435781451.010"),
            (-1, "-0.001"),
            (-1500, "-1.500"),
            (i64::MAX, "9223372036854775.807"),
            (i64::MIN, "-9223372036854775.808"),
        ] {
            assert_eq!(timestamp(millis), text);
        }
    }

    proptest! {
        #[test]
        fn every_float_reads_back_bit_by_bit_and_has_the_notation_of_its_size(bits in any::<u64>()) {
            let value = f64::from_bits(bits);
            let text = float(value);
            if value.is_nan() {
                prop_assert_eq!(text, "NaN");
            } else {
                prop_assert_eq!(text.parse::<f64>().unwrap().to_bits(), bits);
                if value.is_finite() {
                    let exponent = value != 0.0 && !(1e-6..1e21).contains(&value.abs());
                    prop_assert_eq!(text.contains('e'), exponent);
                }
            }
        }

        #[test]
        fn whole_floats_agree_with_the_general_path(value in -(1i64 << 53)..(1i64 << 53)) {
            prop_assert_eq!(float(value as f64), format!("{}", value as f64));
        }

        #[test]
        fn strings_read_back(text in any::<String>()) {
            let mut json = Json::default();
            json.string(&text);
            let back: String = serde_json::from_slice(&json.0).unwrap();
            prop_assert_eq!(back, text);
        }
    }

    #[test]
    fn eleven_warnings_are_ten_and_a_count() {
        let notes = Notes { warnings: (0..12).map(|i| i.to_string()).collect(), infos: vec![] };
        let body = success(&notes, |json| {
            json.raw("null");
            Ok(())
        })
        .unwrap();
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(body["warnings"].as_array().unwrap().len(), 11);
        assert_eq!(body["warnings"][10], "2 more warning annotations omitted");
        assert_eq!(body.get("infos"), None);
    }

    #[test]
    fn an_answer_over_the_limit_names_the_key() {
        let labels = Labels::from_pairs([("a", "b")]).unwrap();
        let value = Value::Matrix(vec![(labels, (0..100).map(|i| (i, 0.5)).collect())]);
        let answer =
            |max| result(value.clone(), &Json::default(), &Notes::default(), max, &Account::default());
        assert!(
            answer(100).is_err_and(|error| error.to_string().contains("limits.query_response_bytes_max"))
        );
        assert!(answer(10_000).is_ok());
    }
}
