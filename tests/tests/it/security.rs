//! TLS, credentials and roles of the HTTP API.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::process::Command;
use std::sync::Arc;
use tempfile::TempDir;
use tests::certificates::{Authority, Issued, save};
use tests::client::Client;
use tests::peers;
use tests::process::{BOUND, Process, Sarsen, binary, free_port};
use tests::random::now_ms;
use tests::until::until;

const TLS: &str = "tls_server_config:\n  cert_file: server.crt\n  key_file: server.key\n";
const TOKENS: &str = "bearer_tokens:
  a: {token: for-read, roles: [read]}
  b: {token: for-write, roles: [write]}
  c: {token: for-admin, roles: [admin]}
";
const VERIFIED: &str = "  client_ca_file: ca.crt\n  client_auth_type: RequireAndVerifyClientCert\n";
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

    fn await_log(&self, text: &str) {
        self.node.process.await_output(text);
    }

    /// Replaces the web configuration, and waits until the node has applied it by itself.
    fn change(&self, config: &str) {
        let applied = || self.node.process.output().matches("reloaded changed certificates").count();
        let before = applied();
        save(self.path("web.yml").into(), config);
        until(config, BOUND, || if applied() > before { Ok(()) } else { Err(self.node.process.output()) });
    }

    /// Returns whether a query with this client certificate succeeds, which must not depend on the version of TLS.
    /// Unlike [`Client`], it sends any certificate with any key.
    fn admits(&self, own: &Issued) -> bool {
        let [old, new] = [&rustls::version::TLS12, &rustls::version::TLS13].map(|version| {
            let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
            let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap();
            let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
            let own = SingleCertAndKey::from(CertifiedKey::new(vec![certificate(&own.certificate)], key));
            let mut roots = rustls::RootCertStore::empty();
            roots.add(certificate(&self.authority.pem)).unwrap();
            let config = rustls::ClientConfig::builder_with_provider(tests::client::tls_provider().into())
                .with_protocol_versions(&[version])
                .unwrap()
                .with_root_certificates(roots)
                .with_client_cert_resolver(Arc::new(own));
            let connection = rustls::ClientConnection::new(config.into(), "127.0.0.1".try_into().unwrap());
            let socket = std::net::TcpStream::connect(("127.0.0.1", self.node.port)).unwrap();
            socket.set_read_timeout(Some(BOUND)).unwrap();
            let (mut stream, mut line) = (rustls::StreamOwned::new(connection.unwrap(), socket), [0; 12]);
            let sent = stream.write_all(format!("GET {QUERY} HTTP/1.1\r\n\r\n").as_bytes());
            sent.and_then(|()| stream.read_exact(&mut line)).is_ok() && line.ends_with(b"200")
        });
        assert_eq!(old, new);
        new
    }

    /// Runs the command line against the node. Returns what it printed on standard error, as `Err` if it failed.
    fn run(&self, arguments: &[&str], ca_file: &str, own: Option<&Issued>) -> Result<String, String> {
        let mut command = Command::new(binary());
        command.env_clear().env("SARSEN_URL", self.client(None, None).base());
        command.env("SARSEN_CA_FILE", self.path(ca_file));
        if let Some([certificate, key]) = own.map(|own| own.save(self.dir.path(), "client")) {
            command.env("SARSEN_CERT_FILE", certificate).env("SARSEN_KEY_FILE", key);
        }
        let output = command.args(arguments).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        if output.status.success() { Ok(said) } else { Err(said) }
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

/// Returns, for each route, the roles that `docs/operate/security.md` requires for `GET` and for other methods.
fn documented() -> BTreeMap<&'static str, [&'static str; 2]> {
    let (_, table) =
        include_str!("../../../docs/operate/security.md").split_once("| GET | other methods |").unwrap();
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
                // The status also names a role, in its advice for the refused writes.
                let refusal =
                    (answer.status != 200 && answer.body.contains("the role")).then_some(answer.status);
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
        case.await_log(named);
        probe.await_condition("credentials_invalid", true);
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

fn await_status(what: &str, client: &Client, expected: u16) {
    until(what, BOUND, || match status(client, QUERY) {
        found if found == expected => Ok(()),
        found => Err(found.to_string()),
    });
}

#[test]
fn the_last_token_that_is_bound_to_a_namespace_can_be_revoked() {
    let case =
        Case::start(&format!("{TLS}{TOKENS}  d: {{token: bound, roles: [read], namespaces: [default]}}"));
    assert_eq!(status(&case.bearer("bound"), QUERY), 200);
    case.change(&format!("{TLS}{TOKENS}"));
    assert_eq!(status(&case.bearer("bound"), QUERY), 401);
}

#[test]
fn the_last_user_is_revoked_without_opening_the_port() {
    let case = Case::start(&format!("{TLS}{}", user("ada", "secret")));
    assert_eq!(status(&case.basic("ada:secret"), QUERY), 200);
    save(case.path("web.yml").into(), &format!("{TLS}basic_auth_users:\n"));
    await_status("the revocation", &case.basic("ada:secret"), 401);
    assert_eq!(status(&case.client(None, None), QUERY), 401);
}

#[test]
fn removed_credentials_are_revoked_although_the_files_are_invalid() {
    let case = Case::start(&format!("{TLS}{TOKENS}"));
    let hash = bcrypt::hash("secret", 4).unwrap();
    // The lines with a comment are removed below.
    let config = format!(
        "{TLS}{VERIFIED}  client_allowed_sans:
  - plain
  - agent
  - listed #
{TOKENS}  d: {{token: inline, roles: [read]}} #
  e: {{token_file: deleted, roles: [read]}}
  f: {{token_file: unreadable, roles: [read]}}
bearer_tokens_dir: tokens
basic_auth_users:
  ada: {hash} #
  bob: {hash}
  eve: {hash}
user_roles:
  ada: [read]
  bob: [read] #
  eve: [read]
client_certificate_roles:
  listed: [read]
  agent: [read] #
client_certificate_namespaces: {{agent: [default]}}"
    );
    let write_token_files = || {
        for name in ["deleted", "unreadable", "tokens/read-emptied", "tokens/read-kept"] {
            save(case.path(name).into(), name);
        }
    };
    write_token_files();
    case.change(&config);
    let client = |name: &str, header: Option<&str>| case.client(Some(&case.authority.issue(name, 1)), header);
    let login = |secret: &str| client("plain", Some(&format!("Token {secret}")));
    let secrets = ["inline", "deleted", "tokens/read-emptied", "ada:secret", "bob:secret"];
    let mut revoked = Vec::from(secrets.map(|secret| (secret, login(secret), 401)));
    revoked.extend([("agent", client("agent", None), 401), ("listed", client("listed", None), 403)]);
    revoked.iter().for_each(|(name, client, _)| assert_eq!(status(client, QUERY), 200, "{name}"));

    std::fs::write(case.path("unreadable"), [0xff]).unwrap();
    #[allow(clippy::disallowed_methods, reason = "the test acts as the administrator")]
    std::fs::remove_file(case.path("deleted")).unwrap();
    save(case.path("tokens/read-emptied").into(), "");
    let lines: Vec<_> = config.lines().filter(|line| !line.ends_with('#')).collect();
    save(case.path("web.yml").into(), &lines.join("\n").replace("eve: [read]", "eve: [raed]"));
    revoked.iter().for_each(|(name, client, expected)| await_status(name, client, *expected));
    for kept in ["for-read", "unreadable", "tokens/read-kept", "eve:secret"] {
        assert_eq!(status(&login(kept), QUERY), 200, "{kept}");
    }
    case.node.client.await_condition("credentials_invalid", true);

    write_token_files();
    case.change(&config);
    revoked.iter().for_each(|(name, client, _)| await_status(name, client, 200));
}

#[test]
fn a_list_that_loses_its_last_entry_admits_no_client() {
    let listed = format!("{TLS}{VERIFIED}  client_allowed_sans: [reader]\n");
    let case = Case::start(&listed);
    let [reader, other] = ["reader", "other"].map(|name| case.authority.issue(name, 1));
    assert!(case.admits(&reader) && !case.admits(&other));
    // A configuration file that is truncated before the list of allowed clients is not applied.
    save(case.path("web.yml").into(), &format!("{TLS}{VERIFIED}"));
    case.await_log("confirm it");
    assert!(case.admits(&reader) && !case.admits(&other));
    for emptied in
        ["  client_allowed_sans: []", "  client_allowed_sans:\n  # - reader", "client_certificate_roles:"]
    {
        let config = format!("{TLS}{VERIFIED}{emptied}\n");
        if emptied.contains("sans") {
            case.change(&config);
        } else {
            // An empty list of allowed clients admits no client, even after an explicit reload with SIGHUP.
            save(case.path("web.yml").into(), &config);
            case.node.process.signal(libc::SIGHUP);
            case.await_log("configuration reload");
        }
        assert!(!case.admits(&reader) && !case.admits(&other), "{emptied}");
    }
    case.await_log("admits no client");
}

#[test]
fn a_typo_shows_its_line_in_the_log_and_its_secret_nowhere() {
    let case = Case::start(&format!("{TLS}{TOKENS}"));
    let file = save(case.path("web.yml").into(), &format!("{TLS}bearer_tokens:\n  a: {{token:hunter2}}\n"));
    let probe = case.node.client.await_condition("credentials_invalid", true);
    assert!(!probe.contains("web.yml"), "{probe}");
    case.await_log("web.yml:5");
    let admin = case.bearer("for-admin");
    case.node.process.signal(libc::SIGHUP);
    case.await_log("nothing was changed");
    let checked = case.run(&["check", "web-config", &file], "ca.crt", None).unwrap_err();
    assert!(checked.contains("web.yml:5"), "{checked}");
    let answers =
        ["/-/ready", "/api/v1/status/node", "/", "/metrics"].map(|path| admin.get(path).unwrap().body);
    for text in answers.into_iter().chain([checked, case.node.process.output()]) {
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[test]
fn version_1_and_self_signed_client_certificates_are_accepted_if_the_ca_file_vouches_for_them() {
    let case = Case::start(&format!("{TLS}{VERIFIED}"));
    let [marked, unmarked, expired] = [("a", 1, true), ("b", 1, false), ("c", -1, true)]
        .map(|(name, days, is_authority)| Authority::self_signed(name, days, is_authority));
    save(
        case.path("clients.crt").into(),
        &[&*case.authority.pem, &marked.pem, &unmarked.pem, &expired.pem].concat(),
    );
    case.change(&format!("{TLS}{}", VERIFIED.replace("ca.crt", "clients.crt")));
    let v1 = case.authority.issue_v1("old", 1);
    for own in [&v1, &marked.own(), &unmarked.own()] {
        assert!(case.admits(own), "{}", own.certificate);
        case.run(&["status"], "ca.crt", Some(own)).unwrap();
        let stolen = Issued { certificate: own.certificate.clone(), key: expired.own().key };
        assert!(!case.admits(&stolen), "{}", own.certificate);
    }
    let unlisted = Authority::self_signed("a", 1, true).own();
    for (what, own) in [
        ("expired v1", &case.authority.issue_v1("old", -1)),
        ("expired and listed", &expired.own()),
        ("v1 from another authority of the same name", &Authority::new("test").issue_v1("old", 1)),
        ("issued by a client", &unmarked.issue("admin", 1)),
        ("v1 issued by a client", &unmarked.issue_v1("admin", 1)),
        ("not listed", &unlisted),
    ] {
        assert!(!case.admits(own), "{what}");
    }
    let said = case.run(&["status"], "ca.crt", Some(&unlisted)).unwrap_err();
    assert!(said.contains("A self-signed certificate must be in its CA file"), "{said}");
    for cause in ["X.509 v1", "has expired", "add that certificate to the CA file"] {
        case.await_log(cause);
    }
    assert_eq!(
        case.node.process.output().matches("add that certificate").count(),
        1,
        "three attempts, one line"
    );

    save(case.path("web.yml").into(), &format!("{TLS}  client_auth_type: RequireAnyClientCert\n"));
    case.node.process.signal(libc::SIGHUP);
    case.await_log("configuration reload");
    assert!(case.admits(&Authority::new("any").issue_v1("old", 1)));
}

#[test]
fn a_self_signed_or_version_1_server_certificate_is_accepted_or_explained() {
    let case = Case::start(TLS);
    let check = || case.run(&["check", "web-config", &case.path("web.yml")], "ca.crt", None).unwrap();
    assert_eq!(check(), "");
    Authority::self_signed("127.0.0.1", 90, true).own().save(case.dir.path(), "own");
    case.change(&TLS.replace("server.", "own."));
    case.run(&["status"], "own.crt", None).unwrap();
    let said = case.run(&["status"], "ca.crt", None).unwrap_err();
    assert!(said.contains("add that certificate to the CA file") && !said.contains("Other("), "{said}");
    assert!(check().contains("CA:FALSE"));

    Authority::self_signed("elsewhere", 90, true).own().save(case.dir.path(), "foreign");
    case.change(&TLS.replace("server.", "foreign."));
    assert!(case.run(&["status"], "foreign.crt", None).unwrap_err().contains("not for this host"));

    case.authority.issue_v1("127.0.0.1", 90).save(case.dir.path(), "old");
    case.change(&TLS.replace("server.", "old."));
    assert!(case.run(&["status"], "ca.crt", None).unwrap_err().contains("X.509 v1"));
    assert!(check().contains("subjectAltName"));
}

#[test]
fn the_printed_join_command_starts_an_equally_protected_node() {
    let dir = tempfile::tempdir().unwrap();
    let (files, authority) = (dir.path().join("it's here"), Authority::new("test"));
    let [certificate, key] = authority.issue("nodes.example", 90).save(&files, "node");
    let (ca, web) = (save(files.join("ca.crt"), &authority.pem), save(files.join("web.yml"), TOKENS));
    let flags = [
        ["--web-config-file", &web],
        ["--cluster-tls", "required"],
        ["--cluster-tls-ca-file", &ca],
        ["--cluster-tls-cert-file", &certificate],
        ["--cluster-tls-key-file", &key],
        ["--cluster-tls-name", "nodes.example"],
    ];
    let first = Sarsen::start_with(dir.path(), free_port(), flags.as_flattened());
    let printed = until("the join command", BOUND, || {
        let output = first.process.output();
        let line = output.lines().find_map(|line| line.trim().strip_prefix("sarsen server "));
        line.map(str::to_owned).ok_or(output)
    });
    assert!(flags.iter().all(|[flag, _]| printed.contains(&format!("{flag} "))), "{printed}");
    // Run the printed command as is, except for its ports, which other tests may use.
    let (port, mut words) = (free_port(), printed.split(' ').map(str::to_owned).collect::<Vec<_>>());
    for (flag, port) in [("--cluster-listen", 0), ("--http-listen", port)] {
        let at = words.iter().position(|word| word == flag).unwrap();
        words[at + 1] = format!("127.0.0.1:{port}");
    }
    let mut shell = Command::new("sh");
    shell
        .arg("-c")
        .arg(format!("exec \"$0\" server {}", words.join(" ")))
        .arg(binary())
        .current_dir(dir.path());
    let second = Sarsen::of(Process::start("sarsen", &mut shell, &dir.path().join("log-2")), port).ready();
    assert_eq!(status(&second.client, QUERY), 401);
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
