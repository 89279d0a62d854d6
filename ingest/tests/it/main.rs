//! Integration tests of decoding and storing.

mod allocations;
mod compression;
mod contract;
mod exposition;
mod extra;
mod files;
mod hostile;
mod json_lines;
mod lines;
mod oracle;
mod otlp;
mod protobuf;
mod relabel;
mod remote_read;
mod sink;
