//! Access to the database through the HTTP API of its nodes.

mod access;
mod answer;
mod client;

pub use answer::{Placement, Settings, database, failed_disk, namespaces, reply};
pub use client::{Client, Error, Said};
