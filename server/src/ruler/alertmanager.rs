//! A client of Alertmanager's HTTP API.

use crate::config::Config;
use anyhow::Context;
use cli::profile::Profile;
use common::time::print_rfc3339;
use model::Labels;
use model::labels::Quoted;
use rules::Notification;
use rules::ruler::{Alertmanager, Undelivered};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a list of active alerts.
const LIST_BYTES_MAX: u64 = 16 << 20;

pub(super) struct Client {
    agent: ureq::Agent,
    authorization: Option<String>,
    url: String,
}

impl Client {
    pub fn new(config: &Config, url: &str) -> anyhow::Result<Client> {
        let path = config.alertmanager_config_file.0.as_deref();
        let profile =
            path.map(Profile::read).transpose().context("`alertmanager_config_file`")?.unwrap_or_default();
        // A redirect turns a POST into a GET, whose success would count as a delivery.
        let options = ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).max_redirects(0);
        Ok(Client {
            agent: profile.agent_with(url, options)?,
            authorization: profile.authorization()?,
            url: url.to_owned(),
        })
    }

    /// Returns the status and the body of the response.
    fn exchange(&self, method: &str, url: &str, body: String) -> anyhow::Result<(u16, String)> {
        let mut request =
            ureq::http::Request::builder().method(method).uri(url).header("Content-Type", "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        let mut response = self.agent.run(request.body(body)?)?;
        if let Some(location) =
            response.headers().get("Location").filter(|_| response.status().is_redirection())
        {
            anyhow::bail!(
                "redirected to {location:?}; put the final address into `alertmanager_urls`, or check the credentials"
            );
        }
        Ok((
            response.status().as_u16(),
            response.body_mut().with_config().limit(LIST_BYTES_MAX).read_to_string()?,
        ))
    }
}

impl Alertmanager for Client {
    fn post(&self, notifications: &[&Notification]) -> Result<(), Undelivered> {
        let alerts: serde_json::Value = notifications.iter().copied().map(alert).collect();
        let answer = self.exchange("POST", &self.url, alerts.to_string());
        let (status, text) = answer.map_err(|error| Undelivered::Failed(format!("{error:#}")))?;
        let why = || format!("HTTP {status}: {}", database::query_log::shorten(text.trim()));
        match status {
            200..300 => Ok(()),
            413 => Err(Undelivered::TooLarge(why())),
            400 | 422 => Err(Undelivered::Invalid(why())),
            _ => Err(Undelivered::Failed(why())),
        }
    }

    fn active(&self, name: &str) -> Option<BTreeSet<Labels>> {
        #[derive(serde::Deserialize)]
        struct Listed {
            labels: BTreeMap<String, String>,
        }
        let filter: String =
            form_urlencoded::byte_serialize(format!("alertname={}", Quoted(name)).as_bytes()).collect();
        let answer = self.exchange("GET", &format!("{}?filter={filter}", self.url), String::new());
        let Ok((200, text)) = answer else { return None };
        let labels = |one: &Listed| {
            Labels::from_pairs(one.labels.iter().map(|(name, value)| (&**name, &**value))).ok()
        };
        Some(serde_json::from_str::<Vec<Listed>>(&text).ok()?.iter().filter_map(labels).collect())
    }
}

fn alert(notification: &Notification) -> serde_json::Value {
    json!({
        "labels": notification.labels.iter().collect::<BTreeMap<_, _>>(),
        "annotations": notification.annotations,
        "startsAt": print_rfc3339(notification.starts_ms),
        "endsAt": print_rfc3339(notification.ends_ms),
        "generatorURL": notification.generator_url,
    })
}
