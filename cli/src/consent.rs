//! The flags and the question of a command that previews a change before making it.

use crate::args::Remote;
use crate::output::Output;
use anyhow::bail;
use std::io::{self, IsTerminal};

#[derive(Debug, clap::Args)]
pub struct Consent {
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(long, conflicts_with = "dry_run")]
    pub yes: bool,
    #[command(flatten)]
    pub remote: Remote,
}

impl Consent {
    /// Returns whether to go on after the preview. Fails with `advice` if the user does not agree.
    pub fn is_given(&self, warning: &str, advice: &str) -> anyhow::Result<bool> {
        if !self.dry_run && !self.yes && (self.remote.output == Output::Json || !confirm(warning)?) {
            bail!("nothing was changed; {advice}");
        }
        Ok(!self.dry_run)
    }
}

/// Asks for confirmation. Returns `false` without a terminal.
pub fn confirm(warning: &str) -> io::Result<bool> {
    let mut answer = String::new();
    if io::stdin().is_terminal() {
        eprint!("\n{warning}, and type `yes`: ");
        io::stdin().read_line(&mut answer)?;
    }
    Ok(answer.trim() == "yes")
}
