//! The simulated network: message delays, loss, duplication and partitions.

use super::swarm::NetworkWeather;
use crate::random::Random;
use bytes::Bytes;
use cluster_core::peer::Kind;
use std::collections::{BTreeMap, BTreeSet};

/// The index of a machine.
pub type Machine = usize;

/// Decides whether and when each message arrives. A message in flight arrives even if its sender dies.
pub struct Network {
    weather: NetworkWeather,
    rng: Random,
    /// Number of active faults that cut each `(from, to)` link.
    cut: BTreeMap<(Machine, Machine), u32>,
    /// The `(from, to)` links that drop requests but carry replies.
    blocked: BTreeSet<(Machine, Machine)>,
    /// Extra delay of each slow link, in milliseconds.
    slow: BTreeMap<(Machine, Machine), u64>,
    /// Arrival time of the last message on each link. Keeps messages in order if reordering is disabled.
    last: BTreeMap<(Machine, Machine), u64>,
    healed: bool,
}

impl Network {
    pub fn new(weather: NetworkWeather, rng: Random) -> Network {
        Network {
            weather,
            rng,
            cut: BTreeMap::new(),
            blocked: BTreeSet::new(),
            slow: BTreeMap::new(),
            last: BTreeMap::new(),
            healed: false,
        }
    }

    /// Returns the delivery delays of a message sent now: none if it is lost, two if it is duplicated.
    pub fn send(&mut self, now_ms: u64, from: Machine, to: Machine) -> Vec<u64> {
        let way = (from, to);
        let weather = self.weather;
        // Always draw all random numbers, so that a partition does not shift the random sequence.
        let random = self.rng.below(10_000);
        let doubled = self.rng.below(10_000) < weather.doubled;
        let late = self.rng.below(10_000) < weather.late;
        let delays = [0, 1].map(|_| self.rng.between(weather.delay_least_ms, weather.delay_most_ms));
        let far = self.rng.between(500, 8_000);
        if self.is_cut(from, to) || random < weather.lost && !self.healed {
            return Vec::new();
        }
        let slow = self.slow.get(&way).copied().unwrap_or(0);
        let copies = if doubled && !self.healed { 2 } else { 1 };
        let mut arrivals = Vec::with_capacity(copies);
        for (n, delay) in delays.into_iter().take(copies).enumerate() {
            let mut delay = delay + slow;
            if weather.overtaking && late && !self.healed && n + 1 == copies {
                delay += far;
            }
            if !weather.overtaking {
                let last = self.last.entry(way).or_default();
                *last = (*last).max(now_ms + delay);
                delay = *last - now_ms;
            }
            arrivals.push(delay);
        }
        arrivals
    }

    /// Occasionally truncates a read response, or flips a bit in a block transfer.
    pub fn spoil(&mut self, kind: Kind, chunks: &mut Vec<Bytes>) {
        let rng = &mut self.rng;
        match kind {
            _ if self.healed => {}
            Kind::Read if rng.below(10_000) < self.weather.lost => {
                chunks.truncate(rng.below(chunks.len() as u64 + 1) as usize)
            }
            Kind::Bootstrap if rng.percent(self.weather.flipped) => {
                let mut bytes = chunks.concat();
                let at = rng.below(bytes.len() as u64) as usize;
                bytes[at] ^= 1 << rng.below(8);
                *chunks = vec![bytes.into()];
            }
            _ => {}
        }
    }

    pub fn is_cut(&self, from: Machine, to: Machine) -> bool {
        self.cut.contains_key(&(from, to))
    }

    /// Cuts a link in one direction. Each call must be undone by one call of [`Network::join`].
    pub fn cut(&mut self, from: Machine, to: Machine) {
        *self.cut.entry((from, to)).or_default() += 1;
    }

    /// Undoes one [`Network::cut`].
    pub fn join(&mut self, from: Machine, to: Machine) {
        if let Some(count) = self.cut.get_mut(&(from, to)) {
            *count -= 1;
            if *count == 0 {
                self.cut.remove(&(from, to));
            }
        }
    }

    /// Keeps `from` from calling `to`, which can still call `from`. A firewall or a wrong address has this effect.
    pub fn block_requests(&mut self, from: Machine, to: Machine) {
        self.blocked.insert((from, to));
    }

    /// Undoes [`Network::block_requests`].
    pub fn allow_requests(&mut self, from: Machine, to: Machine) {
        self.blocked.remove(&(from, to));
    }

    pub fn blocks_requests(&self, from: Machine, to: Machine) -> bool {
        self.blocked.contains(&(from, to))
    }

    /// Adds a delay to a link in one direction.
    pub fn slow(&mut self, from: Machine, to: Machine, by_ms: u64) {
        self.slow.insert((from, to), by_ms);
    }

    /// Undoes [`Network::slow`].
    pub fn speed_up(&mut self, from: Machine, to: Machine) {
        self.slow.remove(&(from, to));
    }

    /// Ends all network faults: from now on, every message arrives exactly once and with a normal delay.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.blocked.clear();
        self.slow.clear();
        self.healed = true;
    }
}

/// Generates a random partition, and returns its name and the `(from, to)` links that it cuts.
pub fn partition(rng: &mut Random, nodes: usize) -> (&'static str, Vec<(Machine, Machine)>) {
    let mut order: Vec<Machine> = (0..nodes).collect();
    for at in (1..nodes).rev() {
        order.swap(at, rng.below(at as u64 + 1) as usize);
    }
    let size = rng.between(1, (nodes as u64 - 1).max(1)) as usize;
    let (a, b) = order.split_at(size);
    let across = || a.iter().flat_map(|&x| b.iter().map(move |&y| (x, y)));
    match rng.below(4) {
        // The two sides are cut off in both directions.
        0 | 1 => ("full", across().flat_map(|(x, y)| [(x, y), (y, x)]).collect()),
        2 => ("one way", across().collect()),
        // Each node reaches only its two neighbours.
        _ => {
            let far = |x: usize, y: usize| (x + 1) % nodes != y && (y + 1) % nodes != x;
            let all = (0..nodes).flat_map(|x| (0..nodes).map(move |y| (x, y)));
            let cuts = all.filter(|&(x, y)| x != y && far(x, y)).map(|(x, y)| (order[x], order[y]));
            let cuts: Vec<_> = cuts.collect();
            // A ring of three is fully connected, so cut one link instead.
            match cuts.is_empty() {
                true => ("link", vec![(order[0], order[1]), (order[1], order[0])]),
                false => ("ring", cuts),
            }
        }
    }
}
