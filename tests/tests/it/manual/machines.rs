//! Runs the manual's production setup: three machines with TLS and tokens, a load balancer, a sender and the alerts.

use super::*;
use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};
use tests::manual::page::Example;
use tests::peers::{Peer, prometheus_with, scrape_config};
use tests::process::{Process, free_port};

/// The zone and the address of each node.
const MACHINES: [(&str, &str); 3] = [("a", "10.0.0.1"), ("b", "10.0.0.2"), ("c", "10.0.0.3")];
const SARSEN: &str = "sarsen --profile production";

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
    start_service(terminal, zone)
}

fn start_service(terminal: &mut Terminal, zone: &str) -> Process {
    let unit = page::read("packaging/sarsen.service");
    let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/")).expect("a command");
    // The terminal's variables would override the configuration file.
    terminal.spawn(&format!("env -C {zone} -u SARSEN_HTTP_LISTEN -u SARSEN_CLUSTER_LISTEN {start}"))
}

/// Follows the page. Returns the nodes and the load balancer.
fn install() -> (Terminal, [Process; 3], Process) {
    let mut terminal = Terminal::new();
    let mut page = Page::open("docs/start/machines.md");
    terminal.fill("/etc/", "./etc/");
    terminal.fill("/var/lib/", "./");
    terminal.fill("IP:10.0.0.10", "IP:127.0.0.1");
    terminal.run(page.through("join_token"));
    let steps = page.through("chown");
    let nodes = MACHINES.map(|(zone, address)| start_machine(&mut terminal, &steps, zone, address));
    terminal.run(page.through("production status"));

    fs::create_dir_all(terminal.path("balancer/etc/haproxy")).expect("a folder can be made");
    page.through("haproxy.cfg").iter().for_each(|step| run_on(&mut terminal, "balancer", &step.command));
    let balancer = terminal.spawn("env -C balancer haproxy -db -f /etc/haproxy/haproxy.cfg");
    terminal.run(page.rest());
    (terminal, nodes, balancer)
}

/// Returns the first YAML block of a page, with the addresses of this test.
fn snippet(terminal: &mut Terminal, page: &str) -> String {
    let addresses = [1, 2, 3, 10].map(|host| format!("10.0.0.{host}:7420"));
    addresses.iter().fold(yaml_block(page), |text, shown| text.replace(shown, &terminal.address(shown)))
}

/// Starts a Prometheus in the folder `name`, which sends its own metrics to the path `prefix`.
fn start_sender(terminal: &mut Terminal, name: &str, prefix: &str) -> Peer {
    terminal.check(&format!("mkdir {name}; cp ca.crt node/tokens/write {name}"), "");
    let remote_write =
        snippet(terminal, "docs/start/machines.md").replace("/api/", &format!("{prefix}/api/"));
    let port = free_port();
    prometheus_with(&terminal.path(name), port, &(scrape_config(&[(name, port)]) + &remote_write), &[])
}

/// Starts a Prometheus with the manual's scrape job and the shipped alerts.
fn start_monitor(terminal: &mut Terminal) -> Peer {
    terminal.check("mkdir monitor; cp ca.crt node/tokens/read monitor", "");
    terminal.write("monitor/alerts.yaml", &page::read("docs/monitoring/alerts.yaml"));
    let job = snippet(terminal, "docs/monitoring/README.md");
    let config = format!("global: {{scrape_interval: 5s, evaluation_interval: 5s}}\n{job}");
    prometheus_with(&terminal.path("monitor"), free_port(), &config, &[])
}

/// Returns the name of each alert that `query` finds, with its reason or namespace.
fn alerts(monitor: &Peer, query: &str) -> BTreeSet<String> {
    let data = until("an answer", BOUND, || monitor.client.data("/api/v1/query", &[("query", query)]));
    let describe = |series: &serde_json::Value| {
        let labels =
            ["alertname", "reason", "namespace", "condition"].map(|name| series["metric"][name].as_str());
        Vec::from_iter(labels.into_iter().flatten()).join(" ")
    };
    data["result"].as_array().expect("a list").iter().map(describe).collect()
}

/// With `HEALTHY_MINUTES`, the healthy phase lasts that long, and the alerts must fire instead of becoming pending.
#[test]
#[ignore = "needs haproxy and prometheus"]
fn refused_and_stopped_senders_raise_alerts_and_a_rolling_restart_does_not() {
    let minutes = std::env::var("HEALTHY_MINUTES").ok().map(|text| text.parse().expect("a number"));
    let (mut terminal, mut nodes, _balancer) = install();
    terminal.check(&format!("{SARSEN} ns apply team retention=30d"), "");
    let monitor = start_monitor(&mut terminal);
    let _sender = start_sender(&mut terminal, "sender", "");
    let team = start_sender(&mut terminal, "team", "/ns/team");
    let await_result = |query: &str, bound| {
        until(query, bound, || alerts(&monitor, query).pop_first().ok_or_else(String::new));
    };
    let healthy_until = Instant::now() + Duration::from_mins(minutes.unwrap_or(0));
    await_result("sum(sarsen_sender_namespaces{state='steady'}) == 6", 3 * BOUND);

    terminal
        .check("! curl --cacert ca.crt -d stray https://10.0.0.10:7420/api/v1/write", "…needs credentials…");
    for (node, (zone, address)) in nodes.iter_mut().zip(MACHINES) {
        assert!(node.terminate().success());
        *node = start_service(&mut terminal, zone);
        terminal.check(&format!("{SARSEN} status --url https://{address}:7420"), "SAFE: …");
    }
    while let Some(left) = healthy_until.checked_duration_since(Instant::now()) {
        std::thread::park_timeout(left);
    }
    await_result("sum(up) == 3", BOUND);
    for selector in [
        "alertstate='firing'",
        "alertname=~'SarsenWritesRefused|SarsenSendersStopped|Sarsen(Namespace)?Condition'",
    ] {
        assert_eq!(alerts(&monitor, &format!("last_over_time(ALERTS{{{selector}}}[1d])")), BTreeSet::new());
    }

    terminal.write("sender/write", "an-outdated-token");
    let _mistyped = start_sender(&mut terminal, "mistyped", "/ns/taem");
    drop(team);
    let query = if minutes.is_some() { "ALERTS{alertstate='firing'}" } else { "ALERTS" };
    let expected =
        ["SarsenWritesRefused credentials", "SarsenWritesRefused namespace", "SarsenSendersStopped team"];
    until("the alerts", Duration::from_mins(10), || {
        let active = alerts(&monitor, query);
        expected.iter().all(|name| active.contains(*name)).then_some(()).ok_or(format!("{active:?}"))
    });
    for (_, address) in MACHINES {
        for line in [
            "CRITICAL writes_refused: … the token is wrong\nfrom: Prometheus/…\nfix: give the sender…",
            "CRITICAL writes_refused: … there is no namespace `taem`…\nfrom: Prometheus/…",
            "WARNING senders_silent in team: the senders of `team` stopped…",
        ] {
            terminal.check(&format!("{SARSEN} status --url https://{address}:7420"), line);
        }
    }
}

#[test]
#[ignore = "needs haproxy and prometheus"]
fn three_machines_serve_clients_through_a_load_balancer_while_one_is_down() {
    let (mut terminal, mut nodes, _balancer) = install();
    let purge = "sarsen --profile production ns purge --yes";
    terminal.check(&format!("{purge} > purged && ! grep 10.0.0.10:7420 purged"), "");

    // A drained node still accepts connections, so only the health check keeps clients away from it.
    let curl = "curl --cacert ca.crt";
    terminal
        .check(&format!("{curl} -u any:$(cat node/tokens/admin) -X POST https://10.0.0.1:7420/drain"), "");
    terminal.check(&format!("for _ in $(seq 9); do {curl} https://10.0.0.10:7420/-/ready; done"), "");
    nodes[0].kill();

    let _sender = start_sender(&mut terminal, "sender", "");
    let jobs = "https://10.0.0.10:7420/api/v1/label/job/values";
    terminal.check(&format!("{curl} -u any:$(cat node/tokens/read) {jobs}"), "[…\"sender\"]");
    terminal.check(&format!("! {curl} {jobs}"), "…this needs credentials…");
    terminal.check("sarsen --profile production status", "DEGRADED: …");
}
