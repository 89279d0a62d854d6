//! The limited resources of a node, and the rules by which work shares them.

#[cfg(not(target_os = "linux"))]
compile_error!("Sarsen runs only on Linux; use a container or a virtual machine");

pub mod fair;
pub mod memory;
pub mod threads;
