//! Forwards exemplars to the replicas of their series. Each message is sent once and is not acknowledged.
//!
//! ```text
//! body := 80 00 exemplars                              [`model::exemplar`]
//! ```
//!
//! The body is sent as a metadata message. Real metadata starts with a minimally encoded varint, which `80 00` is not.
//! A release without exemplar support therefore rejects the body as malformed and only logs a debug message.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use cluster_core::placement::NodeId;
use cluster_core::view::View;
use cluster_core::wire::Malformed;
use model::{Exemplar, exemplar};
use std::collections::BTreeMap;

const MARK: &[u8] = &[0x80, 0];

/// Groups exemplars by the nodes that hold their series.
pub fn by_node(view: &View, exemplars: &[Exemplar]) -> BTreeMap<NodeId, Vec<Exemplar>> {
    let mut nodes: BTreeMap<NodeId, Vec<Exemplar>> = BTreeMap::new();
    for one in exemplars {
        let shard = view.key.id(one.series.as_bytes()).shard(view.shards());
        for replica in view.placement.replicas(shard) {
            nodes.entry(replica.node).or_default().push(one.clone());
        }
    }
    nodes
}

/// Encodes exemplars into message bodies, split to fit `bytes_max`.
pub fn encode_exemplars(exemplars: &[Exemplar], bytes_max: usize) -> impl Iterator<Item = Vec<u8>> {
    exemplar::parts(exemplars, bytes_max.saturating_sub(MARK.len())).map(|part| {
        let mut body = MARK.to_vec();
        exemplar::encode(part, &mut body);
        body
    })
}

/// Decodes a body written by [`encode_exemplars`]. Returns `None` if the body is ordinary metadata.
pub fn decode_exemplars(body: &[u8]) -> Option<Result<Vec<Exemplar>, Malformed>> {
    let body = body.strip_prefix(MARK)?;
    Some(exemplar::decode(body).ok_or(Malformed { what: "exemplars" }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::indexing_slicing)]
mod tests {
    use super::*;
    use crate::write::{decode_metadata, encode_metadata};
    use cluster_testing::{labels, view};

    fn exemplars() -> Vec<Exemplar> {
        let one = |i: u32| Exemplar {
            series: labels("m", &[("i", &i.to_string())]),
            timestamp: i64::from(i),
            value: 0.5,
            labels: model::Labels::from_pairs([("trace_id", "abc")]).unwrap(),
        };
        (0..100).map(one).collect()
    }

    #[test]
    fn exemplars_come_back_and_older_releases_take_them_for_no_description() {
        let all = exemplars();
        let bodies: Vec<Vec<u8>> = encode_exemplars(&all, 1000).collect();
        assert!(bodies.len() > 1 && bodies.iter().all(|body| body.len() <= 1000));
        let decoded = bodies.iter().flat_map(|body| decode_exemplars(body).unwrap().unwrap());
        assert_eq!(decoded.collect::<Vec<_>>(), all);
        for body in &bodies {
            (0..body.len()).for_each(|len| assert!(decode_metadata(&body[..len]).is_err(), "{len}"));
            assert!(decode_exemplars(&body[..body.len() - 1]).unwrap().is_err());
        }
        assert!(decode_exemplars(&encode_metadata(&[])).is_none());
    }

    #[test]
    fn every_exemplar_goes_to_the_nodes_that_hold_its_shard() {
        let (view, all) = (view(1, 5, 3, 16), exemplars());
        let nodes = by_node(&view, &all);
        assert_eq!((nodes.len(), nodes.values().map(Vec::len).sum::<usize>()), (5, 300));
        for (node, own) in &nodes {
            let held = view.held_by(*node);
            assert!(own.iter().all(|one| held.contains(view.key.id(one.series.as_bytes()).shard(16))));
        }
    }
}
