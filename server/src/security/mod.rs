//! Certificates and credentials of a node: read from files, and read again when these change.
//!
//! Files with a mistake never replace those in force. `docs/security.md` says what is protected by what.

pub mod accounts;
pub mod files;
pub mod https;
mod logins;
mod peers;
mod rate;
pub mod web;

use crate::app::App;
use crate::conditions::{Condition, Conditions};
use crate::config::{ClusterTls, Config, Secret};
use anyhow::ensure;
use cluster::transport::tls::{Provided, Tls};
use files::{Expiry, Files};
use parking_lot::{Mutex, RwLock};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use web::Web;

/// Between two looks at the files.
const LOOK: Duration = Duration::from_secs(1);

/// What the files say.
#[derive(Default)]
pub struct Loaded {
    web: Arc<Web>,
    provided: Provided,
    expiry: Option<Expiry>,
    /// Of all that was read.
    digest: Vec<u8>,
}

impl Loaded {
    /// Reads the files that the configuration names.
    pub fn read(config: &Config) -> anyhow::Result<Loaded> {
        let mut files = Files::default();
        let web = config.web_config_file.0.as_ref().map(|path| Web::read(path, &mut files)).transpose()?;
        let provided = peers::provided(config, &mut files)?;
        let (digest, expiry) = files.finish();
        Ok(Loaded { web: Arc::new(web.unwrap_or_default()), provided, expiry, digest })
    }
}

/// The certificates and credentials in force.
#[derive(Default)]
pub struct Security {
    loaded: RwLock<Loaded>,
    peers: OnceLock<Option<Arc<Tls>>>,
    /// Why the files are not in force as they are now.
    mistake: Mutex<Option<String>>,
}

impl Security {
    /// The rules of the HTTP port.
    pub fn web(&self) -> Arc<Web> {
        self.loaded.read().web.clone()
    }

    /// The certificate from a file that ends first.
    pub fn expiry(&self) -> Option<Expiry> {
        self.loaded.read().expiry.clone()
    }

    /// TLS between nodes, which follows the files from now on.
    pub fn between_nodes(&self, config: &Config, token: &Secret, clock: &model::Clock) -> Option<Arc<Tls>> {
        let loaded = self.loaded.read();
        self.peers.get_or_init(|| peers::tls(config, token, clock, loaded.provided.clone())).clone()
    }

    /// Puts files in force, for later connections and requests.
    pub fn apply(&self, next: Loaded) {
        let mut loaded = self.loaded.write();
        if let Some(Some(tls)) = self.peers.get() {
            tls.credentials.provide(next.provided.clone());
        }
        *loaded = next;
    }

    /// Puts changed files in force once two looks have found the same: a file that is being written may lack its users or their roles.
    fn follow(&self, config: &Config, last_look: &mut Vec<u8>) -> anyhow::Result<()> {
        let next = Loaded::read(config)?;
        let is_settled = std::mem::replace(last_look, next.digest.clone()) == next.digest;
        if is_settled && next.digest != self.loaded.read().digest {
            ensure!(
                !next.web.turns_off(&self.web()),
                "`web_config_file` has lost its TLS or all its credentials; if that is meant, confirm it with SIGHUP or /-/reload"
            );
            self.apply(next);
            tracing::info!("certificates or credentials have changed, and are in force");
        }
        Ok(())
    }
}

/// Follows the files, and logs each condition of this module when it begins.
pub async fn watch(app: Arc<App>) {
    let config = &app.config;
    let has_files = config.web_config_file.0.is_some() || config.cluster_tls_ca_file.0.is_some();
    let (mut last_look, mut logged) = (Vec::new(), Conditions::new());
    loop {
        let now = conditions(&app);
        for (condition, text) in now.iter().filter(|(condition, text)| logged.get(condition) != Some(text)) {
            tracing::warn!(condition = condition.word(), "{text}");
        }
        logged = now;
        tokio::time::sleep(LOOK).await;
        if has_files {
            let app = app.clone();
            let look = tokio::task::spawn_blocking(move || {
                let followed = app.security.follow(&app.config, &mut last_look);
                *app.security.mistake.lock() = followed.err().map(|error| format!("{error:#}"));
                last_look
            });
            last_look = look.await.unwrap_or_default();
        }
    }
}

/// What is unprotected, or soon will not work.
pub fn conditions(app: &App) -> Conditions {
    let (config, security) = (&app.config, &app.security);
    let is_open = !config.http_listen.is_loopback() && security.web().is_open();
    let open = is_open.then(|| {
        format!(
            "{} has no authentication: every client that reaches it can read, write and administer; set `web_config_file`",
            config.http_listen.0
        )
    });
    let in_clear = security.peers.get().and_then(Option::as_ref).map_or(0, |tls| tls.peers_in_clear().len());
    let clear = if config.cluster_tls == ClusterTls::Off && !config.cluster_listen.is_loopback() {
        Some(
            "samples and the join token travel in clear between nodes, since `cluster_tls` is off".to_owned(),
        )
    } else {
        (in_clear > 0).then(|| {
            format!(
                "{in_clear} of the other nodes talk without TLS; upgrade them, then change the join token"
            )
        })
    };
    let mistake = security
        .mistake
        .lock()
        .as_ref()
        .map(|why| format!("the earlier certificates and credentials stay in force: {why}"));
    let all = [
        (Condition::Unauthenticated, open),
        (Condition::Unencrypted, clear),
        (
            Condition::CertificateExpiring,
            security.expiry().and_then(|expiry| expiry.warning(crate::time::now().0 / 1000)),
        ),
        (Condition::CredentialsInvalid, mistake),
    ];
    all.into_iter().filter_map(|(condition, text)| Some((condition, text?))).collect()
}
