//! Starts Debian's Alertmanager, with a webhook that records what users would be told.

use crate::client::Client;
use crate::process::{Process, free_port};
use serde_json::Value;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::{fs, thread};

const PROGRAM: &str = "prometheus-alertmanager";

pub struct Alertmanager {
    _process: Process,
    pub client: Client,
    pub port: u16,
    notified: Arc<Mutex<Vec<Value>>>,
}

impl Alertmanager {
    /// Starts an Alertmanager on `host`, which gets a free port unless it has one, with its files in `dir`.
    pub fn start(dir: &Path, host: &str) -> Alertmanager {
        Alertmanager::start_with(dir, host, &[], |client| client)
    }

    /// Like [`Alertmanager::start`], with extra arguments, and with a client that `secure` adapts to them.
    pub fn start_with(
        dir: &Path,
        host: &str,
        arguments: &[&str],
        secure: impl Fn(Client) -> Client,
    ) -> Alertmanager {
        let hook = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let config = format!(
            "route: {{receiver: hook, group_by: ['...'], group_wait: 0s, group_interval: 200ms}}\n\
             receivers: [{{name: hook, webhook_configs: [{{url: 'http://{}/'}}]}}]\n",
            hook.local_addr().expect("it is bound")
        );
        let notified = Arc::<Mutex<Vec<Value>>>::default();
        let all = notified.clone();
        thread::spawn(move || {
            for alerts in hook.incoming().filter_map(|stream| receive(stream.ok()?).ok()) {
                all.lock().expect("no thread panics with it").extend(alerts);
            }
        });
        fs::create_dir_all(dir)
            .and_then(|()| fs::write(dir.join("config.yml"), config))
            .expect("a file can be written");
        let (host, port) = host
            .split_once(':')
            .map_or((host, free_port()), |(host, port)| (host, port.parse().expect("a port")));
        let mut command = Command::new(PROGRAM);
        // An unpacked program reads its templates relative to the root of its package.
        let path = std::env::var_os("PATH").unwrap_or_default();
        if let Some(bin) = std::env::split_paths(&path).find(|bin| bin.join(PROGRAM).is_file()) {
            command.current_dir(bin.join("../.."));
        }
        command.arg(format!("--config.file={}", dir.join("config.yml").display()));
        command
            .arg(format!("--storage.path={}", dir.display()))
            .arg(format!("--web.listen-address={host}:{port}"));
        command.args(["--cluster.listen-address=", "--log.level=warn"]).args(arguments);
        let mut process = Process::start("alertmanager", &mut command, &dir.join("log"));
        let client = secure(Client::at(&format!("{}:{port}", host.replace("0.0.0.0", "127.0.0.1"))));
        process.await_ready(|| client.is_ok("/-/ready"));
        Alertmanager { _process: process, client, port, notified }
    }

    /// Returns the alerts that the webhook has received, in order.
    pub fn notified(&self) -> Vec<Value> {
        self.notified.lock().expect("no thread panics with it").clone()
    }
}

/// Answers one request of the Alertmanager, and returns its alerts.
fn receive(stream: TcpStream) -> io::Result<Vec<Value>> {
    let (mut reader, mut length) = (BufReader::new(&stream), 0);
    for line in reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
        length = line.strip_prefix("Content-Length: ").and_then(|text| text.parse().ok()).unwrap_or(length);
    }
    let body: Value = serde_json::from_reader(reader.take(length))?;
    (&stream).write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")?;
    Ok(body["alerts"].as_array().cloned().unwrap_or_default())
}
