//! Rule and alert endpoints. Sarsen evaluates no rules, so the lists are empty, but parameters are still validated.

use super::endpoint::Context;
use super::error::ApiError;
use super::json::{raw_data, raw_success};
use super::params::Params;
use axum::response::Response;

/// `/api/v1/rules`
pub fn rules(context: &Context, params: &Params) -> Result<Vec<u8>, ApiError> {
    if let Some(kind) =
        params.get("type").map(str::to_lowercase).filter(|kind| kind != "alert" && kind != "record")
    {
        return Err(ApiError::parameter("type", format_args!("not supported value {kind:?}")));
    }
    params.flag("exclude_alerts")?;
    params.selectors(context.account())?;
    let limit = params.int("group_limit").map_err(|why| {
        ApiError::parameter("group_limit", format_args!("group_limit needs to be a valid number: {why}"))
    })?;
    match (limit, params.get("group_next_token")) {
        (Some(..=0), _) => Err(ApiError::parameter("group_limit", "group_limit needs to be greater than 0")),
        (None, Some(_)) => {
            let text = "group_limit needs to be present in order to paginate over the groups";
            Err(ApiError::parameter("group_next_token", text))
        }
        (Some(_), Some(token)) => {
            let text = format_args!("invalid group_next_token '{token}'. were rule groups changed?");
            Err(ApiError::parameter("group_next_token", text))
        }
        (_, None) => Ok(raw_success("{\"groups\":[]}")),
    }
}

/// `/api/v1/alerts`
pub async fn alerts() -> Response {
    raw_data("{\"alerts\":[]}")
}

/// `/api/v1/alertmanagers`
pub async fn alertmanagers() -> Response {
    raw_data("{\"activeAlertmanagers\":[],\"droppedAlertmanagers\":[]}")
}
