//! Runs the commands of the README and the manual.
//!
//! A test opens a [`Page`] and runs its commands in a [`Terminal`]. Skipping a command fails the test.

pub mod page;
mod terminal;

pub use page::Page;
pub use terminal::{HTTP, Terminal};

/// Prefixes of the commands that the test suite cannot run, each with the reason.
pub const EXEMPT: &[(&str, &str)] = &[
    ("cargo install ", "a release build takes many minutes"),
    ("cargo test", "it is this suite"),
    ("cargo xtask sim", "it builds with other features; the tests in `sim` run the simulator"),
    ("cargo run -p sim ", "the same"),
    ("cargo xtask bench ", "a long benchmark"),
    ("cargo bench ", "a long benchmark"),
    ("SARSEN_TEST_SERIES=50000 cargo ", "a long benchmark"),
    ("docker ", "it needs a container engine"),
    ("sudo systemctl ", "it needs a running systemd; the tests start the units' programs themselves"),
    ("kind ", "it needs a container engine"),
    ("helm ", "the operator's tests render the chart with `helm template`"),
    ("kubectl -n sarsen port-forward ", "the simulated kubelets forward no ports"),
];

pub fn is_exempt(command: &str) -> bool {
    EXEMPT.iter().any(|(start, _)| command.starts_with(start))
}
