//! `kubectl sarsen`: commands to inspect clusters and to intervene manually.
//!
//! ```text
//! Kubernetes ─► connection ─► Snapshot ─┬─► status, plan, why ─► text or JSON      (pure)
//!                                       └─► replace, finalizer ─► patch            (after confirmation)
//! ```
//!
//! The plugin uses only the Kubernetes API, with the permissions of the user's kubeconfig. It never contacts the
//! database or the operator, so all commands except `accept-loss` work when both are down.

mod args;
mod connection;
mod events;
mod finalizer;
mod loss;
mod plan;
mod reasons;
mod replace;
mod restore;
mod snapshot;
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
        Command::Status { name: None, output } => report(&connection.clusters().await?, output),
        Command::Status { name: Some(name), output } => {
            report(&status::status(&connection.cluster(&name).await?), output)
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
            report(&plan::Plans(plans), output)
        }
        Command::Why { name, output } => {
            let (cluster, instance) = connection.find(&name).await?;
            let known = connection.cluster(&cluster).await?;
            let events = connection.events().await?;
            report(&why::why(&known, instance.as_deref(), &events), output)
        }
        Command::Replace { instance, confirmation } => {
            replace::run(&connection, &instance, confirmation).await
        }
        Command::AcceptLoss { name, instances, confirmation } => {
            loss::run(&connection, &name, &instances, confirmation).await
        }
        Command::Restore { name, from, backup, confirmation } => {
            restore::run(&connection, &name, from, backup, confirmation).await
        }
        Command::RemoveFinalizer { name, confirmation } => {
            finalizer::run(&connection, &name, confirmation).await
        }
    }
}

fn report(answer: &(impl Display + Serialize), output: Option<Format>) -> Result<()> {
    match output {
        Some(Format::Json) => print(&format!("{}\n", serde_json::to_string_pretty(answer)?)),
        None => print(&answer.to_string()),
    }
}

/// Writes to standard output.
pub fn print(text: &str) -> Result<()> {
    match io::stdout().lock().write_all(text.as_bytes()) {
        // A closed pipe, as with `| head`, is not an error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        other => other.context("writing to standard output"),
    }
}

/// Prompts for confirmation. Fails if standard input is not a terminal, so scripts must pass `--yes`.
fn confirm(question: &str) -> Result<()> {
    if !io::stdin().is_terminal() {
        bail!("nothing was changed: cannot ask for confirmation without a terminal; add --yes");
    }
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer).context("reading the answer")?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => bail!("nothing was changed"),
    }
}
