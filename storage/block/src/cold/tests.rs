use super::*;
use crate::tests::{KEY, build, golden, open, read, rows, small};
use crate::{Reader, SampleCursor};
use bytes::Bytes;
use disk::{CrashVfs, Vfs};
use model::{Deletion, Digest, Matcher, Samples, TimeRange};
use std::ops::Range;
use std::sync::Arc;

/// A bucket with one object.
struct One(Vec<u8>);

impl Objects for One {
    fn read(&self, requests: &[(Object, Range<u64>)]) -> Vec<Result<Bytes, Fault>> {
        let read = |range: &Range<u64>| {
            self.0.get(range.start as usize..range.end as usize).map(Bytes::copy_from_slice)
        };
        requests.iter().map(|(_, range)| read(range).ok_or(Fault::Corrupt(range.start))).collect()
    }
}

fn object() -> Vec<u8> {
    golden("block-v4", || build(&small()))
}

fn connected(bytes: &[u8]) -> crate::Result<Reader> {
    open(bytes).inspect(|reader| reader.files.connect(Arc::new(One(object()))))
}

/// Returns a stub of [`object`] in which the metric of the third series is deleted.
fn stub() -> Vec<u8> {
    golden("block-v5", || {
        let block = connected(&object()).unwrap();
        let selectors = vec![vec![Matcher::equal("__name__", small()[2].0.metric_name().unwrap())]];
        let block =
            block.with_deletions([Arc::new(Deletion { number: 1, selectors, range: TimeRange::ALL })].into());

        let vfs = CrashVfs::new();
        let object = Object { owner: 1, shard: block.meta().shard, key: 2, bytes: block.meta().bytes };
        let target = Target { vfs: &vfs, folder: "/".into(), id: 3, key: KEY, free_min: 0 };
        let meta = block.stage_stub(object, target, &mut || true).unwrap().unwrap().publish().unwrap();
        vfs.read(&meta.path).unwrap()
    })
}

#[test]
fn golden_stub_reads_as_it_did() {
    let content = small();
    let stub = connected(&stub()).unwrap();
    let mut digest = Digest::default();
    for (number, (labels, samples)) in (0..).zip(&content) {
        let is_deleted = labels.metric_name() == content[2].0.metric_name();
        let expected = if is_deleted { Samples::default() } else { samples.clone() };
        assert_eq!(rows(&read(&stub, number, TimeRange::ALL)), rows(&expected), "{labels}");
        digest += Digest::of(KEY.id(labels.as_bytes()), &expected);

        let mut times = Samples::default();
        SampleCursor::without_objects().read(&stub, number, TimeRange::ALL, &mut times).unwrap();
        assert_eq!(times.len(), expected.len(), "{labels}");
    }
    assert_ne!(digest, Digest::default());
    assert_eq!(stub.digest(TimeRange::ALL), Some(digest));
}

#[test]
fn no_flipped_byte_of_a_stub_changes_an_answer() {
    let read_all = |bytes: &[u8]| {
        let stub = connected(bytes)?;
        let read = |series| {
            let mut samples = Samples::default();
            stub.read(series, TimeRange::ALL, &mut samples).map(|()| rows(&samples))
        };
        (0..stub.series_count()).map(read).collect::<crate::Result<Vec<_>>>()
    };

    let mut bytes = stub();
    let expected = read_all(&bytes).unwrap();
    for at in 0..bytes.len() {
        bytes[at] ^= 1;
        assert!(!read_all(&bytes).is_ok_and(|found| found != expected), "byte {at}");
        bytes[at] ^= 1;
    }
}
