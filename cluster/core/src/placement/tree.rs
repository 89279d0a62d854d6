//! The tree of failure domains, with nodes as its leaves.

use super::node::{Domain, Node};
use std::collections::HashMap;
use std::ops::Range;

/// The domain tree. Vertex 0 is the root, followed by the other domains in path order and then the nodes in id order.
/// A parent's index is therefore lower than its children's.
pub(super) struct Tree {
    /// Parent of each vertex. The root is its own parent.
    pub parent: Vec<usize>,
    /// Path of each domain vertex.
    pub domains: Vec<Domain>,
}

impl Tree {
    /// Builds the tree. `nodes` must be sorted by id.
    pub fn new(nodes: &[&Node]) -> Self {
        let mut paths: Vec<&[String]> = vec![&[]];
        for node in nodes {
            let path = node.domain.segments();
            paths.extend((1..=path.len()).map(|depth| &path[..depth]));
        }
        // Lexicographic order puts a domain before its subdomains.
        paths.sort_unstable();
        paths.dedup();
        let number: HashMap<&[String], usize> =
            paths.iter().enumerate().map(|(i, &path)| (path, i)).collect();
        let up = |path: &&[String]| path.split_last().map_or(0, |(_, above)| number[above]);
        let mut parent: Vec<usize> = paths.iter().map(up).collect();
        parent.extend(nodes.iter().map(|node| number[node.domain.segments()]));
        let domains = paths.iter().map(|path| Domain::from_segments(path)).collect();
        Self { parent, domains }
    }

    /// Returns the number of vertices.
    pub fn len(&self) -> usize {
        self.parent.len()
    }

    /// Returns the vertices that represent nodes.
    pub fn leaves(&self) -> Range<usize> {
        self.domains.len()..self.len()
    }

    /// Returns the vertex of the node with the given index.
    pub fn leaf(&self, node: usize) -> usize {
        self.domains.len() + node
    }

    /// Returns the path from the root (exclusive) down to `vertex` (inclusive).
    pub fn path(&self, mut vertex: usize) -> Vec<usize> {
        let mut path = Vec::new();
        while vertex != 0 {
            path.push(vertex);
            vertex = self.parent[vertex];
        }
        path.reverse();
        path
    }

    /// Returns, for each vertex, the sum of the leaf values in its subtree.
    pub fn sums(&self, leaves: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let mut sums = vec![0; self.len()];
        for (vertex, amount) in self.leaves().zip(leaves) {
            sums[vertex] = amount;
        }
        for vertex in (1..self.len()).rev() {
            sums[self.parent[vertex]] += sums[vertex];
        }
        sums
    }
}
