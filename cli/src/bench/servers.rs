//! The connections of one thread to all servers.

use super::Options;
use crate::import::progress;
use crate::import::server::{Backoff, Failure, Kind, PROTOBUF, Server};
use crate::import::source::Source;
use crate::profile::Profile;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::cell::Cell;
use std::time::{Duration, Instant};

const CREDENTIALS: &str = "a --profile or its SARSEN_ variables";

/// A failed server is avoided for this many times as long as the failure took, which bounds the time lost on it.
const AVOID_FACTOR: u32 = 20;

/// With the library's user agent, nodes up to 0.2.0 would take the writes for an import.
const HEADERS: [(&str, &str); 4] = [
    PROTOBUF[0],
    PROTOBUF[1],
    ("User-Agent", "sarsen-bench"),
    ("X-Prometheus-Remote-Write-Version", "0.1.0"),
];

/// A selector for all series except the generated ones and a node's metrics about itself.
const OTHER_DATA: &str = r#"{__name__!="",sarsen_bench="",job!="sarsen"}"#;

pub struct Endpoint {
    writer: Server<'static>,
    reader: Server<'static>,
    avoided_until: Cell<Instant>,
}

impl Endpoint {
    fn new(options: &Options, url: &str) -> Result<Endpoint> {
        let open = |url| {
            Server::with_timeout(
                url,
                Profile::current(),
                options.headers.clone(),
                CREDENTIALS,
                options.timeout,
            )
        };
        let prefix = options.namespace.path("");
        let mut writer =
            open(url).with_context(|| if url.is_empty() { "an empty --url" } else { "--url" })?;
        let route = writer
            .base
            .find("/api/v1")
            .map(|at| writer.base.split_off(at))
            .filter(|route| route != "/api/v1");
        let mut reader = match &options.query_url {
            Some(url) => open(url).context("--query-url")?,
            None => writer.clone(),
        };
        reader.base.truncate(reader.base.find("/api/v1").unwrap_or(usize::MAX));
        for base in [&mut reader.base, &mut writer.base].into_iter().filter(|base| !base.ends_with(&prefix)) {
            ensure!(!base.contains("/ns/"), "{base} and --namespace name different namespaces");
            *base += &prefix;
        }
        writer.base += route.as_deref().unwrap_or("/api/v1/write");
        Ok(Endpoint { writer, reader, avoided_until: Cell::new(Instant::now()) })
    }

    pub fn write(&self, body: &[u8]) -> Result<(), Failure> {
        // The connection is reused only if the response has been read.
        self.writer.send("", &[], &HEADERS, body).map(|mut response| drop(response.body_mut().read_to_vec()))
    }

    /// Returns the `data` of a response of Prometheus's HTTP API.
    pub fn get(&self, path: &str, params: &[(&str, String)]) -> Result<Value, Failure> {
        let body = self.reader.send(path, params, &[], &[])?.into_body().into_with_config().read_to_vec();
        let body = body.map_err(|error| Kind::Temporary.because(error))?;
        let data =
            serde_json::from_slice(&body).ok().and_then(|mut body: Value| Some(body.get_mut("data")?.take()));
        Ok(data.with_context(|| format!("{}{path} does not answer like Prometheus", self.reader.base))?)
    }

    pub fn source(&self) -> Result<Source<'static>, Failure> {
        Source::find(self.reader.clone())
    }
}

pub struct Servers {
    endpoints: Vec<Endpoint>,
    next: Cell<usize>,
    retry_for: Duration,
}

impl Servers {
    /// Prepares the connections. Threads with different numbers start with different servers.
    pub fn new(options: &Options, thread: u64) -> Result<Servers> {
        let endpoints = options.urls.iter().map(|url| Endpoint::new(options, url)).collect::<Result<_>>()?;
        Ok(Servers { endpoints, next: Cell::new(thread as usize), retry_for: options.retry_for })
    }

    /// Sends a request to the next server. After a temporary failure, tries each of the others.
    pub fn any<T>(&self, mut request: impl FnMut(&Endpoint) -> Result<T, Failure>) -> Result<T, Failure> {
        let first = self.next.replace(self.next.get() + 1) % self.endpoints.len();
        let mut order: Vec<_> = self.endpoints[first..].iter().chain(&self.endpoints[..first]).collect();
        let now = Instant::now();
        order.sort_by_key(|endpoint| endpoint.avoided_until.get().max(now));
        loop {
            let endpoint = order.remove(0);
            let began = Instant::now();
            match request(endpoint) {
                Err(Failure { kind: Kind::Temporary, .. }) if !order.is_empty() => {
                    endpoint.avoided_until.set(began + AVOID_FACTOR * began.elapsed());
                }
                outcome => return outcome,
            }
        }
    }

    /// Repeats [`Servers::any`] while it fails temporarily.
    pub fn retry<T>(&self, mut request: impl FnMut(&Endpoint) -> Result<T, Failure>) -> Result<T> {
        let mut backoff = Backoff::new(self.retry_for);
        loop {
            match self.any(&mut request) {
                Err(Failure { kind: Kind::Temporary, error }) => backoff.wait(error)?,
                outcome => return outcome.map_err(|failure| failure.error),
            }
        }
    }

    /// Fails unless every server shows that it has only generated series. The servers need not be of one cluster.
    pub fn refuse_other_data(&self) -> Result<()> {
        for endpoint in &self.endpoints {
            // VictoriaMetrics takes a start of 0 for none, and then searches only the last day.
            let params = [("match[]", OTHER_DATA.to_owned()), ("start", "1".to_owned())];
            let names =
                endpoint.get("/api/v1/label/__name__/values", &params).map_err(|failure| failure.error);
            let names = names.context(
                "cannot check that there is no other data (see --query-url and --allow-other-data)",
            )?;
            ensure!(
                names[0].is_null(),
                "{} has other data, such as {}, and its dashboards and alerts would see the generated series; \
                 on Sarsen, create a namespace with `sarsen ns apply bench retention=1d` and pass `--namespace bench`, or pass --allow-other-data",
                endpoint.reader.base,
                names[0]
            );
        }
        Ok(())
    }

    /// Fails if the samples could not be read back.
    pub fn check_readable(&self) -> Result<()> {
        let source = self.any(Endpoint::source).map_err(|failure| failure.error);
        let source = source.context("cannot read samples back (see --query-url and --no-compare)")?;
        progress::note(format_args!("the samples will be read back from {}", source.url()));
        Ok(())
    }
}
