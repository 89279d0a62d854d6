//! PromQL: parser and columnar evaluator over a [`model::Source`].
//!
//! * [`parser`] turns text into the tree of [`ast`]; `ast::Expr` prints itself.
//! * [`FUNCTIONS`] is all that is known of functions: how they are called, and how they run.
//! * [`Engine`] evaluates: [`Engine::instant`] and [`Engine::range`].

mod annotations;
pub mod ast;
pub mod engine;
mod eval;
mod functions;
pub mod number;
pub mod parser;
mod pretty;
mod print;

pub use engine::{Answer, Engine, Error, Options, Params, Point, Value};
pub use eval::PlanNode;
pub use functions::{Argument, FUNCTIONS, Function};
