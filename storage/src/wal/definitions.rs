//! The series that a rows record defines. Each of their labels is stored once in the record.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use foldhash::HashMap;
use model::labels::{is_canonical, take_pair};
use model::{Input, varint};
use planted::plant;

#[derive(Default)]
pub struct Encoder {
    first: u32,
    count: u32,
    /// The position of each label in `labels`, by the caller's key.
    positions: HashMap<u32, usize>,
    labels: Vec<u8>,
    series: Vec<u8>,
}

impl Encoder {
    /// Adds the series with the next number. `label` returns the canonical bytes for each of `keys`.
    pub fn push<'a>(
        &mut self,
        number: u32,
        keys: impl Iterator<Item = u32>,
        label: impl Fn(u32) -> &'a [u8],
    ) {
        if self.count == 0 {
            self.first = number;
        }
        debug_assert_eq!(self.first + self.count, number);
        self.count += 1;
        for key in keys {
            let next = self.positions.len();
            let position = self.positions.entry(key).or_insert_with(|| {
                self.labels.extend_from_slice(label(key));
                next
            });
            varint::put(&mut self.series, *position as u64 + 1);
        }
        self.series.push(0);
    }

    pub fn len(&self) -> usize {
        self.labels.len() + self.series.len()
    }

    /// Appends the definitions to `into`, and resets the encoder.
    pub fn finish(&mut self, into: &mut Vec<u8>) {
        varint::put(into, self.count.into());
        if std::mem::take(&mut self.count) > 0 {
            varint::put(into, self.first.into());
            varint::put(into, self.labels.len() as u64);
            plant!(ReuseLoggedLabels, self.labels.truncate(if self.first > 0 { 0 } else { usize::MAX }));
            into.append(&mut self.labels);
            into.append(&mut self.series);
            self.positions.clear();
        }
    }
}

/// Validated definitions.
#[derive(Default)]
pub struct Definitions<'a> {
    /// The number of the first series.
    first: u32,
    /// The canonical bytes of each label.
    pub labels: Vec<&'a [u8]>,
    /// The positions of each series' labels, followed by [`END`].
    series: Vec<usize>,
}

const END: usize = usize::MAX;

impl<'a> Definitions<'a> {
    pub fn decode(input: &mut Input<'a>) -> Option<Definitions<'a>> {
        let (mut all, count) = Definitions::begin(input)?;
        let names = if count == 0 { Vec::new() } else { all.add_labels(input.bytes()?)? };
        all.labels.iter().all(|label| is_canonical(label)).then_some(())?;
        for _ in 0..count {
            let mut previous = None;
            while let Some(position) = input.count(names.len())?.checked_sub(1) {
                let name = names.get(position);
                (std::mem::replace(&mut previous, name) < name).then_some(())?;
                all.series.push(position);
            }
            all.series.push(END);
        }
        Some(all)
    }

    /// Decodes version 1, in which each series has all its labels.
    pub fn decode_v1(input: &mut Input<'a>) -> Option<Definitions<'a>> {
        let (mut all, count) = Definitions::begin(input)?;
        for _ in 0..count {
            let before = all.labels.len();
            all.add_labels(input.bytes().filter(|labels| is_canonical(labels))?)?;
            all.series.extend((before..all.labels.len()).chain([END]));
        }
        Some(all)
    }

    /// Returns empty definitions, and the number of series that follow.
    fn begin(input: &mut Input<'_>) -> Option<(Definitions<'a>, u32)> {
        let count = input.number()?;
        let first = if count > 0 { input.number()? } else { 0 };
        first.checked_add(count)?;
        Some((Definitions { first, ..Definitions::default() }, count))
    }

    /// Adds the labels in `bytes`, and returns their names.
    fn add_labels(&mut self, mut bytes: &'a [u8]) -> Option<Vec<&'a [u8]>> {
        let mut names = Vec::new();
        while !bytes.is_empty() {
            let (name, _, rest) = take_pair(bytes)?;
            self.labels.push(bytes.split_off(..bytes.len() - rest.len())?);
            names.push(name);
        }
        Some(names)
    }

    /// Returns the number of each series, and the positions of its labels in [`Definitions::labels`].
    pub fn iter(&self) -> impl Iterator<Item = (u32, &[usize])> {
        let series = self.series.split_inclusive(|position| *position == END);
        (self.first..=u32::MAX).zip(series.filter_map(|positions| positions.strip_suffix(&[END])))
    }
}
