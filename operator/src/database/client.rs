//! A client for the database's admin API. Each request goes to one pod's IP address and has a timeout.

use super::access::{SecretNames, Sessions};
use crate::render::HTTP_PORT;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Method, Request, StatusCode, header};
use k8s_openapi::api::core::v1::{Pod, Secret};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Default request timeout.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum response size in bytes. It is large enough for the placement of 65,536 shards.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The reason that a request to the database failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No complete response was received.
    #[error("{url}: {source}")]
    Unreachable { url: String, source: Box<dyn std::error::Error + Send + Sync> },
    /// The node responded with an error status.
    #[error("{url}: {status}: {message}")]
    Refused {
        url: String,
        status: StatusCode,
        /// The error message from the response.
        message: String,
    },
    /// There is no ready node to send the request to.
    #[error("no database node is reachable: its pods are not running or not ready")]
    NoReadyNode,
    /// The response cannot be parsed.
    #[error("{url}: invalid response: {what}")]
    InvalidResponse { url: String, what: String },
}

/// The `data` field of a response, or an error.
pub type ApiResult = Result<Value, Error>;

impl Error {
    /// Returns whether the request may succeed on another node. This node is unreachable, cannot commit changes, or has
    /// not loaded a new token yet.
    fn is_node_specific(&self) -> bool {
        match self {
            Error::Unreachable { .. } => true,
            Error::Refused { status, .. } => {
                matches!(*status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::UNAUTHORIZED)
            }
            Error::NoReadyNode | Error::InvalidResponse { .. } => false,
        }
    }
}

/// A client for database nodes. It is cheap to clone, and clones share their connection pools.
#[derive(Clone)]
pub struct Client {
    sessions: Arc<Sessions>,
    /// The Secrets that each pod mounts, by IP address.
    secret_names: BTreeMap<String, SecretNames>,
    port: u16,
    timeout: Duration,
}

impl Client {
    /// Creates a client that reads its credentials through `secrets`.
    pub fn new(secrets: kube::Api<Secret>) -> Client {
        Client {
            sessions: Sessions::new(secrets).into(),
            secret_names: BTreeMap::new(),
            port: HTTP_PORT,
            timeout: TIMEOUT,
        }
    }

    /// Returns a clone that uses the credentials and TLS settings of `pods`.
    pub fn of(&self, pods: &[Arc<Pod>]) -> Client {
        let protected = |pod: &Arc<Pod>| Some((pod.status.as_ref()?.pod_ip.clone()?, SecretNames::of(pod)?));
        Client { secret_names: pods.iter().filter_map(protected).collect(), ..self.clone() }
    }

    /// Sets the request timeout.
    pub fn with_timeout(self, timeout: Duration) -> Client {
        Client { timeout, ..self }
    }

    /// Tries each node in turn until one handles the request. Any node forwards changes to the leader. The request must
    /// be idempotent, because a node that did not respond may have executed it.
    pub async fn any<'a>(
        &self,
        ips: impl IntoIterator<Item = &'a str>,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> ApiResult {
        let body = body.map_or_else(Bytes::new, |body| body.to_string().into());
        let mut last = Error::NoReadyNode;
        for ip in ips {
            match self.send(method.clone(), ip, path, body.clone()).await {
                Err(error) if error.is_node_specific() => last = error,
                response => return response,
            }
        }
        Err(last)
    }

    pub async fn get(&self, ip: &str, path: &str) -> ApiResult {
        self.send(Method::GET, ip, path, Bytes::new()).await
    }

    /// Sends a `POST` request with a JSON body.
    pub async fn post(&self, ip: &str, path: &str, body: &Value) -> ApiResult {
        self.send(Method::POST, ip, path, body.to_string().into()).await
    }

    async fn send(&self, method: Method, ip: &str, path: &str, body: Bytes) -> ApiResult {
        let response = self.exchange(method, ip, path, body).await;
        if let Err(
            error @ (Error::Unreachable { .. } | Error::Refused { status: StatusCode::UNAUTHORIZED, .. }),
        ) = &response
            && self.secret_names.get(ip).is_some_and(|protection| self.sessions.invalidate(protection))
        {
            tracing::info!(%error, "a request to a node failed; reloading its Secrets");
        }
        response
    }

    async fn exchange(&self, method: Method, ip: &str, path: &str, body: Bytes) -> ApiResult {
        let protection = self.secret_names.get(ip);
        let scheme =
            if protection.is_some_and(|protection| protection.tls.is_some()) { "https" } else { "http" };
        let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
        let url = format!("{scheme}://{host}:{}{path}", self.port);
        let unreachable = |source: Box<dyn std::error::Error + Send + Sync>| Error::Unreachable {
            url: url.clone(),
            source,
        };
        let session = self.sessions.get(protection).await.map_err(|error| {
            tracing::warn!(%error, "cannot load the credentials for a node");
            unreachable(error.into())
        })?;
        let mut request = Request::builder();
        if let Some(token) = &session.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request
            .method(method)
            .uri(&url)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, concat!("sarsen-operator/", env!("CARGO_PKG_VERSION")))
            .body(Full::new(body))
            .map_err(|error| unreachable(error.into()))?;
        let exchange = async {
            let response = session.http.request(request).await;
            // Include the error's sources, which explain certificate problems.
            let response =
                response.map_err(|error| unreachable(format!("{:#}", anyhow::Error::new(error)).into()))?;
            let status = response.status();
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
                .collect()
                .await
                .map_err(unreachable)?;
            Ok((status, body.to_bytes()))
        };
        let answer = tokio::time::timeout(self.timeout, exchange).await;
        let (status, body) =
            answer.map_err(|_| unreachable(format!("no response within {:?}", self.timeout).into()))??;
        super::response::parse_response(&url, status, &body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Response;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use serde_json::json;
    use std::assert_matches;
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::net::TcpListener;

    /// A timeout that should never expire, for tests that are not about timeouts.
    const LONG: Duration = Duration::from_secs(60);

    /// Starts a mock node on `127.0.0.{number}` that sends a fixed response. Returns its port, its IP address and a
    /// request counter.
    async fn node(
        number: u8,
        port: u16,
        status: u16,
        body: impl Into<Bytes>,
    ) -> (u16, String, Arc<AtomicUsize>) {
        let ip = format!("127.0.0.{number}");
        let listener = TcpListener::bind((ip.as_str(), port)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (asked, body) = (Arc::new(AtomicUsize::new(0)), body.into());
        let counted = asked.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (body, counted) = (body.clone(), counted.clone());
                let answer = service_fn(move |_| {
                    counted.fetch_add(1, Ordering::Relaxed);
                    let response = Response::builder().status(status).body(Full::new(body.clone()));
                    async move { Ok::<_, Infallible>(response.unwrap()) }
                });
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), answer),
                );
            }
        });
        (port, ip, asked)
    }

    fn client(port: u16, timeout: Duration) -> Client {
        // The Kubernetes client is never used, because the mock nodes need no Secrets.
        let unused = kube::Config::new(format!("http://127.0.0.1:{port}").parse().unwrap());
        Client { port, timeout, ..Client::new(kube::Api::default_namespaced(unused.try_into().unwrap())) }
    }

    #[tokio::test]
    async fn an_answer_is_its_data_and_a_refusal_its_text() {
        let (port, ip, _) = node(1, 0, 200, r#"{"status":"success","data":{"epoch":7}}"#).await;
        assert_eq!(client(port, LONG).get(&ip, "/x").await.unwrap(), json!({ "epoch": 7 }));
        let body = r#"{"status":"error","errorType":"conflict","error":"the epoch is 8"}"#;
        let (port, ip, _) = node(1, 0, 409, body).await;
        let error = client(port, LONG).post(&ip, "/x", &json!({})).await.unwrap_err();
        assert_eq!(error.to_string(), format!("http://{ip}:{port}/x: 409 Conflict: the epoch is 8"));
    }

    #[tokio::test]
    async fn a_request_to_an_unresponsive_node_times_out() {
        // The kernel completes the connection even though the listener never accepts it.
        let unreachable = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = unreachable.local_addr().unwrap().port();
        let error = client(port, Duration::from_millis(50)).get("127.0.0.1", "/x").await.unwrap_err();
        assert_matches!(error, Error::Unreachable { .. }, "{error}");
        assert!(error.to_string().contains("no response within 50ms"), "{error}");
        drop(unreachable);
        let error = client(port, LONG).get("127.0.0.1", "/x").await.unwrap_err();
        assert_matches!(error, Error::Unreachable { .. }, "{error}");
    }

    #[tokio::test]
    async fn an_answer_without_end_is_cut_off() {
        let (port, ip, _) = node(1, 0, 200, vec![b' '; RESPONSE_BYTES_MAX + 1]).await;
        let error = client(port, LONG).get(&ip, "/x").await.unwrap_err();
        assert_matches!(error, Error::Unreachable { .. }, "{error}");
    }

    #[tokio::test]
    async fn the_next_one_is_asked_when_one_cannot_and_not_when_it_refuses() {
        let (port, busy, _) = node(1, 0, 503, r#"{"error":"no leader"}"#).await;
        let (_, fine, fine_asked) = node(2, port, 200, r#"{"data":1}"#).await;
        let (_, refuses, _) = node(3, port, 409, r#"{"error":"no"}"#).await;
        let client = client(port, LONG);
        let ask =
            async |ips: &[&str]| client.any(ips.iter().copied(), Method::POST, "/x", Some(&json!({}))).await;
        assert_eq!(ask(&["127.0.0.9", &busy, &fine]).await.unwrap(), json!(1));
        assert_eq!(fine_asked.load(Ordering::Relaxed), 1);
        let refused = ask(&[&refuses, &fine]).await.unwrap_err();
        assert_matches!(refused, Error::Refused { status: StatusCode::CONFLICT, .. }, "{refused}");
        assert_eq!(fine_asked.load(Ordering::Relaxed), 1);
        // The error comes from the last node tried.
        assert!(ask(&[&busy]).await.unwrap_err().to_string().contains("no leader"));
        assert_matches!(ask(&[]).await, Err(Error::NoReadyNode));
    }
}
