//! Parses character classes and escapes in Go's syntax.
//!
//! The Unicode tables come from `regex_syntax`, and are looked up by parsing `\p{…}` with it.

use super::Error;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};
use std::sync::LazyLock;

/// Parses a bracketed class such as `[a-z\d[:punct:]]`, case-insensitively if `fold` is set. `tail` is the number of
/// bytes after the expression's last `:]`. Searching for `:]` at every `[:` instead could take quadratic time.
pub fn brackets(rest: &mut &str, tail: usize, fold: bool) -> Result<ClassUnicode, Error> {
    let whole = *rest;
    let mut text = &whole[1..];
    let negated = take(&mut text, "^");
    let mut ranges = Vec::new();
    // A leading `]` is a literal.
    let mut first = true;
    while first || !text.starts_with(']') {
        first = false;
        let is_named = text.starts_with("[:") && text.len() >= tail + "[::]".len();
        if is_named {
            ranges.extend(posix(&mut text, fold)?.iter().copied());
        } else if let Some(set) = escaped(&mut text, fold)? {
            ranges.extend(set.iter().copied());
        } else {
            let from = text;
            let low = member(&mut text, whole)?;
            let mut high = low;
            // A trailing `-` is a literal.
            if text.len() >= 2 && text.starts_with('-') && !text.starts_with("-]") {
                text = &text[1..];
                high = member(&mut text, whole)?;
                if high < low {
                    return Err(Error::new("invalid character class range", read(from, text)));
                }
            }
            ranges.extend(range(low, high));
        }
    }
    *rest = &text[1..];
    Ok(set(ranges, fold, negated))
}

/// Parses a class escape such as `\d`, `\pL` or `\P{Greek}`. Returns `None` if `rest` does not start with one.
pub fn escaped(rest: &mut &str, fold: bool) -> Result<Option<ClassUnicode>, Error> {
    let mut chars = rest.chars();
    if chars.next() != Some('\\') {
        return Ok(None);
    }
    let Some(letter) = chars.next() else { return Ok(None) };
    let members: &[(char, char)] = match letter.to_ascii_lowercase() {
        'd' => DIGITS,
        's' => &[('\t', '\n'), ('\x0c', '\r'), (' ', ' ')],
        'w' => WORD,
        'p' => return property(rest, fold).map(Some),
        _ => return Ok(None),
    };
    *rest = chars.as_str();
    Ok(Some(set(members.iter().map(|&(low, high)| ClassUnicodeRange::new(low, high)), fold, letter < 'a')))
}

/// Parses a character escape such as `\n`, `\.`, `\x{2603}` or `\101`. Returns a code point, because Go accepts
/// surrogates and [`char`] does not.
pub fn character(rest: &mut &str) -> Result<u32, Error> {
    let whole = *rest;
    let mut text = &whole[1..];
    let invalid = |text: &str| Err(Error::new("invalid escape sequence", read(whole, text)));
    let Some(letter) = next(&mut text) else {
        return Err(Error::new("trailing backslash at end of expression", ""));
    };
    let code = match letter {
        // A single digit would be a backreference, which Go does not support.
        '1'..='7' if !text.starts_with(OCTAL) => return invalid(text),
        '0'..='7' => {
            let digits = 1 + text.bytes().take(2).take_while(|b| OCTAL.contains(&char::from(*b))).count();
            text = &whole[1 + digits..];
            whole[1..1 + digits].bytes().fold(0, |code, digit| code * 8 + u32::from(digit - b'0'))
        }
        'x' if take(&mut text, "{") => {
            let (mut code, mut digits) = (0, 0);
            loop {
                match next(&mut text) {
                    Some('}') if digits > 0 => break code,
                    Some(c) if c.is_ascii_hexdigit() => code = code * 16 + c.to_digit(16).unwrap_or_default(),
                    _ => return invalid(text),
                }
                if code > u32::from(char::MAX) {
                    return invalid(text);
                }
                digits += 1;
            }
        }
        'x' => {
            let digits = [next(&mut text), next(&mut text)].map(|c| c.and_then(|c| c.to_digit(16)));
            let [Some(high), Some(low)] = digits else { return invalid(text) };
            high * 16 + low
        }
        'a' => 7,
        'f' => 12,
        'n' => 10,
        'r' => 13,
        't' => 9,
        'v' => 11,
        letter if letter.is_ascii() && !letter.is_ascii_alphanumeric() => letter.into(),
        _ => return invalid(text),
    };
    *rest = text;
    Ok(code)
}

/// Returns the class of all case variants of `c`, including `c`, or `None` if it has no other variants.
pub fn cases(c: char) -> Option<ClassUnicode> {
    let others = others(c, c);
    let all = others.iter().map(|&(_, other)| other).chain([c]);
    (!others.is_empty()).then(|| ClassUnicode::new(all.map(|c| ClassUnicodeRange::new(c, c))))
}

const OCTAL: [char; 8] = ['0', '1', '2', '3', '4', '5', '6', '7'];
const DIGITS: &[(char, char)] = &[('0', '9')];
const WORD: &[(char, char)] = &[('0', '9'), ('A', 'Z'), ('_', '_'), ('a', 'z')];

/// Consumes `text` if `rest` starts with it, and returns whether it did.
fn take(rest: &mut &str, text: &str) -> bool {
    let after = rest.strip_prefix(text);
    *rest = after.unwrap_or(rest);
    after.is_some()
}

/// Consumes and returns the next character.
pub fn next(rest: &mut &str) -> Option<char> {
    let mut chars = rest.chars();
    let c = chars.next();
    *rest = chars.as_str();
    c
}

/// Returns the consumed part of `whole`, given its unconsumed suffix `rest`.
pub fn read<'t>(whole: &'t str, rest: &str) -> &'t str {
    &whole[..whole.len() - rest.len()]
}

/// Parses one literal or escaped character inside brackets.
fn member(rest: &mut &str, whole: &str) -> Result<u32, Error> {
    if rest.starts_with('\\') {
        return character(rest);
    }
    next(rest).map(u32::from).ok_or_else(|| Error::new("missing closing ]", whole))
}

/// Returns the range from `low` to `high`, excluding surrogates.
fn range(low: u32, high: u32) -> Option<ClassUnicodeRange> {
    let low = char::from_u32(low).unwrap_or('\u{e000}');
    let high = char::from_u32(high).unwrap_or('\u{d7ff}');
    (low <= high).then(|| ClassUnicodeRange::new(low, high))
}

/// Builds a class from `ranges`, adding case variants if `fold` is set, and then negating it if `negated` is set.
fn set(ranges: impl IntoIterator<Item = ClassUnicodeRange>, fold: bool, negated: bool) -> ClassUnicode {
    let mut set = ClassUnicode::new(ranges);
    if fold {
        let others = set.iter().flat_map(|range| others(range.start(), range.end()));
        let others = ClassUnicode::new(others.map(|&(_, other)| ClassUnicodeRange::new(other, other)));
        set.union(&others);
    }
    if negated {
        set.negate();
    }
    set
}

/// Returns the `(character, case variant)` pairs for all characters in `low..=high`.
fn others(low: char, high: char) -> &'static [(char, char)] {
    static PAIRS: LazyLock<Vec<(char, char)>> = LazyLock::new(|| {
        let mut pairs = Vec::new();
        // In each group of case variants all but one change when case-folded, so this table reaches every group.
        for range in table("Changes_When_Casefolded").iter().flat_map(ClassUnicode::iter) {
            for c in range.start()..=range.end() {
                let mut same = ClassUnicode::new([ClassUnicodeRange::new(c, c)]);
                same.case_fold_simple();
                let same: Vec<char> = same.iter().flat_map(|range| range.start()..=range.end()).collect();
                let both = same.iter().flat_map(|&a| same.iter().map(move |&b| (a, b)));
                pairs.extend(both.filter(|(a, b)| a != b));
            }
        }
        pairs.sort();
        pairs.dedup();
        pairs
    });
    let from = PAIRS.partition_point(|pair| pair.0 < low);
    let len = PAIRS[from..].partition_point(|pair| pair.0 <= high);
    &PAIRS[from..from + len]
}

/// Parses a POSIX class inside brackets, such as `[:alpha:]` or `[:^alpha:]`.
fn posix(rest: &mut &str, fold: bool) -> Result<ClassUnicode, Error> {
    let end = rest[2..].find(":]").map_or(rest.len(), |len| 2 + len + 2);
    let (whole, after) = rest.split_at(end);
    let name = whole[2..].trim_end_matches(":]");
    let (negated, name) = name.strip_prefix('^').map_or((false, name), |name| (true, name));
    let members: &[(char, char)] = match name {
        "alnum" => &[('0', '9'), ('A', 'Z'), ('a', 'z')],
        "alpha" => &[('A', 'Z'), ('a', 'z')],
        "ascii" => &[('\0', '\x7f')],
        "blank" => &[('\t', '\t'), (' ', ' ')],
        "cntrl" => &[('\0', '\x1f'), ('\x7f', '\x7f')],
        "digit" => DIGITS,
        "graph" => &[('!', '~')],
        "lower" => &[('a', 'z')],
        "print" => &[(' ', '~')],
        "punct" => &[('!', '/'), (':', '@'), ('[', '`'), ('{', '~')],
        "space" => &[('\t', '\r'), (' ', ' ')],
        "upper" => &[('A', 'Z')],
        "word" => WORD,
        "xdigit" => &[('0', '9'), ('A', 'F'), ('a', 'f')],
        _ => return Err(Error::new("invalid character class range", whole)),
    };
    *rest = after;
    Ok(set(members.iter().map(|&(low, high)| ClassUnicodeRange::new(low, high)), fold, negated))
}

/// Parses a Unicode class such as `\pL`, `\p{Greek}` or `\P{^Greek}`.
fn property(rest: &mut &str, fold: bool) -> Result<ClassUnicode, Error> {
    let whole = *rest;
    let mut text = &whole[2..];
    let name = if take(&mut text, "{") {
        let Some(len) = text.find('}') else {
            return Err(Error::new("invalid character class range", whole));
        };
        let name = &text[..len];
        text = &text[len + 1..];
        name
    } else {
        next(&mut text);
        &read(whole, text)[2..]
    };
    let (negated, name) = name.strip_prefix('^').map_or((false, name), |name| (true, name));
    let Some(members) = category_or_script(name) else {
        return Err(Error::new("invalid character class range", read(whole, text)));
    };
    *rest = text;
    Ok(set(members.iter().copied(), fold, negated != whole.starts_with("\\P")))
}

/// Scripts with four-letter names. Other four-letter names are ISO script codes, which Go does not accept.
const SCRIPTS_OF_FOUR: [&str; 6] = ["cham", "kawi", "lisu", "newa", "thai", "toto"];

/// Looks up a name such as `L`, `Letter` or `Greek`. Ignores case, spaces, `-` and `_`, as Go does since 1.25.
fn category_or_script(name: &str) -> Option<ClassUnicode> {
    let plain: String =
        name.chars().filter(|c| !" -_".contains(*c)).map(|c| c.to_ascii_lowercase()).collect();
    // `regex_syntax` would also accept `isGreek`, which Go does not.
    if !plain.bytes().all(|b| b.is_ascii_lowercase()) || plain.starts_with("is") {
        return None;
    }
    match plain.as_str() {
        // A `char` is never a surrogate, so this class is empty.
        "cs" | "surrogate" => Some(ClassUnicode::empty()),
        _ => table(&format!("gc={plain}")).or_else(|| {
            let is_script = plain.len() != 4 || SCRIPTS_OF_FOUR.contains(&plain.as_str());
            is_script.then(|| table(&format!("sc={plain}"))).flatten()
        }),
    }
}

/// Returns the Unicode table with this `regex_syntax` name.
fn table(name: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(&format!("\\p{{{name}}}")).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        // A single-character class is parsed as a literal.
        HirKind::Literal(one) => {
            let one = std::str::from_utf8(&one.0).ok()?.chars();
            Some(ClassUnicode::new(one.map(|c| ClassUnicodeRange::new(c, c))))
        }
        _ => None,
    }
}

/// Returns whether `c` can be part of a group name in a template: a letter, a digit or `_`.
pub fn is_letter_or_digit(c: char) -> bool {
    static OTHERS: LazyLock<ClassUnicode> = LazyLock::new(|| {
        let tables = ["gc=L", "gc=Nd"].into_iter().filter_map(table);
        let ranges: Vec<ClassUnicodeRange> =
            tables.flat_map(|table| table.iter().copied().collect::<Vec<_>>()).collect();
        ClassUnicode::new(ranges)
    });
    if c.is_ascii() {
        return c == '_' || c.is_ascii_alphanumeric();
    }
    let ranges = OTHERS.ranges();
    ranges.get(ranges.partition_point(|range| range.end() < c)).is_some_and(|range| range.start() <= c)
}
