//! The API server is a real issuer of tokens for pods that the operator has rendered.

use super::*;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use tests::namespaces::inside;

/// The issuer of the control plane's tokens.
const ISSUER: &str = "https://kubernetes.default.svc";

impl Case {
    /// Requests a token of a service account.
    fn account_token(&self, namespace: &str, name: &str, audience: &str) -> String {
        let accounts: Api<ServiceAccount> = Api::namespaced(self.kubernetes.client(), namespace);
        let request = serde_json::from_value(json!({"spec": {"audiences": [audience]}})).expect("a request");
        let answer =
            self.kubernetes.must(accounts.create_token_request(name, &PostParams::default(), &request));
        answer.status.and_then(|status| status.token).expect("a token")
    }

    /// Waits until the status reports the spec as invalid, with `text` in the reason.
    fn await_invalid(&self, text: &str) {
        self.await_status(text, |status| message(status, "SpecValid").contains(text));
    }
}

/// Returns the statuses of a write and of a read in `namespace`, with `header` as the credentials.
fn statuses(client: &Client, namespace: &str, header: (&str, &str)) -> [u16; 2] {
    let client = client.in_namespace(namespace);
    let write = client.send("POST", "/api/v1/import/prometheus", &[header], b"signed_in 7\n");
    let read = client.send("GET", "/api/v1/query?query=signed_in", &[header], b"");
    [write, read].map(|answer| answer.expect("an answer").status)
}

/// Returns tokens that are derived from a valid one, but that the issuer has not signed, each with a description.
fn forgeries(token: &str, public_key: &[u8]) -> [(&'static str, String); 3] {
    let [header, payload, signature] = token.split('.').collect::<Vec<_>>().try_into().expect("three parts");
    let changed = |part: &str, key: &str, value: Value| {
        let bytes = URL_SAFE_NO_PAD.decode(part).expect("base64");
        let mut fields: Value = serde_json::from_slice(&bytes).expect("JSON");
        fields[key] = value;
        URL_SAFE_NO_PAD.encode(fields.to_string())
    };

    let prolonged = changed(payload, "exp", json!(now_ms() / 1_000 + 86_400));
    let symmetric = format!("{}.{payload}", changed(header, "alg", json!("HS256")));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, public_key), symmetric.as_bytes());
    [
        ("changed payload", format!("{header}.{prolonged}.{signature}")),
        ("unsigned", format!("{}.{payload}.", changed(header, "alg", json!("none")))),
        ("public key as the secret", format!("{symmetric}.{}", URL_SAFE_NO_PAD.encode(tag))),
    ]
}

/// Returns a ready database with the given authentication, and the service accounts that the tests use.
fn start(authentication: Value) -> Case {
    let case = Case::on(Parameters::default());
    case.kubernetes.serve_api_in_cluster();
    for (namespace, names) in [("apps", ["agent", "other"]), ("dashboards", ["grafana", "agent"])] {
        case.done(&format!("create namespace {namespace}"), "");
        for name in names {
            case.done(&format!("-n {namespace} create serviceaccount {name}"), "");
        }
    }

    let mut spec = small_spec();
    spec["tenancy"] = json!("auto");
    spec["security"] = json!({ "authentication": authentication });
    case.create(NAME, spec);
    case.await_status("to be ready", |status| condition(status, "Ready") == "True");
    case
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn service_accounts_get_only_their_grants_and_forged_tokens_are_refused() {
    if !inside() {
        return;
    }
    let case = start(json!({"serviceAccounts": {"grants": [
        {"kubernetesNamespace": "apps", "serviceAccount": "agent", "roles": ["read", "write"], "namespaces": ["team-a"]},
        {"kubernetesNamespace": "dashboards", "roles": ["read"], "namespaces": ["team-a"]},
    ]}}));
    let client = case.clients().remove(0);
    let mut sent = Vec::new();
    let mut check = |what: &str, token: &str, namespace: &str, expected: [u16; 2]| {
        let found = statuses(&client, namespace, ("Authorization", &format!("Bearer {token}")));
        assert_eq!(found, expected, "{what}");
        sent.push(token.to_owned());
    };

    let granted = case.account_token("apps", "agent", "sarsen");
    check("granted account", &granted, "team-a", [204, 200]);
    check("another team's namespace", &granted, "team-b", [403, 403]);
    check("default namespace", &granted, "default", [403, 403]);
    for name in ["grafana", "agent"] {
        check(
            "granted Kubernetes namespace",
            &case.account_token("dashboards", name, "sarsen"),
            "team-a",
            [403, 200],
        );
    }
    check("account without a grant", &case.account_token("apps", "other", "sarsen"), "team-a", [403, 403]);
    for audience in ["vault", ISSUER] {
        check("another audience", &case.account_token("apps", "agent", audience), "team-a", [401, 401]);
    }
    let public_key = std::fs::read(case.kubernetes.control.public_key_file()).expect("the issuer's key");
    for (what, token) in forgeries(&granted, &public_key) {
        check(what, &token, "team-a", [401, 401]);
    }

    let authorization = format!("Bearer {granted}");
    for client in case.clients() {
        let path = "/ns/team-a/api/v1/query?query=signed_in";
        let answer = client.send("GET", path, &[("Authorization", &authorization)], b"").expect("an answer");
        assert_eq!(answer.json()["data"]["result"][0]["value"][1], "7", "{}", answer.body);
    }

    // The header and the payload of every token begin with `{"`, so this also finds the pods' own tokens.
    let log: String = case.pods().keys().map(|pod| case.kubernetes.output(pod)).collect();
    assert!(log.contains("system:serviceaccount:apps:"), "the refusals are logged: {log}");
    let parts = sent.iter().flat_map(|token| token.split('.')).filter(|part| !part.is_empty());
    for part in parts.chain(["eyJ"]) {
        assert!(!log.contains(part), "the log has a part of a token: {log}");
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn an_issuer_is_rolled_out_only_when_nodes_can_start_with_it() {
    if !inside() {
        return;
    }
    let case =
        start(json!({"serviceAccounts": {"grants": [{"kubernetesNamespace": "apps", "roles": ["read"]}]}}));
    let pods = case.uids();
    let grant =
        json!({"claims": {"kubernetes.io.serviceaccount.name": "grafana"}, "roles": ["read", "write"]});
    let issuer = json!({
        "issuer": ISSUER, "audience": "123", "header": "X-ID-Token", "keysUrl": format!("{ISSUER}/openid/v1/jwks"),
        "caSecretName": "company", "grants": [grant],
    });
    let authentication = |fields: Value| json!({"security": {"authentication": fields}});

    let twice = case.try_change(authentication(json!({"oidc": [issuer, issuer]}))).expect_err("a duplicate");
    assert!(twice.contains("Duplicate value"), "{twice}");

    case.change(authentication(json!({"oidc": [issuer]})));
    case.await_invalid("the Secret company does not exist");
    case.await_invalid("is the issuer of this cluster's service accounts");
    case.set_secret("company", json!({"ca.crt": "damaged"}));
    case.change(authentication(json!({"serviceAccounts": null})));
    case.await_invalid("has no valid certificates in ca.crt");
    assert_eq!(case.uids(), pods);

    // Without `serviceAccounts`, the nodes fetch the keys anonymously.
    let role = "--clusterrole=system:service-account-issuer-discovery";
    case.done(&format!("create clusterrolebinding keys {role} --group=system:unauthenticated"), "");
    case.set_secret(
        "company",
        json!({"ca.crt": case.object("ConfigMap", "kube-root-ca.crt")["data"]["ca.crt"]}),
    );
    case.await_status("all pods to be replaced", |status| {
        let is_new = case.uids().iter().all(|(name, uid)| pods.get(name) != Some(uid));
        is_new && case.clients().len() == pods.len() && condition(status, "Ready") == "True"
    });

    let client = case.clients().remove(0);
    for (name, expected) in [("grafana", [204, 200]), ("agent", [403, 403])] {
        let token = case.account_token("dashboards", name, "123");
        assert_eq!(statuses(&client, "default", ("X-ID-Token", &token)), expected, "{name}");
    }
}
