//! A real S3 server, SeaweedFS, with one bucket.

use crate::client::Client;
use crate::process::{Process, free_port};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub const BUCKET: &str = "s3://metrics";
const KEY: &str = "test-key";
const SECRET: &str = "a-secret-for-this-test-only";
/// The flags of all ports that the server listens on. The first two are used by tests.
const PORTS: [&str; 8] = [
    "s3.port",
    "filer.port",
    "master.port",
    "volume.port",
    "s3.port.grpc",
    "filer.port.grpc",
    "master.port.grpc",
    "volume.port.grpc",
];

pub struct S3 {
    dir: PathBuf,
    ip: String,
    ports: [u16; PORTS.len()],
    process: Option<Process>,
}

impl S3 {
    /// Starts a server on loopback, with its files in `dir`.
    pub fn start(dir: &Path) -> S3 {
        S3::start_at(dir, "127.0.0.1")
    }

    /// Like [`S3::start`], at an address of the test's own network namespace.
    pub fn start_at(dir: &Path, ip: &str) -> S3 {
        let mut s3 =
            S3 { dir: dir.join("s3"), ip: ip.into(), ports: PORTS.map(|_| free_port()), process: None };
        let credentials = serde_json::json!([{ "accessKey": KEY, "secretKey": SECRET }]);
        let user = serde_json::json!({ "name": "test", "credentials": credentials, "actions": ["Admin"] });
        fs::create_dir_all(&s3.dir).expect("a folder can be made");
        fs::write(s3.dir.join("s3.json"), format!(r#"{{"identities":[{user}]}}"#))
            .expect("a file can be written");
        s3.resume();
        s3
    }

    /// Starts the server after [`S3::kill`], and waits until it stores objects.
    pub fn resume(&mut self) {
        let mut command = Command::new("weed");
        command.current_dir(&self.dir).args([
            "server",
            "-dir=.",
            "-s3",
            "-s3.config=s3.json",
            "-s3.port.iceberg=0",
        ]);
        command.args(["-master.telemetry=false", "-master.volumeSizeLimitMB=256", "-volume.max=64"]);
        command.args([
            "-volume.minFreeSpace=1MiB",
            "-filer.localSocket=filer.sock",
            "-s3.localSocket=s3.sock",
        ]);
        command.arg(format!("-ip={}", self.ip));
        command.args(PORTS.iter().zip(self.ports).map(|(flag, port)| format!("-{flag}={port}")));
        let mut process = Process::start("weed", &mut command, &self.dir.join("log"));
        let s3 = Client::foreign(&format!("{}:{}", self.ip, self.ports[0]));
        process.await_ready(|| s3.is_ok("/healthz") && self.try_put("ready", &[0; 4096]));
        self.process = Some(process);
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Returns the variables with which a node reaches the server. With them it looks for no other credentials.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ENDPOINT_URL", format!("http://{}:{}", self.ip, self.ports[0])),
            ("AWS_ACCESS_KEY_ID", KEY.into()),
            ("AWS_SECRET_ACCESS_KEY", SECRET.into()),
            ("NO_PROXY", "*".into()),
        ]
    }

    /// Returns a client for the server's own view of its files, and the path there of `object`.
    fn file(&self, object: &str) -> (Client, String) {
        let path = format!(
            "/buckets/{}/{}",
            &BUCKET[5..],
            object.trim_start_matches(BUCKET).trim_start_matches('/')
        );
        (Client::foreign(&format!("{}:{}", self.ip, self.ports[1])), path)
    }

    fn try_put(&self, object: &str, bytes: &[u8]) -> bool {
        let (client, path) = self.file(object);
        client.send("PUT", &path, &[], bytes).is_ok_and(|answer| answer.status < 300)
    }

    pub fn put(&self, object: &str, bytes: &[u8]) {
        assert!(self.try_put(object, bytes), "{object} cannot be written");
    }

    pub fn remove(&self, object: &str) {
        let (client, path) = self.file(object);
        assert!(client.send("DELETE", &path, &[], &[]).is_ok_and(|answer| answer.status < 300), "{object}");
    }

    /// Returns the URL and the size of every object below a folder.
    pub fn list(&self, folder: &str) -> Vec<(String, usize)> {
        let (client, path) = self.file(folder);
        let answer =
            client.send("GET", &format!("{path}/?limit=10000"), &[("Accept", "application/json")], &[]);
        let listing = answer.expect("an answer").json();
        let entry = |entry: &serde_json::Value| {
            let url = entry["FullPath"].as_str().expect("a path").replacen("/buckets/", "s3://", 1);
            // The highest bit of the mode marks a folder.
            match entry["Mode"].as_u64().expect("a mode") >> 31 {
                0 => vec![(url, entry["FileSize"].as_u64().expect("a size") as usize)],
                _ => self.list(&url),
            }
        };
        listing["Entries"].as_array().into_iter().flatten().flat_map(entry).collect()
    }
}

impl Drop for S3 {
    /// Removes the sockets that the server always puts into `/tmp`, if it has made them.
    fn drop(&mut self) {
        self.kill();
        for (flag, port) in PORTS
            .iter()
            .zip(self.ports)
            .filter_map(|(flag, port)| Some((flag.strip_suffix(".port.grpc")?, port)))
        {
            let _ = disk::Vfs::remove(
                &disk::RealVfs,
                Path::new(&format!("/tmp/seaweedfs-{flag}-grpc-{port}.sock")),
            );
        }
    }
}
