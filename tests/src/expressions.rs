//! Generates random regular expressions in Go's syntax, and strings to match them against.

use crate::random::Random;

/// The alphabet of strings and literals: letters with two or three case variants, regex metacharacters, and UTF-8
/// characters of one to three bytes. Newline is excluded because `.` does not match it before Prometheus 3.0.
const CHARACTERS: [char; 32] = [
    'a', 'a', 'a', 'b', 'b', 'A', 'B', 'k', 'K', '\u{212a}', 's', 'ſ', 'é', 'É', 'λ', 'Λ', '1', '2', '_',
    ' ', '.', '-', ',', '{', '}', '[', ']', '&', '^', '$', '\\', '|',
];

/// Returns a random string of up to five characters.
pub fn string(random: &mut Random) -> String {
    (0..random.below(6)).map(|_| *random.pick(&CHARACTERS)).collect()
}

/// Returns a random regular expression, which is sometimes invalid.
pub fn expression(random: &mut Random) -> String {
    let mut text = alternatives(random, 3);
    // Insert a stray metacharacter, but never at the end or after `\Q`. Prometheus 2 appends `$` before parsing, and
    // the inserted character must not consume it.
    if random.percent(15) && !text.is_empty() && !text.contains("\\Q") {
        let marks = ["(", ")", "[", "]", "{", "}", "*", "+", "?", "|", "\\", ",", ":", "(?", "[[:", "\\x{"];
        let places: Vec<usize> = text.char_indices().map(|(at, _)| at).collect();
        text.insert_str(*random.pick(&places), random.pick::<&str>(&marks));
    }
    text
}

fn alternatives(random: &mut Random, depth: u32) -> String {
    let count = if random.percent(25) { random.between(2, 3) } else { 1 };
    let sequence = |random: &mut Random| -> String {
        (0..random.below(5)).map(|_| atom(random, depth) + &repetition(random)).collect()
    };
    (0..count).map(|_| sequence(random)).collect::<Vec<_>>().join("|")
}

fn repetition(random: &mut Random) -> String {
    if random.percent(65) {
        return String::new();
    }
    let (min, more) = (random.below(3), random.below(3));
    let counts = [format!("{{{min}}}"), format!("{{{min},}}"), format!("{{{min},{}}}", min + more)];
    let operator = match random.below(9) {
        0..3 => "*",
        3..5 => "+",
        5..7 => "?",
        _ => random.pick(&counts),
    };
    let lazy = if random.percent(25) { "?" } else { "" };
    format!("{operator}{lazy}")
}

fn atom(random: &mut Random, depth: u32) -> String {
    const SINGLE: [&str; 26] = [
        r"\d",
        r"\D",
        r"\s",
        r"\S",
        r"\w",
        r"\W",
        r"\pL",
        r"\PL",
        r"\p{Lu}",
        r"\p{Greek}",
        r"\P{^Latin}",
        r"\p{^N}",
        "^",
        "$",
        r"\A",
        r"\z",
        r"\b",
        r"\B",
        r"\x41",
        r"\x{3bb}",
        r"\141",
        r"\.",
        r"\-",
        "(?i)",
        "(?s-i)",
        "(?U)",
    ];
    match random.below(20) {
        0..9 => literal(random),
        9..11 => ".".into(),
        11..13 => random.pick::<&str>(&SINGLE).to_string(),
        13..15 => set(random),
        15 => format!("\\Q{}\\E", string(random).replace('\\', "")),
        _ if depth == 0 => literal(random),
        _ => {
            let opening = ["(", "(", "(", "(?:", "(?i:", "(?P<n>", "(?Us:", "(?m-s:"];
            format!("{}{})", random.pick::<&str>(&opening), alternatives(random, depth - 1))
        }
    }
}

fn literal(random: &mut Random) -> String {
    match *random.pick(&CHARACTERS) {
        c @ ('.' | '[' | '^' | '$' | '\\' | '|') => format!("\\{c}"),
        c => c.into(),
    }
}

fn set(random: &mut Random) -> String {
    const PARTS: [&str; 16] = [
        "a-b",
        "A-Z",
        "é-λ",
        r"\d",
        r"\W",
        r"\pL",
        r"\P{Lu}",
        "[:alpha:]",
        "[:^upper:]",
        "[:punct:]",
        r"\x{80}-\x{3ff}",
        "&&",
        "--",
        "~~",
        "[",
        "]",
    ];
    let mut text = String::from(if random.percent(30) { "[^" } else { "[" });
    for _ in 0..random.between(1, 3) {
        match random.below(2) {
            0 => text += random.pick::<&str>(&PARTS),
            _ => text += &literal(random),
        }
    }
    text + "]"
}
