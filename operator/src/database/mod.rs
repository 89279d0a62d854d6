//! Access to the database through the HTTP API of its nodes.

mod access;
mod client;
mod response;

pub use client::{ApiResult, Client, Error};
pub use response::{Placement, Settings, database, failed_disk, namespaces, reply};
