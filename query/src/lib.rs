//! PromQL: parser and columnar evaluator over a [`model::Source`].
//!
//! * [`parser`] turns text into an [`ast`] tree, which can be printed as PromQL again.
//! * [`FUNCTIONS`] lists the signature and implementation of every function.
//! * [`Engine`] evaluates queries: see [`Engine::instant`] and [`Engine::range`].
//! * [`run_fragment`] evaluates a part of another node's aggregation.

mod annotations;
mod approximation;
pub mod ast;
pub mod engine;
mod eval;
mod functions;
pub mod number;
pub mod parser;
mod points;
mod pretty;
mod print;

pub use annotations::Corrections;
pub use approximation::APPROXIMATE;
pub use engine::{Answer, Engine, Error, Options, Pacer, Params, Point, Value};
pub use eval::PlanNode;
pub use eval::fragment::run_fragment;
pub use eval::rollup::RollupInput;
pub use functions::{Argument, FUNCTIONS, Function};
pub use points::Points;
