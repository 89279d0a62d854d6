//! Repair requests and responses.

use cluster_replication::Refusal;
use cluster_replication::repair::{RepairRequest, Reply};

pub fn check(bytes: &[u8]) -> bool {
    // The encoding is canonical, so accepted input must re-encode to the same bytes.
    let request = RepairRequest::decode(bytes);
    if let Ok(request) = &request {
        assert_eq!(&request.encode(), bytes);
    }
    let reply = Reply::decode(bytes);
    if let Ok(reply) = &reply
        && !matches!(reply, Reply::Refused(Refusal::Failed { .. }))
    {
        assert_eq!(reply.encode(), bytes);
    }
    request.is_ok() || reply.is_ok()
}

/// Returns the examples from the format page, which a test checks against the code.
pub fn seeds() -> Vec<Vec<u8>> {
    let page = include_str!("../../../docs/format/repair.md");
    let hex = |line: &str| -> Option<Vec<u8>> {
        let digits = line.strip_prefix("    ")?.as_bytes().chunks(2);
        digits.map(|two| u8::from_str_radix(std::str::from_utf8(two).ok()?, 16).ok()).collect()
    };
    page.lines().filter_map(hex).collect()
}
