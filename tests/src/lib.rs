//! Support for tests with real processes: nodes, peers, an HTTP client and a wire encoder.
//!
//! The encoder and the client share no code with the database, so a bug cannot cancel itself out.

pub mod alertmanager;
pub mod certificates;
pub mod cgroup;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod distance;
pub mod expressions;
pub mod faulty_disk;
pub mod files;
pub mod gateway;
pub mod grpc;
pub mod load;
pub mod log;
pub mod manual;
pub mod namespaces;
pub mod peer;
pub mod peers;
pub mod process;
pub mod promql;
pub mod proxy;
// Included by path, because depending on the simulator crate would pull in the engine and the cluster.
#[path = "../sim/src/random.rs"]
pub mod random;
pub mod s3;
pub mod until;
pub mod volume;
pub mod wire;
