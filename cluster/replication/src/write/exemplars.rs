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
use model::{Exemplar, exemplar};
use std::collections::BTreeMap;

pub(super) const MARK: &[u8] = &[0x80, 0];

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

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::indexing_slicing)]
mod tests {
    use super::*;
    use crate::write::{DescribeMessage, decode_metadata, encode_metadata};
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
        let decoded = bodies.iter().flat_map(|body| match DescribeMessage::decode(body) {
            Ok(DescribeMessage::Exemplars(exemplars)) => exemplars,
            other => panic!("{other:?}"),
        });
        assert_eq!(decoded.collect::<Vec<_>>(), all);
        for body in &bodies {
            (0..body.len()).for_each(|len| assert!(decode_metadata(&body[..len]).is_err(), "{len}"));
            assert!(DescribeMessage::decode(&body[..body.len() - 1]).is_err());
        }
        assert_eq!(DescribeMessage::decode(&encode_metadata(&[])), Ok(DescribeMessage::Probe));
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
