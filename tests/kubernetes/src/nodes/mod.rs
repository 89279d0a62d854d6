//! Simulated machines and controllers. With the real [control plane](super::control), they form a Kubernetes cluster.
//!
//! ```text
//!            world: cache of the API server's objects
//!      ┌───────────┬────┴──────┐               ┌────────── each host ──────────┐
//!  collector    volumes       dns              kubelet ── host ── record
//!  orphaned     provisioning, pod names        I/O        step    pods, containers
//!  pods         attaching                                   │
//!                                                         process: mounts, network namespace, chroot
//! ```
//!
//! All components are ordinary, level-triggered API clients: each pass reads the whole state, decides and acts, and the
//! next pass makes up for any failure. `collector`, `volumes`, `status` and `launch` only decide; `controllers` and
//! `kubelet` act. Containers are real processes with their own root, IP address and hostname, so a database in them
//! faces the same faults as in a real cluster: killed processes, wiped disks and lost machines.
//!
//! Kubernetes timeouts that normally last minutes are set by [`Parameters`]. Memory limits, init containers and hooks
//! other than HTTP are not simulated.
//!
//! Lock order: no other lock is taken while `shared.machines` is held.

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
pub mod record;
pub mod shared;
pub mod status;
pub mod termination;
pub mod volumes;
pub mod world;

pub use cluster::{CLASS_LOCAL, CLASS_LOCAL_RETAIN, CLASS_NETWORK, CLASS_STATIC, Kubernetes};
pub use faults::Disk;
pub use network::{Families, GATEWAY, authority};
pub use parameters::Parameters;
