//! HTTP client for a node's API.

use crate::profile::Profile;
use anyhow::{Context, bail};
use common::terminal::escaped;
use common::trust;
use serde_json::Value;
use std::time::Duration;

/// Request timeout. Longer than the default query timeout, so that the user sees the node's own timeout error.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Timeout for status requests, which a node serves from memory even when it is busy.
const TIMEOUT_STATUS: Duration = Duration::from_secs(10);

/// The error for valid credentials that may not make a request.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Forbidden(String);

/// Encodes a name for use in a path.
pub fn encode(name: &str) -> String {
    form_urlencoded::byte_serialize(name.as_bytes()).collect::<String>().replace('+', "%20")
}

/// Sends a `GET` to a status endpoint, with a short timeout to detect a frozen node.
pub fn status(url: &str, path: &str) -> anyhow::Result<Value> {
    exchange("GET", url, path, &[], None, TIMEOUT_STATUS)
}

/// Sends a `GET` request and unwraps the response envelope. Prints warnings and infos to standard error.
pub fn get(url: &str, path: &str, params: &[(&str, String)]) -> anyhow::Result<Value> {
    send("GET", url, path, params, None)
}

/// Sends a request with an optional JSON body and unwraps the response envelope.
pub fn send(
    method: &str,
    url: &str,
    path: &str,
    params: &[(&str, String)],
    body: Option<&Value>,
) -> anyhow::Result<Value> {
    exchange(method, url, path, params, body, TIMEOUT)
}

/// Like [`send`], with any timeout.
pub fn exchange(
    method: &str,
    url: &str,
    path: &str,
    params: &[(&str, String)],
    body: Option<&Value>,
    within: Duration,
) -> anyhow::Result<Value> {
    let base = url.trim_end_matches('/');
    if !base.starts_with("http://") && !base.starts_with("https://") {
        bail!("--url {url:?} is not a URL; write it with its scheme, such as http://127.0.0.1:7420");
    }
    let profile = Profile::current();
    let agent = profile.agent(base, within)?;
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(params);
    let query = query.finish();
    let separator = if query.is_empty() { "" } else { "?" };
    let mut request = ureq::http::Request::builder()
        .method(method)
        .uri(format!("{base}{path}{separator}{query}"))
        .header("Content-Type", "application/json")
        .body(body.map(ToString::to_string).unwrap_or_default())
        .with_context(|| format!("--url {url:?} is not a URL"))?;
    if let Some(value) = profile.authorization()? {
        request
            .headers_mut()
            .insert("Authorization", value.parse().context("the bearer token must be one line")?);
    }
    let mut response = agent.run(request).map_err(|error| {
        if let ureq::Error::Io(error) = &error
            && let Some(cause) = trust::explain_io(error)
        {
            return anyhow::anyhow!(
                "no TLS connection to {base}: {cause}. Set SARSEN_CA_FILE to the node's CA, and SARSEN_CERT_FILE and SARSEN_KEY_FILE for a client certificate"
            );
        }
        match error {
            ureq::Error::Timeout(_) => anyhow::anyhow!(
                "{base} did not answer within {} s: the node is frozen, overloaded or unreachable; select another node with --url",
                within.as_secs()
            ),
            error => anyhow::Error::new(error).context(format!(
                "no answer from {base}; is a node running there? Start one with `sarsen server`, or select another with --url"
            )),
        }
    })?;
    let status = response.status();
    if status == ureq::http::StatusCode::NO_CONTENT {
        return Ok(Value::Null);
    }
    let text = response.body_mut().with_config().limit(1 << 32).read_to_string()?;
    let mut body: Value = serde_json::from_str(&text).map_err(|_| {
        anyhow::anyhow!("{base}{path} answered {status} without JSON; is this a Sarsen node of this version?")
    })?;
    for (key, label) in [("warnings", "warning"), ("infos", "info")] {
        for note in body[key].as_array().into_iter().flatten() {
            eprintln!("{label}: {}", escaped(note.as_str().unwrap_or_default()));
        }
    }
    if body["status"] != "success" {
        let kind = body["errorType"].as_str().unwrap_or("error");
        let fix = match kind {
            "unauthorized" => {
                "; set SARSEN_BEARER_TOKEN, or SARSEN_USERNAME and SARSEN_PASSWORD, or use --profile"
            }
            _ => "",
        };
        let message = format!(
            "{} ({kind}, HTTP {}){fix}",
            body["error"].as_str().unwrap_or("unknown"),
            status.as_u16()
        );
        return Err(match kind {
            "forbidden" => Forbidden(message).into(),
            _ => anyhow::Error::msg(message),
        });
    }
    Ok(body["data"].take())
}
