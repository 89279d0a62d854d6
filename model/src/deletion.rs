//! Explicit deletion of series.

use crate::downsample::{ROWS, Resolution, SAMPLES, TIMES};
use crate::{Input, Labels, Lane, MatchOp, Matcher, TimeRange, namespace, rollup, varint};

/// Deletes the existing samples in `range` of every series that matches at least one selector. Samples written after
/// the deletion are kept, regardless of their timestamps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// Unique, increasing number, from 1. A snapshot renumbers the deletions that preceded it to 0 and below.
    pub number: i64,
    /// A series must satisfy all matchers of one selector. No selector is empty.
    pub selectors: Vec<Vec<Matcher>>,
    /// Time range of the samples to delete.
    pub range: TimeRange,
}

/// The cause of a deletion, which its range and selectors encode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionKind<'a> {
    /// A user deleted series.
    Series,
    /// A user deleted the namespace with this name.
    Namespace(&'a str),
    /// Stands for the deletions that a node without replicas has missed.
    Everything,
    /// A retention expired rows, or a rollup replaced them. A range within [`Lane::Summaries`] expires exactly these rows.
    Expiry,
}

impl Deletion {
    /// Maximum number of matchers in one deletion.
    pub const MATCHERS_MAX: usize = 1024;

    /// The start of the range of an [expiry](Deletion::expiry).
    const EXPIRY_START: i64 = i64::MIN + 1;
    /// The start of the range of an [expiry of samples](Deletion::expiry_of_samples).
    const SAMPLES_START: i64 = i64::MIN + 2;

    /// Creates the deletion of the samples before `end` that a retention has expired. Their series go on, and keep their
    /// metadata.
    pub fn expiry(selectors: Vec<Vec<Matcher>>, end: i64) -> Deletion {
        let last = end.saturating_sub(1).max(Deletion::EXPIRY_START);
        Deletion { number: 0, selectors, range: TimeRange::new(Deletion::EXPIRY_START, last) }
    }

    /// Like [`Deletion::expiry`], but keeps the summaries of the samples.
    pub fn expiry_of_samples(selectors: Vec<Vec<Matcher>>, end: i64) -> Deletion {
        let last = end.saturating_sub(1).max(Deletion::SAMPLES_START);
        Deletion { number: 0, selectors, range: TimeRange::new(Deletion::SAMPLES_START, last) }
    }

    /// Creates the deletion of a namespace. A client's selector never has this form.
    pub fn of_namespace(name: &str) -> Deletion {
        Deletion { number: 0, selectors: vec![vec![namespace::matcher(name)]], range: TimeRange::ALL }
    }

    pub fn kind(&self) -> DeletionKind<'_> {
        if [Deletion::EXPIRY_START, Deletion::SAMPLES_START].contains(&self.range.min.0)
            || Lane::of(self.range) == Lane::Summaries
            || matches!(&self.selectors[..], [selector] if selector.contains(&rollup::raw()))
        {
            DeletionKind::Expiry
        } else if let [selector] = &self.selectors[..]
            && let [Matcher { name, op, value, .. }] = &selector[..]
            && name == namespace::LABEL
            && self.range == TimeRange::ALL
        {
            if *op == MatchOp::Equal { DeletionKind::Namespace(value) } else { DeletionKind::Everything }
        } else {
            DeletionKind::Series
        }
    }

    /// Returns whether the namespace `name` may have been deleted as a whole.
    pub fn ends_namespace(&self, name: &str) -> bool {
        [DeletionKind::Namespace(name), DeletionKind::Everything].contains(&self.kind())
    }

    pub fn is_expiry(&self) -> bool {
        self.kind() == DeletionKind::Expiry
    }

    /// Returns whether the deletion applies to the series with these labels.
    pub fn concerns(&self, labels: &Labels) -> bool {
        self.selectors.iter().any(|selector| namespace::selects(selector, labels))
    }

    /// Returns the ranges of stored timestamps to delete: the samples, and the summaries that any of them is part of.
    pub fn rows(&self) -> Vec<TimeRange> {
        let summaries = self.resolutions().flat_map(|resolution| resolution.exact_rows(self.range));
        self.own_rows().chain(summaries).collect()
    }

    /// Returns whether [`Deletion::rows`] may overlap `rows`.
    pub fn overlaps(&self, rows: &TimeRange) -> bool {
        self.own_rows().any(|own| own.overlaps(rows))
            || ROWS.overlaps(rows)
                && self.resolutions().any(|resolution| resolution.rows(self.range).overlaps(rows))
    }

    /// Returns the time whose summaries must be made again. An interval that the range ends in loses its summary, but
    /// keeps some samples.
    pub fn outdated_summaries(&self) -> Option<TimeRange> {
        self.resolutions().next()?;
        let times = self.range.intersection(TIMES);
        // Expiries recur, and must not cause all history to be summarized again.
        let first = if self.range.min.0 == Deletion::EXPIRY_START { times.max } else { times.min };
        Some(TimeRange::new(first.0, times.max.0))
    }

    /// Returns the parts of the range that are deleted as they are. An open end does not reach into the summaries.
    fn own_rows(&self) -> impl Iterator<Item = TimeRange> {
        let parts = [SAMPLES, TimeRange::new(ROWS.max.0 + 1, i64::MAX), ROWS]
            .map(|part| part.intersection(self.range));
        let count = if ROWS.contains(self.range.min.0) { 3 } else { 2 };
        parts.into_iter().take(count).filter(|part| part.min <= part.max)
    }

    /// Returns the resolutions whose summaries of the range are deleted.
    fn resolutions(&self) -> impl Iterator<Item = Resolution> {
        let has_summaries = self.range.min.0 != Deletion::SAMPLES_START && self.range.overlaps(&TIMES);
        Resolution::all().filter(move |_| has_summaries)
    }

    /// Encodes all fields except `number`. Each list and string is prefixed with its length.
    ///
    /// ```text
    /// deletion := min:zigzag max:zigzag selectors | selector := matchers | matcher := op:u8 name value
    /// ```
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        varint::put(&mut out, varint::zigzag(self.range.min.0));
        varint::put(&mut out, varint::zigzag(self.range.max.0));
        varint::put(&mut out, self.selectors.len() as u64);
        for selector in &self.selectors {
            varint::put(&mut out, selector.len() as u64);
            for Matcher { name, op, value, .. } in selector {
                out.push(match op {
                    MatchOp::Equal => 0,
                    MatchOp::NotEqual => 1,
                    MatchOp::Matches => 2,
                    MatchOp::NotMatches => 3,
                });
                for text in [name, value] {
                    varint::put(&mut out, text.len() as u64);
                    out.extend_from_slice(text.as_bytes());
                }
            }
        }
        out
    }

    /// Decodes the output of [`Deletion::encode`]. Returns `None` if the bytes are malformed.
    pub fn decode(number: i64, bytes: &[u8]) -> Option<Deletion> {
        let mut input = Input(bytes);
        let range = TimeRange::new(input.signed()?, input.signed()?);
        let (mut selectors, mut matchers) = (Vec::new(), 0);
        for _ in 0..input.varint()? {
            let mut selector = Vec::new();
            for _ in 0..input.varint()? {
                matchers += 1;
                let op = match input.byte()? {
                    0 => MatchOp::Equal,
                    1 => MatchOp::NotEqual,
                    2 => MatchOp::Matches,
                    3 => MatchOp::NotMatches,
                    _ => return None,
                };
                let name = input.text()?;
                selector.push(Matcher::stored(name, op, input.text()?).ok()?);
                (matchers <= Deletion::MATCHERS_MAX).then_some(())?;
            }
            (!selector.is_empty()).then_some(())?;
            selectors.push(selector);
        }
        let is_whole = input.0.is_empty() && !selectors.is_empty() && range.min <= range.max;
        is_whole.then_some(Deletion { number, selectors, range })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_stored_deletion_may_have_an_expression_that_is_refused_now() {
        let selectors = vec![vec![Matcher::new("pod", MatchOp::Matches, "abc").unwrap()]];
        let mut bytes = Deletion { number: 1, selectors, range: TimeRange::ALL }.encode();
        let at = bytes.len() - 3;
        bytes[at..].copy_from_slice(b"a**");
        assert!(Matcher::new("pod", MatchOp::Matches, "a**").is_err());
        let stored = Deletion::decode(1, &bytes).unwrap();
        assert!(stored.selectors[0][0].matches("aaa") && !stored.selectors[0][0].matches("b"));
    }

    fn matcher() -> impl Strategy<Value = Matcher> {
        let op = prop_oneof![
            Just(MatchOp::Equal),
            Just(MatchOp::NotEqual),
            Just(MatchOp::Matches),
            Just(MatchOp::NotMatches)
        ];
        ("[a-z]{0,4}", op, "[a-z|]{0,6}").prop_map(|(name, op, value)| Matcher::new(name, op, value).unwrap())
    }

    proptest! {
        #[test]
        fn a_deletion_round_trips_and_no_part_of_it_is_one(
            selectors in prop::collection::vec(prop::collection::vec(matcher(), 1..4), 1..4), min in any::<i64>(), max in any::<i64>()
        ) {
            let range = TimeRange::new(min.min(max), min.max(max));
            let deletion = Deletion { number: 7, selectors, range };
            let bytes = deletion.encode();
            prop_assert_eq!(Deletion::decode(7, &bytes), Some(deletion));
            for cut in 0..bytes.len() {
                prop_assert_eq!(Deletion::decode(7, &bytes[..cut]), None);
            }
        }

        #[test]
        fn any_bytes_are_a_deletion_or_none(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            if let Some(deletion) = Deletion::decode(1, &bytes) {
                prop_assert_eq!(Deletion::decode(1, &deletion.encode()), Some(deletion));
            }
        }
    }

    #[test]
    fn kind_survives_the_encoding() {
        let series = vec![namespace::confine("a", &[Matcher::equal("job", "x")])];
        let whole = Deletion::of_namespace("a");
        for (deletion, kind) in [
            (whole.clone(), DeletionKind::Namespace("a")),
            (Deletion { selectors: vec![vec![namespace::any()]], ..whole.clone() }, DeletionKind::Everything),
            (Deletion { selectors: series, ..whole.clone() }, DeletionKind::Series),
            (Deletion::expiry(whole.selectors.clone(), 5), DeletionKind::Expiry),
            (Deletion::expiry_of_samples(whole.selectors.clone(), 5), DeletionKind::Expiry),
            (Deletion { range: Lane::Summaries.rows(), ..whole.clone() }, DeletionKind::Expiry),
        ] {
            assert_eq!(Deletion::decode(1, &deletion.encode()).unwrap().kind(), kind);
        }
    }
}
