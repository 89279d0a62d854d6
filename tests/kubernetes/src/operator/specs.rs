//! An invalid spec is rejected or reported with a suggested fix, and the running database is unaffected.

use super::*;
use tests::namespaces::inside;

#[test]
#[ignore = "needs root and kube-apiserver"]
fn invalid_spec_touches_no_pod_until_it_is_corrected() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    let pods = case.uids();
    let groups = spec()["groups"].as_array().expect("a list").clone();
    let with = |group: Value| json!({"groups": ([groups.clone(), vec![group]].concat())});

    // Errors that the API server rejects. Each message suggests a fix.
    for (change, said) in [
        (json!({"groups": [groups[0], groups[1]]}), "set its nodes to 0 first"),
        (
            json!({"groups": [groups[0], groups[1], {"name": "c", "nodes": 0, "topology": {"values": ["c"]}}]}),
            "add groups, or add nodes to empty groups",
        ),
        (json!({"storage": {"size": "100Mi"}}), "storage cannot shrink"),
        (json!({"replicationFactor": 5}), "fewer groups with nodes than replicationFactor"),
        (
            json!({"groups": [groups[0], groups[1], {"name": "c", "nodes": 2, "topology": {"values": ["a"]}}]}),
            "add a group with the new topology",
        ),
    ] {
        let refusal = case.try_change(change.clone()).expect_err(&change.to_string());
        assert!(refusal.starts_with("422: ") && refusal.contains(said), "{change}: {refusal}");
    }

    // Errors that only the operator can detect. Each change also sets a new image, which must not be rolled out.
    let fast = json!({"name": "d", "nodes": 1, "topology": {"values": ["a"]}, "storage": {"size": "1Gi", "storageClassName": "fast"}});
    let too_large = ["a", "b", "c"].map(|zone| {
        let (instance, machine) = (format!("db-{zone}-1"), case.machine(&format!("db-{zone}-1")));
        format!(
            "group {zone}: the volume of {instance} is on machine {machine}, which has 8Gi of memory, but each node requests 1Ti: lower spec.resources, \
             or replace the instance on another machine: kubectl annotate pvc data-{instance} sarsen.dev/replace=true"
        )
    });
    let too_large = too_large.join("; ");
    let listen = json!({"config": {"http_listen": "0.0.0.0:1"}});
    // A group must be scaled to zero before it is removed.
    let none = |mut group: Value| {
        group["nodes"] = json!(0);
        vec![with(group), json!({"groups": groups})]
    };
    for (mut change, corrections, said) in [
        (
            with(fast.clone()),
            none(fast),
            r#"group d: there is no storage class "fast"; there are local, local-retain, network, static"#,
        ),
        (json!({"resources": {"requests": {"memory": "1Ti"}}}), vec![json!({"resources": null})], &too_large),
        (
            listen,
            vec![json!({"config": {"http_listen": null}})],
            "spec.config.http_listen cannot be set: the operator sets it, since probes and services rely on it; remove it",
        ),
    ] {
        change["image"] = json!("sarsen:2");
        case.change(change);
        let status = case
            .await_status("the mistake to be reported", |status| condition(status, "SpecValid") == "False");
        assert_eq!(
            (&status["phase"], message(&status, "SpecValid").as_str()),
            (&json!("Invalid"), said),
            "{status:#}"
        );
        until("an Event to be there", HEALED, || match case.events().contains(&"SpecInvalid".into()) {
            true => Ok(()),
            false => Err(format!("{:?}", case.events())),
        });
        for mut correction in corrections {
            correction["image"] = json!("sarsen:1");
            case.change(correction);
        }
        case.await_status("the correction to be seen", |status| condition(status, "SpecValid") == "True");
    }
    case.await_ready();
    assert_eq!((case.uids(), case.deleted_pods()), (pods, vec![]), "no pod was touched");

    case.change(json!({"image": "sarsen:2"}));
    case.await_status("the new image to be everywhere", |status| {
        let is_new = |pod: &Pod| {
            pod.spec.as_ref().is_some_and(|spec| spec.containers[0].image.as_deref() == Some("sarsen:2"))
        };
        condition(status, "Ready") == "True" && case.pods().values().all(is_new)
    });
}
