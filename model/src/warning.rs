//! The reasons why the result of a read may be incomplete.

use crate::Shard;
use std::fmt;

/// Nodes send warnings to each other as text, so these words are part of their protocol.
const MISSING: &str = "samples may be missing: ";

/// A warning that comes with the result of a read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Warning {
    /// Acknowledged samples may be missing from the result.
    Missing {
        shard: Option<Shard>,
        cause: String,
    },
    Other(String),
}

impl Warning {
    /// Returns the warning that samples of any shard may be missing.
    pub fn missing(cause: impl fmt::Display) -> Warning {
        Warning::Missing { shard: None, cause: cause.to_string() }
    }

    /// Reads the text of a warning that another node has sent.
    pub fn parse(text: &str) -> Warning {
        let missing = || {
            let (place, cause) = text.split_once(MISSING)?;
            let shard = match place {
                "" => None,
                _ => Some(Shard(place.strip_prefix("shard ")?.strip_suffix(": ")?.parse().ok()?)),
            };
            Some(Warning::Missing { shard, cause: cause.to_owned() })
        };
        missing()
            .filter(|warning| warning.to_string() == text)
            .unwrap_or_else(|| Warning::Other(text.to_owned()))
    }

    /// Returns the texts for a client.
    pub fn texts(warnings: &[Warning]) -> Vec<String> {
        warnings.iter().map(Warning::to_string).collect()
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::Missing { shard: Some(shard), cause } => {
                write!(f, "shard {}: {MISSING}{cause}", shard.0)
            }
            Warning::Missing { shard: None, cause } => write!(f, "{MISSING}{cause}"),
            Warning::Other(text) => f.write_str(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_released_nodes_round_trip() {
        for (text, warning) in [
            ("samples may be missing: a hole", Warning::missing("a hole")),
            (
                "shard 7: samples may be missing: x",
                Warning::Missing { shard: Some(Shard(7)), cause: "x".into() },
            ),
            ("exemplars may be missing: x", Warning::Other("exemplars may be missing: x".into())),
        ] {
            assert_eq!(warning.to_string(), text);
            assert_eq!(Warning::parse(text), warning);
        }
    }
}
