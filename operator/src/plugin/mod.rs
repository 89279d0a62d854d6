//! `kubectl sarsen`: commands to inspect clusters and to intervene manually.
//!
//! ```text
//! Kubernetes ─► connection ─► Known ─┬─► status, plan, why ─► text or JSON      (pure)
//!                                    └─► replace, finalizer ─► patch            (after confirmation)
//! ```
//!
//! The plugin uses only the Kubernetes API, with the permissions of the user's kubeconfig. It never contacts the
//! database or the operator, so it works when both are down.

mod args;
mod connection;
mod events;
mod finalizer;
mod known;
mod plan;
mod reasons;
mod replace;
mod status;
#[cfg(test)]
mod tests;
mod text;
mod why;

pub use args::Cli;

use anyhow::{Context, Result, bail};
use args::{Command, Format};
use connection::Connection;
use serde::Serialize;
use std::fmt::Display;
use std::io::{self, BufRead, IsTerminal, Write};

/// Runs the given command.
pub fn run(cli: Cli) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(answer(cli))
}

async fn answer(cli: Cli) -> Result<()> {
    let connection = Connection::new(&cli.target).await?;
    match cli.command {
        Command::Status { name: None, output } => print(&connection.clusters().await?, output),
        Command::Status { name: Some(name), output } => {
            print(&status::status(&connection.cluster(&name).await?), output)
        }
        Command::Plan { name, output } => {
            let names = match name {
                Some(name) => vec![name],
                None => connection.clusters().await?.names(),
            };
            let mut plans = vec![];
            for name in names {
                plans.push(plan::plan(&connection.cluster(&name).await?));
            }
            print(&plan::Plans(plans), output)
        }
        Command::Why { name, output } => {
            let (cluster, instance) = connection.find(&name).await?;
            let known = connection.cluster(&cluster).await?;
            let events = connection.events().await?;
            print(&why::why(&known, instance.as_deref(), &events), output)
        }
        Command::Replace { instance, consent } => replace::run(&connection, &instance, consent).await,
        Command::RemoveFinalizer { name, consent } => finalizer::run(&connection, &name, consent).await,
    }
}

fn print(answer: &(impl Display + Serialize), output: Option<Format>) -> Result<()> {
    match output {
        Some(Format::Json) => say(&format!("{}\n", serde_json::to_string_pretty(answer)?)),
        None => say(&answer.to_string()),
    }
}

fn say(text: &str) -> Result<()> {
    match io::stdout().lock().write_all(text.as_bytes()) {
        // A closed pipe, as with `| head`, is not an error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        other => other.context("writing to standard output"),
    }
}

/// Prompts for confirmation. Fails if standard input is not a terminal, so scripts must pass `--yes`.
fn confirm(question: &str) -> Result<()> {
    if !io::stdin().is_terminal() {
        bail!("nothing was changed: standard input is no terminal at which it could be confirmed; add --yes");
    }
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer).context("reading the answer")?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => bail!("nothing was changed"),
    }
}
