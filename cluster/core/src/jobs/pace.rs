//! Estimates the rate of progress and the remaining time.

/// Time constant of the moving average, in seconds. Long enough to smooth over the completion of individual replicas.
const MEMORY_S: f64 = 30.0;

/// Exponentially weighted moving average of the rate at which the remaining work decreases.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    last: Option<(u64, f64)>,
    sum: f64,
    /// Total weight of the samples in `sum`. Starts at 0 and approaches 1, which corrects the initial bias.
    weight: f64,
}

impl Pace {
    /// Records the remaining work. An increase means that work was added, and does not affect the rate.
    pub fn note(&mut self, now_ms: u64, left: f64) {
        let Some((at_ms, before)) = self.last.replace((now_ms, left)) else { return };
        let seconds = now_ms.saturating_sub(at_ms) as f64 / 1e3;
        if seconds <= 0.0 || left > before {
            return;
        }
        let share = 1.0 - (-seconds / MEMORY_S).exp();
        self.sum += share * ((before - left) / seconds - self.sum);
        self.weight += share * (1.0 - self.weight);
    }

    /// Returns the work done per second, or `None` if there has been no progress yet.
    pub fn per_s(&self) -> Option<f64> {
        (self.weight > 0.0 && self.sum > 0.0).then(|| self.sum / self.weight)
    }

    /// Returns the estimated seconds until completion.
    pub fn eta_s(&self) -> Option<u64> {
        let (_, left) = self.last?;
        // A rate near zero gives a meaningless estimate.
        self.per_s().map(|pace| (left / pace).ceil()).filter(|eta| *eta < 1e8).map(|eta| eta as u64)
    }
}
