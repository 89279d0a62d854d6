//! Runs the commands of the README and the manual. `guard` fails if a page with commands has no test.
//!
//! The pages about Kubernetes are tested in `kubernetes::operator`.

mod api;
mod backup;
mod cluster;
mod compose;
mod guard;
mod machines;
mod migrate;
mod node;
mod reference;

use tests::client::Client;
use tests::manual::{HTTP, Page, Terminal, page};
use tests::process::BOUND;
use tests::until::until;

fn import(client: &Client, text: &str) {
    until("samples to be stored", BOUND, || {
        let answer = client.send("POST", "/api/v1/import/prometheus", &[], text.as_bytes())?;
        if answer.status == 204 { Ok(()) } else { Err(answer.body) }
    });
}

/// Returns the first YAML block of a page.
fn yaml_block(path: &str) -> String {
    page::read(path).split("```").find_map(|block| block.strip_prefix("yaml\n")).expect("a YAML block").into()
}

fn node_id(client: &Client) -> String {
    until("the id of a node", BOUND, || {
        let answer = client.get("/api/v1/status/node")?;
        answer.json()["data"]["node"].as_str().map(str::to_owned).ok_or(answer.body)
    })
}
