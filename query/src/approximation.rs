//! The reasons why a result is approximate.

use crate::annotations::rfc3339;
use model::downsample::Resolution;
use std::fmt;

/// The start of the info about estimated samples. Fragments send it as text, so its words are part of their protocol.
pub const APPROXIMATE: &str = "the result is approximate";
const SUMMARIES: [&str; 3] = [": it uses summaries of ", ", because the samples up to ", " have expired"];
const ROLLUP: &str = ": it uses whole intervals of the rollup ";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Approximation {
    /// Samples up to the horizon, in seconds, are estimated from summaries.
    Summaries { resolution: Resolution, horizon_s: i64 },
    /// The steps do not fit the intervals of the named rules.
    Rollup { rules: String },
}

impl Approximation {
    /// Reads an info that another node has sent. Returns `None` for all other infos.
    pub fn parse(info: &str) -> Option<Approximation> {
        let reason = info.strip_prefix(APPROXIMATE)?;
        if let Some(rules) = reason.strip_prefix(ROLLUP) {
            return Some(Approximation::Rollup { rules: rules.to_owned() });
        }

        let [start, middle, end] = SUMMARIES;
        let (resolution, horizon) = reason.strip_prefix(start)?.strip_suffix(end)?.split_once(middle)?;
        Some(Approximation::Summaries {
            resolution: Resolution::all().find(|one| one.to_string() == resolution)?,
            horizon_s: horizon.parse::<jiff::Timestamp>().ok()?.as_second(),
        })
    }

    /// Returns whether the samples at `time_ms` are estimated.
    pub fn estimates(&self, time_ms: i64) -> bool {
        matches!(self, Approximation::Summaries { horizon_s, .. } if time_ms.div_euclid(1000) <= *horizon_s)
    }
}

impl fmt::Display for Approximation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Approximation::Summaries { resolution, horizon_s } => {
                let [start, middle, end] = SUMMARIES;
                let horizon = rfc3339(horizon_s.saturating_mul(1000));
                write!(f, "{APPROXIMATE}{start}{resolution}{middle}{horizon}{end}")
            }
            Approximation::Rollup { rules } => write!(f, "{APPROXIMATE}{ROLLUP}{rules}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn infos_of_released_nodes_round_trip() {
        let [summaries, rollup] = [
            "the result is approximate: it uses summaries of 5m, because the samples up to 1970-01-01T00:01:00Z have expired",
            "the result is approximate: it uses whole intervals of the rollup `m{a=\" up to 9\"} without (pod)`",
        ]
        .map(|info| {
            let parsed = Approximation::parse(info).unwrap();
            assert_eq!(parsed.to_string(), info);
            parsed
        });
        assert!(summaries.estimates(60_999) && !summaries.estimates(61_000));
        assert!(!rollup.estimates(0));
        assert_eq!(Approximation::parse("ignored histograms"), None);
    }
}
