//! The Sarsen server (configuration, HTTP API, limits, metrics, startup and shutdown),
//! and the subcommands that need no running node.

pub mod acts;
pub mod app;
pub mod args;
pub mod cgroup;
pub mod clock;
pub mod config;
pub mod environment;
pub mod exit;
pub mod generate;
pub mod help;
pub mod http;
pub mod import;
pub mod log;
mod memory;
pub mod metrics;
mod mount;
pub mod node;
pub mod pool;
pub mod problems;
pub mod process;
pub mod reload;
pub mod ruler;
pub mod security;
pub mod stderr;
mod systemd;
pub mod time;
pub mod tsdb;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");
