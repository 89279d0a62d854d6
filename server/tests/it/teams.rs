//! Each team sees its own problems, and nothing of another team.

use crate::issuer::{Issuer, Key, now_s};
use crate::node::{Answer, Node, request, sarsen, until};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;
use std::collections::BTreeSet;
use tempfile::TempDir;

const TEXT: &str = "/api/v1/import/prometheus";
const TOKENS: [&str; 8] =
    ["admin", "read", "write", "ns.a.admin", "ns.a.read", "ns.a.write", "ns.a.write-revoked", "ns.b.read"];

/// A node with its own folder of credentials.
struct Machine {
    node: Node,
    dir: TempDir,
}

fn secret(name: &str) -> String {
    format!("secret-{}", BASE64_STANDARD.encode(name).trim_end_matches('='))
}

fn bearer(name: &str) -> String {
    format!("Bearer {}", secret(name))
}

impl Machine {
    /// Starts a node with the [`TOKENS`] and the further web configuration `rest`. It joins `first`, if there is one.
    fn start(rest: &str, first: Option<&Machine>) -> Machine {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("tokens")).unwrap();
        for name in TOKENS {
            std::fs::write(dir.path().join("tokens").join(name), secret(name)).unwrap();
        }
        std::fs::write(dir.path().join("web.yml"), format!("bearer_tokens_dir: tokens\n{rest}")).unwrap();

        let address = first.map(|first| first.status("admin", "cluster")["nodes"][0]["address"].take());
        let machine = Machine { node: Machine::run(&dir, address.as_ref().and_then(Value::as_str)), dir };
        match first {
            None => machine.apply("a.retention=1d&b.retention=1d"),
            Some(_) => until("the namespaces", || {
                (machine.status("admin", "namespaces")[2]["name"].is_string()).then_some(())
            }),
        }
        machine
    }

    fn run(dir: &TempDir, join: Option<&str>) -> Node {
        let web = dir.path().join("web.yml");
        let mut environment = vec![
            ("SARSEN_WEB_CONFIG_FILE", web.to_str().unwrap()),
            ("SARSEN_JOIN_TOKEN", "a-token-for-this-test-only"),
            ("SARSEN_HTTP_DELETE_SERIES", "yes"),
        ];
        environment.extend(join.map(|address| ("SARSEN_JOIN", address)));
        Node::on(&dir.path().join("data"), &environment)
    }

    fn post(&self, token: &str, target: &str, body: &str) -> Answer {
        self.node.post(target, &[("Authorization", &bearer(token)), ("User-Agent", "agent")], body.as_bytes())
    }

    fn apply(&self, settings: &str) {
        assert_eq!(self.post("admin", &format!("/api/v1/admin/namespaces?{settings}"), "").status, 200);
    }

    fn status(&self, token: &str, route: &str) -> Value {
        let target = format!("/api/v1/status/{route}");
        request(&self.node.url, "GET", &target, &[("Authorization", &bearer(token))], &[]).json()["data"]
            .take()
    }

    /// Returns the kind and the namespace of each problem that `token` sees.
    fn problems(&self, token: &str) -> Vec<String> {
        let problems: api::Problems = serde_json::from_value(self.status(token, "problems")).unwrap();
        let name = |one: api::Problem| format!("{} {}", one.kind.word(), one.namespace.unwrap_or_default());
        problems.problems.into_iter().map(name).collect()
    }

    fn command(&self, token: &str, arguments: &[&str]) -> String {
        let mut command = sarsen();
        command.args(arguments).args(["--url", &self.node.url]).env("SARSEN_BEARER_TOKEN", secret(token));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn revoke(&self, token: &str) {
        disk::Vfs::remove(&disk::RealVfs, &self.dir.path().join("tokens").join(token)).unwrap();
        assert_eq!(self.post("admin", "/-/reload", "").status, 200);
    }
}

fn series(count: usize) -> String {
    (0..count).map(|user| format!("logins{{job=\"shop\",user_id=\"{user}\"}} 1\n")).collect()
}

/// The teams that may see the refusals of some credentials.
#[derive(Clone, Copy)]
enum Owner {
    TeamA,
    /// The team whose namespace the URL names.
    Named,
    NoTeam,
}

/// Each kind of credential is refused at each kind of route, with each kind of namespace in the URL.
#[test]
#[ignore = "needs time"]
fn refusals_are_seen_only_by_their_owner_at_any_node() {
    let key = Key::new("first");
    let issuer = Issuer::start(&[&key]);
    let rest = format!(
        "basic_auth_users: {{user-of-a: '{}'}}\nuser_roles: {{user-of-a: [write]}}\nuser_namespaces: {{user-of-a: [a]}}
oidc: [{{issuer: '{}', audience: sarsen, grants: [
  {{claims: {{groups: a}}, roles: [read, write], namespaces: [a]}}, {{claims: {{groups: b}}, roles: [read], namespaces: [b]}}]}}]",
        bcrypt::hash("secret-password", 4).unwrap(),
        issuer.url
    );
    let signed = |name, group, lifetime_s: i64| {
        let mut claims = issuer.claims(name, &[group]);
        claims["exp"] = (now_s() + lifetime_s).into();
        format!("Bearer {}", key.sign(&claims))
    };
    let senders = [
        ("none", String::new(), Owner::Named),
        ("wrong", bearer("wrong"), Owner::Named),
        ("write", bearer("write"), Owner::Named),
        ("read", bearer("read"), Owner::NoTeam),
        ("ns.a.write", bearer("ns.a.write"), Owner::TeamA),
        ("ns.a.read", bearer("ns.a.read"), Owner::TeamA),
        ("ns.a.write-revoked", bearer("ns.a.write-revoked"), Owner::TeamA),
        ("user-of-a", format!("Basic {}", BASE64_STANDARD.encode("user-of-a:secret-password")), Owner::TeamA),
        ("member-of-a", signed("member-of-a", "a", 3600), Owner::TeamA),
        ("expired-of-a", signed("expired-of-a", "a", -60), Owner::TeamA),
        ("stranger", signed("stranger", "others", 3600), Owner::NoTeam),
    ];
    let viewers = [
        (None, bearer("admin")),
        (None, bearer("read")),
        (Some("a"), bearer("ns.a.read")),
        (Some("a"), signed("viewer", "a", 3600)),
        (Some("b"), bearer("ns.b.read")),
        (Some("b"), signed("viewer", "b", 3600)),
    ];
    let first = Machine::start(&rest, None);
    let second = Machine::start(&rest, Some(&first));
    first.revoke("ns.a.write-revoked");
    let view = |machine: &Machine, authorization: &str| {
        let get = |target| {
            request(&machine.node.url, "GET", target, &[("Authorization", authorization)], &[]).text()
        };
        ["/api/v1/status/problems", "/api/v1/status/senders", "/"].map(get).concat()
    };

    // A record names only its latest senders, so each request is checked before the next one.
    let mut hidden = BTreeSet::new();
    for (name, authorization, owner) in &senders {
        for (prefix, named) in [("", None), ("/ns/a", Some("a")), ("/ns/b", Some("b")), ("/ns/missing", None)]
        {
            for route in ["/api/v1/write", TEXT, "/v1/metrics", "/api/v2/write", "/api/v1/writ"] {
                let agent = format!("<{name} {prefix}{route}>");
                let headers = [("User-Agent", &*agent), ("Authorization", authorization)];
                let headers = &headers[..1 + usize::from(!authorization.is_empty())];
                let status = first.node.post(&format!("{prefix}{route}"), headers, b"{ invalid\n").status;
                assert!((400..500).contains(&status), "{agent}: {status}");

                let owner = match owner {
                    Owner::TeamA => Some("a"),
                    Owner::Named => named,
                    Owner::NoTeam => None,
                };
                for (team, viewer) in &viewers {
                    let may_see = team.is_none() || *team == owner;
                    assert_eq!(
                        view(&first, viewer).contains(&agent),
                        may_see,
                        "{agent} for the team {team:?}"
                    );
                    hidden.extend((!may_see).then(|| (viewer, agent.clone())));
                }
            }
        }
    }

    until("the other node has the last record", || {
        view(&second, &viewers[0].1).contains("<stranger /ns/missing/api/v1/writ>").then_some(())
    });
    for (team, viewer) in &viewers {
        let text = view(&second, viewer);
        let has_hidden = hidden.iter().any(|(one, agent)| *one == viewer && text.contains(agent));
        assert!(!has_hidden && !text.contains("secret-"), "{text}");
        assert_eq!(text.contains("of-a") || text.contains("ns.a."), *team != Some("b"), "{text}");
        assert_eq!(text.contains("no such namespace"), team.is_none(), "{text}");
    }
}

#[test]
fn exploding_label_is_one_problem_that_names_the_metric_the_label_and_the_limit() {
    let machine = Machine::start("", None);
    machine.apply("a.series_max=100");
    for _ in 0..2 {
        assert_eq!(machine.post("ns.a.write", TEXT, &series(300)).status, 400);
    }
    assert_eq!(["admin", "ns.a.read"].map(|token| machine.problems(token)), [["series_max a"]; 2]);
    assert_eq!(machine.problems("ns.b.read"), [""; 0]);

    let status = machine.command("ns.a.read", &["status"]);
    for part in
        ["\"logins\"", "its label \"user_id\"", "series_max=N", "agent at 127.0.0.1", "100 of 100 active"]
    {
        assert!(status.contains(part), "{part} is not in {status}");
    }
    assert!(machine.command("admin", &["status", "--namespace", "a"]).contains("WARNING series_max in a"));
    let probe = request(&machine.node.url, "GET", "/-/ready", &[], &[]).text();
    assert!(probe.contains("throttled") && !probe.contains("logins"), "{probe}");
    let metrics =
        request(&machine.node.url, "GET", "/metrics", &[("Authorization", &bearer("read"))], &[]).text();
    let series =
        r#"sarsen_problem{kind="series_max",severity="warning",reason="series_limit",namespace="a"} 1"#;
    assert!(metrics.contains(series) && metrics.contains(r#"sarsen_condition{condition="throttled"} 1"#));

    machine.apply("a.series_max=off");
    assert!(!machine.problems("admin").contains(&"series_max a".to_owned()));
}

#[test]
fn throttling_is_reported_for_as_long_as_the_sender_has_to_wait() {
    let machine = Machine::start("", None);
    machine.apply("a.samples_per_second_max=1");
    assert_eq!([(); 2].map(|()| machine.post("ns.a.write", TEXT, &series(900)).status), [204, 503]);

    let senders = machine.status("ns.a.read", "senders");
    let throttled = &senders["throttled"][0];
    assert!(throttled["cause"].as_str().unwrap().contains("have to wait for 14m"), "{senders}");
    assert_eq!(throttled["refusals"][0]["senders"][0]["user"], "ns.a.write");
    assert_eq!(senders["refused"], Value::Array(Vec::new()), "no sample is lost");

    machine.apply("a.samples_per_second_max=off");
    assert_eq!(machine.problems("ns.a.read"), ["throttled a"]);
    assert!(machine.command("ns.a.read", &["status"]).contains("restart the senders"));
}

#[test]
fn new_namespace_does_not_inherit_the_problems_of_a_deleted_one() {
    let machine = Machine::start("", None);
    machine.apply("a.series_max=100");
    assert_eq!(machine.post("ns.a.write", TEXT, &series(300)).status, 400);
    assert_eq!(machine.problems("ns.a.read"), ["series_max a"]);

    machine.command("admin", &["ns", "delete", "a", "--yes"]);
    machine.apply("a.retention=1d");
    until("the problem is gone", || machine.problems("ns.a.read").is_empty().then_some(()));
}

#[test]
fn team_gets_the_verdict_as_an_exit_code() {
    let machine = Machine::start("", None);
    let mut command = sarsen();
    command.args(["status", "--check", "--url", &machine.node.url]);
    let output = command.env("SARSEN_BEARER_TOKEN", secret("ns.a.read")).output().unwrap();
    assert_eq!(output.status.code(), Some(4), "{output:?}");
}

#[test]
fn status_names_a_namespace_of_the_credentials_or_the_flag_that_does_not_exist() {
    let machine = Machine::start("", None);
    std::fs::write(machine.dir.path().join("tokens/ns.typo.read"), secret("ns.typo.read")).unwrap();
    assert_eq!(machine.post("admin", "/-/reload", "").status, 200);

    for (token, flags) in [("ns.typo.read", &[][..]), ("admin", &["--namespace", "typo"])] {
        let mut command = sarsen();
        command.args(["status", "--url", &machine.node.url]).args(flags);
        let output = command.env("SARSEN_BEARER_TOKEN", secret(token)).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("there is no namespace `typo`"), "{output:?}");
    }
}

#[test]
fn status_of_one_node_comes_in_one_response() {
    let machine = Machine::start("", None);
    let status = machine.status("read", "node?cluster=true");
    assert_eq!(status["clusterStatus"]["me"], status["node"]);
    assert_eq!(machine.status("read", "node")["clusterStatus"], Value::Null);
}

#[test]
#[ignore = "needs time"]
fn token_that_is_revoked_on_one_node_is_named() {
    let first = Machine::start("", None);
    let second = Machine::start("", Some(&first));
    first.revoke("ns.a.read");
    until("the problem", || {
        second.command("admin", &["status"]).contains("the token `ns.a.read` exists only on").then_some(())
    });
    assert_eq!(second.problems("ns.b.read"), ["credentials_differ "]);
    assert!(!second.status("ns.b.read", "problems").to_string().contains("ns.a"));

    second.revoke("ns.a.read");
    until("its end", || first.problems("admin").is_empty().then_some(()));
}

#[test]
fn acts_reach_every_node_and_outlast_a_restart() {
    let mut first = Machine::start("", None);
    assert_eq!(first.post("ns.a.write", TEXT, &series(37)).status, 204);
    first.command(
        "ns.a.admin",
        &["delete", r#"logins{user_id!="a-leaked-password"}"#, "--start", "2020-01-01", "--yes"],
    );
    first.command("admin", &["ns", "apply", "b", "retention=2d", "--dry-run"]);
    assert_eq!(first.post("ns.a.admin", "/api/v1/admin/namespaces?b.retention=2d", "").status, 403);

    let acts = first.command("read", &["events", "--acts"]);
    let deletion = "`ns.a.admin` at 127.0.0.1: deleted the samples of 37 series of {";
    assert!(
        acts.lines().count() == 3 && acts.contains(deletion) && acts.contains("from 2020-01-01"),
        "{acts}"
    );
    assert!(acts.contains("in `a`") && !acts.contains("leaked"), "{acts}");

    first.node.stop();
    first.node = Machine::run(&first.dir, None);
    let second = Machine::start("", Some(&first));
    until("a new node has the acts", || {
        (second.command("read", &["events", "--acts"]) == acts).then_some(())
    });
    second.apply("b.retention=3d");
    until("a new act", || first.command("read", &["events"]).contains("set b.retention=3d").then_some(()));
}
