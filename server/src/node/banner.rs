//! The startup banner, which shows the node's URLs and the first commands to try.

use super::open::reached_at;
use super::token::Token;
use crate::VERSION;
use crate::config::{self, Config};
use cluster_core::view::View;
use common::terminal::shell_word;
use std::io::Write;
use std::net::{Ipv6Addr, SocketAddr};

pub fn print(config: &Config, scheme: &str, address: SocketAddr, view: &View, token: &Token) {
    let text = text(config, scheme, address, view, token);
    // Ignore errors: a closed standard output must not stop the node.
    let _ = std::io::stdout().write_all(text.as_bytes()).and_then(|()| std::io::stdout().flush());
}

fn text(config: &Config, scheme: &str, address: SocketAddr, view: &View, token: &Token) -> String {
    let url = match address.ip() == Ipv6Addr::UNSPECIFIED {
        true => format!("{scheme}://localhost:{}", address.port()),
        false => format!("{scheme}://{address}"),
    };
    let mut text = format!(
        "Sarsen {VERSION} is ready. Data: {}\n\n  \
         browse   {url}/                        (the web page: graphs, cluster status, jobs)\n  \
         write    {url}/api/v1/write            (remote_write of Prometheus, vmagent, …)\n  \
         query    {url}/api/v1/query?query=up   (add {url} to Grafana as a Prometheus data source)\n  \
         try      sarsen query instant up --url {url}\n  \
         status   sarsen status --url {url}\n",
        config.data_dir.display()
    );
    let reached = match view.nodes.get(&view.me) {
        Some(me) => me.address.clone(),
        None => reached_at(&config.cluster_listen, &config.cluster_advertise),
    };
    let (nodes, wanted) = (view.nodes.len(), usize::from(view.replication_factor));
    if nodes < wanted {
        let addresses = [reached.clone(), other_port(&reached), other_port(&address.to_string())];
        let [join, cluster, http] = addresses.each_ref().map(|address| shell_word(address));
        text.push_str(&format!(
            "  nodes    {nodes} of the {wanted} that {wanted} copies need. The next one:\n\n  \
             sarsen server --join {join} --join-token {} --cluster-listen {cluster} --http-listen {http} --data-dir ./sarsen-data-{}{}\n\n",
            token.argument(&config.data_dir),
            nodes + 1,
            protection(config)
        ));
        if config.cluster_listen.is_loopback() {
            text.push_str("           (on another machine only after a restart of this one with --cluster-listen ADDRESS:PORT)\n");
        }
    } else {
        text.push_str(&format!("  nodes    {nodes} in this cluster; this one is {reached}\n"));
    }
    text.push_str("  stop     Ctrl-C\n");
    text
}

/// Returns the flags that give another node this node's TLS and authentication settings, each with a leading space.
fn protection(config: &Config) -> String {
    let mut flags = String::new();
    for (line, (key, mut value)) in config::entries().zip(config.values()) {
        if (key == "web_config_file" || key.starts_with("cluster_tls")) && value != line.default {
            if key.ends_with("_file") {
                value = std::path::absolute(&value).map_or(value, |path| path.display().to_string());
            }
            flags.push_str(&format!(" --{} {}", line.flag, shell_word(&value)));
        }
    }
    flags
}

/// Suggests an address for another node on the same host. The port differs by ten, so that the new node's cluster and
/// HTTP ports do not collide with this node's.
fn other_port(address: &str) -> String {
    let Some((host, port)) = address.rsplit_once(':') else { return address.to_string() };
    let port: u16 = port.parse().unwrap_or(0);
    format!("{host}:{}", port.checked_add(10).unwrap_or_else(|| port - 10))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Listen;

    #[test]
    fn the_next_node_on_the_same_machine_gets_ports_of_its_own() {
        assert_eq!(other_port("127.0.0.1:7421"), "127.0.0.1:7431");
        assert_eq!(other_port("127.0.0.1:65530"), "127.0.0.1:65520");
        assert_eq!(other_port("127.0.0.1:0"), "127.0.0.1:10");
        assert!(Listen("[::1]:7421".into()).is_loopback() && Listen("localhost:1".into()).is_loopback());
        assert!(!Listen("10.0.0.1:7421".into()).is_loopback());
    }
}
