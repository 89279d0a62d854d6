//! Integration tests of decoding and storing.

mod allocations;
mod contract;
mod exposition;
mod extra;
mod files;
mod hostile;
mod json_lines;
mod oracle;
mod protobuf;
mod relabel;
mod remote_read;
mod sink;
