//! The Sarsen server (configuration, HTTP API, limits, metrics, startup and shutdown),
//! and the subcommands that need no running node.

pub mod app;
pub mod args;
pub mod cardinality;
pub mod cgroup;
pub mod clock;
pub mod conditions;
pub mod config;
pub mod exit;
pub mod gate;
pub mod generate;
pub mod http;
pub mod latency;
pub mod log;
pub mod metrics;
pub mod namespaces;
pub mod node;
pub mod pool;
pub mod process;
pub mod query_log;
pub mod reload;
pub mod security;
pub mod self_scrape;
pub mod stderr;
pub mod surroundings;
mod systemd;
pub mod time;
pub mod tsdb;
