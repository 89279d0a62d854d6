//! Integration tests of the crate's public API.

mod crash;
mod group_commit;
mod log_crash;
mod log_damage;

mod log_faults;
mod vfs;
