//! Exemplars: [`store`] keeps them in memory and in a log of their own.

mod latest;
pub(super) mod store;
