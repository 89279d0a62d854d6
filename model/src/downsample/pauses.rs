//! The times within an interval at which a series was absent.

/// Minimum distance between samples that is a pause without a stale marker. It is a little above the default lookback,
/// so that a series that is scraped every five minutes has none.
pub(super) const SILENCE_MS: i64 = 330_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    /// Timestamp of the stale marker, or else of the preceding sample.
    pub from: i64,
    /// Timestamp of the following sample.
    pub to: i64,
    pub is_marked: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pauses {
    /// The pause before the first sample, if a stale marker begins one, and the longest others. In time order.
    pub known: [Option<Pause>; 2],
    /// Total length of the other pauses that have a stale marker.
    pub other_seconds: u32,
}

impl Pauses {
    /// Returns the stale marker that precedes the `first` sample.
    pub fn opening(&self, first: i64) -> Option<i64> {
        self.known[0].filter(|pause| pause.to == first).map(|pause| pause.from)
    }

    /// Adds a pause that follows all others.
    pub(super) fn push(&mut self, pause: Pause, first: i64) {
        let [Some(a), Some(b)] = self.known else {
            self.known[usize::from(self.known[0].is_some())] = Some(pause);
            return;
        };
        let choices = [(pause, [a, b]), (b, [a, pause]), (a, [b, pause])].into_iter();
        if let Some((least, kept)) = choices.min_by_key(|(one, _)| (one.to == first, one.to - one.from)) {
            self.known = kept.map(Some);
            self.other_seconds += u32::from(least.is_marked) * ((least.to - least.from) / 1000) as u32;
        }
    }
}
