//! Integration tests that run the real binary on a random port and use it over HTTP and the command line.

mod api;
mod cli;
mod conditions;
mod early;
mod exchange;
mod exemplars;
mod federate;
mod framing;
mod import;
mod inputs;
mod lifecycle;
mod limits;
mod metrics;
mod monitoring;
mod names;
mod node;
mod page;
mod panics;
mod parameters;
mod protection;
mod read;
mod reference;
mod scope;
mod search;
mod start_timestamps;
mod write;
