//! Checks that messages and documents name only flags, configuration keys, variables and commands that exist.

use clap::{Command, CommandFactory};
use server::args::Cli;
use server::config::{entries, variable};
use std::collections::BTreeSet;
use std::path::Path;

/// Flags of other programs that the texts mention, by program.
const OTHERS: [(&str, &[&str]); 13] = [
    ("oauth2-proxy", &["pass-authorization-header"]),
    ("az", &["control-plane-only"]),
    ("prometheus, whose flags have dots", &["web", "storage", "log", "query", "enable-feature"]),
    ("cargo", &["release", "bin", "bins", "workspace", "examples", "example", "features", "locked", "path"]),
    (
        "cargo xtask",
        &[
            "full",
            "rest",
            "without-peers",
            "seconds",
            "list",
            "plot",
            "baseline",
            "dashboards",
            "nodes",
            "screenshots",
            "tuned",
        ],
    ),
    ("curl", &["data-binary", "data-urlencode", "fail-with-body"]),
    (
        "kubectl",
        &[
            "server-side",
            "force",
            "grace-period",
            "ignore-daemonsets",
            "delete-emptydir-data",
            "target",
            "watch",
            "all",
            "cascade",
            "for",
            "timeout",
        ],
    ),
    ("helm", &["create-namespace", "set-string"]),
    ("systemctl", &["no-block"]),
    ("zstd", &["long", "ultra"]),
    ("unshare", &["mount", "net"]),
    (
        "the simulation",
        &["seed", "seeds", "first", "planted", "plant", "trace", "fresh", "histories", "script", "shrink"],
    ),
    (
        "the benchmarks and the tests' Kubernetes",
        &["bench", "parts", "series", "scrapes", "rounds", "systems"],
    ),
];

/// Environment variables that do not correspond to a configuration key.
const VARIABLES: [&str; 17] = [
    "SARSEN_TEST_DATA",
    "SARSEN_NAMESPACE",
    "SARSEN_PROFILE",
    "SARSEN_BEARER_TOKEN",
    "SARSEN_USERNAME",
    "SARSEN_PASSWORD",
    "SARSEN_CA_FILE",
    "SARSEN_CERT_FILE",
    "SARSEN_KEY_FILE",
    "SARSEN_OLD_BIN",
    "SARSEN_0_3_BIN",
    "SARSEN_0_2_BIN",
    "SARSEN_OLDER_BIN",
    "SARSEN_EARLY_BIN",
    "SARSEN_CONFIG",
    "SARSEN_URL",
    "SARSEN_TEST_SERIES",
];

/// Prefixes that mark a dotted name as a configuration key.
const GROUPS: [&str; 6] = ["limits", "storage", "query", "cluster", "http", "log"];

/// Words that mark the following quoted name as a configuration key.
const VERBS: [&str; 6] = ["raise", "lower", "set", "key", "shorten", "setting"];

/// Returns the path and text of all Markdown pages and non-test source files.
fn texts() -> Vec<(String, String)> {
    fn visit(path: &Path, out: &mut Vec<(String, String)>) {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() {
            let entries = std::fs::read_dir(path).unwrap().flatten();
            return entries.filter(|_| name != "tests").for_each(|entry| visit(&entry.path(), out));
        }
        let is_source = name.ends_with(".rs") && !name.ends_with("tests.rs");
        if is_source || name.ends_with(".md") {
            let text = std::fs::read_to_string(path).unwrap();
            let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_owned();
            out.push((path.display().to_string(), joined(&text)));
        }
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut out = Vec::new();
    for part in
        ["model", "common", "cli", "database", "disk", "storage", "ingest", "query", "server", "operator"]
    {
        visit(&root.join(part).join("src"), &mut out);
    }
    ["operator/plan", "operator/resources", "cluster", "docs", "README.md", "CONTRIBUTING.md"]
        .iter()
        .for_each(|part| visit(&root.join(part), &mut out));
    assert!(out.len() > 300, "{} texts", out.len());
    out
}

/// Joins string literals that a trailing backslash continues on the next line.
fn joined(text: &str) -> String {
    let mut parts = text.split("\\\n");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + part.trim_start())
}

fn is_name(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-'
}

/// Returns the names of all long flags in `text`, such as `join` for `--join`.
fn flags(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("--").filter_map(|(at, _)| {
        let name = text[at + 2..].split(|c| !is_name(c)).next().unwrap_or_default();
        let before = text[..at].chars().next_back();
        let begins = !before.is_some_and(|c| is_name(c) || c.is_alphanumeric());
        (begins && name.starts_with(|c: char| c.is_ascii_lowercase()) && !name.ends_with('-')).then_some(name)
    })
}

/// Collects the long flags of a command and its subcommands.
fn own_flags(command: &Command, out: &mut BTreeSet<String>) {
    out.extend(command.get_arguments().filter_map(|arg| arg.get_long()).map(str::to_owned));
    command.get_subcommands().for_each(|command| own_flags(command, out));
}

/// Returns the fully built clap command, including generated and propagated flags.
fn program() -> Command {
    let mut command = Cli::command();
    command.build();
    command
}

/// Runs `find` on every text, and prefixes each finding with the file's path.
fn wrong(texts: &[(String, String)], find: impl Fn(&str, &str) -> Vec<String>) -> Vec<String> {
    let found = texts
        .iter()
        .flat_map(|(name, text)| find(name, text).into_iter().map(move |what| format!("{name}: {what}")));
    found.collect()
}

#[test]
fn every_flag_that_a_text_names_exists() {
    let texts = texts();
    let mut known = BTreeSet::new();
    own_flags(&program(), &mut known);
    // The operator and its plugin are separate binaries, so derive their flags from their argument structs.
    for path in ["operator/src/args.rs", "operator/src/plugin/args.rs"] {
        let (_, text) = texts.iter().find(|(name, _)| name.ends_with(path)).unwrap();
        let fields = text.split("pub ").filter_map(|field| Some(field.split_once(':')?.0.replace('_', "-")));
        known.extend(fields);
    }
    known.extend(OTHERS.iter().flat_map(|(_, flags)| *flags).map(ToString::to_string));
    let unknown = |_: &str, text: &str| -> Vec<String> {
        flags(text).filter(|flag| !known.contains(*flag)).map(|flag| format!("--{flag}")).collect()
    };
    assert_eq!(wrong(&texts, unknown), [""; 0]);
    let named: BTreeSet<&str> = texts.iter().flat_map(|(_, text)| flags(text)).collect();
    let idle = OTHERS.iter().flat_map(|(_, flags)| *flags).filter(|flag| !named.contains(**flag));
    assert_eq!(idle.collect::<Vec<_>>(), [&""; 0], "flags that no text names any more");
}

#[test]
fn every_key_that_a_text_names_exists() {
    let known: BTreeSet<&str> = entries().map(|line| line.key).collect();
    let unknown = |name: &str, text: &str| -> Vec<String> {
        let is_source = name.ends_with(".rs") && !name.contains("operator/");
        let mut before = "";
        let mut found = Vec::new();
        for part in text.split(['`', '"']) {
            let is_key = part.chars().all(|c| c.is_ascii_lowercase() || c == '_' || c == '.');
            let dotted = part.split_once('.').is_some_and(|(group, name)| {
                let is_file = ["rs", "md", "tmp", "yaml"].contains(&name);
                group == "limits" || (is_source && GROUPS.contains(&group) && !is_file)
            });
            let verb =
                before.trim_end().rsplit(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
            let advised = is_source && VERBS.contains(&verb) && before.ends_with(' ');
            // The bare prefix `limits.` refers to the whole group.
            if is_key && !part.is_empty() && (dotted || advised) && !known.contains(part) && part != "limits."
            {
                found.push(part.to_owned());
            }
            before = part;
        }
        found
    };
    assert_eq!(wrong(&texts(), unknown), [""; 0]);
}

#[test]
fn every_variable_that_a_text_names_exists() {
    let known: BTreeSet<String> =
        entries().map(|line| variable(line.key)).chain(VARIABLES.map(str::to_owned)).collect();
    let unknown = |_: &str, text: &str| -> Vec<String> {
        let names = text.match_indices("SARSEN_").map(|(at, _)| {
            text[at..].split(|c: char| !c.is_ascii_uppercase() && c != '_').next().unwrap_or_default()
        });
        // The bare prefix refers to all variables.
        names.filter(|name| *name != "SARSEN_" && !known.contains(*name)).map(str::to_owned).collect()
    };
    assert_eq!(wrong(&texts(), unknown), [""; 0]);
}

#[test]
fn every_command_that_a_text_names_takes_its_flags() {
    let program = program();
    let unknown = |_: &str, text: &str| -> Vec<String> {
        let spans = text.split('`').skip(1).step_by(2).filter(|span| span.starts_with("sarsen "));
        let lines =
            text.lines().filter_map(|line| line.strip_prefix("$ ")).filter(|l| l.starts_with("sarsen "));
        let mut found = Vec::new();
        for command in spans.chain(lines) {
            let mut at = &program;
            for word in command.split_whitespace().skip(1).take_while(|word| !["|", "&&", ">"].contains(word))
            {
                let below = at.find_subcommand(word);
                let flag = word.strip_prefix("--").map(|flag| flag.split('=').next().unwrap_or_default());
                let has = |flag: &str| at.get_arguments().any(|arg| arg.get_long() == Some(flag));
                if flag.is_some_and(|flag| !has(flag)) {
                    found.push(command.to_owned());
                }
                at = below.unwrap_or(at);
            }
        }
        found
    };
    assert_eq!(wrong(&texts(), unknown), [""; 0]);
}
