//! The `sarsen` program, built with the features of the tests, so that `cargo demo` and `cargo test` share one build.

#[path = "../src/main.rs"]
mod program;

use program::main;
