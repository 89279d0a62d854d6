//! Enables the features that the tests of the whole workspace use.
//!
//! Cargo resolves features for the selected packages only, so `cargo test -p query` would build other variants of the
//! dependencies than `cargo test --workspace`. Selecting this package as well gives the workspace's features. It has no
//! test target, so none of its dependencies is built on its account.
