//! Tests of the operator on a real Kubernetes control plane with simulated machines.
//!
//! ```text
//!   the operator (a process)    kubectl    simulated kubelets, storage and DNS (nodes)
//!               └──────────────────┴───────────────────┘
//!                                  │  the HTTP API of Kubernetes
//!                    control: kube-apiserver, etcd, kube-controller-manager, kube-scheduler
//! ```
//!
//! Validation, authorization, garbage collection, eviction and scheduling are real. Only the parts that need a
//! container engine are simulated: a pod is a set of real processes in their own namespaces, on a machine that can be
//! lost.
//!
//! The tests are modules of the library, so that it is compiled only once.

pub mod control;
pub mod kubectl;
pub mod nodes;
pub mod service;

/// The database's image, as the manual and the sample manifest name it.
pub const RELEASE_IMAGE: &str = concat!("sarsen:", env!("CARGO_PKG_VERSION"));
/// The operator's image, as its manifests name it.
pub const OPERATOR_RELEASE_IMAGE: &str = concat!("sarsen-operator:", env!("CARGO_PKG_VERSION"));

#[cfg(test)]
mod machines;
#[cfg(test)]
mod operator;
