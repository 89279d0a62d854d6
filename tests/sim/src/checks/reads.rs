//! Checks of every read response.

use crate::checks::Check;
use crate::clients::Answer;
use crate::values::rows;
use crate::world::Out;
use cluster_core::placement::readable;
use cluster_core::quorum::Consistency;
use cluster_core::view::View;
use cluster_replication::read::LookupKind;
use model::{Damage, Error, Labels, Limited, Samples, SeriesSet, Shard, ShardSet, TimeRange, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// The parameters of a client's read.
pub struct Wanted {
    /// The kind of lookup, or `None` to read samples.
    pub what: Option<LookupKind>,
    /// Selector number for `Values::matchers`.
    pub which: u64,
    /// Inclusive time range in milliseconds.
    pub range: (i64, i64),
    /// Read consistency, or `None` for the default (a majority).
    pub consistency: Option<Consistency>,
    /// Whether a partial response is acceptable.
    pub partial: bool,
}

/// The result of a read.
pub enum Found {
    Samples(Box<dyn SeriesSet>),
    /// Lookup results, formatted as text.
    Texts(Limited<String>),
}

/// The rows that a read must return.
struct Due<'a> {
    view: &'a View,
    since_ms: u64,
    /// The shards for which the answer has a warning.
    incomplete: ShardSet,
}

impl Due<'_> {
    /// Returns the time before which an acknowledged row of the series must be in the answer.
    fn since_ms(&self, series: &Labels) -> u64 {
        let shard = self.view.key.id(series.as_bytes()).shard(self.view.shards());
        if self.incomplete.contains(shard) { 0 } else { self.since_ms }
    }
}

/// Checks a read that began at `since_ms` under `view`, and returns the response for the client. `damage` is that of
/// the node's own replica.
pub fn answer(
    out: &mut Out<'_>,
    view: &View,
    damage: &[Damage],
    wanted: &Wanted,
    since_ms: u64,
    found: Result<Found, Error>,
) -> Answer {
    // A single replica may lag, and a wrong clock that nothing contradicts hides samples.
    let may_lack = wanted.consistency == Some(Consistency::One) || out.env.misled_ms >= Some(since_ms);
    let since_ms = if may_lack { 0 } else { since_ms };

    let checked = match found {
        Ok(Found::Samples(set)) => {
            let warnings = model::Warning::texts(set.warnings());
            let due = Due { view, since_ms, incomplete: incomplete(view, damage, &warnings) };
            check_partial(out, view, wanted, &warnings).and_then(|()| check(out, &*set, wanted, &due))
        }
        Ok(Found::Texts(texts)) => {
            let warnings = model::Warning::texts(&texts.warnings);
            let due = Due { view, since_ms, incomplete: incomplete(view, damage, &warnings) };
            check_partial(out, view, wanted, &warnings).and_then(|()| {
                check_found(out, &texts.items.into_iter().collect(), wanted, &due).map_err(Wrong::Violation)
            })
        }
        Err(error) => {
            named(out, view, &error);
            Err(Wrong::Unreadable(error.to_string()))
        }
    };
    match checked {
        Ok(rows) => Answer::Read { rows },
        Err(Wrong::Unreadable(why)) => Answer::Failed(why),
        Err(Wrong::Violation(what)) => {
            out.env.violated(Check::Reads, format!("read at {}: {what}", out.me));
            Answer::Failed(what)
        }
    }
}

/// Checks that an `Unavailable` error names existing shards and reports fewer replicas than needed.
fn named(out: &mut Out<'_>, view: &View, error: &Error) {
    if let Error::Unavailable { shards, have, need, .. } = error {
        let there = shards.iter().all(|shard| u32::from(*shard) < view.shards());
        if shards.is_empty() || !there || have >= need {
            out.env.violated(
                Check::Reads,
                format!("an error that names no shard or is inconsistent: {error:?}"),
            );
        }
    }
}

enum Wrong {
    /// The read failed. This is reported to the client and is not a violation.
    Unreadable(String),
    Violation(String),
}

/// Checks lookup results against the record of sent and acknowledged rows.
fn check_found(
    out: &Out<'_>,
    found: &BTreeSet<String>,
    wanted: &Wanted,
    due: &Due<'_>,
) -> Result<usize, String> {
    let (values, ledger) = (&out.env.values, &out.env.ledger);
    let mut rest = found.clone();
    for number in (0..values.len()).filter(|number| values.matches(wanted.which, *number)) {
        let labels = values.labels(number);
        // The lookup results that this series contributes, and whether finding one proves that the series exists.
        let (texts, alone): (Vec<String>, bool) = match &wanted.what {
            Some(LookupKind::Names) => (labels.iter().map(|(name, _)| name.to_owned()).collect(), false),
            Some(LookupKind::Values(name)) => {
                // Namespaces have the same label sets.
                (
                    labels.get(name).map(str::to_owned).into_iter().collect(),
                    values.is_in_one_namespace(wanted.which),
                )
            }
            _ => (vec![labels.to_string()], true),
        };
        for text in texts {
            let is_found = found.contains(&text);
            if alone || !is_found {
                ledger.check_found(values, number, wanted.range, due.since_ms(labels), is_found)?;
            }
            rest.remove(&text);
        }
    }
    match rest.first() {
        Some(text) => Err(format!("found {text}, which belongs to no requested series")),
        None => Ok(found.len()),
    }
}

/// Returns the shards named in the warnings. All other shards must be complete.
fn named_in(warnings: &[String]) -> ShardSet {
    let numbers = |warning: &String| -> Vec<Shard> {
        let words = warning.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let numbers = words.skip_while(|word| !["shard", "shards"].contains(word)).skip(1);
        numbers.map_while(|word| word.parse().ok().map(Shard)).collect()
    };
    warnings.iter().flat_map(numbers).collect()
}

/// Returns the shards for which an answer has a warning. A single node names its damaged files instead of their shards.
fn incomplete(view: &View, damage: &[Damage], warnings: &[String]) -> ShardSet {
    let mut shards = named_in(warnings);
    if view.is_alone() {
        let is_named = |damage: &&Damage| warnings.iter().any(|warning| warning.contains(&damage.what));
        shards.extend(damage.iter().filter(is_named).map(|damage| damage.shard));
    }
    shards
}

/// Checks that an answer is partial only if the client has allowed that, or if no other replica can have the rows.
fn check_partial(out: &Out<'_>, view: &View, wanted: &Wanted, warnings: &[String]) -> Result<(), Wrong> {
    let is_of_gap = |warning: &String| out.env.swarm.exceeds_tolerance && warning.contains("have left a gap");
    let partial = named_in(&Vec::from_iter(warnings.iter().filter(|warning| !is_of_gap(warning)).cloned()));
    let has_others = |shard: Shard| readable(view.placement.replicas(shard)).len() > 1;
    if partial.iter().any(has_others) && !wanted.partial {
        return Err(Wrong::Violation(format!("a partial result that was not allowed: {warnings:?}")));
    }
    Ok(())
}

/// Checks a read against the record of sent and acknowledged rows.
fn check(out: &Out<'_>, set: &dyn SeriesSet, wanted: &Wanted, due: &Due<'_>) -> Result<usize, Wrong> {
    let values = &out.env.values;
    let (min, max) = wanted.range;
    let range = TimeRange { min: Timestamp(min), max: Timestamp(max) };
    let mut read: BTreeMap<u16, Samples> = BTreeMap::new();
    let mut count = 0;
    for index in 0..set.len() {
        let labels = set.labels(index);
        let number = values
            .number_of(&labels)
            .filter(|number| values.matches(wanted.which, *number))
            .ok_or_else(|| Wrong::Violation(format!("a series that the reader did not ask for: {labels}")))?;
        let mut samples = Samples::default();
        set.read(index, range, &mut samples).map_err(|e| Wrong::Unreadable(e.to_string()))?;
        count += samples.len();
        if read.insert(number, samples).is_some() {
            return Err(Wrong::Violation(format!("series {number} twice")));
        }
    }

    let none = Samples::default();
    for number in (0..values.len()).filter(|number| values.matches(wanted.which, *number)) {
        let samples = read.get(&number).unwrap_or(&none);
        let since_ms = due.since_ms(values.labels(number));
        let checked =
            out.env.ledger.check(values, number, (min, max), (since_ms, due.view.deleted), rows(samples));
        checked.map_err(Wrong::Violation)?;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_taken_at_their_word() {
        let lack = Error::Unavailable {
            shards: vec![1, 5],
            have: 1,
            need: 2,
            missing: vec!["n7:1 (timed out)".into()],
        };
        let warnings = [
            format!("samples may be missing: {lack}"),
            "shard 3: samples may be missing: node 9 has damaged data".to_owned(),
            "samples may be missing: a page fails its checksum".to_owned(),
        ];
        assert_eq!(named_in(&warnings).iter().map(|shard| shard.0).collect::<Vec<_>>(), [1, 3, 5]);
    }
}
