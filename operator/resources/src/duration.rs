//! Durations in a spec, such as `90s`, `15m`, `24h`, `1h30m` and `7d`.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

/// The syntax of [`Span`], as a pattern for the CRD schema.
const PATTERN: &str = "^(0|([0-9]{1,9}(ms|s|m|h|d))+)$";
/// Maximum length of a duration string. It is short enough that the sum of the parts cannot overflow.
const LENGTH_MAX: usize = 32;
const DAY: u64 = 86_400_000;
const UNITS: [(&str, u64); 5] = [("d", DAY), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// A duration in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(pub u64);

impl Span {
    pub const fn seconds(seconds: u64) -> Span {
        Span(seconds * 1000)
    }

    pub const fn minutes(minutes: u64) -> Span {
        Span::seconds(60 * minutes)
    }

    pub const fn hours(hours: u64) -> Span {
        Span::minutes(60 * hours)
    }

    /// Parses a namespace's retention, which may also use weeks and years.
    pub fn retention(text: &str) -> Option<Span> {
        Span::parse(text, &[("w", 7 * DAY), ("y", 365 * DAY)])
    }

    fn parse(text: &str, extra_units: &[(&str, u64)]) -> Option<Span> {
        let (mut rest, mut total) = (text, 0u64);
        while !rest.is_empty() {
            let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
            let (unit, after) =
                after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
            let unit = UNITS.iter().chain(extra_units).find(|(name, _)| *name == unit)?.1;
            total = total.checked_add(number.parse::<u64>().ok()?.checked_mul(unit)?)?;
            rest = after;
        }
        (!text.is_empty()).then_some(Span(total))
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Span, String> {
        let span = if text == "0" { Some(Span(0)) } else { Span::parse(text, &[]) };
        span.ok_or_else(|| format!("{text:?} is not a duration such as 90s, 15m or 1h30m"))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.0;
        if rest == 0 {
            return f.write_str("0s");
        }
        for (name, unit) in UNITS {
            if rest >= unit {
                write!(f, "{}{name}", rest / unit)?;
                rest %= unit;
            }
        }
        Ok(())
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Span, D::Error> {
        Cow::<str>::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

impl JsonSchema for Span {
    fn schema_name() -> Cow<'static, str> {
        "Duration".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "maxLength": LENGTH_MAX, "pattern": PATTERN })
    }
}

/// A grace period: a duration, or `Never`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grace {
    /// The operator never acts automatically.
    Never,
    #[serde(untagged)]
    After(Span),
}

impl JsonSchema for Grace {
    fn schema_name() -> Cow<'static, str> {
        "Grace".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "maxLength": LENGTH_MAX, "pattern": PATTERN.replace("^(", "^(Never|") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_round_trip() {
        for (text, ms, printed) in [
            ("90s", 90_000, "1m30s"),
            ("15m", 900_000, "15m"),
            ("24h", 86_400_000, "1d"),
            ("1h30m", 5_400_000, "1h30m"),
            ("0", 0, "0s"),
            ("250ms", 250, "250ms"),
        ] {
            let span: Span = text.parse().unwrap();
            assert_eq!((span, span.to_string().as_str()), (Span(ms), printed));
            assert_eq!(printed.parse(), Ok(span));
        }
        for wrong in ["", "5", "h", "-1s", "1 h", "1w", "99999999999999999999s", "1.5h"] {
            assert!(wrong.parse::<Span>().is_err(), "{wrong}");
        }
    }
}
