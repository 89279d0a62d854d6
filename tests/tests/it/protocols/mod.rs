//! OTLP, the Influx line protocol, Graphite and zstd, from hand-made requests and from real senders.

mod graphite;
mod influx;
mod otlp;
mod recorded;
mod zstd;

use std::io::Write;
use std::process::Command;
use tempfile::TempDir;
use tests::certificates::{Authority, save};
use tests::client::Client;
use tests::process::{BOUND, Sarsen, free_port};
use tests::until::until;

/// A web configuration in which anonymous clients may only read.
const TOKENS: &str = "anonymous_roles: [read]
bearer_tokens: {a: {token: for-write, roles: [write]}, b: {token: for-read, roles: [read]}}
";

/// Offers TLS with `server.crt`, beside plain HTTP.
const TLS: &str =
    "tls_server_config: {cert_file: server.crt, key_file: server.key}\nallow_plain_http: true\n";

/// A node with all ports open. `ca.crt`, `server.crt` and `server.key` are in its directory.
struct Node {
    sarsen: Sarsen,
    grpc_port: u16,
    graphite_port: u16,
    dir: TempDir,
}

impl Node {
    fn start(web_config: &str, arguments: &[&str]) -> Node {
        let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("test"));
        authority.issue("127.0.0.1", 90).save(dir.path(), "server");
        save(dir.path().join("ca.crt"), &authority.pem);
        let (grpc_port, graphite_port) = (free_port(), free_port());
        let web =
            if web_config.is_empty() { "none".into() } else { save(dir.path().join("web.yml"), web_config) };
        let own = [
            format!("--web-config-file={web}"),
            format!("--otlp-grpc-listen=127.0.0.1:{grpc_port}"),
            format!("--graphite-listen=127.0.0.1:{graphite_port}"),
        ];
        let arguments: Vec<&str> = own.iter().map(String::as_str).chain(arguments.iter().copied()).collect();
        Node {
            sarsen: Sarsen::start_with(dir.path(), free_port(), &arguments),
            grpc_port,
            graphite_port,
            dir,
        }
    }

    fn client(&self) -> &Client {
        &self.sarsen.client
    }

    /// Returns the sorted values of an instant query at the current time.
    fn values(&self, query: &str) -> Vec<f64> {
        let data = self.client().data("/api/v1/query", &[("query", query)]).unwrap();
        let value = |series: &serde_json::Value| series["value"][1].as_str().unwrap().parse().unwrap();
        let mut values: Vec<f64> = data["result"].as_array().unwrap().iter().map(value).collect();
        values.sort_by(f64::total_cmp);
        values
    }

    fn await_values(&self, query: &str, expected: &[f64]) {
        until(query, BOUND, || match self.values(query) {
            values if values == expected => Ok(()),
            values => Err(format!("{values:?}\n{}", self.sarsen.process.output())),
        });
    }

    fn await_log(&self, text: &str) {
        self.sarsen.process.await_output(text);
    }
}

/// Returns a command that runs a script in `tests/senders`.
fn script(name: &str) -> Command {
    let mut command = Command::new(if name.ends_with(".py") { "python3" } else { "node" });
    command.arg(format!("{}/senders/{name}", env!("CARGO_MANIFEST_DIR")));
    command
}

/// Runs a sender, which must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let output = command.env("no_proxy", "127.0.0.1").output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {text}");
    text
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}
