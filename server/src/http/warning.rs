//! Warnings about requests that are served although a part of them has no effect.

use crate::metrics::Metrics;
use axum::http::{Extensions, HeaderValue, header};
use axum::response::Response;
use std::sync::{Arc, OnceLock};

/// A request extension that holds the request's first warning.
#[derive(Clone, Debug, Default)]
pub struct Warning(Arc<OnceLock<(&'static str, String)>>);

impl Warning {
    pub fn of(extensions: &Extensions) -> Warning {
        extensions.get().cloned().unwrap_or_default()
    }

    /// Records a warning. `reason` is a metric label. `text` must be short, and must not quote values, which may be secrets.
    pub fn set(&self, reason: &'static str, text: String) {
        self.0.get_or_init(|| (reason, text));
    }

    pub fn text(&self) -> Option<String> {
        self.0.get().map(|(_, text)| text.clone())
    }

    /// Adds the warning to the response and counts it. Logs only the first warning for each route and reason.
    pub(super) fn report(&self, metrics: &Metrics, route: &'static str, response: &mut Response) {
        let Some((reason, text)) = self.0.get() else { return };
        if metrics.warned(route, reason) == 0 {
            tracing::warn!(route, reason, "{text}");
        }
        let value = HeaderValue::try_from(format!("299 - \"{}\"", text.escape_default()));
        response.headers_mut().append(header::WARNING, value.expect("BUG: escaped text is not ASCII"));
    }
}
