//! Encodes remote read responses.

use super::chunks;
use crate::remote_write::encode::{bytes_always, compress, histogram, key, message, number};
use model::{Labels, Samples, varint};

/// A builder for a `ReadResponse`.
#[derive(Debug, Default)]
pub struct Results {
    done: Vec<u8>,
    /// The encoded `QueryResult` of the current query.
    open: Option<Vec<u8>>,
}

impl Results {
    /// Starts the result of the next query.
    pub fn begin(&mut self) {
        self.end();
        self.open = Some(Vec::new());
    }

    fn end(&mut self) {
        if let Some(result) = self.open.take() {
            bytes_always(&mut self.done, 1, &result);
        }
    }

    /// Appends a series to the current query's result.
    pub fn push(&mut self, labels: &Labels, samples: &Samples) {
        let result = self.open.as_mut().expect("BUG: a series without a query");
        message(result, 1, |out| {
            // Canonical label bytes are exactly the encoding of the `labels` field.
            out.extend_from_slice(labels.as_bytes());
            for (&timestamp, &value) in samples.timestamps.iter().zip(&samples.values) {
                key(out, 2, 2);
                // Reserve one byte for the length, since a sample takes at most 20 bytes.
                let start = out.len();
                out.push(0);
                key(out, 1, 1);
                out.extend_from_slice(&value.to_bits().to_le_bytes());
                number(out, 2, timestamp as u64);
                out[start] = (out.len() - start - 1) as u8;
            }
            for (timestamp, _, sample) in &samples.histograms {
                message(out, 4, |out| histogram(out, *timestamp, sample));
            }
        });
    }

    /// Returns the uncompressed size of the response so far.
    pub fn bytes(&self) -> usize {
        self.done.len() + self.open.as_ref().map_or(0, Vec::len)
    }

    /// Returns the compressed response.
    pub fn finish(mut self) -> Vec<u8> {
        self.end();
        compress(&self.done)
    }
}

/// Maximum size of the chunks in one frame.
///
/// Prometheus's server ends a frame at 1 MiB, but its client treats each frame as a separate series, so a long series
/// would arrive as duplicates. This limit is therefore higher, but below the 50 MB that the client accepts.
const CHUNKS_BYTES_MAX: usize = 16 << 20;

/// A builder for a stream of `ChunkedReadResponse` frames.
#[derive(Debug, Default)]
pub struct Frames(pub Vec<u8>);

impl Frames {
    /// Appends a series for the query with index `query`. If it has no samples, only its labels are sent.
    pub fn push(&mut self, query: usize, labels: &Labels, samples: &Samples) {
        let mut series = labels.as_bytes().to_vec();
        chunks::each(samples, |chunk| {
            if series.len() - labels.as_bytes().len() + chunk.data.len() > CHUNKS_BYTES_MAX {
                self.frame(query, &series);
                series.truncate(labels.as_bytes().len());
            }
            message(&mut series, 2, |out| {
                number(out, 1, chunk.min as u64);
                number(out, 2, chunk.max as u64);
                number(out, 3, chunk.kind as u64);
                bytes_always(out, 4, &chunk.data);
            });
        });
        self.frame(query, &series);
    }

    fn frame(&mut self, query: usize, series: &[u8]) {
        let mut response = Vec::with_capacity(series.len() + 16);
        bytes_always(&mut response, 1, series);
        number(&mut response, 2, query as u64);
        varint::put(&mut self.0, response.len() as u64);
        self.0.extend_from_slice(&crc32c::crc32c(&response).to_be_bytes());
        self.0.extend_from_slice(&response);
    }
}
