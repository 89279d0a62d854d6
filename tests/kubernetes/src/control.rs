//! A real control plane for tests: etcd, kube-apiserver, kube-controller-manager and kube-scheduler as child processes.
//!
//! The controllers that [`nodes`](super::nodes) simulates are disabled: volume attachment and expansion, which need
//! vendor drivers, and the pod garbage collector, whose timing cannot be configured.

use anyhow::{Context, Result};
use base64::Engine;
use hyper::header::USER_AGENT;
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tests::process::{Process, free_port};

/// Bearer token of the cluster administrator.
const TOKEN: &str = "of-the-administrator";
/// Flag that disables the simulated controllers.
const CONTROLLERS_FLAG: &str = "--controllers=*,-pod-garbage-collector-controller,-persistentvolume-attach-detach-controller,\
                        -persistentvolume-expander-controller";
/// Audit policy that logs only requests of service accounts, which excludes the test and the simulated machines.
const AUDITED: &str = r#"{"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"],
    "rules": [{"level": "Metadata", "userGroups": ["system:serviceaccounts"]}]}"#;

/// Timeouts of the control plane.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Time without a heartbeat after which a node's status becomes `Unknown`.
    pub node: Duration,
    /// Default time for which a pod tolerates a node that is not ready or unreachable.
    pub toleration: Duration,
    /// Scheduler timeout for binding a volume on the chosen node.
    pub volume: Duration,
}

/// A running control plane, stopped on drop.
pub struct ControlPlane {
    // Ordered so that clients are dropped before their servers.
    _processes: [Process; 4],
    dir: PathBuf,
    url: String,
    port: u16,
    config: Config,
    /// Byte offset in the audit log at which `requests` starts reading.
    heard: AtomicU64,
}

/// An API request of a service account, from the audit log.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The RBAC verb: get, list, watch, create, update, patch, delete or deletecollection.
    pub verb: String,
    /// The resource, such as `pods` or `sarsenclusters.sarsen.dev`.
    pub resource: String,
    /// Empty for requests across all namespaces and for cluster-scoped resources.
    pub namespace: String,
    /// Empty for requests on a collection.
    pub name: String,
    /// The subresource, such as `status`.
    pub subresource: String,
    pub user_agent: String,
    /// The HTTP status code.
    pub status: u64,
    pub dry_run: bool,
}

impl Request {
    /// Returns whether the request is a mutation and not a dry run.
    pub fn is_write(&self) -> bool {
        !matches!(self.verb.as_str(), "get" | "list" | "watch") && !self.dry_run
    }

    /// Parses an audit log line. Reports a watch when it starts, and any other request when it completes.
    fn parse(line: &str) -> Option<Request> {
        let event: Value = serde_json::from_str(line).ok()?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (verb, about) = (text(&event["verb"]), &event["objectRef"]);
        let stage = if verb == "watch" { "ResponseStarted" } else { "ResponseComplete" };
        let resource = match text(&about["apiGroup"]) {
            group if group.is_empty() => text(&about["resource"]),
            group => format!("{}.{group}", text(&about["resource"])),
        };
        (event["stage"] == stage).then(|| Request {
            verb,
            resource,
            namespace: text(&about["namespace"]),
            name: text(&about["name"]),
            subresource: text(&about["subresource"]),
            user_agent: text(&event["userAgent"]),
            status: event["responseStatus"]["code"].as_u64().unwrap_or_default(),
            dry_run: text(&event["requestURI"]).contains("dryRun=All"),
        })
    }
}

impl ControlPlane {
    /// Starts the control plane with its files in `dir` and the API server on `address`. Returns once pods can be
    /// created.
    pub fn start(dir: &Path, address: Ipv4Addr, patience: Timeouts) -> ControlPlane {
        let [store_port, peer_port, port, manager_port, scheduler_port] = [(); 5].map(|()| free_port());
        let file = |name: &str| dir.join(name);
        fs::create_dir_all(dir).expect("a folder can be made");
        let [private, public] = keys();
        write(&file("sa.key"), &private);
        write(&file("sa.pub"), &public);
        write(&file("tokens.csv"), &format!("{TOKEN},admin,admin,system:masters\n"));
        write(&file("audit.yaml"), AUDITED);

        let (store, peer) =
            (format!("http://127.0.0.1:{store_port}"), format!("http://127.0.0.1:{peer_port}"));
        let mut command = program("etcd", dir);
        command.args(["--data-dir", "etcd", "--unsafe-no-fsync"]);
        command.args(["--listen-client-urls", &store, "--advertise-client-urls", &store]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.arg(format!("--initial-cluster=default={peer}"));
        let store_process = Process::start("etcd", &mut command, &file("etcd.log"));

        let mut command = program("kube-apiserver", dir);
        command.args(["--etcd-servers", &store, "--secure-port", &port.to_string()]);
        let address = address.to_string();
        command.args(["--bind-address", &address, "--advertise-address", &address, "--cert-dir", "certs"]);
        command.args([
            "--service-account-key-file",
            "sa.pub",
            "--service-account-signing-key-file",
            "sa.key",
        ]);
        command.args(["--service-account-issuer", "https://kubernetes.default.svc"]);
        command.args(["--token-auth-file", "tokens.csv", "--authorization-mode", "RBAC"]);
        command.args(["--service-cluster-ip-range", "10.96.0.0/16,fd00:10:96::/112", "--allow-privileged"]);
        command.args(["--audit-policy-file", "audit.yaml", "--audit-log-path", "audit.log"]);
        let seconds = patience.toleration.as_secs();
        command.arg(format!("--default-not-ready-toleration-seconds={seconds}"));
        command.arg(format!("--default-unreachable-toleration-seconds={seconds}"));
        let mut server = Process::start("kube-apiserver", &mut command, &file("kube-apiserver.log"));

        let (url, kubeconfig) = (format!("https://{address}:{port}"), file("kubeconfig"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        write(&kubeconfig, &kubeconfig_of(&url, dir, TOKEN));
        let mut found = None;
        server.await_ready(|| {
            found = runtime.block_on(answering(&kubeconfig)).ok();
            found.is_some()
        });
        let (config, client) = found.expect("it is ready");

        let mut command = program("kube-controller-manager", dir);
        command.args(["--kubeconfig", "kubeconfig", "--leader-elect=false"]);
        // The default is 20 requests per second.
        command.args(["--kube-api-qps=1000", "--kube-api-burst=1000"]);
        command.args([
            "--service-account-private-key-file",
            "sa.key",
            "--root-ca-file",
            "certs/apiserver.crt",
        ]);
        command.args(["--bind-address", "127.0.0.1", "--secure-port", &manager_port.to_string()]);
        command.args(["--cert-dir", "certs"]);
        command.args([CONTROLLERS_FLAG, "--node-monitor-period=200ms", "--node-eviction-rate=1000"]);
        command.arg(format!("--node-monitor-grace-period={}ms", patience.node.as_millis()));
        let log = file("kube-controller-manager.log");
        let mut manager = Process::start("kube-controller-manager", &mut command, &log);

        write(&file("scheduler.yaml"), &scheduling(patience.volume));
        let mut command = program("kube-scheduler", dir);
        command.args(["--config", "scheduler.yaml", "--bind-address", "127.0.0.1", "--cert-dir", "certs"]);
        command.args(["--secure-port", &scheduler_port.to_string()]);
        let scheduler = Process::start("kube-scheduler", &mut command, &file("kube-scheduler.log"));

        // The API server rejects pods until the namespace has its default service account.
        let accounts: Api<ServiceAccount> = Api::namespaced(client, "default");
        manager.await_ready(|| runtime.block_on(accounts.get("default")).is_ok());
        ControlPlane {
            _processes: [scheduler, manager, server, store_process],
            dir: dir.into(),
            url,
            port,
            config,
            heard: AtomicU64::new(0),
        }
    }

    /// Returns the API server's port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the file with the public key of service account tokens, in PEM format.
    pub fn public_key_file(&self) -> PathBuf {
        self.dir.join("sa.pub")
    }

    /// Writes a kubeconfig with administrator rights.
    pub fn kubeconfig(&self, path: &Path) {
        write(path, &kubeconfig_of(&self.url, &self.dir, TOKEN));
    }

    /// Writes a kubeconfig that authenticates with `token`.
    pub fn kubeconfig_of(&self, path: &Path, token: &str) {
        write(path, &kubeconfig_of(&self.url, &self.dir, token));
    }

    /// Returns an administrator client, bound to the current tokio runtime.
    ///
    /// The client does not retry. By default, kube would retry 429, 503 and 504 responses for minutes, including
    /// refused evictions.
    pub fn client(&self, user_agent: &str) -> Client {
        let mut config = self.config.clone();
        let value = user_agent.parse().expect("a user agent has no control characters");
        config.headers.push((USER_AGENT, value));
        Client::try_from(config).expect("a client can be made")
    }

    /// Returns the requests of service accounts since the last `forget_requests`, in order.
    pub fn requests(&self) -> Vec<Request> {
        let text = fs::read(self.audit_log()).expect("the API server writes an audit log");
        let heard =
            usize::try_from(self.heard.load(Ordering::Relaxed)).expect("a file that fits into memory");
        String::from_utf8_lossy(&text[heard..]).lines().filter_map(Request::parse).collect()
    }

    /// Excludes all requests so far from later calls of `requests`.
    pub fn forget_requests(&self) {
        let length = fs::metadata(self.audit_log()).map_or(0, |file| file.len());
        self.heard.store(length, Ordering::Relaxed);
    }

    fn audit_log(&self) -> PathBuf {
        self.dir.join("audit.log")
    }
}

fn program(name: &str, dir: &Path) -> Command {
    let mut command = Command::new(name);
    // Trade memory for CPU: these programs spend much of their time in garbage collection.
    command.current_dir(dir).env("GOGC", "400");
    command
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap_or_else(|error| panic!("writing {}: {error}", path.display()));
}

/// Generates the private and public key for service account tokens, in PEM format.
fn keys() -> [String; 2] {
    /// DER prefix that marks the following 65 bytes as a P-256 public key (RFC 5480).
    const PUBLIC: [u8; 26] = [
        0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86,
        0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
    ];
    let random = SystemRandom::new();
    let private = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &random);
    let private = private.expect("there is randomness");
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, private.as_ref(), &random);
    let public = [&PUBLIC, pair.expect("a key that was just made").public_key().as_ref()].concat();
    [("PRIVATE", private.as_ref()), ("PUBLIC", &public)].map(|(kind, bytes)| {
        let text = base64::engine::general_purpose::STANDARD.encode(bytes);
        format!("-----BEGIN {kind} KEY-----\n{text}\n-----END {kind} KEY-----\n")
    })
}

fn kubeconfig_of(url: &str, dir: &Path, token: &str) -> String {
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": url, "certificate-authority": dir.join("certs/apiserver.crt")}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "default"}}],
        "users": [{"name": "test", "user": {"token": token}}],
    });
    config.to_string()
}

/// Returns the scheduler's configuration, with a short backoff to keep tests fast.
fn scheduling(bind_timeout: Duration) -> String {
    let volumes = json!({"name": "VolumeBinding", "args": {"bindTimeoutSeconds": bind_timeout.as_secs()}});
    let config = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "clientConnection": {"kubeconfig": "kubeconfig", "qps": 1000, "burst": 1000}, "leaderElection": {"leaderElect": false},
        "podInitialBackoffSeconds": 1, "podMaxBackoffSeconds": 1,
        "profiles": [{"schedulerName": "default-scheduler", "pluginConfig": [volumes]}],
    });
    config.to_string()
}

/// Connects to the API server, and fails unless it is ready. Trusts the certificate that the server generates at
/// startup.
async fn answering(kubeconfig: &Path) -> Result<(Config, Client)> {
    let kubeconfig = Kubeconfig::read_from(kubeconfig).context("reading a kubeconfig")?;
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    config.default_retry = false;
    let client = Client::try_from(config.clone())?;
    client.request_text(hyper::Request::get("/readyz").body(vec![])?).await?;
    Ok((config, client))
}
