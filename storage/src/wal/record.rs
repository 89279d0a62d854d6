//! Encodes and decodes WAL records.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::definitions::{self, Definitions};
use super::floats::{self, Float};
use model::{Deletion, Histogram, Input, Metadata, MetricType, Shard, varint};
use std::collections::BTreeSet;

/// Rows as versions up to 0.3.0 wrote them.
const ROWS_V1: u8 = 1;
const METADATA: u8 = 2;
const CHECKPOINT: u8 = 3;
const DELETION: u8 = 4;
const ROWS: u8 = 5;

/// Special value for the generation field of a checkpoint record. It means that the data directory's file manifest
/// reflects the previous checkpoint. Real generations start at 1.
pub const LISTED: u32 = 0;

/// Metric type that marks a family's metadata as removed. Older releases read it as an unknown type without help.
const REMOVED: u8 = 0xff;

const HISTOGRAM: u8 = 1;
const START: u8 = 2;

/// A record passed its checksum but cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record is malformed")]
pub struct Malformed;

/// Builds a rows record for one shard. Reuse it to avoid allocations.
#[derive(Default)]
pub struct RowsWriter {
    pub definitions: definitions::Encoder,
    floats: floats::Encoder,
    others: Vec<u8>,
    others_count: u64,
}

impl RowsWriter {
    /// Defines a series whose labels are in no head.
    #[cfg(test)]
    pub fn define(&mut self, number: u32, labels: &[u8]) {
        let mut index = crate::head::Index::default();
        let slot = index.insert(labels);
        let keyed = Vec::from_iter(
            index
                .labels_in(slot)
                .map(|label| index.label(label))
                .map(|bytes| (crc32fast::hash(bytes), bytes)),
        );
        let bytes = std::collections::BTreeMap::from_iter(keyed.iter().copied());
        self.definitions
            .push(number, keyed.iter().map(|label| label.0), |key| bytes.get(&key).expect("a key"));
    }

    #[inline]
    pub fn float(&mut self, number: u32, t: i64, v: f64) {
        self.floats.push(number, t, v);
    }

    fn other(&mut self, number: u32, t: i64, start: i64, flags: u8) {
        self.others_count += 1;
        self.others.push(flags | if start != 0 { START } else { 0 });
        varint::put(&mut self.others, u64::from(number));
        varint::put(&mut self.others, varint::zigzag(t));
        if start != 0 {
            varint::put(&mut self.others, varint::zigzag(start));
        }
    }

    pub fn float_with_start(&mut self, number: u32, t: i64, start: i64, v: f64) {
        self.other(number, t, start, 0);
        self.others.extend_from_slice(&v.to_bits().to_le_bytes());
    }

    pub fn histogram(&mut self, number: u32, t: i64, start: i64, h: &Histogram) {
        self.other(number, t, start, HISTOGRAM);
        h.encode(&mut self.others);
    }

    /// Returns the approximate size of the record in bytes.
    pub fn len(&self) -> usize {
        self.definitions.len() + self.floats.len() + self.others.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Replaces the contents of `into` with the record and resets the writer.
    pub fn finish(&mut self, shard: Shard, generation: u32, into: &mut Vec<u8>) {
        into.clear();
        into.push(ROWS);
        varint::put(into, u64::from(shard.0));
        varint::put(into, u64::from(generation));
        self.definitions.finish(into);
        self.floats.finish(into);
        varint::put(into, std::mem::take(&mut self.others_count));
        into.append(&mut self.others);
    }
}

/// Replaces `into` with a metadata record.
pub fn encode_metadata<'a>(metadata: impl ExactSizeIterator<Item = &'a Metadata>, into: &mut Vec<u8>) {
    into.clear();
    into.push(METADATA);
    varint::put(into, metadata.len() as u64);
    for m in metadata {
        put_text(into, &m.family);
        into.push(m.metric_type as u8);
        put_text(into, &m.help);
        put_text(into, &m.unit);
    }
}

/// Replaces `into` with a metadata record that removes the metadata of `families`.
pub fn encode_metadata_removal(families: &BTreeSet<String>, into: &mut Vec<u8>) {
    into.clear();
    into.push(METADATA);
    varint::put(into, families.len() as u64);
    for family in families {
        put_text(into, family);
        into.extend([REMOVED, 0, 0]);
    }
}

fn put_text(into: &mut Vec<u8>, text: &str) {
    varint::put(into, text.len() as u64);
    into.extend_from_slice(text.as_bytes());
}

/// Replaces `into` with a checkpoint record.
pub fn encode_checkpoint(generation: u32, into: &mut Vec<u8>) {
    into.clear();
    into.push(CHECKPOINT);
    varint::put(into, u64::from(generation));
}

/// Replaces `into` with a deletion record.
pub fn encode_deletion(deletion: &Deletion, into: &mut Vec<u8>) {
    into.clear();
    into.push(DELETION);
    varint::put(into, varint::zigzag(deletion.number));
    into.extend_from_slice(&deletion.encode());
}

/// A decoded WAL record.
pub enum Record<'a> {
    Rows(Rows<'a>),
    /// Metadata of metric families.
    Metadata(Vec<Metadata>),
    /// Families whose metadata was removed.
    MetadataRemoval(Vec<String>),
    /// A checkpoint: records with a lower generation number than this are obsolete.
    Checkpoint(u32),
    /// Deletes the matching samples that were logged before this record.
    Deletion(Deletion),
}

/// Returns the shard of a rows record without decoding the rest, or `None` for other record types.
pub fn shard_of(record: &[u8]) -> Option<Shard> {
    let [ROWS | ROWS_V1, rest @ ..] = record else { return None };
    let (shard, _) = varint::take(rest)?;
    u16::try_from(shard).ok().map(Shard)
}

/// The rows of one shard. The whole record is validated before any row is returned.
pub struct Rows<'a> {
    pub shard: Shard,
    /// The WAL generation of this record. Series numbers are valid only within one generation.
    pub generation: u32,
    pub definitions: Definitions<'a>,
    pub floats: Vec<Float>,
    others: &'a [u8],
    others_count: u64,
}

/// A row that is not a plain float.
pub enum Other {
    /// A float with a start timestamp.
    Float(f64),
    Histogram(Histogram),
}

fn decode_other(input: &mut Input<'_>) -> Option<(u32, i64, i64, Other)> {
    let (flags, number, t) = (input.byte()?, input.number()?, input.signed()?);
    let start = if flags & START != 0 { input.signed()? } else { 0 };
    let other = if flags & HISTOGRAM != 0 {
        let (histogram, rest) = Histogram::decode(input.0)?;
        input.0 = rest;
        Other::Histogram(histogram)
    } else {
        Other::Float(input.float()?)
    };
    Some((number, t, start, other))
}

impl<'a> Record<'a> {
    /// Decodes and validates a whole record.
    pub fn decode(bytes: &'a [u8]) -> Result<Record<'a>, Malformed> {
        let mut input = Input(bytes);
        let record = match input.byte() {
            Some(kind @ (ROWS | ROWS_V1)) => Rows::decode(kind, &mut input).map(Record::Rows),
            Some(METADATA) => decode_metadata(&mut input),
            Some(CHECKPOINT) => input.number().map(Record::Checkpoint),
            Some(DELETION) => input.signed().and_then(|number| {
                let bytes = std::mem::take(&mut input.0);
                Deletion::decode(number, bytes).map(Record::Deletion)
            }),
            _ => None,
        };
        record.filter(|_| input.0.is_empty()).ok_or(Malformed)
    }
}

fn decode_metadata<'a>(input: &mut Input<'_>) -> Option<Record<'a>> {
    let (mut all, mut removed) = (Vec::new(), Vec::new());
    for _ in 0..input.varint()? {
        let (family, kind, help, unit) = (input.text()?, input.byte()?, input.text()?, input.text()?);
        let (family, help, unit) = (family.to_owned(), help.to_owned(), unit.to_owned());
        match kind {
            REMOVED => removed.push(family),
            _ => all.push(Metadata { family, metric_type: MetricType::from_wire(kind.into()), help, unit }),
        }
    }
    match removed.is_empty() {
        true => Some(Record::Metadata(all)),
        false => all.is_empty().then_some(Record::MetadataRemoval(removed)),
    }
}

impl<'a> Rows<'a> {
    fn decode(kind: u8, input: &mut Input<'a>) -> Option<Rows<'a>> {
        let shard = Shard(u16::try_from(input.varint()?).ok()?);
        let generation = input.number()?;
        let (definitions, floats) = match kind {
            ROWS_V1 => (Definitions::decode_v1(input)?, floats::decode_v1(input)?),
            _ => (Definitions::decode(input)?, floats::decode(input)?),
        };
        let others_count = input.varint()?;
        let others = input.0;
        for _ in 0..others_count {
            decode_other(input)?;
        }
        Some(Rows { shard, generation, definitions, floats, others, others_count })
    }

    /// Returns the series number, timestamp, start timestamp and value of each row that is not a plain float.
    pub fn others(&self) -> impl Iterator<Item = (u32, i64, i64, Other)> {
        let mut input = Input(self.others);
        (0..self.others_count).map_while(move |_| decode_other(&mut input))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests may")]
mod tests {
    use super::*;
    use model::Labels;
    use proptest::prelude::*;

    #[derive(Clone, Debug)]
    enum Row {
        Define(u8),
        Float(u32, i64, u64),
        WithStart(u32, i64, i64, u64),
        Histogram(u32, i64, i64, u64),
    }

    fn row() -> impl Strategy<Value = Row> {
        let start = || any::<i64>().prop_filter("a start", |&s| s != 0);
        prop_oneof![
            any::<u8>().prop_map(Row::Define),
            (any::<u32>(), any::<i64>(), any::<u64>()).prop_map(|(n, t, v)| Row::Float(n, t, v)),
            crate::decimal::any_bits().prop_map(|v| Row::Float(0, 0, v)),
            crate::decimal::any_bits().prop_map(|v| Row::Float(1, 0, v)),
            (0u32..9, 0i64..99, any::<u64>()).prop_map(|(n, t, v)| Row::Float(n, t, v)),
            (any::<u32>(), any::<i64>(), start(), any::<u64>())
                .prop_map(|(n, t, s, v)| Row::WithStart(n, t, s, v)),
            (any::<u32>(), any::<i64>(), any::<i64>(), any::<u64>())
                .prop_map(|(n, t, s, v)| Row::Histogram(n, t, s, v)),
        ]
    }

    fn labels(i: u8) -> Labels {
        Labels::from_pairs([("__name__", "m"), ("i", i.to_string().as_str())]).unwrap()
    }

    fn histogram(count: u64) -> Histogram {
        Histogram {
            reset_hint: Default::default(),
            schema: 0,
            zero_threshold: 0.0,
            sum: 1.0,
            counts: model::histogram::Counts::Integer { count, zero: 0, positive: vec![], negative: vec![] },
            positive_spans: vec![],
            negative_spans: vec![],
            custom_values: vec![],
        }
    }

    fn defined(rows: &Rows<'_>) -> Vec<(u32, Labels)> {
        let labels = |positions: &[usize]| {
            Labels::from_canonical(
                &Vec::from_iter(positions.iter().map(|at| rows.definitions.labels[*at])).concat(),
            )
        };
        rows.definitions.iter().map(|(number, positions)| (number, labels(positions))).collect()
    }

    /// Returns the bytes of the format page's example with this number.
    fn example(number: usize) -> Vec<u8> {
        let page = include_str!("../../../docs/format/wal.md");
        let block = page.split("```example").nth(number).and_then(|rest| rest.split("```").next()).unwrap();
        let pairs = |line: &'static str| line.split('|').nth(1).unwrap_or_default().split_whitespace();
        block.lines().flat_map(pairs).map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect()
    }

    #[test]
    fn both_versions_of_rows_are_read() {
        for bytes in [example(1), example(2)] {
            let Ok(Record::Rows(rows)) = Record::decode(&bytes) else { panic!("not rows") };
            assert_eq!(shard_of(&bytes), Some(Shard(3)));
            assert_eq!(defined(&rows), [(0, Labels::from_pairs([("a", "b")]).unwrap())]);
            assert_eq!(rows.floats, [(0, 1000, 1.5), (0, 1015, 2.5)]);
        }
    }

    #[test]
    fn series_with_a_repeated_or_unknown_label_is_malformed() {
        for position in [1, 2] {
            let mut bytes = example(1);
            bytes.insert(0x0f, position);
            assert!(Record::decode(&bytes).is_err());
        }
    }

    #[test]
    fn the_format_page_shows_the_bytes_that_are_written() {
        let shown = example(1);
        let mut writer = RowsWriter::default();
        writer.define(0, Labels::from_pairs([("a", "b")]).unwrap().as_bytes());
        writer.float(0, 1000, 1.5);
        writer.float(0, 1015, 2.5);
        let mut bytes = Vec::new();
        writer.finish(Shard(3), 1, &mut bytes);
        assert_eq!(bytes, shown, "docs/format/wal.md does not show what the code writes: {bytes:02x?}");
    }

    #[test]
    fn the_format_page_shows_the_removal_of_metadata() {
        let mut bytes = Vec::new();
        encode_metadata_removal(&["up".to_owned()].into(), &mut bytes);
        let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(include_str!("../../../docs/format/wal.md").contains(&hex.join(" ")), "{hex:?}");
        assert!(
            matches!(Record::decode(&bytes), Ok(Record::MetadataRemoval(families)) if families == ["up"])
        );
    }

    proptest! {
        #[test]
        fn rows_round_trip(rows in prop::collection::vec(row(), 0..50), shard in any::<u16>(), generation in any::<u32>()) {
            let mut writer = RowsWriter::default();
            let mut bytes = Vec::new();
            // Run twice to check that `finish` resets the writer.
            for _ in 0..2 {
                let mut next = 7;
                for row in &rows {
                    match row {
                        Row::Define(i) => {
                            writer.define(next, labels(*i).as_bytes());
                            next += 1;
                        }
                        Row::Float(n, t, v) => writer.float(*n, *t, f64::from_bits(*v)),
                        Row::WithStart(n, t, s, v) => writer.float_with_start(*n, *t, *s, f64::from_bits(*v)),
                        Row::Histogram(n, t, s, v) => writer.histogram(*n, *t, *s, &histogram(*v)),
                    }
                }
                writer.finish(Shard(shard), generation, &mut bytes);
            }
            let Ok(Record::Rows(back)) = Record::decode(&bytes) else { panic!("not rows") };
            prop_assert_eq!((back.shard, back.generation), (Shard(shard), generation));
            prop_assert_eq!(shard_of(&bytes), Some(Shard(shard)));
            let definitions: Vec<_> =
                rows.iter().filter_map(|r| if let Row::Define(i) = r { Some(labels(*i)) } else { None }).collect();
            prop_assert_eq!(defined(&back), Vec::from_iter((7..).zip(definitions)));
            let floats: Vec<_> = rows
                .iter()
                .filter_map(|r| if let Row::Float(n, t, v) = r { Some((*n, *t, *v)) } else { None })
                .collect();
            prop_assert_eq!(back.floats.iter().map(|&(n, t, v)| (n, t, v.to_bits())).collect::<Vec<_>>(), floats);
            let mut others = back.others();
            for row in &rows {
                match row {
                    Row::WithStart(n, t, s, v) => {
                        let Some((n2, t2, s2, Other::Float(v2))) = others.next() else { panic!("no float") };
                        prop_assert_eq!((*n, *t, *s, *v), (n2, t2, s2, v2.to_bits()));
                    }
                    Row::Histogram(n, t, s, v) => {
                        let Some((n2, t2, s2, Other::Histogram(h))) = others.next() else { panic!("no histogram") };
                        prop_assert_eq!((*n, *t, *s, histogram(*v)), (n2, t2, s2, h));
                    }
                    Row::Define(_) | Row::Float(..) => {}
                }
            }
            prop_assert!(others.next().is_none());
            // Every truncated record is rejected.
            for cut in 0..bytes.len() {
                prop_assert!(Record::decode(&bytes[..cut]).is_err());
            }
        }

        #[test]
        fn random_bytes_never_panic(kind in 0u8..6, bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let bytes = [&[kind][..], &bytes].concat();
            if let Ok(Record::Rows(rows)) = Record::decode(&bytes) {
                defined(&rows);
                rows.others().for_each(drop);
            }
        }

        #[test]
        fn metadata_and_checkpoints_round_trip(texts in prop::collection::vec((".*", ".*", ".*", 0u64..8), 0..5), generation in any::<u32>()) {
            let metadata: Vec<Metadata> = texts
                .into_iter()
                .map(|(family, help, unit, t)| Metadata { family, metric_type: MetricType::from_wire(t), help, unit })
                .collect();
            let mut bytes = Vec::new();
            encode_metadata(metadata.iter(), &mut bytes);
            let Ok(Record::Metadata(back)) = Record::decode(&bytes) else { panic!("not metadata") };
            prop_assert_eq!(back, metadata);
            encode_checkpoint(generation, &mut bytes);
            let Ok(Record::Checkpoint(back)) = Record::decode(&bytes) else { panic!("not a checkpoint") };
            prop_assert_eq!(back, generation);
        }
    }
}
