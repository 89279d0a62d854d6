//! `sarsen generate`: man pages and shell completions, generated from the clap definitions.

use crate::args::{Cli, GenerateCommand};
use anyhow::Context;
use clap::CommandFactory;
use std::io::Write;

pub fn run(command: GenerateCommand) -> anyhow::Result<()> {
    match command {
        GenerateCommand::Completions { shell } => {
            // Generate into memory, because the generator panics if its output is closed.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "sarsen", &mut script);
            Ok(std::io::stdout().write_all(&script)?)
        }
        GenerateCommand::Man { dir } => std::fs::create_dir_all(&dir)
            .and_then(|()| clap_mangen::generate_to(Cli::command(), &dir))
            .with_context(|| format!("the man pages cannot be written to {}", dir.display())),
    }
}
