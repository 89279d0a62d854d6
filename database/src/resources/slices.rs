//! Charges the CPU time of a query to its place in the gate, and pauses a long query in favor of others.

use super::gate::Permit;
use model::Account;
use rustix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::time::Duration;

thread_local! {
    /// The time of this thread's last charge, and its CPU time then.
    static CHARGED: Cell<(Duration, Duration)> = Cell::default();
    /// The address of the permit that this thread last worked for.
    static PERMIT: Cell<usize> = Cell::default();
}

/// Returns this thread's CPU time since the previous call.
pub(crate) fn take_cpu(now: Duration) -> Duration {
    let cpu = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    cpu.saturating_sub(CHARGED.replace((now, cpu)).1)
}

/// Called often by each thread of a query. Blocks while the query is paused.
pub(crate) fn pace(permit: &Permit, slice: Duration, account: &Account, now: Duration) {
    let address = std::ptr::from_ref(permit).addr();
    // A pooled thread must not pass on the time of its earlier work.
    if PERMIT.replace(address) != address && resources::threads::is_pooled() {
        take_cpu(now);
    }
    if now.saturating_sub(CHARGED.get().0) >= slice {
        permit.charge(take_cpu(now));
        while !permit.give_way(slice) && account.check().is_ok() {}
    }
}
