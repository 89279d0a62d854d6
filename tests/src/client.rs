//! An HTTP API client for Sarsen and for the servers that tests compare it with.

use crate::certificates::Issued;
use crate::until::until;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;
use ureq::http::Response as HttpResponse;
use ureq::http::header::{AUTHORIZATION, HeaderValue};
use ureq::middleware::MiddlewareNext;
use ureq::tls::{ClientCert, PemItem, PrivateKey, RootCerts, TlsConfig, parse_pem};
use ureq::{Agent, ResponseExt};

/// A client for one server. Status 500 from Sarsen indicates a bug, so it fails the test even if the caller would retry.
#[derive(Clone)]
pub struct Client {
    agent: Agent,
    base: String,
    is_sarsen: bool,
}

/// An HTTP response with any status.
#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    /// Headers, keyed by lowercase name.
    pub headers: BTreeMap<String, String>,
    pub body: String,
}

/// A sent request whose response has not been read yet.
pub struct Sent(TcpStream);

impl Sent {
    /// Waits for the response. Returns the status and the raw text after the status line.
    pub fn answer(mut self) -> Result<(u16, String), String> {
        let mut answer = vec![];
        self.0.read_to_end(&mut answer).map_err(|error| format!("the answer broke off: {error}"))?;
        let text = String::from_utf8_lossy(&answer).into_owned();
        let (first, rest) = text.split_once("\r\n").ok_or("an empty answer")?;
        let status = first.split(' ').nth(1).and_then(|status| status.parse().ok());
        Ok((status.ok_or_else(|| format!("{first:?} is no status line"))?, rest.to_owned()))
    }
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(&name.to_ascii_lowercase()).map(String::as_str)
    }

    /// Parses the body as JSON. Panics if it is invalid.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("no JSON ({error}): {}", self.body))
    }
}

pub type LabelSet = BTreeMap<String, String>;

/// A query result: the points (seconds, value) of each series. A scalar is a series without labels.
pub type Matrix = BTreeMap<LabelSet, Vec<(f64, f64)>>;

fn config(timeout: Option<Duration>) -> ureq::config::ConfigBuilder<ureq::typestate::AgentScope> {
    Agent::config_builder()
        .user_agent("Prometheus/3.5.0")
        .http_status_as_error(false)
        .timeout_global(timeout)
        .proxy(None)
        .max_redirects(0)
}

impl Client {
    /// Creates a client for `port` on 127.0.0.1.
    pub fn new(port: u16) -> Client {
        Client::at(&format!("127.0.0.1:{port}"))
    }

    /// Returns the server's base URL.
    pub fn url(&self) -> &str {
        &self.base
    }

    /// Creates a client for the server at `host:port`.
    pub fn at(address: &str) -> Client {
        Client::within(address, Duration::from_secs(60))
    }

    /// Like [`Client::at`], with a custom request timeout.
    pub fn within(address: &str, timeout: Duration) -> Client {
        Client {
            agent: config(Some(timeout)).build().new_agent(),
            base: format!("http://{address}"),
            is_sarsen: true,
        }
    }

    /// Like [`Client::at`], for another program, which may answer 500 while it starts.
    pub fn foreign(address: &str) -> Client {
        Client { is_sarsen: false, ..Client::at(address) }
    }

    /// Returns a client for the series of one namespace.
    pub fn in_namespace(&self, name: &str) -> Client {
        Client { base: format!("{}/ns/{name}", self.base), ..self.clone() }
    }

    /// Returns a TLS client for the same server that trusts the PEM certificates in `trusted`. It presents the client
    /// certificate `own` and the `Authorization` header, if given.
    pub fn secured(&self, trusted: &str, own: Option<&Issued>, authorization: Option<&str>) -> Client {
        let certificates = |pem: &str| -> Vec<_> {
            let certificate = |item| if let Ok(PemItem::Certificate(one)) = item { Some(one) } else { None };
            parse_pem(pem.as_bytes()).filter_map(certificate).collect()
        };
        let own = own.map(|own| {
            ClientCert::new_with_certs(
                &certificates(&own.certificate),
                PrivateKey::from_pem(own.key.as_bytes()).expect("a key"),
            )
        });
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(tls_provider().into())
            .root_certs(RootCerts::new_with_certs(&certificates(trusted)))
            .client_cert(own);
        let header =
            authorization.map(|value| (AUTHORIZATION, value.parse::<HeaderValue>().expect("a header")));
        let authorize = move |mut request: ureq::http::Request<ureq::SendBody>, next: MiddlewareNext| {
            request.headers_mut().extend(header.clone());
            next.handle(request)
        };
        let config =
            config(self.agent.config().timeouts().global).tls_config(tls.build()).middleware(authorize);
        Client { agent: config.build().new_agent(), base: self.base.replace("http:", "https:"), ..*self }
    }

    /// Waits until the node's condition `word` is present (`is_so`) or absent. Returns its message, if present.
    pub fn await_condition(&self, word: &str, is_so: bool) -> String {
        until(&format!("{word} to be {is_so}"), crate::process::BOUND, || {
            let all = self.get("/-/ready")?.json()["conditions"].take();
            let found = all.as_array().into_iter().flatten().find(|one| one["condition"] == word);
            let text = found.and_then(|one| one["text"].as_str()).unwrap_or_default();
            if found.is_some() == is_so { Ok(text.to_owned()) } else { Err(all.to_string()) }
        })
    }

    /// Returns the server's base URL.
    pub fn base(&self) -> &str {
        &self.base
    }

    /// Sends a GET request; `path` may include a query string. Returns `Err` if no response arrives.
    pub fn get(&self, path: &str) -> Result<Response, String> {
        self.answer(self.agent.get(format!("{}{path}", self.base)).call())
    }

    /// Returns whether a GET request for `path` gets status 200.
    pub fn is_ok(&self, path: &str) -> bool {
        self.get(path).is_ok_and(|response| response.status == 200)
    }

    /// Sends a request with the given method and headers.
    pub fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response, String> {
        let mut request = ureq::http::Request::builder().method(method).uri(format!("{}{path}", self.base));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(body).map_err(|error| error.to_string())?;
        self.answer(self.agent.run(request))
    }

    /// Sends a POST request and returns the status and the binary response body.
    pub fn post_bytes(&self, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String> {
        let answer = self.agent.post(format!("{}{path}", self.base)).send(body);
        let mut answer = answer.map_err(|error| error.to_string())?;
        let body = answer.body_mut().with_config().limit(1 << 30).read_to_vec();
        Ok((answer.status().as_u16(), body.map_err(|error| error.to_string())?))
    }

    /// Sends a POST request and writes the whole body before reading, even if the server responds early. Returns the
    /// status and the raw text after the status line.
    pub fn send_until_answered(
        &self,
        path: &str,
        headers: &str,
        body: &[u8],
    ) -> Result<(u16, String), String> {
        self.begin("POST", path, &format!("{headers}\r\n"), body)?.answer()
    }

    /// Writes a complete request without waiting for the response. Each line of `headers` must end with CRLF.
    pub fn begin(&self, method: &str, path: &str, headers: &str, body: &[u8]) -> Result<Sent, String> {
        let address = self.base.trim_start_matches("http://");
        let mut stream = TcpStream::connect(address).map_err(|error| error.to_string())?;
        let bound = Some(Duration::from_secs(60));
        stream
            .set_read_timeout(bound)
            .and_then(|()| stream.set_write_timeout(bound))
            .expect("a time is no zero");
        let head =
            format!("{method} {path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {}\r\n", body.len());
        // Behave like a simple client: write everything before reading, and treat a failed write as an error.
        let head = format!("{head}Connection: close\r\n{headers}\r\n");
        stream
            .write_all(head.as_bytes())
            .and_then(|()| stream.write_all(body))
            .map_err(|error| format!("the request could not be written: {error}"))?;
        Ok(Sent(stream))
    }

    /// Flushes the head to blocks. The node then counts as shutting down until it is restarted.
    pub fn drain(&self) {
        let drained = self.get("/drain").expect("an answer");
        assert_eq!(drained.status, 200, "{drained:?}");
    }

    /// Sets the retention of the default namespace.
    pub fn retain(&self, retention: &str) {
        let body = format!("{{\"default\":{{\"retention\":\"{retention}\"}}}}");
        let (path, kind) = ("/api/v1/admin/namespaces?dry_run=false", ("Content-Type", "application/json"));
        let answer = self.send("POST", path, &[kind], body.as_bytes()).expect("an answer");
        assert_eq!(answer.status, 200, "{answer:?}");
    }

    /// Sends a form in a POST request.
    pub fn form(&self, path: &str, fields: &[(&str, &str)]) -> Result<Response, String> {
        self.answer(self.agent.post(format!("{}{path}", self.base)).send_form(fields.iter().copied()))
    }

    /// Posts a form and returns the `data` field of a successful response. `Err` describes any other outcome.
    pub fn data(&self, path: &str, fields: &[(&str, &str)]) -> Result<Value, String> {
        let response = self.form(path, fields)?;
        let mut json: Value = serde_json::from_str(&response.body)
            .map_err(|error| format!("{} with no JSON ({error}): {}", response.status, response.body))?;
        if response.status != 200 || json["status"] != "success" {
            return Err(format!("{}: {}", response.status, response.body));
        }
        Ok(json["data"].take())
    }

    /// Runs an instant query at `time`, in seconds.
    pub fn instant(&self, query: &str, time: f64) -> Result<Matrix, String> {
        matrix(&self.data("/api/v1/query", &[("query", query), ("time", &seconds(time))])?)
    }

    /// Like [`Client::instant`], with extra URL parameters.
    pub fn instant_with(&self, query: &str, time: f64, parameters: &str) -> Result<Matrix, String> {
        let path = format!("/api/v1/query?{parameters}");
        matrix(&self.data(&path, &[("query", query), ("time", &seconds(time))])?)
    }

    /// Runs a range query. The times and the step are in seconds.
    pub fn range(&self, query: &str, start: f64, end: f64, step: f64) -> Result<Matrix, String> {
        let (start, end, step) = (seconds(start), seconds(end), step.to_string());
        let fields = [("query", query), ("start", &*start), ("end", &*end), ("step", &*step)];
        matrix(&self.data("/api/v1/query_range", &fields)?)
    }

    fn answer(&self, result: Result<HttpResponse<ureq::Body>, ureq::Error>) -> Result<Response, String> {
        let mut response = result.map_err(|error| error.to_string())?;
        let headers = response
            .headers()
            .iter()
            .map(|(name, value)| {
                (name.as_str().to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned())
            })
            .collect();
        let body = response
            .body_mut()
            .with_config()
            .limit(1 << 30)
            .read_to_vec()
            .map_err(|error| error.to_string())?;
        let (status, body) = (response.status().as_u16(), String::from_utf8_lossy(&body).into_owned());
        // As in Prometheus, a reload returns 500 for an invalid configuration.
        let uri = response.get_uri();
        assert!(status != 500 || !self.is_sarsen || uri.path() == "/-/reload", "{uri} answered 500: {body}");
        Ok(Response { status, headers, body })
    }
}

/// Formats seconds with the API's millisecond resolution.
fn seconds(time: f64) -> String {
    format!("{time:.3}")
}

fn matrix(data: &Value) -> Result<Matrix, String> {
    let strange = || format!("an answer of a kind that is not expected: {data}");
    let result = &data["result"];
    let mut matrix = Matrix::new();
    match data["resultType"].as_str() {
        Some("scalar") => {
            matrix.insert(LabelSet::new(), vec![point(result).ok_or_else(strange)?]);
        }
        Some("vector" | "matrix") => {
            for series in result.as_array().ok_or_else(strange)? {
                let labels = labels(&series["metric"]).ok_or_else(strange)?;
                let values = series["values"].as_array().map(Vec::as_slice);
                let values = values.unwrap_or(std::slice::from_ref(&series["value"]));
                let points: Option<Vec<_>> = values.iter().map(point).collect();
                if matrix.insert(labels, points.ok_or_else(strange)?).is_some() {
                    return Err(format!("a label set occurs twice: {data}"));
                }
            }
        }
        _ => return Err(strange()),
    }
    Ok(matrix)
}

fn labels(metric: &Value) -> Option<LabelSet> {
    metric.as_object()?.iter().map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
}

fn point(value: &Value) -> Option<(f64, f64)> {
    Some((value.get(0)?.as_f64()?, number(value.get(1)?.as_str()?)?))
}

/// Parses a sample value in the API's format.
fn number(text: &str) -> Option<f64> {
    match text {
        "+Inf" => Some(f64::INFINITY),
        "-Inf" => Some(f64::NEG_INFINITY),
        text => text.parse().ok(),
    }
}

/// Returns the cryptographic algorithms for TLS.
#[expect(deprecated, reason = "ring has no post-quantum algorithms, but is the one provider of the build")]
pub fn tls_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
