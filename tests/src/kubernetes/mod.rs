//! Kubernetes for tests of the operator: the real control plane, and machines that are played.
//!
//! ```text
//!   the operator (a process)    kubectl    kubelets, storage and names that are not real (nodes)
//!               └──────────────────┴───────────────────┘
//!                                  │  the HTTP API of Kubernetes
//!                    control: kube-apiserver, etcd, kube-controller-manager, kube-scheduler
//! ```
//!
//! What is real is what decides whether the operator is right: what an object may be, which account may do what, what is collected, evicted and
//! placed. What is played is what needs containers: a pod is real processes in namespaces of their own, on a machine that can be lost.

pub mod control;
pub mod kubectl;
pub mod nodes;
pub mod service;
