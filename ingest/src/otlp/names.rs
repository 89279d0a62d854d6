//! Translates metric and attribute names, as Prometheus's `otlptranslator` does.

use super::{Fault, Options};
use crate::series::Quoted;

/// A metric's unit in words, such as `bytes` per `second`. An absent part is empty.
pub(super) struct Unit<'a> {
    main: &'a [u8],
    per: &'a [u8],
}

impl<'a> Unit<'a> {
    /// Parses a UCUM unit. Annotations in braces are dropped, and unknown units are kept.
    pub fn parse(unit: &'a [u8]) -> Unit<'a> {
        let mut parts = unit.splitn(2, |byte| *byte == b'/').map(<[u8]>::trim_ascii);
        let mut next = || parts.next().filter(|part| !part.iter().any(|byte| b"{}".contains(byte)));
        let main: &[u8] = match next().unwrap_or_default() {
            b"d" => b"days",
            b"h" => b"hours",
            b"min" => b"minutes",
            b"s" => b"seconds",
            b"ms" => b"milliseconds",
            b"us" => b"microseconds",
            b"ns" => b"nanoseconds",
            b"By" => b"bytes",
            b"KiBy" => b"kibibytes",
            b"MiBy" => b"mebibytes",
            b"GiBy" => b"gibibytes",
            b"TiBy" => b"tibibytes",
            b"KBy" => b"kilobytes",
            b"MBy" => b"megabytes",
            b"GBy" => b"gigabytes",
            b"TBy" => b"terabytes",
            b"m" => b"meters",
            b"V" => b"volts",
            b"A" => b"amperes",
            b"J" => b"joules",
            b"W" => b"watts",
            b"g" => b"grams",
            b"Cel" => b"celsius",
            b"Hz" => b"hertz",
            b"%" => b"percent",
            b"1" => b"",
            other => other,
        };
        let per: &[u8] = match next().unwrap_or_default() {
            b"s" => b"second",
            b"m" => b"minute",
            b"h" => b"hour",
            b"d" => b"day",
            b"w" => b"week",
            b"mo" => b"month",
            b"y" => b"year",
            other => other,
        };
        Unit { main, per }
    }

    /// Returns the unit for a metric's metadata.
    pub fn text(&self) -> Vec<u8> {
        let mut text = Vec::new();
        words(self.main).for_each(|word| append(&mut text, word));
        self.append_per(&mut text);
        text
    }

    fn append_per(&self, into: &mut Vec<u8>) {
        if words(self.per).next().is_some() {
            append(into, b"per");
            words(self.per).for_each(|word| append(into, word));
        }
    }
}

fn is_legacy(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || *byte == b':'
}

fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| !is_legacy(byte)).filter(|word| !word.is_empty())
}

fn append(name: &mut Vec<u8>, word: &[u8]) {
    if !name.is_empty() {
        name.push(b'_');
    }
    name.extend_from_slice(word);
}

/// Replaces the content of `into` with a metric's name. `last` is the suffix for its type, or empty.
pub(super) fn metric(
    name: &[u8],
    unit: &Unit,
    last: &[u8],
    options: &Options,
    into: &mut Vec<u8>,
) -> Result<(), Fault> {
    into.clear();
    match (options.escape_names, options.add_suffixes) {
        (true, true) => escaped_with_suffixes(name, unit, last, into),
        (true, false) => {
            let parts = name.split(|byte| !is_legacy(byte) && *byte != b'_');
            parts.filter(|part| !part.is_empty()).for_each(|part| append(into, part));
        }
        (false, true) => with_suffixes(name, unit, last, into),
        (false, false) => into.extend_from_slice(name),
    }
    if name.is_empty() || options.escape_names && words(into).next().is_none() {
        return Err(Fault::MetricName);
    }
    if options.escape_names && into.first().is_some_and(u8::is_ascii_digit) {
        into.insert(0, b'_');
    }
    Ok(())
}

fn escaped_with_suffixes(name: &[u8], unit: &Unit, last: &[u8], into: &mut Vec<u8>) {
    words(name).filter(|word| *word != last).for_each(|word| append(into, word));
    // Prometheus keeps the underscore that replaces a unit's last character, unless a second part follows.
    let is_open = unit.main.last().is_some_and(|byte| !is_legacy(byte));
    let mut main = words(unit.main);
    let is_known = match (main.next(), main.next()) {
        (None, _) => true,
        (Some(only), None) => !is_open && (only == last || words(name).any(|word| word == only)),
        _ => false,
    };
    if !is_known {
        words(unit.main).for_each(|word| append(into, word));
        if is_open && words(unit.per).next().is_none() {
            into.push(b'_');
        }
    }
    unit.append_per(into);
    if !last.is_empty() {
        append(into, last);
    }
}

fn with_suffixes(name: &[u8], unit: &Unit, last: &[u8], into: &mut Vec<u8>) {
    let mut stem = without_word(name, last).unwrap_or(name);
    if !unit.per.is_empty() {
        let before = stem.strip_suffix(unit.per).and_then(|rest| rest.strip_suffix(b"_"));
        stem = before.and_then(|rest| without_word(rest, b"per")).unwrap_or(stem);
    }
    into.extend_from_slice(stem);
    if !stem.ends_with(unit.main) {
        append(into, unit.main);
    }
    if !unit.per.is_empty() {
        append(into, b"per");
        append(into, unit.per);
    }
    if !last.is_empty() {
        append(into, last);
    }
}

/// Strips a final `word` together with the punctuation before it.
fn without_word<'a>(name: &'a [u8], word: &[u8]) -> Option<&'a [u8]> {
    let (delimiter, stem) = name.strip_suffix(word)?.split_last()?;
    let is_word = delimiter.is_ascii() && !delimiter.is_ascii_alphanumeric();
    (is_word && !word.is_empty() && !stem.is_empty()).then_some(stem)
}

/// Returns the label name for an attribute. It is built in `scratch` if it differs.
#[inline]
pub(super) fn label<'a>(
    name: &'a [u8],
    options: &Options,
    scratch: &'a mut Vec<u8>,
) -> Result<&'a [u8], Fault> {
    #[expect(clippy::indexing_slicing, reason = "evaluated at compile time")]
    const IS_PLAIN: [bool; 256] = {
        let (mut table, mut byte) = ([false; 256], 0u8);
        while byte.is_ascii() {
            table[byte as usize] = byte.is_ascii_alphanumeric() || byte == b'_';
            byte += 1;
        }
        table
    };
    let is_plain = || {
        name.first().is_some_and(u8::is_ascii_alphabetic)
            && name.iter().all(|byte| IS_PLAIN.get(usize::from(*byte)) == Some(&true))
    };
    let label = if !options.escape_names || is_plain() {
        name
    } else {
        scratch.clear();
        // Skipping the continuation bytes of UTF-8 yields one underscore per character.
        let characters = name.iter().filter(|byte| **byte & 0xc0 != 0x80);
        scratch.extend(characters.map(|byte| if byte.is_ascii_alphanumeric() { *byte } else { b'_' }));
        let prefix: &[u8] = match scratch.as_slice() {
            [b'0'..=b'9', ..] => b"key_",
            [b'_', rest @ ..] if !rest.starts_with(b"_") => b"key",
            _ => b"",
        };
        if !prefix.is_empty() {
            scratch.splice(..0, prefix.iter().copied());
        }
        scratch
    };
    if label.iter().all(|byte| *byte == b'_') {
        return Err(Fault::AttributeName(Quoted(name).to_string()));
    }
    Ok(label)
}
