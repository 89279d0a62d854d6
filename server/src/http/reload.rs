//! `/-/reload`.

use super::params::NoParams;
use crate::app::App;
use crate::reload;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;

/// Reloads the configuration. The response lists the settings that changed and those that need a restart.
pub async fn reload(State(app): State<Arc<App>>, _: NoParams) -> Response {
    match reload::run(&app.config, &app.security) {
        Ok(reloaded) => {
            let mut text = String::new();
            for (keys, what) in [(reloaded.changed, "changed"), (reloaded.restart, "after a restart")] {
                if !keys.is_empty() {
                    text.push_str(&format!("{what}: {}\n", keys.join(", ")));
                }
            }
            text.into_response()
        }
        // Same wording as Prometheus.
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("failed to reload config: {error:#}\n"))
            .into_response(),
    }
}
