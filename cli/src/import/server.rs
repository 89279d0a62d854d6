//! HTTP requests to the source or the target, and the handling of their failures.

use super::progress;
use crate::profile::Profile;
use anyhow::{Context, Result, anyhow, ensure};
use common::terminal::escaped;
use common::time::{millis, print_duration_ms};
use std::fmt::Display;
use std::io::Read;
use std::time::{Duration, Instant};
use ureq::http::{HeaderName, HeaderValue, Request, Response};
use ureq::{Agent, Body};

/// Timeout for each read and write on a connection. A whole response can take any time.
const TIMEOUT: Duration = Duration::from_secs(300);
const TIMEOUT_CONNECT: Duration = Duration::from_secs(30);

const DELAY_MIN: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(30);

/// Maximum length of a server's message in an error.
const MESSAGE_BYTES_MAX: u64 = 600;

/// The headers of remote read and remote write.
pub const PROTOBUF: [(&str, &str); 2] =
    [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The same request can succeed later.
    Temporary,
    /// The server refuses this request, but may accept a smaller one.
    Refused,
    /// The URL does not serve the protocol.
    NotFound,
    Fatal,
}

#[derive(Debug)]
pub struct Failure {
    pub kind: Kind,
    pub error: anyhow::Error,
}

impl Kind {
    pub fn because(self, cause: impl Display) -> Failure {
        Failure { kind: self, error: anyhow!("{cause}") }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Failure {
        Failure { kind: Kind::Fatal, error }
    }
}

#[derive(Clone)]
pub struct Server<'a> {
    /// The URL that paths are appended to.
    pub base: String,
    /// The parameters of the given URL, which every request repeats.
    query: String,
    profile: &'a Profile,
    headers: Vec<(HeaderName, HeaderValue)>,
    /// The place where the user sets this server's credentials.
    credentials: &'static str,
    agent: Agent,
}

impl<'a> Server<'a> {
    pub fn new(
        url: &str,
        profile: &'a Profile,
        headers: Vec<(HeaderName, HeaderValue)>,
        credentials: &'static str,
    ) -> Result<Server<'a>> {
        Server::with_timeout(url, profile, headers, credentials, TIMEOUT)
    }

    pub fn with_timeout(
        url: &str,
        profile: &'a Profile,
        headers: Vec<(HeaderName, HeaderValue)>,
        credentials: &'static str,
        timeout: Duration,
    ) -> Result<Server<'a>> {
        let (base, query) = url.split_once('?').unwrap_or((url, ""));
        let host = base.strip_prefix("http://").or(base.strip_prefix("https://"));
        let host = host.context("write the URL with its scheme, http:// or https://")?;
        ensure!(
            !host.split('/').next().unwrap_or_default().contains('@'),
            "other users can see credentials in a URL with `ps`; set them in {credentials}"
        );
        // A redirect would turn POST into GET, and could take the headers to another server.
        let config = Agent::config_builder()
            .max_redirects(0)
            .timeout_connect(Some(TIMEOUT_CONNECT.min(timeout)))
            .timeout_per_read(Some(timeout))
            .timeout_per_write(Some(timeout));
        let (base, query) = (base.trim_end_matches('/').to_owned(), query.to_owned());
        Ok(Server { agent: profile.agent_with(url, config)?, base, query, profile, headers, credentials })
    }

    /// Returns whether the server has a route that only Sarsen has, or `None` if it does not tell.
    pub fn is_sarsen(&self) -> Option<bool> {
        match self.send("/api/v1/status/user", &[], &[], &[]) {
            Ok(response) => Some(response.body().mime_type() == Some("application/json")),
            Err(Failure { kind: Kind::NotFound | Kind::Refused, .. }) => Some(false),
            Err(_) => None,
        }
    }

    /// Returns whether every request has this header.
    pub fn has_header(&self, name: &str) -> bool {
        self.headers.iter().any(|(given, _)| given == name)
    }

    /// Adds a header to every request, unless the user has given it.
    pub fn with_header(mut self, name: &str, value: &str) -> Server<'a> {
        if !self.has_header(name) {
            self.headers
                .push(super::parse_header(&format!("{name}: {value}")).expect("BUG: an invalid header"));
        }
        self
    }

    /// Sends a `POST` request, or `GET` without a body. Returns the response if it is successful.
    pub fn send(
        &self,
        path: &str,
        params: &[(&str, String)],
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response<Body>, Failure> {
        let url = format!("{}{path}", self.base);
        let query = form_urlencoded::Serializer::new(self.query.clone()).extend_pairs(params).finish();
        let mut request = Request::builder()
            .method(if body.is_empty() { "GET" } else { "POST" })
            .uri(if query.is_empty() { url.clone() } else { format!("{url}?{query}") });
        let authorization = self.profile.authorization()?;
        for (name, value) in
            headers.iter().copied().chain(authorization.as_deref().map(|value| ("Authorization", value)))
        {
            request = request.header(name, value);
        }
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let invalid = || format!("the URL {url:?} or its bearer token is invalid");
        let response = match body {
            [] => self.agent.run(request.body(()).with_context(invalid)?),
            body => self.agent.run(request.body(body).with_context(invalid)?),
        };
        let credentials = self.credentials;
        let response = response.map_err(|error| {
            if let ureq::Error::Io(error) = &error
                && let Some(cause) = common::trust::explain_io(error)
            {
                return Kind::Fatal.because(format_args!(
                    "no TLS connection to {url}: {cause}. Set `ca_file`, or `cert_file` and `key_file`, in {credentials}"
                ));
            }
            Kind::Temporary.because(format_args!("no answer from {url}: {error}"))
        })?;

        let status = response.status();
        let (kind, fix) = match status.as_u16() {
            200..300 => return Ok(response),
            400 | 413 | 422 => (Kind::Refused, String::new()),
            401 | 403 => (Kind::Fatal, format!("; check the credentials in {credentials}")),
            300..400 | 404 | 405 | 501 => (Kind::NotFound, String::new()),
            408 | 429 | 499.. => (Kind::Temporary, String::new()),
            _ => (Kind::Fatal, String::new()),
        };
        // A redirect repeats the parameters, which can hold a key.
        let location = response.headers().get("Location").map_or(&[][..], HeaderValue::as_bytes);
        let mut text: Vec<u8> = location.iter().copied().take_while(|byte| *byte != b'?').collect();
        if text.is_empty() {
            // The status is still worth reporting if the body breaks off.
            let _ = response.into_body().into_reader().take(MESSAGE_BYTES_MAX + 1).read_to_end(&mut text);
        }
        Err(kind.because(format_args!("{url} answered {status}: {}{fix}", excerpt(&text))))
    }
}

/// Returns the start of a server's message as one printable line.
pub fn excerpt(text: &[u8]) -> String {
    let json: serde_json::Value = serde_json::from_slice(text).unwrap_or_default();
    let text = json["error"].as_str().map_or(text, str::as_bytes);
    let start = String::from_utf8_lossy(&text[..text.len().min(MESSAGE_BYTES_MAX as usize)]);
    let ellipsis = if text.len() > MESSAGE_BYTES_MAX as usize { "…" } else { "" };
    escaped(&start.trim().lines().take(2).collect::<Vec<_>>().join("; ")).into_owned() + ellipsis
}

/// Growing delays between consecutive failures.
pub struct Backoff {
    retry_for: Duration,
    first_failure: Option<Instant>,
    pub failures: u32,
}

impl Backoff {
    pub fn new(retry_for: Duration) -> Backoff {
        Backoff { retry_for, first_failure: None, failures: 0 }
    }

    /// Reports `error` and waits, or returns it if the time for retries is over.
    pub fn wait(&mut self, error: anyhow::Error) -> Result<()> {
        let left =
            self.retry_for.saturating_sub(self.first_failure.get_or_insert_with(Instant::now).elapsed());
        if left.is_zero() {
            let time = print_duration_ms(millis(self.retry_for));
            return Err(error.context(format!("still failing after {time} (--retry-for)")));
        }
        progress::warn_unless_repeated(format!("{error:#}; retrying"));
        std::thread::park_timeout((DELAY_MIN * (1 << self.failures.min(16))).min(DELAY_MAX).min(left));
        self.failures += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    #[test]
    fn a_redirect_is_reported_without_its_parameters() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let answer =
            format!("HTTP/1.1 308 Moved\r\nLocation: {url}/new?key=secret\r\nContent-Length: 0\r\n\r\n");
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            stream.write_all(answer.as_bytes()).unwrap();
        });
        let profile = Profile::default();
        let server = Server::new(&format!("{url}?key=secret"), &profile, Vec::new(), "a file").unwrap();
        let text = server.send("/old", &[], &[], &[]).unwrap_err().error.to_string();
        assert!(text.ends_with("/new") && !text.contains("secret"), "{text}");
    }
}
