//! Generates the Helm chart's templates from the manifests, with placeholders for configurable values.
//!
//! A required value becomes an inline placeholder. An optional value becomes a block that is omitted when it is empty:
//!
//! ```text
//! {{- with .Values.nodeSelector }}
//! nodeSelector:
//!   {{- toYaml . | nindent 8 }}
//! {{- end }}
//! ```

use super::{Options, deployment, rbac, yaml};
use serde_json::Value;

/// An optional chart value and its position in a manifest.
struct Block {
    /// Kind of the object that contains the field, or [`ANY`].
    kind: &'static str,
    /// JSON pointer to the field.
    field: &'static str,
    shape: Shape,
    /// Template expression for the value.
    value: &'static str,
}

/// How a block's value is inserted into its field.
#[derive(Clone, Copy, PartialEq)]
enum Shape {
    /// The value is a string that replaces the field.
    Text,
    /// The value is a number that replaces the field.
    Number,
    /// The value is a map or list that replaces the field.
    Whole,
    /// The value's entries are appended to the field's existing map or list.
    Entries,
}

/// The kind of a block that applies to every object.
const ANY: &str = "";

/// The variables of every template. `templates/_helpers.tpl` defines their values.
const VARIABLES: &str = r#"{{- $name := include "sarsen-operator.fullname" . }}
{{- $account := include "sarsen-operator.serviceAccountName" . }}
{{- $image := include "sarsen-operator.image" . }}
{{- $pullPolicy := include "sarsen-operator.pullPolicy" . }}
{{- $labels := include "sarsen-operator.labels" . | fromYaml }}
"#;

const BLOCKS: [Block; 13] = [
    block(ANY, "/metadata/labels", Shape::Entries, "$labels"),
    block("Deployment", "/spec/replicas", Shape::Number, "default 1 .Values.replicaCount"),
    block(
        "Deployment",
        "/spec/template/spec/securityContext",
        Shape::Entries,
        r#"include "sarsen-operator.userIds" . | fromYaml"#,
    ),
    // Values reused from an older release of the chart have no `serviceAccount`.
    block(
        "ServiceAccount",
        "/metadata/annotations",
        Shape::Whole,
        r#"get (default (dict) .Values.serviceAccount) "annotations""#,
    ),
    block("Deployment", "/spec/template/metadata/annotations", Shape::Whole, ".Values.podAnnotations"),
    block(
        "Deployment",
        "/spec/template/metadata/labels",
        Shape::Entries,
        "merge (dict) (default (dict) .Values.podLabels) $labels",
    ),
    block("Deployment", "/spec/template/spec/imagePullSecrets", Shape::Whole, ".Values.imagePullSecrets"),
    block("Deployment", "/spec/template/spec/nodeSelector", Shape::Whole, ".Values.nodeSelector"),
    block("Deployment", "/spec/template/spec/affinity", Shape::Whole, ".Values.affinity"),
    block("Deployment", "/spec/template/spec/tolerations", Shape::Entries, ".Values.tolerations"),
    block("Deployment", "/spec/template/spec/priorityClassName", Shape::Text, ".Values.priorityClassName"),
    // `cpu`, `memory` and `memoryMax` are shorthands that take precedence over `requests` and `limits`.
    block(
        "Deployment",
        "/spec/template/spec/containers/0/resources/requests",
        Shape::Whole,
        r#"merge (pick .Values.resources "cpu" "memory") (default (dict) .Values.resources.requests)"#,
    ),
    block(
        "Deployment",
        "/spec/template/spec/containers/0/resources/limits",
        Shape::Whole,
        r#"merge (ternary (dict "memory" .Values.resources.memoryMax) (dict) (hasKey .Values.resources "memoryMax")) (default (dict) .Values.resources.limits)"#,
    ),
];

const fn block(kind: &'static str, field: &'static str, shape: Shape, value: &'static str) -> Block {
    Block { kind, field, shape, value }
}

/// Prefix of the marker that represents a block during serialization. The index into `BLOCKS` follows it.
const MARK: &str = "BLOCK-";

/// Returns the file name and contents of each template.
pub fn templates() -> [(&'static str, String); 5] {
    let options = Options {
        namespace: "{{ .Release.Namespace }}".into(),
        name: "{{ $name }}".into(),
        account: "{{ $account }}".into(),
        has_user: false,
        image: "{{ $image }}".into(),
        pull_policy: "{{ $pullPolicy }}".into(),
        log_level: "{{ .Values.logLevel }}".into(),
    };
    // Values reused from an older release of the chart lack the switch, which is on by default.
    let is_on = |switch: &str| format!(r#"(ne (toString {switch}) "false")"#);
    let file = |condition: &str, objects| {
        format!("{VARIABLES}{{{{- if {condition} }}}}\n{}{{{{- end }}}}\n", template(objects))
    };
    let has_rbac = is_on("(.Values.rbac).create");
    [
        (
            "serviceaccount.yaml",
            file(&is_on("(.Values.serviceAccount).create"), vec![rbac::account(&options)]),
        ),
        ("rbac.yaml", file(&has_rbac, rbac::namespaced(&options))),
        (
            "cluster-role.yaml",
            file(&format!("and .Values.clusterRole {has_rbac}"), rbac::cluster_scoped(&options)),
        ),
        (
            "service.yaml",
            file(&is_on("((.Values.metrics).service).enabled"), vec![deployment::service(&options)]),
        ),
        ("deployment.yaml", format!("{VARIABLES}{}", template(vec![deployment::deployment(&options)]))),
    ]
}

fn template(mut objects: Vec<Value>) -> String {
    for (number, block) in BLOCKS.iter().enumerate() {
        for object in objects.iter_mut().filter(|object| block.kind == ANY || object["kind"] == block.kind) {
            mark(object, block, format!("{MARK}{number}"));
        }
    }
    let printed = yaml(&objects);
    let lines = printed.lines().map(|line| expand_marker(line).unwrap_or_else(|| line.to_owned()) + "\n");
    lines.collect()
}

/// Inserts a marker at the block's field.
fn mark(object: &mut Value, block: &Block, mark: String) {
    let (parent, field) = block.field.rsplit_once('/').expect("BUG: a block without a field");
    let parent = object.pointer_mut(parent).expect("BUG: the parent of a block's field does not exist");
    match &mut parent[field] {
        Value::Array(list) if block.shape == Shape::Entries => list.push(mark.into()),
        Value::Object(map) if block.shape == Shape::Entries => drop(map.insert(mark, Value::Null)),
        whole => *whole = mark.into(),
    }
}

/// Expands a YAML line that contains a marker into its template block.
fn expand_marker(line: &str) -> Option<String> {
    let (before, number) = line.split_once(MARK)?;
    let number: usize = number.trim_end_matches(": null").parse().expect("BUG: a mark without a number");
    let block = &BLOCKS[number];
    let indent = line.len() - line.trim_start().len();
    let (space, value) = (" ".repeat(indent), block.value);
    let inner = match block.shape {
        Shape::Text => format!("{before}{{{{ quote . }}}}"),
        Shape::Number => format!("{before}{{{{ . }}}}"),
        Shape::Whole => {
            format!("{}\n{space}  {{{{- toYaml . | nindent {} }}}}", before.trim_end(), indent + 2)
        }
        Shape::Entries => format!("{space}{{{{- toYaml . | nindent {indent} }}}}"),
    };
    Some(format!("{space}{{{{- with {value} }}}}\n{inner}\n{space}{{{{- end }}}}"))
}
