//! OTLP requests. The first byte selects the format and the options.

use ingest::otlp::deltas::{Deltas, Target};
use ingest::otlp::{self, DeltaPolicy, Format, Options};

pub fn check(bytes: &[u8]) -> bool {
    let Some((flags, body)) = bytes.split_first() else { return false };
    let (is_set, all) = (|bit: u8| flags >> bit & 1 == 1, ["*".to_owned()]);
    let options = Options {
        escape_names: !is_set(1),
        add_suffixes: !is_set(2),
        promote_resource_attributes: if is_set(3) { &all } else { &[] },
        keep_identifying_resource_attributes: is_set(3),
        promote_scope_metadata: is_set(4),
        convert_histograms_to_nhcb: is_set(5),
        delta: if is_set(6) { DeltaPolicy::Keep } else { DeltaPolicy::Sum },
    };
    let format = if is_set(0) { Format::Json } else { Format::Protobuf };
    super::check_batch(|batch, key, limits| {
        let (mut decoded, export) = otlp::decode(body, format, &options, batch, key, limits)?;
        let deltas = Deltas::new(export.deltas, key, limits, &mut decoded.problems)?;
        super::check_batch(|batch, key, limits| {
            deltas.fill(Target::Points, batch, key, limits).map(|()| Default::default())
        });
        Ok(decoded)
    })
}

const JSON: &str = r#"{"resourceMetrics":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"s"}},
{"key":"a.b","value":{"kvlistValue":{"values":[{"key":"k","value":{"arrayValue":{"values":[{"doubleValue":1e21},{"bytesValue":"AA=="}]}}}]}}}]},
"scopeMetrics":[{"scope":{"name":"n"},"metrics":[
{"name":"c.total","unit":"By/s","sum":{"aggregationTemporality":1,"isMonotonic":true,"dataPoints":[{"timeUnixNano":"9000000","asInt":1}]}},
{"name":"h","histogram":{"aggregationTemporality":2,"dataPoints":[{"timeUnixNano":9000000,"count":3,"bucketCounts":[1,2],"explicitBounds":[1],
"exemplars":[{"asDouble":2,"spanId":"0102030405060708"}]}]}},
{"name":"x","exponentialHistogram":{"aggregationTemporality":1,"dataPoints":[{"timeUnixNano":9000000,"count":3,"scale":20,"negative":{"offset":-9,"bucketCounts":[1,0,2]}}]}},
{"name":"s","summary":{"dataPoints":[{"timeUnixNano":9000000,"flags":1,"quantileValues":[{"quantile":0.5}]}]}}]}]}]}"#;

fn message(field: u8, parts: &[&[u8]]) -> Vec<u8> {
    let (payload, mut bytes) = (parts.concat(), vec![field << 3 | 2]);
    model::varint::put(&mut bytes, payload.len() as u64);
    [bytes, payload].concat()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let attribute =
        |field, name: &[u8]| message(field, &[&message(1, &[name]), &message(2, &[&message(1, &[b"v"])])]);
    let metric = |kind, point: &[&[u8]]| {
        let time_and_count = b"\x19\0\0\0\0\x01\0\0\0\x21\x03\0\0\0\0\0\0\0";
        let data = message(kind, &[b"\x10\x02", &message(1, &[time_and_count, &point.concat()])]);
        message(2, &[&message(1, &[b"a.b"]), &message(3, &[b"1"]), &data])
    };
    let counts = [1u64.to_le_bytes(), 2u64.to_le_bytes()].concat();
    let metrics = [
        metric(7, &[&attribute(7, b"2.x"), &message(5, &[b"\x19\0\0\0\0\0\0\0\0", &attribute(7, b"e")])]),
        metric(9, &[&attribute(9, b"le"), &message(6, &[&counts]), &message(7, &[&1f64.to_le_bytes()])]),
        metric(10, &[b"\x30\x14", &message(8, &[b"\x08\x03", &message(2, &[b"\x01\0\0\0\x02"])])]),
        metric(11, &[&message(6, &[])]),
    ];
    let resource = message(1, &[&attribute(1, b"service.name"), &attribute(1, b"host")]);
    let protobuf = message(1, &[&resource, &message(2, &[&metrics.concat()])]);
    let both = |flags: u8| [[&[flags], &protobuf[..]].concat(), [&[flags | 1], JSON.as_bytes()].concat()];
    [0, 0b111_1010].into_iter().flat_map(both).collect()
}
