//! Decides whether a pod could start again if it were deleted.
//!
//! A rollout or a drill deletes only pods that can return. The disruption budget closes for the same obstacles, except
//! for cordons and taints: a drain sets them on purpose, and its pods wait for the machine.

use super::action::Reason;
use super::draft::Draft;
use super::evidence::{pinned, volume};
use super::gates::Gate;
use super::instances::{Instance, Instances, Role};
use super::observed::{Machine, Missing, Observed};
use super::{problems, template};
use k8s_openapi::api::core::v1::{Taint, Toleration};
use operator_resources::{ClusterSpec, Template, Topology, names};

/// The taint that Kubernetes sets on a cordoned machine.
const CORDONED: &str = "node.kubernetes.io/unschedulable";

/// Returns whether a node may have used the join token, so that a new one would split the cluster.
pub fn is_token_used(observed: &Observed) -> bool {
    observed.claims.values().any(|claim| claim.is_used() || claim.creates)
        || observed.pods.values().any(|pod| pod.containers_ready || pod.answer.is_some())
}

/// Returns the missing objects without which pods cannot start.
fn missing(observed: &Observed) -> impl Iterator<Item = Missing> {
    let token = (!observed.has_token && is_token_used(observed)).then(|| Missing {
        message: format!(
            "the Secret {} does not exist, and no pod can start without it: restore it from a backup, or create it \
             with a new value for the key token and delete all pods at once",
            names::secret(&observed.name)
        ),
        is_in_spec: true,
    });
    token.into_iter().chain(observed.wanted.missing.iter().cloned())
}

/// Returns the reasons that evicted pods could not return, each with the affected instance or an empty name.
pub fn obstacles<'a>(observed: &Observed, instances: &Instances<'a>) -> Vec<(&'a str, String)> {
    let of_instance = |instance: &Instance<'a>| {
        let spec = observed.spec.as_ref()?;
        let template = template::working(spec, instances, instance)?;
        let unfit = |machine: &Machine| mislabeled(spec, instance, &template, machine);
        Some((instance.name, stranded(observed, instances, instance, unfit)?))
    };
    let healthy = instances.all.values().filter(|it| it.role == Role::Member && it.is_healthy());
    missing(observed).map(|missing| ("", missing.message)).chain(healthy.filter_map(of_instance)).collect()
}

/// Checks that the instance's pod could be created from `template` and scheduled now.
pub fn gate(draft: &Draft, instance: &Instance, template: &Template) -> Gate {
    let (observed, spec) = (draft.observed, draft.spec);
    let is_spec = *template == spec.template(instance.group);
    let unfit = |machine: &Machine| unfit(spec, instance, template, machine);
    let missing = missing(observed).find(|missing| missing.is_in_spec || !is_spec);
    let obstacle =
        missing.map(|it| it.message).or_else(|| stranded(observed, &draft.instances, instance, unfit));
    obstacle.map_or(Ok(()), |message| Err((Reason::RestartBlocked, message)))
}

/// Describes why the machine would not take a new pod of the instance.
pub fn unfit(
    spec: &ClusterSpec,
    instance: &Instance,
    template: &Template,
    machine: &Machine,
) -> Option<String> {
    tainted(machine, &template.pod_template.tolerations)
        .or_else(|| mislabeled(spec, instance, template, machine))
        .or_else(|| problems::lacks(template, machine))
}

/// Returns a message if the pod's machine would not take it again, and its volume can reach no other machine that would.
fn stranded(
    observed: &Observed,
    instances: &Instances,
    instance: &Instance,
    unfit: impl Fn(&Machine) -> Option<String>,
) -> Option<String> {
    let machine = instance.pod?.machine.as_ref()?;
    let why = unfit(instances.machine_object(instance)?)?;
    let volume = volume(observed, instance);
    let is_spare = |(name, other): (&String, &Machine)| {
        let is_free = !observed.pods.values().any(|pod| pod.machine.as_ref() == Some(name));
        let is_reached = volume.is_none_or(|volume| volume.affinity.allows((name, other)));
        other.ready && is_free && is_reached && unfit(other).is_none()
    };
    let name = instance.name;
    let alternative = match pinned(observed, instance) {
        Some(false) if observed.machines.as_ref()?.iter().any(is_spare) => return None,
        Some(false) => "add a machine".into(),
        _ => format!(
            "replace the instance: kubectl annotate pvc {} {}=true",
            names::claim(name),
            names::REPLACE
        ),
    };
    Some(format!("{name} could not start again on machine {machine}, which {why}, or {alternative}"))
}

/// Describes a label that the pod requires and the machine lacks.
fn mislabeled(
    spec: &ClusterSpec,
    instance: &Instance,
    template: &Template,
    machine: &Machine,
) -> Option<String> {
    let topology = spec.group(instance.group).and_then(|group| group.topology.as_ref());
    match topology.filter(|Topology { key, values }| !machine.has(key, values)) {
        Some(topology) => Some(format!("lacks the label {}: label the machine", problems::place(topology))),
        None => problems::unselected(template, machine),
    }
}

/// Describes a cordon or taint of the machine that the pod does not tolerate.
fn tainted(machine: &Machine, tolerations: &[Toleration]) -> Option<String> {
    let cordon = Taint { key: CORDONED.into(), effect: "NoSchedule".into(), ..Taint::default() };
    let mut taints = machine.cordoned.then_some(&cordon).into_iter().chain(&machine.taints);
    let taint = taints.find(|taint| !tolerations.iter().any(|toleration| tolerates(toleration, taint)))?;
    Some(match taint.key.as_str() {
        CORDONED => "is cordoned: uncordon it".into(),
        key => format!("has the taint {key}: remove it, add it to podTemplate.tolerations"),
    })
}

pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    fn text(field: &Option<String>) -> &str {
        field.as_deref().unwrap_or_default()
    }
    ["", taint.key.as_str()].contains(&text(&toleration.key))
        && ["", taint.effect.as_str()].contains(&text(&toleration.effect))
        && (text(&toleration.operator) == "Exists" || text(&toleration.value) == text(&taint.value))
}
