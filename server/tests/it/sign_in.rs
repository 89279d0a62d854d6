//! Tokens of an OpenID Connect issuer. The tests on Kubernetes use a real one.

use crate::issuer::{Issuer, Key, now_s, token};
use crate::node::{Answer, Node, request, until};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

const QUERY: &str = "/api/v1/query?query=1";
const TEXT: &str = "/api/v1/import/prometheus";

/// Returns the manual's web configuration for `issuer`, with a further grant and a token.
fn configuration(issuer: &Issuer) -> String {
    let page = include_str!("../../../docs/operate/sign-in.md");
    let shown = page.split("```").find_map(|block| block.strip_prefix("yaml\n")).unwrap();
    let further = "      - {claims: {groups: guests}, roles: [read], namespaces: [team-b]}
    header: X-ID-Token
bearer_tokens: {root: {token: root, roles: [admin]}}
";
    shown.replace("https://id.example.com/realms/company", &issuer.url) + further
}

fn start(issuer: &Issuer) -> (Node, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, configuration(issuer)).unwrap();
    let node = Node::with(&[("SARSEN_WEB_CONFIG_FILE", file.path().to_str().unwrap())]);
    let create = "/api/v1/admin/namespaces?team-a.retention=1d&team-b.retention=1d";
    assert_eq!(send(&node, "root", "POST", create).status, 200);
    (node, file)
}

fn send(node: &Node, token: &str, method: &str, target: &str) -> Answer {
    let body = if target.ends_with(TEXT) { "m 1\n" } else { "" };
    request(&node.url, method, target, &[("Authorization", &format!("Bearer {token}"))], body.as_bytes())
}

fn with(mut claims: Value, name: &str, value: Value) -> Value {
    claims[name] = value;
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    claims
}

#[test]
fn each_role_reaches_the_namespaces_of_its_own_grants() {
    let key = Key::new("first");
    let issuer = Issuer::start(&[&key]);
    let (node, _file) = start(&issuer);
    let [member, admin, stranger] = [&["team-a", "guests"][..], &["platform"], &["others"]]
        .map(|groups| key.sign(&issuer.claims("ada@example.com", groups)));

    for (token, method, target, status) in [
        (&member, "POST", TEXT.to_owned(), 204),
        (&member, "POST", format!("/ns/team-b{TEXT}"), 403),
        (&member, "GET", format!("/ns/team-a{QUERY}"), 200),
        (&member, "GET", format!("/ns/team-b{QUERY}"), 200),
        (&member, "GET", format!("/ns/default{QUERY}"), 403),
        (&member, "GET", "/api/v1/status/cluster".to_owned(), 403),
        (&admin, "POST", "/api/v1/admin/namespaces?team-a.retention=2d".to_owned(), 200),
        (&stranger, "GET", QUERY.to_owned(), 403),
    ] {
        let answer = send(&node, token, method, &target);
        assert_eq!(answer.status, status, "{target}: {}", answer.text());
    }
    assert!(send(&node, &stranger, "GET", QUERY).text().contains("`grants`"));

    // Grafana sends an access token of any form beside the ID token, and a browser sends a token as a password.
    let password = format!("Basic {}", BASE64_STANDARD.encode(format!("any:{member}")));
    for headers in [
        &[("Authorization", "Bearer opaque"), ("X-ID-Token", &member)][..],
        &[("X-ID-Token", &format!("Bearer {member}"))],
        &[("Authorization", &password)],
    ] {
        let user = request(&node.url, "GET", "/api/v1/status/user", headers, &[]).json()["data"].take();
        let expected = json!({"name": "ada@example.com", "roles": ["read", "write"], "namespaces": ["team-a", "team-b"]});
        assert_eq!(user, expected);
    }
    let acts = send(&node, &admin, "GET", "/api/v1/status/events").json()["data"]["acts"].take();
    assert_eq!([&acts[1]["user"], &acts[1]["changes"]], ["ada@example.com", "set team-a.retention=2d"]);
}

#[test]
fn invalid_tokens_are_refused_with_their_reason_and_appear_nowhere() {
    let key = Key::new("first");
    let issuer = Issuer::start(&[&key]);
    let (node, _file) = start(&issuer);
    let claims = issuer.claims("ada", &["platform"]);
    let changed = |name, value| key.sign(&with(claims.clone(), name, value));
    let hmac = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key.public());
    let hmac = |message: &[u8]| ring::hmac::sign(&hmac, message).as_ref().to_vec();
    let guest = key.sign(&issuer.claims("ada", &["guests"]));
    let valid = key.sign(&claims);
    let promoted = [valid.rsplit_once('.').unwrap().0, guest.rsplit_once('.').unwrap().1].join(".");

    let cases = [
        (changed("exp", json!(now_s() - 2)), "has expired"),
        (changed("exp", Value::Null), "lacks the claim"),
        (changed("exp", json!("never")), "lacks the claim"),
        (changed("nbf", json!(now_s() + 600)), "not valid yet"),
        (changed("aud", json!(["grafana", "other"])), "another audience"),
        (changed("aud", Value::Null), "lacks the claim"),
        (changed("iss", json!("https://other.example")), "issuer is not one of"),
        (token(&json!({"alg": "none"}), &claims, |_| Vec::new()), "must be signed"),
        (token(&json!({"alg": "ES256", "kid": "first"}), &claims, |_| Vec::new()), "signature"),
        (token(&json!({"alg": "HS256", "kid": "first"}), &claims, hmac), "must be signed"),
        (token(&json!({"alg": "RS256", "kid": "first"}), &claims, hmac), "signature"),
        (Key::new("first").sign(&claims), "signature"),
        (Key::new("foreign").sign(&claims), "not signed with a key of its issuer"),
        (promoted, "signature"),
    ];
    assert_eq!(send(&node, &valid, "POST", TEXT).status, 204);
    for (token, reason) in &cases {
        let answer = send(&node, token, "POST", TEXT);
        assert!(answer.status == 401 && answer.text().contains(reason), "{reason}: {}", answer.text());
    }

    let routes = ["/api/v1/status/cluster", "/api/v1/status/events", "/api/v1/status/queries", "/metrics"];
    let shown = routes.map(|route| send(&node, &valid, "GET", route).text()).concat() + &node.stop().1;
    for part in cases.iter().flat_map(|(token, _)| token.split('.')).filter(|part| !part.is_empty()) {
        assert!(!shown.contains(part), "{part} is in {shown}");
    }
}

#[test]
fn token_that_has_worked_stops_when_it_expires() {
    let key = Key::new("first");
    let issuer = Issuer::start(&[&key]);
    let (node, _file) = start(&issuer);
    let (token, expires_s) = until("a token works", || {
        let expires_s = now_s() + 2;
        let token = key.sign(&with(issuer.claims("ada", &["platform"]), "exp", json!(expires_s)));
        (send(&node, &token, "GET", QUERY).status == 200).then_some((token, expires_s))
    });
    until("it expires", || (send(&node, &token, "GET", QUERY).status == 401).then_some(()));
    assert!(now_s() >= expires_s);
}

#[test]
fn keys_rotate_and_outlast_an_absent_issuer_and_a_reload() {
    let [old, new] = ["old", "new"].map(Key::new);
    let issuer = Issuer::start(&[&old]);
    let (node, file) = start(&issuer);
    let [of_old, of_new] = [&old, &new].map(|key| key.sign(&issuer.claims("ada", &["platform"])));
    let status = |token: &str| send(&node, token, "GET", QUERY).status;
    let problems = || send(&node, "root", "GET", "/api/v1/status/problems").text();
    assert_eq!(status(&of_old), 200);

    issuer.publish(&[]);
    std::fs::write(&file, configuration(&issuer) + "allow_plain_http: true\n").unwrap();
    assert_eq!(send(&node, "root", "POST", "/-/reload").status, 200);
    assert_eq!([status(&of_new), status(&of_old)], [503, 200]);
    until("the problem", || problems().contains("issuer_unreachable").then_some(()));

    issuer.publish(&[&new]);
    assert_eq!([status(&of_new), status(&of_old)], [200, 401]);
    assert!(!problems().contains("issuer_unreachable"));
}

#[test]
fn removed_grant_stops_working_although_the_file_is_invalid() {
    let key = Key::new("first");
    let issuer = Issuer::start(&[&key]);
    let (node, file) = start(&issuer);
    let [guest, member] = ["guests", "team-a"].map(|group| key.sign(&issuer.claims("ada", &[group])));
    assert_eq!(send(&node, &guest, "GET", QUERY).status, 200);

    let without_guests =
        configuration(&issuer).replace("groups: guests}, roles: [read]", "groups: x}, roles: [raed]");
    std::fs::write(&file, without_guests).unwrap();
    until("the revocation", || (send(&node, &guest, "GET", QUERY).status == 403).then_some(()));
    assert_eq!(send(&node, &member, "GET", QUERY).status, 200);
}
