//! Reads raw samples over any time range in bounded memory.
//!
//! The time range is halved until each part is empty or at most a day long, and each remaining part is read one shard
//! at a time. Memory therefore does not grow with the range, and long empty ranges are cheap.

use super::{Reader, Scan, Summaries};
use crate::Error;
use crate::namespace::description::Description;
use model::rollup::{self, Rollup};
use model::{Labels, Matcher, Samples, Shard, ShardSet, Source, TimeRange};

/// Maximum time range that is read from a shard at once.
const WINDOW_MS: i64 = 24 * 3600 * 1000;

/// A cursor like [`Scan`], which returns a series once for each part of the time range.
pub struct Export {
    selectors: Vec<Vec<Matcher>>,
    /// The selectors to export afterwards, each with its time. `None` until the rollups are known.
    groups: Option<Vec<(Vec<Vec<Matcher>>, TimeRange)>>,
    /// The series that describe the rollups. They come first, because an import needs them for the groups.
    descriptions: Vec<Description>,
    /// Stack of the remaining time ranges, each of one shard or of all.
    parts: Vec<(TimeRange, Option<Shard>)>,
    scan: Option<Scan>,
}

impl Export {
    pub fn new(selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Export {
        let parts = if range.min <= range.max { vec![(range, None)] } else { Vec::new() };
        Export { selectors, groups: None, descriptions: Vec::new(), parts, scan: None }
    }

    /// Adds the groups that have replaced samples of the export.
    fn add_rollups(&mut self, reader: &Reader) -> Result<(), Error> {
        let groups = self.groups.insert(Vec::new());
        let Some(&(range, _)) = self.parts.first() else { return Ok(()) };
        let mut rollups = std::collections::BTreeMap::<String, Rollup>::new();
        let raw = || self.selectors.iter().filter(|one| !rollup::is_named_in(one));
        for selector in raw() {
            let whole = reader.source.replacements(selector, range)?.into_iter().filter(|one| !one.is_split);
            rollups.extend(whole.map(|one| (one.rollup.rule.id.clone(), one.rollup)));
        }
        for Rollup { rule, times, summarized_until } in rollups.into_values() {
            let summarized_until = summarized_until.max(reader.source.plan.summarized_until());
            let selectors = Vec::from_iter(raw().map(|one| [one, &[rule.groups()][..]].concat()));
            for times in
                times.iter().filter(|times| times.overlaps(&range)).map(|times| times.intersection(range))
            {
                let times = TimeRange::new(rule.floor(times.min.0 - 1) + 1, rule.ceil(times.max.0));
                self.descriptions.push(Description {
                    summarized_until: summarized_until
                        .min(Some(times.max.0))
                        .filter(|time| times.contains(*time)),
                    ..Description::new(
                        &rule,
                        times,
                        reader.env.cluster.view().cluster,
                        &reader.scope().namespace,
                    )
                });
                groups.push((selectors.clone(), times));
            }
        }
        Ok(())
    }

    /// Reads the next part of a series into `samples`, and returns its labels. Returns `None` at the end.
    pub fn next(&mut self, reader: &Reader, samples: &mut Samples) -> Result<Option<Labels>, Error> {
        if self.groups.is_none() {
            // The shards are read one by one, but a warning must come first.
            self.parts.iter().try_for_each(|(range, _)| reader.check_missing(*range))?;
            self.add_rollups(reader)?;
        }
        if let Some(description) = self.descriptions.pop() {
            *samples = description.sample();
            return Ok(Some(description.labels()));
        }
        loop {
            if let Some(scan) = &mut self.scan
                && let Some(labels) = scan.next(reader, samples)?
            {
                return Ok(Some(labels));
            }
            self.scan = None;
            let Some((range, shard)) = self.parts.pop() else {
                let Some((selectors, range)) = self.groups.as_mut().and_then(Vec::pop) else {
                    return Ok(None);
                };
                self.selectors = selectors;
                self.parts.push((range, None));
                continue;
            };
            let (min, max) = (range.min.0, range.max.0);
            if let Some(shard) = shard {
                let mut scan =
                    Scan::new(&self.selectors, range, usize::MAX, Some(ShardSet::from_iter([shard])));
                scan.summaries = Some(Summaries::default());
                self.scan = Some(scan);
            } else if max.saturating_sub(min) < WINDOW_MS {
                let shards = ShardSet::all(reader.env.cluster.view().shards());
                self.parts.extend(shards.iter().map(|shard| (range, Some(shard))));
            } else if self.has_any(reader, range, samples)? {
                let middle = min.midpoint(max);
                self.parts
                    .extend([(TimeRange::new(middle + 1, max), None), (TimeRange::new(min, middle), None)]);
            }
        }
    }

    /// Returns the summaries that overlap the part that was read last, if there are any.
    pub fn summaries(&self) -> Option<&Summaries> {
        self.scan.as_ref()?.summaries.as_ref().filter(|summaries| !summaries.rows.is_empty())
    }

    /// Returns whether `range` may contain matching samples.
    fn has_any(&self, reader: &Reader, range: TimeRange, samples: &mut Samples) -> Result<bool, Error> {
        let mut scan = Scan::new(&self.selectors, range, 1, None);
        scan.labels_only = true;
        match scan.next(reader, samples) {
            // The lookup allows only one series, so a limit error also shows that there is data.
            Err(Error::Data(model::Error::Limit { .. })) => Ok(true),
            found => Ok(found?.is_some()),
        }
    }
}
