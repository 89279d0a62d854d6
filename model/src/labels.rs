//! Label sets and their canonical encoding.
//!
//! ```text
//! labels := label*                      sorted by name (bytewise), names unique, no empty value
//! label  := 0x0a len(pair) pair         len: varint
//! pair   := 0x0a len(name) name 0x12 len(value) value
//! ```
//!
//! This is exactly the remote write 1.0 encoding of the `labels` field of a `TimeSeries`. The labels of a well-formed
//! request can therefore be hashed in place, and a known series is found without parsing them.
//!
//! Only the [label of a namespace](crate::namespace) has an empty name.

use crate::varint;
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// The label that holds the metric's name.
pub const METRIC_NAME: &str = "__name__";

const LABEL_TAG: u8 = 0x0a;
const NAME_TAG: u8 = 0x0a;
const VALUE_TAG: u8 = 0x12;

/// An immutable label set in canonical form; cheap to clone.
///
/// Ordered as in Prometheus: label by label, name before value, and a prefix sorts first.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Labels(Arc<[u8]>);

impl Default for Labels {
    fn default() -> Self {
        Labels(Arc::from([]))
    }
}

/// The reason why a label set is invalid. The messages match those of Prometheus where it has an equivalent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// The bytes are not a valid encoding.
    #[error("malformed label bytes")]
    Malformed,
    #[error("label name or value is not valid UTF-8")]
    NotUtf8,
    #[error("empty label name")]
    EmptyName,
    /// This label name occurs more than once.
    #[error("duplicated label {0}")]
    Duplicate(String),
}

/// Appends one label in canonical form. The caller must append labels in name order.
#[inline]
pub fn push(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    let pair = 2 + varint_len(name.len()) + name.len() + varint_len(value.len()) + value.len();
    out.push(LABEL_TAG);
    varint::put(out, pair as u64);
    out.push(NAME_TAG);
    varint::put(out, name.len() as u64);
    out.extend_from_slice(name);
    out.push(VALUE_TAG);
    varint::put(out, value.len() as u64);
    out.extend_from_slice(value);
}

/// Appends the first label of `canonical`, with `rest` in place of all but the first `kept` bytes of its value. Returns
/// the labels after it, or `None` if there is no such label.
#[inline]
pub fn push_changed<'a>(
    out: &mut Vec<u8>,
    canonical: &'a [u8],
    kept: usize,
    rest: &[u8],
) -> Option<&'a [u8]> {
    let (name, value, after) = take_pair(canonical)?;
    let start = value.get(..kept)?;
    let header = canonical.len() - after.len() - value.len();
    let pair = 4 + name.len() + kept + rest.len();

    // If every length takes one byte, as in nearly all labels, the old bytes need only two corrections.
    if header == 6 + name.len() && pair < 0x80 {
        let at = out.len();
        out.extend_from_slice(&canonical[..header + kept]);
        out.extend_from_slice(rest);
        out[at + 1] = pair as u8;
        out[at + header - 1] = (kept + rest.len()) as u8;
    } else {
        push(out, name, &[start, rest].concat());
    }
    Some(after)
}

#[inline]
fn varint_len(value: usize) -> usize {
    (64 - (value as u64 | 1).leading_zeros() as usize).div_ceil(7)
}

/// Returns whether `bytes` are canonical: minimally encoded, valid UTF-8, strictly sorted by name, and without empty
/// values.
pub fn is_canonical(bytes: &[u8]) -> bool {
    is_canonical_and(bytes, |_, _| true)
}

/// Returns whether `bytes` are canonical and `accepts(name, value)` holds for every label.
#[inline]
pub fn is_canonical_and(bytes: &[u8], mut accepts: impl FnMut(&[u8], &[u8]) -> bool) -> bool {
    // Labels are nearly always ASCII, and checking that once is much faster than validating each name and value.
    let is_ascii = bytes.is_ascii();
    let is_text = |bytes| is_ascii || std::str::from_utf8(bytes).is_ok();
    let mut rest = bytes;
    let mut previous: Option<&[u8]> = None;
    while !rest.is_empty() {
        let Some((name, value, after)) = take_pair(rest) else { return false };
        let shortest =
            1 + varint_len(2 + varint_len(name.len()) + name.len() + varint_len(value.len()) + value.len());
        let body = 2 + varint_len(name.len()) + name.len() + varint_len(value.len()) + value.len();
        if rest.len() - after.len() != shortest + body
            || value.is_empty()
            || previous.is_some_and(|previous| name.iter().le(previous))
            || !is_text(name)
            || !is_text(value)
            || !accepts(name, value)
        {
            return false;
        }
        previous = Some(name);
        rest = after;
    }
    true
}

/// Parses the first label into name, value and remaining bytes. Accepts only the canonical field order.
#[inline(always)]
pub fn take_pair(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (&tag, rest) = bytes.split_first()?;
    let (len, rest) = varint::take(rest)?;
    let (pair, after) = rest.split_at_checked(usize::try_from(len).ok()?)?;
    if tag != LABEL_TAG {
        return None;
    }
    let (&tag, pair) = pair.split_first()?;
    let (len, pair) = varint::take(pair)?;
    let (name, pair) = pair.split_at_checked(usize::try_from(len).ok()?)?;
    if tag != NAME_TAG {
        return None;
    }
    let (&tag, pair) = pair.split_first()?;
    let (len, pair) = varint::take(pair)?;
    if tag != VALUE_TAG || usize::try_from(len).ok()? != pair.len() {
        return None;
    }
    Some((name, pair, after))
}

/// Iterator over the names and values in canonical label bytes.
#[derive(Clone)]
pub struct Iter<'a>(&'a [u8]);

impl<'a> Iter<'a> {
    /// Creates an iterator over bytes that must be canonical.
    pub fn new(canonical: &'a [u8]) -> Iter<'a> {
        Iter(canonical)
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a str, &'a str);

    fn next(&mut self) -> Option<Self::Item> {
        let mut pairs = Pairs(self.0);
        let (name, value) = pairs.next()?;
        self.0 = pairs.0;
        Some((text(name), text(value)))
    }
}

/// Like [`Iter`], but yields bytes and skips UTF-8 validation. Sufficient for comparisons, as strings sort bytewise.
pub struct Pairs<'a>(&'a [u8]);

impl<'a> Pairs<'a> {
    /// Creates an iterator over bytes that must be canonical.
    pub fn new(canonical: &'a [u8]) -> Pairs<'a> {
        Pairs(canonical)
    }
}

impl<'a> Iterator for Pairs<'a> {
    type Item = (&'a [u8], &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let (name, value, rest) = take_pair(self.0).expect("BUG: label bytes are not canonical");
        self.0 = rest;
        Some((name, value))
    }
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("BUG: label bytes are not UTF-8")
}

impl Labels {
    /// Returns the memory that a separate copy takes, in bytes.
    pub fn memory(&self) -> usize {
        size_of::<Labels>() + 32 + self.0.len()
    }

    /// Copies bytes that must be canonical ([`is_canonical`]). Only debug builds check this.
    pub fn from_canonical(bytes: &[u8]) -> Labels {
        debug_assert!(is_canonical(bytes), "BUG: label bytes are not canonical");
        Labels(Arc::from(bytes))
    }

    /// Sorts the pairs and drops those with an empty value, as Prometheus's receiver does.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Labels, Invalid> {
        let mut pairs: Vec<(&str, &str)> = pairs.into_iter().collect();
        pairs.sort_by(|a, b| a.0.cmp(b.0));
        if let Some(twice) = pairs.windows(2).find(|w| w[0].0 == w[1].0) {
            return Err(Invalid::Duplicate(twice[0].0.to_string()));
        }
        let mut bytes = Vec::with_capacity(pairs.iter().map(|(n, v)| n.len() + v.len() + 8).sum());
        for (name, value) in pairs {
            if name.is_empty() {
                return Err(Invalid::EmptyName);
            }
            if !value.is_empty() {
                push(&mut bytes, name.as_bytes(), value.as_bytes());
            }
        }
        Ok(Labels(Arc::from(bytes)))
    }

    /// Returns the canonical bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Iterates over the labels in name order.
    pub fn iter(&self) -> Iter<'_> {
        Iter(&self.0)
    }

    /// Returns the value of the label `name`, if present.
    pub fn get(&self, name: &str) -> Option<&str> {
        Pairs(&self.0).find(|(n, _)| *n == name.as_bytes()).map(|(_, v)| text(v))
    }

    /// Returns the value of the `__name__` label, if present.
    pub fn metric_name(&self) -> Option<&str> {
        self.get(METRIC_NAME)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a copy with only the labels whose name satisfies `keep`.
    pub fn retain_names(&self, mut keep: impl FnMut(&[u8]) -> bool) -> Labels {
        let (mut bytes, mut pairs) = (Vec::with_capacity(self.0.len()), Pairs(&self.0));
        let mut rest = pairs.0;
        while let Some((name, _)) = pairs.next() {
            if keep(name) {
                bytes.extend_from_slice(&rest[..rest.len() - pairs.0.len()]);
            }
            rest = pairs.0;
        }
        if bytes.len() == self.0.len() { self.clone() } else { Labels(Arc::from(bytes)) }
    }

    /// Returns a copy with the label `name` set to `value`, or removed if `value` is empty.
    pub fn with(&self, name: &str, value: &str) -> Labels {
        let mut bytes = Vec::with_capacity(self.0.len() + name.len() + value.len() + 8);
        let mut pending = (!value.is_empty()).then_some(());
        for (n, v) in self.iter() {
            if pending.is_some() && n >= name {
                push(&mut bytes, name.as_bytes(), value.as_bytes());
                pending = None;
            }
            if n != name {
                push(&mut bytes, n.as_bytes(), v.as_bytes());
            }
        }
        if pending.is_some() {
            push(&mut bytes, name.as_bytes(), value.as_bytes());
        }
        Labels(Arc::from(bytes))
    }
}

impl PartialOrd for Labels {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Labels {
    fn cmp(&self, other: &Self) -> Ordering {
        let shared = shared_labels_len(&self.0, &other.0);
        Pairs(&self.0[shared..]).cmp(Pairs(&other.0[shared..]))
    }
}

/// Returns the length in bytes of the whole labels that both sets start with. It compares 8 bytes at a time, so it may
/// miss the last shared label.
fn shared_labels_len(a: &[u8], b: &[u8]) -> usize {
    let words = a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0);
    let equal = &a[..8 * words.take_while(|(a, b)| a == b).count()];
    let skip_label = |rest: &&[u8]| {
        let (len, body) = varint::take(rest.get(1..)?)?;
        equal.get(equal.len() - body.len() + len as usize..)
    };
    equal.len() - std::iter::successors(Some(equal), skip_label).last().map_or(0, <[u8]>::len)
}

/// Returns whether a metric or label name uses only Prometheus's legacy character set, and so needs no quotes.
pub fn is_legacy_name(name: &str, colons: bool) -> bool {
    !name.is_empty()
        && name.bytes().enumerate().all(|(i, b)| {
            b.is_ascii_alphabetic() || b == b'_' || (colons && b == b':') || (i > 0 && b.is_ascii_digit())
        })
}

/// Formats a series as Prometheus does: `name{a="b", c="d"}`. Names outside the legacy character set are quoted.
impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.metric_name().unwrap_or("");
        let bare = is_legacy_name(name, true);
        if bare {
            f.write_str(name)?;
        }
        let mut rest = self.iter().filter(|(n, _)| *n != METRIC_NAME).peekable();
        if rest.peek().is_none() && bare {
            return Ok(());
        }
        f.write_str("{")?;
        let mut first = true;
        if !name.is_empty() && !bare {
            write!(f, "{}", Quoted(name))?;
            first = false;
        }
        for (n, v) in rest {
            if !first {
                f.write_str(", ")?;
            }
            first = false;
            if is_legacy_name(n, false) {
                write!(f, "{n}={}", Quoted(v))?;
            } else {
                write!(f, "{}={}", Quoted(n), Quoted(v))?;
            }
        }
        f.write_str("}")
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Displays a string in double quotes, escaped like Go's `%q`.
pub struct Quoted<'a>(pub &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("\"")?;
        for c in self.0.chars() {
            match c {
                '"' => f.write_str("\\\"")?,
                '\\' => f.write_str("\\\\")?,
                '\n' => f.write_str("\\n")?,
                '\t' => f.write_str("\\t")?,
                '\r' => f.write_str("\\r")?,
                '\u{7}' => f.write_str("\\a")?,
                '\u{8}' => f.write_str("\\b")?,
                '\u{b}' => f.write_str("\\v")?,
                '\u{c}' => f.write_str("\\f")?,
                c if (c as u32) < 0x20 || c as u32 == 0x7f => write!(f, "\\x{:02x}", c as u32)?,
                c if c.is_control() => write!(f, "\\u{:04x}", c as u32)?,
                c => write!(f, "{c}")?,
            }
        }
        f.write_str("\"")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_sorted_and_empty_values_dropped() {
        let labels = Labels::from_pairs([("b", "2"), ("__name__", "up"), ("c", ""), ("a", "1")]).unwrap();
        assert_eq!(labels.to_string(), r#"up{a="1", b="2"}"#);
        assert!(is_canonical(labels.as_bytes()));
    }

    #[test]
    fn a_name_twice_or_empty_is_refused() {
        assert_eq!(Labels::from_pairs([("a", "1"), ("a", "2")]), Err(Invalid::Duplicate("a".into())));
        assert_eq!(Labels::from_pairs([("", "1")]), Err(Invalid::EmptyName));
    }

    #[test]
    fn changed_label_has_the_canonical_bytes_at_any_length() {
        for (old, new) in (0..140).flat_map(|old| (0..140).map(move |new| (old, new))) {
            let [mut before, mut expected, mut changed] = [(); 3].map(|()| Vec::new());
            push(&mut before, b"pod", &vec![b'a'; old]);
            push(&mut expected, b"pod", &[vec![b'a'; old / 2], vec![b'b'; new]].concat());
            assert_eq!(push_changed(&mut changed, &before, old / 2, &vec![b'b'; new]), Some(&[][..]));
            assert_eq!(changed, expected, "{old} {new}");
        }
    }

    #[test]
    fn order_is_by_label_not_by_byte_length() {
        let short = Labels::from_pairs([("a", "zz")]).unwrap();
        let long = Labels::from_pairs([("a", "b"), ("c", "d")]).unwrap();
        assert!(long < short);
        assert!(Labels::default() < long);
    }

    #[test]
    fn order_is_that_of_the_pairs_wherever_two_sets_begin_to_differ() {
        let values = ["", "b", "ab", "abcdefghi", "abcdefghj", &"a".repeat(200)];
        let set = |n: usize| [("a", values[n % 6]), ("bb", values[n / 6 % 6]), ("c", values[n / 36])];
        let sets: Vec<Labels> = (0..216).map(|n| Labels::from_pairs(set(n)).unwrap()).collect();
        for a in &sets {
            sets.iter().for_each(|b| assert_eq!(a.cmp(b), a.iter().cmp(b.iter()), "{a} and {b}"));
        }
    }

    #[test]
    fn with_sets_replaces_and_removes() {
        let labels = Labels::from_pairs([("b", "2")]).unwrap();
        assert_eq!(labels.with("a", "1").to_string(), r#"{a="1", b="2"}"#);
        assert_eq!(labels.with("c", "3").to_string(), r#"{b="2", c="3"}"#);
        assert_eq!(labels.with("b", "x").to_string(), r#"{b="x"}"#);
        assert_eq!(labels.with("b", "").to_string(), "{}");
    }

    #[test]
    fn bytes_that_deviate_are_not_canonical() {
        let labels = Labels::from_pairs([("a", "1"), ("b", "2")]).unwrap();
        let mut swapped = Vec::new();
        push(&mut swapped, b"b", b"2");
        push(&mut swapped, b"a", b"1");
        assert!(!is_canonical(&swapped));
        assert!(!is_canonical(&labels.as_bytes()[1..]));
        // An overlong varint is valid protobuf, but changes the hash, so it is not canonical.
        assert!(!is_canonical(&[0x0a, 0x86, 0x00, 0x0a, 1, b'a', 0x12, 1, b'1']));
        let mut empty = Vec::new();
        push(&mut empty, b"a", b"");
        assert!(!is_canonical(&empty));
    }
}
