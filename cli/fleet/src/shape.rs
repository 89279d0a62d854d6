//! The values of a series over time.

/// Values stay below this, because VictoriaMetrics keeps only twelve significant digits.
const LIMIT: u64 = 1_000_000_000_000;

#[derive(Clone, Copy)]
pub enum Shape {
    Constant(u64),
    /// A counter that rarely moves.
    Rare,
    /// A counter that grows by about `step` per scrape, in units of `1 / divisor`.
    Counter {
        step: u64,
        divisor: f64,
    },
    /// A cumulative bucket with about `percent` of the observations of its histogram.
    Bucket {
        percent: u64,
    },
    /// A gauge that drifts around `level`, in units of `1 / divisor`.
    Gauge {
        level: u64,
        divisor: f64,
    },
}

impl Shape {
    /// Returns the value in a target's scrape number `age`. `stream` selects the random numbers.
    pub fn value(self, stream: u64, age: u64) -> f64 {
        let noise = mix(stream, age);
        let scaled = |size: u64| size / 2 + 1 + stream % size;
        let count = |step: u64| (age * step + noise % step.div_ceil(2)) % LIMIT;
        match self {
            Shape::Constant(size) => (1 + stream % size) as f64,
            Shape::Rare => (age / scaled(2000)) as f64,
            Shape::Counter { step, divisor } => count(scaled(step)) as f64 / divisor,
            Shape::Bucket { percent } => (count(scaled(300)) * percent / 100) as f64,
            Shape::Gauge { level, divisor } => {
                let level = scaled(level);
                let drift = level * ((age + (stream >> 32)) % 512).abs_diff(256) / 2048;
                (level + drift + noise % level.div_ceil(64)) as f64 / divisor
            }
        }
    }
}

/// Hashes two numbers with the finalizer of splitmix64 (Steele, Lea and Flood 2014).
pub fn mix(a: u64, b: u64) -> u64 {
    let z = a.wrapping_add(b.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ z >> 31
}
