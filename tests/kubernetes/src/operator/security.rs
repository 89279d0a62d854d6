//! Enables TLS and tokens on a running database, and rotates all its secrets without losing a write.

use super::*;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use tests::certificates::Authority;
use tests::namespaces::inside;

impl Case {
    pub fn secret(&self, name: &str, key: &str) -> String {
        let api: Api<Secret> = Api::namespaced(self.kubernetes.client(), NAMESPACE);
        let secret = self.kubernetes.must(async move { api.get(name).await });
        String::from_utf8(secret.data.expect("a Secret has data")[key].0.clone()).expect("text")
    }

    /// Sets keys of a Secret, and makes the kubelets update the pods' mounted copies.
    pub fn set_secret(&self, name: &str, data: Value) {
        let api: Api<Secret> = Api::namespaced(self.kubernetes.client(), NAMESPACE);
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data});
        let params = PatchParams::apply("a person").force();
        let secret =
            self.kubernetes.must(async move { api.patch(name, &params, &Patch::Apply(secret)).await });
        self.kubernetes.refresh(secret);
    }

    fn has_policy(&self) -> bool {
        let api: Api<NetworkPolicy> = Api::namespaced(self.kubernetes.client(), NAMESPACE);
        self.kubernetes.must(async move { api.get_opt(NAME).await }).is_some()
    }

    fn roll_out(&self, security: Value) {
        let pods = self.uids();
        self.change(json!({ "security": security }));
        self.await_new_pods("the change of security", &pods);
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_database_is_protected_and_its_secrets_are_changed_under_load() {
    if !inside() {
        return;
    }
    let case = Case::small();

    // No pod is touched while a Secret is missing or incomplete.
    let pods = case.uids();
    case.change(json!({"security": {"tls": {"issuerRef": {"name": "company"}}}}));
    case.await_status("cert-manager to be missed", |status| {
        status.to_string().contains("cert-manager is not installed")
            && message(status, "SpecValid").contains("db-tls-issued")
    });
    case.set_secret("db-tls-issued", json!({"tls.crt": "a", "tls.key": "b"}));
    case.await_status("the authority to be missed", |status| {
        message(status, "SpecValid").contains("lacks the key ca.crt")
    });
    assert_eq!(case.uids(), pods);

    case.set_secret("next-token", json!({"token": "the-next-token-of-this-test"}));
    case.under_load(|_| {
        case.roll_out(json!({
            "tls": {"issuerRef": null, "allowPlainHttp": true},
            "authentication": {"anonymousRoles": ["read", "write"]},
            "networkPolicy": {"clients": [{"namespace": "dashboards"}]},
            "joinToken": {"secretName": "next-token", "previousSecretName": "db-join-token"},
        }));
    });
    assert!(case.has_policy());
    let plain = Client::within(&case.service.address(), PATIENCE / 4);
    assert_eq!(plain.get("/drain").expect("an answer").status, 401);

    // From here on, the load uses TLS and a token. It already trusts the next certificate authority.
    let next = Authority::new("next");
    let trusted = case.secret("db-tls", "ca.crt") + &next.pem;
    let with = |token: &str| plain.secured(&trusted, None, Some(&format!("Bearer {token}")));
    let (admin, writer) =
        ([with(&case.secret("db-credentials", "admin"))], with(&case.secret("db-credentials", "write")));
    let loads = [Load::new("protected", 50, now_ms() / 1_000 * 1_000 - 86_400_000, 1_000)
        .every(Duration::from_millis(200))];
    tests::load::under_load(&loads, &admin, Random::announced("security").number(), || {
        let issued = next.issue("db.default.svc 127.0.0.1", 90);
        case.set_secret(
            "db-tls",
            json!({"ca.crt": next.pem, "tls.crt": issued.certificate, "tls.key": issued.key}),
        );
        case.set_secret("db-credentials", json!({"admin-operator": "next-operator", "write": "next-write"}));
        until("the new certificate without a restart", HEALED, || {
            plain.secured(&next.pem, None, None).get("/-/ready")
        });
        // The operator can roll this out only with the new certificate and its new token.
        case.roll_out(json!({
            "tls": {"allowPlainHttp": false}, "authentication": {"anonymousRoles": []},
            "networkPolicy": null, "joinToken": {"previousSecretName": null},
        }));
    });
    loads[0].check(&admin[0]).unwrap_or_else(|failure| panic!("{failure}"));
    let write = |client: &Client| {
        client.send("POST", "/api/v1/import/prometheus", &[], b"a 1\n").expect("an answer").status
    };
    assert_eq!([&plain, &writer, &with("next-write")].map(write), [400, 401, 204]);
    assert!(!case.has_policy());
}
