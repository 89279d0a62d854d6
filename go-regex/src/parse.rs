//! Parses the syntax of Go's `regexp` package into the HIR of `regex_syntax`.
//!
//! Expressions have the same meaning as in Go, and invalid ones produce the same error messages. The grammar is
//! `syntax.Perl` of Go 1.25. The text is never translated for another parser, which would interpret `\<b\>` and
//! `[a&&b]` differently.
//!
//! The parser is not recursive, so only [`HEIGHT_MAX`] limits the nesting depth.

use super::{Error, class, factor};
use regex_syntax::hir::{Capture, Class, ClassUnicode, Dot, Hir, Look, Repetition};

/// A parsed expression, not yet anchored.
pub struct Parsed<'e> {
    /// Capture groups are numbered by their index in `groups`. They are unnamed, because Go allows duplicate names.
    pub hir: Hir,
    /// Go's number and the name of each requested group. The first entry is the whole match.
    pub groups: Vec<(usize, &'e str)>,
}

/// Decides from its number and name whether a group must capture. Each capturing group costs memory in every NFA state.
pub type CaptureFilter<'a> = dyn Fn(usize, &str) -> bool + 'a;

/// Maximum repeat count. It also limits the product of nested counts, as in `(x{10}){100}`.
const REPEAT_MAX: u32 = 1000;
/// Maximum nesting depth: Go's 1,000, minus one for the anchors. Later stages traverse the expression recursively.
const HEIGHT_MAX: u32 = 999;
/// Maximum number of instructions in the program that Go would compile: 128 MiB at 40 bytes each.
const SIZE_MAX: u64 = (128 << 20) / 40;
/// Maximum total number of ranges in all character classes (16 MiB). Go allows eight times as many.
const RANGES_MAX: usize = 2 << 20;

/// Estimates the memory for parsing `expression` and for the copies of its tree, in bytes.
pub fn memory(expression: &str) -> u64 {
    let operators = expression.bytes().filter(|byte| b"\\.+*?([{|^$".contains(byte)).count();
    // A class such as `\pL` has up to 800 ranges. Without case, every letter becomes a class.
    let classes = expression.matches("\\p").count() + expression.matches("\\P").count();
    let folded = if expression.contains("(?") { expression.len() } else { 0 };
    (16 * expression.len() + 384 * (operators + folded) + 16 * RANGES_MAX.min(800 * classes)) as u64
}

/// Parses an expression. By default, `.` matches newlines, and `^` and `$` match only at the ends of the text.
pub fn parse<'e>(expression: &'e str, asked: &CaptureFilter<'_>) -> Result<Parsed<'e>, Error> {
    let flags = Flags { fold: false, lines: false, dot_all: true, lazy: false };
    let mut parser = Parser {
        whole: expression,
        rest: expression,
        flags,
        asked,
        count: 0,
        captures: vec![(0, "")],
        groups: vec![Group::new(flags, Capturing::No)],
        ranges: 0,
        tail: expression.rfind(":]").map_or(expression.len(), |at| expression.len() - at - 2),
    };
    parser.read()?;
    // The end of the input closes the outermost group.
    match parser.groups.pop() {
        Some(group) if parser.groups.is_empty() => {
            Ok(Parsed { hir: parser.checked(group.finish())?.hir, groups: parser.captures })
        }
        _ => Err(Error::new("missing closing )", expression)),
    }
}

/// The flags set by `(?imsU)`.
#[derive(Clone, Copy)]
struct Flags {
    /// `i`: case-insensitive.
    fold: bool,
    /// `m`: `^` and `$` match at every line.
    lines: bool,
    /// `s`: dot matches a newline.
    dot_all: bool,
    /// `U`: swaps greediness, so `x*` is lazy and `x*?` is greedy.
    lazy: bool,
}

/// A subexpression, with the measures that the limits apply to.
struct Piece {
    hir: Hir,
    /// Nesting depth.
    height: u32,
    /// Largest product of nested repeat counts.
    copies: u32,
    /// Number of instructions in Go's program.
    size: u64,
}

impl Piece {
    fn one(hir: Hir) -> Piece {
        Piece { hir, height: 1, copies: 1, size: 1 }
    }

    /// Combines pieces into one with `join`, which builds a concatenation or an alternation.
    fn join(mut parts: Vec<Piece>, join: impl FnOnce(Vec<Hir>) -> Hir) -> Piece {
        if parts.len() == 1 {
            return parts.remove(0);
        }
        let mut all = Piece::one(Hir::empty());
        all.size = parts.iter().map(|part| part.size).sum::<u64>().max(1);
        for part in &parts {
            all.height = all.height.max(part.height + 1);
            all.copies = all.copies.max(part.copies);
        }
        all.hir = join(parts.into_iter().map(|part| part.hir).collect());
        all
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Capturing {
    /// `(?:…)`.
    No,
    /// A capture group that the caller did not request.
    Unasked,
    /// A requested group, with its index in [`Parsed::groups`].
    As(usize),
}

/// The parsed contents of a group that is still open.
struct Group {
    /// The flags in effect before the group, which are restored when it closes.
    outside: Flags,
    capture: Capturing,
    /// The completed alternatives.
    branches: Vec<Piece>,
    /// The pieces of the current alternative.
    pieces: Vec<Piece>,
    /// Pending literal text that follows `pieces`.
    text: String,
}

impl Group {
    fn new(outside: Flags, capture: Capturing) -> Group {
        Group { outside, capture, branches: vec![], pieces: vec![], text: String::new() }
    }

    fn push(&mut self, piece: Piece) {
        self.end_text();
        self.pieces.push(piece);
    }

    fn end_text(&mut self) {
        if !self.text.is_empty() {
            let size = self.text.chars().count() as u64;
            let hir = Hir::literal(std::mem::take(&mut self.text).into_bytes());
            self.pieces.push(Piece { size, ..Piece::one(hir) });
        }
    }

    /// Removes and returns the operand of a repetition operator: the last literal character or the last piece.
    fn last(&mut self) -> Option<Piece> {
        if let Some(c) = self.text.pop() {
            return Some(Piece::one(Hir::literal(c.to_string().into_bytes())));
        }
        self.pieces.pop()
    }

    fn end_branch(&mut self) {
        self.end_text();
        self.branches.push(Piece::join(std::mem::take(&mut self.pieces), Hir::concat));
    }

    fn finish(mut self) -> Piece {
        self.end_branch();
        let mut piece = Piece::join(self.branches, factor::alternation);
        if self.capture != Capturing::No {
            piece.height += 1;
            piece.size += 2;
        }
        if let Capturing::As(index) = self.capture {
            let (index, sub) = (index as u32, Box::new(piece.hir));
            piece.hir = Hir::capture(Capture { index, name: None, sub });
        }
        piece
    }
}

struct Parser<'e, 'a> {
    whole: &'e str,
    rest: &'e str,
    flags: Flags,
    asked: &'a CaptureFilter<'a>,
    /// Number of capture groups opened so far.
    count: usize,
    captures: Vec<(usize, &'e str)>,
    /// Stack of open groups, outermost first. Never empty while parsing.
    groups: Vec<Group>,
    /// Total number of ranges in all character classes so far.
    ranges: usize,
    /// Number of bytes after the last `:]` in the expression.
    tail: usize,
}

impl<'e> Parser<'e, '_> {
    fn read(&mut self) -> Result<(), Error> {
        // If the previous token was a repetition operator, the input starting at that operator.
        let mut repetition = None;
        while let Some(c) = self.rest.chars().next() {
            let before = self.rest;
            let behind = repetition.take();
            match c {
                '(' => self.open()?,
                ')' => self.close()?,
                '|' => {
                    self.rest = &self.rest[1..];
                    self.group().end_branch();
                }
                '^' => self.look(1, if self.flags.lines { Look::StartLF } else { Look::Start }),
                '$' => self.look(1, if self.flags.lines { Look::EndLF } else { Look::End }),
                '.' => {
                    self.rest = &self.rest[1..];
                    let dot = if self.flags.dot_all { Dot::AnyChar } else { Dot::AnyCharExceptLF };
                    self.group().push(Piece::one(Hir::dot(dot)));
                }
                '[' => {
                    let set = class::brackets(&mut self.rest, self.tail, self.flags.fold)?;
                    self.set(set)?;
                }
                '\\' => self.escape()?,
                '*' | '+' | '?' | '{' => match self.bounds(c) {
                    Some((min, max)) => {
                        self.repeat(before, behind, min, max)?;
                        repetition = Some(before);
                    }
                    None => {
                        self.rest = &self.rest[1..];
                        self.literal(c);
                    }
                },
                c => {
                    self.rest = &self.rest[c.len_utf8()..];
                    self.literal(c);
                }
            }
        }
        Ok(())
    }

    fn group(&mut self) -> &mut Group {
        self.groups.last_mut().expect("BUG: the outermost group is closed by the end only")
    }

    /// Returns `piece` if it is within the depth and size limits.
    fn checked(&self, piece: Piece) -> Result<Piece, Error> {
        match piece {
            Piece { height, .. } if height > HEIGHT_MAX => {
                Err(Error::new("expression nests too deeply", self.whole))
            }
            Piece { size, .. } if size > SIZE_MAX => Err(Error::too_large(self.whole)),
            piece => Ok(piece),
        }
    }

    fn look(&mut self, len: usize, look: Look) {
        self.rest = &self.rest[len..];
        self.group().push(Piece::one(Hir::look(look)));
    }

    fn literal(&mut self, c: char) {
        match self.flags.fold.then(|| class::cases(c)).flatten() {
            Some(cases) => self.group().push(Piece::one(Hir::class(Class::Unicode(cases)))),
            None => self.group().text.push(c),
        }
    }

    fn set(&mut self, set: ClassUnicode) -> Result<(), Error> {
        self.ranges += set.ranges().len();
        if self.ranges > RANGES_MAX {
            return Err(Error::too_large(self.whole));
        }
        self.group().push(Piece::one(Hir::class(Class::Unicode(set))));
        Ok(())
    }

    fn escape(&mut self) -> Result<(), Error> {
        match self.rest.as_bytes().get(1) {
            Some(b'A') => self.look(2, Look::Start),
            Some(b'z') => self.look(2, Look::End),
            Some(b'b') => self.look(2, Look::WordAscii),
            Some(b'B') => self.look(2, Look::WordAsciiNegate),
            Some(b'Q') => {
                let quoted = &self.rest[2..];
                let (text, rest) = quoted.split_once("\\E").unwrap_or((quoted, ""));
                text.chars().for_each(|c| self.literal(c));
                self.rest = rest;
            }
            _ => match class::escaped(&mut self.rest, self.flags.fold)? {
                Some(set) => self.set(set)?,
                None => match char::from_u32(class::character(&mut self.rest)?) {
                    Some(c) => self.literal(c),
                    // A surrogate never matches UTF-8 text.
                    None => self.group().push(Piece::one(Hir::fail())),
                },
            },
        }
        Ok(())
    }

    /// Parses `(`, `(?P<name>`, `(?<name>`, `(?flags)` or `(?flags:`.
    fn open(&mut self) -> Result<(), Error> {
        let whole = self.rest;
        let Some(inside) = whole.strip_prefix("(?") else {
            self.rest = &whole[1..];
            self.capture("");
            return Ok(());
        };
        // Go treats this as a named group only if at least one more character follows.
        let named =
            inside.strip_prefix("P<").or_else(|| inside.strip_prefix('<')).filter(|name| !name.is_empty());
        if let Some(named) = named {
            let Some((name, rest)) = named.split_once('>') else {
                return Err(Error::new("invalid named capture", whole));
            };
            self.rest = rest;
            if name.is_empty() || !name.bytes().all(|b| b == b'_' || b.is_ascii_alphanumeric()) {
                return Err(Error::new("invalid named capture", class::read(whole, rest)));
            }
            self.capture(name);
            return Ok(());
        }

        let outside = self.flags;
        let mut flags = outside;
        // `on` is false after a `-`, which must be followed by at least one flag. `any` tracks that.
        let (mut on, mut any) = (true, false);
        self.rest = inside;
        loop {
            let flag = match class::next(&mut self.rest) {
                Some('i') => &mut flags.fold,
                Some('m') => &mut flags.lines,
                Some('s') => &mut flags.dot_all,
                Some('U') => &mut flags.lazy,
                Some('-') if on => {
                    (on, any) = (false, false);
                    continue;
                }
                Some(end @ (':' | ')')) if on || any => {
                    if end == ':' {
                        self.groups.push(Group::new(outside, Capturing::No));
                    }
                    self.flags = flags;
                    return Ok(());
                }
                _ => {
                    let text = class::read(whole, self.rest);
                    return Err(Error::new("invalid or unsupported Perl syntax", text));
                }
            };
            (*flag, any) = (on, true);
        }
    }

    fn capture(&mut self, name: &'e str) {
        self.count += 1;
        let capture = if (self.asked)(self.count, name) {
            self.captures.push((self.count, name));
            Capturing::As(self.captures.len() - 1)
        } else {
            Capturing::Unasked
        };
        self.groups.push(Group::new(self.flags, capture));
    }

    fn close(&mut self) -> Result<(), Error> {
        if self.groups.len() == 1 {
            return Err(Error::new("unexpected )", self.whole));
        }
        self.rest = &self.rest[1..];
        if let Some(group) = self.groups.pop() {
            self.flags = group.outside;
            let piece = self.checked(group.finish())?;
            self.group().push(piece);
        }
        Ok(())
    }

    /// Parses `*`, `+`, `?`, `{3}`, `{3,}` or `{3,5}` and returns the minimum and maximum count. Returns `None` for any
    /// other text in braces, which is literal.
    fn bounds(&mut self, operator: char) -> Option<(u32, Option<u32>)> {
        let text = &self.rest[1..];
        let (bounds, rest) = match operator {
            '*' => ((0, None), text),
            '+' => ((1, None), text),
            '?' => ((0, Some(1)), text),
            _ => {
                let (min, rest) = number(text)?;
                let (max, rest) = match rest.strip_prefix(',') {
                    None => (Some(min), rest),
                    Some(rest) if rest.starts_with('}') => (None, rest),
                    Some(rest) => number(rest).map(|(max, rest)| (Some(max), rest))?,
                };
                ((min, max), rest.strip_prefix('}')?)
            }
        };
        self.rest = rest;
        Some(bounds)
    }

    /// Applies a repetition to the last piece. `before` is the input starting at the operator. `behind` is the input
    /// starting at a directly preceding repetition operator, which makes this one an error.
    fn repeat(
        &mut self,
        before: &str,
        behind: Option<&str>,
        min: u32,
        max: Option<u32>,
    ) -> Result<(), Error> {
        let counted = before.starts_with('{');
        let invalid = |rest| Err(Error::new("invalid repeat count", class::read(before, rest)));
        if min.max(max.unwrap_or(0)) > REPEAT_MAX || max.is_some_and(|max| min > max) {
            return invalid(self.rest);
        }
        let mut greedy = !self.flags.lazy;
        if let Some(rest) = self.rest.strip_prefix('?') {
            self.rest = rest;
            greedy = !greedy;
        }
        if let Some(behind) = behind {
            let text = class::read(behind, self.rest);
            return Err(Error::new("invalid nested repetition operator", text));
        }
        let Some(mut piece) = self.group().last() else {
            let text = class::read(before, self.rest);
            return Err(Error::new("missing argument to repetition operator", text));
        };
        if counted {
            let most = max.unwrap_or(min);
            piece.copies = if max == Some(0) { 1 } else { piece.copies.saturating_mul(most.max(1)) };
            if most >= 2 && piece.copies > REPEAT_MAX {
                return invalid(self.rest);
            }
            piece.size = piece.size.saturating_mul(most.max(1).into());
        }
        piece.size = piece.size.saturating_add(1 + u64::from(max.unwrap_or(min) - min));
        piece.height += 1;
        piece.hir = Hir::repetition(Repetition { min, max, greedy, sub: Box::new(piece.hir) });
        let piece = self.checked(piece)?;
        self.group().push(piece);
        Ok(())
    }
}

/// Parses a decimal number without leading zeros, saturating at `u32::MAX`, and returns it with the remaining text.
fn number(text: &str) -> Option<(u32, &str)> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let digits = class::read(text, rest);
    let is_number = digits == "0" || !digits.is_empty() && !digits.starts_with('0');
    is_number.then(|| (digits.parse().unwrap_or(u32::MAX), rest))
}
