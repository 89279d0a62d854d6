//! Derives the memory budget from the process's limit, and compares the ledger with the memory really in use.

use crate::config::{Bytes, Limits};
use crate::process;
use database::{Error, Resources, Settings, retry_delay};
use model::{Ledger, Reservation, Share};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Size up to which a body is exempt from `limits.write_bytes_in_flight_max`, so that large uploads cannot delay it.
const SMALL_BODY_BYTES: u64 = 1 << 20;

/// Assumed speed at which a process can touch new memory, in bytes per millisecond.
const GROWTH_BYTES_PER_MS: u64 = 4 << 20;

/// Returns the memory that the process may use.
pub fn limit_bytes(limits: &Limits) -> u64 {
    limits.memory_bytes_max.or(|| Bytes(process::memory_bytes().unwrap_or(4 << 30))).0
}

/// Creates the node's ledger. A quarter of the memory is left for the program, its stacks and the kernel's buffers.
pub fn ledger(limits: &Limits) -> Ledger {
    Ledger::new(limit_bytes(limits) / 4 * 3)
}

/// Returns the maximum size of a queue that fills only while a disk or another node stalls.
///
/// The ledger counts the requests that wait for such a queue, but not the queue, which may outlive them.
pub fn queue_bytes_max(ledger: &Ledger) -> usize {
    (ledger.budget() / 16).clamp(16 << 20, 64 << 20) as usize
}

pub fn describe(ledger: &Ledger) -> api::Memory {
    let describe = |share: Share| api::MemoryShare {
        name: share.as_str().to_owned(),
        used_bytes: ledger.used(share),
        limit_bytes: ledger.limit(share),
    };
    api::Memory { budget_bytes: ledger.budget(), shares: Share::ALL.map(describe).into() }
}

/// Resizes the reservation of a write's body, and waits for the memory if necessary.
pub async fn reserve_body(resources: &Resources, body: &mut Reservation, bytes: u64) -> Result<(), Error> {
    if bytes <= body.bytes() {
        return Ok(body.resize(bytes)?);
    }
    let Settings { write_bytes_in_flight_max, write_queue_timeout, .. } = (resources.settings)();
    // Bodies never take the whole share, or none of them could be decoded.
    let (max, key) = match bytes <= SMALL_BODY_BYTES {
        true => (resources.ledger.limit(Share::Writes) / 16 * 15, resources::memory::KEY),
        false => (write_bytes_in_flight_max, "limits.write_bytes_in_flight_max"),
    };
    let start = Instant::now();
    loop {
        let others = resources.ledger.used(Share::Writes).saturating_sub(body.bytes());
        // A body of any size gets its turn once half of the limit is free.
        let fits = |others: u64, max: u64| others + bytes.min(max / 2) <= max;
        // One of several namespaces leaves a third to the others.
        let own = body.owner_used().map_or(0, |own| own.saturating_sub(body.bytes()));
        let error = match (fits(others, max) && fits(own, max / 3 * 2)).then(|| body.resize(bytes)) {
            Some(Err(error @ model::Denied::Busy)) => error.into(),
            Some(outcome) => return Ok(outcome?),
            None => {
                let message = format!("other writes are using {others} bytes of memory (`{key}`)");
                Error::Overloaded { message, key, retry_after_s: 5 }
            }
        };
        sleep(retry_delay(start.elapsed(), write_queue_timeout).ok_or(error)?).await;
    }
}

/// Watches the resident memory for the life of the process. Blocks.
///
/// The allocator keeps freed pages for ten seconds, in each of its arenas. When memory gets scarce they are returned
/// to the kernel at once. Any remainder that no reservation explains is counted as [`Share::Other`], so that a wrong
/// estimate leads to the usual relief instead of the kernel's OOM killer.
pub fn watch(ledger: &Ledger) {
    let (budget, mut other) = (ledger.budget(), ledger.charge(Share::Other, 0));
    while let Some(mut resident) = process::anonymous_bytes() {
        let explained = || ledger.total().saturating_sub(other.bytes()) + budget / 12;
        let (before, mut unexplained) = (explained(), 0);
        if resident > before.max(budget / 4 * 3) {
            purge();
            resident = process::anonymous_bytes().unwrap_or(resident);
            unexplained = resident.saturating_sub(before.max(explained()));
        }
        other.set(unexplained);
        let safe_ms = budget.saturating_sub(resident) / GROWTH_BYTES_PER_MS;
        std::thread::park_timeout(Duration::from_millis(safe_ms.clamp(10, 1000)));
    }
}

/// Returns the allocator's unused pages to the kernel.
#[expect(unsafe_code, reason = "the name ends in NUL, and this command reads and writes no value")]
fn purge() {
    // Index 4096 stands for all arenas.
    let (name, none) = (c"arena.4096.purge", std::ptr::null_mut());
    unsafe { tikv_jemalloc_sys::mallctl(name.as_ptr(), none, none.cast(), none, 0) };
}
