//! Checks of every read response.

use crate::checks::Check;
use crate::clients::Answer;
use crate::values::rows;
use crate::world::Out;
use cluster_core::placement::readable;
use cluster_core::quorum::Consistency;
use cluster_core::view::View;
use cluster_replication::read::LookupKind;
use model::{Error, Limited, Samples, SeriesSet, Shard, ShardSet, TimeRange, Timestamp};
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

/// Checks a read that began at `since_ms` under `view`, and returns the response for the client.
pub fn answer(
    out: &mut Out<'_>,
    view: &View,
    wanted: &Wanted,
    since_ms: u64,
    found: Result<Found, Error>,
) -> Answer {
    // A single replica may lag, and retention may hide samples while a clock is far off.
    let may_lack = wanted.consistency == Some(Consistency::One) || since_ms <= out.env.clocks_since_ms;
    let since_ms = if may_lack { 0 } else { since_ms };
    let checked = match found {
        Ok(Found::Samples(set)) => check(out, view, &*set, wanted, since_ms),
        Ok(Found::Texts(texts)) => {
            let since_ms =
                if out.env.swarm.exceeds_tolerance && !texts.warnings.is_empty() { 0 } else { since_ms };
            check_found(out, &texts.items.into_iter().collect(), wanted, since_ms).map_err(Wrong::Violation)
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
    since_ms: u64,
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
                ledger.check_found(values, number, wanted.range, since_ms, is_found)?;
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

/// Checks a read against the record of sent and acknowledged rows. Shards named in a warning may lack samples.
fn check(
    out: &Out<'_>,
    view: &View,
    set: &dyn SeriesSet,
    wanted: &Wanted,
    since_ms: u64,
) -> Result<usize, Wrong> {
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
    let warnings = model::Warning::texts(set.warnings());
    let mut named = named_in(&warnings);
    // A shard's only readable replica may answer despite damage, even if no partial response was requested. So may all replicas
    // of a shard with a gap.
    let is_partial =
        |warning: &&String| !(out.env.swarm.exceeds_tolerance && warning.contains("have left a gap"));
    let partial = named_in(&Vec::from_iter(warnings.iter().filter(is_partial).cloned()));
    // A single node names files, and a long list of shards is cut.
    let is_vague = |warning: &String| view.is_alone() || warning.contains(" more ") && !is_partial(&warning);
    if out.env.swarm.exceeds_tolerance && warnings.iter().any(is_vague) {
        named = ShardSet::all(view.shards());
    }
    let has_others = |shard: Shard| readable(view.placement.replicas(shard)).len() > 1;
    if partial.iter().any(has_others) && !wanted.partial {
        return Err(Wrong::Violation(format!("a partial result that was not allowed: {warnings:?}")));
    }
    let none = Samples::default();
    for number in (0..values.len()).filter(|number| values.matches(wanted.which, *number)) {
        let samples = read.get(&number).unwrap_or(&none);
        let shard = view.key.id(values.labels(number).as_bytes()).shard(view.shards());
        let since_ms = if named.contains(shard) { 0 } else { since_ms };
        let checked =
            out.env.ledger.check(values, number, (min, max), (since_ms, view.deleted), rows(samples));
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
