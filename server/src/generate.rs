//! `sarsen generate`: man pages and shell completions, from the definition of the command line.

use crate::args::{Cli, GenerateCommand};
use anyhow::Context;
use clap::CommandFactory;
use std::io::Write;

/// Prints or writes what was asked for.
pub fn run(command: GenerateCommand) -> anyhow::Result<()> {
    match command {
        GenerateCommand::Completions { shell } => {
            // The generator panics when its output is closed, so it writes to memory.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "sarsen", &mut script);
            Ok(std::io::stdout().write_all(&script)?)
        }
        GenerateCommand::Man { dir } => std::fs::create_dir_all(&dir)
            .and_then(|()| clap_mangen::generate_to(Cli::command(), &dir))
            .with_context(|| format!("the man pages cannot be written to {}", dir.display())),
    }
}
