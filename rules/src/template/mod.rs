//! Go templates in labels and annotations, with the variables and functions of Prometheus.
//!
//! `gotmpl` parses and executes them. [`rewrite`] adapts the tree, so that values print as in Prometheus and every step
//! counts against a budget. Functions cannot wait, so an expansion that needs a query stops, and starts again once the
//! answer is known.

mod functions;
mod rewrite;
#[cfg(test)]
mod tests;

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
/// Budget of one expansion. Each value costs its length and a constant.
const BUDGET: usize = 2 << 20;
const ITERATIONS_MAX: u64 = 50_000;
/// Maximum number of different queries in one expansion.
const QUERIES_MAX: usize = 100;

pub enum Template {
    Text(String),
    Program { program: Box<gotmpl::Template>, has_query: bool },
}

impl Template {
    pub fn parse(text: &str) -> Result<Template, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("the template has more than {TEXT_BYTES_MAX} bytes"));
        }
        if !text.contains("{{") {
            return Ok(Template::Text(text.to_owned()));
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
        Ok(Template::Program { program: program.into(), has_query })
    }

    pub fn has_query(&self) -> bool {
        matches!(self, Template::Program { has_query: true, .. })
    }
}

/// Expands templates at one time. It runs each of their queries once.
pub struct Expander<'a, H> {
    host: &'a H,
    at_ms: i64,
    session: Arc<Mutex<Session>>,
    /// The functions that depend on the session or the host.
    functions: FuncMap,
}

struct Session {
    budget: usize,
    answers: BTreeMap<String, Result<Value, String>>,
    /// The query without an answer that stopped the last attempt.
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
        let (counted, asked) = (session.clone(), session.clone());
        functions
            .insert(rewrite::VALUE.to_owned(), Arc::new(move |args: &[Value]| counted.lock().count(args)));
        functions.insert("query".to_owned(), Arc::new(move |args: &[Value]| asked.lock().query(args)));
        Expander { host, at_ms, session, functions }
    }

    /// Expands a template for a result series. As in Prometheus, an error of the template becomes its text. A query that
    /// fails temporarily is an error, because the text could otherwise change the labels of an alert.
    pub async fn expand(&self, template: &Template, labels: &Labels, value: f64) -> Result<String, Failure> {
        let program = match template {
            Template::Text(text) => return Ok(text.clone()),
            Template::Program { program, .. } => {
                gotmpl::Template::clone(program).funcs(self.functions.clone())
            }
        };
        let options = self.host.options();
        let data = functions::map([
            ("Labels", functions::labels(labels)),
            ("Value", Value::Float(value)),
            ("ExternalLabels", functions::labels(&options.external_labels)),
            ("ExternalURL", string(&options.external_url)),
        ]);
        let failed = |why: &dyn std::fmt::Display| Ok(format!("<error expanding template: {why}>"));
        for _ in 0..=QUERIES_MAX {
            self.session.lock().budget = BUDGET;
            let mut output = Output::default();
            let result = program.execute_template_fmt(&mut output, MAIN, &data);
            let wanted = self.session.lock().wanted.take();
            match (result, wanted) {
                (_, Some(expr)) => self.answer(expr).await?,
                (Ok(()), None) => return Ok(output.0),
                (Err(gotmpl::TemplateError::Write), None) => return failed(&functions::too_long()),
                (Err(error), None) => return failed(&error),
            }
        }
        failed(&format_args!("more than {QUERIES_MAX} queries"))
    }

    async fn answer(&self, expr: String) -> Result<(), Failure> {
        let answer = match self
            .host
            .query(&expr, Read::Instant(self.at_ms))
            .await
            .and_then(|answer| vector(answer.value))
        {
            Ok(results) => {
                let bytes: usize = results.iter().map(|(labels, _)| 1024 + 4 * labels.memory()).sum();
                self.session.lock().memory.grow(bytes as u64)?;
                let sample = |(labels, point): &(Labels, _)| {
                    functions::map([
                        ("Labels", functions::labels(labels)),
                        ("Value", Value::Float(float(point))),
                    ])
                };
                Ok(Value::List(results.iter().map(sample).collect()))
            }
            Err(Failure::Permanent(why)) => Err(why),
            Err(failure) => return Err(failure),
        };
        let mut session = self.session.lock();
        session.memory.grow(256 + expr.len() as u64)?;
        session.answers.insert(expr, answer);
        Ok(())
    }
}

impl Session {
    /// Charges a value to the budget. A missing value becomes empty text, as a missing label does in Prometheus.
    fn count(&mut self, args: &[Value]) -> gotmpl::Result<Value> {
        let value = match args.first() {
            None | Some(Value::Nil) => string(""),
            Some(Value::String(text)) if text.len() > TEXT_BYTES_MAX => return Err(functions::too_long()),
            Some(value) => value.clone(),
        };
        let left = self.budget.checked_sub(16 + value.len().unwrap_or(0));
        self.budget = left.ok_or_else(|| fail("the template does too much work"))?;
        Ok(value)
    }

    fn query(&mut self, args: &[Value]) -> gotmpl::Result<Value> {
        let [Value::String(expr)] = args else { return Err(fail("`query` takes one string")) };
        if let Some(answer) = self.answers.get(&**expr) {
            return answer.clone().map_err(fail);
        }
        self.wanted = Some(expr.to_string());
        Err(fail("the query has no answer yet"))
    }
}
