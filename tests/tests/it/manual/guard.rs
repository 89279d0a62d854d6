//! Checks that every command in a code block is either run by a test or listed in `EXEMPT` with a reason.

use super::Terminal;
use tests::manual::page::{examples, read, root};
use tests::manual::{EXEMPT, is_exempt};

/// The tests of `xtask` run this page, because it needs the packages.
const INSTALL_PAGE: &str = "docs/start/install.md";

/// Returns the files at or below `path` whose names end in `suffix`.
pub fn files(path: &str, suffix: &str) -> Vec<String> {
    let Ok(entries) = root().join(path).read_dir() else {
        return path.ends_with(suffix).then(|| path.to_owned()).into_iter().collect();
    };
    entries
        .flatten()
        .flat_map(|entry| files(&format!("{path}/{}", entry.file_name().display()), suffix))
        .collect()
}

/// Returns every documented command as a pair of page path and command.
fn commands() -> Vec<(String, String)> {
    let places = ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "docs", "operator/deploy"];
    let mut found = Vec::new();
    for page in places.iter().flat_map(|place| files(place, ".md")) {
        found.extend(examples(&read(&page)).into_iter().map(|example| (page.clone(), example.command)));
    }
    found
}

#[test]
fn every_command_is_run_by_a_test() {
    let tests: String = files("tests", ".rs").iter().map(|path| read(path)).collect();
    let (exempt, mut others): (Vec<_>, Vec<_>) =
        commands().into_iter().partition(|(_, command)| is_exempt(command));
    println!("{} commands are run, and {} are exempt", others.len(), exempt.len());
    others.retain(|(page, _)| page != INSTALL_PAGE && !tests.contains(&format!("Page::open({page:?})")));
    assert!(others.is_empty(), "run these with `Page::open` in tests/tests/it/manual: {others:#?}");
    for (start, _) in EXEMPT {
        assert!(
            exempt.iter().any(|(_, command)| command.starts_with(start)),
            "no page has `{start}` any more"
        );
    }
}

/// Appending `--help` checks the flags without running the command: an unknown flag or invalid value still fails.
#[test]
#[ignore = "needs the xtask program"]
fn cargo_and_xtask_accept_the_flags_of_exempt_commands() {
    let mut terminal = Terminal::new();
    for (_, command) in commands().iter().filter(|(_, command)| is_exempt(command)) {
        let Some((_, arguments)) = command.split_once("cargo ") else { continue };
        let words: Vec<_> =
            arguments.split_whitespace().take_while(|word| !["#", "--"].contains(word)).collect();
        let cargo = if words[0] == "xtask" { "" } else { concat!("'", env!("CARGO"), "'") };
        terminal.check(&format!("{cargo} {} --help", words.join(" ")), "Usage: …");
    }
}
