//! Copies the tokens of `tokensSecretName` into the Secret that the pods mount, bound to the namespace. That restarts no
//! pod. Each key ends with a mark of its `SarsenNamespace`, so that it can be revoked.

use super::decide::Verdict;
use crate::api::SarsenNamespace;
use crate::{render, secrets};
use common::tokens::Grant;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;
use std::collections::BTreeMap;

type Tokens = BTreeMap<String, Vec<u8>>;

fn data(secret: &Secret) -> Tokens {
    secret.data.iter().flatten().map(|(key, bytes)| (key.clone(), bytes.0.clone())).collect()
}

/// Makes the object's tokens equal to those in its Secret. Returns the `Applied` condition if any is left out.
pub async fn sync(client: &kube::Client, object: &SarsenNamespace) -> kube::Result<Option<Verdict>> {
    let api = Api::<Secret>::namespaced(client.clone(), &object.namespace().unwrap_or_default());
    let verdict = |message| Verdict { applied: Some(false), reason: "TokensNotApplied", message };
    let name =
        object.spec.tokens_secret_name.as_ref().filter(|_| object.metadata.deletion_timestamp.is_none());
    let Some(target) = api.get_opt(&render::security::credentials_name(&object.spec.cluster)).await? else {
        return Ok(
            name.map(|_| verdict("tokens need spec.security.authentication in the SarsenCluster".into()))
        );
    };
    let suffix = format!("-of-{}", render::hash::of(&object.name_any()));
    let before = data(&target);
    let mut after = before.clone();
    after.retain(|key, _| !key.ends_with(&suffix));
    let mut problem = None;
    if let Some(name) = name {
        let tokens = api.get_opt(name).await?.as_ref().map(data).unwrap_or_default();
        problem = tokens.is_empty().then(|| format!("the Secret {name} does not exist, or is empty"));
        for (key, token) in tokens {
            if let Err(why) = add(&mut after, &object.spec.name, &format!("{key}{suffix}"), token) {
                problem = Some(format!("the key {key} of the Secret {name} is left out: {why}"));
            }
        }
    }
    if after != before {
        let keys = before.keys().chain(after.keys()).filter(|key| key.ends_with(&suffix));
        let changes = BTreeMap::from_iter(keys.map(|key| (key, after.get(key).cloned().map(ByteString))));
        let patch = json!({ "metadata": { "resourceVersion": target.resource_version() }, "data": changes });
        api.patch(&target.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await?;
    }
    Ok(problem.map(verdict))
}

/// Adds a token, unless it would reach another namespace, or keep a node from starting.
fn add(all: &mut Tokens, namespace: &str, key: &str, token: Vec<u8>) -> Result<(), &'static str> {
    let key = format!("ns.{namespace}.{key}");
    if !Grant::parse(&key).is_ok_and(|grant| grant.namespace == Some(namespace)) {
        return Err("call it read, write or admin, optionally followed by a dash and a name without dots");
    }
    if key.len() > 253 || !key.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
        return Err("its name and that of the namespace must fit into one key of a Secret");
    }
    let mut same = all.clone();
    same.retain(|_, other| other.trim_ascii() == token.trim_ascii());
    same.insert(key.clone(), token.clone());
    secrets::validate_tokens(&same)
        .map_err(|_| "use one word of ASCII characters that is not in use elsewhere")?;
    all.insert(key, token);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_cannot_reach_another_namespace_or_stop_a_node() {
        let mut all = Tokens::from([("admin".into(), b"taken".into())]);
        for (key, token) in [("eu.read", "new"), ("grafana", "new"), ("read", "taken\n"), ("read", "a b")] {
            assert!(add(&mut all, "team", key, token.into()).is_err(), "{key}");
        }
        add(&mut all, "team", "read-grafana", b"new".into()).unwrap();
        assert_eq!(Vec::from_iter(all.keys()), ["admin", "ns.team.read-grafana"]);
    }
}
