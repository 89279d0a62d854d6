//! Installs and runs each package outside the checkout, using the commands from the manual.
//!
//! The packages are built from debug binaries. Set `PACKAGES=target/package` to test the static release packages.

use super::*;
use serde_json::Value;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::process::{Child, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The packages under test. Each test builds its own, since tests run in separate processes.
struct Packages {
    dir: PathBuf,
    _temporary: TempDir,
}

impl Packages {
    fn new() -> Packages {
        let temporary = tempfile::tempdir().unwrap();
        let dir = finished().unwrap_or_else(|| {
            let (programs, out) =
                (workspace::target_dir().unwrap().join("debug"), temporary.path().join("out"));
            package(&programs, &peers::packaging().unwrap(), &out).unwrap();
            out
        });
        Packages { dir, _temporary: temporary }
    }
}

fn finished() -> Option<PathBuf> {
    std::env::var_os("PACKAGES").map(|folder| workspace::root().join(folder))
}

/// A child process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A root directory with its own network namespace, so that the default ports are free.
struct Machine {
    root: TempDir,
    network: Running,
}

impl Machine {
    fn new() -> Machine {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).unwrap();
        let mut holder = Command::new("unshare");
        holder.args(["--net", "sh", "-ec", "ip link set lo up; echo; exec cat"]);
        let mut network = Running(holder.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        network.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        Machine { root, network }
    }

    fn path(&self, inside: &str) -> PathBuf {
        self.root.path().join(inside.trim_start_matches('/'))
    }

    /// Returns a command that runs its arguments inside the machine, as `user` (`uid:gid`) and in `folder`.
    fn enter(&self, user: &str, folder: &str) -> Command {
        let (uid, gid) = user.split_once(':').unwrap();
        let mut command = Command::new("nsenter");
        command.env_clear().env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin").stdin(Stdio::null());
        command.env("SYSTEMD_OFFLINE", "1");
        command.arg(format!("--target={}", self.network.0.id())).args(["--net", "unshare", "--mount-proc"]);
        command.arg("--root").arg(self.root.path()).args(["--wd", folder, "--setuid", uid, "--setgid", gid]);
        command
    }

    fn shell(&self, script: &str) -> String {
        output(self.enter("0:0", "/").args(["bash", "-ec", &format!("sudo() {{ \"$@\"; }}\n{script}")]))
            .unwrap()
    }

    /// Starts a server and waits for its `READY=1` notification, as systemd does.
    fn serve(&self, server: &mut Command) -> Running {
        let path = self.path("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        let running = Running(server.env("NOTIFY_SOCKET", "/notify").stdout(Stdio::null()).spawn().unwrap());
        let mut message = [0; 4096];
        while !message.starts_with(b"READY=1") {
            socket.recv(&mut message).expect("the server does not say that it is ready");
        }
        must(Command::new("rm").arg(path)).unwrap();
        running
    }
}

/// Returns the commands in the first code block that follows the text `after` in a manual page.
fn commands(page: &str, after: &str) -> String {
    let page = fs::read_to_string(workspace::root().join(page)).unwrap();
    let block = page.split_once(after).unwrap().1.split("```").nth(1).unwrap();
    block.trim_start_matches("console").replace("\n$ ", "\n")
}

#[test]
#[ignore = "needs root on Debian"]
fn an_empty_debian_installs_runs_and_removes_the_package_and_runs_the_tarball() {
    let (debian, page) = (Machine::new(), "docs/start/install.md");
    // Use the host's Debian release, which has the libraries that the debug binaries need.
    let release =
        output(Command::new("sh").args(["-c", ". /etc/os-release; printf %s $VERSION_CODENAME"])).unwrap();
    let mut debootstrap = peers::packaging().unwrap().command("usr/sbin/debootstrap");
    debootstrap.args(["--variant=minbase", "--include=systemd,curl,libnss-myhostname", &release]);
    output(debootstrap.arg(debian.root.path())).unwrap();
    must(Command::new("cp").arg("-rT").args([&Packages::new().dir, debian.root.path()])).unwrap();

    // In a chroot, systemctl enables a unit but does not start it.
    debian.shell(&commands(page, "## Debian"));
    assert_eq!(debian.shell("systemctl is-enabled sarsen"), "enabled\n");
    assert_eq!(debian.shell("systemd-analyze verify --man=no sarsen.service 2>&1"), "");
    let exposure = debian.shell("systemd-analyze security --offline=yes --threshold=29 sarsen.service");
    println!("{}", exposure.lines().last().unwrap());
    assert!(debian.shell("zcat /usr/share/man/man1/sarsen-server.1.gz").contains(r"data\-dir"));
    let complete = "COMP_WORDS=(sarsen clu) COMP_CWORD=1; _sarsen sarsen clu sarsen; echo $COMPREPLY";
    assert_eq!(debian.shell(&format!(". /usr/share/{}; {complete}", COMPLETIONS[0].1)), "cluster\n");

    // The commented-out examples in the configuration file must be valid.
    debian
        .shell(r"sed -E 's/^# (\w+:)/\1/' /etc/sarsen/sarsen.yaml > all.yaml; sarsen check config all.yaml");

    let user = debian.shell("printf %s:%s $(id -u sarsen) $(id -g sarsen)");
    let start = debian.shell("sed -n s/^ExecStart=//p /lib/systemd/system/sarsen.service");
    let server = debian.serve(debian.enter(&user, "/").args(start.split_whitespace()));
    debian.shell("echo room_temperature_celsius 21.5 | curl -fsS --data-binary @- http://127.0.0.1:7420/api/v1/import/prometheus");
    assert!(debian.shell("sarsen query instant room_temperature_celsius").contains("21.5"));
    drop(server);

    debian.shell("echo 'retention: 1d' >> /etc/sarsen/sarsen.yaml; dpkg -i sarsen_*.deb; grep 1d /etc/sarsen/sarsen.yaml");
    debian.shell("dpkg --purge sarsen");
    assert!(!debian.path("/usr/bin/sarsen").exists() && !debian.path("/etc/sarsen").exists());

    // The tarball's binary finds the data that the purged package left behind.
    debian.shell(&commands(page, "## Any Linux"));
    let _server =
        debian.serve(debian.enter(&user, "/").args(["sarsen", "server", "--data-dir", "/var/lib/sarsen"]));
    assert!(debian.shell("sarsen query instant 'room_temperature_celsius[1h]'").contains("21.5"));
    // A static binary would crash with a signal if it loaded this NSS module.
    debian.shell("echo 'hosts: myhostname' > /etc/nsswitch.conf; sarsen status --url http://a.localhost:1 || [ $? = 1 ]");
}

/// Unpacks an image as a container engine would, and returns the container and the image's configuration.
fn unpack(packages: &Packages, image: &str) -> (Machine, Value) {
    let (container, archive) = (Machine::new(), tempfile::tempdir().unwrap());
    let untar =
        |file: PathBuf, to: &Path| must(Command::new("tar").arg("-xf").arg(file).arg("-C").arg(to)).unwrap();
    let json =
        |name: &str| serde_json::from_slice::<Value>(&fs::read(archive.path().join(name)).unwrap()).unwrap();
    untar(packages.dir.join(format!("{image}-{VERSION}-image.tar")), archive.path());
    let manifest = &json("manifest.json")[0];
    assert_eq!(manifest["RepoTags"][0], format!("docker.io/library/{image}:{VERSION}"));
    for layer in manifest["Layers"].as_array().unwrap() {
        untar(archive.path().join(layer.as_str().unwrap()), container.root.path());
    }
    // Add the files that every container engine provides.
    let devices = "mkdir -p proc dev; mknod -m 444 dev/random c 1 8; mknod -m 444 dev/urandom c 1 9";
    must(Command::new("sh").args(["-ec", devices]).current_dir(&container.root)).unwrap();
    fs::write(container.path("/etc/hosts"), "127.0.0.1 database\n").unwrap();
    if finished().is_none() {
        let libraries =
            output(Command::new("ldd").arg(container.path("/usr/local/bin").join(image))).unwrap();
        for library in libraries.split_whitespace().filter(|word| word.starts_with('/')) {
            install("755", Path::new(library), &container.path(library)).unwrap();
        }
    }
    (container, json(manifest["Config"].as_str().unwrap())["config"].take())
}

fn entrypoint(container: &Machine, config: &Value, arguments: &str) -> Command {
    let mut command =
        container.enter(config["User"].as_str().unwrap(), config["WorkingDir"].as_str().unwrap());
    command.arg(config["Entrypoint"][0].as_str().unwrap()).args(arguments.split(' '));
    command
}

#[test]
#[ignore = "needs root on Debian"]
fn the_images_run_without_rights_and_resolve_names() {
    let packages = Packages::new();
    let (container, config) = unpack(&packages, "sarsen");
    assert_eq!(config["User"], "65532:65532");
    for server in ["server", "server --data-dir /var/lib/sarsen --http-listen database:7420"] {
        let _server = container.serve(&mut entrypoint(&container, &config, server));
        let mut query = entrypoint(&container, &config, "query instant 1200+34.5 --url http://database:7420");
        assert!(output(&mut query).unwrap().contains("234.5"));
    }
    let (container, config) = unpack(&packages, "sarsen-operator");
    assert!(output(&mut entrypoint(&container, &config, "manifests")).unwrap().contains("kind: Deployment"));
}

#[test]
fn cargo_install_is_offered_only_the_database_and_the_operator() {
    let metadata = workspace::metadata().unwrap();
    let targets = metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|package| package["targets"].as_array().unwrap());
    let mut programs: Vec<_> = targets
        .filter(|target| target["kind"][0] == "bin")
        .map(|target| target["name"].as_str().unwrap())
        .collect();
    programs.sort_by_key(|name| PROGRAMS.iter().position(|program| program == name));
    assert_eq!(programs, PROGRAMS);
}
