//! The functions, which are the rows of one [table](table::FUNCTIONS). It also gives `/functions` and the manual's page.

mod buckets;
mod combine;
mod filter;
mod names;
mod table;
mod transform;
mod windows;

use crate::arguments::{Fallback, Parameter, Type};
use crate::evaluator::Call;
use crate::series::Series;
use crate::{Error, Result};
use serde_json::{Map, Value, json};
pub(crate) use table::FUNCTIONS;

/// Minimum similarity of a known name to an unknown one for a suggestion.
const SIMILARITY_MIN: f64 = 0.75;

type Run = fn(&Call) -> Result<Vec<Series>>;

#[derive(Debug)]
pub(crate) struct Function {
    pub name: &'static str,
    pub alias: Option<&'static str>,
    pub parameters: &'static [Parameter],
    pub description: &'static str,
    pub run: Run,
    /// Whether it may evaluate its first argument for two ranges.
    pub is_window: bool,
}

impl Function {
    const fn new(
        name: &'static str,
        parameters: &'static [Parameter],
        description: &'static str,
        run: Run,
    ) -> Function {
        Function { name, alias: None, parameters, description, run, is_window: false }
    }

    const fn also(self, alias: &'static str) -> Function {
        Function { alias: Some(alias), ..self }
    }

    const fn window(self) -> Function {
        Function { is_window: true, ..self }
    }

    /// Returns a text such as `aliasByNode(seriesList, *nodes)`.
    pub fn signature(&self) -> String {
        let print = |parameter: &Parameter| match parameter.fallback {
            _ if parameter.is_multiple => format!("*{}", parameter.name),
            Fallback::Required => parameter.name.to_owned(),
            Fallback::None => format!("{}=None", parameter.name),
            Fallback::Integer(value) => format!("{}={value}", parameter.name),
            Fallback::Text(text) => format!("{}='{text}'", parameter.name),
            Fallback::Boolean(value) => format!("{}={value}", parameter.name),
        };
        format!("{}({})", self.name, Vec::from_iter(self.parameters.iter().map(print)).join(", "))
    }
}

fn all() -> impl Iterator<Item = &'static Function> {
    FUNCTIONS.iter().flat_map(|(_, functions)| *functions)
}

fn find(name: &str) -> Option<&'static Function> {
    all().find(|function| function.name == name || function.alias == Some(name))
}

pub(crate) fn named(name: &str) -> Result<&'static Function> {
    find(name).ok_or_else(|| {
        let name = format!("{name:.60}");
        let similarity = |known: &Function| {
            strsim::normalized_damerau_levenshtein(&known.name.to_lowercase(), &name.to_lowercase())
        };
        let nearest = all().max_by(|a, b| similarity(a).total_cmp(&similarity(b)));
        let advice = match nearest.filter(|nearest| similarity(nearest) >= SIMILARITY_MIN) {
            Some(nearest) => format!("the most similar is `{}`", nearest.name),
            None => "/graphite/functions lists the supported ones".to_owned(),
        };
        Error::Invalid(format!("unknown function `{name}`; {advice}"))
    })
}

/// Returns the function with this name, if its only required argument is a list of series.
pub(crate) fn callback(name: &str) -> Option<&'static Function> {
    find(name).filter(|function| match function.parameters {
        [first, rest @ ..] => first.kind == Type::SeriesList && !rest.iter().any(Parameter::is_required),
        [] => false,
    })
}

/// Returns the answer of `/functions`, from which Grafana builds its editor.
pub fn describe_functions() -> Value {
    let mut described = Map::new();
    for (group, functions) in FUNCTIONS {
        for function in *functions {
            for name in [function.name].into_iter().chain(function.alias) {
                let description = json!({
                    "name": name,
                    "function": function.signature(),
                    "description": function.description,
                    "module": "graphite.render.functions",
                    "group": group,
                    "params": Vec::from_iter(function.parameters.iter().map(describe_parameter)),
                });
                described.insert(name.to_owned(), description);
            }
        }
    }
    described.into()
}

fn describe_parameter(parameter: &Parameter) -> Value {
    let mut described = json!({ "name": parameter.name, "type": parameter.kind.name() });
    match parameter.fallback {
        Fallback::Required => described["required"] = true.into(),
        Fallback::None => {}
        Fallback::Integer(value) => described["default"] = value.into(),
        Fallback::Text(text) => described["default"] = text.into(),
        Fallback::Boolean(value) => described["default"] = value.into(),
    }
    if parameter.is_multiple {
        described["multiple"] = true.into();
    }
    if !parameter.kind.options().is_empty() {
        described["options"] = parameter.kind.options().into();
    }
    described
}

/// Returns the position that an index means in a list of `len` items. A negative index counts from the end.
fn clamp_index(index: i64, len: usize) -> usize {
    if index < 0 { len.saturating_sub(index.unsigned_abs() as usize) } else { len.min(index as usize) }
}
