//! The `sarsen-operator` binary.

use anyhow::{Context, Result};
use clap::Parser;
use operator::args::{Cli, Command, ManifestsArgs, RunArgs};
use operator::manifests::{self, Options};
use operator::plugin::print;
use std::io;
use std::process::ExitCode;

fn main() -> ExitCode {
    let outcome = match Cli::parse().command {
        Command::Run(args) => run(args),
        Command::Manifests(args) => print_manifests(&args),
        Command::Version => print(&format!("sarsen-operator {}\n", env!("CARGO_PKG_VERSION"))),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: RunArgs) -> Result<()> {
    let level = args.log_level.parse::<tracing::Level>();
    let level = level.with_context(|| {
        format!("invalid --log-level {:?}; expected error, warn, info, debug or trace", args.log_level)
    })?;
    tracing_subscriber::fmt().with_max_level(level).with_ansi(false).with_writer(io::stderr).init();
    // The operator mostly waits for I/O, so two threads are enough.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(operator::run::run(args))
}

fn print_manifests(args: &ManifestsArgs) -> Result<()> {
    let options =
        Options { has_user: !args.openshift, ..Options::new(&args.namespace, args.image.as_deref()) };
    let Some(folder) = &args.write else {
        return print(&manifests::yaml(&manifests::objects(&options, args.only, args.cluster_scoped)));
    };
    for (path, text) in manifests::files(&options) {
        let path = folder.join(path);
        let parent = path.parent().context("BUG: a path without a parent")?;
        std::fs::create_dir_all(parent).with_context(|| format!("creating {}", parent.display()))?;
        std::fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}
