//! Machines, and what runs on them or for them: with the real [control plane](super::control), a cluster of Kubernetes.
//!
//! ```text
//!            world: what the API server says there is
//!      ┌───────────┬────┴──────┐               ┌────────── each host ──────────┐
//!  collector    volumes       dns              kubelet ── host ── record
//!  pods that    provisioner,  names of pods    shell      step    pods, containers
//!  never end    attaching                                   │
//!                                                         process: mounts, network namespace, chroot
//! ```
//!
//! All are ordinary clients of the API, level-triggered: they look at everything, decide, and do; what fails is decided anew. `collector`,
//! `volumes`, `status` and `launch` decide and do nothing else; `controllers` and `kubelet` do. Containers are real processes
//! with a root, an address and a name of their own, so a database in them lives under what it lives under in a cluster: it is killed, its
//! disk is wiped, its machine goes dark.
//!
//! The clocks of Kubernetes run for minutes; here they are [`Parameters`]. Left out are limits of memory, init containers and hooks other than by HTTP.
//!
//! Order of locks: `shared.machines` is the only one that is held while others may be wanted, and none is.

pub mod affinity;
pub mod cluster;
pub mod collector;
pub mod controllers;
pub mod device;
pub mod dns;
pub mod events;
pub mod faults;
pub mod heartbeat;
pub mod host;
pub mod kubelet;
pub mod launch;
pub mod network;
pub mod parameters;
pub mod probe;
pub mod process;
pub mod quantity;
pub mod record;
pub mod shared;
pub mod status;
pub mod termination;
pub mod volumes;
pub mod world;

pub use cluster::{CLASS_LOCAL, CLASS_LOCAL_RETAIN, CLASS_NETWORK, Kubernetes};
pub use faults::Disk;
pub use parameters::Parameters;
