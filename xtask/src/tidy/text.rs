//! Rules that are checked on the text of source files and documents.

use super::File;
use std::path::{Component, Path, PathBuf};

/// Maximum number of lines in a Rust file.
const LINES_MAX: usize = 1000;

/// Code that the simulator runs.
const SIMULATED: [&str; 3] = ["cluster/node/", "rules/src/", "backup/src/"];
/// The tokio features that it may use, because they need no runtime and are deterministic.
const DETERMINISTIC: [&str; 3] = ["tokio::sync::", "tokio::io::", "tokio::select! { biased;"];

/// The page on which every guarantee must be backed by a test.
const GUARANTEES: &str = "docs/design/guarantees.md";
/// The table of the tests of each guarantee.
const GUARANTEE_TESTS: &str = "tests/guarantees.md";

/// Words that make the reader of a comment guess which component is meant.
const VAGUE: [&str; 6] = ["whoever", "somebody", "nobody", "anybody", "everybody", "whom"];

/// Checks all rules and returns the violations.
pub fn check(files: &[File], crates: &[String]) -> Vec<String> {
    let mut problems = vec![];
    for file in files {
        if file.path.ends_with(".rs") {
            problems.extend(rust(file));
        }
        if file.path.ends_with(".md") {
            problems.extend(links(file, files));
            problems.extend(named_tests(file, files));
        }
        // The tidy sources contain the forbidden words themselves.
        if !file.path.starts_with("xtask/src/tidy/") {
            problems.extend(unfinished(file));
        }
    }
    problems.extend(promises(&[GUARANTEES, GUARANTEE_TESTS].map(|path| text_of(files, path)).concat()));
    problems.extend(formats(files));
    problems.extend(paragraphs(files, crates));
    problems.extend(lints(files, crates));
    problems
}

fn text_of<'a>(files: &'a [File], path: &str) -> &'a str {
    files.iter().find(|file| file.path == path).map_or("", |file| &file.text)
}

/// Checks a Rust file for length, sleeps, misplaced runtime use, vague comments and unexplained `#[ignore]`.
fn rust(file: &File) -> Vec<String> {
    let mut problems = vec![];
    let count = file.text.lines().count();
    if count > LINES_MAX {
        problems.push(format!("{}: {count} lines; above {LINES_MAX} it is two nouns", file.path));
    }
    if file.path.starts_with("xtask/src/tidy/") {
        return problems;
    }
    for (number, line) in file.text.lines().enumerate() {
        let at = format!("{}:{}", file.path, number + 1);
        if line.contains("thread::sleep") || line.contains("time::sleep(") && in_tests(&file.path) {
            problems.push(format!("{at}: sleeps; wait for a condition, within a bound"));
        }
        if SIMULATED.iter().any(|folder| file.path.starts_with(folder))
            && !in_tests(&file.path)
            && !file.path.ends_with("/tests.rs")
            && line.contains("tokio::")
            && !DETERMINISTIC.iter().any(|part| line.contains(part))
        {
            problems.push(format!("{at}: uses the tokio runtime, which the simulator does not have"));
        }
        if let Some(comment) = line.trim_start().strip_prefix("//").map(str::to_lowercase) {
            let vague = VAGUE.iter().filter(|word| has_word(&comment, word));
            problems.extend(vague.map(|word| format!("{at}: \"{word}\" in a comment; name the component")));
        }
        if line.trim_start().starts_with("#[ignore") && !line.contains("#[ignore = \"needs ") {
            problems
                .push(format!("{at}: a test may be ignored only for what it needs: #[ignore = \"needs …\"]"));
        }
    }
    problems
}

fn in_tests(path: &str) -> bool {
    path.starts_with("tests/") || path.contains("/tests/")
}

/// Reports markers of unfinished work.
fn unfinished(file: &File) -> Vec<String> {
    const WORDS: [&str; 6] = ["TODO", "FIXME", "XXX", "HACK", "todo!(", "unimplemented!("];
    let mut problems = vec![];
    for (number, line) in file.text.lines().enumerate() {
        for word in WORDS {
            if has_word(line, word) {
                problems.push(format!("{}:{}: {word}: do it, or leave it out", file.path, number + 1));
            }
        }
    }
    problems
}

/// Returns whether `line` contains `word` as a whole word.
pub fn has_word(line: &str, word: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + word.len()..].chars().next();
        !before.is_some_and(is_part) && (word.ends_with('(') || !after.is_some_and(is_part))
    })
}

/// Reports Markdown links to missing files or headings.
fn links(file: &File, files: &[File]) -> Vec<String> {
    let folder = Path::new(&file.path).parent().unwrap_or(Path::new(""));
    let mut problems = vec![];
    for (at, _) in file.text.match_indices("](") {
        let link = file.text[at + 2..].split([')', ' ', '\n']).next().unwrap_or_default();
        if link.is_empty() || link.contains("://") || link.starts_with("mailto:") {
            continue;
        }
        let (target, anchor) = link.split_once('#').unwrap_or((link, ""));
        let path = if target.is_empty() { file.path.clone().into() } else { normal(&folder.join(target)) };
        let is_there = files.iter().filter(|other| Path::new(&other.path).starts_with(&path)).any(|other| {
            anchor.is_empty() || !other.path.ends_with(".md") || anchors(&other.text).any(|one| one == anchor)
        });
        if !is_there {
            problems.push(format!("{}: links to {link}, which is not there", file.path));
        }
    }
    problems
}

/// Returns the anchors of a page's headings, as GitHub derives them.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    page.lines().filter(|line| line.starts_with('#')).map(|heading| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    })
}

/// Reports links of the form ``[`name`](path.rs)`` whose target has no function `name`.
fn named_tests(file: &File, files: &[File]) -> Vec<String> {
    let folder = Path::new(&file.path).parent().unwrap_or(Path::new(""));
    let mut problems = vec![];
    for (at, _) in file.text.match_indices("`](") {
        let target = file.text[at + 3..].split([')', '#']).next().unwrap_or_default();
        let name = file.text[..at].rsplit("[`").next().unwrap_or_default();
        let path = normal(&folder.join(target));
        // `links` reports missing files.
        let linked = files.iter().find(|other| target.ends_with(".rs") && Path::new(&other.path) == path);
        if let Some(linked) = linked
            && !linked.text.contains(&format!("fn {name}("))
        {
            problems.push(format!("{}: names the test {name}, which is not in {target}", file.path));
        }
    }
    problems
}

/// Reports guarantees without a test. Each guarantee is a list item that starts with a unique number, which must appear
/// in the table of tests.
fn promises(page: &str) -> Vec<String> {
    let rows = page.lines().filter(|line| line.contains("`](") && line.ends_with(".rs) |"));
    let mut tested: Vec<&str> =
        rows.filter_map(|row| row.split('|').nth(1)).flat_map(str::split_whitespace).collect();
    let promised = page.split("\n## ").filter(|section| !section.starts_with("What is not promised"));
    let mut problems = vec![];
    for point in promised.flat_map(|section| section.split("\n* ").skip(1)) {
        let begin = point.lines().next().unwrap_or_default();
        let number = begin.split(' ').next().unwrap_or_default();
        if !tested.contains(&number) {
            problems.push(format!("{GUARANTEES}: the promise \"{begin}\" has no row in the table of tests"));
        }
        // Consume the number, so that a duplicate cannot pass on the tests of the first guarantee.
        tested.retain(|other| *other != number);
    }
    problems
}

/// Resolves `.` and `..` in a path without accessing the file system.
fn normal(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => drop(result.pop()),
            Component::Normal(part) => result.push(part),
            _ => {}
        }
    }
    result
}

/// Reports format pages that are missing from the index of formats.
fn formats(files: &[File]) -> Vec<String> {
    const INDEX: &str = "docs/format/README.md";
    let index = text_of(files, INDEX);
    let pages = files.iter().filter_map(|file| file.path.strip_prefix("docs/format/"));
    pages
        .filter(|page| {
            page.ends_with(".md") && *page != "README.md" && !index.contains(&format!("]({page})"))
        })
        .map(|page| format!("{INDEX} does not mention {page}"))
        .collect()
}

/// Reports crates without a section or a table row in `ARCHITECTURE.md`.
fn paragraphs(files: &[File], crates: &[String]) -> Vec<String> {
    let map = text_of(files, "ARCHITECTURE.md");
    let has_paragraph = |name: &str| {
        map.lines().any(|line| {
            line.starts_with(&format!("### `{name}`")) || line.starts_with(&format!("| `{name}` |"))
        })
    };
    let missing = crates.iter().filter(|name| !has_paragraph(name));
    missing.map(|name| format!("ARCHITECTURE.md has no paragraph about `{name}`")).collect()
}

/// Reports crates that do not inherit the workspace's lints.
fn lints(files: &[File], crates: &[String]) -> Vec<String> {
    let takes =
        |name: &str| text_of(files, &format!("{name}/Cargo.toml")).contains("[lints]\nworkspace = true");
    let missing = crates.iter().filter(|name| !takes(name));
    missing.map(|name| format!("{name}/Cargo.toml does not take the workspace's lints")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> File {
        File { path: path.into(), text: text.into() }
    }

    #[test]
    fn a_file_of_more_than_a_thousand_lines_is_refused() {
        assert!(rust(&file("a.rs", &"\n".repeat(1000))).is_empty());
        assert_eq!(rust(&file("a.rs", &"\n".repeat(1001))).len(), 1);
    }

    #[test]
    fn a_comment_names_its_subject() {
        assert_eq!(rust(&file("a.rs", "    /// Whoever asks.")).len(), 1);
        assert!(rust(&file("a.rs", "// The caller asks.\nlet user = \"nobody\";")).is_empty());
    }

    #[test]
    fn sleeping_is_refused() {
        assert_eq!(rust(&file("a.rs", "std::thread::sleep(d);")).len(), 1);
        assert_eq!(rust(&file("tests/tests/it/a.rs", "tokio::time::sleep(d).await;")).len(), 1);
    }

    #[test]
    fn of_the_cluster_only_its_shell_uses_the_runtime() {
        let text = "let (tx, rx) = tokio::sync::oneshot::channel();";
        assert!(rust(&file("cluster/transport/src/a.rs", text)).is_empty());
        assert!(rust(&file("cluster/node/src/lib.rs", text)).is_empty());
        assert_eq!(rust(&file("cluster/node/src/lib.rs", "tokio::spawn(task);\ntokio::select! {")).len(), 2);
    }

    #[test]
    fn a_test_is_ignored_only_for_what_it_needs() {
        assert_eq!(rust(&file("a.rs", "    #[ignore]")).len(), 1);
        assert_eq!(rust(&file("a.rs", "    #[ignore = \"slow\"]")).len(), 1);
        assert!(rust(&file("a.rs", "    #[ignore = \"needs prometheus\"]")).is_empty());
    }

    #[test]
    fn unfinished_work_is_refused_and_longer_words_are_not() {
        assert_eq!(unfinished(&file("a.rs", "// TODO: more")).len(), 1);
        assert_eq!(unfinished(&file("a.md", "a FIXME here")).len(), 1);
        assert_eq!(unfinished(&file("a.rs", "    todo!()")).len(), 1);
        assert!(unfinished(&file("a.rs", "let MASTODONTODOS = 1; // XXXL")).is_empty());
    }

    #[test]
    fn a_link_must_lead_somewhere() {
        let files = [
            file("docs/a.md", "[x](../README.md#top) [y](b/) [z](https://example.org/x)"),
            file("README.md", "# Top\n## A, `b`\n[w](#a-b)"),
            file("docs/b/c.md", ""),
        ];
        assert!(links(&files[0], &files).is_empty());
        assert!(links(&files[1], &files).is_empty());
        assert_eq!(links(&file("docs/a.md", "[x](README.md)"), &files).len(), 1);
        assert_eq!(links(&file("docs/a.md", "[x](../README.md#end) [y](#top)"), &files).len(), 2);
    }

    #[test]
    fn a_test_that_is_named_must_be_in_its_file() {
        let files = [file("tests/it/a.rs", "fn it_holds() {"), file("docs/x.md", "")];
        let page = |text: &str| named_tests(&file("docs/a.md", text), &files).len();
        assert_eq!(page("so ([`it_holds`](../tests/it/a.rs), [`x`](x.md))"), 0);
        assert_eq!(page("so ([`it_hold`](../tests/it/a.rs), [`holds`](../tests/it/a.rs))"), 2);
    }

    #[test]
    fn every_promise_has_a_row_with_its_test() {
        let held = "# G\n\n## A\n\n* A1 so\n  it is\n* A2 and so\n\n## What is not promised\n\n* this\n\n## Tests\n\n| A1 A2 | [`a`](../a.rs) |\n";
        assert!(promises(held).is_empty(), "{:?}", promises(held));
        assert_eq!(promises(&held.replace("| A1 A2", "| A1 A22")).len(), 1);
        assert_eq!(promises(&held.replace("* A2", "* A1")).len(), 1);
        assert_eq!(promises(&held.replace("[`a`](../a.rs)", "none")).len(), 2);
    }

    #[test]
    fn every_format_page_is_in_the_index() {
        let files = [
            file("docs/format/README.md", "[wal](wal.md)"),
            file("docs/format/wal.md", ""),
            file("docs/format/block.md", ""),
        ];
        assert_eq!(formats(&files), ["docs/format/README.md does not mention block.md"]);
    }

    #[test]
    fn every_crate_is_on_the_map_and_takes_the_lints() {
        let files = [
            file("ARCHITECTURE.md", "### `disk`: files\n"),
            file("disk/Cargo.toml", "[lints]\nworkspace = true\n"),
            file("model/Cargo.toml", "[package]\n"),
        ];
        let crates = ["disk".to_owned(), "model".to_owned()];
        assert_eq!(paragraphs(&files, &crates), ["ARCHITECTURE.md has no paragraph about `model`"]);
        assert_eq!(lints(&files, &crates), ["model/Cargo.toml does not take the workspace's lints"]);
    }
}
