//! Integration tests of the engine through its public API, on real and simulated disks.

mod append;
mod blocks;
mod cleaning;
mod compact;
mod contents;
mod crash;
mod damage;
mod deletion;
mod digests;
mod exemplars;
mod faults;
mod forget;
mod identity;
mod import;
mod lookup;
mod read_only;
mod recovery;
mod replica;
mod retention;
mod snapshot;
mod space;
mod world;
mod wrong_clocks;
