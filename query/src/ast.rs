//! The syntax tree of PromQL, with byte spans on every node.

use crate::functions::Function;
use model::Matcher;

/// A half-open byte range in the query text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span {
    pub start: u32,
    pub end: u32,
}

/// An expression node and its position in the query text.
#[derive(Clone, Debug)]
pub struct Expr {
    pub kind: Kind,
    pub span: Span,
}

impl Expr {
    pub fn value_type(&self) -> ValueType {
        match &self.kind {
            Kind::Number(..) => ValueType::Scalar,
            Kind::String(_) => ValueType::String,
            Kind::Paren(inner) | Kind::Unary(_, inner) => inner.value_type(),
            Kind::Binary(node) => match (node.lhs.value_type(), node.rhs.value_type()) {
                (ValueType::Scalar, ValueType::Scalar) => ValueType::Scalar,
                _ => ValueType::Vector,
            },
            Kind::Aggregate(_) | Kind::Vector(_) => ValueType::Vector,
            Kind::Call(call) => call.function.returns(),
            Kind::Matrix(_) | Kind::Subquery(_) => ValueType::Matrix,
        }
    }

    /// Returns the direct subexpressions in source order.
    pub fn children(&self) -> Vec<&Expr> {
        match &self.kind {
            Kind::Number(..) | Kind::String(_) | Kind::Vector(_) | Kind::Matrix(_) => Vec::new(),
            Kind::Paren(inner) | Kind::Unary(_, inner) => vec![inner],
            Kind::Binary(node) => vec![&node.lhs, &node.rhs],
            Kind::Aggregate(node) => node.param.iter().chain([&node.expr]).collect(),
            Kind::Call(call) => call.args.iter().collect(),
            Kind::Subquery(node) => vec![&node.expr],
        }
    }

    /// Returns the matchers of every selector in source order.
    pub fn selectors(&self) -> Vec<Vec<Matcher>> {
        match &self.kind {
            Kind::Vector(selector) => vec![selector.matchers.clone()],
            Kind::Matrix(node) => vec![node.selector.matchers.clone()],
            _ => self.children().into_iter().flat_map(Expr::selectors).collect(),
        }
    }

    /// Returns the labels by which the expression groups or joins, or that its functions read.
    pub fn labels(&self) -> Vec<String> {
        let text = |expr: &Expr| match &expr.kind {
            Kind::String(bytes) => String::from_utf8(bytes.clone()).ok(),
            _ => None,
        };
        let own = match &self.kind {
            Kind::Aggregate(node) if !node.without => node.grouping.clone(),
            Kind::Binary(node) if let Some(Matching { labels, on, include, .. }) = &node.matching => {
                labels.iter().filter(|_| *on).chain(include).cloned().collect()
            }
            Kind::Call(Call { function, args }) => match function.name {
                "label_replace" => args.iter().skip(3).take(1).filter_map(text).collect(),
                "label_join" => args.iter().skip(3).filter_map(text).collect(),
                _ => Vec::new(),
            },
            _ => Vec::new(),
        };
        own.into_iter().chain(self.children().into_iter().flat_map(Expr::labels)).collect()
    }

    /// Mutable version of [`Expr::children`].
    pub fn children_mut(&mut self) -> Vec<&mut Expr> {
        match &mut self.kind {
            Kind::Number(..) | Kind::String(_) | Kind::Vector(_) | Kind::Matrix(_) => Vec::new(),
            Kind::Paren(inner) | Kind::Unary(_, inner) => vec![inner],
            Kind::Binary(node) => vec![&mut node.lhs, &mut node.rhs],
            Kind::Aggregate(node) => node.param.iter_mut().chain([&mut node.expr]).collect(),
            Kind::Call(call) => call.args.iter_mut().collect(),
            Kind::Subquery(node) => vec![&mut node.expr],
        }
    }
}

#[derive(Clone, Debug)]
pub enum Kind {
    /// A number literal. Durations are numbers too (`5m` is 300).
    Number(f64, Notation),
    /// A string literal. Escape sequences can make it invalid UTF-8.
    String(Vec<u8>),
    /// `( … )`
    Paren(Box<Expr>),
    /// `+x`, `-x`
    Unary(UnaryOp, Box<Expr>),
    /// `a + b`
    Binary(Box<Binary>),
    /// `sum by (x) (…)`
    Aggregate(Box<Aggregate>),
    /// `rate(…)`
    Call(Call),
    /// `name{…}`
    Vector(VectorSelector),
    /// `name{…}[5m]`
    Matrix(Box<MatrixSelector>),
    /// `…[5m:1m]`
    Subquery(Box<Subquery>),
}

/// The notation of a number literal, kept so that it can be printed the same way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Notation {
    /// `300`, `0x12c`, `3e2`
    #[default]
    Decimal,
    /// `5m`
    Duration,
}

/// Type of an expression's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ValueType {
    /// One number per step.
    Scalar,
    /// An instant vector: a set of series with one sample per step.
    Vector,
    /// A range vector: a set of series with a window of samples per step.
    Matrix,
    String,
}

impl ValueType {
    /// Returns the name used in most Prometheus error messages, such as `instant vector` or `range vector`.
    pub fn documented(self) -> &'static str {
        match self {
            ValueType::Scalar => "scalar",
            ValueType::Vector => "instant vector",
            ValueType::Matrix => "range vector",
            ValueType::String => "string",
        }
    }

    /// Returns the name used in the HTTP API and some Prometheus error messages, such as `vector` or `matrix`.
    pub fn internal(self) -> &'static str {
        match self {
            ValueType::Scalar => "scalar",
            ValueType::Vector => "vector",
            ValueType::Matrix => "matrix",
            ValueType::String => "string",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnaryOp {
    /// `+`
    Plus,
    /// `-`
    Minus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BinaryOp {
    Add,
    Sub,
    Mul,
    Div,
    Mod,
    Pow,
    Atan2,
    Equal,
    NotEqual,
    Greater,
    Less,
    GreaterEqual,
    LessEqual,
    And,
    Or,
    Unless,
    /// `</`
    TrimUpper,
    /// `>/`
    TrimLower,
}

impl BinaryOp {
    /// Returns true for `==`, `!=`, `>`, `<`, `>=` and `<=`.
    pub fn is_comparison(self) -> bool {
        use BinaryOp::*;
        matches!(self, Equal | NotEqual | Greater | Less | GreaterEqual | LessEqual)
    }

    /// Returns true for the arithmetic operators, which drop the metric name.
    pub fn is_arithmetic(self) -> bool {
        use BinaryOp::*;
        matches!(self, Add | Sub | Mul | Div | Mod | Pow | Atan2)
    }

    /// Returns true for the histogram trim operators `</` and `>/`.
    pub fn is_trim(self) -> bool {
        matches!(self, BinaryOp::TrimUpper | BinaryOp::TrimLower)
    }

    /// Returns true for `and`, `or` and `unless`.
    pub fn is_set(self) -> bool {
        matches!(self, BinaryOp::And | BinaryOp::Or | BinaryOp::Unless)
    }
}

/// `lhs op rhs`
#[derive(Clone, Debug)]
pub struct Binary {
    pub op: BinaryOp,
    pub lhs: Expr,
    pub rhs: Expr,
    /// Whether the `bool` modifier was given.
    pub return_bool: bool,
    /// The vector matching rules. `Some` if and only if both operands are vectors.
    pub matching: Option<Matching>,
}

/// The cardinality of vector matching.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cardinality {
    OneToOne,
    /// `group_left`
    ManyToOne,
    /// `group_right`
    OneToMany,
    /// Set operators.
    ManyToMany,
}

/// The vector matching modifiers of a binary operation.
#[derive(Clone, Debug, PartialEq)]
pub struct Matching {
    pub cardinality: Cardinality,
    /// The labels of `on(…)` or `ignoring(…)`.
    pub labels: Vec<String>,
    /// True for `on`, false for `ignoring`.
    pub on: bool,
    /// The labels in `group_left(…)` or `group_right(…)`.
    pub include: Vec<String>,
    /// `fill_left(…)`: value for series missing on the left.
    pub fill_left: Option<f64>,
    /// `fill_right(…)`: value for series missing on the right.
    pub fill_right: Option<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AggregateOp {
    Sum,
    Avg,
    Count,
    Min,
    Max,
    Group,
    Stddev,
    Stdvar,
    Topk,
    Bottomk,
    CountValues,
    Quantile,
    Limitk,
    LimitRatio,
}

/// `op by (…) (param, expr)`
#[derive(Clone, Debug)]
pub struct Aggregate {
    pub op: AggregateOp,
    pub expr: Expr,
    /// The first argument of `topk`, `quantile`, `count_values` and similar operators.
    pub param: Option<Expr>,
    /// Labels of `by` or `without`.
    pub grouping: Vec<String>,
    /// True for `without`, false for `by`.
    pub without: bool,
    /// The position of the whole aggregation.
    pub span: Span,
}

#[derive(Clone, Debug)]
pub struct Call {
    pub function: &'static Function,
    /// The arguments as written; defaults are not filled in.
    pub args: Vec<Expr>,
}

/// The `@` modifier.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum At {
    /// `@ 1234.5`, in milliseconds.
    Timestamp(i64),
    /// `@ start()`
    Start,
    /// `@ end()`
    End,
}

/// A duration, either constant or computed at run time from the query's step and range.
#[derive(Clone, Debug)]
pub enum Duration {
    Millis(i64),
    /// An expression that evaluates to seconds, as in `[5m + step()]`.
    Expr(Box<DurationExpr>),
}

/// A duration expression.
#[derive(Clone, Debug)]
pub struct DurationExpr {
    pub kind: DurationKind,
    pub span: Span,
}

#[derive(Clone, Debug)]
pub enum DurationKind {
    /// A literal such as `5m` or `300`, in seconds.
    Number(f64, Notation),
    /// `step()`: the query's step.
    Step,
    /// `range()`: the query's end minus its start.
    Range,
    /// `min_of(a, b)`
    Min(Box<DurationExpr>, Box<DurationExpr>),
    /// `max_of(a, b)`
    Max(Box<DurationExpr>, Box<DurationExpr>),
    /// `-a`, `+a`
    Unary(UnaryOp, Box<DurationExpr>),
    /// `a op b` with `+ - * / % ^`
    Binary(BinaryOp, Box<DurationExpr>, Box<DurationExpr>),
    /// `( a )`
    Paren(Box<DurationExpr>),
}

/// The modifier that controls the treatment of a selector's window edges (`anchored`, `smoothed`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Extension {
    /// Only samples inside the window.
    #[default]
    None,
    /// The last sample before the window is used as the value at its start.
    Anchored,
    /// Values at both edges are interpolated.
    Smoothed,
}

/// `name{matchers} offset … @ …`
#[derive(Clone, Debug)]
pub struct VectorSelector {
    /// The metric name, if it was written before the braces. It is also included in `matchers`.
    pub name: Option<String>,
    /// All matchers, including the matcher for the metric name.
    pub matchers: Vec<Matcher>,
    /// `offset …`; `None` when not given.
    pub offset: Option<Duration>,
    /// `@ …`
    pub at: Option<At>,
    /// `anchored`, `smoothed`
    pub extension: Extension,
}

/// `selector[range]`
#[derive(Clone, Debug)]
pub struct MatrixSelector {
    /// The selector; its offset and `@` apply to the window.
    pub selector: VectorSelector,
    /// The span of the selector without the `[range]` part.
    pub selector_span: Span,
    /// Width of the window.
    pub range: Duration,
}

/// `expr[range:step]`
#[derive(Clone, Debug)]
pub struct Subquery {
    /// The expression evaluated at every inner step.
    pub expr: Expr,
    /// Width of the window.
    pub range: Duration,
    /// Inner step; `None` for the engine's default.
    pub step: Option<Duration>,
    /// `offset …`
    pub offset: Option<Duration>,
    /// `@ …`
    pub at: Option<At>,
}
