//! Middleware that runs before routing: path normalization, `/ns/NAME`, CORS, `OPTIONS` and `HEAD`.
//!
//! Any page that a user visits can make the browser send requests to the user's machine and to hosts reachable from it,
//! with stored passwords attached. Only the page's origin distinguishes such a request from a legitimate one. Pages
//! from an origin that is not in `http_cors_origins` can therefore neither read (no CORS headers) nor write (403).

use super::attempt::Attempt;
use super::error::{ApiError, Kind};
use super::namespace::split_path;
use super::target::{LINE_BYTES_MAX, LongQuery, clean};
use crate::app::App;
use crate::config::Origins;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use std::borrow::Cow;
use std::sync::Arc;

/// Returns whether `path` is an endpoint that can modify data or settings.
fn writes(path: &str) -> bool {
    [
        "/api/v1/write",
        "/api/v1/push",
        "/api/v1/prom/",
        "/api/v1/import",
        "/api/v1/otlp/",
        "/otlp/",
        "/opentelemetry/",
        "/v1/metrics",
        "/write",
        "/api/v2/",
        "/influx/",
        "/api/v1/influxdb/",
        "/api/v1/admin/",
        "/metrics/",
        "/config/",
        "/prometheus/config/",
        "/-/reload",
        "/drain",
    ]
    .iter()
    .any(|prefix| path.starts_with(prefix))
}

/// Detects a browser by two headers that a page cannot remove. Both are needed, because PowerShell also sends the
/// first and Node.js the second.
fn is_browser(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
        && headers.contains_key(header::ACCEPT_LANGUAGE)
}

/// Responds directly or passes the request to the router, and then adds the CORS and configured response headers.
pub async fn run(State(app): State<Arc<App>>, mut request: Request<Body>, next: Next) -> Response {
    if let Some(LongQuery(None)) = request.extensions().get() {
        let text =
            format!("the URL is longer than {LINE_BYTES_MAX} bytes; send the parameters as a form in a POST");
        return ApiError { status: Some(StatusCode::URI_TOO_LONG), ..ApiError::bad_data(text) }
            .into_response();
    }
    let attempt = Attempt::begin(&mut request);
    // This prefix is also the beginning of Mimir's own routes, which differ from the others.
    let prefix = Some(app.config.http_path_prefix.text())
        .filter(|prefix| *prefix != "prometheus" || !request.uri().path().starts_with("/prometheus/config/"));
    let mut path = clean(request.uri().path(), prefix.unwrap_or_default());
    let mut namespace = None;
    if let Some((name, route)) = split_path(&path) {
        // The links of the web page are relative.
        if route == "/"
            && let Some((_, last)) = request.uri().path().rsplit_once('/')
            && !last.is_empty()
            && last.is_ascii()
        {
            return Redirect::temporary(&format!("./{last}/")).into_response();
        }
        (namespace, path) = (Some(name), Cow::Owned(route.to_owned()));
    }
    // M3 has Graphite's routes below this prefix.
    if let Some(route) = path.strip_prefix("/api/v1").filter(|route| route.starts_with("/graphite/")) {
        path = Cow::Owned(route.to_owned());
    }
    if let Cow::Owned(path) = path {
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        // Cannot fail: the URI was valid, and only slashes and prefixes were removed.
        *request.uri_mut() = format!("{path}{query}").parse().expect("BUG: invalid path");
    }
    if let Some(name) = namespace {
        request.extensions_mut().insert(name);
    }
    let cors = Cors::of(request.headers(), &app.config.http_cors_origins);
    let path = request.uri().path();
    let mut response = match *request.method() {
        Method::OPTIONS if path.starts_with("/api/v1/") || path.starts_with("/graphite/") => {
            StatusCode::NO_CONTENT.into_response()
        }
        // Prometheus supports HEAD only for the health probes. Elsewhere it would run a query and discard the result.
        Method::HEAD if !path.starts_with("/-/") && !path.ends_with("/ping") => {
            StatusCode::METHOD_NOT_ALLOWED.into_response()
        }
        Method::GET if path == "/drain" && is_browser(request.headers()) => {
            let text = "a browser must POST /drain, because any web page can trigger a GET without revealing its origin";
            ApiError::new(Kind::Forbidden, text).into_response()
        }
        Method::GET if let Some(to) = super::page::of_prometheus(request.uri(), request.headers()) => {
            Redirect::to(&to).into_response()
        }
        _ => match &cors {
            Cors::Foreign(origin) if writes(path) => {
                let text = format!(
                    "a web page from {origin:?} may not write to this node; list its origin in `http_cors_origins` to allow it"
                );
                let forbidden = Some(StatusCode::FORBIDDEN);
                ApiError { status: forbidden, ..ApiError::bad_data(text) }.into_response()
            }
            _ => {
                let response = next.run(request).await;
                if let Some(attempt) = attempt {
                    attempt.finish(&app, &response).await;
                }
                response
            }
        },
    };
    if let Cors::Allowed(origin) = cors {
        let headers = response.headers_mut();
        for (name, value) in [
            (header::ACCESS_CONTROL_ALLOW_HEADERS, "Accept, Authorization, Content-Type, Origin"),
            (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, OPTIONS"),
            (header::ACCESS_CONTROL_EXPOSE_HEADERS, "Date"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        headers.append(header::VARY, HeaderValue::from_static("Origin"));
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
    if response.status() == StatusCode::METHOD_NOT_ALLOWED {
        let (parts, _) = response.into_parts();
        response = Response::from_parts(parts, Body::from("Method Not Allowed\n"));
        let text = HeaderValue::from_static("text/plain; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, text);
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    response.headers_mut().extend(app.security.web().headers.clone());
    response
}

/// Classification of a request's `Origin` header.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Cors {
    /// No `Origin` header, or the same origin as this node.
    Own,
    /// An allowed origin. Holds the value for `Access-Control-Allow-Origin`.
    Allowed(HeaderValue),
    Foreign(HeaderValue),
}

impl Cors {
    fn of(headers: &HeaderMap, allowed: &Origins) -> Cors {
        let Some(origin) = headers.get(header::ORIGIN) else { return Cors::Own };
        let text = origin.to_str().unwrap_or_default();
        match allowed {
            Origins::All => return Cors::Allowed(HeaderValue::from_static("*")),
            Origins::Listed(list) if list.iter().any(|o| o.eq_ignore_ascii_case(text)) => {
                return Cors::Allowed(origin.clone());
            }
            Origins::Listed(_) => {}
        }
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        match text.split_once("://") {
            Some((_, authority)) if Some(authority) == host => Cors::Own,
            _ => Cors::Foreign(origin.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Setting;

    #[test]
    fn an_origin_is_own_listed_or_foreign() {
        let of = |origin: Option<&str>, allowed: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, HeaderValue::from_static("localhost:7420"));
            if let Some(origin) = origin {
                headers.insert(header::ORIGIN, origin.parse().unwrap());
            }
            Cors::of(&headers, &Origins::parse(allowed).unwrap())
        };
        let value = HeaderValue::from_static;
        assert_eq!(of(None, "none"), Cors::Own);
        assert_eq!(of(Some("http://localhost:7420"), "none"), Cors::Own);
        assert_eq!(of(Some("http://localhost:80"), "none"), Cors::Foreign(value("http://localhost:80")));
        assert_eq!(of(Some("null"), "none"), Cors::Foreign(value("null")));
        let list = "https://a.example, https://b.example:8443";
        assert_eq!(of(Some("https://b.example:8443"), list), Cors::Allowed(value("https://b.example:8443")));
        assert_eq!(of(Some("https://xa.example"), list), Cors::Foreign(value("https://xa.example")));
        assert_eq!(of(Some("https://c.example"), "*"), Cors::Allowed(value("*")));
    }
}
