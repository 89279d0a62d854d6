//! Validation and canonicalization of label bytes. Series that the sink already knows skip this step.

use crate::Limits;
use crate::limits::Exceeded;
use crate::problems::Reason;
use crate::remote_write::wire::{Cursor, Malformed, len};
use model::labels::{self, METRIC_NAME};
use std::fmt;

/// Key of the `labels` field in remote write 1, whose encoding is also the canonical form.
const LABEL: u32 = len(1);
const NAME: u32 = len(1);
const VALUE: u32 = len(2);

/// The reason why a label set is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Malformed(Malformed),
    Invalid,
    Duplicate(String),
    Limit(Exceeded),
    TooLarge,
}

impl Fault {
    pub fn reason(&self) -> Reason {
        match self {
            Fault::Malformed(_) => Reason::Malformed,
            Fault::Invalid => Reason::InvalidLabels,
            Fault::Duplicate(_) => Reason::DuplicateLabel,
            Fault::Limit(_) | Fault::TooLarge => Reason::Limit,
        }
    }

    /// Returns the message for the sender. Invalid and duplicate labels are worded as in Prometheus.
    pub fn message(&self, raw: &[u8]) -> String {
        let text = Text(raw);
        match self {
            Fault::Malformed(malformed) => format!("malformed labels of a series: {malformed}"),
            Fault::Invalid => format!("invalid metric name or labels, got {text}"),
            Fault::Duplicate(name) => {
                format!("invalid labels for series, labels {text}, duplicated label {name}")
            }
            Fault::Limit(exceeded) => format!("{exceeded} for series {text}"),
            Fault::TooLarge => {
                format!("the request is too large to store series {text}; send smaller requests")
            }
        }
    }
}

/// Iterates over wire-encoded labels in input order, accepting any valid protobuf encoding.
pub(crate) fn pairs(raw: &[u8]) -> impl Iterator<Item = Result<(&[u8], &[u8]), Malformed>> {
    let mut cursor = Cursor::new(raw);
    std::iter::from_fn(move || {
        if cursor.is_done() {
            return None;
        }
        let label = label(&mut cursor);
        if label.is_err() {
            cursor = Cursor::new(&[]);
        }
        Some(label)
    })
}

fn label<'a>(cursor: &mut Cursor<'a>) -> Result<(&'a [u8], &'a [u8]), Malformed> {
    let key = cursor.key()?;
    if key != LABEL {
        return Err(cursor.wrong_type(key));
    }
    label_fields(cursor.message()?, 0b110)
}

/// Reads the name and value of a `Label` message. For `known`, see [`Cursor::unknown`].
#[inline]
pub(crate) fn label_fields(mut label: Cursor<'_>, known: u32) -> Result<(&[u8], &[u8]), Malformed> {
    let (mut name, mut value) = (&[][..], &[][..]);
    while !label.is_done() {
        match label.key()? {
            NAME => name = label.bytes()?,
            VALUE => value = label.bytes()?,
            key => label.unknown(key, known)?,
        }
    }
    Ok((name, value))
}

/// Returns whether the labels can be stored unchanged. This single pass is the fast path for almost all series.
fn is_valid_canonical(raw: &[u8], limits: &Limits) -> bool {
    let (mut count, mut is_named) = (0, false);
    let is_within = |name: &[u8], value: &[u8]| {
        count += 1;
        is_named |= name == METRIC_NAME.as_bytes();
        (1..=limits.label_name_bytes_max).contains(&name.len()) && value.len() <= limits.label_value_bytes_max
    };
    labels::is_canonical_and(raw, is_within) && is_named && count <= limits.labels_max
}

/// Validates the labels of a series before it is created. Returns `None` if `raw` is canonical, and otherwise the bytes
/// to use instead, which are built in `canonical`: sorted and without empty values.
pub(crate) fn check<'a>(
    raw: &[u8],
    canonical: &'a mut Vec<u8>,
    limits: &Limits,
) -> Result<Option<&'a [u8]>, Fault> {
    if is_valid_canonical(raw, limits) {
        return Ok(None);
    }
    canonical.clear();
    let mut found: Vec<(&[u8], &[u8])> = Vec::with_capacity(16);
    // Labels beyond the limit are only counted, not collected, to save memory on a huge label set.
    let (mut count, mut has_empty_name) = (0usize, false);
    for pair in pairs(raw) {
        let (name, value) = pair.map_err(Fault::Malformed)?;
        if !value.is_empty() {
            count += 1;
            if count <= limits.labels_max {
                found.push((name, value));
            }
        }
        // A label without a name is invalid even if its empty value would have been dropped.
        has_empty_name |= name.is_empty();
    }
    let utf8 = |bytes: &[u8]| std::str::from_utf8(bytes).is_ok();
    let named = found.iter().any(|(name, _)| *name == METRIC_NAME.as_bytes());
    let over = count > limits.labels_max;
    if (!named && !over) || has_empty_name || !found.iter().all(|(n, v)| utf8(n) && utf8(v)) {
        return Err(Fault::Invalid);
    }
    limits.check_label_count(count).map_err(Fault::Limit)?;
    let sorted = found.is_sorted_by(|a, b| a.0 < b.0);
    if !sorted {
        found.sort_by(|a, b| a.0.cmp(b.0));
        if let Some([twice, _]) = found.array_windows::<2>().find(|[a, b]| a.0 == b.0) {
            return Err(Fault::Duplicate(String::from_utf8_lossy(twice.0).into_owned()));
        }
    }
    found.iter().try_for_each(|(name, value)| limits.check_label(name, value)).map_err(Fault::Limit)?;
    for (name, value) in &found {
        labels::push(canonical, name, value);
    }
    // Comparing bytes also catches other non-canonical encodings: overlong lengths, unknown fields, value before name.
    Ok((canonical != raw).then_some(canonical.as_slice()))
}

/// Displays wire-encoded labels, sorted, as in Prometheus's errors: `{__name__="up", job="x"}`. Long label sets are
/// truncated, and invalid UTF-8 is escaped.
pub(crate) struct Text<'a>(pub &'a [u8]);

/// Maximum number of labels shown in a message.
const SHOWN_MAX: usize = 100;

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown: Vec<_> =
            pairs(self.0).map_while(Result::ok).filter(|p| !p.1.is_empty()).take(SHOWN_MAX).collect();
        shown.sort_by_key(|p| p.0);
        f.write_str("{")?;
        for (i, (name, value)) in shown.iter().enumerate() {
            if i > 0 {
                f.write_str(", ")?;
            }
            match std::str::from_utf8(name) {
                Ok(legacy) if labels::is_legacy_name(legacy, false) => f.write_str(legacy)?,
                _ => quoted(f, name)?,
            }
            f.write_str("=")?;
            quoted(f, value)?;
        }
        f.write_str("}")
    }
}

/// Maximum number of bytes shown of a label name or value.
const SHOWN_BYTES_MAX: usize = 512;

/// Displays bytes in double quotes, escaped and truncated for use in a message.
pub(crate) struct Quoted<'a>(pub &'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        quoted(f, self.0)
    }
}

fn quoted(f: &mut fmt::Formatter<'_>, bytes: &[u8]) -> fmt::Result {
    let cut = bytes.get(..SHOWN_BYTES_MAX).unwrap_or(bytes);
    f.write_str("\"")?;
    for chunk in cut.utf8_chunks() {
        let inner = labels::Quoted(chunk.valid()).to_string();
        f.write_str(inner.get(1..inner.len() - 1).unwrap_or_default())?;
        for byte in chunk.invalid() {
            write!(f, "\\x{byte:02x}")?;
        }
    }
    f.write_str(if cut.len() < bytes.len() { "…\"" } else { "\"" })
}
