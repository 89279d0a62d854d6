//! `sarsen demo`, and the other commands of the README.

use regex::Regex;
use std::path::Path;
use std::process::Command;
use tests::client::Client;
use tests::manual::page::read;
use tests::manual::{Page, Terminal};
use tests::process::{Process, binary};

/// Starts the demo with `dir/tmp` as its temporary folder. Returns it with a client, once its cluster is up.
fn start(dir: &Path) -> (Process, Client) {
    std::fs::create_dir(dir.join("tmp")).unwrap();
    let mut command = Command::new(binary());
    command.args(["demo", "--keep"]).env("TMPDIR", dir.join("tmp"));
    // The demo must ignore the settings of the user's own node and client.
    command.env("SARSEN_JOIN", "127.0.0.1:1").env("SARSEN_NAMESPACE", "other");
    let demo = Process::start("the demo", &mut command, &dir.join("log"));
    let output = demo.await_output("/#/cluster");
    let address = output.split_once("http://").and_then(|(_, rest)| rest.split_once('/')).unwrap().0;
    (demo, Client::at(address))
}

fn assert_nothing_is_left(dir: &Path, client: &Client) {
    assert_eq!(dir.join("tmp").read_dir().unwrap().count(), 0);
    assert!(!client.is_ok("/-/healthy"));
}

#[test]
fn commands_of_the_readme_print_what_it_shows() {
    let mut terminal = Terminal::new();
    // The alias builds the same program.
    terminal.fill("cargo demo", "sarsen demo");
    // The README has the transcript of one run. Its times, folder, port, node id and progress differ in the next.
    let varying =
        Regex::new(r"(?m)^ *\d+( s  )|/tmp/\S+|(:)\d{4,5}|(node )[0-9a-f]{8}|(rebuilt )\d+").unwrap();
    let mut examples = Page::open("README.md").rest();
    for example in &mut examples {
        let output = varying.replace_all(&example.output, "$2$3$4…$1");
        let mut lines = Vec::from_iter(output.lines());
        lines.dedup();
        example.output = lines.join("\n");
    }
    terminal.run(examples);

    let lines = read("README.md").split("```").find(|block| block.starts_with("yaml")).unwrap().to_owned();
    assert!(read("docs/use/sending.md").contains(&lines), "a real Prometheus is tested with that page");
}

#[test]
fn signal_stops_the_nodes_and_deletes_their_data() {
    let dir = tempfile::tempdir().unwrap();
    let (mut demo, client) = start(dir.path());
    assert_eq!(demo.terminate().code(), Some(130));
    assert_nothing_is_left(dir.path(), &client);
}

#[test]
fn missing_sample_is_a_failure() {
    let dir = tempfile::tempdir().unwrap();
    let (mut demo, client) = start(dir.path());
    // Such samples are acknowledged, but not stored.
    let rule = "[{source_labels: [__name__], regex: node_load1, action: drop}]";
    let mut apply = Command::new(binary());
    apply.args(["ns", "apply", "default", &format!("write_relabel_configs={rule}"), "--url", client.url()]);
    assert!(apply.status().unwrap().success());
    assert_eq!(demo.await_end().code(), Some(1), "{}", demo.output());
    assert!(demo.output().contains("lacks its sample"), "{}", demo.output());
    assert_nothing_is_left(dir.path(), &client);
}
