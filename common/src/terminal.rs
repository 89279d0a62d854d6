//! Escapes text from stored data or from another process, so that a terminal shows it instead of obeying it.

use std::borrow::Cow;
use std::fmt::Write;

/// Returns whether `c` can move the cursor, begin an escape sequence, or reorder the text around it.
pub fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces control characters with JSON's escapes, such as `\n` and `\u001b`.
///
/// Backslashes are kept. Escaping twice therefore changes nothing, and a line of JSON keeps its value.
pub fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' => shown.push_str("\\n"),
            '\r' => shown.push_str("\\r"),
            '\t' => shown.push_str("\\t"),
            c if is_control(c) => {
                write!(shown, "\\u{:04x}", u32::from(c)).expect("BUG: writing to memory failed");
            }
            c => shown.push(c),
        }
    }
    Cow::Owned(shown)
}

/// Quotes `text` if a POSIX shell would not read it as one literal word. Every argument of a printed command that comes
/// from data or from a user passes through this function.
pub fn shell_word(text: &str) -> Cow<'_, str> {
    let is_literal = |c: char| c.is_ascii_alphanumeric() || "/._-:,".contains(c);
    if !text.is_empty() && text.chars().all(is_literal) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(format!("'{}'", text.replace('\'', r"'\''")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn shell_reads_each_word_literally() {
        let words = ["", "team-a", "it's;a'metric", "$(id)`id`", "a b", "*", "!(x)", "~", "\\", "\"", "#"];
        let script = format!("printf '[%s]' {}", words.map(shell_word).join(" "));
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("[{}]", words.join("][")));
    }

    proptest! {
        #[test]
        fn no_control_character_is_left_and_json_keeps_its_value(text in "[\\x00-\\xff\u{2020}-\u{2070}]*") {
            prop_assert!(!escaped(&text).contains(is_control));
            let json = serde_json::to_string(&text).unwrap();
            prop_assert_eq!(serde_json::from_str::<String>(&escaped(&json)).unwrap(), text);
        }
    }
}
