//! The limits that refuse writes: memory ([`budget`]), active series ([`admission`], [`namespaces`]) and disk space
//! ([`space`]).

pub(super) mod admission;
pub(super) mod budget;
pub(super) mod namespaces;
mod space;
