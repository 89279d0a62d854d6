//! Encodes and decodes WAL records.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use model::{Deletion, Histogram, Input, Metadata, MetricType, Shard, varint};
use std::collections::BTreeSet;

const ROWS: u8 = 1;
const METADATA: u8 = 2;
const CHECKPOINT: u8 = 3;
const DELETION: u8 = 4;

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
    definitions: Vec<u8>,
    definitions_count: u64,
    first: u32,
    numbers: Vec<u8>,
    timestamps: Vec<u8>,
    values: Vec<u8>,
    base: i64,
    previous_timestamp: i64,
    previous_number: i64,
    others: Vec<u8>,
    others_count: u64,
}

impl RowsWriter {
    /// Adds the labels of a series under a number that later rows refer to. Numbers must be consecutive within a
    /// record.
    pub fn define(&mut self, number: u32, labels: &[u8]) {
        if self.definitions_count == 0 {
            self.first = number;
        }
        debug_assert_eq!(u64::from(self.first) + self.definitions_count, u64::from(number));
        self.definitions_count += 1;
        varint::put(&mut self.definitions, labels.len() as u64);
        self.definitions.extend_from_slice(labels);
    }

    #[inline]
    pub fn float(&mut self, number: u32, t: i64, v: f64) {
        if self.values.is_empty() {
            (self.base, self.previous_timestamp, self.previous_number) = (t, t, 0);
        }
        let number = i64::from(number);
        varint::put(&mut self.numbers, varint::zigzag(number - self.previous_number));
        varint::put(&mut self.timestamps, varint::zigzag(t.wrapping_sub(self.previous_timestamp)));
        self.values.extend_from_slice(&v.to_bits().to_le_bytes());
        (self.previous_number, self.previous_timestamp) = (number, t);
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
        self.definitions.len()
            + self.numbers.len()
            + self.timestamps.len()
            + self.values.len()
            + self.others.len()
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
        varint::put(into, self.definitions_count);
        if self.definitions_count > 0 {
            varint::put(into, u64::from(self.first));
            into.extend_from_slice(&self.definitions);
        }
        varint::put(into, (self.values.len() / 8) as u64);
        if !self.values.is_empty() {
            varint::put(into, varint::zigzag(self.base));
            into.extend_from_slice(&self.numbers);
            into.extend_from_slice(&self.timestamps);
            into.extend_from_slice(&self.values);
        }
        varint::put(into, self.others_count);
        into.extend_from_slice(&self.others);
        self.definitions.clear();
        self.numbers.clear();
        self.timestamps.clear();
        self.values.clear();
        self.others.clear();
        (self.definitions_count, self.others_count) = (0, 0);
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
    let (shard, _) = varint::take(record.strip_prefix(&[ROWS])?)?;
    u16::try_from(shard).ok().map(Shard)
}

/// The rows of one shard. The whole record is validated before any row is returned.
pub struct Rows<'a> {
    pub shard: Shard,
    /// The WAL generation of this record. Series numbers are valid only within one generation.
    pub generation: u32,
    /// Number of the first series whose labels this record contains.
    pub first: u32,
    definitions: &'a [u8],
    base: i64,
    numbers: &'a [u8],
    timestamps: &'a [u8],
    values: &'a [u8],
    others: &'a [u8],
    others_count: u64,
}

/// A row that is not a plain float.
pub enum Other {
    /// A float with a start timestamp.
    Float(f64),
    Histogram(Histogram),
}

/// Consumes `count` varints and returns their bytes.
fn take_varints<'a>(input: &mut Input<'a>, count: usize) -> Option<&'a [u8]> {
    let all = input.0;
    for _ in 0..count {
        input.varint()?;
    }
    all.get(..all.len() - input.0.len())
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
            Some(ROWS) => Rows::decode(&mut input).map(Record::Rows),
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
    fn decode(input: &mut Input<'a>) -> Option<Rows<'a>> {
        let shard = Shard(u16::try_from(input.varint()?).ok()?);
        let generation = input.number()?;
        let count = input.varint()?;
        let first = if count > 0 { input.number()? } else { 0 };
        u64::from(first).checked_add(count).filter(|&end| end <= u64::from(u32::MAX))?;
        let all = input.0;
        for _ in 0..count {
            model::labels::is_canonical(input.bytes()?).then_some(())?;
        }
        let definitions = all.get(..all.len() - input.0.len())?;
        let floats = input.count(usize::MAX)?;
        let (base, numbers, timestamps, values) = if floats > 0 {
            let base = input.signed()?;
            let numbers = take_varints(input, floats)?;
            (base, numbers, take_varints(input, floats)?, input.take(floats.checked_mul(8)?)?)
        } else {
            (0, &[][..], &[][..], &[][..])
        };
        let others_count = input.varint()?;
        let others = input.0;
        for _ in 0..others_count {
            decode_other(input)?;
        }
        Some(Rows {
            shard,
            generation,
            first,
            definitions,
            base,
            numbers,
            timestamps,
            values,
            others,
            others_count,
        })
    }

    /// Returns the labels of the series defined in this record, in number order.
    pub fn definitions(&self) -> impl Iterator<Item = &'a [u8]> {
        let mut input = Input(self.definitions);
        std::iter::from_fn(move || input.bytes())
    }

    /// Returns the series number, timestamp and value of each float. A number outside `u32` becomes `u32::MAX`.
    pub fn floats(&self) -> impl Iterator<Item = (u32, i64, f64)> {
        let (mut numbers, mut timestamps, mut values) =
            (Input(self.numbers), Input(self.timestamps), Input(self.values));
        let (mut number, mut t) = (0i64, self.base);
        std::iter::from_fn(move || {
            number = number.wrapping_add(numbers.signed()?);
            t = t.wrapping_add(timestamps.signed()?);
            Some((u32::try_from(number).unwrap_or(u32::MAX), t, values.float()?))
        })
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

    #[test]
    fn the_format_page_shows_the_bytes_that_are_written() {
        let page = include_str!("../../../docs/format/wal.md");
        let block = page.split("```example").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
        let pairs = |line: &'static str| line.split('|').nth(1).unwrap_or_default().split_whitespace();
        let shown: Vec<u8> =
            block.lines().flat_map(pairs).map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect();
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
            prop_assert_eq!(back.definitions().collect::<Vec<_>>(), definitions.iter().map(|l| l.as_bytes()).collect::<Vec<_>>());
            prop_assert!(definitions.is_empty() || back.first == 7);
            let floats: Vec<_> = rows
                .iter()
                .filter_map(|r| if let Row::Float(n, t, v) = r { Some((*n, *t, *v)) } else { None })
                .collect();
            prop_assert_eq!(back.floats().map(|(n, t, v)| (n, t, v.to_bits())).collect::<Vec<_>>(), floats);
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
        fn random_bytes_never_panic(kind in 0u8..5, bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let bytes = [&[kind][..], &bytes].concat();
            if let Ok(Record::Rows(rows)) = Record::decode(&bytes) {
                rows.definitions().for_each(drop);
                rows.floats().for_each(drop);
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
