//! Notes: small text files in the data directory that are replaced atomically. Each has a title line, a body, and a
//! checksum line.

use crate::Result;
use disk::{OpenMode, Vfs};
use std::path::Path;

/// Maximum number of bytes read from a note; far above any real size.
const BYTES_MAX: u64 = 1 << 30;

/// The result of reading a note.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    Missing,
    /// The file exists but has a bad checksum or title.
    Damaged,
    /// The lines after the title.
    Body(String),
}

fn render(title: &str, body: &str) -> String {
    let text = format!("{title}\n{body}");
    format!("{text}crc32 = {:08x}\n", crc32fast::hash(text.as_bytes()))
}

fn parse(title: &str, text: &str) -> Option<String> {
    let (before, sum) = text.split_at(text.rfind("crc32 = ")?);
    if sum != format!("crc32 = {:08x}\n", crc32fast::hash(before.as_bytes())) {
        return None;
    }
    Some(before.strip_prefix(title)?.strip_prefix('\n')?.to_owned())
}

pub(crate) fn read(vfs: &dyn Vfs, dir: &Path, name: &str, title: &str) -> Result<Note> {
    let file = match vfs.open(&dir.join(name), OpenMode::Read) {
        Ok(file) => file,
        Err(e) if e.is_not_found() => return Ok(Note::Missing),
        Err(e) => return Err(e.into()),
    };
    let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
    file.read_exact_at(&mut bytes, 0)?;
    let body = std::str::from_utf8(&bytes).ok().and_then(|text| parse(title, text));
    Ok(body.map_or(Note::Damaged, Note::Body))
}

/// Atomically and durably replaces the note `name` in `dir`.
pub(crate) fn write(vfs: &dyn Vfs, dir: &Path, name: &str, title: &str, body: &str) -> Result<()> {
    Ok(disk::replace_file(vfs, dir, name, render(title, body).as_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_round_trips_and_every_damaged_byte_is_noticed() {
        let text = render("title", "a = 1\nb = crc32 = 2\n");
        assert_eq!(parse("title", &text).as_deref(), Some("a = 1\nb = crc32 = 2\n"));
        assert_eq!(parse("other", &text), None);
        for i in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[i] ^= 1;
            assert_eq!(parse("title", &String::from_utf8_lossy(&bytes)), None, "byte {i}");
            assert_eq!(parse("title", &text[..i]), None, "cut at {i}");
        }
    }
}
