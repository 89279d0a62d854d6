//! The record of recent writes that one node sends to another.

use database::Arrivals;
use prost::Message;

const NOW_MS: i64 = 1_800_000_000_000;

pub fn check(bytes: &[u8]) -> bool {
    let Ok(other) = Arrivals::decode(bytes) else { return false };
    let mut arrivals = own();
    arrivals.merge(NOW_MS, other);
    assert!(arrivals.usual_delay_ms(NOW_MS).is_some_and(|ms| (0..=60_000).contains(&ms)));
    assert!(arrivals.last_ms().max(arrivals.refusals().end).max(arrivals.failover_ms) < NOW_MS + 5_000);
    assert!(arrivals.refusals().start < arrivals.refusals().end + 1_000);
    true
}

pub fn seeds() -> Vec<Vec<u8>> {
    vec![own().encode_to_vec()]
}

fn own() -> Arrivals {
    let mut arrivals = Arrivals::default();
    for now_ms in [NOW_MS - 30_000, NOW_MS - 15_000, NOW_MS] {
        arrivals.record(now_ms, 5_000);
    }
    arrivals.record_refusal(NOW_MS);
    arrivals
}
