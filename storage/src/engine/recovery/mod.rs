//! The start of the engine, which begins in [`open`].

mod active;
mod audit;
mod open;
mod replay;
mod spill;
mod start;
