//! Converts imported text to UTF-8.
//!
//! UTF-16 is detected by its byte order mark or by the zero byte in its first character. A code page cannot be detected
//! reliably, and a wrong guess would store wrong label values permanently. A code page is therefore decoded only if
//! the request names it. Otherwise, lines with invalid UTF-8 are rejected.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use crate::{Limits, Refusal, exposition};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use std::borrow::Cow;

/// Detects UTF-16 and its byte order from the first bytes of `text`. Fails for UTF-32.
pub(super) fn utf16(text: &[u8]) -> Result<Option<&'static Encoding>, Refusal> {
    match text {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            Err(Refusal::bad("the body is UTF-32, which is not supported; save the file as UTF-8"))
        }
        [0xff, 0xfe, ..] => Ok(Some(UTF_16LE)),
        [0xfe, 0xff, ..] => Ok(Some(UTF_16BE)),
        [first, 0, ..] if *first != 0 => Ok(Some(UTF_16LE)),
        [0, second, ..] if *second != 0 => Ok(Some(UTF_16BE)),
        _ => Ok(None),
    }
}

pub(super) fn not_utf16() -> Refusal {
    Refusal::bad(
        "the body begins as UTF-16 but contains invalid UTF-16: it was cut off, or joined with text in another encoding; save the file as UTF-8",
    )
}

pub(super) fn no_zero_bytes() -> Refusal {
    Refusal::bad(
        "the body begins as UTF-16 but has no null bytes, which `curl -d` strips; send files with `curl --data-binary`",
    )
}

/// Decodes complete lines as `charset`. Valid UTF-8 is left unchanged, since many clients declare a code page regardless of
/// the content.
pub(super) fn named<'a>(body: &'a [u8], charset: Option<&str>) -> Result<Cow<'a, [u8]>, Refusal> {
    let Some(charset) = charset else { return Ok(body.into()) };
    let encoding = Encoding::for_label(charset.as_bytes());
    // Real UTF-16 would already have been detected from the first bytes.
    if encoding.is_some_and(|e| [UTF_8, UTF_16LE, UTF_16BE].contains(&e)) {
        return Ok(body.into());
    }
    let is_ascii_compatible = encoding.is_none_or(|e| e.is_ascii_compatible());
    if is_ascii_compatible && std::str::from_utf8(body).is_ok() {
        return Ok(body.into());
    }
    let Some(encoding) = encoding else {
        let message = format!(
            "the charset {charset:?} is not known, and the body is not UTF-8; save the file as UTF-8"
        );
        return Err(Refusal::new(415, message));
    };
    encoding.decode_without_bom_handling_and_without_replacement(body).map(into_bytes).ok_or_else(|| {
        let name = encoding.name();
        Refusal::bad(format!(
            "the body is not valid {name}, the charset in its Content-Type; save the file as UTF-8"
        ))
    })
}

/// Converts a complete body, whose `Content-Type` may name a charset.
pub(crate) fn whole<'a>(
    body: &'a [u8],
    content_type: Option<&str>,
    limits: &Limits,
) -> Result<Cow<'a, [u8]>, Refusal> {
    let text = match utf16(body)? {
        Some(_) if !body.contains(&0) => return Err(no_zero_bytes()),
        Some(encoding) => into_bytes(
            encoding.decode_without_bom_handling_and_without_replacement(body).ok_or_else(not_utf16)?,
        ),
        None => named(body, exposition::parameter(content_type, "charset"))?,
    };
    if let Cow::Owned(text) = &text {
        limits.reserve(text.len())?;
    }
    Ok(text)
}

fn into_bytes(text: Cow<'_, str>) -> Cow<'_, [u8]> {
    match text {
        Cow::Borrowed(text) => text.as_bytes().into(),
        Cow::Owned(text) => text.into_bytes().into(),
    }
}
