//! The PromQL functions: the function table and the implementations it refers to.

mod absence;
pub mod buckets;
pub mod counter;
mod distribution;
mod extended;
mod function;
mod histogram_sum;
pub mod labels;
mod level;
pub mod math;
pub mod order;
pub mod range;
mod scalar;
mod table;
mod time;
mod vector;

pub use function::{Argument, Function};
pub(crate) use function::{Order, Run};
pub use histogram_sum::{EncodedSum, HistogramSum};
pub use level::{Level, between};
pub use table::{FUNCTIONS, find};

#[cfg(test)]
mod tests;
