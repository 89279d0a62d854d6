//! Collects a request's parameters from its URL and its form body.

use super::body::{self, Bounds};
use super::error::ApiError;
use super::params::Params;
use super::target;
use crate::app::App;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, header};

/// Returns the parameters from the URL and, for POST and PUT, the form body. As in Go, other body types are ignored.
pub async fn params(app: &App, parts: &Parts, body: Body) -> Result<Params, ApiError> {
    let mut form = Vec::new();
    if parts.method == Method::POST || parts.method == Method::PUT {
        let limits = &app.config.limits;
        let bounds = Bounds {
            bytes_max: limits.query_form_bytes_max.0,
            key: "limits.query_form_bytes_max",
            rate_min: limits.body_rate_min.0,
            memory: None,
        };
        body::receive(&parts.headers, body, &mut form, bounds).await?;
        let kind = parts.headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
        let media = kind.unwrap_or_default().split(';').next().unwrap_or_default().trim();
        if media.eq_ignore_ascii_case("multipart/form-data") {
            form = unfolded(kind.unwrap_or_default(), form).await?;
        } else if !media.eq_ignore_ascii_case("application/x-www-form-urlencoded") {
            form.clear();
        }
    }
    Ok(Params::new(target::query(&parts.extensions, &parts.uri), &form))
}

/// Converts a multipart form, as sent by `curl -F`, to a URL-encoded form.
async fn unfolded(kind: &str, body: Vec<u8>) -> Result<Vec<u8>, ApiError> {
    let wrong = |error: multer::Error| ApiError::bad_data(format!("the form cannot be read: {error}"));
    let boundary = multer::parse_boundary(kind).map_err(wrong)?;
    let mut parts = multer::Multipart::with_reader(&body[..], boundary);
    let mut pairs = Vec::new();
    while let Some(part) = parts.next_field().await.map_err(wrong)? {
        let name = part.name().unwrap_or_default().to_owned();
        pairs.push((name, part.text().await.map_err(wrong)?));
    }
    Ok(form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish().into_bytes())
}
