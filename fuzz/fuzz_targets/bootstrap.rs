//! Fuzzes the decoders of bootstrap requests and responses.
#![no_main]

use cluster_replication::Refusal;
use cluster_replication::bootstrap::{BlockRequest, Reply};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // The encoding is canonical, so accepted input must re-encode to the same bytes.
    if let Ok(request) = BlockRequest::decode(bytes) {
        assert_eq!(request.encode(), bytes);
    }
    if let Ok(reply) = Reply::decode(bytes.to_vec().into()) {
        if !matches!(reply, Reply::Refused(Refusal::Failed { .. })) {
            assert_eq!(reply.encode(), bytes);
        }
    }
});
