//! `cargo xtask tidy`: checks the repository's conventions. A unit test runs the same checks.
//!
//! Formatting and lints are left to rustfmt and clippy.

mod database;
mod layers;
mod server;
mod text;

use crate::workspace;
use anyhow::{Context, Result};
use std::fs;
use std::path::Path;
use std::process::ExitCode;

/// A text file of the repository.
pub struct File {
    /// Path relative to the repository root, with `/` as the separator.
    pub path: String,
    pub text: String,
}

pub fn run() -> Result<ExitCode> {
    let problems = problems()?;
    for problem in &problems {
        eprintln!("{problem}");
    }
    if problems.is_empty() {
        println!("the house is tidy");
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("{} house rules are broken", problems.len());
    Ok(ExitCode::FAILURE)
}

/// Returns one message per rule violation.
fn problems() -> Result<Vec<String>> {
    let files = files(&workspace::root())?;
    let metadata = workspace::metadata()?;
    let mut problems = layers::directions(&metadata);
    problems.extend(layers::purity()?);
    problems.extend(layers::test_features()?);
    problems.extend(text::check(&files, &layers::members(&metadata)));
    problems.extend(files.iter().flat_map(server::check));
    problems.extend(files.iter().flat_map(database::check));
    problems.sort();
    Ok(problems)
}

/// Returns all files of the repository, sorted by path.
fn files(root: &Path) -> Result<Vec<File>> {
    const SKIPPED: [&str; 6] = [".git", "target", "node_modules", "corpus", "artifacts", "sarsen-data"];
    let mut files = vec![];
    let mut dirs = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).with_context(|| format!("listing {}", dir.display()))? {
            let entry = entry?;
            let (path, name) = (entry.path(), entry.file_name());
            if entry.file_type()?.is_dir() {
                if !SKIPPED.iter().any(|skipped| name == *skipped) {
                    dirs.push(path);
                }
            } else {
                // A binary file, such as an image, has no text to check but can be the target of a link.
                let text = fs::read_to_string(&path).unwrap_or_default();
                let path = path.strip_prefix(root).context("a file outside of the repository")?;
                files.push(File { path: path.to_string_lossy().replace('\\', "/"), text });
            }
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_house_is_tidy() {
        let problems = super::problems().unwrap();
        assert!(problems.is_empty(), "\n{}", problems.join("\n"));
    }
}
