//! Deserializes sample values and timestamps, including special values such as NaN and infinity.

use crate::exposition::{NORMAL_NAN, time};
use serde::de::{Deserialize, Deserializer, Error, Unexpected, Visitor};
use std::fmt;

pub(super) struct Number(pub f64);

/// A timestamp in milliseconds. Seconds are detected as in the text format, and whole floats such as `5.0` are allowed.
pub(super) struct Millis(pub i64);

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Number, D::Error> {
        struct Value;
        impl Visitor<'_> for Value {
            type Value = Number;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number, null, \"NaN\", \"Infinity\" or \"-Infinity\"")
            }
            fn visit_f64<E>(self, value: f64) -> Result<Number, E> {
                Ok(Number(value))
            }
            fn visit_i64<E>(self, value: i64) -> Result<Number, E> {
                Ok(Number(value as f64))
            }
            fn visit_u64<E>(self, value: u64) -> Result<Number, E> {
                Ok(Number(value as f64))
            }
            fn visit_unit<E>(self) -> Result<Number, E> {
                Ok(Number(model::value::stale()))
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Number, E> {
                // Rust's float parser accepts `inf`, `infinity` and `nan` in any letter case.
                let value: f64 = text.parse().map_err(|_| E::invalid_value(Unexpected::Str(text), &self))?;
                Ok(Number(if value.is_nan() { NORMAL_NAN } else { value }))
            }
        }
        deserializer.deserialize_any(Value)
    }
}

impl<'de> Deserialize<'de> for Millis {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Millis, D::Error> {
        struct Value;
        impl Visitor<'_> for Value {
            type Value = Millis;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a timestamp in whole milliseconds")
            }
            fn visit_i64<E>(self, value: i64) -> Result<Millis, E> {
                Ok(Millis(time::likely(value)))
            }
            fn visit_u64<E: Error>(self, value: u64) -> Result<Millis, E> {
                i64::try_from(value)
                    .map(|value| Millis(time::likely(value)))
                    .map_err(|_| E::invalid_value(Unexpected::Unsigned(value), &self))
            }
            fn visit_f64<E: Error>(self, value: f64) -> Result<Millis, E> {
                // Above 2^53, a float cannot represent every millisecond.
                match value.fract() == 0.0 && value.abs() < 9e15 {
                    true => Ok(Millis(time::likely(value as i64))),
                    false => Err(E::invalid_value(Unexpected::Float(value), &self)),
                }
            }
        }
        deserializer.deserialize_any(Value)
    }
}

/// Rewrites bare `NaN`, `+Inf`, `-Inf` and Python's `Infinity` and `-Infinity` in a line as valid JSON. Also returns
/// whether there was a `NaN`.
pub(super) fn to_valid_json(line: &str) -> (String, bool) {
    let mut has_nan = false;
    let mut out = String::with_capacity(line.len() + 64);
    // Track unescaped quotes so that the contents of strings are left unchanged.
    let (mut is_text, mut is_escaped) = (false, false);
    let mut rest = line;
    while let Some(letter) = rest.chars().next() {
        let word = ["NaN", "-Infinity", "Infinity", "+Inf", "-Inf"]
            .into_iter()
            .find(|word| !is_text && rest.starts_with(word));
        let taken = match word {
            Some(word) => {
                has_nan |= word == "NaN";
                out.push_str(match word {
                    // In the VictoriaMetrics releases that wrote a bare NaN, it was always a stale marker.
                    "NaN" => "null",
                    "-Inf" | "-Infinity" => "\"-inf\"",
                    _ => "\"inf\"",
                });
                word.len()
            }
            None => {
                out.push(letter);
                is_text ^= letter == '"' && !is_escaped;
                is_escaped = letter == '\\' && !is_escaped;
                letter.len_utf8()
            }
        };
        rest = rest.get(taken..).unwrap_or_default();
    }
    (out, has_nan)
}
