//! Reads raw samples from a server, by remote read or export.

use super::prompb::{Matcher, Query, ReadRequest, TimeSeries};
use super::server::{Failure, Kind, PROTOBUF, Server, excerpt};
use super::{export, progress, remote_read};
use crate::profile::Profile;
use crate::query::seconds;
use anyhow::{Context, Result, anyhow};
use prost::Message;
use std::cell::Cell;
use std::fmt::Display;
use std::io::BufReader;
use std::ops::Range;
use ureq::http::{HeaderName, HeaderValue};

/// The routes of Prometheus and Sarsen, Mimir, M3, and VictoriaMetrics. Export is last, because it omits native histograms.
const ROUTES: [&str; 4] =
    ["/api/v1/read", "/prometheus/api/v1/read", "/api/v1/prom/remote/read", "/api/v1/export"];

/// The start of a route, after any path prefix.
const API: &str = "/api/v1/";

/// Maximum size of a frame, a line, or a response that is not streamed.
pub const MESSAGE_BYTES_MAX: u64 = 64 << 20;

/// A callback for some samples of one series. It may get the same series several times.
pub type Consumer<'a> = dyn FnMut(TimeSeries) -> Result<(), Failure> + 'a;

pub fn damaged(cause: impl Display) -> Failure {
    Kind::Temporary.because(format_args!("the response is incomplete or damaged: {cause}"))
}

pub fn too_large() -> Failure {
    Kind::Refused.because(format_args!("a message in the response exceeds {} MiB", MESSAGE_BYTES_MAX >> 20))
}

/// Samples that can be read repeatedly.
pub trait History {
    /// Passes all matching samples in `range` to `consume`.
    fn read(&self, matchers: &[Matcher], range: Range<i64>, consume: &mut Consumer) -> Result<(), Failure>;

    /// Returns the names of the matching metrics, as far as they are known.
    fn metric_names(&self, matchers: &[Matcher], range: Range<i64>) -> Option<Vec<String>>;

    /// Returns whether there is a matching sample, or `None` if the read fails.
    fn has_sample(&self, matchers: &[Matcher], range: Range<i64>) -> Option<bool> {
        let mut is_found = false;
        let outcome = self.read(matchers, range, &mut |_| {
            is_found = true;
            Err(Kind::Fatal.because("found a sample"))
        });
        (is_found || outcome.is_ok()).then_some(is_found)
    }

    /// Returns false only if the server says that it has no such sample.
    fn may_have(&self, matchers: &[Matcher], range: Range<i64>) -> bool {
        self.has_sample(matchers, range) != Some(false)
    }
}

pub struct Source<'a> {
    pub server: Server<'a>,
    route: String,
    /// Whether to ask for a stream of chunks. A server without that feature sends plain samples anyway.
    accepts_chunks: Cell<bool>,
    has_warned: Cell<bool>,
    /// Whether the marks of counter resets are data. Only Sarsen's are: it keeps those that a sender has set.
    trusts_resets: bool,
}

impl<'a> Source<'a> {
    pub fn new(server: Server<'a>, route: String) -> Source<'a> {
        Source {
            server,
            route,
            accepts_chunks: Cell::new(true),
            has_warned: Cell::new(false),
            trusts_resets: false,
        }
    }

    /// Returns the same source with a further header, unless the user has given it.
    pub fn with_header(&self, name: &str, value: &str) -> Source<'a> {
        let source = Source::new(self.server.clone().with_header(name, value), self.route.clone());
        Source { trusts_resets: self.trusts_resets, ..source }
    }

    /// Connects to the route in `url`, or to the first of the usual routes below it that answers.
    pub fn discover(
        url: &str,
        profile: &'a Profile,
        headers: Vec<(HeaderName, HeaderValue)>,
    ) -> Result<Source<'a>> {
        let server = Server::new(url, profile, headers, "the file of --from-config").context("--from")?;
        let mut source = Source::find(server).map_err(|Failure { kind, error }| match kind {
            Kind::NotFound => {
                anyhow!("--from has neither remote read nor export; give the URL of that route. {error}")
            }
            _ => error,
        })?;
        source.trusts_resets = source.server.is_sarsen() == Some(true);
        Ok(source)
    }

    /// Like [`Source::discover`], for the URL of `server`.
    pub fn find(mut server: Server<'a>) -> Result<Source<'a>, Failure> {
        let routes = match server.base.find(API) {
            Some(at) => vec![server.base.split_off(at)],
            None => ROUTES.map(str::to_owned).into(),
        };
        let mut source = Source::new(server, String::new());
        let mut answers = Vec::new();
        for route in routes {
            source.route = route;
            match source.check() {
                Ok(()) => return Ok(source),
                Err(Failure { kind: Kind::NotFound | Kind::Refused, error }) => {
                    answers.push(error.to_string())
                }
                Err(failure) => return Err(failure),
            }
        }
        Err(Kind::NotFound.because(answers.join(". ")))
    }

    pub fn url(&self) -> String {
        format!("{}{}", self.server.base, self.route)
    }

    pub fn is_export(&self) -> bool {
        self.route.ends_with("/export")
    }

    pub fn is_m3(&self) -> bool {
        self.route.ends_with("/prom/remote/read")
    }

    /// Returns the answer of another route of the same API, if it is JSON.
    pub fn get_json(&self, route: &str, params: &[(&str, String)]) -> Option<serde_json::Value> {
        let path = format!("{}{API}{route}", self.route.split(API).next()?);
        let response = self.server.send(&path, params, &[], &[]).ok()?;
        let body = response.into_body().into_with_config().limit(MESSAGE_BYTES_MAX).read_to_vec().ok()?;
        serde_json::from_slice(&body).ok()
    }

    /// Checks the route and the credentials with a read that selects nothing.
    pub fn check(&self) -> Result<(), Failure> {
        let now = common::time::now_ms();
        self.read(&[Matcher::new("__name__", "=", "sarsen:import:check")], now - 1..now, &mut |_| Ok(()))
    }
}

impl History for Source<'_> {
    fn read(&self, matchers: &[Matcher], range: Range<i64>, consume: &mut Consumer) -> Result<(), Failure> {
        // Servers differ in whether they include the ends of a range, and may send whole chunks. So ask for one more
        // millisecond on each side, and drop the excess. VictoriaMetrics takes a negative time as relative to now.
        let (start_ms, end_ms) = (range.start - i64::from(range.start != 0), range.end);
        let consume = &mut |mut series: TimeSeries| {
            series.retain(|time| range.contains(&time));
            if !self.trusts_resets {
                series.forget_resets();
            }
            if series.count() == 0 { Ok(()) } else { consume(series) }
        };
        let is_export = self.is_export();
        let response = if is_export {
            let form = form_urlencoded::Serializer::new(String::new())
                .extend_pairs(lookup(matchers, start_ms..end_ms))
                .finish();
            let headers = [("Content-Type", "application/x-www-form-urlencoded")];
            self.server.send(&self.route, &[], &headers, form.as_bytes())?
        } else {
            let request = ReadRequest {
                queries: vec![Query { start_ms, end_ms, matchers: matchers.to_vec() }],
                accepted_response_types: if self.accepts_chunks.get() { vec![1, 0] } else { vec![0] },
            };
            let headers = [PROTOBUF[0], PROTOBUF[1], ("X-Prometheus-Remote-Read-Version", "0.1.0")];
            self.server.send(&self.route, &[], &headers, &compress(&request.encode_to_vec()))?
        };
        if response.headers().contains_key("M3-Results-Limited") {
            return Err(Kind::Refused.because("M3 has cut the response off at one of its limits"));
        }
        // Sarsen says so if summaries have replaced samples.
        if let Some(warning) = response.headers().get("Warning")
            && !self.has_warned.replace(true)
        {
            progress::warn(format_args!("{}: {}", self.url(), excerpt(warning.as_bytes())));
        }
        let media = response.body().mime_type().unwrap_or_default().to_owned();
        let body = BufReader::with_capacity(64 << 10, response.into_body().into_reader());
        let outcome = match (is_export, media.as_str()) {
            (true, "application/stream+json" | "application/json") => export::lines(body, consume),
            (false, "application/x-streamed-protobuf") => {
                remote_read::stream(body, &self.accepts_chunks, consume)
            }
            (false, "application/x-protobuf") => remote_read::samples(body, consume),
            _ => Err(Kind::NotFound.because(format_args!("unexpected content type {media:?}"))),
        };
        // Only `consume` fails fatally here, and its errors are not about this server.
        outcome.map_err(|failure| match failure.kind {
            Kind::Fatal => failure,
            kind => kind.because(format_args!("{}: {}", self.url(), failure.error)),
        })
    }

    fn metric_names(&self, matchers: &[Matcher], range: Range<i64>) -> Option<Vec<String>> {
        let mut body = self.get_json("label/__name__/values", &lookup(matchers, range))?;
        serde_json::from_value(body.get_mut("data")?.take()).ok()
    }
}

fn lookup(matchers: &[Matcher], range: Range<i64>) -> [(&'static str, String); 3] {
    [("match[]", Matcher::selector(matchers)), ("start", seconds(range.start)), ("end", seconds(range.end))]
}

pub fn compress(message: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(message).expect("BUG: a message of more than 4 GiB")
}
