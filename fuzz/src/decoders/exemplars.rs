//! The exemplar encoding used on disk and between nodes. Decoded exemplars must round-trip.

use model::{Exemplar, Labels, exemplar};

fn encoded(exemplars: &[Exemplar]) -> Vec<u8> {
    let mut bytes = Vec::new();
    exemplar::encode(exemplars, &mut bytes);
    bytes
}

pub fn check(bytes: &[u8]) -> bool {
    let Some(all) = exemplar::decode(bytes) else { return false };
    let again = exemplar::decode(&encoded(&all)).expect("what was encoded decodes");
    assert_eq!(again, all);
    true
}

pub fn seeds() -> Vec<Vec<u8>> {
    let labels = |name, value| Labels::from_pairs([(name, value)]).expect("valid labels");
    let one = |series, timestamp| Exemplar {
        series: labels("__name__", series),
        timestamp,
        value: 0.5,
        labels: labels("trace_id", "0af7651916cd43dd8448eb211c80319c"),
    };
    vec![encoded(&[one("a", 1_000)]), encoded(&[one("a", 1_000), one("a", -5), one("b", 2_000)])]
}
