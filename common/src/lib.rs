//! Code that the server, the command line and the operator share: the syntax of times and settings, YAML and PEM files, and
//! certificate verification. It knows nothing about the database.

#[cfg(feature = "tls")]
pub mod credentials;
pub mod listen;
pub mod setting;
pub mod terminal;
pub mod time;
pub mod tokens;
#[cfg(feature = "tls")]
pub mod trust;
pub mod yaml;
