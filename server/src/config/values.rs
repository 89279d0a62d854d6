//! Value types of the settings that only a server has, such as addresses and secrets.

use cluster_core::placement::Domain;
pub use common::listen::Listen;
use common::listen::is_host_and_port;
use common::setting::Setting;
use common::words;
use std::fmt;

/// Placeholder printed instead of a secret.
pub const REDACTED: &str = "<redacted>";

/// The allowed CORS origins, in the form of the `Origin` header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origins {
    All,
    /// Only the listed origins. An empty list allows none.
    Listed(Vec<String>),
}

impl Setting for Origins {
    const FORM: &'static str = "ORIGIN,…";
    const EXPECTS: &'static str =
        "`none`, `*`, or origins separated by commas such as https://grafana.example";

    fn parse(text: &str) -> Option<Self> {
        match text.trim() {
            "none" => return Some(Origins::Listed(Vec::new())),
            "*" => return Some(Origins::All),
            _ => {}
        }
        let origin = |text: &str| {
            let (scheme, authority) = text.trim().split_once("://")?;
            let host = !authority.is_empty() && !authority.contains(['/', '?', '#', '*', '@', ' ']);
            (matches!(scheme, "http" | "https") && host).then(|| text.trim().to_string())
        };
        text.split(',').map(origin).collect::<Option<Vec<String>>>().map(Origins::Listed)
    }

    fn print(&self) -> String {
        match self {
            Origins::All => "*".to_string(),
            Origins::Listed(list) if list.is_empty() => "none".to_string(),
            Origins::Listed(list) => list.join(","),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name(pub String);

impl Setting for Name {
    const FORM: &'static str = "NAME";
    const EXPECTS: &'static str = "`none`, or a name of letters, digits, `-`, `_` and `.`";

    fn parse(text: &str) -> Option<Self> {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        // Reject booleans, so that a user who writes `--fork no` does not fork the cluster under the name "no".
        let is_switch = bool::parse(text).is_some();
        (!text.is_empty() && text.chars().all(is_valid) && !is_switch).then(|| Name(text.to_owned()))
    }

    fn print(&self) -> String {
        self.0.clone()
    }
}

/// The number of shards of a new cluster. The formats allow more, but every write and read has a cost per shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardCount(pub u32);

impl ShardCount {
    pub fn new(count: u32) -> Option<ShardCount> {
        (count.is_power_of_two() && count <= 1024).then_some(ShardCount(count))
    }
}

impl Setting for ShardCount {
    const FORM: &'static str = "N";
    const EXPECTS: &'static str = "`auto`, or a power of two from 1 to 1024, such as 256";

    fn parse(text: &str) -> Option<Self> {
        ShardCount::new(text.trim().parse().ok()?)
    }

    fn print(&self) -> String {
        self.0.to_string()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilePath(pub Option<std::path::PathBuf>);

impl Setting for FilePath {
    const FORM: &'static str = "FILE";
    const EXPECTS: &'static str = "`none`, or the path of a file";

    fn parse(text: &str) -> Option<Self> {
        Option::parse(text).map(FilePath)
    }

    fn print(&self) -> String {
        self.0.print()
    }
}

/// Cluster addresses of other nodes, each as `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers(pub Vec<String>);

impl Setting for Peers {
    const FORM: &'static str = "HOST:PORT,…";
    const EXPECTS: &'static str =
        "`none`, or HOST:PORT of nodes separated by commas, such as 10.0.0.1:7421,10.0.0.2:7421";

    fn parse(text: &str) -> Option<Self> {
        if text.trim() == "none" {
            return Some(Peers(Vec::new()));
        }
        let addresses = text.split(',').map(|address| address.trim().to_string());
        Some(Peers(addresses.collect()))
            .filter(|peers| peers.0.iter().all(|address| is_host_and_port(address)))
    }

    fn print(&self) -> String {
        if self.0.is_empty() { "none".to_string() } else { self.0.join(",") }
    }
}

/// A secret shared by the nodes. It is redacted everywhere except in [`Secret::reveal`].
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl Setting for Secret {
    const FORM: &'static str = "TOKEN";
    const EXPECTS: &'static str = "1 to 128 visible ASCII characters without spaces";
    const SECRET: bool = true;

    fn parse(text: &str) -> Option<Self> {
        // The token must be valid in a header. Its strength is not checked here.
        let fits = (1..=128).contains(&text.len()) && text.bytes().all(|c| c.is_ascii_graphic());
        // Reject the placeholder, which was probably copied from a printed configuration.
        (fits && text != REDACTED).then(|| Secret(text.to_string()))
    }

    fn print(&self) -> String {
        REDACTED.to_string()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathPrefix(String);

impl PathPrefix {
    /// Returns the prefix without leading or trailing slashes.
    pub fn text(&self) -> &str {
        self.0.trim_matches('/')
    }
}

impl Setting for PathPrefix {
    const FORM: &'static str = "PATH";
    const EXPECTS: &'static str = "`none`, or a path such as /sarsen";

    fn parse(text: &str) -> Option<Self> {
        let is_path = text.starts_with('/') && !text.contains(['?', '#', ' ']);
        (is_path || text == "none")
            .then(|| PathPrefix(if is_path { text.to_string() } else { String::new() }))
    }

    fn print(&self) -> String {
        if self.0.is_empty() { "none".to_string() } else { self.0.clone() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Zone(pub Domain);

impl Setting for Zone {
    const FORM: &'static str = "PATH";
    const EXPECTS: &'static str = "`none`, or names from the widest to the narrowest, such as eu/zone-a/rack-3 (no spaces, at most 255 bytes)";

    fn parse(text: &str) -> Option<Self> {
        let path = if text == "none" { "" } else { text };
        path.parse().ok().map(Zone)
    }

    fn print(&self) -> String {
        if self.0.segments().is_empty() { "none".to_string() } else { self.0.to_string() }
    }
}

words! {
    /// Whether connections between nodes are encrypted.
    ClusterTls {
        /// Use TLS, except with a node that is known not to support it.
        Auto = "auto",
        Required = "required",
        /// Use TLS, except with an address that does not answer the TLS handshake.
        Optional = "optional",
        Off = "off",
    } "`auto`, `required`, `optional` or `off`"
}

words! {
    LogFormat {
        /// `ts=… level=info msg="…" key=value`
        Logfmt = "logfmt",
        Json = "json",
    } "`logfmt` or `json`"
}

words! {
    LogLevel {
        /// Failures that need an operator's attention.
        Error = "error",
        Warn = "warn",
        /// Startup, shutdown and background work.
        Info = "info",
        /// Every request.
        Debug = "debug",
        Trace = "trace",
    } "one of error, warn, info, debug, trace"
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::num::NonZeroU8;

    #[test]
    fn origins_are_whole_or_refused() {
        for text in ["none", "*", "https://a.example", "https://a.example,http://b:3000"] {
            assert_eq!(Origins::parse(text).unwrap().print(), text);
        }
        for bad in
            ["", "a.example", "https://", "https://a.example/", "https://*.example", "ftp://a", "*,http://a"]
        {
            assert_eq!(Origins::parse(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn peers_and_zones_round_trip() {
        for text in ["none", "a:1", "10.0.0.1:7421,[::1]:7421"] {
            assert_eq!(Peers::parse(text).unwrap().print(), text);
        }
        assert_eq!(Peers::parse("a:1, b:2").unwrap().0, ["a:1", "b:2"]);
        for text in ["none", "eu", "eu/zone-a/rack-3"] {
            assert_eq!(Zone::parse(text).unwrap().print(), text);
        }
        assert!(Peers::parse("a").is_none() && Peers::parse("a:1,").is_none() && Peers::parse("").is_none());
        assert!(Zone::parse("eu//a").is_none() && Zone::parse("e u").is_none());
        assert!(Secret::parse("").is_none() && Secret::parse("with spaces in it").is_none());
        assert_eq!((NonZeroU8::parse("0"), NonZeroU8::parse("256")), (None, None));
    }

    #[test]
    fn listen_addresses_need_a_port() {
        assert!(Listen::parse("127.0.0.1:7420").is_some());
        assert!(Listen::parse("[::]:0").is_some());
        assert!(Listen::parse("localhost:80").is_some());
        assert!(Listen::parse("127.0.0.1").is_none());
        assert!(Listen::parse("::1:99").is_none());
        assert!(["[::]:7420", "0.0.0.0:7420"].contains(&&*Listen::parse(":7420").unwrap().0));
        assert!(Listen::parse(":").is_none() && Peers::parse(":7421").is_none());
    }
}
