//! A response body whose content is known, and is formatted only as it is sent.

use super::json::Json;
use super::pieces::PIECE_BYTES;
use model::{Account, Error};

/// Maximum initial capacity of a list's buffer. The size that is known in advance is only an upper bound.
const RESERVED_BYTES_MAX: usize = 8 << 10;

pub struct Text {
    /// Bytes that are formatted and not yet sent.
    pending: Json,
    /// Appends more bytes, and returns whether any follow.
    append: Box<dyn FnMut(&mut Json) -> bool + Send>,
}

/// The parts of a [`Text`] around a list of items.
#[derive(Default)]
pub struct Frame {
    pub start: Json,
    pub separator: &'static str,
    pub end: Json,
    /// The value of `limits.query_response_bytes_max`, if it applies.
    pub bytes_max: Option<u64>,
}

/// Fails if an answer of `bytes` exceeds `max`, the value of `limits.query_response_bytes_max`.
pub fn check_size(bytes: usize, max: u64) -> Result<(), Error> {
    let (what, key, got) = ("bytes of one answer", "limits.query_response_bytes_max", bytes as u64);
    if got > max { Err(Error::Limit { what, key, max, got }) } else { Ok(()) }
}

impl Text {
    /// Wraps a body that is already formatted. A long one is sent in copied pieces, so that it can be freed at any time.
    pub fn whole(bytes: Vec<u8>, account: &Account) -> Result<Text, Error> {
        if bytes.len() < PIECE_BYTES {
            return Ok(Text { pending: Json(bytes), append: Box::new(|_| false) });
        }
        account.keep(bytes.capacity() as u64)?;
        let mut sent = 0;
        let append = move |out: &mut Json| {
            let end = bytes.len().min(sent + PIECE_BYTES);
            out.0.extend_from_slice(&bytes[sent..end]);
            sent = end;
            sent < bytes.len()
        };
        Ok(Text { pending: Json::default(), append: Box::new(append) })
    }

    /// Formats each of `items` with `write`, which appends at most `bytes_max(item)` bytes. All limits are checked
    /// here, because the status cannot change once the response has begun.
    pub fn list<T: Send + 'static>(
        frame: Frame,
        items: Vec<T>,
        bytes_max: impl Fn(&T) -> usize,
        write: impl Fn(&mut Json, &T) + Send + 'static,
        account: &Account,
    ) -> Result<Text, Error> {
        let Frame { mut start, separator, end, bytes_max: limit } = frame;
        let sizes = items.iter().map(|item| bytes_max(item) + separator.len());
        let (total, largest) =
            sizes.fold((start.0.len(), 0), |(total, largest), size| (total + size, size.max(largest)));
        account.keep(largest as u64)?;
        if let Some(limit) = limit.filter(|limit| total as u64 > *limit) {
            let (mut bytes, mut scratch) = (start.0.len(), Json::default());
            for item in &items {
                account.check()?;
                write(&mut scratch, item);
                bytes += scratch.0.len();
                check_size(bytes, limit)?;
                scratch.0.clear();
                scratch.raw(separator);
            }
        }
        start.0.reserve((total + end.0.len()).min(RESERVED_BYTES_MAX));
        let (mut items, mut is_first) = (items.into_iter(), true);
        let append = move |out: &mut Json| match items.next() {
            Some(item) => {
                write(out.raw(if std::mem::take(&mut is_first) { "" } else { separator }), &item);
                true
            }
            None => {
                out.0.extend_from_slice(&end.0);
                false
            }
        };
        Ok(Text { pending: start, append: Box::new(append) })
    }

    /// Returns the next piece, and whether it is the last.
    pub fn next_piece(&mut self) -> (Vec<u8>, bool) {
        let mut piece = std::mem::take(&mut self.pending);
        while (self.append)(&mut piece) {
            if piece.0.len() >= PIECE_BYTES {
                return (piece.0, false);
            }
        }
        (piece.0, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pieces(mut text: Text) -> Vec<Vec<u8>> {
        let (mut all, mut is_last) = (Vec::new(), false);
        while !is_last {
            let piece;
            (piece, is_last) = text.next_piece();
            all.push(piece);
        }
        all
    }

    #[test]
    fn a_long_list_comes_in_pieces_and_its_limit_is_exact() {
        let numbers: Vec<i64> = (0..400_000).collect();
        let expected = serde_json::to_vec(&numbers).unwrap();
        let list = |max: usize| {
            let (start, end) = (Json(b"[".into()), Json(b"]".into()));
            let frame = Frame { start, separator: ",", end, bytes_max: Some(max as u64) };
            let write = |json: &mut Json, number: &i64| {
                json.int(*number);
            };
            Text::list(frame, numbers.clone(), |_| 20, write, &Account::default())
        };
        for text in [list(expected.len() - 1), Text::whole(expected.clone(), &Account::default())] {
            let pieces = pieces(text.unwrap());
            assert!(pieces.len() == 3 && pieces.concat() == expected);
        }
        assert!(
            list(expected.len() - 2)
                .is_err_and(|error| error.to_string().contains("query_response_bytes_max"))
        );
    }
}
