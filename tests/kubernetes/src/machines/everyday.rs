//! Tests of routine events on simulated machines: memory pressure, node shutdown, and a deleted volume directory.

use super::*;

fn status(pod: &Pod) -> Value {
    serde_json::to_value(&pod.status).expect("a status is JSON")
}

fn is_failed(pod: &Pod) -> bool {
    status(pod)["phase"] == "Failed"
}

impl Case {
    fn node(&self, name: &str) -> Value {
        let nodes: Api<Node> = Api::all(self.kubernetes.client());
        let node = self.kubernetes.must(async move { nodes.get(name).await });
        serde_json::to_value(node).expect("a node is JSON")
    }

    fn await_taint(&self, host: &str, key: &str, is_there: bool) {
        until(&format!("the taint {key} of {host} to be there: {is_there}"), BOUND, || {
            let taints = self.node(host)["spec"]["taints"].clone();
            let any = taints.as_array().is_some_and(|taints| taints.iter().any(|taint| taint["key"] == key));
            if any == is_there { Ok(()) } else { Err(taints.to_string()) }
        });
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_pod_evicted_for_memory_stays_failed_and_its_node_takes_no_others_for_a_while() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.claim("data", CLASS_LOCAL);
    case.create::<Pod>(idle_pod("one", "a", Some("data")));
    let host = node_of(&case.await_pod("one", "to be ready", is_ready));
    case.kubernetes.evict_for_memory(NAMESPACE, "one");
    let failed = status(&case.await_pod("one", "to have failed", is_failed));
    assert_eq!(failed["reason"], "Evicted");
    let message = failed["message"].as_str().unwrap_or_default();
    assert!(message.starts_with("The node was low on resource: memory. "), "{message}");
    let pod = case.pod("one").expect("it stays");
    assert_eq!((condition(&pod, "Ready").0, condition(&pod, "DisruptionTarget").0), ("False", "True"));
    assert!(case.kubernetes.pids(NAMESPACE, "one").is_empty());
    case.await_taint(&host, "node.kubernetes.io/memory-pressure", true);
    assert_eq!(case.node_ready(&host).as_deref(), Some("True"));
    case.await_taint(&host, "node.kubernetes.io/memory-pressure", false);

    // A failed pod is deleted immediately, which frees its claim for the next pod.
    case.delete("one");
    assert!(case.pod("one").is_none(), "there is nothing to wait for");
    case.create::<Pod>(idle_pod("one", "a", Some("data")));
    assert_eq!(node_of(&case.await_pod("one", "to be ready", is_ready)), host);
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_machine_that_shuts_down_fails_its_pods_refuses_others_and_comes_back_without_them() {
    if !inside() {
        return;
    }
    // A long toleration lets the test inspect the pods before the controller evicts them from the unready node.
    let case = Case::with(Parameters { toleration: Duration::from_secs(300), ..Parameters::default() });
    let mut slow = idle_pod("slow", "a", None);
    slow["spec"]["terminationGracePeriodSeconds"] = json!(30);
    case.create::<Pod>(slow);
    let host = node_of(&case.await_pod("slow", "to be ready", is_ready));
    let mut quick = idle_pod("quick", "a", None);
    quick["spec"]["nodeName"] = json!(host);
    case.create::<Pod>(quick);
    case.await_pod("quick", "to be ready", is_ready);

    // A frozen process cannot handle SIGTERM, so the shutdown waits for it.
    case.kubernetes.freeze(NAMESPACE, "slow", true);
    case.kubernetes.shut_down(&host);
    case.await_node(&host, "False");
    case.await_taint(&host, "node.kubernetes.io/not-ready", true);
    let quick = status(&case.await_pod("quick", "to have failed", is_failed));
    assert_eq!(quick["reason"], "Terminated");
    assert_eq!(quick["message"], "Pod was terminated in response to imminent node shutdown.");
    let mut late = idle_pod("late", "a", None);
    late["spec"]["nodeName"] = json!(host);
    case.create::<Pod>(late);
    let late = status(&case.await_pod("late", "to be refused", is_failed));
    assert_eq!(late["reason"], "NodeShutdown");
    assert_eq!(status(&case.pod("slow").expect("it is there"))["phase"], "Running");
    case.kubernetes.freeze(NAMESPACE, "slow", false);
    case.await_pod("slow", "to have failed", is_failed);
    case.kubernetes.await_off(&host);
    case.await_node(&host, "Unknown");

    case.kubernetes.restore(&host);
    case.await_node(&host, "True");
    let mut next = idle_pod("next", "a", None);
    next["spec"]["nodeName"] = json!(host);
    case.create::<Pod>(next);
    case.await_pod("next", "to be ready", is_ready);
    for name in ["slow", "quick", "late"] {
        assert!(case.pod(name).is_some_and(|pod| is_failed(&pod)), "{name} stays as it was");
        assert!(case.kubernetes.pids(NAMESPACE, name).is_empty());
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_pod_whose_folder_is_gone_waits_for_it_and_one_event_counts_the_tries() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.claim("data", CLASS_LOCAL);
    case.create::<Pod>(idle_pod("one", "a", Some("data")));
    case.await_pod("one", "to be ready", is_ready);
    case.delete("one");
    case.await_gone("one");
    let (folder, volume) = (case.kubernetes.folder(NAMESPACE, "data"), case.volume("data").name_any());
    case.kubernetes.remove_folder(NAMESPACE, "data");

    case.create::<Pod>(idle_pod("two", "a", Some("data")));
    let event =
        until("the event to be counted", BOUND, || match case.events("two", "FailedMount").as_slice() {
            [event] if event.count >= Some(3) => Ok(event.clone()),
            events => Err(format!("{events:?}")),
        });
    let message = format!(
        "MountVolume.NewMounter initialization failed for volume \"{volume}\" : path \"{}\" does not exist",
        folder.display()
    );
    assert_eq!(event.message, Some(message));
    let pod = case.pod("two").expect("the pod");
    assert_eq!(status(&pod)["phase"], "Pending");
    assert_eq!(container(&pod)["state"], json!({"waiting": {"reason": "ContainerCreating"}}));

    std::fs::create_dir(&folder).expect("the folder can be made");
    case.await_pod("two", "to be ready", is_ready);
    // Removing the directory of a running pod kills its processes, and they cannot restart.
    case.kubernetes.remove_folder(NAMESPACE, "data");
    case.await_pod("two", "to back off", |pod| !is_ready(pod) && container(pod)["restartCount"] != 0);
}
