//! Histories of the whole database: random commands, writes and faults, checked against a reference model.
//!
//! ```text
//! seed ─► generate ─► Script ─► Driver ─┬─► World: `Database`, rules and backups on each node, as they ship
//!                       ▲               └─► reference: the samples that must be there, may be there or must be gone
//!                       └──── shrink ◄───── Finding
//! ```
//!
//! The driver takes one step at a time. Senders, faults, shard moves and backups continue beside the later steps.

mod backups;
mod calm;
mod cold;
mod driver;
mod excuse;
mod failovers;
mod faults;
mod generate;
mod namespaces;
mod problem;
mod reads;
mod reference;
mod rollups;
mod rules;
mod script;
mod shrink;
#[cfg(test)]
pub(crate) mod tests;
mod twin;
mod writes;

pub use driver::run;
pub use excuse::Verdicts;
pub use generate::generate;
pub use problem::{Finding, Problem};
pub use script::Script;
pub use shrink::shrink;

/// The seeds from this one on are histories.
pub const FIRST_SEED: u64 = 30_000_000_000;

/// How often each operation and check took effect.
pub type Effects = std::collections::BTreeMap<String, u64>;

/// Returns the operations and checks that never took effect.
pub fn missing_effects(effects: &Effects) -> Vec<String> {
    let all = driver::Effect::ALL.iter().map(|effect| format!("{effect:?}"));
    let checks = Problem::ALL.iter().map(|problem| problem.check()).map(|check| format!("check {check:?}"));
    let faults = generate::FAULTS.iter().chain(&generate::ROT).map(|fault| format!("fault {fault:?}"));
    let mut missing: Vec<_> =
        all.chain(checks).chain(faults).filter(|name| !effects.contains_key(name)).collect();
    missing.dedup();
    missing
}
