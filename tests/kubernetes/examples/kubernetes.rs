//! A Kubernetes cluster for manual experiments: a real control plane, simulated machines, and real databases in pods.
//!
//! ```console
//! $ unshare --net --mount target/debug/examples/kubernetes bash
//! ```
//!
//! This starts the cluster in separate Linux namespaces and runs the given program with `KUBECONFIG` set. The cluster
//! stops when the program exits.

use anyhow::{Context, Result};
use kubernetes::nodes::{Kubernetes, Parameters};
use kubernetes::{OPERATOR_RELEASE_IMAGE, RELEASE_IMAGE};
use std::process::{Command, ExitCode};
use tests::process::{binary, operator_binary};

fn main() -> Result<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    let program = arguments.next().context(
        "name a program to start in the cluster: `unshare --net --mount target/debug/examples/kubernetes bash`",
    )?;
    let dir = tempfile::tempdir().context("making a temporary folder")?;
    tests::namespaces::run(&format!("chmod 755 {}", dir.path().display()));
    let programs = [
        (RELEASE_IMAGE, binary()),
        ("sarsen:1", binary()),
        ("sarsen:2", binary()),
        (OPERATOR_RELEASE_IMAGE, operator_binary()),
        ("sarsen-operator:2", operator_binary()),
    ];
    let images = programs.map(|(image, program)| (image.to_owned(), program)).into();
    let zones = ["a", "b", "c"].map(|zone| (zone.to_owned(), 3)).to_vec();
    let kubernetes = Kubernetes::start(dir.path(), Parameters { images, zones, ..Parameters::default() });
    let kubeconfig = dir.path().join("kubeconfig");
    kubernetes.control.kubeconfig(&kubeconfig);
    let mut command = Command::new(&program);
    let status = command.args(arguments).env("KUBECONFIG", kubeconfig).status();
    let status = status.with_context(|| format!("starting {}", program.display()))?;
    Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
