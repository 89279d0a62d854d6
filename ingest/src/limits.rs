//! Per-request limits and their configuration keys.

use crate::Refusal;
use model::Account;

/// Limits of one write request. The server fills them from its configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum size of a body as received. Key [`BODY_BYTES_MAX`].
    pub body_bytes_max: usize,
    /// Maximum size of a body after decompression. Key [`DECODED_BYTES_MAX`].
    pub decoded_bytes_max: usize,
    /// Maximum ratio of decompressed size to received size. Key [`DECODED_RATIO_MAX`].
    pub decoded_ratio_max: usize,
    /// Maximum memory for the decoded columns and assembled labels. Key [`BATCH_BYTES_MAX`].
    pub batch_bytes_max: usize,
    /// Maximum number of labels per series, including the metric name. Key [`LABELS_MAX`].
    pub labels_max: usize,
    /// Maximum length of a label name. Key [`LABEL_NAME_BYTES_MAX`].
    pub label_name_bytes_max: usize,
    /// Maximum length of a label value. Key [`LABEL_VALUE_BYTES_MAX`].
    pub label_value_bytes_max: usize,
    /// Maximum length of a metric family's name, help or unit. Longer help is truncated.
    pub metadata_bytes_max: usize,
    /// Maximum length of a line of imported text. Key [`LINE_BYTES_MAX`].
    pub line_bytes_max: usize,
    /// The account that keeps the memory of the decoded batch.
    pub account: Account,
}

pub const BODY_BYTES_MAX: &str = "limits.write_body_bytes_max";
pub const DECODED_BYTES_MAX: &str = "limits.write_decoded_bytes_max";
pub const DECODED_RATIO_MAX: &str = "limits.write_decoded_ratio_max";
pub const BATCH_BYTES_MAX: &str = "limits.write_batch_bytes_max";
pub const LABELS_MAX: &str = "limits.labels_per_series_max";
pub const LABEL_NAME_BYTES_MAX: &str = "limits.label_name_bytes_max";
pub const LABEL_VALUE_BYTES_MAX: &str = "limits.label_value_bytes_max";
pub const LINE_BYTES_MAX: &str = "limits.import_line_bytes_max";

/// Hard cap on the decoded and batch sizes in bytes, regardless of configuration. Offsets into a batch, and sums of two
/// lengths, must fit in 32 bits.
const ADDRESSABLE: usize = 1 << 30;

/// Bytes reserved per decoded byte: columns grow by doubling, and the log and the replicas get copies.
const COPIES: u64 = 2;

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            body_bytes_max: 16 << 20,
            decoded_bytes_max: 32 << 20,
            decoded_ratio_max: 100,
            batch_bytes_max: 128 << 20,
            labels_max: 256,
            label_name_bytes_max: 1024,
            label_value_bytes_max: 4096,
            metadata_bytes_max: 1024,
            line_bytes_max: 10 << 20,
            account: Account::default(),
        }
    }
}

impl Limits {
    /// Rejects a body with status 413 if its received size exceeds the limit.
    pub fn check_body(&self, bytes: usize) -> Result<(), Refusal> {
        let max = self.body_bytes_max;
        if bytes > max {
            return Err(over(413, "bytes of the request's body", bytes, max, BODY_BYTES_MAX));
        }
        Ok(())
    }

    /// Rejects a body with `status` if its actual or declared decoded size exceeds the limit.
    pub(crate) fn check_decoded(&self, bytes: usize, status: u16) -> Result<(), Refusal> {
        let max = self.decoded_bytes_max.min(ADDRESSABLE);
        if bytes > max {
            return Err(over(status, "bytes of the decoded body", bytes, max, DECODED_BYTES_MAX));
        }
        Ok(())
    }

    /// Returns the limits for labels that relabelling may still drop or shorten.
    pub fn before_relabeling(&self) -> Limits {
        Limits {
            labels_max: self.labels_max.max(1 << 10),
            label_name_bytes_max: self.label_name_bytes_max.max(64 << 10),
            label_value_bytes_max: self.label_value_bytes_max.max(1 << 20),
            ..self.clone()
        }
    }

    pub(crate) fn check_label_count(&self, count: usize) -> Result<(), Exceeded> {
        Exceeded::check("labels of one series", count, self.labels_max, LABELS_MAX)
    }

    #[inline]
    pub(crate) fn check_label(&self, name: &[u8], value: &[u8]) -> Result<(), Exceeded> {
        Exceeded::check(
            "bytes of a label name",
            name.len(),
            self.label_name_bytes_max,
            LABEL_NAME_BYTES_MAX,
        )?;
        Exceeded::check(
            "bytes of a label value",
            value.len(),
            self.label_value_bytes_max,
            LABEL_VALUE_BYTES_MAX,
        )
    }

    /// Reserves the memory for `bytes` of decoded data.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), Refusal> {
        reserve(&self.account, bytes)
    }

    pub(crate) fn budget(&self) -> Budget {
        let max = self.batch_bytes_max.min(ADDRESSABLE);
        Budget { left: 0, granted: 0, max, account: self.account.clone() }
    }
}

/// An exceeded limit that rejects one series or line, and not the whole request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {got} is over the limit of {max} (raise `{key}` to allow more)")]
pub(crate) struct Exceeded {
    what: &'static str,
    got: usize,
    max: usize,
    key: &'static str,
}

impl Exceeded {
    #[inline]
    pub fn check(what: &'static str, got: usize, max: usize, key: &'static str) -> Result<(), Exceeded> {
        if got > max { Err(Exceeded { what, got, max, key }) } else { Ok(()) }
    }
}

/// The remaining memory budget for decoding one request.
///
/// One byte on the wire can expand to a hundred bytes of columns, so limiting the body size is not enough.
#[derive(Debug)]
pub(crate) struct Budget {
    /// The part of `granted` that is not taken yet.
    left: usize,
    /// Bytes reserved in `account` so far.
    granted: usize,
    max: usize,
    account: Account,
}

impl Budget {
    #[inline]
    pub fn take(&mut self, bytes: usize) -> Result<(), Refusal> {
        match self.left.checked_sub(bytes) {
            Some(left) => {
                self.left = left;
                Ok(())
            }
            None => self.extend(bytes),
        }
    }

    #[cold]
    fn extend(&mut self, bytes: usize) -> Result<(), Refusal> {
        let got = (self.granted - self.left).saturating_add(bytes);
        if got > self.max {
            let what = "memory for the request's series and samples, in bytes,";
            return Err(over(400, what, got, self.max, BATCH_BYTES_MAX));
        }
        let granted = self.max.min(got + got / 8 + (16 << 10));
        reserve(&self.account, granted - self.granted)?;
        (self.left, self.granted) = (granted - got, granted);
        Ok(())
    }
}

fn reserve(account: &Account, bytes: usize) -> Result<(), Refusal> {
    account.keep(COPIES * bytes as u64).map_err(Refusal::of_account)
}

#[cold]
pub(crate) fn over(status: u16, what: &str, got: usize, max: usize, key: &'static str) -> Refusal {
    Refusal {
        status,
        message: format!(
            "{what} would reach {got}, over the limit of {max}; send smaller requests or raise `{key}`"
        ),
        limit: Some(key),
    }
}
