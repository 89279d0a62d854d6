//! The data plane: replicated writes, quorum reads, and the three ways in which a replica catches up ([`hints`],
//! [`repair`] and [`bootstrap`]). This crate uses no runtime or sockets.

pub mod bootstrap;
mod fields;
pub mod hints;
pub mod read;
pub mod repair;
pub mod rows;
pub mod write;

pub use fields::Refusal;
