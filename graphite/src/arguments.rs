//! The parameters of functions, and the arguments that a call binds to them.

use crate::functions::{self, Function};
use crate::number::Number;
use crate::parser::Expr;
use crate::reducer::{AGGREGATIONS, Reducer};
use crate::time::parse_interval;
use crate::{Error, Result};

#[derive(Debug)]
pub(crate) enum Argument<'a> {
    Series(Expr<'a>),
    Number(Number),
    Text(&'a str),
    Boolean(bool),
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    SeriesList,
    SeriesOrNumber,
    Float,
    Percent,
    Integer,
    IntegerOrInfinity,
    Boolean,
    Text,
    OneOf(&'static [&'static str]),
    Interval,
    PointsOrInterval,
    Node,
    NodeOrTag,
    Tag,
    Aggregation,
    /// An aggregation, or the name of a function whose only required argument is a list of series.
    Callback,
    /// A unit of time, or a boolean without effect that earlier releases of Graphite took.
    Unit,
}

impl Type {
    /// Returns the name by which Grafana's editor knows the type.
    pub fn name(self) -> &'static str {
        match self {
            Type::SeriesList => "seriesList",
            Type::SeriesOrNumber => "any",
            Type::Float | Type::Percent => "float",
            Type::Integer => "integer",
            Type::IntegerOrInfinity => "intOrInf",
            Type::Boolean => "boolean",
            Type::Text | Type::OneOf(_) | Type::Unit => "string",
            Type::Interval => "interval",
            Type::PointsOrInterval => "intOrInterval",
            Type::Node => "node",
            Type::NodeOrTag => "nodeOrTag",
            Type::Tag => "tag",
            Type::Aggregation => "aggFunc",
            Type::Callback => "aggOrSeriesFunc",
        }
    }

    pub fn options(self) -> Vec<&'static str> {
        match self {
            Type::OneOf(options) => options.to_vec(),
            Type::Aggregation | Type::Callback => AGGREGATIONS.map(|(name, _)| name).into(),
            Type::Unit => vec!["years", "months", "weeks", "days", "hours", "minutes", "seconds"],
            _ => Vec::new(),
        }
    }

    fn expectation(self) -> String {
        let interval = "an interval such as '30s', '5min', '1h' or '1d'";
        match self {
            Type::SeriesList => "a path or a call, without quotes".to_owned(),
            Type::SeriesOrNumber => "a path, a call or a number".to_owned(),
            Type::Float => "a number".to_owned(),
            Type::Percent => "a number from 0 to 100".to_owned(),
            Type::Integer | Type::IntegerOrInfinity | Type::Node => "a whole number".to_owned(),
            Type::Boolean => "`true` or `false`".to_owned(),
            Type::Text | Type::Tag => "a string in quotes".to_owned(),
            Type::Interval => interval.to_owned(),
            Type::PointsOrInterval => format!("a number of points, or {interval}"),
            Type::NodeOrTag => "the number of a node, or the name of a tag in quotes".to_owned(),
            Type::OneOf(_) | Type::Aggregation | Type::Callback | Type::Unit => {
                format!("one of '{}'", self.options().join("', '"))
            }
        }
    }

    /// Returns the argument as this type. Grafana quotes the values of variables, so a string may hold a number.
    fn convert(self, argument: Argument<'_>) -> Option<Argument<'_>> {
        use Argument::{Boolean, Series, Text};
        let number = match argument {
            Argument::Number(number) => Some(number),
            Text(text) => Number::parse(text),
            _ => None,
        };
        let is_whole = number.is_some_and(|number| number.value.fract() == 0.0);

        let is_right = match (self, &argument) {
            (Type::SeriesList | Type::SeriesOrNumber, Series(_)) => true,
            (Type::Boolean | Type::Unit, Boolean(_)) => true,
            (Type::Text | Type::Tag | Type::NodeOrTag, Text(_)) => true,
            (Type::OneOf(options), Text(text)) => options.contains(text),
            (Type::Interval, Text(text)) => parse_interval(text).is_some(),
            (Type::PointsOrInterval, Text(text)) if number.is_none() => parse_interval(text).is_some(),
            (Type::Unit, Text(text)) => crate::time::align(0, text).is_some(),
            (Type::Aggregation, Text(text)) => Reducer::named(text).is_some(),
            (Type::Callback, Text(text)) => {
                Reducer::named(text).is_some() || functions::callback(text).is_some()
            }
            (Type::Boolean, Text(text)) if number.is_none() => {
                return text.to_ascii_lowercase().parse().ok().map(Boolean);
            }
            (Type::Boolean, _) => return number.map(|number| Boolean(number.value != 0.0)),
            (Type::Percent, _) if number.is_some_and(|number| !(0.0..=100.0).contains(&number.value)) => {
                false
            }
            (Type::Float | Type::Percent, _) => {
                return number.map(|number| Argument::Number(Number::float(number.value)));
            }
            (Type::SeriesOrNumber | Type::IntegerOrInfinity, _) => return number.map(Argument::Number),
            (Type::Integer | Type::Node | Type::NodeOrTag | Type::PointsOrInterval, _) if is_whole => {
                return number.map(Argument::Number);
            }
            _ => false,
        };
        is_right.then_some(argument)
    }
}

/// The value of an omitted argument.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fallback {
    Required,
    None,
    Integer(i32),
    Text(&'static str),
    Boolean(bool),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Parameter {
    pub name: &'static str,
    pub kind: Type,
    pub fallback: Fallback,
    /// Whether this last parameter takes all remaining arguments.
    pub is_multiple: bool,
}

impl Parameter {
    pub const fn new(name: &'static str, kind: Type) -> Parameter {
        Parameter { name, kind, fallback: Fallback::Required, is_multiple: false }
    }

    pub const fn or(self, fallback: Fallback) -> Parameter {
        Parameter { fallback, ..self }
    }

    pub const fn optional(self) -> Parameter {
        self.or(Fallback::None)
    }

    pub const fn multiple(self) -> Parameter {
        Parameter { is_multiple: true, ..self }
    }

    pub fn is_required(&self) -> bool {
        matches!(self.fallback, Fallback::Required)
    }
}

/// The arguments for each parameter of a function, which have its type.
///
/// An accessor takes the position of a parameter. It returns `None`, zero or nothing if an optional argument is absent.
#[derive(Debug)]
pub(crate) struct Arguments<'a>(Vec<Vec<Argument<'a>>>);

impl<'a> Arguments<'a> {
    /// Assigns the arguments, some of which have a keyword, to the parameters.
    pub fn bind(function: &Function, given: Vec<(Option<&str>, Argument<'a>)>) -> Result<Arguments<'a>> {
        let wrong =
            |why: String| Error::Invalid(format!("{why}; the function is `{}`", function.signature()));
        let parameters = function.parameters;
        let last_multiple = parameters.iter().rposition(|parameter| parameter.is_multiple);
        let mut bound = Vec::from_iter(parameters.iter().map(|_| Vec::new()));

        for (position, (keyword, argument)) in given.into_iter().enumerate() {
            let index = match keyword {
                Some(keyword) => (parameters.iter().position(|one| one.name.eq_ignore_ascii_case(keyword)))
                    .ok_or_else(|| wrong(format!("unknown parameter `{keyword:.60}`")))?,
                None if position < parameters.len() => position,
                None => last_multiple.ok_or_else(|| wrong("too many arguments".to_owned()))?,
            };
            let Parameter { name, kind, is_multiple, .. } = parameters[index];
            if !is_multiple && !bound[index].is_empty() {
                return Err(wrong(format!("`{name}` is given twice")));
            }
            if !matches!(argument, Argument::None) {
                let expected = || wrong(format!("`{name}` must be {}", kind.expectation()));
                bound[index].push(kind.convert(argument).ok_or_else(expected)?);
            }
        }

        for (parameter, arguments) in parameters.iter().zip(&mut bound).filter(|(_, all)| all.is_empty()) {
            match parameter.fallback {
                Fallback::Required => return Err(wrong(format!("`{}` is missing", parameter.name))),
                Fallback::None => {}
                Fallback::Integer(value) => arguments.push(Argument::Number(Number::integer(value))),
                Fallback::Text(text) => arguments.push(Argument::Text(text)),
                Fallback::Boolean(value) => arguments.push(Argument::Boolean(value)),
            }
        }
        Ok(Arguments(bound))
    }

    pub fn all(&self, index: usize) -> &[Argument<'a>] {
        &self.0[index]
    }

    pub fn optional_number(&self, index: usize) -> Option<Number> {
        if let [Argument::Number(number)] = self.all(index) { Some(*number) } else { None }
    }

    pub fn number(&self, index: usize) -> Number {
        self.optional_number(index).unwrap_or(Number::integer(0))
    }

    pub fn float(&self, index: usize) -> f64 {
        self.number(index).value
    }

    pub fn integer(&self, index: usize) -> i64 {
        self.float(index) as i64
    }

    pub fn texts(&self, index: usize) -> impl Iterator<Item = &'a str> {
        self.all(index)
            .iter()
            .filter_map(|one| if let Argument::Text(text) = one { Some(*text) } else { None })
    }

    pub fn text(&self, index: usize) -> &'a str {
        self.texts(index).next().unwrap_or_default()
    }

    pub fn flag(&self, index: usize) -> bool {
        matches!(self.all(index), [Argument::Boolean(true)])
    }

    /// Returns a signed number of seconds.
    pub fn interval(&self, index: usize) -> i64 {
        parse_interval(self.text(index)).unwrap_or(0)
    }
}
