//! Gzip compression of responses.

use axum::http::{HeaderMap, header};
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;

/// Minimum body size to compress. Below it, compression costs more than it saves.
pub const BYTES_MIN: usize = 1024;

/// Returns whether `Accept-Encoding` lists gzip with a non-zero quality value.
pub fn accepted(headers: &HeaderMap) -> bool {
    headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|v| v.to_str().ok()).any(|v| {
        v.split(',').any(|item| {
            let (coding, weight) = item.split_once(';').unwrap_or((item, ""));
            let refused = matches!(weight.trim().strip_prefix("q="), Some(q) if q.parse() == Ok(0.0));
            coding.trim().eq_ignore_ascii_case("gzip") && !refused
        })
    })
}

/// Incremental compressor for a streamed response.
pub struct Stream(GzEncoder<Vec<u8>>);

impl Default for Stream {
    fn default() -> Stream {
        Stream(GzEncoder::new(Vec::new(), Compression::fast()))
    }
}

impl Stream {
    /// Feeds `text` to the compressor and returns the output available so far. `is_end` finishes the stream.
    pub fn compress(&mut self, text: &[u8], is_end: bool) -> Vec<u8> {
        self.0.write_all(text).expect("BUG: writing to memory failed");
        if is_end {
            self.0.try_finish().expect("BUG: writing to memory failed");
        }
        std::mem::take(self.0.get_mut())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn gzip_is_used_only_when_asked_for() {
        let accepts = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::ACCEPT_ENCODING, value.parse().unwrap());
            accepted(&headers)
        };
        assert!(accepts("gzip"));
        assert!(accepts("deflate, gzip;q=0.5"));
        assert!(!accepts("gzip;q=0"));
        assert!(!accepts("br, identity"));
        assert!(!accepted(&HeaderMap::new()));
    }

    #[test]
    fn long_bodies_shrink_and_read_back() {
        let body = b"abc".repeat(1000);
        let mut stream = Stream::default();
        let small = [stream.compress(&body[..1000], false), stream.compress(&body[1000..], true)].concat();
        assert!(small.len() < 100);
        let mut back = Vec::new();
        flate2::read::GzDecoder::new(&small[..]).read_to_end(&mut back).unwrap();
        assert_eq!(back, body);
    }
}
