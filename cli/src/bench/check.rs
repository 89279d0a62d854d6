//! Reads all samples back, one host at a time, and compares their labels, timestamps and values.

use super::servers::Servers;
use super::{Options, Plan, in_parallel};
use crate::import::progress::StatusLine;
use crate::import::prompb::{Label, Matcher, TimeSeries, series_name};
use crate::import::source::History;
use anyhow::Result;
use common::time::print_rfc3339;
use fleet::{Fleet, HOST_SERIES, MARK, Sample};
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::HashMap;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Maximum number of scrapes that are read at once.
const SCRAPES_MAX: u64 = 1000;

/// Maximum number of concurrent reads.
const THREADS_MAX: u64 = 4;

/// Delay before reading missing samples again. Some servers show a sample only seconds after acknowledging it.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Numbers of samples by outcome.
#[derive(Clone, Default, Serialize)]
pub struct Compared {
    pub correct: u64,
    pub missing: u64,
    /// Samples that have another value, or were never written.
    pub wrong: u64,
    /// A description of one missing or wrong sample.
    pub example: Option<String>,
}

pub fn run(options: &Options, plan: &Plan) -> Result<Compared> {
    let began = Instant::now();
    let parts = Mutex::new((0..plan.fleet.series.div_ceil(HOST_SERIES)).flat_map(|host| {
        let firsts = plan.scrapes.clone().step_by(SCRAPES_MAX as usize);
        firsts.map(move |first| (host, first..plan.scrapes.end.min(first + SCRAPES_MAX)))
    }));
    let total = Mutex::new((Compared::default(), StatusLine::default()));
    in_parallel(options.connections.min(THREADS_MAX), |thread, _| {
        let servers = Servers::new(options, thread)?;
        for (host, scrapes) in std::iter::from_fn(|| parts.lock().next()) {
            let matchers =
                [Matcher::new(MARK, "=", &plan.fleet.name()), Matcher::new("node", "=", &Fleet::node(host))];
            let range = plan.time(scrapes.start, 0)..plan.time(scrapes.end, 0);
            let part = loop {
                let part = servers.retry(|server| {
                    let mut expected = Expected::new(&plan.fleet, host, scrapes.clone());
                    server.source()?.read(&matchers, range.clone(), &mut |series| {
                        expected.compare(series);
                        Ok(())
                    })?;
                    Ok(expected.finish())
                })?;
                if part.missing == 0 || part.wrong > 0 || began.elapsed() >= options.retry_for {
                    break part;
                }
                total.lock().1.show(|| "waiting for missing samples to appear (--retry-for)".to_owned());
                std::thread::park_timeout(RETRY_DELAY);
            };
            let (total, status) = &mut *total.lock();
            total.correct += part.correct;
            total.missing += part.missing;
            total.wrong += part.wrong;
            total.example = total.example.take().or(part.example);
            status.show(|| {
                format!("reading back: {} %", 100 * (total.correct + total.missing) / plan.samples())
            });
        }
        Ok(())
    })?;
    Ok(total.into_inner().0)
}

/// The samples of one host that have not been read yet.
struct Expected {
    interval_ms: i64,
    /// The first scrape of each series, and its timestamps and values from then on.
    series: Vec<(i64, Vec<Option<Row>>)>,
    /// Indexes into `series`.
    index: HashMap<Vec<Label>, usize>,
    compared: Compared,
}

type Row = (i64, f64);

impl Expected {
    fn new(fleet: &Fleet, host: u64, scrapes: Range<u64>) -> Expected {
        let mut series = Vec::new();
        let mut index = HashMap::new();
        // The identity of each metric's current target, and the index of its series.
        let mut current = [(None, 0); HOST_SERIES as usize];
        for scrape in scrapes {
            let samples = fleet.samples(host * HOST_SERIES..fleet.series, scrape);
            for ((identity, at), sample) in current.iter_mut().zip(samples) {
                if identity.replace(sample.target.identity) != Some(sample.target.identity) {
                    *at = series.len();
                    index.insert(labels(fleet, &sample), *at);
                    series.push((scrape as i64, Vec::new()));
                }
                series[*at].1.push(Some((sample.target.timestamp, sample.value())));
            }
        }
        Expected { interval_ms: fleet.interval_ms as i64, series, index, compared: Compared::default() }
    }

    fn compare(&mut self, mut found: TimeSeries) {
        found.labels.sort();
        let (first, rows) = match self.index.get(&found.labels) {
            Some(&at) => (self.series[at].0, &mut self.series[at].1[..]),
            None => (0, &mut [][..]),
        };
        // A server that does not deduplicate returns a retried sample twice.
        found.samples.dedup();
        for sample in &found.samples {
            let row = usize::try_from(sample.timestamp / self.interval_ms - first)
                .ok()
                .and_then(|at| rows.get_mut(at));
            let written = row.and_then(|row| row.take_if(|row| row.0 == sample.timestamp)).map(|row| row.1);
            if written == Some(sample.value) {
                self.compared.correct += 1;
                continue;
            }
            self.compared.wrong += 1;
            self.compared.example.get_or_insert_with(|| {
                let written = written.map_or("no sample".to_owned(), |value| value.to_string());
                let time = print_rfc3339(sample.timestamp);
                format!("{} has {} instead of {written} at {time}", series_name(&found.labels), sample.value)
            });
        }
    }

    fn finish(mut self) -> Compared {
        for (labels, at) in &self.index {
            for (timestamp, _) in self.series[*at].1.iter().flatten() {
                self.compared.missing += 1;
                let describe =
                    || format!("{} lacks its sample at {}", series_name(labels), print_rfc3339(*timestamp));
                self.compared.example.get_or_insert_with(describe);
            }
        }
        self.compared
    }
}

fn labels(fleet: &Fleet, sample: &Sample) -> Vec<Label> {
    fleet
        .labels(sample)
        .into_iter()
        .map(|(name, value)| Label { name: name.into(), value: value.into() })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::prompb::WriteRequest;
    use prost::Message;

    #[test]
    fn changed_values_times_and_labels_are_found() {
        let fleet = Fleet { pod_lifetime_ms: Some(30_000), ..Fleet::new(HOST_SERIES) };
        let check = |damage: fn(&mut TimeSeries)| {
            let mut request = Vec::new();
            (10..15).for_each(|scrape| fleet.encode(0..HOST_SERIES, scrape, &mut request));
            let mut all = WriteRequest::decode(&request[..]).unwrap().timeseries;
            damage(&mut all[1500]);
            let mut expected = Expected::new(&fleet, 0, 10..15);
            all.into_iter().for_each(|series| expected.compare(series));
            let Compared { correct, missing, wrong, example } = expected.finish();
            (correct, missing, wrong, example.is_some())
        };
        assert_eq!(check(|_| {}), (4000, 0, 0, false));
        assert_eq!(check(|series| series.samples.clear()), (3999, 1, 0, true));
        assert_eq!(check(|series| series.samples[0].value += 1.0), (3999, 0, 1, true));
        assert_eq!(check(|series| series.samples[0].timestamp += 1), (3999, 1, 1, true));
        assert_eq!(check(|series| drop(series.labels.pop())), (3999, 1, 1, true));
    }
}
