//! Writes blocks and logs in the formats of Prometheus. The encodings are valid, but not compact.

use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};

const PAGE_BYTES: usize = 32 << 10;

pub type Samples = Vec<(i64, f64)>;

/// Returns `count` samples that are a minute apart, with values that rise from `first`.
pub fn minutes(start: i64, count: i64, first: i64) -> Samples {
    (0..count).map(|minute| (start + minute * 60_000, (first + minute) as f64)).collect()
}

fn unsigned(number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(number, &mut bytes);
    bytes
}

fn signed(number: i64) -> Vec<u8> {
    unsigned((number << 1 ^ number >> 63).cast_unsigned())
}

fn text(word: &str) -> Vec<u8> {
    [unsigned(word.len() as u64), word.into()].concat()
}

fn checked(body: &[u8]) -> Vec<u8> {
    [body, &crc32c::crc32c(body).to_be_bytes()].concat()
}

fn table(rows: Vec<Vec<u8>>) -> Vec<u8> {
    let body = [&(rows.len() as u32).to_be_bytes()[..], &rows.concat()].concat();
    [&(body.len() as u32).to_be_bytes()[..], &checked(&body)].concat()
}

fn pad(bytes: &mut Vec<u8>, alignment: usize) {
    bytes.resize(bytes.len().next_multiple_of(alignment), 0);
}

fn save(path: &Path, bytes: &[u8]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, bytes).unwrap();
}

#[derive(Default)]
struct Bits(Vec<bool>);

impl Bits {
    fn put(&mut self, value: u64, width: u32) -> &mut Bits {
        self.0.extend((0..width).rev().map(|bit| value >> bit & 1 == 1));
        self
    }

    fn bytes(&mut self, bytes: &[u8]) -> &mut Bits {
        bytes.iter().fold(self, |bits, byte| bits.put((*byte).into(), 8))
    }

    /// Appends an integer of a histogram in its widest form.
    fn integer(&mut self, value: u64) -> &mut Bits {
        self.put(0xff, 8).put(value, 64)
    }

    fn packed(&self) -> Vec<u8> {
        let byte = |bits: &[bool]| bits.iter().enumerate().map(|(at, bit)| u8::from(*bit) << (7 - at)).sum();
        self.0.chunks(8).map(byte).collect()
    }
}

#[derive(Clone)]
pub struct Chunk {
    times: RangeInclusive<i64>,
    pub encoding: u8,
    data: Vec<u8>,
}

impl Chunk {
    pub fn floats(samples: &[(i64, f64)]) -> Chunk {
        let (first, value) = samples[0];
        let mut bits = Bits::default();
        bits.put(samples.len() as u64, 16).bytes(&signed(first)).put(value.to_bits(), 64);

        let mut last_delta = None;
        for pair in samples.windows(2) {
            let delta = pair[1].0 - pair[0].0;
            match last_delta.replace(delta) {
                None => bits.bytes(&unsigned(delta.cast_unsigned())),
                Some(last) => bits.put(0b1111, 4).put((delta - last).cast_unsigned(), 64),
            };
            // A new window of all 64 bits.
            bits.put(0b11, 2).put(0, 11).put(pair[0].1.to_bits() ^ pair[1].1.to_bits(), 64);
        }
        Chunk { times: first..=samples[samples.len() - 1].0, encoding: 1, data: bits.packed() }
    }

    /// Returns a chunk of one histogram with one bucket.
    pub fn histogram(time: i64, count: u64, is_marked_as_reset: bool) -> Chunk {
        let mut bits = Bits::default();
        bits.put(1, 16).put(u64::from(is_marked_as_reset) << 7, 8);
        // The zero threshold, the schema, one positive span of one bucket at offset 0, and no negative span.
        bits.put(0, 8).put(0, 1).integer(1).integer(1).put(0, 1).put(0, 1);
        bits.integer(time.cast_unsigned())
            .integer(count)
            .put(0, 1)
            .put((count as f64).to_bits(), 64)
            .integer(count);
        Chunk { times: time..=time, encoding: 2, data: bits.packed() }
    }
}

/// A block whose series have only a metric name.
#[derive(Clone)]
pub struct Block {
    pub range: Range<i64>,
    pub series: BTreeMap<String, Vec<Chunk>>,
    /// At most one interval for each series.
    pub deleted: Vec<(String, RangeInclusive<i64>)>,
    pub hints: Vec<&'static str>,
    /// The external labels of a block in a bucket.
    pub labels: Option<Value>,
}

impl Block {
    pub fn new(range: Range<i64>) -> Block {
        Block { range, series: BTreeMap::new(), deleted: Vec::new(), hints: Vec::new(), labels: None }
    }

    pub fn with(mut self, name: &str, samples: &[(i64, f64)]) -> Block {
        self.series.insert(name.to_owned(), samples.chunks(50).map(Chunk::floats).collect());
        self
    }

    pub fn uploaded(self, labels: Value) -> Block {
        Block { labels: Some(labels), ..self }
    }

    /// Writes the block into `root`, and returns its folder.
    pub fn write(&self, root: &Path) -> PathBuf {
        let ulid = format!("01K0{:022}", fs::read_dir(root).map_or(0, Iterator::count));
        let folder = root.join(&ulid);
        let ids = self.write_series(&folder);

        let mut meta = json!({
            "version": 1, "ulid": ulid, "minTime": self.range.start, "maxTime": self.range.end,
            "stats": {"numSeries": ids.len(), "numTombstones": self.deleted.len()},
            "compaction": {"level": 1, "sources": [ulid], "hints": self.hints},
        });
        if let Some(labels) = &self.labels {
            meta["thanos"] = json!({"labels": labels, "downsample": {"resolution": 0}});
        } else {
            let entry = |(name, times): &(String, RangeInclusive<i64>)| {
                [unsigned(ids[&**name].into()), signed(*times.start()), signed(*times.end())].concat()
            };
            let entries = Vec::from_iter(self.deleted.iter().flat_map(entry));
            save(&folder.join("tombstones"), &[&[0x01, 0x30, 0xba, 0x30, 1], &*checked(&entries)].concat());
        }
        save(&folder.join("meta.json"), meta.to_string().as_bytes());
        folder
    }

    /// Writes the index and the chunks, and returns the id of each series.
    fn write_series(&self, folder: &Path) -> BTreeMap<&str, u32> {
        let symbols = BTreeSet::from_iter(self.series.keys().map(String::as_str).chain(["", "__name__"]));
        let symbol = |word: &str| unsigned(symbols.iter().position(|one| *one == word).unwrap() as u64);
        let mut index =
            [vec![0xba, 0xaa, 0xd7, 0, 2], table(symbols.iter().map(|word| text(word)).collect())].concat();
        let series_at = index.len();

        let mut chunks = vec![0x85, 0xbd, 0x40, 0xdd, 1, 0, 0, 0];
        let mut ids = BTreeMap::new();
        for (name, own) in &self.series {
            let mut entry = vec![unsigned(1), symbol("__name__"), symbol(name), unsigned(own.len() as u64)];
            let mut previous = None;
            for Chunk { times, encoding, data } in own {
                let offset = chunks.len() as i64;
                let length = unsigned(times.end().abs_diff(*times.start()));
                entry.extend(match previous.replace((*times.end(), offset)) {
                    None => [signed(*times.start()), length, unsigned(offset.cast_unsigned())],
                    Some((end, last)) => {
                        [unsigned(times.start().abs_diff(end)), length, signed(offset - last)]
                    }
                });
                chunks.extend(unsigned(data.len() as u64));
                chunks.extend(checked(&[&[*encoding], &**data].concat()));
            }
            pad(&mut index, 16);
            ids.insert(&**name, index.len() as u32 / 16);
            index.extend([unsigned(entry.concat().len() as u64), checked(&entry.concat())].concat());
        }
        let series_end = index.len();

        pad(&mut index, 4);
        let all = ("", "", Vec::from_iter(ids.values()));
        let mut lists = Vec::new();
        for (name, value, members) in
            [all].into_iter().chain(ids.iter().map(|(name, id)| ("__name__", *name, vec![id])))
        {
            lists.push([unsigned(2), text(name), text(value), unsigned(index.len() as u64)].concat());
            index.extend(table(members.iter().map(|id| id.to_be_bytes().into()).collect()));
        }
        let contents = [5, series_at, series_end, series_end, series_end, index.len()]
            .map(|at| (at as u64).to_be_bytes());
        index.extend([table(lists), checked(contents.as_flattened())].concat());

        save(&folder.join("index"), &index);
        save(&folder.join("chunks/000001"), &chunks);
        ids
    }
}

/// Returns the record that defines a series.
pub fn series(id: u64, name: &str) -> Vec<u8> {
    [vec![1], id.to_be_bytes().into(), unsigned(1), text("__name__"), text(name)].concat()
}

/// Returns a record with samples of one series.
pub fn samples(id: u64, samples: &[(i64, f64)]) -> Vec<u8> {
    let rows = samples
        .iter()
        .flat_map(|(time, value)| [signed(0), signed(*time), value.to_be_bytes().into()].concat());
    [2].into_iter().chain(id.to_be_bytes()).chain([0; 8]).chain(rows).collect()
}

/// Returns the record that deletes some times of a series.
pub fn tombstone(id: u64, times: RangeInclusive<i64>) -> Vec<u8> {
    [vec![3], id.to_be_bytes().into(), signed(*times.start()), signed(*times.end())].concat()
}

/// Writes a segment of a log. Each record must fit into a page.
pub fn segment(root: &Path, name: &str, records: &[Vec<u8>]) {
    let mut bytes = Vec::new();
    for record in records {
        let header =
            [&[1][..], &(record.len() as u16).to_be_bytes(), &crc32c::crc32c(record).to_be_bytes()].concat();
        if bytes.len() % PAGE_BYTES + header.len() + record.len() > PAGE_BYTES {
            pad(&mut bytes, PAGE_BYTES);
        }
        bytes.extend([&*header, record].concat());
    }
    pad(&mut bytes, PAGE_BYTES);
    save(&root.join(name), &bytes);
}
