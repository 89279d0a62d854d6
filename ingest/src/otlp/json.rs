//! Converts a request from OTLP's JSON to protobuf, so that one decoder serves both.
//!
//! The specification allows any number as a string, and has ids in hex. Like Prometheus, this also accepts field names in
//! snake case and enums by name. Fields that the decoder does not use are dropped.

use crate::limits::Budget;
use crate::remote_write::wire::{fixed64, len, varint};
use crate::{Limits, Refusal};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD};
use serde::de::{
    DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor,
};
use std::fmt;

/// The JSON name, number and type of a field. Any field may have an array of values.
struct Field(&'static str, u32, Type);

#[derive(Clone, Copy)]
enum Type {
    Message(&'static [Field]),
    Text,
    Base64,
    Hex,
    Bool,
    Varint,
    Zigzag,
    Fixed,
    Double,
    Temporality,
}

use Type::{Base64, Bool, Double, Fixed, Hex, Message, Temporality, Text, Varint, Zigzag};

static REQUEST: [Field; 1] = [Field("resourceMetrics", 1, Message(&RESOURCE_METRICS))];
static RESOURCE_METRICS: [Field; 2] =
    [Field("resource", 1, Message(&RESOURCE)), Field("scopeMetrics", 2, Message(&SCOPE_METRICS))];
static RESOURCE: [Field; 1] = [attributes(1)];
static SCOPE_METRICS: [Field; 3] =
    [Field("scope", 1, Message(&SCOPE)), Field("metrics", 2, Message(&METRIC)), Field("schemaUrl", 3, Text)];
static SCOPE: [Field; 3] = [Field("name", 1, Text), Field("version", 2, Text), attributes(3)];
static METRIC: [Field; 8] = [
    Field("name", 1, Text),
    Field("description", 2, Text),
    Field("unit", 3, Text),
    Field("gauge", 5, Message(&NUMBERS)),
    Field("sum", 7, Message(&NUMBERS)),
    Field("histogram", 9, Message(&HISTOGRAMS)),
    Field("exponentialHistogram", 10, Message(&EXPONENTIALS)),
    Field("summary", 11, Message(&SUMMARIES)),
];
static NUMBERS: [Field; 3] = data(&NUMBER);
static HISTOGRAMS: [Field; 3] = data(&HISTOGRAM);
static EXPONENTIALS: [Field; 3] = data(&EXPONENTIAL);
static SUMMARIES: [Field; 3] = data(&SUMMARY);
static NUMBER: [Field; 7] = [
    attributes(7),
    START,
    TIME,
    Field("asDouble", 4, Double),
    Field("asInt", 6, Fixed),
    Field("exemplars", 5, Message(&EXEMPLAR)),
    Field("flags", 8, Varint),
];
static HISTOGRAM: [Field; 9] = [
    attributes(9),
    START,
    TIME,
    COUNT,
    SUM,
    Field("bucketCounts", 6, Fixed),
    Field("explicitBounds", 7, Double),
    Field("exemplars", 8, Message(&EXEMPLAR)),
    Field("flags", 10, Varint),
];
static EXPONENTIAL: [Field; 12] = [
    attributes(1),
    START,
    TIME,
    COUNT,
    SUM,
    Field("scale", 6, Zigzag),
    Field("zeroCount", 7, Fixed),
    Field("positive", 8, Message(&BUCKETS)),
    Field("negative", 9, Message(&BUCKETS)),
    Field("flags", 10, Varint),
    Field("exemplars", 11, Message(&EXEMPLAR)),
    Field("zeroThreshold", 14, Double),
];
static BUCKETS: [Field; 2] = [Field("offset", 1, Zigzag), Field("bucketCounts", 2, Varint)];
static SUMMARY: [Field; 7] = [
    attributes(7),
    START,
    TIME,
    COUNT,
    SUM,
    Field("quantileValues", 6, Message(&QUANTILE)),
    Field("flags", 8, Varint),
];
static QUANTILE: [Field; 2] = [Field("quantile", 1, Double), Field("value", 2, Double)];
static EXEMPLAR: [Field; 6] = [
    Field("timeUnixNano", 2, Fixed),
    Field("asDouble", 3, Double),
    Field("spanId", 4, Hex),
    Field("traceId", 5, Hex),
    Field("asInt", 6, Fixed),
    Field("filteredAttributes", 7, Message(&KEY_VALUE)),
];
static KEY_VALUE: [Field; 2] = [Field("key", 1, Text), Field("value", 2, Message(&ANY_VALUE))];
static ANY_VALUE: [Field; 7] = [
    Field("stringValue", 1, Text),
    Field("boolValue", 2, Bool),
    Field("intValue", 3, Varint),
    Field("doubleValue", 4, Double),
    Field("arrayValue", 5, Message(&ARRAY)),
    Field("kvlistValue", 6, Message(&MAP)),
    Field("bytesValue", 7, Base64),
];
static ARRAY: [Field; 1] = [Field("values", 1, Message(&ANY_VALUE))];
static MAP: [Field; 1] = [Field("values", 1, Message(&KEY_VALUE))];
const START: Field = Field("startTimeUnixNano", 2, Fixed);
const TIME: Field = Field("timeUnixNano", 3, Fixed);
const COUNT: Field = Field("count", 4, Fixed);
const SUM: Field = Field("sum", 5, Double);

const fn attributes(number: u32) -> Field {
    Field("attributes", number, Message(&KEY_VALUE))
}

const fn data(point: &'static [Field]) -> [Field; 3] {
    [
        Field("dataPoints", 1, Message(point)),
        Field("aggregationTemporality", 2, Temporality),
        Field("isMonotonic", 3, Bool),
    ]
}

/// Size of a message's length. It is padded to this size, so that it can be filled in afterwards.
const LENGTH_BYTES: usize = 5;

pub(super) fn to_protobuf(text: &[u8], limits: &Limits) -> Result<Vec<u8>, Refusal> {
    let mut output = Output { bytes: Vec::new(), budget: limits.budget(), refusal: None };
    let mut json = serde_json::Deserializer::from_slice(crate::json_lines::without_marks(text));
    let parsed = json.deserialize_map(Request(&mut output)).and_then(|()| json.end());
    match (parsed, output.refusal) {
        (_, Some(refusal)) => Err(refusal),
        (Err(error), _) => Err(Refusal::bad(format!("the body is not OTLP metrics in JSON: {error}"))),
        (Ok(()), None) => Ok(output.bytes),
    }
}

struct Output {
    bytes: Vec<u8>,
    budget: Budget,
    /// The reason why the budget stopped the parser.
    refusal: Option<Refusal>,
}

impl Output {
    /// Appends a key, and reserves the memory for a number and `more` bytes.
    fn key<E: Error>(&mut self, key: u32, more: usize) -> Result<(), E> {
        if let Err(refusal) = self.budget.take(11 + more) {
            return Err(E::custom(self.refusal.insert(refusal)));
        }
        self.bytes.push(key as u8);
        Ok(())
    }

    fn varint<E: Error>(&mut self, number: u32, value: u64) -> Result<(), E> {
        self.key(varint(number), 0).map(|()| model::varint::put(&mut self.bytes, value))
    }

    fn fixed<E: Error>(&mut self, number: u32, bits: u64) -> Result<(), E> {
        self.key(fixed64(number), 0).map(|()| self.bytes.extend_from_slice(&bits.to_le_bytes()))
    }

    fn string<E: Error>(&mut self, number: u32, bytes: &[u8]) -> Result<(), E> {
        self.key(len(number), bytes.len())?;
        model::varint::put(&mut self.bytes, bytes.len() as u64);
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    /// Appends the entries of an object. Returns whether it has unknown fields and no known one.
    fn entries<'de, A: MapAccess<'de>>(
        &mut self,
        fields: &'static [Field],
        mut map: A,
    ) -> Result<bool, A::Error> {
        let (mut has_known, mut has_unknown) = (false, false);
        while let Some(field) = map.next_key_seed(Name(fields))? {
            has_known |= field.is_some();
            has_unknown |= field.is_none();
            match field {
                Some(field) => map.next_value_seed(Value { field, output: self })?,
                None => map.next_value::<IgnoredAny>().map(drop)?,
            }
        }
        Ok(has_unknown && !has_known)
    }
}

struct Request<'a>(&'a mut Output);

impl<'de> Visitor<'de> for Request<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with `resourceMetrics`")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        // Acknowledging logs or traces would lose them silently.
        let is_foreign = self.0.entries(&REQUEST, map)?;
        if is_foreign { Err(Error::missing_field("resourceMetrics")) } else { Ok(()) }
    }
}

/// Looks up an object's key among these fields.
struct Name(&'static [Field]);

impl<'de> DeserializeSeed<'de> for Name {
    type Value = Option<&'static Field>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for Name {
    type Value = Option<&'static Field>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        let is_snake_case_of = |field: &&Field| {
            name.bytes()
                .filter(|byte| *byte != b'_')
                .eq(field.0.bytes().map(|byte| byte.to_ascii_lowercase()))
        };
        Ok(self.0.iter().find(|field| field.0 == name).or_else(|| self.0.iter().find(is_snake_case_of)))
    }
}

/// Appends the value or values of one field.
struct Value<'a> {
    field: &'static Field,
    output: &'a mut Output,
}

impl Value<'_> {
    fn integer<E: Error>(self, value: i128) -> Result<(), E> {
        let Field(_, number, kind) = *self.field;
        let fits = (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&value);
        match kind {
            Double => self.output.fixed(number, (value as f64).to_bits()),
            Fixed if fits => self.output.fixed(number, value as u64),
            Varint | Temporality if fits => self.output.varint(number, value as u64),
            Zigzag if i32::try_from(value).is_ok() => {
                self.output.varint(number, model::varint::zigzag(value as i64))
            }
            _ => Err(E::invalid_value(Unexpected::Other(&value.to_string()), &self)),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let expected = match self.field.2 {
            Message(_) => "an object",
            Text => "a string",
            Base64 => "base64",
            Hex => "hex digits",
            Bool => "a boolean",
            Varint | Zigzag | Fixed | Temporality => "an integer",
            Double => "a number",
        };
        write!(f, "{expected} for `{}`", self.field.0)
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        match self.field.2 {
            Bool => self.output.varint(self.field.1, value.into()),
            _ => Err(E::invalid_type(Unexpected::Bool(value), &self)),
        }
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.integer(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.integer(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        match self.field.2 {
            Double => self.output.fixed(self.field.1, value.to_bits()),
            _ if value.fract() == 0.0 => self.integer(value as i128),
            _ => Err(E::invalid_type(Unexpected::Float(value), &self)),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        let Field(_, number, kind) = *self.field;
        match (kind, text) {
            (Text, _) => return self.output.string(number, text.as_bytes()),
            (Temporality, "AGGREGATION_TEMPORALITY_UNSPECIFIED") => return self.integer(0),
            (Temporality, "AGGREGATION_TEMPORALITY_DELTA") => return self.integer(1),
            (Temporality, "AGGREGATION_TEMPORALITY_CUMULATIVE") => return self.integer(2),
            (Base64 | Hex, _) => {
                // Generic protobuf libraries write ids in base64.
                let hex = matches!(kind, Hex).then(|| from_hex(text)).flatten();
                if let Some(bytes) = hex.or_else(|| from_base64(text)) {
                    return self.output.string(number, &bytes);
                }
            }
            _ => {
                if let (Ok(value), false) = (text.parse(), matches!(kind, Double)) {
                    return self.integer(value);
                }
                if let Ok(value) = text.parse() {
                    return self.visit_f64(value);
                }
            }
        }
        let shown = text.get(..text.floor_char_boundary(100)).unwrap_or_default();
        Err(E::invalid_value(Unexpected::Str(shown), &self))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(Value { field: self.field, output: self.output })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        let Field(_, number, Message(fields)) = *self.field else {
            return Err(Error::invalid_type(Unexpected::Map, &self));
        };
        self.output.key(len(number), 0)?;
        let at = self.output.bytes.len();
        self.output.bytes.extend_from_slice(&[0; LENGTH_BYTES]);
        self.output.entries(fields, map)?;
        let length = self.output.bytes.len() - at - LENGTH_BYTES;
        for (index, byte) in self.output.bytes.iter_mut().skip(at).take(LENGTH_BYTES).enumerate() {
            *byte = (length >> (7 * index)) as u8 & 0x7f | if index + 1 < LENGTH_BYTES { 0x80 } else { 0 };
        }
        Ok(())
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}

fn from_base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=');
    BASE64_STANDARD_NO_PAD.decode(text).or_else(|_| BASE64_URL_SAFE_NO_PAD.decode(text)).ok()
}
