//! Computes the optimal spread of one shard's replicas over the failure domains.
//!
//! The objective is to minimize the number of replica pairs that share a domain, first at the top level of the tree,
//! then at each lower level to break ties. A level with a single domain has no effect. With at least as many domains as
//! replicas, no two replicas share a domain. With fewer, replicas are spread as evenly as the domain sizes allow, and
//! they spread out again when domains return.
//!
//! The objective is a sum of strictly convex functions of the counts in a laminar family. The optimal assignments are
//! therefore *exactly* those whose count at each tree vertex lies in an interval of length at most one. The rest of
//! placement uses these intervals as constraints.

use super::tree::Tree;
use std::ops::RangeInclusive;

/// Returns the allowed number of one shard's replicas under each tree vertex. `copies` must not exceed the node count.
pub(super) fn intervals(tree: &Tree, copies: usize) -> Vec<RangeInclusive<u32>> {
    let paths: Vec<Vec<usize>> = tree.leaves().map(|leaf| tree.path(leaf)).collect();
    let mut count = vec![0u32; tree.len()];
    let mut chosen = vec![false; paths.len()];
    // Adding a replica costs, at each level, one pair per replica already in that domain. For this objective the greedy
    // choice is optimal.
    for _ in 0..copies {
        let cost = |node: &usize| paths[*node].iter().map(|&v| count[v]).chain(std::iter::repeat(0));
        let depth = |node: &usize| paths[*node].len();
        let free = (0..paths.len()).filter(|&node| !chosen[node]);
        let best = free.min_by(|a, b| {
            let levels = depth(a).max(depth(b));
            cost(a).take(levels).cmp(cost(b).take(levels))
        });
        let Some(best) = best else { break };
        chosen[best] = true;
        count[0] += 1;
        paths[best].iter().for_each(|&v| count[v] += 1);
    }
    // Any two optimal assignments differ by zero-cost swaps, so trying every swap finds all possible counts.
    let mut bounds: Vec<(u32, u32)> = count.iter().map(|&n| (n, n)).collect();
    for from in (0..paths.len()).filter(|&node| chosen[node]) {
        for to in (0..paths.len()).filter(|&node| !chosen[node]) {
            let shared = paths[from].iter().zip(&paths[to]).take_while(|(a, b)| a == b).count();
            let (left, entered) = (&paths[from][shared..], &paths[to][shared..]);
            let levels = left.len().max(entered.len());
            let before = |level: usize| left.get(level).map_or(0, |&v| count[v] - 1);
            let after = |level: usize| entered.get(level).map_or(0, |&v| count[v]);
            if (0..levels).all(|level| before(level) == after(level)) {
                left.iter().for_each(|&v| bounds[v].0 = count[v] - 1);
                entered.iter().for_each(|&v| bounds[v].1 = count[v] + 1);
            }
        }
    }
    bounds.into_iter().map(|(least, most)| least..=most).collect()
}
