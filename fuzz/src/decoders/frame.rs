//! Transport frames. Accepted input must re-encode to the same bytes.

use cluster_transport::Kind;
use cluster_transport::frame::{Frame, RequestFrame, ResponseFrame, Status};

fn one<F: Frame>(bytes: &[u8]) -> bool {
    let Ok(frame) = F::decode(&mut &bytes[..]) else { return false };
    let mut again = Vec::new();
    frame.encode(&mut again);
    assert_eq!(again, bytes);
    assert_eq!(frame.wire_bytes(), bytes.len() + 5);
    true
}

pub fn check(bytes: &[u8]) -> bool {
    one::<RequestFrame>(bytes) | one::<ResponseFrame>(bytes)
}

pub fn seeds() -> Vec<Vec<u8>> {
    let bytes_of = |encode: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = Vec::new();
        encode(&mut bytes);
        bytes
    };
    let request = |kind| RequestFrame { kind, id: 300, timeout_ms: 5_000, body: Vec::from(*b"body").into() };
    let answer = |status| ResponseFrame { status, id: 300, body: Vec::from(*b"body").into() };
    let requests = Kind::ALL.map(|kind| bytes_of(&|out| request(kind).encode(out)));
    let answers =
        [Status::Done, Status::Busy, Status::Failed].map(|s| bytes_of(&|out| answer(s).encode(out)));
    requests.into_iter().chain(answers).collect()
}
