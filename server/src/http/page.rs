//! Serves the web UI. Its files are built by `cargo xtask ui`, checked in compressed, and embedded in the binary.

use super::gzip;
use axum::extract::Path;
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri, header};
use axum::response::{Html, IntoResponse, Response};
use flate2::read::GzDecoder;

const HTML: &str = include_str!("../../../ui/index.html");

/// Name, content type and gzipped content.
static FILES: [(&str, &str, &[u8]); 4] = [
    ("app.js", "text/javascript; charset=utf-8", include_bytes!("../../../ui/dist/app.js.gz")),
    ("app.css", "text/css; charset=utf-8", include_bytes!("../../../ui/dist/app.css.gz")),
    ("icon.svg", "image/svg+xml", include_bytes!("../../../ui/dist/icon.svg.gz")),
    ("licenses.txt", "text/plain; charset=utf-8", include_bytes!("../../../ui/dist/licenses.txt.gz")),
];

const HEADERS: [(HeaderName, &str); 3] = [
    // Forbid framing, to prevent clickjacking.
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // Browsers revalidate on every load, so an upgrade takes effect immediately.
    (header::CACHE_CONTROL, "no-cache"),
];

/// Returns whether the `Accept` header explicitly lists HTML, as it does for browsers.
pub fn is_accepted(headers: &HeaderMap) -> bool {
    headers
        .get(header::ACCEPT)
        .and_then(|accept| accept.to_str().ok())
        .is_some_and(|accept| accept.contains("text/html"))
}

/// Returns the HTML page. Links are relative by default, for proxies that strip their own prefix. With
/// `http_path_prefix` they are absolute, because relative links break if the URL has no trailing slash.
pub fn html(prefix: &str) -> Response {
    let base = match prefix {
        "" => "./".to_owned(),
        prefix => format!("/{}/", prefix.replace('&', "&amp;").replace('"', "&quot;")),
    };
    (HEADERS, Html(HTML.replace("./", &base))).into_response()
}

/// Returns the relative address of the page that replaces one of Prometheus's.
pub fn of_prometheus(uri: &Uri, headers: &HeaderMap) -> Option<String> {
    let query = uri.query().unwrap_or_default();
    match uri.path() {
        "/alerts" | "/rules" => Some("./#/alerts".to_owned()),
        "/config" | "/flags" => Some("./#/configuration".to_owned()),
        // It is also a route of InfluxDB.
        "/query" if query.is_empty() && is_accepted(headers) || query.starts_with("g0.") => {
            Some(format!("./graph?{query}"))
        }
        _ => None,
    }
}

/// `GET /ui/{file}`
pub async fn file(Path(name): Path<String>, request: HeaderMap) -> Response {
    let Some(&(_, content_type, compressed)) = FILES.iter().find(|file| file.0 == name) else {
        return (StatusCode::NOT_FOUND, "404 page not found\n").into_response();
    };
    // Use the gzip trailer, which holds the content's checksum and length, as the ETag.
    let trailer = compressed.last_chunk().expect("BUG: a file of the page is not gzip");
    let tag = format!("W/\"{:x}\"", u64::from_le_bytes(*trailer));
    let body = if request.get(header::IF_NONE_MATCH).is_some_and(|known| *known == tag) {
        StatusCode::NOT_MODIFIED.into_response()
    } else if gzip::accepted(&request) {
        ([(header::CONTENT_ENCODING, "gzip")], compressed).into_response()
    } else {
        let text = std::io::read_to_string(GzDecoder::new(compressed));
        text.expect("BUG: a file of the page is not gzip").into_response()
    };
    let own = [(header::CONTENT_TYPE, content_type), (header::ETAG, &tag), (header::VARY, "Accept-Encoding")];
    (HEADERS, own, body).into_response()
}
