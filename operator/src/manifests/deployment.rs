//! The operator's Deployment, and the Service for its metrics.

use super::{NAME, Options, PORT, metadata};
use serde_json::{Value, json};

/// Returns the labels that select the operator's pods. A database's NetworkPolicy relies on the first.
fn selector() -> Value {
    json!({ "app.kubernetes.io/name": NAME, "app.kubernetes.io/component": "operator" })
}

/// Returns the Service through which Prometheus finds the operator's metrics.
pub fn service(options: &Options) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(Some(&options.namespace), &format!("{}-metrics", options.name)),
        "spec": {
            "selector": selector(),
            "ports": [{ "name": "metrics", "port": PORT, "targetPort": "http", "protocol": "TCP" }],
        },
    })
}

/// Returns a Deployment with one replica. Extra replicas would wait for the Lease, and save only a few seconds when the
/// leader's machine fails.
pub fn deployment(options: &Options) -> Value {
    let labels = selector();
    let mut context = json!({ "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } });
    if options.has_user {
        (context["runAsUser"], context["runAsGroup"]) = (json!(65532), json!(65532));
    }
    let field =
        |name: &str, path: &str| json!({ "name": name, "valueFrom": { "fieldRef": { "fieldPath": path } } });
    let probe = |path: &str, period: u32| json!({ "httpGet": { "path": path, "port": "http" }, "periodSeconds": period, "timeoutSeconds": 5 });
    let container = json!({
        "name": "operator",
        "image": options.image,
        "imagePullPolicy": options.pull_policy,
        "args": ["run", "--listen", format!("[::]:{PORT}"), "--log-level", options.log_level],
        "env": [field("POD_NAMESPACE", "metadata.namespace"), field("POD_NAME", "metadata.name")],
        "ports": [{ "name": "http", "containerPort": PORT, "protocol": "TCP" }],
        "livenessProbe": probe("/healthz", 10),
        "readinessProbe": probe("/readyz", 5),
        "resources": { "requests": { "cpu": "50m", "memory": "64Mi" }, "limits": { "memory": "256Mi" } },
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] },
        },
    });
    // The operator's own machine may fail, and the default five-minute toleration would then delay every grace period.
    // A second operator process does no harm.
    let away = |taint: &str| json!({ "key": format!("node.kubernetes.io/{taint}"), "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30 });
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": metadata(Some(&options.namespace), &options.name),
        "spec": {
            "replicas": 1,
            "selector": { "matchLabels": labels },
            "template": {
                "metadata": { "labels": labels },
                "spec": {
                    "serviceAccountName": options.account,
                    "enableServiceLinks": false,
                    "terminationGracePeriodSeconds": 30,
                    "tolerations": [away("not-ready"), away("unreachable")],
                    "securityContext": context,
                    "containers": [container],
                },
            },
        },
    })
}
