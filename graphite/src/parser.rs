//! Parses a target: a path, a call, or `expression|call`. The arguments of each call are checked here, before any read.

use crate::arguments::{Argument, Arguments};
use crate::functions::{self, Function};
use crate::number::Number;
use crate::pattern::Pattern;
use crate::{Result, invalid};

/// Maximum nesting of calls.
const DEPTH_MAX: usize = 64;
/// Maximum nesting of the functions that evaluate their argument twice.
const WINDOW_DEPTH_MAX: usize = 5;

/// The characters that end a path, unless they are escaped. Commas are allowed within braces.
const PUNCTUATION: &str = "(),'\"|";

#[derive(Debug)]
pub(crate) enum Expr<'a> {
    Path(Path),
    Call(Call<'a>),
}

#[derive(Debug)]
pub(crate) struct Path {
    /// The text without the backslashes of escapes.
    pub text: String,
    pub pattern: Pattern,
    /// The tags of a path such as `a.b;dc=eu`.
    pub tags: Vec<(String, String)>,
}

#[derive(Debug)]
pub(crate) struct Call<'a> {
    pub function: &'static Function,
    pub arguments: Arguments<'a>,
    pub text: &'a str,
    depth: usize,
    window_depth: usize,
}

/// Fails if `text` is no valid target.
pub fn check_target(text: &str) -> Result<()> {
    parse(text).map(drop)
}

pub(crate) fn parse(text: &str) -> Result<Expr<'_>> {
    let mut parser = Parser { text, rest: text };
    let expr = parser.expression(0)?;
    if parser.rest.trim_start().is_empty() {
        Ok(expr)
    } else {
        parser.expected("the end of the target (in a path, put `\\` before punctuation and spaces)")
    }
}

fn check_depth(depth: usize) -> Result<()> {
    if depth > DEPTH_MAX { invalid(format!("calls are nested more than {DEPTH_MAX} deep")) } else { Ok(()) }
}

/// Returns the beginning of `text` that can be a path or a literal.
fn word(text: &str) -> &str {
    let mut open_braces = 0usize;
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => _ = chars.next(),
            '{' => open_braces += 1,
            '}' => open_braces = open_braces.saturating_sub(1),
            ',' if open_braces > 0 => {}
            _ if c.is_whitespace() || PUNCTUATION.contains(c) => return &text[..at],
            _ => {}
        }
    }
    text
}

/// Returns the identifier at the beginning of `text` and the text after `delimiter`, if that follows it.
fn split_identifier(text: &str, delimiter: char) -> Option<(&str, &str)> {
    let (name, rest) = text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')?);
    let rest = rest.trim_start().strip_prefix(delimiter)?;
    name.starts_with(|c: char| !c.is_ascii_digit()).then_some((name, rest))
}

/// Returns the innermost first argument of a name such as `scale(sumSeries(a.*),2)` if that is a path, or else the name.
pub(crate) fn first_path(name: &str) -> &str {
    let mut rest = name;
    while let Some((_, inner)) = split_identifier(rest, '(') {
        rest = inner;
    }

    let path = word(rest);
    if !name.ends_with(')') || path.is_empty() || Number::parse(path).is_some() { name } else { path }
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn expected<T>(&self, what: &str) -> Result<T> {
        let rest = self.rest.trim_start();
        let found = if rest.is_empty() { "its end".to_owned() } else { format!("`{rest:.20}`") };
        let position = self.text[..self.text.len() - rest.len()].chars().count() + 1;
        invalid(format!("expected {what} at character {position} of `{:.200}`, but found {found}", self.text))
    }

    /// Skips whitespace, and then `symbol` if it is next.
    fn skip(&mut self, symbol: char) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(symbol).inspect(|rest| self.rest = rest).is_some()
    }

    fn expression(&mut self, depth: usize) -> Result<Expr<'a>> {
        check_depth(depth)?;
        let mut expr = match self.call(&mut None, depth)? {
            Some(call) => call,
            None => self.path()?,
        };

        while self.skip('|') {
            expr = match self.call(&mut Some(expr), depth)? {
                Some(call) => call,
                None => return self.expected("a call"),
            };
        }
        Ok(expr)
    }

    fn path(&mut self) -> Result<Expr<'a>> {
        let written = word(self.rest);
        if written.is_empty() {
            return self.expected("a path or a call");
        }
        self.rest = &self.rest[written.len()..];

        let mut parts = written.split(';');
        let pattern = Pattern::parse(parts.next().unwrap_or_default())?;
        let tag = |part: &str| match part.split_once('=') {
            Some((tag, value)) => Ok((unescape(tag), unescape(value))),
            None => invalid(format!("the tag `{part:.60}` has no value; write `path;tag=value`")),
        };
        Ok(Expr::Path(Path {
            text: unescape(written),
            pattern,
            tags: parts.map(tag).collect::<Result<_>>()?,
        }))
    }

    /// Parses a call, if one is next. `piped` becomes its first argument.
    fn call(&mut self, piped: &mut Option<Expr<'a>>, depth: usize) -> Result<Option<Expr<'a>>> {
        self.rest = self.rest.trim_start();
        let start = self.rest;
        let Some((name, rest)) = split_identifier(start, '(') else { return Ok(None) };
        let function = functions::named(name)?;
        self.rest = rest;

        let mut given = Vec::from_iter(piped.take().map(|expr| (None, Argument::Series(expr))));
        let mut is_closed = self.skip(')');
        while !is_closed {
            self.rest = self.rest.trim_start();
            let keyword = split_identifier(self.rest, '=').inspect(|(_, rest)| self.rest = rest);
            given.push((keyword.map(|(name, _)| name), self.argument(depth)?));

            is_closed = self.skip(')');
            if !is_closed && !self.skip(',') {
                return self.expected("`,` or `)`");
            }
        }

        let inner = given.iter().filter_map(|(_, argument)| match argument {
            Argument::Series(Expr::Call(call)) => Some(call),
            _ => None,
        });
        let depth = inner.clone().map(|call| call.depth).max().unwrap_or(0) + 1;
        let window_depth =
            inner.map(|call| call.window_depth).max().unwrap_or(0) + usize::from(function.is_window);
        check_depth(depth)?;
        if window_depth > WINDOW_DEPTH_MAX {
            return invalid(format!(
                "more than {WINDOW_DEPTH_MAX} functions such as `{name}` are nested, and each doubles the work"
            ));
        }

        let text = &start[..start.len() - self.rest.len()];
        let arguments = Arguments::bind(function, given)?;
        Ok(Some(Expr::Call(Call { function, arguments, text, depth, window_depth })))
    }

    fn argument(&mut self, depth: usize) -> Result<Argument<'a>> {
        if let Some(quote) = ['"', '\''].into_iter().find(|quote| self.skip(*quote)) {
            return self.string(quote);
        }

        let word = word(self.rest);
        let literal = match word.to_ascii_lowercase().as_str() {
            "true" => Argument::Boolean(true),
            "false" => Argument::Boolean(false),
            "none" => Argument::None,
            _ if let Some(number) = Number::parse(word) => Argument::Number(number),
            _ => return Ok(Argument::Series(self.expression(depth + 1)?)),
        };
        self.rest = &self.rest[word.len()..];
        Ok(literal)
    }

    /// Parses the rest of a string, which keeps its backslashes.
    fn string(&mut self, quote: char) -> Result<Argument<'a>> {
        let mut chars = self.rest.char_indices();
        while let Some((at, c)) = chars.next() {
            if c == '\\' {
                chars.next();
            } else if c == quote {
                let text = &self.rest[..at];
                self.rest = chars.as_str();
                return Ok(Argument::Text(text));
            }
        }

        self.rest = "";
        self.expected(&format!("a closing {quote}"))
    }
}

fn unescape(text: &str) -> String {
    let mut chars = text.chars();
    std::iter::from_fn(|| chars.next().map(|c| if c == '\\' { chars.next().unwrap_or(c) } else { c }))
        .collect()
}
