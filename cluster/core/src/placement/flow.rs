//! Minimum-cost flow.
//!
//! Uses the primal-dual method. Vertex potentials keep the reduced cost of every residual edge non-negative. Each round
//! finds the shortest path length with Dijkstra's algorithm, then saturates all paths of that length with Dinic's.
//! Placement uses few distinct costs, so there are few rounds. The final potentials prove that the flow is optimal,
//! and tests check them.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

/// A flow network with vertex supplies and with bounds and costs on edges. Each edge is stored next to its reverse.
pub(super) struct Network {
    to: Vec<u32>,
    /// Residual capacity of each edge.
    room: Vec<u32>,
    /// Lower bound of each edge. Like `cost` (per unit of flow), it has one entry per pair of edge and reverse edge.
    least: Vec<u32>,
    cost: Vec<u32>,
    /// Supply of each vertex; negative for a demand.
    supply: Vec<i64>,
    potential: Vec<i64>,
}

/// Handle for querying the flow on an edge.
#[derive(Clone, Copy)]
pub(super) struct Edge(u32);

/// No flow satisfies all bounds and supplies.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Infeasible;

const FAR: i64 = i64::MAX;

impl Network {
    pub fn new(vertices: usize) -> Self {
        Self {
            to: Vec::new(),
            room: Vec::new(),
            least: Vec::new(),
            cost: Vec::new(),
            supply: vec![0; vertices],
            potential: Vec::new(),
        }
    }

    /// Adds `amount` to the supply of a vertex. A negative amount is a demand.
    pub fn supply(&mut self, vertex: usize, amount: i64) {
        self.supply[vertex] += amount;
    }

    /// Adds an edge whose flow must be in `least..=most`, at `cost` per unit.
    pub fn edge(&mut self, from: usize, to: usize, least: u32, most: u32, cost: u32) -> Edge {
        let edge = Edge(self.least.len() as u32);
        self.to.extend([to as u32, from as u32]);
        // Remove the lower bound by turning it into a demand at `from` and a supply at `to`.
        self.room.extend([most - least, 0]);
        self.supply[from] -= i64::from(least);
        self.supply[to] += i64::from(least);
        self.least.push(least);
        self.cost.push(cost);
        edge
    }

    /// Returns the flow on the edge, including its lower bound.
    pub fn flow(&self, edge: Edge) -> u32 {
        self.least[edge.0 as usize] + self.room[edge.0 as usize * 2 + 1]
    }

    /// Computes a minimum-cost flow.
    pub fn solve(&mut self) -> Result<(), Infeasible> {
        let (source, sink) = (self.supply.len(), self.supply.len() + 1);
        let supply = std::mem::take(&mut self.supply);
        self.supply = vec![0; supply.len() + 2];
        let mut open = 0;
        for (v, &amount) in supply.iter().enumerate() {
            match amount {
                1.. => drop(self.edge(source, v, 0, amount as u32, 0)),
                0 => {}
                _ => drop(self.edge(v, sink, 0, -amount as u32, 0)),
            }
            open += amount.max(0);
        }
        self.potential = vec![0; self.supply.len()];
        let out = Outgoing::new(self);
        while open > 0 {
            if !self.reprice(&out, source, sink) {
                return Err(Infeasible);
            }
            while let Some(level) = self.levels(&out, source, sink) {
                open -= self.saturate(&out, level, source, sink);
            }
        }
        Ok(())
    }

    /// Returns the reduced cost of an edge under the current potentials. It is 0 on shortest paths.
    fn reduced(&self, edge: usize, from: usize) -> i64 {
        let cost = i64::from(self.cost[edge / 2]);
        let cost = if edge & 1 == 0 { cost } else { -cost };
        cost + self.potential[from] - self.potential[self.to[edge] as usize]
    }

    /// Raises the potentials so that the shortest augmenting paths have reduced cost 0. Returns false if there is none.
    fn reprice(&mut self, out: &Outgoing, source: usize, sink: usize) -> bool {
        let mut distance = vec![FAR; self.potential.len()];
        let mut queue = BinaryHeap::from([(Reverse(0), source)]);
        distance[source] = 0;
        while let Some((Reverse(here), v)) = queue.pop() {
            if here > distance[v] {
                continue;
            }
            // Distances beyond the sink's are not needed, because they are capped below.
            if v == sink {
                break;
            }
            for &edge in out.of(v) {
                let edge = edge as usize;
                let next = self.to[edge] as usize;
                if self.room[edge] > 0 {
                    let there = here + self.reduced(edge, v);
                    if there < distance[next] {
                        distance[next] = there;
                        queue.push((Reverse(there), next));
                    }
                }
            }
        }
        let path = distance[sink];
        if path == FAR {
            return false;
        }
        for (potential, distance) in self.potential.iter_mut().zip(distance) {
            *potential += distance.min(path);
        }
        true
    }

    /// Returns each vertex's BFS depth over residual edges of reduced cost 0, or `None` if the sink is unreachable.
    fn levels(&self, out: &Outgoing, source: usize, sink: usize) -> Option<Vec<u32>> {
        let mut level = vec![u32::MAX; self.potential.len()];
        let mut queue = VecDeque::from([source]);
        level[source] = 0;
        while let Some(v) = queue.pop_front() {
            for &edge in out.of(v) {
                let edge = edge as usize;
                let next = self.to[edge] as usize;
                if level[next] == u32::MAX && self.room[edge] > 0 && self.reduced(edge, v) == 0 {
                    level[next] = level[v] + 1;
                    if next == sink {
                        return Some(level);
                    }
                    queue.push_back(next);
                }
            }
        }
        None
    }

    /// Pushes a blocking flow through the level graph and returns its amount.
    fn saturate(&mut self, out: &Outgoing, mut level: Vec<u32>, source: usize, sink: usize) -> i64 {
        let mut next_edge: Vec<u32> = out.start[..self.potential.len()].to_vec();
        let mut path: Vec<usize> = Vec::new();
        let mut total = 0;
        let mut v = source;
        loop {
            if v == sink {
                let amount = path.iter().map(|&edge| self.room[edge]).min().unwrap_or(0);
                for &edge in &path {
                    self.room[edge] -= amount;
                    self.room[edge ^ 1] += amount;
                }
                total += i64::from(amount);
                // Retreat to the first saturated edge.
                let blocked = path.iter().position(|&edge| self.room[edge] == 0).unwrap_or(0);
                v = self.to[path[blocked] ^ 1] as usize;
                path.truncate(blocked);
                continue;
            }
            let usable = |&&edge: &&u32| {
                let (edge, next) = (edge as usize, self.to[edge as usize] as usize);
                self.room[edge] > 0
                    && level[next] != u32::MAX
                    && level[next] == level[v] + 1
                    && self.reduced(edge, v) == 0
            };
            let rest = &out.edges[next_edge[v] as usize..out.start[v + 1] as usize];
            match rest.iter().position(|edge| usable(&edge)) {
                Some(skipped) => {
                    next_edge[v] += skipped as u32;
                    let edge = rest[skipped] as usize;
                    path.push(edge);
                    v = self.to[edge] as usize;
                }
                None => {
                    level[v] = u32::MAX;
                    let Some(edge) = path.pop() else { return total };
                    v = self.to[edge ^ 1] as usize;
                }
            }
        }
    }

    /// Asserts that the flow is optimal: no residual edge has a negative reduced cost.
    #[cfg(test)]
    pub fn assert_cheapest(&self) {
        for edge in (0..self.to.len()).filter(|&edge| self.room[edge] > 0) {
            let from = self.to[edge ^ 1] as usize;
            assert!(self.reduced(edge, from) >= 0, "edge {edge} makes the flow cheaper");
        }
    }
}

/// Adjacency lists: the outgoing edges of each vertex, in insertion order.
struct Outgoing {
    start: Vec<u32>,
    edges: Vec<u32>,
}

impl Outgoing {
    fn new(network: &Network) -> Self {
        let mut start = vec![0u32; network.supply.len() + 1];
        let from = |edge: usize| network.to[edge ^ 1] as usize;
        for edge in 0..network.to.len() {
            start[from(edge) + 1] += 1;
        }
        for v in 1..start.len() {
            start[v] += start[v - 1];
        }
        let mut at = start.clone();
        let mut edges = vec![0; network.to.len()];
        for edge in 0..network.to.len() {
            let slot = &mut at[from(edge)];
            edges[*slot as usize] = edge as u32;
            *slot += 1;
        }
        Self { start, edges }
    }

    fn of(&self, vertex: usize) -> &[u32] {
        &self.edges[self.start[vertex] as usize..self.start[vertex + 1] as usize]
    }
}
