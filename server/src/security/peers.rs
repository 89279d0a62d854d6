//! Builds the TLS configuration for peer connections from the `cluster_tls*` settings.

use crate::config::{ClusterTls, Config, Secret};
use anyhow::{Result, bail, ensure};
use cluster_transport::Token;
use cluster_transport::tls::{Credentials, Fallback, Provided, Tls, Trust};
use common::credentials::Files;
use rustls::server::ParsedCertificate;
use std::sync::Arc;

/// Minimum safe token length. A shorter token could be brute-forced from just one of the cluster's certificates.
const TOKEN_BYTES_SAFE: usize = 16;

/// Loads the user-provided certificates and checks that the related settings are consistent.
pub fn provided(config: &Config, files: &mut Files) -> Result<Provided> {
    let own = match (&config.cluster_tls_cert_file.0, &config.cluster_tls_key_file.0) {
        (Some(chain), Some(key)) => {
            let (chain, key) =
                (files.pem("cluster_tls_cert_file", chain)?, files.pem("cluster_tls_key_file", key)?);
            let own = files.certified_key(&chain, &key)?;
            ensure!(
                ParsedCertificate::try_from(&own.cert[0]).is_ok(),
                "other nodes cannot verify the certificate in {}; reissue it as X.509 v3, with `cluster_tls_name` as a subjectAltName",
                chain.origin
            );
            Some(own)
        }
        (None, None) => None,
        _ => bail!("`cluster_tls_cert_file` and `cluster_tls_key_file` go together; set both"),
    };
    let roots = config
        .cluster_tls_ca_file
        .0
        .as_ref()
        .map(|path| files.pem("cluster_tls_ca_file", path)?.roots())
        .transpose()?;
    ensure!(
        own.is_none() || roots.is_some(),
        "`cluster_tls_cert_file` needs `cluster_tls_ca_file` to verify other nodes"
    );
    ensure!(
        roots.is_none() || config.cluster_tls != ClusterTls::Off,
        "`cluster_tls_ca_file` is set and `cluster_tls` is off; remove one"
    );
    ensure!(
        config.join_token_previous.is_none() || config.cluster_tls != ClusterTls::Off,
        "`join_token_previous` works only with TLS; turn `cluster_tls` on at all nodes first"
    );
    let trust = roots.map(|roots| Trust { roots, name: config.cluster_tls_name.clone() });
    Ok(Provided { own, trust, is_exclusive: !config.trusts_token() })
}

/// Builds the TLS state for peer connections. Returns `None` if TLS between nodes is off.
pub fn tls(config: &Config, token: &Secret, clock: &model::Clock, provided: Provided) -> Option<Arc<Tls>> {
    let fallback = match config.cluster_tls {
        ClusterTls::Off => return None,
        ClusterTls::Optional => Fallback::Always,
        ClusterTls::Auto => Fallback::Proven,
        ClusterTls::Required => Fallback::Never,
    };
    if config.trusts_token()
        && token.reveal().len() < TOKEN_BYTES_SAFE
        && !config.cluster_listen.is_loopback()
    {
        tracing::warn!(
            "the join token is short enough to be guessed; docs/operate/security.md says how to change it"
        );
    }
    let convert = |secret: &Secret| Token::new(secret.reveal()).expect("BUG: invalid join token");
    let previous = config.join_token_previous.as_ref().map(convert);
    let credentials = Credentials::new(&convert(token), previous.as_ref(), clock.clone());
    credentials.provide(provided);
    Some(Arc::new(Tls::new(credentials, fallback)))
}
