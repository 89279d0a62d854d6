//! Notes: small text files in the data directory that are replaced atomically. Each has a title line, a body, and a
//! checksum line.

use crate::Result;
use disk::{OpenMode, Vfs};
use std::path::Path;

/// Maximum number of bytes read from a state file; far above any real size.
const BYTES_MAX: u64 = 1 << 30;

/// The result of reading a small checksummed state file.
#[derive(PartialEq, Eq)]
pub(crate) enum Note<T> {
    Missing,
    /// The file has a bad checksum, title or body.
    Corrupt,
    Valid(T),
}

impl<T> Note<T> {
    pub fn valid(self) -> Option<T> {
        match self {
            Note::Valid(value) => Some(value),
            Note::Missing | Note::Corrupt => None,
        }
    }
}

impl Note<String> {
    /// Parses the body of the state file `name`.
    pub fn parse<T>(self, name: &str, parse_body: fn(&str) -> Option<T>) -> Note<T> {
        match self {
            Note::Missing => Note::Missing,
            Note::Corrupt => Note::Corrupt,
            Note::Valid(text) => {
                parse(&title(name), &text).and_then(parse_body).map_or(Note::Corrupt, Note::Valid)
            }
        }
    }
}

/// Returns the first line of the state file `name`.
pub(crate) fn title(name: &str) -> String {
    format!("sarsen {name}")
}

pub(crate) fn render(title: &str, body: &str) -> String {
    let text = format!("{title}\n{body}");
    format!("{text}crc32 = {:08x}\n", crc32fast::hash(text.as_bytes()))
}

/// Returns the body of a state file, or `None` if its checksum or title line is wrong.
pub(crate) fn parse<'a>(title: &str, text: &'a str) -> Option<&'a str> {
    verify(text)?.strip_prefix(title)?.strip_prefix('\n')
}

/// Returns the text before the checksum line, if the checksum is right.
fn verify(text: &str) -> Option<&str> {
    let (before, sum) = text.split_at(text.rfind("crc32 = ")?);
    (sum == format!("crc32 = {:08x}\n", crc32fast::hash(before.as_bytes()))).then_some(before)
}

/// Returns the whole text of a state file. It is corrupt only if its checksum fails in two reads.
pub(crate) fn read(vfs: &dyn Vfs, path: &Path) -> Result<Note<String>> {
    let Some(file) = disk::if_exists(vfs.open(path, OpenMode::Read))? else { return Ok(Note::Missing) };
    for _ in 0..2 {
        let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
        file.read_exact_at(&mut bytes, 0)?;
        if let Some(text) = String::from_utf8(bytes).ok().filter(|text| verify(text).is_some()) {
            return Ok(Note::Valid(text));
        }
    }
    Ok(Note::Corrupt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_round_trips_and_every_damaged_byte_is_noticed() {
        let text = render("title", "a = 1\nb = crc32 = 2\n");
        assert_eq!(parse("title", &text), Some("a = 1\nb = crc32 = 2\n"));
        assert_eq!(parse("other", &text), None);
        for i in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[i] ^= 1;
            assert_eq!(parse("title", &String::from_utf8_lossy(&bytes)), None, "byte {i}");
            assert_eq!(parse("title", &text[..i]), None, "cut at {i}");
        }
    }
}
