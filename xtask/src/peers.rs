//! Provides the external programs that tests and tools need: Debian's Prometheus, Alertmanager, node exporter, vmagent and faketime;
//! collectd, the clients of InfluxDB and the OpenTelemetry SDKs as senders; HAProxy, jq and Compose for the manual; SeaweedFS as an S3 server; Chromium for the web page; Kubernetes and Helm for the operator; and LLVM
//! tools for tuning the simulator.
//!
//! A program that is not on the `PATH` is downloaded and unpacked in the target directory, from Debian or (for
//! Compose, SeaweedFS, Kubernetes, Helm and LLVM) from conda-forge. Libraries come from PyPI and npm. This needs no root and starts no service, and `cargo clean` removes it.

use crate::process::{Missing, must, output, which};
use crate::workspace;
use anyhow::{Context, Result, ensure};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A required program and the Debian packages that provide it.
struct Peer {
    /// Space-separated package names.
    packages: &'static str,
    program: &'static str,
}

const PEERS: [Peer; 5] = [
    Peer { packages: "prometheus", program: "prometheus" },
    Peer { packages: "prometheus-alertmanager", program: "prometheus-alertmanager" },
    Peer { packages: "prometheus-node-exporter", program: "prometheus-node-exporter" },
    Peer { packages: "victoria-metrics", program: "vmagent" },
    Peer { packages: "faketime libfaketime", program: "faketime" },
];

/// Fetches missing `PEERS`, checks that all of them start, and returns `path` with their directory added.
pub fn ensure(path: &OsStr) -> Result<OsString> {
    let home = workspace::target_dir()?.join("peers");
    let bin = home.join("root/usr/bin");
    let missing: Vec<&Peer> = PEERS
        .iter()
        .filter(|peer| which(peer.program).is_none() && !bin.join(peer.program).is_file())
        .collect();
    if !missing.is_empty() {
        let packages: Vec<&str> = missing.iter().flat_map(|peer| peer.packages.split(' ')).collect();
        fetch(&["download"], &packages, &home)
            .with_context(|| format!("fetching {}", packages.join(", ")))?;
        relocate_alertmanager(&bin.join("prometheus-alertmanager"))?;
    }
    let path = std::env::join_paths(std::env::split_paths(path).chain([bin])).context("joining the PATH")?;
    for peer in &PEERS {
        works(peer.program, &path)?;
    }
    Ok(path)
}

/// Makes an unpacked Alertmanager read its default templates relative to its working directory. Debian's build has no
/// flag for their absolute path.
fn relocate_alertmanager(program: &Path) -> Result<()> {
    const INSTALLED: &[u8] = b"/usr/share/prometheus/alertmanager";
    let Ok(mut bytes) = fs::read(program) else { return Ok(()) };
    for at in 0..bytes.len() {
        if bytes[at] == b'/' && bytes[at..].starts_with(INSTALLED) {
            bytes[at..at + 5].copy_from_slice(b"usr//");
        }
    }
    fs::write(program, bytes).with_context(|| format!("writing {}", program.display()))
}

/// Returns `path` with collectd and InfluxDB's command line added, fetching them if necessary.
pub fn debian_senders(path: &OsStr) -> Result<OsString> {
    let home = workspace::target_dir()?.join("peers/senders");
    let dirs = ["root/usr/sbin", "root/usr/bin"].map(|dir| home.join(dir));
    if !(dirs[0].join("collectd").is_file() && dirs[1].join("influx").is_file()) {
        ensure!(is_debian(), Missing("Debian, to fetch collectd and influxdb-client"));
        fetch(&["download"], &["collectd-core", "influxdb-client"], &home).context("fetching the senders")?;
    }
    std::env::join_paths(dirs.into_iter().chain(std::env::split_paths(path))).context("joining the PATH")
}

/// Returns the path of nginx, fetching it if necessary.
pub fn nginx() -> Result<PathBuf> {
    let home = workspace::target_dir()?.join("peers/nginx");
    let program = which("nginx").unwrap_or(home.join("root/usr/sbin/nginx"));
    if !program.is_file() {
        fetch(&["download"], &["nginx"], &home).context("fetching nginx")?;
    }
    Ok(program)
}

/// Installs the libraries that the scripts in `tests/senders` use. Returns the module paths for Python and Node.js.
pub fn sender_libraries() -> Result<[PathBuf; 2]> {
    let has_pip = output(Command::new("python3").args(["-m", "pip", "--version"])).is_ok();
    ensure!(has_pip && which("npm").is_some(), Missing("Python 3 with pip, and Node.js with npm"));
    let (lists, home) =
        (workspace::root().join("tests/senders"), workspace::target_dir()?.join("peers/libraries"));
    let read = |name| fs::read_to_string(lists.join(name)).context("reading the list of libraries");
    let (requirements, package) = (read("requirements.txt")?, read("package.json")?);
    // Compiled modules work with only one version of Python.
    let wanted = [output(Command::new("python3").arg("--version"))?, requirements, package.clone()].concat();
    let (python, stamp) = (home.join("python"), home.join("installed"));
    if fs::read_to_string(&stamp).ok().as_ref() != Some(&wanted) {
        println!("fetching the senders' libraries (from PyPI and npm, below {})", home.display());
        let _ = fs::remove_dir_all(&home);
        fs::create_dir_all(&home).and_then(|()| fs::write(home.join("package.json"), package))?;
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--target"]).arg(&python);
        output(pip.arg("--requirement").arg(lists.join("requirements.txt")))?;
        output(Command::new("npm").current_dir(&home).args([
            "install",
            "--ignore-scripts",
            "--no-audit",
            "--no-fund",
        ]))?;
        fs::write(&stamp, wanted)?;
    }
    Ok([python, home.join("node_modules")])
}

/// Installs graphite-web, and returns its module path.
pub fn graphite_web() -> Result<PathBuf> {
    let version = output(Command::new("python3").arg("--version")).unwrap_or_default();
    let has_pip = output(Command::new("python3").args(["-m", "pip", "--version"])).is_ok();
    let is_supported = ["3.10.", "3.11."].iter().any(|supported| version.contains(supported));
    ensure!(has_pip && is_supported, Missing("Python 3.10 or 3.11 with pip, for graphite-web"));

    let list = workspace::root().join("tests/graphite/requirements.txt");
    let wanted = version + &fs::read_to_string(&list).context("reading the list of libraries")?;
    let home = workspace::target_dir()?.join("peers/graphite-web");
    let stamp = home.join("installed");
    if fs::read_to_string(&stamp).ok().as_ref() != Some(&wanted) {
        println!("fetching graphite-web (from PyPI, below {})", home.display());
        let _ = fs::remove_dir_all(&home);
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--target"]).arg(&home).env("GRAPHITE_NO_PREFIX", "true");
        output(pip.arg("--requirement").arg(list))?;
        fs::write(&stamp, wanted)?;
    }
    Ok(home)
}

/// Wrapper script that starts the unpacked Chromium with its unpacked libraries and fonts.
const CHROMIUM_SCRIPT: &str = r#"#!/bin/sh
home=$(dirname "$0")
lib="lib/$(uname -m)-linux-gnu"
export LD_LIBRARY_PATH="$home/root/usr/$lib:$home/root/usr/$lib/pulseaudio:$home/root/$lib"
export FONTCONFIG_FILE="$home/fonts.conf"
exec "$home/root/usr/lib/chromium/chromium-headless-shell" "$@"
"#;
const CHROMIUM_FONTS: &str = r#"<fontconfig>
  <dir>/usr/share/fonts</dir>
  <dir prefix="relative">root/usr/share/fonts</dir>
  <cachedir prefix="xdg">fontconfig</cachedir>
</fontconfig>
"#;

/// Returns the path of Chromium: from `CHROMIUM`, from the `PATH`, or fetched from Debian with any missing libraries.
/// Returns `None` if it is not installed and this system is not Debian.
pub fn chromium() -> Result<Option<PathBuf>> {
    let installed = std::env::var_os("CHROMIUM").map(PathBuf::from).or_else(|| which("chromium"));
    if installed.is_some() || !is_debian() {
        return Ok(installed);
    }
    let home = workspace::target_dir()?.join("peers/chromium");
    let script = home.join("chromium");
    // Run it to check: a target directory from another machine may lack libraries that were installed there.
    if output(Command::new(&script).arg("--version")).is_err() {
        fetch(
            &WITH_DEPENDENCIES,
            &["chromium-headless-shell", "chromium-common", "fonts-dejavu-core"],
            &home,
        )
        .context("fetching Chromium")?;
        fs::write(home.join("fonts.conf"), CHROMIUM_FONTS)?;
        fs::write(&script, CHROMIUM_SCRIPT)?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
        must(Command::new(&script).arg("--version"))?;
    }
    Ok(Some(script))
}

/// `apt-get` arguments that download packages together with their missing dependencies.
const WITH_DEPENDENCIES: [&str; 4] = ["install", "--download-only", "--reinstall", "--no-install-recommends"];

/// Returns whether this machine runs Debian rather than a derivative or another system.
pub fn is_debian() -> bool {
    fs::read_to_string("/etc/os-release").is_ok_and(|system| system.lines().any(|line| line == "ID=debian"))
}

/// The directory in which the packaging tools are unpacked.
pub struct Unpacked(PathBuf);

impl Unpacked {
    /// Returns a command for `program`, a path in this directory, set up to use the unpacked libraries and data.
    pub fn command(&self, program: &str) -> Command {
        let (root, lib) = (self.0.display(), format!("lib/{}-linux-gnu", std::env::consts::ARCH));
        let mut command = Command::new(self.0.join(program));
        command.env("LD_LIBRARY_PATH", format!("{root}/usr/{lib}:{root}/{lib}"));
        command.env("DEBOOTSTRAP_DIR", self.0.join("usr/share/debootstrap"));
        command
    }
}

/// Fetches buildah, which builds images without a container engine, and debootstrap, which creates a minimal Debian
/// for tests.
pub fn packaging() -> Result<Unpacked> {
    let home = workspace::target_dir()?.join("peers/packaging");
    let tools = Unpacked(home.join("root"));
    if output(tools.command("usr/bin/buildah").arg("--version")).is_err() {
        fetch(&WITH_DEPENDENCIES, &["buildah", "debootstrap"], &home)
            .context("fetching the tools for packaging")?;
    }
    Ok(tools)
}

/// The Debian packages that the manual's commands need, each with its program and that program's version flag.
const MANUAL_TOOLS: [[&str; 3]; 2] =
    [["haproxy", "usr/sbin/haproxy", "-v"], ["jq", "usr/bin/jq", "--version"]];

/// Returns `path` with the `MANUAL_TOOLS` added. A missing one is fetched, and wrapped in a script that finds its
/// unpacked libraries.
pub fn manual_tools(path: &OsStr) -> Result<OsString> {
    let home = workspace::target_dir()?.join("peers/manual");
    for [name, program, version] in MANUAL_TOOLS {
        let script = home.join(name);
        if which(name).is_some() || output(Command::new(&script).arg(version)).is_ok() {
            continue;
        }
        ensure!(is_debian(), Missing("haproxy and jq on the PATH, or Debian to fetch them"));
        fetch(&WITH_DEPENDENCIES, &[name], &home).with_context(|| format!("fetching {name}"))?;
        let lib = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
        let libraries = format!("export LD_LIBRARY_PATH=\"$root/usr/{lib}:$root/{lib}\"");
        let text =
            format!("#!/bin/sh\nroot=$(dirname \"$0\")/root\n{libraries}\nexec \"$root/{program}\" \"$@\"\n");
        fs::write(&script, text)?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    }
    std::env::join_paths(std::env::split_paths(path).chain([home])).context("joining the PATH")
}

/// Returns `path` with `docker-compose` added: the installed one, or conda-forge's.
pub fn compose(path: &OsStr) -> Result<OsString> {
    let wanted = Missing("docker-compose on the PATH, or micromamba to fetch it");
    conda_program("docker-compose", "docker-compose", wanted, path)
}

/// Returns `path` with SeaweedFS's `weed` added: the installed one, or conda-forge's.
pub fn seaweedfs(path: &OsStr) -> Result<OsString> {
    conda_program("weed", "seaweedfs", Missing("SeaweedFS on the PATH, or micromamba to fetch it"), path)
}

/// Returns `path` with `program` added. Unless it is installed, `package` is fetched.
fn conda_program(program: &str, package: &str, wanted: Missing, path: &OsStr) -> Result<OsString> {
    let dir = workspace::target_dir()?.join("peers").join(package.trim_start_matches("docker-"));
    if which(program).is_none() && !dir.join("bin").join(program).is_file() {
        ensure!(which("micromamba").is_some(), wanted);
        fetch_from_conda(&[package], &dir)?;
    }
    std::env::join_paths(std::env::split_paths(path).chain([dir.join("bin")])).context("joining the PATH")
}

/// The programs that the operator's tests need.
const KUBERNETES: [&str; 5] =
    ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"];
/// The conda-forge packages that provide the `KUBERNETES` programs.
const KUBERNETES_PACKAGES: [&str; 3] = ["etcd", "kubernetes-server", "kubernetes-client"];

/// Returns `path` with the Kubernetes programs added, fetching them if necessary.
pub fn kubernetes(path: &OsStr) -> Result<OsString> {
    if KUBERNETES.iter().all(|program| which(program).is_some()) && has_kubectl() {
        return Ok(path.into());
    }
    let dir = workspace::target_dir()?.join("peers/kubernetes");
    let is_there = || KUBERNETES.iter().all(|program| dir.join("bin").join(program).is_file());
    if !is_there() {
        let names = KUBERNETES_PACKAGES.join(" ");
        let wanted =
            "etcd and the programs of Kubernetes 1.25 or newer on the PATH, or micromamba to fetch them";
        ensure!(which("micromamba").is_some(), Missing(wanted));
        fetch_from_conda(&KUBERNETES_PACKAGES, &dir)
            .with_context(|| format!("the operator's tests need {names}, and fetching them failed"))?;
        ensure!(is_there(), "conda-forge's {names} lack one of {}", KUBERNETES.join(", "));
    }
    // Prepend the directory, since the versions on the `PATH` may be too old.
    let dirs = [dir.join("bin")].into_iter().chain(std::env::split_paths(path));
    std::env::join_paths(dirs).context("joining the PATH")
}

/// Returns the path of `helm`: the installed one, or conda-forge's.
pub fn helm() -> Result<PathBuf> {
    let dir = workspace::target_dir()?.join("peers/helm");
    let program = which("helm").unwrap_or_else(|| dir.join("bin/helm"));
    if !program.is_file() {
        ensure!(which("micromamba").is_some(), Missing("helm on the PATH, or micromamba to fetch it"));
        fetch_from_conda(&["kubernetes-helm"], &dir)?;
    }
    Ok(program)
}

/// Returns the path of `cargo-nextest`: the installed one, conda-forge's, or one built from crates.io.
pub fn nextest() -> Result<PathBuf> {
    const NAME: &str = "cargo-nextest";
    if let Some(installed) = which(NAME) {
        return Ok(installed);
    }
    let dir = workspace::target_dir()?.join("peers/nextest");
    let program = dir.join("bin").join(NAME);
    if !program.is_file() && which("micromamba").is_some() {
        fetch_from_conda(&[NAME], &dir)?;
    } else if !program.is_file() {
        println!("building {NAME} below {} (a few minutes, once)", dir.display());
        must(
            workspace::cargo().args(["install", "--quiet", "--debug", "--locked", NAME, "--root"]).arg(&dir),
        )?;
    }
    Ok(program)
}

/// Returns the path of an `llvm-profdata` that matches the compiler's LLVM: rustup's if installed, or conda-forge's.
pub fn llvm_profdata() -> Result<PathBuf> {
    let libraries = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let installed = Path::new(libraries.trim()).with_file_name("bin/llvm-profdata");
    if installed.is_file() {
        return Ok(installed);
    }
    let version = workspace::compiler("LLVM version")?;
    let dir = workspace::target_dir()?.join(format!("peers/llvm-{version}"));
    let fetched = dir.join("bin/llvm-profdata");
    if !fetched.is_file() {
        fetch_from_conda(&[&format!("llvm-tools={version}")], &dir).context(
            "tuning needs llvm-profdata; run `rustup component add llvm-tools`, or install micromamba",
        )?;
    }
    Ok(fetched)
}

/// Installs conda-forge packages into `dir`.
fn fetch_from_conda(packages: &[&str], dir: &Path) -> Result<()> {
    println!("fetching {} (packages of conda-forge, unpacked below {})", packages.join(" "), dir.display());
    let downloads = dir.with_file_name("micromamba");
    let mut command = Command::new("micromamba");
    command.arg("--root-prefix").arg(&downloads).args(["create", "--yes", "--quiet", "--prefix"]).arg(dir);
    must(command.args(["--override-channels", "--channel", "conda-forge"]).args(packages))?;
    fs::remove_dir_all(&downloads).with_context(|| format!("removing {}", downloads.display()))
}

/// Returns whether kubectl 1.25 or newer is installed. That version introduced server-side field validation.
fn has_kubectl() -> bool {
    output(Command::new("kubectl").args(["version", "--client", "--output=json"]))
        .is_ok_and(|version| is_new(&version))
}

fn is_new(version: &str) -> bool {
    let version: serde_json::Value = serde_json::from_str(version).unwrap_or_default();
    let text = version["clientVersion"]["gitVersion"].as_str().unwrap_or_default();
    let mut numbers = text.trim_start_matches('v').split('.').map_while(|number| number.parse::<u32>().ok());
    (numbers.next(), numbers.next()) >= (Some(1), Some(25))
}

/// Downloads and unpacks Debian packages, using a private package list. `how` is the `apt-get` download command.
fn fetch(how: &[&str], packages: &[&str], home: &Path) -> Result<()> {
    ensure!(
        which("apt-get").and(which("dpkg-deb")).is_some(),
        Missing("these programs, or Debian to fetch them")
    );
    println!("fetching {} (Debian packages, unpacked below {})", packages.join(", "), home.display());
    let (lists, cache, root) = (home.join("lists"), home.join("cache"), home.join("root"));
    for dir in [lists.join("partial"), cache.join("archives/partial"), root.clone()] {
        fs::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
    }
    let apt = || {
        let mut command = Command::new("apt-get");
        command.current_dir(home).arg("-q=2");
        for option in [
            format!("Dir::State::Lists={}", lists.display()),
            format!("Dir::Cache={}", cache.display()),
            // As root, apt would download as the user `_apt`, which cannot write to the target directory.
            "APT::Sandbox::User=root".into(),
            // The system's hooks would clean the system's package cache, which must stay untouched.
            "APT::Update::Post-Invoke::=true".into(),
            // The system is not modified, and only root could take its lock.
            "Debug::NoLocking=true".into(),
            "Acquire::Retries=3".into(),
        ] {
            command.args(["-o", &option]);
        }
        command
    };
    must(apt().arg("update"))?;
    must(apt().args(how).args(packages))?;
    let list = |dir: &Path| fs::read_dir(dir).context("looking for the packages");
    for entry in list(home)?.chain(list(&cache.join("archives"))?) {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            must(Command::new("dpkg-deb").arg("-x").arg(&path).arg(&root))?;
        }
    }
    Ok(())
}

/// Checks that a program starts. An unpacked program may lack a shared library.
fn works(program: &str, path: &OsString) -> Result<()> {
    output(Command::new("env").env("PATH", path).args([program, "--version"])).map(drop)
}

#[cfg(test)]
mod tests {
    use super::is_new;

    #[test]
    fn kubectl_says_how_new_it_is() {
        let version = |text: &str| format!("{{\"clientVersion\": {{\"gitVersion\": \"{text}\"}}}}");
        assert!(
            is_new(&version("v1.25.0")) && is_new(&version("v1.36.2-other")) && is_new(&version("v2.0.0"))
        );
        assert!(!is_new(&version("v1.24.9")) && !is_new("no version"));
    }
}
