//! The syntax of listen addresses.

use crate::setting::Setting;

/// `HOST:PORT` to listen on. `:PORT` is read as every address of the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen(pub String);

impl Listen {
    pub fn port(&self) -> Option<u16> {
        self.0.rsplit_once(':')?.1.parse().ok()
    }

    /// Returns whether the host is `localhost` or a loopback address.
    pub fn is_loopback(&self) -> bool {
        let host = self.0.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
        host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

impl Setting for Listen {
    const FORM: &'static str = "HOST:PORT";
    const EXPECTS: &'static str = "HOST:PORT, such as 127.0.0.1:7420, or :7420 for all addresses";

    fn parse(text: &str) -> Option<Self> {
        let host = if text.starts_with(':') && !text.starts_with("::") { any_host() } else { "" };
        Some(format!("{host}{text}")).filter(|address| is_host_and_port(address)).map(Listen)
    }

    fn print(&self) -> String {
        self.0.clone()
    }
}

pub fn is_host_and_port(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        let plain = !host.contains(':') || (host.starts_with('[') && host.ends_with(']'));
        !host.is_empty() && plain && port.parse::<u16>().is_ok()
    })
}

/// Returns the wildcard host: that of IPv6 if such a socket also accepts IPv4 on this machine, otherwise that of IPv4.
fn any_host() -> &'static str {
    let is_v6_only = std::fs::read("/proc/sys/net/ipv6/bindv6only").is_ok_and(|flag| flag.starts_with(b"1"));
    if !is_v6_only && std::net::UdpSocket::bind("[::]:0").is_ok() { "[::]" } else { "0.0.0.0" }
}
