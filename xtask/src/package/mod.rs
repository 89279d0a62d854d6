//! `cargo xtask package`: builds a Debian package, a tarball and container images, all with static binaries.

#[cfg(test)]
mod tests;

use crate::process::{must, output};
use crate::{peers, workspace};
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const PROGRAMS: [&str; 3] = ["sarsen", "sarsen-operator", "kubectl-sarsen"];
const IMAGES: [&str; 2] = ["sarsen", "sarsen-operator"];

/// Each shell, with the path of its completion file under `share`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/sarsen"),
    ("zsh", "zsh/vendor-completions/_sarsen"),
    ("fish", "fish/vendor_completions.d/sarsen.fish"),
];

#[derive(clap::Args)]
pub struct Options {
    /// Only put the programs and the other files of the images into this folder, for the Dockerfile
    #[arg(long, value_name = "DIR")]
    files: Option<PathBuf>,
}

pub fn run(options: &Options) -> Result<ExitCode> {
    if let Some(files) = &options.files {
        gather_files(&build()?, files)?;
        return Ok(ExitCode::SUCCESS);
    }
    // Check the tools before the long build, so that a missing tool is reported at once.
    let tools = peers::packaging()?;
    let out = workspace::target_dir()?.join("package");
    package(&build()?, &tools, &out)?;
    println!("the packages are in {}", out.display());
    Ok(ExitCode::SUCCESS)
}

/// Builds the static binaries and returns their directory.
fn build() -> Result<PathBuf> {
    // With an explicit target, `RUSTFLAGS` does not apply to procedural macros, which cannot be linked statically.
    let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    // Build separately, so that feature unification adds no operator-only features to the database.
    for package in ["sarsen", "operator"] {
        let mut cargo = workspace::cargo();
        cargo.env("RUSTFLAGS", "-C target-feature=+crt-static");
        must(cargo.args(["build", "--release", "--locked", "--target", &target, "--package", package]))?;
    }
    Ok(workspace::target_dir()?.join(target).join("release"))
}

/// Builds all packages from the binaries in `programs`, replacing the contents of `out`.
fn package(programs: &Path, tools: &peers::Unpacked, out: &Path) -> Result<()> {
    if out.exists() {
        fs::remove_dir_all(out).with_context(|| format!("emptying {}", out.display()))?;
    }
    let work = out.join("work");
    gather_files(programs, &work.join("context/files"))?;
    for image in IMAGES {
        make_image(tools, &work, image, out)?;
    }
    let root = work.join("debian");
    gather_prefix(&work.join("context/files/sarsen"), &root.join("usr"))?;
    make_tarball(&root.join("usr"), out)?;
    make_deb(&root, out)?;
    fs::remove_dir_all(&work).with_context(|| format!("removing {}", work.display()))
}

/// Copies a file with the given mode, creating parent directories.
fn install(mode: &str, from: &Path, to: &Path) -> Result<()> {
    must(Command::new("install").args(["-D", "-m", mode]).args([from, to]))
}

/// Collects the files that the Dockerfile copies. The binaries keep their symbols for backtraces.
fn gather_files(programs: &Path, files: &Path) -> Result<()> {
    const AUTHORITIES: &str = "etc/ssl/certs/ca-certificates.crt";
    install("644", &Path::new("/").join(AUTHORITIES), &files.join("root").join(AUTHORITIES))?;
    for (mode, folder) in [("1777", "root/tmp"), ("755", "empty")] {
        must(Command::new("install").args(["-d", "-m", mode]).arg(files.join(folder)))?;
    }
    for program in PROGRAMS {
        install("755", &programs.join(program), &files.join(program))?;
        must(Command::new("strip").arg("--strip-debug").arg(files.join(program)))?;
    }
    Ok(())
}

/// Collects the files for `/usr` or `/usr/local`: the binary, man pages, completions, manual and licence.
fn gather_prefix(sarsen: &Path, prefix: &Path) -> Result<()> {
    let share = prefix.join("share");
    install("755", sarsen, &prefix.join("bin/sarsen"))?;
    install("644", &workspace::root().join("LICENSE"), &share.join("doc/sarsen/copyright"))?;
    // The manual links to these pages.
    let manual =
        ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "docs"].map(|name| workspace::root().join(name));
    must(Command::new("cp").arg("-r").args(manual).arg(share.join("doc/sarsen")))?;
    // Clear the environment, so that the packager's variables do not appear as defaults in the help.
    let generate = |what: &str| {
        let mut command = Command::new(sarsen);
        command.env_clear().args(["generate", what]);
        command
    };
    must(generate("man").arg(share.join("man/man1")))?;
    must(Command::new("gzip").args(["--best", "--no-name", "--recursive"]).arg(share.join("man")))?;
    for (shell, path) in COMPLETIONS {
        let path = share.join(path);
        install("644", Path::new("/dev/null"), &path)?;
        fs::write(&path, output(generate("completions").arg(shell))?)?;
    }
    must(Command::new("chmod").args(["-R", "go=rX"]).arg(prefix))
}

fn make_tarball(prefix: &Path, out: &Path) -> Result<()> {
    let file = out.join(format!("sarsen-{VERSION}-linux-{}.tar.gz", std::env::consts::ARCH));
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--sort=name", "-czf"]).arg(file);
    must(tar.arg("-C").arg(prefix).args(["bin", "share"]))
}

fn make_deb(root: &Path, out: &Path) -> Result<()> {
    let sources = workspace::root().join("packaging");
    for (mode, from, to) in [
        ("644", "sarsen.service", "lib/systemd/system/sarsen.service"),
        ("644", "sarsen.yaml", "etc/sarsen/sarsen.yaml"),
        ("644", "debian/conffiles", "DEBIAN/conffiles"),
        ("755", "debian/postinst", "DEBIAN/postinst"),
        ("755", "debian/prerm", "DEBIAN/prerm"),
    ] {
        install(mode, &sources.join(from), &root.join(to))?;
    }
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
    let control = fs::read_to_string(sources.join("debian/control"))?;
    fs::write(
        root.join("DEBIAN/control"),
        format!("{control}Version: {VERSION}\nArchitecture: {architecture}"),
    )?;
    must(Command::new("dpkg-deb").args(["--root-owner-group", "-Zgzip", "-z6", "--build"]).args([root, out]))
}

/// Builds one Dockerfile target into an archive for `docker load`. Needs no container engine and pulls no images.
fn make_image(tools: &peers::Unpacked, work: &Path, image: &str, out: &Path) -> Result<()> {
    let (policy, context) = (work.join("policy.json"), work.join("context"));
    // Accept unsigned input images: the only inputs are this build's own stages.
    fs::write(&policy, r#"{"default": [{"type": "insecureAcceptAnything"}]}"#)?;
    let archive = out.join(format!("{image}-{VERSION}-image.tar"));
    let mut buildah = tools.command("usr/bin/buildah");
    buildah.arg("--root").arg(work.join("images")).arg("--runroot").arg(work.join("run"));
    buildah.args([
        "--storage-driver=vfs",
        "build",
        "--quiet",
        "--pull-never",
        "--isolation=chroot",
        "--target",
        image,
    ]);
    buildah.arg("--signature-policy").arg(policy).arg(format!("--build-context=build={}", context.display()));
    buildah.arg(format!("--tag=docker-archive:{}:{image}:{VERSION}", archive.display()));
    output(buildah.arg("--file").arg(workspace::root().join("operator/deploy/Dockerfile")).arg(context))
        .map(drop)
}
