//! Code that the server and the command line share: the syntax of times and settings, YAML and PEM files, and
//! certificate verification. It knows nothing about the database.

#[cfg(feature = "tls")]
pub mod credentials;
pub mod setting;
pub mod terminal;
pub mod time;
#[cfg(feature = "tls")]
pub mod trust;
pub mod yaml;
