//! Formats series and label names as Prometheus does.

use serde_json::Value;

/// Returns whether `name` is in the character set of Prometheus 2. Only metric names may contain `colons`.
pub(crate) fn is_legacy_name(name: &str, colons: bool) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || colons && c == ':')
}

/// Encodes a label name outside the legacy character set as `U__…`, so that it is safe in a URL path.
pub fn escape_label_name(name: &str) -> String {
    if is_legacy_name(name, false) && !name.starts_with("U__") {
        return name.to_string();
    }
    let escape = |c: char| match c {
        '_' => "__".to_string(),
        c if c.is_ascii_alphanumeric() => c.to_string(),
        c => format!("_{:x}_", c as u32),
    };
    format!("U__{}", name.chars().map(escape).collect::<String>())
}

/// Formats a JSON object of labels as `name{a="b", c="d"}`.
pub fn series_name(labels: &Value) -> String {
    let name = labels["__name__"].as_str().unwrap_or_default();
    let pairs = labels.as_object().into_iter().flatten();
    let mut pairs: Vec<_> = pairs.filter_map(|(label, value)| Some((label, value.as_str()?))).collect();
    pairs.retain(|(label, value)| *label != "__name__" && !value.is_empty());
    pairs.sort_unstable();
    let pairs = pairs.into_iter().map(|(label, value)| match is_legacy_name(label, false) {
        true => format!("{label}={}", quoted(value)),
        false => format!("{}={}", quoted(label), quoted(value)),
    });
    let bare = if is_legacy_name(name, true) { name } else { "" };
    let inside: Vec<String> = (name != bare).then(|| quoted(name)).into_iter().chain(pairs).collect();
    if inside.is_empty() && !bare.is_empty() {
        bare.to_owned()
    } else {
        format!("{bare}{{{}}}", inside.join(", "))
    }
}

/// Quotes `text` with Go's escapes.
pub(crate) fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\u{7}'..='\r' => out.extend(['\\', char::from(b"abtnvfr"[c as usize - 7])]),
            c if c.is_ascii_control() => out += &format!("\\x{:02x}", c as u32),
            c if c.is_control() => out += &format!("\\u{:04x}", c as u32),
            c => out.push(c),
        }
    }
    out + "\""
}
