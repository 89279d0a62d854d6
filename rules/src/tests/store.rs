//! Float samples in memory, and a host that never waits.

use crate::{Failure, Group, Host, Notification, Options, Read, Sample, spec};
use database::Arrivals;
use model::downsample::{Resolution, Summary, Tiers};
use model::value::{cmp_floats, is_stale};
use model::{
    Account, Error, LabelQuery, Labels, Limited, Metadata, Samples, Selection, SeriesId, SeriesKey,
    SeriesSet, Source, TimeRange, Timestamp, Warning,
};
use query::{Answer, Engine, Point};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

#[derive(Default)]
pub struct Store(pub BTreeMap<Labels, BTreeMap<i64, f64>>);

/// Parses labels such as `up{job="a"}`.
pub fn labels(text: &str) -> Labels {
    let matchers = query::parser::parse(text).unwrap().selectors().remove(0);
    Labels::from_pairs(matchers.iter().map(|matcher| (&*matcher.name, &*matcher.value))).unwrap()
}

pub fn group(yaml: &str) -> Arc<Group> {
    Group::new("default", "file", &spec::parse_group("file", yaml).unwrap()).unwrap().into()
}

pub fn options() -> Options {
    let external_url = "http://sarsen.example/base".to_owned();
    Options {
        query_offset_ms: 0,
        catch_up_ms: 3_600_000,
        wait_ms: 180_000,
        interval_ms: 60_000,
        external_url,
        external_labels: Labels::default(),
    }
}

/// Returns the output of a future that never waits.
pub fn ready<T>(future: impl Future<Output = T>) -> T {
    match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("the future waits"),
    }
}

impl Store {
    /// Adds a sample under the database's conflict rule.
    pub fn put(&mut self, sample: &Sample) {
        let Point::Float(value) = sample.point else { panic!("the store has only floats") };
        let stored = self.0.entry(sample.labels.clone()).or_default().entry(sample.at_ms).or_insert(value);
        *stored = std::cmp::max_by(*stored, value, |a, b| cmp_floats(*a, *b));
    }

    /// Returns the last sample of a series until `at_ms`, unless it is a stale marker.
    pub fn last(&self, labels: &Labels, at_ms: i64) -> Option<(i64, f64)> {
        let (at_ms, value) = self.0.get(labels)?.range(..=at_ms).next_back()?;
        (!is_stale(*value)).then_some((*at_ms, *value))
    }

    pub fn query(&self, expr: &str, read: Read) -> Result<Answer, Failure> {
        let (engine, params) = (Engine::new(Default::default()), Default::default());
        let answer = match read {
            Read::Instant(at_ms) | Read::Stored(at_ms) => {
                engine.instant(self, expr, Timestamp(at_ms), &params)
            }
            Read::Steps { range, step_ms } => {
                engine.range(self, expr, range.min, range.max, step_ms, &params)
            }
        };
        answer.map_err(|error| Failure::Permanent(error.to_string()))
    }
}

struct Selected(Vec<(Labels, Vec<(i64, f64)>)>);

impl Source for Store {
    fn select(&self, Selection { matchers, range, .. }: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        let matching = self.0.iter().filter(|(labels, _)| {
            matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or("")))
        });
        let within = |samples: &BTreeMap<i64, f64>| {
            samples.range(range.min.0..=range.max.0).map(|(a, b)| (*a, *b)).collect()
        };
        Ok(Box::new(Selected(matching.map(|(labels, samples)| (labels.clone(), within(samples))).collect())))
    }

    fn series(&self, _: &LabelQuery) -> Result<Limited<Labels>, Error> {
        unreachable!("rules make no lookups")
    }

    fn label_names(&self, _: &LabelQuery) -> Result<Limited<String>, Error> {
        unreachable!("rules make no lookups")
    }

    fn label_values(&self, _: &str, _: &LabelQuery) -> Result<Limited<String>, Error> {
        unreachable!("rules make no lookups")
    }

    fn metadata(&self, _: Option<&str>) -> Result<Vec<Metadata>, Error> {
        unreachable!("rules make no lookups")
    }
}

impl SeriesSet for Selected {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn id(&self, index: usize) -> SeriesId {
        SeriesKey::of_cluster(1).id(self.0[index].0.as_bytes())
    }

    fn labels(&self, index: usize) -> Labels {
        self.0[index].0.clone()
    }

    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error> {
        into.clear();
        for (at_ms, value) in self.0[index].1.iter().filter(|(at_ms, _)| range.contains(*at_ms)) {
            into.timestamps.push(*at_ms);
            into.values.push(*value);
        }
        Ok(())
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
    ) -> Result<(), Error> {
        Ok(())
    }

    fn warnings(&self) -> &[Warning] {
        &[]
    }
}

pub struct Memory {
    pub options: Options,
    pub groups: Vec<Arc<Group>>,
    pub now_ms: Cell<i64>,
    pub store: RefCell<Store>,
    pub sent: RefCell<Vec<Notification>>,
    pub writes: Cell<usize>,
    pub arrivals: RefCell<Arrivals>,
    /// Queries that contain this text, and writes of this metric, fail.
    pub broken: RefCell<Option<(&'static str, Failure)>>,
    /// Whether all writes fail.
    pub refuses_writes: Cell<bool>,
}

impl Memory {
    pub fn new() -> Memory {
        let (groups, now_ms, store, sent, writes, broken) = Default::default();
        Memory {
            options: options(),
            groups,
            now_ms,
            store,
            sent,
            writes,
            broken,
            refuses_writes: Cell::new(false),
            arrivals: RefCell::default(),
        }
    }

    pub fn put(&self, series: &str, at_ms: i64, value: f64) {
        self.store.borrow_mut().put(&Sample::float(labels(series), at_ms, value));
    }

    fn check(&self, text: &str) -> Result<(), Failure> {
        self.broken
            .borrow()
            .clone()
            .filter(|(word, _)| text.contains(word))
            .map_or(Ok(()), |(_, failure)| Err(failure))
    }
}

impl Host for Memory {
    fn options(&self) -> &Options {
        &self.options
    }

    fn now_ms(&self) -> i64 {
        self.now_ms.get()
    }

    fn groups(&self) -> Vec<Arc<Group>> {
        self.groups.clone()
    }

    fn account(&self) -> Account {
        Account::default()
    }

    async fn query(&self, expr: &str, read: Read) -> Result<Answer, Failure> {
        self.check(expr).and_then(|()| self.store.borrow().query(expr, read))
    }

    async fn arrivals(&self) -> Arrivals {
        self.arrivals.borrow().clone()
    }

    fn renew(&self, _: Vec<String>, _: i64) {}

    async fn write(&self, samples: &[Sample]) -> Result<(), Failure> {
        if self.refuses_writes.get() {
            return Err(Failure::Temporary("too many writes".to_owned()));
        }

        self.writes.set(self.writes.get() + 1);
        let put = |sample: &Sample| {
            self.check(sample.labels.metric_name().unwrap()).map(|()| self.store.borrow_mut().put(sample))
        };
        samples.iter().map(put).fold(Ok(()), Result::and)
    }

    fn notify(&self, notifications: Vec<Notification>) {
        self.sent.borrow_mut().extend(notifications);
    }
}
