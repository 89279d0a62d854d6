//! A client of Alertmanager's HTTP API.

use crate::config::Config;
use anyhow::Context;
use cli::profile::Profile;
use common::time::{parse_time, print_rfc3339};
use ingest::relabel::{LabelMap, Program};
use model::Labels;
use rules::Notification;
use rules::ruler::{Alertmanager, Undelivered};
use serde_json::json;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;
use ureq::Body;
use ureq::http::{Request, Response, Uri};

const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a direct connection before the proxy is tried.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a list of active alerts.
const LIST_BYTES_MAX: u64 = 64 << 20;

pub(super) struct Client {
    /// A direct client, and one for the proxy of the environment if there is any. The one that worked last comes first.
    agents: RefCell<Vec<ureq::Agent>>,
    /// A client for each Alertmanager behind the URL's name that has not failed yet.
    replicas: RefCell<Vec<(SocketAddr, ureq::Agent)>>,
    relabeling: RefCell<Program>,
    authorization: Option<String>,
    url: String,
}

/// Returns the addresses of the URL's host if it has several in one IP family, as a headless Service does.
pub(super) fn replicas(url: &str) -> Vec<SocketAddr> {
    let resolve = |uri: Uri| {
        let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
        format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(default_port)).to_socket_addrs().ok()
    };
    let all = BTreeSet::from_iter(url.parse().ok().and_then(resolve).into_iter().flatten());
    let (v4, v6): (Vec<_>, Vec<_>) = all.into_iter().partition(SocketAddr::is_ipv4);
    [v4, v6].into_iter().find(|family| family.len() > 1).unwrap_or_default()
}

impl Client {
    pub fn new(config: &Config, url: &str, replicas: &[SocketAddr]) -> anyhow::Result<Client> {
        let path = config.alertmanager_config_file.0.as_deref();
        let profile =
            path.map(Profile::read).transpose().context("`alertmanager_config_file`")?.unwrap_or_default();
        // A redirect turns a POST into a GET, whose success would count as a delivery.
        let options = || ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).max_redirects(0);
        // The proxy is usually meant for backups.
        let proxied = ureq::Proxy::try_from_env().map(|_| options());
        let direct = options().proxy(None).timeout_connect(proxied.as_ref().map(|_| DIRECT_TIMEOUT));
        let agents = [direct].into_iter().chain(proxied).map(|options| profile.agent_with(url, options));
        let relabeling =
            Program::new(profile.alert_relabel_configs.as_deref().unwrap_or_default(), &Default::default())
                .map_err(anyhow::Error::msg);
        let replicas = replicas.iter().map(|address| {
            let options = options().proxy(None).timeout_connect(Some(DIRECT_TIMEOUT));
            Ok((*address, profile.agent_at(url, options, Some(*address))?))
        });
        Ok(Client {
            replicas: RefCell::new(replicas.collect::<anyhow::Result<_>>()?),
            agents: RefCell::new(agents.collect::<Result<_, _>>()?),
            relabeling: relabeling.context("`alert_relabel_configs`")?.into(),
            authorization: profile.authorization()?,
            url: url.to_owned(),
        })
    }

    /// Sends a request to all replicas, and returns the best response. A replica that fails is left out until the next
    /// client is created, so that it does not delay the others again.
    fn broadcast(&self, request: &Request<&str>) -> Option<Response<Body>> {
        let replicas = self.replicas.take();
        let responses: Vec<_> = std::thread::scope(|scope| {
            let threads =
                Vec::from_iter(replicas.iter().map(|(_, agent)| scope.spawn(|| agent.run(request.clone()))));
            threads.into_iter().map(|thread| thread.join().expect("BUG: a request has panicked")).collect()
        });
        for (replica, response) in replicas.into_iter().zip(&responses) {
            match response.as_ref().map(Response::status) {
                Ok(status) if !status.is_server_error() => self.replicas.borrow_mut().push(replica),
                outcome => {
                    tracing::warn!(url = self.url, address = %replica.0, ?outcome, "an Alertmanager behind this name fails")
                }
            }
        }
        responses.into_iter().flatten().min_by_key(Response::status)
    }

    /// Returns the status and the body of the response.
    fn exchange(&self, method: &str, url: &str, body: String) -> anyhow::Result<(u16, String)> {
        let mut request =
            Request::builder().method(method).uri(url).header("Content-Type", "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        let request = request.body(body.as_str())?;
        let mut agents = self.agents.borrow_mut();
        let response = self.broadcast(&request).map_or_else(|| agents[0].run(request.clone()), Ok);
        let mut response = response.or_else(|error| {
            let response = agents.get(1).and_then(|other| other.run(request).ok());
            response.inspect(|_| agents.reverse()).ok_or(error)
        })?;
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
        let alerts = Vec::from_iter(
            notifications.iter().filter_map(|one| alert(one, &mut self.relabeling.borrow_mut())),
        );
        if alerts.is_empty() {
            return Ok(());
        }
        let answer = self.exchange("POST", &self.url, serde_json::Value::from(alerts).to_string());
        let (status, text) = answer.map_err(|error| Undelivered::Failed(format!("{error:#}")))?;
        let why = || format!("HTTP {status}: {}", database::query_log::shorten(text.trim()));
        match status {
            200..300 => Ok(()),
            413 => Err(Undelivered::TooLarge(why())),
            400 | 422 => Err(Undelivered::Invalid(why())),
            _ => Err(Undelivered::Failed(why())),
        }
    }

    fn active(&self) -> Result<Vec<Notification>, Undelivered> {
        let list = || {
            let (status, text) = self.exchange("GET", &self.url, String::new())?;
            anyhow::ensure!(status == 200, "HTTP {status}");
            Ok(serde_json::from_str::<Vec<Listed>>(&text)?.into_iter().filter_map(Listed::convert).collect())
        };
        list().map_err(|error| Undelivered::Failed(format!("listing the active alerts: {error:#}")))
    }
}

#[derive(Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Listed {
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    starts_at: String,
    ends_at: String,
    #[serde(rename = "generatorURL")]
    generator_url: String,
}

impl Listed {
    fn convert(self) -> Option<Notification> {
        Some(Notification {
            labels: Labels::from_pairs(self.labels.iter().map(|(name, value)| (&**name, &**value))).ok()?,
            annotations: self.annotations,
            starts_ms: parse_time(&self.starts_at)?,
            ends_ms: parse_time(&self.ends_at)?,
            generator_url: self.generator_url,
            expires_ms: 0,
            is_renewal: true,
        })
    }
}

/// Returns `None` if the relabelling drops the alert.
fn alert(notification: &Notification, relabeling: &mut Program) -> Option<serde_json::Value> {
    let mut labels: LabelMap =
        notification.labels.iter().map(|(name, value)| (name.into(), value.into())).collect();
    if !notification.is_renewal && !relabeling.run(&mut labels, |_, _| {}) || labels.is_empty() {
        return None;
    }
    Some(json!({
        "labels": labels,
        "annotations": notification.annotations,
        "startsAt": print_rfc3339(notification.starts_ms),
        "endsAt": print_rfc3339(notification.ends_ms),
        "generatorURL": notification.generator_url,
    }))
}
