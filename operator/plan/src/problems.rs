//! Spec validation that the API server cannot do. Each message suggests a fix.

use super::evidence::pinned;
use super::instances::Instances;
use super::observed::{Machine, Observed};
use super::quantity::{bytes, format_bytes, thousandths};
use super::{rollout, storage};
use operator_resources::{ClusterSpec, Group, Template, Topology};
use std::collections::{BTreeMap, BTreeSet};

/// Returns all validation errors in the spec.
pub fn problems(observed: &Observed, spec: &ClusterSpec, instances: &Instances) -> Vec<String> {
    let mut problems = observed.wanted.problems.clone();
    let groups = spec.groups.iter().filter(|group| group.nodes > 0).count();
    let factor = usize::from(spec.replication_factor);
    if groups < factor {
        problems.push(format!(
            "only {groups} groups have nodes, but each of the {factor} copies of a shard needs its own group: add groups, or add nodes to empty groups"
        ));
    }
    for group in &spec.groups {
        // Skip empty groups, because no objects are created for them.
        if group.nodes > 0 || instances.members(&group.name).next().is_some() {
            let found = [
                size(spec, instances, group),
                class(observed, spec, group),
                fit(observed, spec, instances, group),
            ];
            problems.extend(found.into_iter().flatten().map(|what| format!("group {}: {what}", group.name)));
        }
    }
    problems
}

fn size(spec: &ClusterSpec, instances: &Instances, group: &Group) -> Option<String> {
    let wanted = &spec.storage_of(&group.name).size;
    let Some(size) = bytes(wanted).filter(|size| *size > 0) else {
        return Some(format!("storage.size {:?} is not a valid size such as 100Gi", wanted.0));
    };
    let min = storage::size_min(spec, instances, &group.name);
    // Volumes may have grown by themselves up to the maximum.
    let max = spec.storage_of(&group.name).max_size.as_ref().and_then(bytes).unwrap_or(0);
    (size.max(max) < min).then(|| {
        format!(
            "storage.size {} is less than the {} of its existing claims: volumes cannot shrink, so set at least that size",
            wanted.0,
            format_bytes(min)
        )
    })
}

fn class(observed: &Observed, spec: &ClusterSpec, group: &Group) -> Option<String> {
    let classes = observed.classes.as_ref()?;
    match &spec.storage_of(&group.name).storage_class_name {
        Some(class) if !classes.contains_key(class) => {
            let there = match list(&classes.keys().map(String::as_str).collect()) {
                none if none.is_empty() => "there are none".into(),
                there => format!("there are {there}"),
            };
            Some(format!("there is no storage class {class:?}; {there}"))
        }
        None if !classes.values().any(|class| class.is_default) => {
            Some("there is no default storage class: set storage.storageClassName".into())
        }
        _ => None,
    }
}

/// Returns the machines that match the group's topology.
pub fn of_group<'a>(observed: &'a Observed, group: &Group) -> Option<Vec<&'a Machine>> {
    let matches = |machine: &&Machine| group.topology.iter().all(|it| machine.has(&it.key, &it.values));
    Some(observed.machines.as_ref()?.values().filter(matches).collect())
}

/// Formats a topology for messages, as in `zone=a or b`.
pub fn place(topology: &Topology) -> String {
    format!("{}={}", topology.key, topology.values.join(" or "))
}

/// Describes the machines that a group lacks. The spec stays valid, because an autoscaler adds them for pending pods.
pub fn shortage(observed: &Observed, group: &str) -> Option<String> {
    let spec = &super::scaled_spec(observed, observed.spec.as_ref()?);
    let group = spec.group(group)?;
    machines(observed, group).or_else(|| room(observed, spec, group))
}

fn machines(observed: &Observed, group: &Group) -> Option<String> {
    let topology = group.topology.as_ref()?;
    let there = of_group(observed, group)?.len();
    if there >= group.nodes as usize {
        return None;
    }
    let (wanted, key, place) = (group.nodes, &topology.key, place(topology));
    let has_grown = observed.spec.as_ref()?.group(&group.name)?.nodes < wanted;
    let field = if has_grown { "maxNodes" } else { "nodes" };
    let all = observed.machines.as_ref()?.values();
    let known: BTreeSet<&str> =
        all.filter_map(|machine| machine.labels.get(key)).map(String::as_str).collect();
    Some(match (there, known.is_empty()) {
        (0, true) => format!("no machine has the label {key}: label the machines, or set topology.key"),
        (0, false) => format!(
            "no machine has {place}; there are {}: correct topology.values, or add machines",
            list(&known)
        ),
        (there, _) => format!(
            "each node needs its own machine, but {wanted} are wanted and {there} have {place}: add machines, or reduce {field}"
        ),
    })
}

/// Describes a label of the template's node selector that `machine` lacks.
pub fn unselected(template: &Template, machine: &Machine) -> Option<String> {
    let mut selector = template.pod_template.node_selector.iter();
    let (label, value) = selector.find(|(label, value)| machine.labels.get(*label) != Some(*value))?;
    Some(format!(
        "lacks the label {label}={value} of podTemplate.nodeSelector: correct that, or label the machine"
    ))
}

/// Describes a label or resource that the template needs and `machine` lacks. A machine that reports no allocatable
/// resources is assumed to have enough.
pub fn lacks(template: &Template, machine: &Machine) -> Option<String> {
    if let Some(label) = unselected(template, machine) {
        return Some(label);
    }
    let resources = template.resources.as_ref()?;
    // Requests default to limits, as in the API server.
    let mut asked: BTreeMap<_, _> = resources.limits.clone().unwrap_or_default();
    asked.extend(resources.requests.clone().unwrap_or_default());
    asked.iter().filter(|_| !machine.allocatable.is_empty()).find_map(|(resource, asked)| {
        let there = machine.allocatable.get(resource);
        let is_enough = there.and_then(thousandths).unwrap_or(0) >= thousandths(asked).unwrap_or(0);
        let there = there.map_or("0", |there| &there.0);
        (!is_enough).then(|| {
            format!("has {there} of {resource}, but each node requests {}: lower spec.resources", asked.0)
        })
    })
}

/// Returns a message if none of the group's machines could run a pod.
fn room(observed: &Observed, spec: &ClusterSpec, group: &Group) -> Option<String> {
    let mut machines = of_group(observed, group)?.into_iter();
    let template = spec.template(&group.name);
    let first = lacks(&template, machines.next()?)?;
    let place =
        group.topology.as_ref().map(|topology| format!(" with {}", place(topology))).unwrap_or_default();
    machines
        .all(|machine| lacks(&template, machine).is_some())
        .then(|| format!("no machine{place} can run a pod; the first {first}, or add machines"))
}

/// Returns an error if an updated pod would not fit on the machine that holds its local volume. The error stops the
/// rollout from deleting the running pod.
fn fit(observed: &Observed, spec: &ClusterSpec, instances: &Instances, group: &Group) -> Option<String> {
    let outdated = instances.members(&group.name).filter(|member| rollout::is_outdated(observed, member));
    let mut bound = outdated.filter(|member| pinned(observed, member) == Some(true));
    bound.find_map(|member| {
        let lacks = lacks(&spec.template(&group.name), instances.machine_object(member)?)?;
        let (name, machine) = (member.name, instances.machine(member)?);
        Some(format!(
            "the volume of {name} is on machine {machine}, which {lacks}, or replace the instance on another machine: \
             kubectl annotate pvc {} {}=true",
            operator_resources::names::claim(name),
            operator_resources::names::REPLACE,
        ))
    })
}

/// Formats up to ten values as a comma-separated list.
fn list(words: &BTreeSet<&str>) -> String {
    const MAX: usize = 10;
    let first: Vec<&str> = words.iter().copied().take(MAX).collect();
    let more = if words.len() > MAX { ", …" } else { "" };
    format!("{}{more}", first.join(", "))
}
