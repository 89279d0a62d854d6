//! Reads attributes, and formats their values as the OpenTelemetry Collector does.
//!
//! ```text
//! KeyValue { key = 1, AnyValue value = 2 }
//! AnyValue { string = 1 | bool = 2 | int64 = 3 | double = 4 | array = 5 | map = 6 | bytes = 7 }
//! ```

use super::{Fault, Options, fields, names};
use crate::builder::{LabelSet, Rank};
use crate::remote_write::wire::{Cursor, Malformed, fixed64, len, varint};
use crate::{Limits, Refusal};
use base64::prelude::{BASE64_STANDARD, Engine};
use std::io::Write;

const KEY: u32 = len(1);
const VALUE: u32 = len(2);
const STRING: u32 = len(1);
const BOOL: u32 = varint(2);
const INT: u32 = varint(3);
const DOUBLE: u32 = fixed64(4);
const ARRAY: u32 = len(5);
const MAP: u32 = len(6);
const BYTES: u32 = len(7);
/// The elements of an array or a map.
const ELEMENTS: u32 = len(1);

/// Maximum nesting of arrays and maps.
const DEPTH_MAX: usize = 32;

#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Empty,
    String(&'a [u8]),
    Bool(bool),
    Int(i64),
    Double(f64),
    Array(Cursor<'a>),
    Map(Cursor<'a>),
    Bytes(&'a [u8]),
}

/// Reads a `KeyValue`.
#[inline(always)]
pub(super) fn read(message: Cursor<'_>) -> Result<(&[u8], Value<'_>), Malformed> {
    match short_string(message.rest()) {
        Some((name, text)) => Ok((name, Value::String(text))),
        None => read_any(message),
    }
}

/// Returns the name and text of the usual attribute: a string whose lengths each take one byte.
#[inline(always)]
fn short_string(message: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&[key, name_len], rest) = message.split_first_chunk()?;
    let (name, rest) = rest.split_at_checked(name_len.into())?;
    let (head, text) = rest.split_first_chunk()?;
    let len = text.len() as u8;
    let is_usual =
        message.len() < 0x80 && key == KEY as u8 && *head == [VALUE as u8, len + 2, STRING as u8, len];
    is_usual.then_some((name, text))
}

fn read_any(mut message: Cursor<'_>) -> Result<(&[u8], Value<'_>), Malformed> {
    let (mut name, mut value) = (&[][..], Value::Empty);
    while !message.is_done() {
        match message.key()? {
            KEY => name = message.bytes()?,
            VALUE => value = Value::read(message.message()?)?,
            key => message.unknown(key, 0b110)?,
        }
    }
    Ok((name, value))
}

impl<'a> Value<'a> {
    #[inline]
    fn read(mut message: Cursor<'a>) -> Result<Value<'a>, Malformed> {
        let mut value = Value::Empty;
        while !message.is_done() {
            match message.key()? {
                STRING => value = Value::String(message.bytes()?),
                BOOL => value = Value::Bool(message.varint()? != 0),
                INT => value = Value::Int(message.varint()? as i64),
                DOUBLE => value = Value::Double(message.double()?),
                ARRAY => value = Value::Array(message.message()?),
                MAP => value = Value::Map(message.message()?),
                BYTES => value = Value::Bytes(message.bytes()?),
                key => message.unknown(key, 0b1111_1110)?,
            }
        }
        Ok(value)
    }

    /// Returns the value as text, which is built in `scratch` unless it is a string. Text that exceeds the limit of a
    /// label value is incomplete, but still too long.
    #[inline]
    pub fn text<'s>(self, scratch: &'s mut Vec<u8>, limits: &Limits) -> Result<&'s [u8], Refusal>
    where
        'a: 's,
    {
        if let Value::String(text) = self {
            return Ok(text);
        }
        scratch.clear();
        self.write(scratch, 0, limits.label_value_bytes_max)?;
        Ok(scratch)
    }

    /// Appends the value as plain text, or as JSON if it is a collection or inside one.
    fn write(self, into: &mut Vec<u8>, depth: usize, bytes_max: usize) -> Result<(), Refusal> {
        if depth > DEPTH_MAX {
            return Err(Refusal::bad(format!("an attribute is nested deeper than {DEPTH_MAX} levels")));
        }
        let quote = if depth == 0 { "" } else { "\"" };
        let cut = |bytes: &'a [u8]| bytes.get(..=bytes_max).unwrap_or(bytes);
        // Writing to a vector cannot fail.
        let _ = match self {
            Value::Empty if depth == 0 => Ok(()),
            Value::Empty => write!(into, "null"),
            Value::String(text) => {
                serde_json::to_writer(into, &String::from_utf8_lossy(cut(text))).map_err(Into::into)
            }
            Value::Bool(value) => write!(into, "{value}"),
            Value::Int(value) => write!(into, "{value}"),
            Value::Double(value) if value.is_nan() => write!(into, "{quote}NaN{quote}"),
            Value::Double(f64::INFINITY) => write!(into, "{quote}Infinity{quote}"),
            Value::Double(f64::NEG_INFINITY) => write!(into, "{quote}-Infinity{quote}"),
            Value::Double(value) if value.abs() >= 1e21 => {
                write!(into, "{}", format!("{value:e}").replace('e', "e+"))
            }
            Value::Double(value) if value != 0.0 && value.abs() < 1e-6 => write!(into, "{value:e}"),
            Value::Double(value) => write!(into, "{value}"),
            Value::Bytes(bytes) => write!(into, "{quote}{}{quote}", BASE64_STANDARD.encode(cut(bytes))),
            Value::Array(array) => {
                let elements = fields(array, ELEMENTS).map(|element| Ok((None, Value::read(element?)?)));
                return write_elements(*b"[]", elements, into, depth, bytes_max);
            }
            Value::Map(map) => {
                // Each entry takes at least four bytes of text.
                let entries = fields(map, ELEMENTS).take(bytes_max / 4 + 1).map(|entry| read(entry?));
                let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
                entries.sort_by_key(|(name, _)| *name);
                let elements = entries.into_iter().map(|(name, value)| Ok((Some(name), value)));
                return write_elements(*b"{}", elements, into, depth, bytes_max);
            }
        };
        Ok(())
    }
}

fn write_elements<'a>(
    [open, close]: [u8; 2],
    elements: impl Iterator<Item = Result<(Option<&'a [u8]>, Value<'a>), Malformed>>,
    into: &mut Vec<u8>,
    depth: usize,
    bytes_max: usize,
) -> Result<(), Refusal> {
    into.push(open);
    for (index, element) in elements.enumerate() {
        let (name, value) = element?;
        if into.len() > bytes_max {
            break;
        }
        if index > 0 {
            into.push(b',');
        }
        if let Some(name) = name {
            Value::String(name).write(into, depth + 1, bytes_max)?;
            into.push(b':');
        }
        value.write(into, depth + 1, bytes_max)?;
    }
    into.push(close);
    Ok(())
}

/// Collects the labels of a point or of `target_info`.
pub(super) struct Labeler<'a> {
    pub set: LabelSet<'a>,
    options: &'a Options<'a>,
    limits: &'a Limits,
    name: Vec<u8>,
    value: Vec<u8>,
}

impl<'a> Labeler<'a> {
    pub fn new(options: &'a Options<'a>, limits: &'a Limits) -> Labeler<'a> {
        Labeler { set: LabelSet::default(), options, limits, name: Vec::new(), value: Vec::new() }
    }

    /// Adds an attribute. The values of attributes that get the same label name are joined.
    #[inline]
    pub fn add(&mut self, (attribute, value): (&'a [u8], Value<'a>)) -> Result<(), Fault> {
        let value = value.text(&mut self.value, self.limits)?;
        self.limits
            .check_label(attribute, value)
            .map_err(|why| Fault::Attribute(crate::series::Quoted(attribute).to_string(), why))?;
        let name = names::label(attribute, self.options, &mut self.name)?;
        self.set.push(name, value, Rank::Joined(attribute));
        Ok(self.limits.check_label_count(self.set.len())?)
    }
}
