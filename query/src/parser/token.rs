//! Tokens and their descriptions in error messages.

use crate::ast::{AggregateOp, BinaryOp, Span};
use std::fmt;

/// A token and its position in the query text.
#[derive(Clone, Copy, Debug)]
pub struct Token {
    pub kind: TokenKind,
    pub span: Span,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    Eof,
    /// Lexing failed here. The message is in [`super::lexer::Tokens::error`].
    Error,
    Identifier,
    /// An identifier that contains a colon, which is valid as a metric name but not as a label name.
    MetricIdentifier,
    Number,
    Duration,
    String,
    Operator(BinaryOp),
    Aggregate(AggregateOp),
    Keyword(Keyword),
    LeftParen,
    RightParen,
    LeftBrace,
    RightBrace,
    LeftBracket,
    RightBracket,
    Comma,
    Colon,
    At,
    /// `=`
    Assign,
    /// `=~`
    Matches,
    /// `!~`
    NotMatches,
}

/// Keywords other than operators and aggregations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keyword {
    Offset,
    Anchored,
    Smoothed,
    By,
    Without,
    On,
    Ignoring,
    GroupLeft,
    GroupRight,
    Bool,
    Fill,
    FillLeft,
    FillRight,
    Start,
    End,
    Step,
    Range,
    MinOf,
    MaxOf,
}

/// Looks up a keyword case-insensitively. Returns `None` for an ordinary identifier.
pub fn word(text: &str) -> Option<TokenKind> {
    use TokenKind::{Aggregate, Keyword as K, Operator};
    // The longest keyword, `count_values`, has 12 bytes.
    if text.len() > 12 {
        return None;
    }
    let mut lower = [0; 12];
    let lower = &mut lower[..text.len()];
    lower.copy_from_slice(text.as_bytes());
    lower.make_ascii_lowercase();
    Some(match &*lower {
        b"and" => Operator(BinaryOp::And),
        b"or" => Operator(BinaryOp::Or),
        b"unless" => Operator(BinaryOp::Unless),
        b"atan2" => Operator(BinaryOp::Atan2),
        b"sum" => Aggregate(AggregateOp::Sum),
        b"avg" => Aggregate(AggregateOp::Avg),
        b"count" => Aggregate(AggregateOp::Count),
        b"min" => Aggregate(AggregateOp::Min),
        b"max" => Aggregate(AggregateOp::Max),
        b"group" => Aggregate(AggregateOp::Group),
        b"stddev" => Aggregate(AggregateOp::Stddev),
        b"stdvar" => Aggregate(AggregateOp::Stdvar),
        b"topk" => Aggregate(AggregateOp::Topk),
        b"bottomk" => Aggregate(AggregateOp::Bottomk),
        b"count_values" => Aggregate(AggregateOp::CountValues),
        b"quantile" => Aggregate(AggregateOp::Quantile),
        b"limitk" => Aggregate(AggregateOp::Limitk),
        b"limit_ratio" => Aggregate(AggregateOp::LimitRatio),
        b"offset" => K(Keyword::Offset),
        b"anchored" => K(Keyword::Anchored),
        b"smoothed" => K(Keyword::Smoothed),
        b"by" => K(Keyword::By),
        b"without" => K(Keyword::Without),
        b"on" => K(Keyword::On),
        b"ignoring" => K(Keyword::Ignoring),
        b"group_left" => K(Keyword::GroupLeft),
        b"group_right" => K(Keyword::GroupRight),
        b"bool" => K(Keyword::Bool),
        b"fill" => K(Keyword::Fill),
        b"fill_left" => K(Keyword::FillLeft),
        b"fill_right" => K(Keyword::FillRight),
        b"start" => K(Keyword::Start),
        b"end" => K(Keyword::End),
        b"step" => K(Keyword::Step),
        b"range" => K(Keyword::Range),
        b"min_of" => K(Keyword::MinOf),
        b"max_of" => K(Keyword::MaxOf),
        b"inf" | b"nan" => TokenKind::Number,
        _ => return None,
    })
}

impl Keyword {
    /// Returns whether the keyword is also a function name, such as `step` or `min_of`.
    pub fn is_function(self) -> bool {
        use Keyword::*;
        matches!(self, Start | End | Step | Range | MinOf | MaxOf)
    }
}

impl TokenKind {
    /// Returns whether the token is valid as an unquoted metric name.
    pub fn names_metric(self) -> bool {
        use Keyword::*;
        match self {
            TokenKind::Identifier | TokenKind::MetricIdentifier | TokenKind::Aggregate(_) => true,
            TokenKind::Operator(BinaryOp::And | BinaryOp::Or | BinaryOp::Unless) => true,
            TokenKind::Keyword(word) => !matches!(word, On | Ignoring | GroupLeft | GroupRight | Bool),
            _ => false,
        }
    }

    /// Returns whether the token can start an expression.
    pub fn starts_expression(self) -> bool {
        use TokenKind::*;
        matches!(
            self,
            Number | Duration | String | LeftParen | LeftBrace | Operator(BinaryOp::Add | BinaryOp::Sub)
        ) || self.names_metric()
    }

    /// Returns whether the token is valid as an unquoted label name in `by (…)`, `on (…)` and similar lists.
    pub fn names_label(self) -> bool {
        matches!(
            self,
            TokenKind::Identifier
                | TokenKind::Aggregate(_)
                | TokenKind::Keyword(_)
                | TokenKind::Operator(BinaryOp::And | BinaryOp::Or | BinaryOp::Unless | BinaryOp::Atan2)
        )
    }
}

impl Token {
    pub fn text<'a>(&self, text: &'a str) -> &'a str {
        &text[self.span.start as usize..self.span.end as usize]
    }

    /// Describes the token for an `unexpected …` error message.
    pub fn describe(&self, text: &str) -> String {
        let value = self.text(text);
        match self.kind {
            TokenKind::Eof | TokenKind::Error => "end of input".into(),
            TokenKind::Identifier => format!("identifier {}", Go(value)),
            TokenKind::MetricIdentifier => format!("metric identifier {}", Go(value)),
            TokenKind::Number => format!("number {}", Truncated(value)),
            TokenKind::Duration => format!("duration {}", Truncated(value)),
            TokenKind::String => format!("string {}", Truncated(value)),
            TokenKind::Operator(_) | TokenKind::At => format!("<op:{value}>"),
            TokenKind::Aggregate(_) => format!("<aggr:{value}>"),
            TokenKind::Keyword(word) if !word.is_function() => format!("<{value}>"),
            _ => format!("{}", Go(value)),
        }
    }
}

use model::labels::Quoted as Go;

/// Displays a string in quotes, truncated to ten characters plus `...` if it is too long.
struct Truncated<'a>(&'a str);

impl fmt::Display for Truncated<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // As in Prometheus, the length check counts bytes but the truncation counts characters.
        if self.0.len() <= 10 {
            return write!(f, "{}", Go(self.0));
        }
        let end = self.0.char_indices().nth(10).map_or(self.0.len(), |(at, _)| at);
        write!(f, "{}...", Go(&self.0[..end]))
    }
}
