//! The commands of `docs/operate/backup.md`, as they stand there.

use disk::{RealVfs, Vfs};
use std::path::Path;
use std::process::Command;
use tests::client::Client;
use tests::cluster::Cluster;
use tests::process::{Sarsen, binary};
use tests::random::now;

/// The commands of a section of the page.
fn commands(section: &str) -> Vec<&'static str> {
    let page = include_str!("../../../docs/operate/backup.md");
    let (_, rest) = page.split_once(&format!("\n## {section}\n")).expect("the page has the section");
    let section = rest.split("\n## ").next().unwrap_or(rest);
    section.lines().filter_map(|line| line.strip_prefix("$ ")).collect()
}

/// Runs the commands of a section for the nodes at these addresses, with `/srv` in `dir`, and starts the node that the last one starts.
fn follow(section: &str, dir: &Path, urls: &[&str]) -> Sarsen {
    let srv = dir.join("srv").display().to_string();
    let mut commands = commands(section);
    let server = commands.pop().and_then(|last| last.strip_prefix("sarsen server --data-dir /srv/"));
    for command in commands {
        let mut command = command.replace("/srv", &srv);
        for (named, url) in ["http://a:7420", "http://b:7420", "http://c:7420"].iter().zip(urls) {
            command = command.replace(named, url);
        }
        let path = format!("{}:/usr/bin:/bin", binary().parent().expect("a folder").display());
        let mut shell = Command::new("sh");
        shell.args(["-ec", &command]).env("PATH", path).env("SARSEN_URL", urls[0]);
        let done = shell.output().expect("a shell runs");
        assert!(done.status.success(), "{command}: {}", String::from_utf8_lossy(&done.stderr));
    }
    let home = dir.join("restored");
    std::fs::create_dir(&home).expect("a folder can be made");
    let data = Path::new(&srv).join(server.expect("the last command starts a node"));
    RealVfs.rename(&data, &home.join("data")).expect("a folder can be renamed");
    Sarsen::start(&home)
}

fn write(client: &Client, name: &str) {
    let rows: String = (0..200).map(|i| format!("{name}{{i=\"{i}\"}} {i}\n")).collect();
    let answer = client.send("POST", "/api/v1/import/prometheus", &[], rows.as_bytes());
    assert_eq!(answer.expect("an answer").status, 204);
}

fn sum(client: &Client, name: &str) -> f64 {
    let found = client.instant(&format!("sum({name})"), now().as_secs_f64()).expect("a query is answered");
    found.values().flatten().map(|point| point.1).sum()
}

#[test]
fn a_snapshot_of_a_node_is_restored() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    std::fs::create_dir_all(dir.path().join("srv/backup")).expect("a folder can be made");
    let node = dir.path().join("node");
    std::fs::create_dir(&node).expect("a folder can be made");
    let node = Sarsen::start(&node);
    write(&node.client, "before");
    let restored = follow("One node", dir.path(), &[node.client.url()]);
    write(&node.client, "later");
    assert_eq!((sum(&restored.client, "before"), sum(&restored.client, "later")), (19_900.0, 0.0));
    assert_eq!(sum(&node.client, "before"), 19_900.0);
}

#[test]
fn snapshots_of_all_nodes_are_the_cluster() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    std::fs::create_dir_all(dir.path().join("srv/backup")).expect("a folder can be made");
    let cluster = Cluster::start(dir.path(), 3);
    write(&cluster.nodes[0].client, "kept");
    let clients = cluster.clients();
    let urls: Vec<&str> = clients.iter().map(Client::url).collect();
    let restored = follow("A cluster", dir.path(), &urls);
    drop(cluster);
    assert_eq!(sum(&restored.client, "kept"), 19_900.0);
}
