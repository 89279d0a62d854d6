//! TLS, credentials and roles of the HTTP API.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use std::collections::BTreeMap;
use std::process::Command;
use tempfile::TempDir;
use tests::certificates::{Authority, Issued, save};
use tests::client::Client;
use tests::peers;
use tests::process::{BOUND, Sarsen, binary, free_port};
use tests::random::now_ms;
use tests::until::until;

const TLS: &str = "tls_server_config:\n  cert_file: server.crt\n  key_file: server.key\n";
const TOKENS: &str = "bearer_tokens:
  a: {token: for-read, roles: [read]}
  b: {token: for-write, roles: [write]}
  c: {token: for-admin, roles: [admin]}
";
const QUERY: &str = "/api/v1/query?query=1";

/// A node with a web configuration file. `ca.crt`, `server.crt` and `server.key` are in the same directory.
struct Case {
    node: Sarsen,
    authority: Authority,
    dir: TempDir,
}

impl Case {
    fn start(config: &str) -> Case {
        let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("test"));
        authority.issue("127.0.0.1", 90).save(dir.path(), "server");
        save(dir.path().join("ca.crt"), &authority.pem);
        let flag = format!("--web.config.file={}", save(dir.path().join("web.yml"), config));
        Case { node: Sarsen::start_with(dir.path(), free_port(), &[&flag]), authority, dir }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn client(&self, certificate: Option<&Issued>, authorization: Option<&str>) -> Client {
        self.node.client.secured(&self.authority.pem, certificate, authorization)
    }

    fn bearer(&self, token: &str) -> Client {
        self.client(None, Some(&format!("Bearer {token}")))
    }

    fn basic(&self, pair: &str) -> Client {
        self.client(None, Some(&format!("Basic {}", BASE64_STANDARD.encode(pair))))
    }
}

/// Returns the configuration for one basic-auth user, with the password hash in the format of `htpasswd`.
fn user(name: &str, password: &str) -> String {
    let hash = bcrypt::hash_with_result(password, 4).unwrap().format_for_version(bcrypt::Version::TwoY);
    format!("basic_auth_users:\n  {name}: {hash}\n")
}

fn status(client: &Client, path: &str) -> u16 {
    client.get(path).unwrap().status
}

/// Returns, for each route, the roles that `docs/security.md` requires for `GET` and for other methods.
fn documented() -> BTreeMap<&'static str, [&'static str; 2]> {
    let (_, table) = include_str!("../../../docs/security.md").split_once("| GET | other methods |").unwrap();
    let rows = table.lines().skip(2).take_while(|row| row.starts_with('|'));
    let routes = |row: &'static str| {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        cells[3].split('`').skip(1).step_by(2).map(move |route| (route, [cells[1], cells[2]]))
    };
    rows.flat_map(routes).collect()
}

/// The server's own tests check that the manual lists every route.
#[test]
fn every_route_needs_the_role_that_the_manual_names() {
    let (case, documented) = (Case::start(&format!("{TLS}{TOKENS}")), documented());
    assert!(documented.len() > 40, "{documented:?}");
    for has in ["none", "read", "write", "admin"] {
        let client = if has == "none" { case.client(None, None) } else { case.bearer(&format!("for-{has}")) };
        for (route, [get, other]) in &documented {
            for (method, needs) in [("GET", *get), ("POST", other), ("PUT", other), ("DELETE", other)] {
                let answer = client.send(method, &route.replace(['{', '*', '}'], ""), &[], &[]).unwrap();
                let refusal = answer.body.contains("the role").then_some(answer.status);
                let expected = match has {
                    _ if needs == "none" || needs == has || has == "admin" => None,
                    "none" => Some(401),
                    _ => Some(403),
                };
                assert_eq!(refusal, expected, "{method} {route} as {has}: {answer:?}");
                assert_eq!(answer.header("www-authenticate").is_some(), expected == Some(401));
            }
        }
    }
    assert_eq!(status(&case.client(None, None), "//api//v1/query?query=1"), 401);
    let image = case.bearer("for-admin").send(
        "GET",
        "/drain",
        &[("User-Agent", "Mozilla/5.0"), ("Accept-Language", "en")],
        &[],
    );
    assert_eq!(image.unwrap().status, 403, "a foreign page cannot use the browser's password");
}

#[test]
fn a_file_of_prometheus_works_as_it_is() {
    let more = "  min_version: TLS12
  max_version: TLS12
  cipher_suites: [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS_RSA_WITH_AES_128_CBC_SHA]
  curve_preferences: [CurveP521, CurveP256]
  prefer_server_cipher_suites: true
http_server_config:
  http2: true
  headers: {X-Frame-Options: deny}
";
    let case = Case::start(&format!("{TLS}{more}{}", user("grafana", "pass:wörd")));
    let answer = case.basic("grafana:pass:wörd").send("POST", "/-/reload", &[], &[]).unwrap();
    assert_eq!((answer.status, answer.header("x-frame-options")), (200, Some("deny")));
    for wrong in ["grafana:pass", "other:pass:wörd", ":"] {
        assert_eq!(status(&case.basic(wrong), QUERY), 401, "{wrong}");
    }
    let plain = case.node.client.get(QUERY).unwrap();
    assert!(plain.status == 400 && plain.body.contains("https://"), "{plain:?}");
}

#[test]
fn client_certificates_admit_and_give_roles() {
    let more = "  client_ca_file: ca.crt
  client_auth_type: RequireAndVerifyClientCert
  client_allowed_sans: [reader, writer]
client_certificate_roles: {reader: [read], writer: [write], unlisted: [read]}
allow_plain_http: true
";
    let case = Case::start(&format!("{TLS}{more}{TOKENS}"));
    let ask = |issued: Option<Issued>| {
        case.client(issued.as_ref(), None).get(QUERY).ok().map(|answer| answer.status)
    };
    for (name, days, expected) in
        [("reader", 1, Some(200)), ("writer", 1, Some(403)), ("unlisted", 1, Some(403)), ("reader", -1, None)]
    {
        assert_eq!(ask(Some(case.authority.issue(name, days))), expected, "{name}, {days}");
    }
    assert_eq!((ask(None), ask(Some(Authority::new("test").issue("reader", 1)))), (None, None));
    let plain = case.node.client.send("GET", QUERY, &[("Authorization", "Bearer for-admin")], &[]);
    assert_eq!(plain.unwrap().status, 403);
}

#[test]
fn changed_files_come_into_force_unless_they_have_a_mistake() {
    let mut case = Case::start(&format!("{TLS}{TOKENS}"));
    let (probe, kept) = (case.node.client.clone(), case.bearer("for-read"));
    for (text, named) in [("bearer_tokenz: {}", "web.yml:1"), ("", "confirm it")] {
        save(case.path("web.yml").into(), text);
        until(named, BOUND, || {
            let said = probe.await_condition("credentials_invalid", true);
            if said.contains(named) { Ok(()) } else { Err(said) }
        });
        assert_eq!((status(&kept, QUERY), status(&case.client(None, None), QUERY)), (200, 401));
    }
    case.authority = Authority::new("next");
    case.authority.issue("127.0.0.1", 90).save(case.dir.path(), "server");
    save(case.path("tokens/read-grafana").into(), "next\r\n");
    save(case.path("web.yml").into(), &format!("{TLS}bearer_tokens_dir: tokens\n"));
    until("the new certificate and token", BOUND, || case.bearer("next").instant("1", 0.0));
    assert_eq!(status(&case.bearer("for-read"), QUERY), 401);
    assert_eq!(status(&case.basic("browser:next"), QUERY), 200);
    probe.await_condition("credentials_invalid", false);
    save(case.path("web.yml").into(), "");
    case.node.process.signal(libc::SIGHUP);
    until("the port to be open", BOUND, || probe.instant("1", 0.0));
}

#[test]
fn the_command_line_takes_credentials_from_the_environment_a_file_or_a_profile() {
    let case = Case::start(&format!("{TLS}{TOKENS}{}", user("ops", "secret")));
    let (url, ca) = (case.client(None, None).base().to_owned(), case.path("ca.crt"));
    let run = |arguments: &[&str], environment: &[(&str, &str)]| {
        let mut command = Command::new(binary());
        command.env_clear().env("XDG_CONFIG_HOME", case.dir.path()).envs(environment.iter().copied());
        let output = command.args(arguments).output().unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
    };
    let status = |more: &[(&str, &str)]| {
        run(&["status"], &[&[("SARSEN_URL", &*url), ("SARSEN_CA_FILE", &*ca)], more].concat())
    };
    let said = run(&["status", "--url", &url], &[]).unwrap_err();
    assert!(said.contains("SARSEN_CA_FILE"), "{said}");
    assert!(status(&[]).unwrap_err().contains("SARSEN_BEARER_TOKEN"));
    assert!(status(&[("SARSEN_BEARER_TOKEN", "for-write")]).unwrap_err().contains("lack the role `read`"));
    let password = save(case.path("password").into(), "secret\n");
    status(&[("SARSEN_USERNAME", "ops"), ("SARSEN_PASSWORD_FILE", &password)]).unwrap();
    save(
        case.path("sarsen/profiles.yaml").into(),
        &format!("test:\n  url: {url}\n  ca_file: ../ca.crt\n  bearer_token: for-read\n"),
    );
    run(&["status", "--profile", "test"], &[("SARSEN_URL", "none")]).unwrap();
    run(&["tsdb", "analyze"], &[("SARSEN_PROFILE", "test"), ("SARSEN_URL", "none")]).unwrap();
    assert!(run(&["status", "--profile", "tset"], &[]).unwrap_err().contains("it has [\"test\"]"));
    run(&["check", "web-config", &case.path("web.yml")], &[]).unwrap();
    run(&["check", "web-config", &ca], &[]).unwrap_err();
}

#[test]
#[ignore = "needs prometheus and vmagent"]
fn prometheus_and_vmagent_write_and_read_with_their_credentials() {
    let case = Case::start(&format!(
        "{TLS}{TOKENS}{}user_roles: {{prometheus: [read, write]}}\n",
        user("prometheus", "secret")
    ));
    let (reader, ca, port) = (case.bearer("for-read"), case.path("ca.crt"), free_port());
    let url = reader.base();
    let access =
        format!("basic_auth: {{username: prometheus, password: secret}}, tls_config: {{ca_file: {ca}}}");
    let config = format!(
        "{}remote_write: [{{url: '{url}/api/v1/write', {access}}}]\nremote_read: [{{url: '{url}/api/v1/read', read_recent: true, {access}}}]\n",
        peers::scrape_config(&[("self", port)])
    );
    let prometheus = peers::prometheus_with(case.dir.path(), port, &config, &[]);
    let flags = ["-remoteWrite.bearerToken=for-write", &format!("-remoteWrite.tlsCAFile={ca}")];
    let _vmagent = peers::vmagent(case.dir.path(), &[("self", port)], &format!("{url}/api/v1/write"), &flags);
    // Prometheus can get vmagent's series only through remote read from Sarsen.
    for (client, query) in [(&reader, "up{job='self'}"), (&reader, "vm:up"), (&prometheus.client, "vm:up")] {
        until(query, BOUND, || {
            let found = client.instant(query, now_ms() as f64 / 1e3)?;
            if found.len() == 1 { Ok(()) } else { Err(format!("{found:?}")) }
        });
    }
}
