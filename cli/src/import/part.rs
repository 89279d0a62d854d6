//! Divides the series by metric name and the windows by time, for a server that limits the size of a read.

use super::copier::WINDOW_MS;
use super::prompb::Matcher;

/// Minimum time that one read covers.
const SPAN_MS_MIN: i64 = 10_000;

/// Maximum length of a boundary between parts. The size of its pattern is quadratic.
const BOUNDARY_BYTES_MAX: usize = 64;

/// The metrics with a name in `from..until`. The halves of a part cover all its names, listed by the server or not.
#[derive(Clone, Debug)]
pub struct Part {
    from: Option<String>,
    until: Option<String>,
    /// The time that one read covers.
    pub span_ms: i64,
}

impl Part {
    /// Returns the part with all metrics.
    pub fn whole(span_ms: i64) -> Part {
        Part { from: None, until: None, span_ms }
    }

    pub fn matchers(&self) -> impl Iterator<Item = Matcher> {
        let matcher = |boundary: &Option<String>, operator| {
            Some(Matcher::new("__name__", operator, &before(boundary.as_ref()?)))
        };
        matcher(&self.from, "!~").into_iter().chain(matcher(&self.until, "=~"))
    }

    /// Divides the part in the middle of `names`, or else halves its span. Returns `None` if it cannot become smaller.
    pub fn split(&self, mut names: Vec<String>) -> Option<Vec<Part>> {
        names.retain(|name| {
            self.from.as_ref().is_none_or(|from| name >= from)
                && self.until.as_ref().is_none_or(|until| name < until)
        });
        names.sort_unstable();
        let boundaries: Vec<&str> =
            names.windows(2).filter_map(|pair| boundary(&pair[0], &pair[1])).collect();
        if let Some(middle) = boundaries.get(boundaries.len() / 2) {
            let middle = Some((*middle).to_owned());
            return Some(vec![
                Part { until: middle.clone(), ..self.clone() },
                Part { from: middle, ..self.clone() },
            ]);
        }
        let span_ms = self.span_ms / 2;
        (span_ms >= SPAN_MS_MIN).then(|| vec![Part { span_ms, ..self.clone() }])
    }

    /// Adds the part's names to an error, so that the user can find a metric that a server fails to read.
    pub fn locate(&self, error: anyhow::Error) -> anyhow::Error {
        match (&self.from, &self.until) {
            (None, None) => error,
            (Some(from), None) => error.context(format!("in the metric names from `{from}` on")),
            (None, Some(until)) => error.context(format!("in the metric names before `{until}`")),
            (Some(from), Some(until)) => {
                error.context(format!("in the metric names between `{from}` and `{until}`"))
            }
        }
    }

    /// Returns the part for the next window. Its span grows back, because the cause of a split may have passed.
    pub fn regrown(self) -> Part {
        Part { span_ms: WINDOW_MS.min(self.span_ms * 2), ..self }
    }
}

/// Returns the shortest prefix of `upper` that is greater than `lower`, if it is short and printable ASCII.
fn boundary<'a>(lower: &str, upper: &'a str) -> Option<&'a str> {
    let prefix = upper.get(..=lower.bytes().zip(upper.bytes()).take_while(|(a, b)| a == b).count())?;
    (prefix.len() <= BOUNDARY_BYTES_MAX && prefix.bytes().all(|byte| byte.is_ascii_graphic()))
        .then_some(prefix)
}

/// Returns a regular expression for all names that sort before `boundary`.
fn before(boundary: &str) -> String {
    let (mut prefix, mut alternatives) = (String::new(), Vec::new());
    for byte in boundary.bytes() {
        alternatives.push(format!("{prefix}(?:[\\x00-\\x{:02x}].*)?", byte - 1));
        match byte {
            b'_' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => prefix.push(byte.into()),
            _ => prefix += &format!("\\x{byte:02x}"),
        }
    }
    alternatives.join("|")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_splits_put_every_name_into_exactly_one_part_and_then_end() {
        let listed = ["a", "a.b", "a_b", "ab", "node_cpu", "node_cpu_total", "up", "é", "ü"];
        let (mut pending, mut smallest) = (vec![Part::whole(WINDOW_MS)], Vec::new());
        while let Some(part) = pending.pop() {
            match part.split(listed.map(str::to_owned).into()) {
                Some(parts) => pending.extend(parts),
                None => smallest.push(part),
            }
        }
        // Names outside ASCII are not separated from their predecessors.
        assert_eq!(smallest.len(), listed.len() - 2);
        assert!(smallest.iter().all(|part| (SPAN_MS_MIN..2 * SPAN_MS_MIN).contains(&part.span_ms)));
        let matches = |boundary: &String, name| {
            regex::Regex::new(&format!("^(?:{})$", before(boundary))).unwrap().is_match(name)
        };
        for name in
            listed.into_iter().chain(["", " ", "A", "a-", "a.", "aa", "axb", "node", "node_cpu0", "zz"])
        {
            for boundary in smallest.iter().filter_map(|part| part.from.as_ref()) {
                assert_eq!(matches(boundary, name), name < boundary.as_str(), "{name:?} and {boundary:?}");
            }
            let holds = |part: &&Part| {
                part.from.as_ref().is_none_or(|from| !matches(from, name))
                    && part.until.as_ref().is_none_or(|until| matches(until, name))
            };
            assert_eq!(smallest.iter().filter(holds).count(), 1, "{name:?}");
        }
    }
}
