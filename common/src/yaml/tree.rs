//! A document whose keys are settings, with each scalar as it was written.

use super::{Error, parse_with};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Spanned;
use std::fmt;

#[derive(Debug)]
pub struct Entry {
    pub key: String,
    /// Line number of the key, starting at 1.
    pub line: u64,
    pub value: Value,
}

#[derive(Debug)]
pub enum Value {
    Empty,
    /// `inferred` is the boolean or number that YAML 1.1 sees in `text`, such as `false` in `off`, or else `text`.
    Scalar {
        text: String,
        inferred: String,
    },
    List(Vec<Value>),
    Map(Vec<Entry>),
}

/// Parses a map. `name` is the file name for error messages.
pub fn entries(name: &str, text: &str) -> Result<Vec<Entry>, Error> {
    // The parser keeps a scalar's text only when asked for a string, so a first pass finds the scalars.
    let shape = parse_with(name, text, Reader(None))?;
    // The second pass fails for an explicit type, as in `!!int 1`.
    match parse_with(name, text, Reader(Some(&shape))).unwrap_or(shape) {
        Value::Map(entries) => Ok(entries),
        Value::Empty => Ok(Vec::new()),
        _ => Err(Error { place: name.to_owned(), what: "expected `key: value` lines".to_owned() }),
    }
}

impl Entry {
    /// Returns the entries with a value below this one, with dotted keys. The map of a key that `takes_map` stays whole.
    pub fn flatten(self, takes_map: fn(&str) -> bool) -> Vec<Entry> {
        match self.value {
            Value::Map(entries) if !takes_map(&self.key) => entries
                .into_iter()
                .flat_map(|entry| {
                    Entry { key: format!("{}.{}", self.key, entry.key), ..entry }.flatten(takes_map)
                })
                .collect(),
            // In braces, `key:value` without a space is a key without a value. Keep it, so that it is refused.
            Value::Empty if !self.key.contains(':') => Vec::new(),
            _ => vec![self],
        }
    }
}

impl Value {
    /// Returns the text of a scalar. The error follows the key in a message.
    pub fn text(&self) -> Result<&str, &'static str> {
        match self {
            Value::Empty => Ok(""),
            Value::Scalar { text, .. } => Ok(text),
            Value::List(_) | Value::Map(_) => Err("takes no list or map here, but a single value"),
        }
    }

    /// Returns the items of a list, or those of a map with `separator` between key and value.
    pub fn items(&self, separator: char) -> Result<Vec<String>, &'static str> {
        match self {
            Value::List(items) => {
                Ok(items.iter().map(|item| item.items(separator)).collect::<Result<Vec<_>, _>>()?.concat())
            }
            Value::Map(entries) => {
                entries.iter().map(|one| Ok(format!("{}{separator}{}", one.key, one.value.text()?))).collect()
            }
            Value::Empty => Ok(Vec::new()),
            Value::Scalar { text, .. } => Ok(vec![text.clone()]),
        }
    }
}

/// Reads a value, given the result of the first pass if there was one.
struct Reader<'a>(Option<&'a Value>);

impl Reader<'_> {
    fn child(&self, index: usize) -> Reader<'_> {
        Reader(match self.0 {
            Some(Value::List(items)) => items.get(index),
            Some(Value::Map(entries)) => entries.get(index).map(|entry| &entry.value),
            _ => None,
        })
    }
}

fn scalar<E>(value: impl ToString) -> Result<Value, E> {
    Ok(Value::Scalar { text: value.to_string(), inferred: value.to_string() })
}

/// Returns whether `text` is an integer of more than 64 bits with a prefix such as `0x`. Released versions keep its text.
fn is_wide_with_radix(text: &str, inferred: &str) -> bool {
    let has_radix = matches!(
        text.trim_start_matches(['+', '-']).as_bytes(),
        [b'0', b'x' | b'X' | b'o' | b'O' | b'b' | b'B', ..]
    );
    has_radix && inferred.parse::<u64>().is_err() && inferred.parse::<i64>().is_err()
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        match self.0 {
            Some(Value::Scalar { inferred, .. }) => {
                let text = String::deserialize(from)?;
                let inferred = if is_wide_with_radix(&text, inferred) { &text } else { inferred }.clone();
                Ok(Value::Scalar { text, inferred })
            }
            _ => from.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value, a list or a group of keys")
    }
    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        scalar(value)
    }
    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        scalar(value)
    }
    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        scalar(value)
    }
    // Released versions infer a float from an integer of more than 64 bits.
    fn visit_i128<E>(self, value: i128) -> Result<Value, E> {
        scalar(value as f64)
    }
    fn visit_u128<E>(self, value: u128) -> Result<Value, E> {
        scalar(value as f64)
    }
    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        scalar(value)
    }
    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        scalar(value)
    }
    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Empty)
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element_seed(self.child(items.len()))? {
            items.push(item);
        }
        Ok(Value::List(items))
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = map.next_key::<Spanned<String>>()? {
            let value = map.next_value_seed(self.child(entries.len()))?;
            entries.push(Entry { line: key.referenced.line(), key: key.value, value });
        }
        Ok(Value::Map(entries))
    }
}
