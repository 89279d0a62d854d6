//! Runs a container as a process with its own file system, network and hostname.
//!
//! The root is a tmpfs in the container's mount namespace. It holds the host's programs and libraries (read-only), a
//! few devices, `/proc` and the pod's volumes. Each setup command `exec`s the next, so the child is the container's
//! main process: it receives signals directly and returns its own exit status. It is killed when the thread that
//! started it exits.
//!
//! Memory limits, PID namespaces and capabilities are not simulated.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The description of a container process to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Launch {
    /// The binary that stands in for the image.
    pub image: PathBuf,
    /// Program and arguments.
    pub words: Vec<String>,
    /// The complete environment.
    pub environment: Vec<(String, String)>,
    pub mounts: Vec<Mount>,
    /// Whether the root file system is read-only.
    pub is_read_only: bool,
    /// User id, group id and optional supplementary group id.
    pub user: (i64, i64, Option<i64>),
    pub hostname: String,
}

/// A bind mount of a host directory or file into a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// Path on the host.
    pub source: PathBuf,
    /// Path in the container.
    pub target: String,
    pub is_read_only: bool,
}

/// Host paths of a container's own files.
#[derive(Clone, Debug)]
pub struct Files {
    /// Mount point of the container's root.
    pub root: PathBuf,
    /// Receives stdout and stderr.
    pub log: PathBuf,
    /// Mounted at the termination message path, by default `/dev/termination-log`.
    pub termination: PathBuf,
    /// The shell script that sets up the container.
    pub script: PathBuf,
    /// Mounted at `/etc/hosts`.
    pub hosts: PathBuf,
}

/// The program search path, both on the host and in the container.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

impl Launch {
    /// Starts the container in the network namespace `namespace`.
    pub fn start(&self, namespace: &str, files: &Files, termination: &str) -> io::Result<Child> {
        fs::create_dir_all(&files.root)?;
        fs::write(&files.termination, "")?;
        fs::write(&files.script, self.script(files, termination))?;
        let log = OpenOptions::new().create(true).append(true).open(&files.log)?;
        let mut command = Command::new("ip");
        command.args(["netns", "exec", namespace, "unshare", "--mount", "--uts", "sh"]).arg(&files.script);
        command.env_clear().env("PATH", PATH).envs(self.environment.iter().cloned());
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()
    }

    /// Returns the shell script that sets up the container and then `exec`s its process.
    fn script(&self, files: &Files, termination: &str) -> String {
        let root = quoted(&files.root.to_string_lossy());
        let mut script = format!(
            "set -e\nhostname {}\nmount -t tmpfs -o mode=755 tmpfs {root}\ncd {root}\n\
             mkdir -p usr etc proc dev tmp run var\nchmod 1777 tmp\n\
             mount --rbind -o ro /usr usr\nmount -o remount,bind,ro usr\nmount --rbind /proc proc\n\
             for name in bin sbin lib lib32 lib64; do\n\
             if [ -L /$name ]; then cp -P /$name $name; elif [ -d /$name ]; then mkdir $name; mount --bind /$name $name; fi\n\
             done\n\
             for name in null zero full random urandom; do : > dev/$name; mount --bind /dev/$name dev/$name; done\n\
             [ -e /etc/ld.so.cache ] && cp /etc/ld.so.cache etc\n\
             echo 'hosts: files' > etc/nsswitch.conf\n\
             echo 'multi on' > etc/host.conf\n\
             echo 'root:x:0:0::/root:/bin/sh\nnonroot:x:65532:65532::/:/bin/false' > etc/passwd\n\
             echo 'root:x:0:\nnonroot:x:65532:' > etc/group\n",
            quoted(&self.hostname),
        );
        let file = |path: &Path, target: &str, is_read_only: bool| Mount {
            source: path.into(),
            target: target.into(),
            is_read_only,
        };
        let mut mounts = vec![
            file(&files.hosts, "/etc/hosts", true),
            file(&files.termination, termination, false),
            file(&self.image, &inside(&self.image), true),
        ];
        mounts.extend(self.mounts.iter().cloned());
        // Mount parent directories before the mount points inside them.
        mounts[3..].sort_by(|a, b| a.target.cmp(&b.target));
        for Mount { source, target, is_read_only } in &mounts {
            let (source, target) = (quoted(&source.to_string_lossy()), quoted(&format!(".{target}")));
            let _ = write!(
                script,
                "if [ -d {source} ]; then mkdir -p {target}; else mkdir -p \"$(dirname {target})\"; : > {target}; fi\n\
                 mount --bind {source} {target}\n"
            );
            if *is_read_only {
                let _ = writeln!(script, "mount -o remount,bind,ro {target}");
            }
        }
        if self.is_read_only {
            script.push_str("mount -o remount,ro .\n");
        }
        let (user, group, extra) = self.user;
        let groups = extra.map_or("--clear-groups".into(), |extra| format!("--groups {extra}"));
        let mut words: Vec<String> = self.words.iter().map(|word| quoted(word)).collect();
        // A real image can have its binary in any directory, so match it by file name.
        if self.words.first().map(Path::new).and_then(Path::file_name) == self.image.file_name() {
            words[0] = quoted(&inside(&self.image));
        }
        let _ = writeln!(
            script,
            "exec chroot . setpriv --reuid {user} --regid {group} {groups} --pdeathsig KILL -- {}",
            words.join(" ")
        );
        script
    }
}

/// Returns the path of an image's binary inside the container.
pub fn inside(image: &Path) -> String {
    format!("/{}", image.file_name().unwrap_or_default().to_string_lossy())
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_becomes_the_process_and_words_stay_words() {
        let launch = Launch {
            image: "/builds/sarsen".into(),
            words: ["/usr/bin/sarsen", "a b", "it's"].map(String::from).to_vec(),
            environment: vec![],
            mounts: vec![Mount { source: "/data/a".into(), target: "/var/lib/x".into(), is_read_only: true }],
            is_read_only: true,
            user: (65532, 65532, Some(7)),
            hostname: "h".into(),
        };
        let path = |name: &str| PathBuf::from("/pod").join(name);
        let files = Files {
            root: path("root"),
            log: path("log"),
            termination: path("end"),
            script: path("sh"),
            hosts: path("hosts"),
        };
        let script = launch.script(&files, "/dev/termination-log");
        let last = script.lines().last().expect("lines");
        assert_eq!(
            last,
            "exec chroot . setpriv --reuid 65532 --regid 65532 --groups 7 --pdeathsig KILL -- '/sarsen' 'a b' 'it'\\''s'"
        );
        assert!(
            script.contains("mount --bind '/data/a' './var/lib/x'\nmount -o remount,bind,ro './var/lib/x'\n"),
            "{script}"
        );
        assert!(script.contains("mount -o remount,ro .\nexec"), "{script}");
    }
}
