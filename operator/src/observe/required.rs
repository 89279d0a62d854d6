//! Checks the objects that pods need in order to start, and that the operator cannot restore.
//!
//! They are read by name in every reconcile, because the operator may not list or watch Secrets.

use super::observer::{ClusterCache, Observer};
use super::token;
use crate::act::create_pod;
use crate::api::{SarsenCluster, names};
use crate::plan::{Missing, Observed, Shared};
use crate::render::security::{self, Origin, Required};
use crate::{render, secrets};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::{Api, ResourceExt};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Interval between dry runs of the working templates.
const DRY_RUN_INTERVAL: Duration = Duration::from_secs(30);

/// The parts of a Secret or ConfigMap that are checked.
struct Found {
    data: BTreeMap<String, Vec<u8>>,
    /// Whether the operator generated the object, and it is not marked against pruning.
    is_unprotected: bool,
}

impl Observer {
    /// Records in `observed` the Secrets to generate, and the required objects that are unusable. An unusable object that
    /// no pod needs yet makes the spec invalid. An object that is in use is never generated again.
    pub(super) async fn check_required(
        &self,
        cluster: &SarsenCluster,
        pods: &[Arc<Pod>],
        observed: &mut Observed,
    ) {
        let of_spec = security::required(cluster);
        let recorded =
            observed.templates().into_iter().flat_map(|it| security::required(&cluster.with_template(it)));
        let recorded: Vec<Required> = recorded.collect();
        let is_restored = observed.claims.values().any(|claim| {
            claim.retired.is_none() && claim.home.as_ref().is_some_and(|home| *home != observed.namespace)
        });
        let mut checked = Vec::new();
        for required in of_spec.iter().chain(&recorded) {
            if checked.contains(&required) {
                continue;
            }
            checked.push(required);
            let Required { object, origin, keys } = required;
            let (Shared { kind, name }, is_in_spec) = (object, of_spec.contains(required));
            let is_running =
                |pod: &&Arc<Pod>| observed.pods.get(&pod.name_any()).is_some_and(|it| it.containers_ready);
            // The operator of an earlier release has not recorded the template of its pods.
            let mut is_used =
                recorded.contains(required) || pods.iter().filter(is_running).any(|pod| mounts(pod, name));
            // A pod runs without its pull Secret if the image is public or cached. A mistyped name would therefore pass
            // the rollout, and fail only on a new machine.
            if *origin == Origin::Registry && (is_used || recorded.is_empty()) {
                continue;
            }
            let message = match (self.fetch(cluster, object).await, origin) {
                (Ok(Some(found)), _) => {
                    let host = render::names::host(&observed.name, &observed.namespace);
                    let is_foreign = |pem: &Vec<u8>| !secrets::is_for_host(pem, &host);
                    if is_restored
                        && *origin == Origin::SelfSigned
                        && found.data.get("tls.crt").is_some_and(is_foreign)
                    {
                        observed.wanted.stale.push(object.clone());
                    }
                    observed.wanted.unmarked.extend(found.is_unprotected.then(|| object.clone()));
                    let token = found.data.get(render::names::SECRET_KEY).filter(|_| kind == "Secret");
                    if let Err(error) = secrets::validate(required, &found.data) {
                        format!("the {kind} {name} {error}")
                    } else if token.is_some_and(|token| token::has_changed(name, token, pods, observed)) {
                        is_used = true;
                        format!(
                            "the token in the Secret {name} has changed, and a pod that starts with it cannot reach the \
                             others: restore it from the file join-token on any volume, or delete all pods at once"
                        )
                    } else {
                        continue;
                    }
                }
                (Ok(None), Origin::JoinToken) if is_in_spec => {
                    observed.has_token = false;
                    continue;
                }
                (Ok(None), Origin::Tokens | Origin::SelfSigned) if !is_used => {
                    observed.wanted.stale.push(object.clone());
                    continue;
                }
                (Ok(None), Origin::Issued) => format!(
                    "cert-manager has not created the Secret {name} yet: `kubectl describe certificate {}` says why",
                    observed.name
                ),
                (Ok(None), Origin::Given | Origin::Authority | Origin::Variable | Origin::Registry) => {
                    format!("the {kind} {name} does not exist: create it")
                }
                (Ok(None), _) => format!(
                    "the Secret {name} does not exist, and no pod can start without it: restore it, or create it with the keys {}",
                    keys.join(", ")
                ),
                (Err(error), _) => format!("the {kind} {name} cannot be read: {error}"),
            };
            match is_used {
                true => observed.wanted.missing.push(Missing { message, is_in_spec }),
                false => observed.wanted.problems.push(message),
            }
        }
    }

    /// Returns the reasons that the API server would reject the pod of a working template. The operator may not read the
    /// PriorityClass and the ServiceAccount that a template names, so it asks with a dry run.
    pub(super) async fn check_admission(
        &self,
        cluster: &SarsenCluster,
        observed: &Observed,
        memory: &mut ClusterCache,
    ) -> Vec<Missing> {
        // A rejection is checked in every reconcile, so that its correction is seen at once.
        if memory.admitted.is_some_and(|at| at.elapsed() < DRY_RUN_INTERVAL) {
            return Vec::new();
        }
        let api = Api::<Pod>::namespaced(self.client.clone(), &observed.namespace);
        let mut missing = Vec::new();
        for template in observed.templates() {
            let more = &template.pod_template;
            if more.priority_class_name.is_none() && more.service_account_name.is_none() {
                continue;
            }
            let working = cluster.with_template(template);
            let Some(group) = working.spec.groups.first() else { continue };
            let pod = render::pod(&working, group, &names::instance(&observed.name, &group.name, 0));
            // An evicted pod frees its own quota.
            if let Err(kube::Error::Api(status)) = create_pod(&api, &pod, true).await
                && status.is_forbidden()
                && !status.message.contains("exceeded quota")
            {
                let is_in_spec =
                    cluster.spec.groups.iter().any(|it| cluster.spec.template(&it.name) == *template);
                let message = format!(
                    "no pod can be created: {}; restore the object, or change the spec",
                    status.message
                );
                missing.push(Missing { message, is_in_spec });
            }
        }
        memory.admitted = missing.is_empty().then(Instant::now);
        missing
    }

    /// Returns an error if `oidc` repeats the issuer of `serviceAccounts`, with which a node would not start. Only the API
    /// server knows that issuer. If it does not tell, the check pod of a rollout finds the mistake.
    pub(super) async fn check_issuers(&self, cluster: &SarsenCluster) -> Option<String> {
        let authentication = cluster.spec.security.authentication.as_ref()?;
        if authentication.service_accounts.is_none() || authentication.oidc.is_empty() {
            return None;
        }

        let request = hyper::Request::get("/.well-known/openid-configuration").body(Vec::new()).ok()?;
        let discovery: Value = self.client.request(request).await.ok()?;
        let index = authentication.oidc.iter().position(|entry| discovery["issuer"] == entry.issuer)?;
        Some(format!(
            "spec.security.authentication.oidc[{index}].issuer is the issuer of this cluster's service accounts: \
             move its grants to serviceAccounts"
        ))
    }

    async fn fetch(&self, cluster: &SarsenCluster, object: &Shared) -> Result<Option<Found>, kube::Error> {
        let (client, namespace) = (self.client.clone(), cluster.namespace().unwrap_or_default());
        if object.kind == "ConfigMap" {
            let config = Api::<ConfigMap>::namespaced(client, &namespace).get_opt(&object.name).await?;
            return Ok(config.map(|config| Found {
                data: config.data.into_iter().flatten().map(|(key, text)| (key, text.into_bytes())).collect(),
                is_unprotected: false,
            }));
        }
        let secret = Api::<Secret>::namespaced(client, &namespace).get_opt(&object.name).await?;
        Ok(secret.map(|secret| Found {
            is_unprotected: secret.labels().get(names::CLUSTER) == cluster.metadata.name.as_ref()
                && !render::is_kept(&secret),
            data: secret.data.into_iter().flatten().map(|(key, bytes)| (key, bytes.0)).collect(),
        }))
    }
}

/// Returns whether the pod has a volume with the Secret `name`.
fn mounts(pod: &Pod, name: &str) -> bool {
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.any(|volume| {
        volume.secret.as_ref().is_some_and(|secret| secret.secret_name.as_deref() == Some(name))
    })
}
