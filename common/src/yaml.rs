//! Reads YAML files and flattens them to dotted keys with scalar values.

use encoding_rs::{Encoding, UTF_8};
use serde::de::{Deserialize, DeserializeOwned, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Spanned;
use std::fmt;
use std::path::Path;

const NO_LIST: &str = "a single value or a group of keys (this key takes no list)";

/// A file that is unreadable, is not valid YAML, or has the wrong structure.
#[derive(Debug, thiserror::Error)]
#[error("{place}: {what}")]
pub struct Error {
    /// The file name, with the line number if known.
    place: String,
    what: String,
}

/// One `key: value` entry of a YAML file.
#[derive(Debug, PartialEq, Eq)]
pub struct Scalar {
    /// The key with its group prefixes, such as `limits.query_timeout`.
    pub key: String,
    pub value: String,
    /// Line number of the key, starting at 1.
    pub line: u64,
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
    let mut options = serde_saphyr::Options::default();
    // Hundreds of rules may share one anchor. The limits on the expanded size still apply.
    options.budget.iter_mut().for_each(|budget| budget.enforce_alias_anchor_ratio = false);
    serde_saphyr::from_str_with_options(text, options).map_err(|e| {
        let mut what = describe(&e);
        // A no-break space looks like a normal space, and the parser's error does not point to it.
        if let Some(line) = text.lines().position(|line| line.contains('\u{a0}')) {
            what += &format!("; line {} has a no-break space, type a normal one", line + 1);
        }
        Error { place: e.location().map_or(name.to_string(), |at| format!("{name}:{}", at.line())), what }
    })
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

pub fn scalars(name: &str, text: &str) -> Result<Vec<Scalar>, Error> {
    scalars_beside(name, text, &[])
}

/// Like [`scalars`], but skips a list under a key that ends in one of `lists`.
pub fn scalars_beside(name: &str, text: &str, lists: &[&str]) -> Result<Vec<Scalar>, Error> {
    let (mut out, mut found_lists) = (Vec::new(), Vec::new());
    match parse(name, text)? {
        Node::Map(entries) => flatten("", entries, &mut out, &mut found_lists),
        Node::Empty => {}
        Node::Scalar(_) | Node::List => {
            return Err(Error { place: name.to_string(), what: "expected `key: value` lines".to_string() });
        }
    }
    match found_lists.iter().find(|(key, _)| !lists.iter().any(|list| key.ends_with(list))) {
        Some((key, line)) => {
            Err(Error { place: format!("{name}:{line}"), what: format!("expected {NO_LIST} for `{key}`") })
        }
        None => Ok(out),
    }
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

fn flatten(
    prefix: &str,
    entries: Vec<(Spanned<String>, Node)>,
    out: &mut Vec<Scalar>,
    lists: &mut Vec<(String, u64)>,
) {
    for (key, node) in entries {
        let line = key.referenced.line();
        let key = format!("{prefix}{}", key.value);
        match node {
            Node::Scalar(value) => out.push(Scalar { key, value, line }),
            Node::Map(entries) => flatten(&format!("{key}."), entries, out, lists),
            Node::List => lists.push((key, line)),
            // In braces, `key:value` without a space is a key without a value. Keep it, so that it is refused.
            Node::Empty if key.contains(':') => out.push(Scalar { key, value: String::new(), line }),
            Node::Empty => {}
        }
    }
}

enum Node {
    Empty,
    Scalar(String),
    List,
    Map(Vec<(Spanned<String>, Node)>),
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Node, D::Error> {
        struct NodeVisitor;

        impl<'de> Visitor<'de> for NodeVisitor {
            type Value = Node;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(NO_LIST)
            }
            fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
                Ok(Node::Scalar(value.to_string()))
            }
            fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
                Ok(Node::Scalar(value.to_string()))
            }
            fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
                Ok(Node::Scalar(value.to_string()))
            }
            fn visit_f64<E>(self, value: f64) -> Result<Node, E> {
                Ok(Node::Scalar(value.to_string()))
            }
            fn visit_str<E>(self, value: &str) -> Result<Node, E> {
                Ok(Node::Scalar(value.to_string()))
            }
            fn visit_unit<E>(self) -> Result<Node, E> {
                Ok(Node::Empty)
            }
            fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Node, A::Error> {
                IgnoredAny.visit_seq(items).map(|_| Node::List)
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Node, A::Error> {
                let mut entries = Vec::new();
                while let Some(entry) = map.next_entry()? {
                    entries.push(entry);
                }
                Ok(Node::Map(entries))
            }
        }

        deserializer.deserialize_any(NodeVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_windows_saves_it_or_its_line_is_named() {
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
        let error = scalars("f", "a: 1\nb:\u{a0}2\nc: 3\n").err().unwrap().to_string();
        assert!(error.contains("line 2 has a no-break space"), "{error}");
    }
}
