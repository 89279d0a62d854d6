//! The templates of the Helm chart: the printed objects, with placeholders for what can be chosen.
//!
//! A value that is always there is a placeholder in its place. One that may be empty is a block, which is left out then:
//!
//! ```text
//! {{- with .Values.nodeSelector }}
//! nodeSelector:
//!   {{- toYaml . | nindent 8 }}
//! {{- end }}
//! ```

use super::{Choices, Component, objects, rbac, yaml};
use serde_json::Value;

/// A value that may be empty.
struct Block {
    /// The kind of object that it belongs to.
    kind: &'static str,
    /// The field in that object, as a JSON pointer.
    field: &'static str,
    shape: Shape,
    /// The value, as a template's expression.
    value: &'static str,
}

/// How a block stands in its object.
#[derive(Clone, Copy, PartialEq)]
enum Shape {
    /// The field is this text.
    Text,
    /// The field is this map or list.
    Whole,
    /// The field is a map or list that has entries of its own, and these besides.
    Entries,
}

const BLOCKS: [Block; 10] = [
    // Values that are reused from an older release of the chart have no `serviceAccount`.
    block(
        "ServiceAccount",
        "/metadata/annotations",
        Shape::Whole,
        r#"get (default (dict) .Values.serviceAccount) "annotations""#,
    ),
    block("Deployment", "/spec/template/metadata/annotations", Shape::Whole, ".Values.podAnnotations"),
    block("Deployment", "/spec/template/metadata/labels", Shape::Entries, ".Values.podLabels"),
    block("Deployment", "/spec/template/spec/imagePullSecrets", Shape::Whole, ".Values.imagePullSecrets"),
    block("Deployment", "/spec/template/spec/nodeSelector", Shape::Whole, ".Values.nodeSelector"),
    block("Deployment", "/spec/template/spec/affinity", Shape::Whole, ".Values.affinity"),
    block("Deployment", "/spec/template/spec/tolerations", Shape::Entries, ".Values.tolerations"),
    block("Deployment", "/spec/template/spec/priorityClassName", Shape::Text, ".Values.priorityClassName"),
    // `cpu`, `memory` and `memoryMax` are short names that stand beside `requests` and `limits`, and win.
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

/// Stands for a block while the objects are printed, with its number.
const MARK: &str = "BLOCK-";

/// Each template's name and text.
pub fn templates() -> [(&'static str, String); 3] {
    let value = |name: &str| format!("{{{{ .Values.{name} }}}}");
    let choices = Choices {
        namespace: "{{ .Release.Namespace }}".into(),
        image: value("image"),
        pull_policy: value("imagePullPolicy"),
        log_level: value("logLevel"),
    };
    let part = |part| template(objects(&choices, Some(part), false));
    let cluster_role = template(rbac::cluster_scoped(&choices.namespace));
    [
        ("rbac.yaml", part(Component::Rbac)),
        ("cluster-role.yaml", format!("{{{{- if .Values.clusterRole }}}}\n{cluster_role}{{{{- end }}}}\n")),
        ("deployment.yaml", part(Component::Deployment)),
    ]
}

fn template(mut objects: Vec<Value>) -> String {
    for (number, block) in BLOCKS.iter().enumerate() {
        for object in objects.iter_mut().filter(|object| object["kind"] == block.kind) {
            mark(object, block, format!("{MARK}{number}"));
        }
    }
    let printed = yaml(&objects);
    let lines = printed.lines().map(|line| unfold(line).unwrap_or_else(|| line.to_owned()) + "\n");
    lines.collect()
}

/// Puts a mark where a block belongs.
fn mark(object: &mut Value, block: &Block, mark: String) {
    let (parent, field) = block.field.rsplit_once('/').expect("BUG: a block without a field");
    let parent = object.pointer_mut(parent).expect("BUG: a block in an object that is not there");
    match &mut parent[field] {
        Value::Array(list) if block.shape == Shape::Entries => list.push(mark.into()),
        Value::Object(map) if block.shape == Shape::Entries => drop(map.insert(mark, Value::Null)),
        whole => *whole = mark.into(),
    }
}

/// The block whose mark is in a printed line.
fn unfold(line: &str) -> Option<String> {
    let (before, number) = line.split_once(MARK)?;
    let number: usize = number.trim_end_matches(": null").parse().expect("BUG: a mark without a number");
    let block = &BLOCKS[number];
    let indent = line.len() - line.trim_start().len();
    let (space, value) = (" ".repeat(indent), block.value);
    let inner = match block.shape {
        Shape::Text => format!("{before}{{{{ quote . }}}}"),
        Shape::Whole => {
            format!("{}\n{space}  {{{{- toYaml . | nindent {} }}}}", before.trim_end(), indent + 2)
        }
        Shape::Entries => format!("{space}{{{{- toYaml . | nindent {indent} }}}}"),
    };
    Some(format!("{space}{{{{- with {value} }}}}\n{inner}\n{space}{{{{- end }}}}"))
}
