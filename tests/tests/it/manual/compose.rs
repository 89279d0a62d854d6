//! Runs the manual page that deploys a cluster with Docker Compose.

use super::*;
use serde_json::Value;
use std::collections::BTreeMap;
use tests::manual::page::Example;
use tests::process::Process;

/// Starts the command of a Compose service as a process. Its ports and its volume map to those of the terminal.
fn start_service(terminal: &mut Terminal, name: &str, service: &Value) -> Process {
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    assert_eq!(service["image"], concat!("sarsen:", env!("CARGO_PKG_VERSION")));
    let environment = &service["environment"];
    assert_eq!(environment["SARSEN_HTTP_LISTEN"], format!("0.0.0.0:{}", service["ports"][0]["target"]));
    assert_eq!(environment["SARSEN_DATA_DIR"], service["volumes"][0]["target"]);
    let variables = environment.as_object().expect("variables").iter();
    let variables = variables.map(|(name, value)| format!("{name}={}", text(value)));
    let arguments = service["command"].as_array().expect("arguments").iter().map(text);
    let command = variables.chain(["sarsen".into()]).chain(arguments).collect::<Vec<_>>().join(" ");
    let volume = &service["volumes"][0];
    let command = command.replace(&text(&volume["target"]), &text(&volume["source"]));
    terminal.spawn(&format!("env {}", command.replace("0.0.0.0", name)))
}

/// Compose itself resolves the file. This test then stands in for the container engine.
#[test]
#[ignore = "needs docker-compose"]
fn the_services_of_the_compose_file_form_a_cluster() {
    let mut terminal = Terminal::new();
    terminal.write("compose.yaml", &page::read("docs/start/compose.yaml"));
    terminal.check("! docker-compose config", "…set it in the file .env");
    terminal.run(Page::open("docs/start/compose.md").rest());
    let file: Value =
        serde_json::from_str(&terminal.check("docker-compose config --format json", "")).expect("JSON");
    let services = file["services"].as_object().expect("services");

    let mut running = BTreeMap::new();
    for Example { command, output } in page::examples(&page::read("docs/start/compose.md")) {
        let Some(arguments) = command.strip_prefix("docker compose ") else { continue };
        let mut start = |name: &str| (name.to_owned(), start_service(&mut terminal, name, &services[name]));
        match arguments.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["up", "--detach"] => running.extend(services.keys().map(|name| start(name))),
            ["start", name] => running.extend([start(name)]),
            ["stop", name] => assert!(running.remove(name).expect("it runs").terminate().success()),
            ["exec", name, command] => {
                terminal.check(&format!("{command} --url http://{name}:7420"), &output);
            }
            _ => panic!("this test cannot run `{command}`"),
        }
    }
    assert_eq!(running.len(), 3);
}
