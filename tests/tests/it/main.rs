//! System tests that run the database as a process, along with Prometheus and other third-party programs.
//!
//! `cargo xtask test` builds the binary and fetches the programs.

mod backup;
mod bench;
mod bootstrap;
mod clocks;
mod cluster;
mod cold;
mod commands;
mod crash;
mod decoders;
mod deletion;
mod demo;
mod downsampling;
mod engines;
mod exchange;
mod expressions;
mod graphite;
mod import;
mod manual;
mod memory;
mod namespaces;
mod nesting;
mod pairs;
mod prometheus;
mod protocols;
mod released;
mod remote_write;
mod repair;
mod rollups;
mod rules;
mod security;
mod series_limit;
mod start;
mod surroundings;
