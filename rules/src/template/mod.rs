//! Go templates in labels and annotations, with the variables and functions of Prometheus.
//!
//! `gotmpl` parses and executes them. [`rewrite`] adapts the tree, so that values print as in Prometheus and every step
//! counts against a budget. Functions cannot wait, so an expansion that needs a query stops, and starts again once the
//! answer is known.

mod functions;
mod rewrite;
#[cfg(test)]
mod tests;
mod times;

pub use functions::table_link;

use crate::host::{float, vector};
use crate::{Failure, Host, Read};
use functions::{Output, fail, string};
use gotmpl::parse::{Node, Parser};
use gotmpl::{FuncMap, Value};
use model::Labels;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

const VARIABLES: &str = "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}\
    {{$externalURL := .ExternalURL}}{{$value := .Value}}";

/// The name of the main template. A user cannot define it, because it is empty.
const MAIN: &str = "";
/// Maximum length of a template, of its output, and of the results of functions.
const TEXT_BYTES_MAX: usize = 64 << 10;
/// Maximum number of `else if` and `else with` in a template. `gotmpl` limits all other nesting, but recurses for each of
/// these.
const CHAINED_BRANCHES_MAX: usize = 500;
/// Budget of one expansion. Each value costs its length and a constant.
const BUDGET: usize = 2 << 20;
const ITERATIONS_MAX: u64 = 50_000;
/// Maximum number of different queries in one expansion.
const QUERIES_MAX: usize = 100;
/// Estimated memory of a parsed template without its own actions, in bytes.
const PROGRAM_BYTES: u64 = 8 << 10;
/// Cost of compiling a regular expression, in units of the budget.
const REGEX_COST: usize = BUDGET / 1000;
/// Maximum time for all expansions of one [`Expander`].
const TIME_MAX_MS: i64 = 120_000;

/// Validates a template. Returns whether it calls `query`.
pub fn check(text: &str) -> Result<bool, String> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!("the template has more than {TEXT_BYTES_MAX} bytes"));
    }
    if text.contains("{{") { parse(text).map(|(_, has_query)| has_query) } else { Ok(false) }
}

/// Returns the program of a template, and whether it calls `query`.
fn parse(text: &str) -> Result<(gotmpl::Template, bool), String> {
    // The lexer is private, so the words also count outside actions.
    let after_else = text.split("else").skip(1).map(str::trim_start);
    if after_else.filter(|rest| rest.starts_with("if") || rest.starts_with("with")).count()
        > CHAINED_BRANCHES_MAX
    {
        return Err(format!("the template has more than {CHAINED_BRANCHES_MAX} `else if` and `else with`"));
    }
    // The parser accepts a missing `end`. An added last action is at the top level only if nothing is left open.
    let source = format!("{VARIABLES}{text}{{{{0}}}}");
    let parsed = Parser::new(&source, "{{", "}}").and_then(Parser::parse);
    let (mut main, definitions) = parsed.map_err(|error| error.to_string())?;
    if !matches!(main.nodes.pop(), Some(Node::Action(last)) if last.pos.offset >= VARIABLES.len() + text.len())
    {
        return Err("each `if`, `range`, `with`, `define` and `block` needs exactly one `end`".to_owned());
    }
    let trees = definitions.into_iter().map(|definition| (definition.name.to_string(), definition.body));
    let (mut program, mut has_query) = (functions::base().max_range_iters(ITERATIONS_MAX), false);
    for (name, mut tree) in trees.chain([(MAIN.to_owned(), main)]) {
        has_query |= rewrite::adapt(&mut tree)?;
        program = program.add_parse_tree(&name, tree);
    }
    Ok((program, has_query))
}

/// Returns the text that replaces a template that failed, as in Prometheus.
pub fn error_text(why: impl std::fmt::Display) -> String {
    format!("<error expanding template: {why}>")
}

/// Expands templates at one time. It parses each of them, and runs each of their queries, once.
///
/// Parsed templates are not kept between turns, because they are large and most rules have no alerts.
pub struct Expander<'a, H> {
    host: &'a H,
    at_ms: i64,
    deadline_ms: i64,
    session: Arc<Mutex<Session>>,
    /// The functions that depend on the session or the host.
    functions: FuncMap,
    /// The parsed templates by their text.
    programs: BTreeMap<String, gotmpl::Template>,
}

struct Session {
    budget: usize,
    answers: BTreeMap<String, Result<Value, Failure>>,
    /// The query that stopped the last attempt, because it has no answer yet or has failed temporarily.
    wanted: Option<String>,
    memory: model::Reservation,
}

impl<'a, H: Host> Expander<'a, H> {
    pub fn new(host: &'a H, at_ms: i64) -> Expander<'a, H> {
        let memory = host.account().charge(0);
        let session =
            Arc::new(Mutex::new(Session { budget: 0, answers: BTreeMap::new(), wanted: None, memory }));
        let url = &host.options().external_url;
        let path = url.split_once("://").and_then(|(_, rest)| Some(&rest[rest.find('/')?..])).unwrap_or("");
        let mut functions = FuncMap::new();
        for (name, value) in [
            ("now", Value::Float(at_ms as f64 / 1e3)),
            ("externalURL", string(url)),
            ("pathPrefix", string(path)),
        ] {
            functions.insert(name.to_owned(), Arc::new(move |_: &[Value]| Ok(value.clone())));
        }
        for (name, function) in functions::WITH_REGEX {
            let session = session.clone();
            let charged =
                move |args: &[Value]| session.lock().spend(REGEX_COST).and_then(|()| function(args));
            functions.insert(name.to_owned(), Arc::new(charged));
        }
        let (counted, asked) = (session.clone(), session.clone());
        functions
            .insert(rewrite::VALUE.to_owned(), Arc::new(move |args: &[Value]| counted.lock().count(args)));
        functions.insert("query".to_owned(), Arc::new(move |args: &[Value]| asked.lock().query(args)));
        let deadline_ms = host.now_ms() + TIME_MAX_MS;
        Expander { host, at_ms, deadline_ms, session, functions, programs: BTreeMap::new() }
    }

    /// Expands a template for a result series. As in Prometheus, an error of the template becomes its text. A query that
    /// fails temporarily is an error, because the text could otherwise change the labels of an alert.
    pub async fn expand(&mut self, text: &str, labels: &Labels, value: f64) -> Result<String, Failure> {
        if !text.contains("{{") {
            return Ok(text.to_owned());
        }
        if !self.programs.contains_key(text) {
            self.session.lock().memory.grow(PROGRAM_BYTES + 1024 * text.matches("{{").count() as u64)?;
            let (program, _) = parse(text).map_err(Failure::Permanent)?;
            self.programs.insert(text.to_owned(), program.funcs(self.functions.clone()));
        }
        let options = self.host.options();
        let data = functions::map([
            ("Labels", functions::labels(labels)),
            ("Value", Value::Float(value)),
            ("ExternalLabels", functions::labels(&options.external_labels)),
            ("ExternalURL", string(&options.external_url)),
        ]);
        for _ in 0..=QUERIES_MAX {
            if self.host.now_ms() > self.deadline_ms {
                return Err(Failure::Temporary(format!("the templates took over {} s", TIME_MAX_MS / 1000)));
            }
            self.session.lock().budget = BUDGET;
            let mut output = Output::default();
            let result = self.programs[text].execute_template_fmt(&mut output, MAIN, &data);
            let wanted = self.session.lock().wanted.take();
            match (result, wanted) {
                (_, Some(expr)) => self.answer(expr).await?,
                (Ok(()), None) => return Ok(output.0),
                (Err(gotmpl::TemplateError::Write), None) => return Ok(error_text(functions::too_long())),
                (Err(error), None) => return Ok(error_text(error)),
            }
        }
        Ok(error_text(format_args!("more than {QUERIES_MAX} queries")))
    }

    /// Runs a query. Fails if it has already failed temporarily.
    async fn answer(&self, expr: String) -> Result<(), Failure> {
        if let Some(Err(failure)) = self.session.lock().answers.get(&expr) {
            return Err(failure.clone());
        }
        let answer = self.host.query(&expr, Read::Instant(self.at_ms)).await;
        let (results, mut session) = (answer.and_then(|answer| vector(answer.value)), self.session.lock());
        let bytes: usize = results.iter().flatten().map(|(labels, _)| 1024 + 4 * labels.memory()).sum();
        session.memory.grow((256 + expr.len() + bytes) as u64)?;
        let sample = |(labels, point): &(Labels, _)| {
            functions::map([("Labels", functions::labels(labels)), ("Value", Value::Float(float(point)))])
        };
        session
            .answers
            .insert(expr, results.map(|results| Value::List(results.iter().map(sample).collect())));
        Ok(())
    }
}

impl Session {
    fn spend(&mut self, cost: usize) -> gotmpl::Result<()> {
        self.budget = self.budget.checked_sub(cost).ok_or_else(|| fail("the template does too much work"))?;
        Ok(())
    }

    /// Charges a value to the budget. A missing value becomes empty text, as a missing label does in Prometheus.
    fn count(&mut self, args: &[Value]) -> gotmpl::Result<Value> {
        let value = match args.first() {
            None | Some(Value::Nil) => string(""),
            Some(Value::String(text)) if text.len() > TEXT_BYTES_MAX => return Err(functions::too_long()),
            Some(value) => value.clone(),
        };
        self.spend(16 + value.len().unwrap_or(0)).map(|()| value)
    }

    fn query(&mut self, args: &[Value]) -> gotmpl::Result<Value> {
        let [Value::String(expr)] = args else { return Err(fail("`query` takes one string")) };
        match self.answers.get(&**expr) {
            Some(Ok(answer)) => Ok(answer.clone()),
            Some(Err(Failure::Permanent(why))) => Err(fail(why)),
            None | Some(Err(Failure::Temporary(_))) => {
                self.wanted = Some(expr.to_string());
                Err(fail("the query has no answer"))
            }
        }
    }
}
