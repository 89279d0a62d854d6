//! The PromQL parser.
//!
//! `lexer` tokenizes the text, `grammar` and `duration` build the tree, and `check` checks types. Error messages and
//! positions match those of Prometheus. Time and memory are linear in the length of the text. Depth is bounded by
//! [`NESTING_MAX`] and [`HEIGHT_MAX`].

mod check;
mod duration;
mod grammar;
mod lexer;
pub mod literal;
pub mod series;
mod token;

pub use grammar::{HEIGHT_MAX, NESTING_MAX};

use crate::ast::Expr;
use model::Account;
use std::fmt;

/// A parse error, worded as in Prometheus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The position of the error, or `None` if the input is empty or too long.
    pub position: Option<Position>,
    pub message: String,
}

/// The message for a selector that would match every series.
const MATCHES_ALL: &str = "vector selector must contain at least one non-empty matcher";

impl Error {
    /// Returns whether a selector was refused because it would match every series.
    pub fn is_unrestricted_selector(&self) -> bool {
        self.message == MATCHES_ALL
    }
}

impl std::error::Error for Error {}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.position {
            Some(position) => write!(f, "{position}: parse error: {}", self.message),
            None => write!(f, "unknown position: parse error: {}", self.message),
        }
    }
}

/// A position in the query text, displayed as `line:column`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// 1-based line number.
    pub line: u32,
    /// 1-based column, in bytes.
    pub column: u32,
}

impl Position {
    /// Returns the position of byte `offset` in `text`.
    pub fn of(text: &str, offset: u32) -> Position {
        let before = &text.as_bytes()[..text.len().min(offset as usize)];
        let line = before.iter().filter(|b| **b == b'\n').count() as u32 + 1;
        let start = before.iter().rposition(|b| *b == b'\n').map_or(0, |at| at + 1);
        Position { line, column: (before.len() - start) as u32 + 1 }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

/// A parse error with a byte offset, later converted to an [`Error`] with a line and column.
struct Fault {
    at: u32,
    message: String,
}

impl Fault {
    fn new(at: u32, message: impl Into<String>) -> Fault {
        Fault { at, message: message.into() }
    }

    fn in_text(self, text: &str) -> Error {
        let position = (!text.is_empty()).then(|| Position::of(text, self.at));
        Error { position, message: self.message }
    }
}

/// Memory of the syntax tree per token, in bytes. About every second token becomes a node or a matcher.
const TREE_BYTES_PER_TOKEN: usize = 128;

/// Parses and type-checks an expression.
pub fn parse(text: &str) -> Result<Expr, Error> {
    parse_within(text, &Account::default()).expect("BUG: an unlimited account refused memory")
}

/// Like [`parse`], for a request whose account keeps the memory of the tree. The outer error is the account's.
pub fn parse_within(text: &str, account: &Account) -> Result<Result<Expr, Error>, model::Error> {
    if u32::try_from(text.len()).is_err() {
        return Ok(Err(Error { position: None, message: "expression is longer than 4 GiB".into() }));
    }
    let _tokens = account.reserve((2 * size_of::<token::Token>() * text.len()) as u64)?;
    let tokens = lexer::tokens(text);
    // Selections and their errors copy the text of the matchers.
    account.keep((TREE_BYTES_PER_TOKEN * tokens.tokens.len() + 4 * text.len()) as u64)?;
    let mut parser = grammar::Parser::new(text, &tokens, account);
    let checked = parser.whole().and_then(|mut expr| check::check(&mut expr, text).map(|_| expr));
    parser.refused.map_or_else(|| Ok(checked.map_err(|fault| fault.in_text(text))), Err)
}

#[cfg(test)]
mod tests;
