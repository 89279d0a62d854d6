//! Integration tests that run the real binary on a random port and use it over HTTP and the command line.

mod api;
mod cli;
mod conditions;
mod early;
mod exchange;
mod exemplars;
mod federate;
mod framing;
mod inputs;
mod lifecycle;
mod limits;
mod metrics;
mod monitoring;
mod names;
mod node;
mod page;
mod panics;
mod protection;
mod read;
mod reference;
mod search;
mod start_timestamps;
mod write;
