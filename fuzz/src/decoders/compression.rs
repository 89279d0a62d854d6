//! Compressed bodies. The output must stay within the limit.

use ingest::Limits;
use ingest::compression::{Compression, decompress};

pub fn check(bytes: &[u8]) -> bool {
    let limits = Limits { decoded_bytes_max: 1 << 20, ..Limits::default() };
    let all = [Compression::Zstd, Compression::Deflate, Compression::Snappy];
    let contents = all.into_iter().filter_map(|declared| decompress(bytes, Some(declared), &limits).ok());
    contents.inspect(|content| assert!(content.len() <= limits.decoded_bytes_max)).count() > 0
}

/// Four lines of Graphite, compressed by `zstd -19` and by `gzip`.
pub fn seeds() -> Vec<Vec<u8>> {
    let zstd = b"\x28\xb5\x2f\xfd\x24\x44\x25\x01\x00\xa8\x61\x2e\x62\x20\x31\x20\x31\x37\x30\x0a\x61\x2e\x62\x20\x32\x31\x33\x32\x34\x33\x0a\x06\x20\xb0\xe3\x01\x2b\xed\x20\xa3\x10\xb4\x4b\x36\x8f\x0b\x37\x69\xfc";
    let gzip = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x03\x4b\xd4\x4b\x52\x30\x54\x30\x34\x37\x80\x02\xae\x44\xa0\x80\x11\x42\xc0\x10\x2c\x60\x8c\x10\x30\x02\x0b\x98\x20\x04\x8c\xb9\x00\x2e\x0c\xf8\x0f\x44\x00\x00\x00";
    vec![zstd.to_vec(), gzip.to_vec(), zstd.repeat(2), b"\xff\x06\0\0sNaPpY".to_vec()]
}
