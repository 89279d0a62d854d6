//! The ports for clients: HTTP, and optionally OTLP over gRPC and Graphite.

use super::{graphite, until};
use crate::app::App;
use crate::config::{Config, Listen};
use crate::http::{self, grpc, serve};
use anyhow::anyhow;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;

pub struct Listeners {
    http: TcpListener,
    grpc: Option<TcpListener>,
    graphite: Option<(TcpListener, UdpSocket)>,
}

impl Listeners {
    pub async fn bind(config: &Config) -> anyhow::Result<Listeners> {
        let http = bind(&config.http_listen, "--http-listen").await?;
        let mut listeners = Listeners { http, grpc: None, graphite: None };
        if let Some(listen) = &config.otlp_grpc_listen {
            let listener = bind(listen, "--otlp-grpc-listen").await?;
            tracing::info!(listen = %listener.local_addr()?, "listening for OTLP over gRPC");
            listeners.grpc = Some(listener);
        }
        if let Some(listen) = &config.graphite_listen {
            let flag = "--graphite-listen";
            let listener = bind(listen, flag).await?;
            let address = listener.local_addr()?;
            let socket = UdpSocket::bind(address).await.map_err(|error| explain(error, listen, flag))?;
            tracing::info!(listen = %address, "listening for Graphite");
            listeners.graphite = Some((listener, socket));
        }
        Ok(listeners)
    }

    pub fn http_address(&self) -> io::Result<SocketAddr> {
        self.http.local_addr()
    }

    /// Serves until `stopped`, and returns the number of connections still open at the shutdown timeout.
    pub async fn serve(self, app: Arc<App>, stopped: watch::Receiver<bool>) -> usize {
        let options = serve::Options {
            security: app.security.clone(),
            refusals: app.overview.refusals.clone(),
            ledger: app.resources.ledger.clone(),
            ..serve::Options::of(&app.config)
        };
        let stop = || until(stopped.clone());
        let mut tasks = tokio::task::JoinSet::new();
        if let Some(listener) = self.grpc {
            tasks.spawn(grpc::serve(listener, app.clone(), options.clone(), stop()));
        }
        if let Some((listener, socket)) = self.graphite {
            tasks.spawn(graphite::serve_tcp(listener, app.clone(), options.clone(), stop()));
            let socket = Arc::new(socket);
            let stopped = stopped.clone();
            app.supervise("graphite", move |app| {
                graphite::serve_udp(socket.clone(), app, until(stopped.clone()))
            });
        }
        tasks.spawn(serve::serve(self.http, http::router(app), options, stop()));
        tasks.join_all().await.into_iter().sum()
    }
}

async fn bind(listen: &Listen, flag: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind(&listen.0).await.map_err(|error| explain(error, listen, flag))
}

fn explain(error: io::Error, Listen(address): &Listen, flag: &str) -> anyhow::Error {
    match error.kind() {
        ErrorKind::AddrInUse => anyhow!(
            "{address} is in use by another process, perhaps another Sarsen; stop it, or choose another address with {flag}"
        ),
        ErrorKind::PermissionDenied => {
            anyhow!("this user may not listen on {address}; choose a port above 1023 with {flag}")
        }
        _ => anyhow!("cannot listen on {address}: {error}; choose another address with {flag}"),
    }
}
