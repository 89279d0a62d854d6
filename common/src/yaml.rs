//! Reads YAML files. The type of a setting decides how its scalar is read, so `no` and `1.10` can be names.

mod tree;

pub use tree::{Entry, Value, entries};

use encoding_rs::{Encoding, UTF_8};
use serde::de::{Deserialize, DeserializeOwned, DeserializeSeed, Deserializer};
use std::marker::PhantomData;
use std::path::Path;

/// A file that is unreadable, is not valid YAML, or has the wrong structure.
#[derive(Debug, thiserror::Error)]
#[error("{place}: {what}")]
pub struct Error {
    /// The file name, with the line number if known.
    place: String,
    what: String,
}

/// Reads a text file encoded as UTF-8, or as UTF-16 with a byte order mark, which Windows tools produce.
pub fn read(path: &Path) -> Result<String, Error> {
    let wrong = |what: String| Error { place: path.display().to_string(), what };
    text(&std::fs::read(path).map_err(|e| wrong(e.to_string()))?).map_err(wrong)
}

fn text(bytes: &[u8]) -> Result<String, String> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let (text, is_wrong) = encoding.decode_without_bom_handling(&bytes[mark..]);
    match is_wrong {
        false => Ok(text.into_owned()),
        true => {
            let line = text.split('\u{fffd}').next().unwrap_or_default().matches('\n').count() + 1;
            Err(format!("line {line} is not {}; save the file as UTF-8", encoding.name()))
        }
    }
}

/// Parses YAML. `name` is the file name for error messages. Errors quote no text from the file, except for a
/// misspelled key, because any other text may be a secret.
pub fn parse<T: DeserializeOwned>(name: &str, text: &str) -> Result<T, Error> {
    parse_with(name, text, PhantomData)
}

fn parse_with<T>(
    name: &str,
    text: &str,
    seed: impl for<'de> DeserializeSeed<'de, Value = T>,
) -> Result<T, Error> {
    serde_saphyr::with_deserializer_from_str_with_options(text, options(), |from| seed.deserialize(from))
        .map_err(|error| locate(name, text, &error))
}

/// Like [`parse`], for any number of documents. Empty ones are skipped.
pub fn parse_all<T: DeserializeOwned>(name: &str, text: &str) -> Result<Vec<T>, Error> {
    serde_saphyr::from_multiple_with_options(text, options()).map_err(|error| locate(name, text, &error))
}

fn options() -> serde_saphyr::Options {
    let mut options = serde_saphyr::Options::default();
    // Hundreds of rules may share one anchor. The limits on the expanded size still apply.
    options.budget.iter_mut().for_each(|budget| budget.enforce_alias_anchor_ratio = false);
    // Released versions accept `limit: "5"`, which templates produce, and a tag on a key.
    options.coerce_quoted_scalars = true;
    options.reject_tagged_field_names = false;
    options
}

fn locate(name: &str, text: &str, error: &serde_saphyr::Error) -> Error {
    let mut what = describe(error);
    // A no-break space looks like a normal space, and the parser's error does not point to it.
    if let Some(line) = text.lines().position(|line| line.contains('\u{a0}')) {
        what += &format!("; line {} has a no-break space, type a normal one", line + 1);
    }
    Error { place: error.location().map_or(name.to_string(), |at| format!("{name}:{}", at.line())), what }
}

/// Deserializes a key without a value as the default. This happens when its last entry is commented out.
pub fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// Deserializes a key as `Some`, with the default if it has no value. Tells an emptied key from a missing one.
pub fn present<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<Option<T>, D::Error> {
    or_default(from).map(Some)
}

/// Describes a parser error. Most of the parser's own messages quote the input, so only listed parts are used.
fn describe(error: &serde_saphyr::Error) -> String {
    use serde_saphyr::Error as Yaml;
    match error.without_snippet() {
        Yaml::AliasError { error, .. } => describe(error),
        // Syntax errors, which quote at most one punctuation mark.
        Yaml::ExternalMessage { msg, .. } => msg.clone(),
        Yaml::SerdeUnknownField { field, expected, .. } => {
            match closest(field, expected.iter().copied(), 2) {
                Some(known) if is_word(field) => format!("unknown key `{field}`; did you mean `{known}`?"),
                _ if field.contains(':') => "unknown key; put a space after the colon".to_owned(),
                _ => format!("unknown key; expected one of {}", expected.join(", ")),
            }
        }
        Yaml::SerdeUnknownVariant { expected, .. } => {
            let words: Vec<&str> = expected.iter().copied().filter(|word| !word.is_empty()).collect();
            format!("unknown value; expected one of {}", words.join(", "))
        }
        Yaml::SerdeMissingField { field, .. } => format!("the key `{field}` is missing"),
        Yaml::SerdeInvalidType { expected, .. } | Yaml::SerdeInvalidValue { expected, .. } => {
            format!("expected {expected}")
        }
        Yaml::Unexpected { expected, .. } => format!("expected {expected}"),
        Yaml::InvalidScalar { ty, .. } => format!("invalid {ty}"),
        Yaml::NullIntoString { .. } => "a value is missing; write `key: value`, with the space".to_owned(),
        Yaml::DuplicateMappingKey { .. } => "duplicate key; remove one".to_owned(),
        Yaml::MultipleDocuments { .. } => "more than one YAML document; remove the `---`".to_owned(),
        Yaml::Eof { .. } => "the file ends too early".to_owned(),
        _ => "invalid YAML; quote a value that begins with a symbol such as `!`, `*` or `&`".to_owned(),
    }
}

/// Returns whether `text` has only the characters of keys and flags.
pub fn is_word(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphabetic() || matches!(c, '_' | '-' | '.'))
}

/// Returns the one of `known` that is most similar to `wanted`, within an edit distance of `distance_max`.
pub fn closest<'a>(
    wanted: &str,
    known: impl Iterator<Item = &'a str>,
    distance_max: usize,
) -> Option<String> {
    let (distance, closest) = known.map(|known| (strsim::levenshtein(wanted, known), known)).min()?;
    (distance <= distance_max).then(|| closest.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_encodings_are_read_and_invalid_text_names_its_line() {
        let file = "retention: 90d\n# Küche\n";
        let utf16 =
            |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let marked = format!("\u{feff}{file}");
        for bytes in [
            file.as_bytes().to_vec(),
            marked.clone().into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(text(&bytes).as_deref(), Ok(file));
        }
        assert_eq!(text(b"a: 1\n# K\xfcche\n").unwrap_err(), "line 2 is not UTF-8; save the file as UTF-8");
        let error = entries("f", "a: 1\nb:\u{a0}2\nc: 3\n").err().unwrap().to_string();
        assert!(error.contains("line 2 has a no-break space"), "{error}");
    }

    #[test]
    fn a_quoted_number_or_boolean_is_read_as_the_type_of_its_key() {
        #[derive(Debug, PartialEq, serde::Deserialize)]
        struct File {
            limit: u64,
            enabled: bool,
        }

        let file: File = parse("f", "limit: \"5\"\nenabled: 'true'\n").unwrap();
        assert_eq!(file, File { limit: 5, enabled: true });
    }

    #[test]
    fn a_token_of_many_digits_keeps_its_text_and_its_released_inferred_value() {
        for sign in ["", "-"] {
            let token = format!("{sign}123456789012345678901234567890");
            let file = entries("f", &format!("join_token: {token}\n")).unwrap();

            let Value::Scalar { text, inferred } = &file[0].value else { panic!("{file:?}") };
            assert_eq!(*text, token);
            assert_eq!(*inferred, format!("{sign}123456789012345680000000000000"));
        }
    }

    #[test]
    fn hexadecimal_token_is_inferred_as_a_number_only_if_it_has_64_bits() {
        let wide = "0x123456789abcdef0123456789abcdef0";
        for (token, expected) in [(wide, wide), ("0xff", "255")] {
            let file = entries("f", &format!("join_token: {token}\n")).unwrap();

            let Value::Scalar { inferred, .. } = &file[0].value else { panic!("{file:?}") };
            assert_eq!(inferred, expected);
        }
    }
}
