//! Go's behavior was taken from Prometheus 2.42 and, for unanchored expressions, from a node exporter.

use super::{Anchored, Rewrite};
use resources::memory::{Account, Ledger, Share};

fn check(expression: &str, matching: &[&str], others: &[&str]) {
    let compiled = Anchored::new(expression).unwrap_or_else(|e| panic!("{expression:?}: {e}"));
    let mut rewrite = Rewrite::new(expression, "$0", &Account::default()).unwrap();
    let all = matching.iter().map(|value| (value, true)).chain(others.iter().map(|value| (value, false)));
    for (value, expected) in all {
        assert_eq!(compiled.is_match(value), expected, "{expression:?} on {value:?}");
        assert_eq!(rewrite.apply(value).is_some(), expected, "{expression:?} with groups on {value:?}");
    }
}

#[test]
fn expressions_are_anchored_and_dot_matches_newline() {
    check("a.c", &["a\nc", "aéc"], &["ac", "xa\nc", "a\nc\n"]);
    check("a|b", &["a", "b"], &["ab", ""]);
    check("", &[""], &["a"]);
    check(".*", &["", "é\n"], &[]);
    check("(?-s).*", &["é"], &["\n"]);
}

#[test]
fn braces_that_begin_no_repetition_are_text() {
    check("/users/{id}", &["/users/{id}"], &["/users/id"]);
    check("a{", &["a{"], &["a"]);
    check("x{,3}", &["x{,3}"], &["x", "xxx"]);
    check("a{01}b{1,2c{1 }", &["a{01}b{1,2c{1 }"], &[]);
    check("a{2}b{1,}c{0,1}", &["aabb", "aabc"], &["aab{1}", "ab"]);
}

#[test]
fn escaped_punctuation_is_itself() {
    check(r"\<b\>", &["<b>"], &["b"]);
    check(r"\_\-\/\@\ ", &["_-/@ "], &[]);
}

#[test]
fn sets_have_no_operations() {
    check("[a&&b]", &["a", "&", "b"], &["", "c"]);
    check("[a-c~~b]", &["a", "b", "c", "~"], &["-"]);
    check("[a+--]", &["a", "+", ",", "-"], &["."]);
    check("[[]a]", &["[a]"], &["a", "["]);
    check("[]a]", &["]", "a"], &["[]a]"]);
    check("[^]a]", &["[", "b"], &["]", "a"]);
    check("[a-]", &["a", "-"], &["b"]);
    check(r"[\d-z]", &["1", "-", "z"], &["a"]);
    check("[[:alpha:][:^word:]]", &["a", "é", "."], &["1", "_"]);
    check("[[:a]", &["[", ":", "a"], &["b"]);
    check("[[:a] [:b]", &["[ :", ": b"], &["a [:b]"]);
    check("[[:space:]]", &["\x0b"], &["a"]);
    check(r"[\x{D7FF}-\x{E000}]", &["\u{d7ff}", "\u{e000}"], &["a"]);
}

#[test]
fn escapes_have_gos_meaning() {
    check(r"\Qa.b\E*", &["a.", "a.b", "a.bb"], &["axb"]);
    check(r"\Qa\.b", &[r"a\.b"], &["a.b"]);
    check(r"a\Q\E*", &["", "aa"], &["a*"]);
    check(r"\B", &[""], &["a"]);
    check(r"a\Bb\b.*", &["ab", "ab c", "abé"], &["abc"]);
    check(r"\101\x42\x{43}\0\128", &["ABC\0\n8"], &[]);
    check(r"\a\f\t\n\r\v", &["\x07\x0c\t\n\r\x0b"], &[]);
    check(r"\Aa\z|^b$", &["a", "b"], &["a\n"]);
    check(r"\x{D800}|a", &["a"], &["\u{fffd}"]);
    check(r"(?m)a$\s^b", &["a\nb"], &["a b"]);
}

#[test]
fn classes_are_ascii_unless_they_are_unicodes() {
    check(r"\d", &["1"], &["٣"]);
    check(r"[\w-]", &["a", "_", "-"], &["é"]);
    check(r"\W", &["é"], &["a"]);
    check(r"\s", &[" ", "\x0c"], &["\x0b", "\u{a0}"]);
    check(r"\pL\p{Greek}\P{^Greek}\PL", &["éλλ1"], &["éλé1", "1λλ1"]);
    check(r"\p{^L}[^\PL]", &["1é"], &["éé"]);
    check(r"\p{Any}\p{Thai}\p{Zl}", &["aก\u{2028}"], &[]);
    check(r"\p{Letter}\p{old italic}\p{Assigned}", &["a\u{10300}1"], &["a\u{10300}\u{378}"]);
    check(r"\p{Cs}?", &[""], &["a"]);
}

#[test]
fn case_is_folded_as_by_go() {
    check("(?i)é", &["É", "é"], &["e"]);
    check("(?i)k", &["k", "K", "\u{212a}"], &["x"]);
    check("(?i)[^k]", &["x"], &["K", "\u{212a}"]);
    check(r"(?i)\w", &["ſ"], &["é"]);
    check(r"(?i)\p{Lu}", &["a"], &["1"]);
    check(r"(?i)\P{Lu}", &["1"], &["a"]);
    check("(?i)[z-\\x{80}]", &["Z", "\u{80}"], &["A"]);
    check("(?i:a)b(?i)c(?-i)d", &["AbCd", "abcd"], &["abcD", "aBcd"]);
    check("(?i)ß", &["ẞ"], &["ss"]);
    check("(a(?i)b|c)d", &["aBd", "Cd"], &["Ad", "aBD"]);
}

#[test]
fn what_go_refuses_is_refused_in_its_words() {
    let nested = |n| "(".repeat(n) + &")".repeat(n);
    let cases = [
        ("(", "missing closing ): `(`"),
        ("(?:a|(b)", "missing closing ): `(?:a|(b)`"),
        ("a)b", "unexpected ): `a)b`"),
        ("a)(b", "unexpected ): `a)(b`"),
        ("a**", "invalid nested repetition operator: `**`"),
        ("a*+?b", "invalid nested repetition operator: `*+?`"),
        ("a{2}{3}", "invalid nested repetition operator: `{2}{3}`"),
        ("*", "missing argument to repetition operator: `*`"),
        ("(?i)+?", "missing argument to repetition operator: `+?`"),
        (r"a|\Q\E{2}", "missing argument to repetition operator: `{2}`"),
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("a{2,1}", "invalid repeat count: `{2,1}`"),
        ("a{99999999999}", "invalid repeat count: `{99999999999}`"),
        ("((a{10}){10}){11}", "invalid repeat count: `{11}`"),
        ("(?:a{501,}){0,2}", "invalid repeat count: `{0,2}`"),
        (r"\u0041", r"invalid escape sequence: `\u`"),
        (r"a\8", r"invalid escape sequence: `\8`"),
        (r"\1", r"invalid escape sequence: `\1`"),
        (r"\C", r"invalid escape sequence: `\C`"),
        (r"\é", r"invalid escape sequence: `\é`"),
        (r"\x4", r"invalid escape sequence: `\x4`"),
        (r"\x{}", r"invalid escape sequence: `\x{}`"),
        (r"\x{110000}", r"invalid escape sequence: `\x{110000`"),
        (r"[a-\d]", r"invalid escape sequence: `\d`"),
        (r"[\b]", r"invalid escape sequence: `\b`"),
        (r"a\", "trailing backslash at end of expression: ``"),
        ("(?x) a", "invalid or unsupported Perl syntax: `(?x`"),
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        ("(?i-)", "invalid or unsupported Perl syntax: `(?i-)`"),
        ("(?i", "invalid or unsupported Perl syntax: `(?i`"),
        ("(?P", "invalid or unsupported Perl syntax: `(?P`"),
        ("(?P<a", "invalid named capture: `(?P<a`"),
        ("(?P<a b>x)", "invalid named capture: `(?P<a b>`"),
        ("(?<é>x)", "invalid named capture: `(?<é>`"),
        ("x[a", "missing closing ]: `[a`"),
        ("[]", "missing closing ]: `[]`"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("[[:foo:]]", "invalid character class range: `[:foo:]`"),
        (r"\p{Foo}", r"invalid character class range: `\p{Foo}`"),
        (r"\p{sc=Greek}", r"invalid character class range: `\p{sc=Greek}`"),
        (r"\p{Grek}", r"invalid character class range: `\p{Grek}`"),
        (r"\p{}", r"invalid character class range: `\p{}`"),
        (r"\p", r"invalid character class range: `\p`"),
        (r"\p{Greek", r"invalid character class range: `\p{Greek`"),
        (&nested(999), &format!("expression nests too deeply: `{}`", nested(999))),
        (&"(xx?){1000}".repeat(1000), &format!("expression too large: `{}`", "(xx?){1000}".repeat(1000))),
    ];
    for (expression, expected) in cases {
        let error = Anchored::new(expression).map(|_| ()).unwrap_err().to_string();
        assert_eq!(error, format!("error parsing regexp: {expected}"));
    }
}

#[test]
fn templates_are_gos() {
    let rewrite = |expression: &str, template: &str, value: &str| {
        Rewrite::new(expression, template, &Account::default())
            .unwrap()
            .apply(value)
            .map(|pieces| pieces.concat())
    };
    let is = |expression: &str, template: &str, value: &str, expected: &str| {
        assert_eq!(
            rewrite(expression, template, value).as_deref(),
            Some(expected),
            "{expression:?} {template:?}"
        );
    };
    is("(.)(.)", "$2$1", "éa", "aé");
    is("(.)(.)", "${1}x$1x$3$$$", "ab", "ax$$");
    is("(.)(.)", "$1é|$01|${2|${}|$-", "ab", "||${2|${}|$-");
    is("(?P<first>.)(?<second>.*)", "$second-${first}-$third", "abc", "bc-a-");
    is("(?P<x>a)|(?P<x>b)", "$x", "b", "b");
    is("(?P<2>a)(?P<01>b)", "$2,$01", "ab", "b,b");
    is("(a){0}(b)", "$1,$2", "b", ",b");
    is("(a|(b))*", "$1,$2", "ba", "a,b");
    is("(?U)(a*)(a*)", "$1,$2", "aa", ",aa");
    is("(a*?)(a*)", "$1,$2", "aa", ",aa");
    is("(|a)*(a*)", "$1,$2", "aa", ",aa");
    let many = "(éa)|(é)a|è(b)?|".repeat(10) + "è(b|.)+";
    is(&many, "$1,$2,$3", "éa", "éa,,");
    is(&many, "$1,$2,$3", "èb", ",,b");
    is(&many, "$1,$2,$3,$31", "èbc", ",,,c");
    is(&"(a?)".repeat(5000), "$1,$2,$3,$5000", "aa", "a,a,,");
    assert_eq!(rewrite("b", "x", "abc"), None);
    let mut reused = Rewrite::new("(a)|(b)", "$1,$2", &Account::default()).unwrap();
    assert_eq!(["a", "b", "a"].map(|value| reused.apply(value).unwrap().concat()), ["a,", ",b", "a,"]);
}

#[test]
fn a_list_of_words_is_known_as_one() {
    let words = |expression: &str| Anchored::new(expression).unwrap().words().map(<[String]>::to_vec);
    let are = |expression: &str, expected: &[&str]| {
        assert_eq!(words(expression).unwrap_or_default(), expected, "{expression:?}");
    };
    are("b|a|b", &["a", "b"]);
    are("", &[""]);
    are("node-[12]", &["node-1", "node-2"]);
    are("x(a|b)?", &["x", "xa", "xb"]);
    are("(?i)ab", &["AB", "Ab", "aB", "ab"]);
    assert_eq!(words("a.*"), None);
    assert_eq!(words("[ab]{20}|[a-z][a-z][a-z]"), None);
    // Expanding this would give 20,000 words of 60,000 bytes each.
    let many = format!("({}){}", "ab|cd|".repeat(10_000), "x".repeat(60_000));
    assert_eq!(words(&many), None);
}

#[test]
fn large_expressions_compile_and_match() {
    let words: Vec<String> = (0..20_000).map(|i| format!("node-{i}")).collect();
    check(&words.join("|"), &["node-0", "node-19999"], &["node-20000", "node-", ""]);
    check(&format!("a({}).*", words.join("|")), &["anode-7", "anode-70000"], &["anode-", "node-7"]);
    let hosts = words.iter().map(|word| format!("{word}.example:[0-9]+|{word}é:(1)"));
    let hosts = hosts.collect::<Vec<_>>().join("|");
    check(
        &hosts,
        &["node-0.example:9100", "node-19999é:1"],
        &["node-0.example:", "node-20000.example:1", ""],
    );
    let letters = |n: usize| "é".repeat(n / 2) + &"z".repeat(n - n / 2);
    check(r"\pL{1000}", &[&letters(1000)], &[&letters(999), &letters(1001), &(letters(999) + "1")]);
    let mut rewrite = Rewrite::new(r"(\pL{500})ж([^ж\PL]{0,100})(?i:Ü.)", "$2", &Account::default()).unwrap();
    let value = letters(500) + "жaéüж";
    assert_eq!(rewrite.apply(&value), Some(vec!["aé"]));
    // Offsets for 10,000 groups in each of 20,000 NFA states would take gigabytes.
    let groups: String = (1..=10_000).map(|group| format!("${group}")).collect();
    assert!(Rewrite::new(&"(a)".repeat(10_000), &groups, &Account::default()).is_err());
    check(&r"\pL{2}\b\B|".repeat(1000), &[""], &["a"]);
}

#[test]
fn the_deepest_expressions_fit_on_a_stack() {
    let nested = |open: &str, close: &str, n| open.repeat(n) + "é" + &close.repeat(n);
    check(&nested("(?:", ")*", 998), &["", "éé"], &["a"]);
    check(&nested("(a|b", ")+", 240), &["aaa"], &["é"]);
    check(&nested("(", ")", 998), &["é"], &["a"]);
    let mut rewrite = Rewrite::new(&nested(r"(\pL", ")?", 330), "$1$2", &Account::default()).unwrap();
    assert_eq!(rewrite.apply("ab"), Some(vec!["ab", "b"]));
}

#[test]
fn a_table_of_states_is_small_or_none() {
    assert!(Anchored::new("a.*").unwrap().table().is_some());
    assert!(Anchored::new(r"\pL{1000}").unwrap().table().is_none());
    assert!(Anchored::new("(a|b)*a(a|b){30}").unwrap().table().is_none());
}

#[test]
fn a_long_expression_is_compiled_or_refused_in_bounded_time() {
    // Linear work takes a small fraction of this. Quadratic work would be billions of steps.
    const CPU_SECONDS_MAX: i64 = 30;
    let cpu_seconds = || rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).tv_sec;
    for text in ["[", "[[:a]", "[:", "{", "a{1", "(?i)", "|", "(?:", "\\Q", "[^é]", "(?i)[B-\\x{10FFFF}]"] {
        let start = cpu_seconds();
        drop(Anchored::new(&text.repeat(100_000 / text.len())));
        assert!(cpu_seconds() - start < CPU_SECONDS_MAX, "{text} takes too long");
    }
}

#[test]
fn compiled_expressions_are_kept_in_their_account() {
    let account = Ledger::new(16 << 20).account(Share::Queries);
    let small = Anchored::within("a.*", &account).unwrap();
    assert_eq!(account.used(), small.memory() as u64);
    let large = Anchored::within(&"[a-z]{1000}".repeat(300), &account);
    assert!(matches!(large, Err(super::Error::Account(resources::memory::Denied::Limit { .. }))));
    assert_eq!(account.used(), small.memory() as u64);
}
