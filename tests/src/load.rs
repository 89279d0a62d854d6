//! A workload whose values are a function of series and time, so that every read can be verified.
//!
//! A writer sends requests sequentially to random nodes, each with one sample per series, and retries each request
//! until it is acknowledged. A reader queries random nodes and checks that the result contains every sample that was
//! acknowledged before the query, and only samples that were sent.

use crate::client::Client;
use crate::random::{Random, mix};
use crate::wire::{Series, v1};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Timeout for a client's retries. It exceeds the time needed to detect a dead node.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// Writes and reads all loads through `clients` while `disturb` runs, and panics if a request fails.
pub fn under_load(loads: &[Load], clients: &[Client], seed: u64, disturb: impl FnOnce()) {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let mut workers = Vec::new();
        for (number, load) in loads.iter().enumerate() {
            let (stop, seed) = (&stop, seed ^ (number as u64) << 32);
            workers.push(scope.spawn(move || load.write(clients, PATIENCE, stop, seed)));
            workers.push(scope.spawn(move || load.read(clients, PATIENCE, stop, seed ^ 1)));
        }
        // Stops the workers even if `disturb` panics.
        struct Stop<'a>(&'a AtomicBool);
        impl Drop for Stop<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let ending = Stop(&stop);
        disturb();
        drop(ending);
        for worker in workers {
            worker.join().expect("no worker panics").unwrap_or_else(|failure| panic!("{failure}"));
        }
    });
}

/// The workload of one writer. Request `k` contains the samples at `start + k * step`.
pub struct Load {
    /// Value of the `writer` label, which distinguishes this load from others.
    pub name: String,
    /// Number of series in each request.
    pub series: u64,
    /// Timestamp of the first sample, in milliseconds.
    pub start: i64,
    /// Interval between the samples of a series, in milliseconds.
    pub step: i64,
    /// Interval between the starts of consecutive writes, and of consecutive reads. Zero means no delay.
    pub pace: Duration,
    sent: AtomicI64,
    acknowledged: AtomicI64,
    /// Number of write retries.
    pub repeated: AtomicU64,
    /// Number of reads that were verified.
    pub checked: AtomicU64,
    /// Latency of each acknowledged write, including retries.
    took: Mutex<Vec<Duration>>,
}

impl Load {
    pub fn new(name: &str, series: u64, start: i64, step: i64) -> Load {
        Load {
            name: name.into(),
            series,
            start,
            step,
            pace: Duration::ZERO,
            sent: AtomicI64::new(0),
            acknowledged: AtomicI64::new(0),
            repeated: AtomicU64::new(0),
            checked: AtomicU64::new(0),
            took: Mutex::new(Vec::new()),
        }
    }

    /// Limits the load to one write and one read per `pace`.
    pub fn every(self, pace: Duration) -> Load {
        Load { pace, ..self }
    }

    /// Returns the 99th percentile of write latency since the previous call.
    pub fn p99(&self) -> Duration {
        let mut took = std::mem::take(&mut *self.took.lock().expect("nobody panicked with it"));
        took.sort_unstable();
        took.get(took.len() * 99 / 100).copied().unwrap_or_default()
    }

    /// Returns the number of acknowledged requests. They are consecutive, starting from request 0.
    pub fn acknowledged(&self) -> i64 {
        self.acknowledged.load(Ordering::SeqCst)
    }

    /// Returns the timestamp of the last request sent.
    pub fn end(&self) -> i64 {
        self.time(self.sent.load(Ordering::SeqCst) - 1)
    }

    fn time(&self, request: i64) -> i64 {
        self.start + request * self.step
    }

    /// Returns the value of a series at a time. It is an integer, so that it round-trips through any text format.
    fn value(&self, series: u64, time: i64) -> f64 {
        let name = self.name.bytes().fold(0u64, |hash, byte| mix(hash ^ u64::from(byte)));
        (mix(mix(name ^ series) ^ time as u64) >> 20) as f64
    }

    /// Writes until `stop` is set. Fails if no node acknowledges a request within `patience`.
    pub fn write(
        &self,
        clients: &[Client],
        patience: Duration,
        stop: &AtomicBool,
        seed: u64,
    ) -> Result<(), String> {
        let mut random = Random::new(seed);
        let mut due = Instant::now();
        while !stop.load(Ordering::Relaxed) {
            std::thread::park_timeout(due.saturating_duration_since(Instant::now()));
            due = Instant::now().max(due + self.pace);
            let request = self.sent.fetch_add(1, Ordering::SeqCst);
            let body = v1::request(&self.samples(request)).snappy();
            let began = Instant::now();
            for attempt in 0.. {
                let client = &clients[random.below(clients.len() as u64) as usize];
                let seen = match client.send("POST", "/api/v1/write", &[], &body) {
                    Ok(answer) if answer.status == 204 => {
                        self.took.lock().expect("nobody panicked with it").push(began.elapsed());
                        break;
                    }
                    Ok(answer) if answer.status != 503 => {
                        return Err(format!(
                            "a good request was answered {}: {}",
                            answer.status, answer.body
                        ));
                    }
                    Ok(answer) => format!("{} of {}: {}", answer.status, client.base(), answer.body),
                    Err(error) => format!("{}: {error}", client.base()),
                };
                if began.elapsed() > patience {
                    return Err(format!(
                        "{}: request {request} failed {attempt} times, last {seen}",
                        self.name
                    ));
                }
                if self.repeated.fetch_add(1, Ordering::Relaxed) < 3 {
                    println!("{}: retrying request {request} after {:?}: {seen}", self.name, began.elapsed());
                }
                std::thread::park_timeout(Duration::from_millis(20));
            }
            self.acknowledged.store(request + 1, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Returns the series and samples of one request.
    pub fn samples(&self, request: i64) -> Vec<Series> {
        let time = self.time(request);
        (0..self.series)
            .map(|series| {
                let number = series.to_string();
                let labels = [("__name__", "load"), ("series", &number), ("writer", &self.name)];
                Series::new(&labels).sample(time, self.value(series, time))
            })
            .collect()
    }

    /// Repeatedly verifies the newest samples until `stop` is set. Fails on a wrong result, or if no node answers a
    /// read within `patience`.
    pub fn read(
        &self,
        clients: &[Client],
        patience: Duration,
        stop: &AtomicBool,
        seed: u64,
    ) -> Result<(), String> {
        let mut random = Random::new(seed);
        let mut due = Instant::now();
        while !stop.load(Ordering::Relaxed) {
            std::thread::park_timeout(due.saturating_duration_since(Instant::now()));
            due = Instant::now().max(due + self.pace);
            let began = Instant::now();
            loop {
                let acknowledged = self.acknowledged();
                let client = &clients[random.below(clients.len() as u64) as usize];
                match self.ask(client, acknowledged - 20, "") {
                    Ok(found) => {
                        self.compare(&found, acknowledged - 20, acknowledged)?;
                        break;
                    }
                    Err(seen) if began.elapsed() > patience => {
                        return Err(format!(
                            "{}: a read failed, last at {}: {seen}",
                            self.name,
                            client.base()
                        ));
                    }
                    Err(_) => {
                        std::thread::park_timeout(Duration::from_millis(20));
                    }
                }
            }
            self.checked.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Verifies all of this load's samples through one node.
    pub fn check(&self, client: &Client) -> Result<(), String> {
        let acknowledged = self.acknowledged();
        let mut from = 0;
        while from < self.sent.load(Ordering::SeqCst) {
            let found = self.range(client, from, from + 5_000, "")?;
            self.compare(&found, from, acknowledged.min(from + 5_000))?;
            from += 5_000;
        }
        Ok(())
    }

    /// Queries the samples of request `from` and all later requests.
    fn ask(&self, client: &Client, from: i64, parameters: &str) -> Result<Vec<(u64, i64, f64)>, String> {
        self.range(client, from.max(0), self.sent.load(Ordering::SeqCst), parameters)
    }

    /// Queries the samples of the requests `from..to`.
    fn range(
        &self,
        client: &Client,
        from: i64,
        to: i64,
        parameters: &str,
    ) -> Result<Vec<(u64, i64, f64)>, String> {
        let (first, last) = (self.time(from.max(0)), self.time(to.max(1)) - 1);
        let query = format!("load{{writer=\"{}\"}}[{}ms]", self.name, last - first + 1);
        let matrix = client.instant_with(&query, last as f64 / 1e3, parameters)?;
        let mut found = Vec::new();
        for (labels, points) in matrix {
            let series =
                labels["series"].parse().map_err(|_| format!("a series that nobody wrote: {labels:?}"))?;
            found.extend(
                points.into_iter().map(|(seconds, value)| (series, (seconds * 1e3).round() as i64, value)),
            );
        }
        Ok(found)
    }

    /// Checks that every sample in `found` was sent, and that no sample of the requests `from..to` is missing.
    fn compare(&self, found: &[(u64, i64, f64)], from: i64, to: i64) -> Result<(), String> {
        let sent = self.sent.load(Ordering::SeqCst);
        let mut counts = vec![0i64; self.series as usize];
        for (series, time, value) in found {
            let request = (time - self.start).div_euclid(self.step);
            if self.time(request) != *time || request >= sent || *series >= self.series {
                return Err(format!("{}: nobody wrote series {series} at {time}", self.name));
            }
            if *value != self.value(*series, *time) {
                return Err(format!("{}: series {series} has {value} at {time}", self.name));
            }
            if (from.max(0)..to).contains(&request) {
                counts[*series as usize] += 1;
            }
        }
        let want = (to - from.max(0)).max(0);
        match counts.iter().position(|count| *count != want) {
            None => Ok(()),
            Some(series) => Err(format!(
                "{}: acknowledged and gone: series {series} has {} of {want} samples of the requests {}..{to}",
                self.name,
                counts[series],
                from.max(0)
            )),
        }
    }
}
