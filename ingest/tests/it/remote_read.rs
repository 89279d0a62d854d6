//! Tests of remote read, with `prost` as the reference implementation.

use ingest::remote_read::{Frames, Query, Request, ResponseType, Results};
use model::histogram::{Counts, ResetHint, Span};
use model::{Histogram, Labels, MatchOp, Matcher, Samples, TimeRange};
use prost::Message;
use std::sync::Arc;

const KEY: &str = "limits.x";

#[derive(Clone, PartialEq, Message)]
struct ReadRequest {
    #[prost(message, repeated, tag = "1")]
    queries: Vec<ReadQuery>,
    #[prost(int32, repeated, tag = "2")]
    accepted: Vec<i32>,
}

#[derive(Clone, PartialEq, Message)]
struct ReadQuery {
    #[prost(int64, tag = "1")]
    start: i64,
    #[prost(int64, tag = "2")]
    end: i64,
    #[prost(message, repeated, tag = "3")]
    matchers: Vec<LabelMatcher>,
    #[prost(message, optional, tag = "4")]
    hints: Option<Hints>,
}

#[derive(Clone, PartialEq, Message)]
struct LabelMatcher {
    #[prost(int32, tag = "1")]
    op: i32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
struct Hints {
    #[prost(int64, tag = "1")]
    step: i64,
    #[prost(string, tag = "2")]
    function: String,
    #[prost(int64, tag = "3")]
    start: i64,
    #[prost(int64, tag = "4")]
    end: i64,
    #[prost(string, repeated, tag = "5")]
    grouping: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
struct ReadResponse {
    #[prost(message, repeated, tag = "1")]
    results: Vec<QueryResult>,
}

#[derive(Clone, PartialEq, Message)]
struct QueryResult {
    #[prost(message, repeated, tag = "1")]
    timeseries: Vec<TimeSeries>,
}

#[derive(Clone, PartialEq, Message)]
struct TimeSeries {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    histograms: Vec<Native>,
}

#[derive(Clone, PartialEq, Message)]
struct Label {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(double, tag = "1")]
    value: f64,
    #[prost(int64, tag = "2")]
    timestamp: i64,
}

/// The histogram fields that these tests check.
#[derive(Clone, PartialEq, Message)]
struct Native {
    #[prost(double, optional, tag = "2")]
    count_float: Option<f64>,
    #[prost(uint64, optional, tag = "1")]
    count_int: Option<u64>,
    #[prost(sint64, repeated, tag = "12")]
    positive_deltas: Vec<i64>,
    #[prost(int64, tag = "15")]
    timestamp: i64,
}

#[derive(Clone, PartialEq, Message)]
struct ChunkedReadResponse {
    #[prost(message, repeated, tag = "1")]
    series: Vec<ChunkedSeries>,
    #[prost(int64, tag = "2")]
    query: i64,
}

#[derive(Clone, PartialEq, Message)]
struct ChunkedSeries {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    chunks: Vec<Chunk>,
}

#[derive(Clone, PartialEq, Message)]
struct Chunk {
    #[prost(int64, tag = "1")]
    min: i64,
    #[prost(int64, tag = "2")]
    max: i64,
    #[prost(int32, tag = "3")]
    kind: i32,
    #[prost(bytes = "vec", tag = "4")]
    data: Vec<u8>,
}

impl Chunk {
    fn samples(&self) -> u16 {
        u16::from_be_bytes([self.data[0], self.data[1]])
    }
}

fn decode(request: &impl Message) -> Result<Request, String> {
    let body = snap::raw::Encoder::new().compress_vec(&request.encode_to_vec()).unwrap();
    Request::decode(&body, 1 << 20, KEY, &Default::default()).map_err(|refusal| refusal.message)
}

fn ask(op: i32, value: &str) -> ReadRequest {
    let matcher = LabelMatcher { op, name: "job".into(), value: value.into() };
    let query = ReadQuery { start: -5, end: 5, matchers: vec![matcher], hints: None };
    ReadRequest { queries: vec![query], accepted: vec![] }
}

#[test]
fn every_kind_of_matcher_is_read() {
    let ops = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Matches, MatchOp::NotMatches];
    for (number, op) in ops.into_iter().enumerate() {
        let expected = [Query {
            range: TimeRange::new(-5, 5),
            matchers: vec![Matcher::new("job", op, "a.*").unwrap()],
            labels_only: false,
        }];
        assert_eq!(decode(&ask(number as i32, "a.*")).unwrap().queries, expected);
        let back =
            Request::decode(&Request::encode(&expected, &[]), 1 << 20, KEY, &Default::default()).unwrap();
        assert_eq!(back.queries, expected);
    }
}

#[test]
fn hints_narrow_the_range_unless_they_are_empty() {
    let range = |start, end| {
        let mut request = ask(0, "a");
        request.queries[0].hints = Some(Hints { start, end, step: 7, ..Hints::default() });
        decode(&request).unwrap().queries[0].range
    };
    assert_eq!(range(-2, 50), TimeRange::new(-2, 5));
    assert_eq!(range(0, 0), TimeRange::new(-5, 5));
    let mut request = ask(0, "a");
    request.queries[0].hints = Some(Hints { function: "series".into(), ..Hints::default() });
    assert!(decode(&request).unwrap().queries[0].labels_only);
}

#[test]
fn the_first_form_that_there_is_wins() {
    let form = |accepted: &[i32]| {
        let request = ReadRequest { accepted: accepted.to_vec(), ..ask(0, "a") };
        decode(&request).unwrap().response_type().map_err(|refusal| refusal.message)
    };
    assert_eq!(form(&[]), Ok(ResponseType::Samples));
    assert_eq!(form(&[1, 0]), Ok(ResponseType::StreamedXorChunks));
    assert_eq!(form(&[9, 0, 1]), Ok(ResponseType::Samples));
    assert!(form(&[9]).unwrap_err().contains("does not support any of the requested response types: 9"));
}

#[test]
fn what_makes_no_sense_or_is_too_much_is_refused_in_words() {
    assert!(decode(&ask(2, "(")).unwrap_err().contains("\"job\""));
    assert!(decode(&ask(4, "a")).unwrap_err().contains("invalid matcher type: 4"));
    let many = ReadRequest { queries: vec![ReadQuery::default(); 10_001], accepted: vec![] };
    assert!(decode(&many).unwrap_err().contains("10000"));
    let long = decode(&ask(0, &"a".repeat(2 << 20))).unwrap_err();
    assert!(long.contains(KEY), "{long}");
    assert!(
        Request::decode(b"\xff\xff", 100, KEY, &Default::default()).is_err()
            && Request::decode(b"", 100, KEY, &Default::default()).is_err()
    );
}

fn labels() -> Labels {
    Labels::from_pairs([("__name__", "m"), ("job", "a")]).unwrap()
}

fn histogram(hint: ResetHint, counts: Counts) -> Arc<Histogram> {
    Arc::new(Histogram {
        reset_hint: hint,
        schema: 0,
        zero_threshold: 0.25,
        sum: 1.5,
        counts,
        positive_spans: vec![Span { offset: 0, length: 2 }],
        negative_spans: vec![],
        custom_values: vec![],
    })
}

fn integers(hint: ResetHint, a: i64, b: i64) -> Arc<Histogram> {
    let counts = Counts::Integer { count: (a + b) as u64, zero: 0, positive: vec![a, b], negative: vec![] };
    histogram(hint, counts)
}

fn floats(a: f64, b: f64) -> Arc<Histogram> {
    histogram(
        ResetHint::Unknown,
        Counts::Float { count: a + b, zero: 0.0, positive: vec![a, b], negative: vec![] },
    )
}

#[test]
fn a_message_has_a_result_for_each_query() {
    let samples = Samples {
        timestamps: vec![-1, 0, 1],
        values: vec![1.0, 0.0, f64::INFINITY],
        starts: vec![],
        histograms: vec![(5, 0, integers(ResetHint::Unknown, 3, 4)), (6, 0, floats(0.5, 1.0))],
    };
    let mut results = Results::default();
    results.begin();
    results.begin();
    results.push(&labels(), &samples);
    let bytes = snap::raw::Decoder::new().decompress_vec(&results.finish()).unwrap();
    let response = ReadResponse::decode(&bytes[..]).unwrap();
    assert_eq!(response.results.len(), 2);
    assert!(response.results[0].timeseries.is_empty());
    let [series] = &response.results[1].timeseries[..] else { panic!("{response:?}") };
    let label = |name: &str, value: &str| Label { name: name.into(), value: value.into() };
    assert_eq!(series.labels, [label("__name__", "m"), label("job", "a")]);
    let values: Vec<_> = series.samples.iter().map(|sample| (sample.timestamp, sample.value)).collect();
    assert_eq!(values, [(-1, 1.0), (0, 0.0), (1, f64::INFINITY)]);
    let [integer, float] = &series.histograms[..] else { panic!("{series:?}") };
    assert_eq!((integer.timestamp, integer.count_int, float.count_float), (5, Some(7), Some(1.5)));
    assert_eq!(integer.positive_deltas, [3, 1]);
}

/// Decodes the frames of a streamed response and verifies their checksums.
fn frames(mut bytes: &[u8]) -> Vec<ChunkedReadResponse> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let (len, rest) = model::varint::take(bytes).unwrap();
        let (sum, rest) = rest.split_at(4);
        let (frame, rest) = rest.split_at(len as usize);
        assert_eq!(sum, crc32c::crc32c(frame).to_be_bytes());
        all.push(ChunkedReadResponse::decode(frame).unwrap());
        bytes = rest;
    }
    all
}

#[test]
fn a_frame_has_the_chunks_of_a_series_in_the_order_of_time() {
    let samples = Samples {
        timestamps: (0..300).collect(),
        values: vec![1.0; 300],
        starts: vec![],
        histograms: vec![
            (-3, 0, integers(ResetHint::Unknown, 1, 1)),
            // The count decreases. This reset must start a new chunk, since readers detect resets only between chunks.
            (-2, 0, integers(ResetHint::Unknown, 1, 0)),
            (-1, 0, integers(ResetHint::Unknown, 1, 2)),
            (400, 0, integers(ResetHint::Unknown, 1, 2)),
            (401, 0, integers(ResetHint::Reset, 1, 2)),
            (402, 0, floats(1.0, 2.0)),
        ],
    };
    let mut stream = Frames::default();
    stream.push(0, &labels(), &samples);
    stream.push(3, &labels(), &Samples::default());
    let [first, second] = &frames(&stream.0)[..] else { panic!("two frames") };
    let [series] = &first.series[..] else { panic!("{first:?}") };
    let chunks: Vec<_> =
        series.chunks.iter().map(|chunk| (chunk.min, chunk.max, chunk.kind, chunk.samples())).collect();
    let expected = [
        (-3, -3, 2, 1),
        (-2, -1, 2, 2),
        (0, 119, 1, 120),
        (120, 239, 1, 120),
        (240, 299, 1, 60),
        (400, 400, 2, 1),
        (401, 401, 2, 1),
        (402, 402, 3, 1),
    ];
    assert_eq!(chunks, expected);
    assert_eq!((first.query, second.query), (0, 3));
    assert!(second.series[0].chunks.is_empty() && second.series[0].labels == series.labels);
}
