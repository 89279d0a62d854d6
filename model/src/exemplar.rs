//! Exemplars: individual observations whose labels link to a trace.
//!
//! ```text
//! exemplars := exemplar*                                             until the end of the input
//! exemplar  := len series  timestamp:zigzag  value:u64  len labels   series and labels are canonical (`crate::labels`)
//! ```
//!
//! An empty `series` means the same series as in the previous exemplar.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use crate::{Input, Labels, labels, varint};
use std::cmp::Ordering;

/// One of the observations counted by a series. Ordered by series, then by timestamp. Equal exemplars are duplicates.
#[derive(Clone, Debug, Default)]
pub struct Exemplar {
    pub series: Labels,
    /// Timestamp in milliseconds.
    pub timestamp: i64,
    pub value: f64,
    /// The exemplar's own labels, such as a trace id.
    pub labels: Labels,
}

impl Ord for Exemplar {
    fn cmp(&self, other: &Exemplar) -> Ordering {
        let series = self.series.cmp(&other.series);
        series
            .then(self.timestamp.cmp(&other.timestamp))
            .then_with(|| self.value.total_cmp(&other.value))
            .then_with(|| self.labels.cmp(&other.labels))
    }
}

impl PartialOrd for Exemplar {
    fn partial_cmp(&self, other: &Exemplar) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Eq for Exemplar {}

impl PartialEq for Exemplar {
    fn eq(&self, other: &Exemplar) -> bool {
        self.cmp(other).is_eq()
    }
}

/// Appends the encoded exemplars to `out`.
pub fn encode(exemplars: &[Exemplar], out: &mut Vec<u8>) {
    let mut before = None;
    for one in exemplars {
        let is_same = before.replace(&one.series) == Some(&one.series);
        let series = if is_same { &[] } else { one.series.as_bytes() };
        varint::put(out, series.len() as u64);
        out.extend_from_slice(series);
        varint::put(out, varint::zigzag(one.timestamp));
        out.extend_from_slice(&one.value.to_bits().to_le_bytes());
        varint::put(out, one.labels.as_bytes().len() as u64);
        out.extend_from_slice(one.labels.as_bytes());
    }
}

/// Splits exemplars into parts that [`encode`] to at most `bytes_max` bytes each. A larger exemplar gets its own part.
pub fn parts(mut exemplars: &[Exemplar], bytes_max: usize) -> impl Iterator<Item = &[Exemplar]> {
    std::iter::from_fn(move || {
        let (mut bytes, mut before) = (0, None);
        let fits = exemplars.iter().take_while(|one| {
            let is_same = before.replace(&one.series) == Some(&one.series);
            let series = if is_same { 0 } else { one.series.as_bytes().len() };
            // Worst-case overhead: two lengths of 5 bytes, a timestamp of 10, and a value of 8.
            bytes += series + one.labels.as_bytes().len() + 28;
            bytes <= bytes_max
        });
        let (part, rest) = exemplars.split_at(fits.count().max(1).min(exemplars.len()));
        exemplars = rest;
        (!part.is_empty()).then_some(part)
    })
}

/// Decodes the output of [`encode`]. Returns `None` if the bytes are malformed.
pub fn decode(bytes: &[u8]) -> Option<Vec<Exemplar>> {
    let (mut input, mut all) = (Input(bytes), Vec::<Exemplar>::new());
    let checked = |bytes: &[u8]| labels::is_canonical(bytes).then(|| Labels::from_canonical(bytes));
    while !input.0.is_empty() {
        let series = match input.bytes()? {
            [] => all.last()?.series.clone(),
            series => checked(series)?,
        };
        let (timestamp, value) = (input.signed()?, input.float()?);
        all.push(Exemplar { series, timestamp, value, labels: checked(input.bytes()?)? });
    }
    Some(all)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests may")]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encoded(exemplars: &[Exemplar]) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode(exemplars, &mut bytes);
        bytes
    }

    fn exemplar() -> impl Strategy<Value = Exemplar> {
        let labels = |name: &str, value: &str| Labels::from_pairs([(name, value)]).unwrap();
        ("[a-c]", any::<i64>(), any::<u64>(), ".{0,9}").prop_map(move |(series, timestamp, bits, trace)| {
            let (series, labels) = (labels("__name__", &series), labels("trace_id", &trace));
            Exemplar { series, timestamp, value: f64::from_bits(bits), labels }
        })
    }

    #[test]
    fn the_labels_of_a_series_are_written_once() {
        let labels = |value: &str| Labels::from_pairs([("a", value)]).unwrap();
        let one = |series: &str, timestamp| Exemplar {
            series: labels(series),
            timestamp,
            value: 0.5,
            labels: labels("t"),
        };
        let long = "x".repeat(1000);
        let all = [one(&long, 1), one(&long, 2), one("b", 3)];
        let bytes = encoded(&all);
        assert!(bytes.len() < 1100, "{}", bytes.len());
        assert_eq!(decode(&bytes).unwrap(), all);
        // The first exemplar cannot refer to a previous series.
        assert_eq!(decode(&[0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0]), None);
    }

    proptest! {
        #[test]
        fn exemplars_round_trip_in_parts(all in prop::collection::vec(exemplar(), 0..20), bytes_max in 1usize..300) {
            let mut back = Vec::new();
            for part in parts(&all, bytes_max) {
                let bytes = encoded(part);
                prop_assert!(bytes.len() <= bytes_max || part.len() == 1);
                back.extend(decode(&bytes).unwrap());
            }
            prop_assert_eq!(back, all);
        }

        #[test]
        fn any_bytes_are_exemplars_or_none(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            if let Some(all) = decode(&bytes) {
                prop_assert_eq!(decode(&encoded(&all)), Some(all));
            }
        }
    }
}
