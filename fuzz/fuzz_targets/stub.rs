//! Fuzzes the reader of stubs by mutating the golden one, and recomputing its checksums so that the mutations reach the
//! decoders. Any result is allowed, but not a panic or unbounded allocation.
#![no_main]

use bytes::Bytes;
use model::{Samples, TimeRange};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use storage::block::cold::{Fault, Object, Objects};
use storage::block::{Files, Reader, SampleCursor};

/// Id of the golden stub.
const ID: u128 = 3;
const HEAD: usize = 16;
/// Size of the footer, and of its two checksums and magic number.
const FOOTER: usize = 328;
const FOOTER_TAIL: usize = 16;

static OBJECT: LazyLock<Vec<u8>> =
    LazyLock::new(|| unhex(include_str!("../../storage/block/testdata/block-v4.hex")));
static STUB: LazyLock<Vec<u8>> =
    LazyLock::new(|| unhex(include_str!("../../storage/block/testdata/block-v5.hex")));

fn unhex(text: &str) -> Vec<u8> {
    text.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect()
}

struct Bucket;

impl Objects for Bucket {
    fn read(&self, requests: &[(Object, Range<u64>)]) -> Vec<Result<Bytes, Fault>> {
        let read = |range: &Range<u64>| {
            OBJECT.get(range.start as usize..range.end as usize).map(Bytes::copy_from_slice)
        };
        requests.iter().map(|(_, range)| read(range).ok_or(Fault::Corrupt(range.start))).collect()
    }
}

fn open(file: &[u8]) -> storage::Result<Reader> {
    let vfs: Arc<dyn disk::Vfs> = Arc::new(disk::CrashVfs::new());
    let path = Path::new("/fuzz.block");
    vfs.open(path, disk::OpenMode::Create)?.write_all_at(file, 0)?;
    let files = Files::new(vfs, 1 << 20);
    files.connect(Arc::new(Bucket));
    Reader::open_as(&files, path)
}

/// Recomputes the checksums of a file with one page.
fn seal(file: &mut [u8], body: usize) {
    let footer = file.len() - FOOTER;
    let tail = file.len() - FOOTER_TAIL;
    let page = crc32fast::hash(&[&file[..body], &ID.to_le_bytes(), &[0; 8]].concat());
    file[body..][..4].copy_from_slice(&page.to_le_bytes());
    let checksums = crc32fast::hash(&file[body..footer]);
    file[tail..][..4].copy_from_slice(&checksums.to_le_bytes());
    let own = crc32fast::hash(&file[footer..tail + 4]);
    file[tail + 4..][..4].copy_from_slice(&own.to_le_bytes());
}

libfuzzer_sys::fuzz_target!(|edits: Vec<(u16, u8)>| {
    let mut file = STUB.clone();
    let sections = open(&file).expect("the golden stub can be read").stats().sections;
    let body = HEAD + sections.iter().map(|section| section.1 as usize).sum::<usize>();
    for (at, change) in edits.iter().take(16) {
        let at = usize::from(*at) % file.len();
        file[at] ^= change;
    }
    seal(&mut file, body);
    assert!(!edits.is_empty() || file == *STUB, "sealing changes an unmodified file");

    let Ok(stub) = open(&file) else { return };
    let _ = (stub.select(&[]), stub.probe_object(7), stub.digest(TimeRange::ALL));
    for series in 0..stub.series_count().min(50) {
        let _ = (stub.labels(series), stub.span(series));
        for mut cursor in [SampleCursor::default(), SampleCursor::without_objects()] {
            let _ = cursor.read(&stub, series, TimeRange::ALL, &mut Samples::default());
        }
    }
});
