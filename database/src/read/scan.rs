//! Reads raw samples one series at a time.

use super::Reader;
use super::plan::union;
use super::reader::retry_after_damage;
use crate::Error;
use model::{
    Account, Labels, Matcher, Reservation, Samples, Selection, SeriesId, SeriesSet, ShardSet, Source,
    TimeRange, Warning,
};
use std::collections::HashSet;

/// The summaries that have replaced the samples of a series.
#[derive(Default)]
pub struct Summaries {
    /// The time up to which the samples of the series are only those that the summaries keep.
    pub horizon: i64,
    /// The stored rows of all resolutions.
    pub rows: Samples,
}

impl Summaries {
    fn read(&mut self, set: &dyn SeriesSet, index: usize, range: TimeRange) -> Result<(), Error> {
        self.rows.clear();
        let Some(tiers) = set.tiers(index).filter(|tiers| range.min.0 <= tiers.horizon) else {
            return Ok(());
        };
        self.horizon = tiers.horizon;
        let replaced = TimeRange::new(range.min.0, range.max.0.min(tiers.horizon));
        for &(resolution, _) in &tiers.resolutions {
            let (mut summaries, mut rows) = (Vec::new(), Samples::default());
            set.read_summaries(index, resolution, replaced, &mut summaries)?;
            resolution.encode(&summaries, &mut rows);
            model::merge::append(&mut self.rows, &rows);
        }
        Ok(())
    }
}

/// A cursor over the series that match any of several selectors. Successive calls may use different readers.
///
/// After it finds corrupt data, it continues with the remaining series from other replicas.
pub struct Scan {
    /// Whether series are returned in the order of their labels.
    pub is_sorted: bool,
    /// Whether to skip reading samples. Series without samples in the range may then be returned.
    pub labels_only: bool,
    /// Whether to continue with [`Scan::warnings`], instead of failing, if no replica has the corrupt data.
    pub accepts_loss: bool,
    /// If set, receives the summaries of each series that is returned.
    pub summaries: Option<Summaries>,
    selectors: Vec<Vec<Matcher>>,
    series_max: usize,
    shards: Option<ShardSet>,
    range: TimeRange,
    /// `None` until the first call.
    set: Option<Box<dyn SeriesSet>>,
    /// Stack of the unread series: their labels if sorted, and their index in `set`.
    pending: Vec<(Option<Labels>, usize)>,
    /// Memory of `pending`, and of the union of several sets.
    _memory: Option<Reservation>,
}

impl Scan {
    /// Creates a scan that fails if one selector matches more than `series_max` series in `shards`.
    pub fn new(
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        series_max: usize,
        shards: Option<ShardSet>,
    ) -> Scan {
        Scan {
            is_sorted: false,
            labels_only: false,
            accepts_loss: false,
            summaries: None,
            selectors: selectors.to_vec(),
            series_max,
            shards,
            range,
            set: None,
            pending: Vec::new(),
            _memory: None,
        }
    }

    /// Reads the next series that has samples into `samples`, and returns its labels. Returns `None` at the end.
    #[inline]
    pub fn next(&mut self, reader: &Reader, samples: &mut Samples) -> Result<Option<Labels>, Error> {
        let next = self.next_from(&reader.source, reader.account(), samples);
        reader.note_missing(self.warnings());
        next
    }

    pub fn warnings(&self) -> &[Warning] {
        self.set.as_ref().map_or(&[], |set| set.warnings())
    }

    fn next_from(
        &mut self,
        source: &dyn Source,
        account: &Account,
        samples: &mut Samples,
    ) -> Result<Option<Labels>, Error> {
        retry_after_damage(|damage| {
            if self.set.is_none() || damage.is_some() {
                self.select(source, account)?;
            }
            if let Some(damage) = damage.filter(|_| !self.accepts_loss && !self.warnings().is_empty()) {
                return Err(damage);
            }
            let set = self.set.as_ref().expect("BUG: nothing is selected");
            samples.clear();
            while let Some((labels, index)) = self.pending.last_mut() {
                account.check()?;
                if !self.labels_only {
                    set.read(*index, self.range, samples)?;
                }
                if let Some(summaries) = &mut self.summaries {
                    summaries.read(&**set, *index, self.range)?;
                }
                let is_returned = self.labels_only || !samples.is_empty();
                let labels = is_returned.then(|| labels.take().unwrap_or_else(|| set.labels(*index)));
                self.pending.pop();
                if is_returned {
                    return Ok(labels);
                }
            }
            Ok(None)
        })
    }

    /// Selects the series. After corruption this runs again, and keeps only the series that are still unread.
    fn select(&mut self, source: &dyn Source, account: &Account) -> Result<(), Error> {
        let selection = |matchers: &Vec<Matcher>| Selection {
            matchers: matchers.clone(),
            range: self.range,
            series_max: self.series_max,
            shards: self.shards.clone(),
            account: account.clone(),
        };
        let sets = source.select_all(&self.selectors.iter().map(selection).collect::<Vec<_>>())?;
        let series_bytes = if sets.len() > 1 { 96 } else { 32 };
        let series_count: usize = sets.iter().map(|set| set.len()).sum();
        self._memory = Some(account.reserve(series_bytes * series_count as u64)?);
        let set = union(sets, usize::MAX)?;
        let unread: Option<HashSet<SeriesId>> =
            self.set.as_ref().map(|old| self.pending.iter().map(|(_, index)| old.id(*index)).collect());
        let indexes = (0..set.len())
            .rev()
            .filter(|&index| unread.as_ref().is_none_or(|ids| ids.contains(&set.id(index))));
        self.pending = indexes.map(|index| (self.is_sorted.then(|| set.labels(index)), index)).collect();
        if self.is_sorted {
            self.pending.sort_unstable_by(|a, b| b.cmp(a));
        }
        self.set = Some(set);
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use model::downsample::{Resolution, Summary, Tiers};
    use model::{Error::Corrupt, LabelQuery, Limited, Metadata};
    use parking_lot::Mutex;

    /// Series named by single letters. Reading an upper-case one finds corrupt data.
    pub struct Set(pub &'static str, pub Vec<Warning>);

    impl SeriesSet for Set {
        fn len(&self) -> usize {
            self.0.len()
        }

        fn id(&self, index: usize) -> SeriesId {
            SeriesId(self.0.as_bytes()[index].to_ascii_lowercase().into())
        }

        fn labels(&self, index: usize) -> Labels {
            Labels::from_pairs([("__name__", &*self.0[index..=index].to_lowercase())]).unwrap()
        }

        fn read(&self, index: usize, _: TimeRange, into: &mut Samples) -> Result<(), model::Error> {
            if self.0.as_bytes()[index].is_ascii_uppercase() {
                return Err(Corrupt { path: "block".into(), offset: 0, what: "checksum".into() });
            }
            (into.timestamps, into.values) = (vec![0], vec![1.0]);
            Ok(())
        }

        fn warnings(&self) -> &[Warning] {
            &self.1
        }

        fn tiers(&self, _: usize) -> Option<&Tiers> {
            None
        }

        fn read_summaries(
            &self,
            _: usize,
            _: Resolution,
            _: TimeRange,
            _: &mut Vec<Summary>,
        ) -> Result<(), model::Error> {
            Ok(())
        }
    }

    /// Answers each selection with the next set.
    struct Sets(Mutex<Vec<Set>>);

    impl Source for Sets {
        fn select(&self, _: &Selection) -> Result<Box<dyn SeriesSet>, model::Error> {
            Ok(Box::new(self.0.lock().remove(0)))
        }

        fn series(&self, _: &LabelQuery) -> Result<Limited<Labels>, model::Error> {
            unreachable!()
        }

        fn label_names(&self, _: &LabelQuery) -> Result<Limited<String>, model::Error> {
            unreachable!()
        }

        fn label_values(&self, _: &str, _: &LabelQuery) -> Result<Limited<String>, model::Error> {
            unreachable!()
        }

        fn metadata(&self, _: Option<&str>) -> Result<Vec<Metadata>, model::Error> {
            unreachable!()
        }
    }

    /// Returns the scanned names, followed by `!` after corruption. A set that ends in `?` has a warning.
    fn scanned(sets: &[&'static str], configure: fn(&mut Scan)) -> String {
        let set = |text: &&'static str| {
            Set(text.trim_end_matches('?'), text.matches('?').map(Warning::missing).collect())
        };
        let source = Sets(Mutex::new(sets.iter().map(set).collect()));
        let (mut scan, mut names) = (Scan::new(&[Vec::new()], TimeRange::ALL, 10, None), String::new());
        configure(&mut scan);
        loop {
            match scan.next_from(&source, &Account::default(), &mut Samples::default()) {
                Ok(Some(labels)) => names += labels.metric_name().unwrap(),
                Ok(None) => return names,
                Err(Error::Data(Corrupt { .. })) => return names + "!",
                Err(error) => panic!("{error}"),
            }
        }
    }

    #[test]
    fn after_damage_each_series_is_returned_once() {
        assert_eq!(scanned(&["abCd", "dcba"], |_| ()), "abdc");
        assert_eq!(scanned(&["dCba", "dabc"], |scan| scan.is_sorted = true), "abcd");
        assert_eq!(scanned(&["aBc", "abC", "cab"], |_| ()), "abc");
        assert_eq!(scanned(&["aBc", "aBc", "abc"], |_| ()), "abc");
    }

    #[test]
    fn damage_that_no_replica_makes_up_for_is_an_error() {
        assert_eq!(scanned(&["aBc", "aBc", "aBc"], |_| ()), "a!");
        assert_eq!(scanned(&["aBc", "ac?", "ac?"], |_| ()), "a!");
        assert_eq!(scanned(&["aBc", "ac?"], |scan| scan.accepts_loss = true), "ac");
    }
}
