//! Integration tests of the engine through its public API, on real and simulated disks.

#[expect(dead_code, reason = "these tests do not count allocations")]
#[path = "../../../ingest/tests/it/allocations.rs"]
mod allocations;
mod append;
mod background;
mod blocks;
mod catalogs;
mod cleaning;
mod cold;
mod compact;
mod contents;
mod crash;
mod damage;
mod deletion;
mod digests;
mod exemplars;
mod faults;
mod flush;
mod forget;
mod identity;
mod import;
mod lookup;
mod memory;
mod mirror;
mod read_only;
mod recovery;
mod replica;
mod retention;
mod series_limit;
mod snapshot;
mod space;
mod summaries;
mod world;
mod wrong_clocks;
