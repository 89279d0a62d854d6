//! The parameters and headers with which other databases restrict a request to some series, or add labels to it.
//!
//! Proxies rely on these to keep users apart, so a read obeys or refuses them.

use super::error::ApiError;
use super::namespace::{self, Addressed, TENANT_HEADERS};
use super::params::{self, Params};
use super::warning::Warning;
use axum::http::request::Parts;
use database::Scope;
use model::{Account, Error, Matcher};
use std::collections::HashSet;
use std::sync::Once;

/// The parameters that make up a [`Scope`].
pub const PARAMS: [&str; 2] = [LABEL, FILTERS];
const LABEL: &str = "extra_label";
const FILTERS: &str = "extra_filters[]";

/// Headers that restrict reads in Grafana Enterprise Metrics and M3.
const RESTRICTING_HEADERS: [&str; 2] = ["x-prom-label-policy", "m3-restrict-by-tags-json"];

/// Returns a header that names a tenant, and has no effect.
pub fn ignored_tenant_header(request: &Parts) -> Option<&str> {
    let mut names =
        request.headers.keys().map(|name| name.as_str()).filter(|name| TENANT_HEADERS.contains(name));
    names.find(|name| *name != namespace::HEADER || !Addressed::of(request).is_by_header)
}

/// Refuses the headers in `refused`, and warns of the others that would restrict series.
///
/// An ignored tenant header is accepted, as in Mimir without multi-tenancy: senders and dashboards that were set up for Mimir
/// always send it, and a sender drops its samples when it is refused.
fn check_headers(request: &Parts, refused: &[&str]) -> Result<(), ApiError> {
    static WARNING: Once = Once::new();
    let names = request.headers.keys().map(|name| name.as_str());
    for name in names.filter(|name| RESTRICTING_HEADERS.contains(name)) {
        let text =
            format!("the header `{name}` is not supported; use the parameter `{LABEL}` or `{FILTERS}`");
        if refused.contains(&name) {
            return Err(ApiError::bad_data(text));
        }
        Warning::of(&request.extensions).set("unsupported_header", text);
    }
    if let Some(header) = ignored_tenant_header(request) {
        WARNING.call_once(|| {
            tracing::warn!(header, "a request names a tenant, but all tenants share the same series; keep them apart with the path prefix /ns/NAME, or `X-Scope-OrgID` and `sarsen ns tenancy`");
        });
    }
    Ok(())
}

/// Returns the `extra_label` parameters as names and values. Fails if there are more than `labels_max`.
fn extra_labels(params: &Params, labels_max: u64) -> Result<Vec<(String, String)>, ApiError> {
    let got = params.all(LABEL).count() as u64;
    if got > labels_max {
        let key = ingest::limits::LABELS_MAX;
        return Err(ApiError::parameter(
            LABEL,
            Error::Limit { what: "extra labels", key, max: labels_max, got },
        ));
    }
    let parse = |text: &str| match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(ApiError::bad_data(format!("{LABEL} must be name=value, got {text:?}"))),
    };
    params.all(LABEL).map(parse).collect()
}

/// Returns the scope of a write, which sets `labels` and `extra_label` on every series. The last value of a name wins.
pub fn of_write(
    params: &Params,
    request: &Parts,
    mut labels: Vec<(String, String)>,
    labels_max: u64,
) -> Result<Scope, ApiError> {
    check_headers(request, &[])?;
    if labels.len() as u64 > labels_max {
        let (what, key, got) = ("labels in the path", ingest::limits::LABELS_MAX, labels.len() as u64);
        return Err(ApiError::bad_data(Error::Limit { what, key, max: labels_max, got }.to_string()));
    }
    for (name, value) in extra_labels(params, labels_max)? {
        labels.retain(|(other, _)| *other != name);
        labels.push((name, value));
    }
    Ok(Scope { namespace: Addressed::of(request).namespace()?, labels, ..Scope::default() })
}

/// Returns the scope of a read or deletion, still without its [`filters`]. Refuses names similar to [`PARAMS`], because
/// a typo would expose all series.
pub fn of_read(params: &Params, request: &Parts, labels_max: u64) -> Result<Scope, ApiError> {
    check_headers(request, &RESTRICTING_HEADERS)?;
    let is_similar = |name: &str| name.get(..5).is_some_and(|start| start.eq_ignore_ascii_case("extra"));
    if let Some(name) = params.names().find(|name| is_similar(name) && !params::is_among(name, &PARAMS)) {
        return Err(params::unknown(name, &PARAMS));
    }
    let namespace = Addressed::of(request).namespace()?;
    Ok(Scope { namespace, labels: extra_labels(params, labels_max)?, ..Scope::default() })
}

pub fn has_filters(params: &Params) -> bool {
    params.has(FILTERS)
}

/// Compiles the filters of a read. That can take long, so it is done inside the query gate.
pub fn filters(params: &Params, account: &Account) -> Result<Vec<Vec<Matcher>>, ApiError> {
    let filters = params.selector_texts(FILTERS)?.map(|text| params::filter(text, account));
    filters.collect::<Result<_, _>>().map_err(|error| error.in_parameter(FILTERS))
}

/// Refuses a body that adds filters to those in the URL. Filters are alternatives, so a client could otherwise see
/// more than the proxy that set the URL allows.
pub fn refuse_widening(url: &Params, body: &Params) -> Result<(), ApiError> {
    let allowed: HashSet<&str> = url.all(FILTERS).collect();
    match allowed.is_empty() || body.all(FILTERS).all(|filter| allowed.contains(filter)) {
        true => Ok(()),
        false => Err(ApiError::parameter(
            FILTERS,
            "the URL and the body have different filters; give them in one place",
        )),
    }
}
