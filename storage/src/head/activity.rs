//! Which series of a head are *active*: they receive current samples, and take a place under the series limit.
//!
//! An active series stays in the head when a flush takes all of its samples, so it never has to be admitted again.

/// Running time in the coarse unit of the series limit.
pub type Tick = u32;

/// Memory of a series apart from its labels.
const SERIES_BYTES: usize = 256;

/// Returns the memory that a series would need if it shared no label with another.
pub fn weight(label_bytes: usize) -> usize {
    SERIES_BYTES + label_bytes
}

#[derive(Default)]
pub struct Activity {
    /// By slot, the tick at which the series becomes idle, or 0 if it is idle.
    until: Vec<Tick>,
    /// Number of active series.
    pub count: usize,
    /// Total [`weight`] of the active series.
    pub weight: usize,
    /// Total [`weight`] of all series.
    pub total_weight: usize,
}

impl Activity {
    /// Adds an idle series in the next slot.
    pub fn push(&mut self, weight: usize) {
        self.until.push(0);
        self.total_weight += weight;
    }

    /// Returns the tick at which a series becomes idle, or 0 if it is idle.
    #[inline]
    pub fn until(&self, slot: u32) -> Tick {
        self.until[slot as usize]
    }

    #[inline]
    pub fn set(&mut self, slot: u32, until: Tick, weight: impl FnOnce() -> usize) {
        match (std::mem::replace(&mut self.until[slot as usize], until), until) {
            (0, 1..) => (self.count, self.weight) = (self.count + 1, self.weight + weight()),
            (1.., 0) => (self.count, self.weight) = (self.count - 1, self.weight - weight()),
            _ => {}
        }
    }

    /// Returns the memory usage in bytes.
    pub fn bytes(&self) -> usize {
        self.until.capacity() * size_of::<Tick>()
    }
}
