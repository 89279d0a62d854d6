//! Runs the manual pages that deploy a cluster with other programs: three machines, and Docker Compose.

use super::*;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use tests::manual::page::Example;
use tests::peers::{prometheus_with, scrape_config};
use tests::process::{Process, free_port};

/// Runs a `sudo` command as the current user, in the folder that stands for `machine`.
fn run_on(terminal: &mut Terminal, machine: &str, command: &str) {
    let command = command.strip_prefix("sudo ").expect("a command for root");
    assert!(command.contains(" /etc/"), "`{command}` may change this machine");
    let command = command.replace("chown -R sarsen", "chown -R $(id -u)");
    terminal.check(&format!("(cd {machine}\n{command}\n)"), "");
}

/// Sets up the node with the given zone and address, and starts the command of its systemd unit.
fn start_machine(terminal: &mut Terminal, steps: &[Example], zone: &str, address: &str) -> Process {
    fs::create_dir_all(terminal.path(zone).join("etc/sarsen")).expect("a folder can be made");
    terminal.check(&format!("cp -r node {zone}"), "");
    for step in steps {
        let command = step.command.replace("zone: a", &format!("zone: {zone}")).replace("10.0.0.1", address);
        run_on(terminal, zone, &command);
    }
    let unit = page::read("packaging/sarsen.service");
    let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/")).expect("a command");
    // The terminal's variables would override the configuration file.
    terminal.spawn(&format!("env -C {zone} -u SARSEN_HTTP_LISTEN -u SARSEN_CLUSTER_LISTEN {start}"))
}

#[test]
#[ignore = "needs haproxy and prometheus"]
fn three_machines_serve_clients_through_a_load_balancer_while_one_is_down() {
    let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/start/machines.md"));
    terminal.fill("/etc/", "./etc/");
    terminal.fill("/var/lib/", "./");
    terminal.fill("IP:10.0.0.10", "IP:127.0.0.1");
    terminal.run(page.through("join_token"));
    let steps = page.through("chown");
    let mut nodes = [("a", "10.0.0.1"), ("b", "10.0.0.2"), ("c", "10.0.0.3")]
        .map(|(zone, address)| start_machine(&mut terminal, &steps, zone, address));
    terminal.run(page.through("production status"));

    fs::create_dir_all(terminal.path("balancer/etc/haproxy")).expect("a folder can be made");
    page.through("haproxy.cfg").iter().for_each(|step| run_on(&mut terminal, "balancer", &step.command));
    let _balancer = terminal.spawn("env -C balancer haproxy -db -f /etc/haproxy/haproxy.cfg");
    terminal.run(page.rest());

    let purge = "sarsen --profile production ns purge --yes";
    terminal.check(&format!("{purge} > purged && ! grep 10.0.0.10:7420 purged"), "");

    // A drained node still accepts connections, so only the health check keeps clients away from it.
    let curl = "curl --cacert ca.crt";
    terminal
        .check(&format!("{curl} -u any:$(cat node/tokens/admin) -X POST https://10.0.0.1:7420/drain"), "");
    terminal.check(&format!("for _ in $(seq 9); do {curl} https://10.0.0.10:7420/-/ready; done"), "");
    nodes[0].kill();

    terminal.check("mkdir sender; cp ca.crt node/tokens/write sender", "");
    let remote_write = yaml_block("docs/start/machines.md");
    let remote_write = remote_write.replace("10.0.0.10:7420", &terminal.address("10.0.0.10:7420"));
    let port = free_port();
    let config = scrape_config(&[("sender", port)]) + &remote_write;
    let _sender = prometheus_with(&terminal.path("sender"), port, &config, &[]);
    let jobs = "https://10.0.0.10:7420/api/v1/label/job/values";
    terminal.check(&format!("{curl} -u any:$(cat node/tokens/read) {jobs}"), "[…\"sender\"]");
    terminal.check(&format!("! {curl} {jobs}"), "…this needs credentials…");
    terminal.check("sarsen --profile production status", "DEGRADED: …");
}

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
