//! Failures of machines, disks and zones. Each test must end, without manual work, with three equal replicas of every
//! shard and no acknowledged write lost.

use super::*;
use crate::nodes::Disk;
use tests::namespaces::inside;

/// Waits until every load has had `more` further writes acknowledged.
pub fn await_more_writes(loads: &[Load], more: i64) {
    let before: Vec<i64> = loads.iter().map(Load::acknowledged).collect();
    until("writes to go on", HEALED, || {
        let done = loads.iter().zip(&before).all(|(load, before)| load.acknowledged() >= before + more);
        if done { Ok(()) } else { Err("not yet".into()) }
    });
}

impl Case {
    /// Waits until an instance is fully replaced and its pod and claim are gone. Returns the time until the replacement
    /// was complete.
    pub fn await_replaced(&self, old: &str) -> Duration {
        let began = Instant::now();
        self.await_status(&format!("{old} to be replaced"), |status| {
            let begun = status["replacements"].as_array().is_some_and(|list| !list.is_empty());
            let gone = !self.pods().contains_key(old);
            gone && !begun && condition(status, "Ready") == "True" && self.is_whole().is_ok()
        });
        let took = began.elapsed();
        self.await_status(&format!("the claim of {old} to go"), |_| !self.claims().contains_key(old));
        took
    }

    /// Destroys an instance's machine and disk, and deletes its Node object.
    pub fn destroy(&self, instance: &str) {
        self.delete_machine(&self.machine(instance));
    }

    /// Returns the sorted pod names.
    fn members(&self) -> Vec<String> {
        self.pods().into_keys().collect()
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_machine_whose_node_object_is_deleted_is_replaced() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        case.destroy("db-b-1");
        case.report("node object deleted, machine lost", case.await_replaced("db-b-1"));
        await_more_writes(loads, 5);
    });
    assert_eq!(case.members(), ["db-a-1", "db-a-2", "db-b-2", "db-b-3", "db-c-1", "db-c-2"]);
    let events = case.events();
    for reason in ["InstanceSuspect", "ReplacementStarted", "ReplacementCommitted", "ReplacementCompleted"] {
        assert!(events.iter().any(|event| event == reason), "no {reason} in {events:?}");
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_machine_that_is_not_ready_is_replaced_when_the_others_do_not_hear_it_either() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        // A silent kubelet must not cause a replacement while the database process still works.
        let quiet = case.machine("db-c-1");
        case.kubernetes.cut_kubelet(&quiet);
        case.await_status("the pod not to be ready", |status| status["ready"] == "5/6");
        await_more_writes(loads, 40);
        assert!(case.pods().contains_key("db-c-1"), "{}", case.diagnostics());
        assert_eq!(case.pods().len(), 6, "{}", case.diagnostics());
        case.kubernetes.restore(&quiet);
        case.await_ready();
        let machine = case.machine("db-a-2");
        case.kubernetes.lose(&machine, Disk::Kept);
        case.report("machine silent, processes too", case.await_replaced("db-a-2"));
        // The machine returns with the disk of an instance that has been removed.
        case.kubernetes.restore(&machine);
        await_more_writes(loads, 5);
    });
    case.await_ready();
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn replaced_node_acknowledges_no_writes() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        let machine = case.machine("db-b-2");
        let address = case.kubernetes.address(NAMESPACE, "db-b-2").expect("the pod has an address");
        // Freeze the process on a machine that Kubernetes considers gone.
        case.kubernetes.freeze(NAMESPACE, "db-b-2", true);
        case.kubernetes.cut_kubelet(&machine);
        case.kubernetes.delete_node_object(&machine);
        case.report("zombie replaced", case.await_replaced("db-b-2"));
        assert!(!case.kubernetes.pids(NAMESPACE, "db-b-2").is_empty(), "the process must still run");
        // The process resumes and still believes that it is a member.
        case.kubernetes.freeze(NAMESPACE, "db-b-2", false);
        let zombie = Client::at(&format!("{address}:7420"));
        let body = tests::wire::v1::request(&loads[0].samples(loads[0].acknowledged() - 1)).snappy();
        let until_then = Instant::now() + Duration::from_secs(5);
        while Instant::now() < until_then {
            if let Ok(answer) = zombie.send("POST", "/api/v1/write", &[], &body) {
                assert_ne!(answer.status, 204, "the zombie has acknowledged a write");
            }
        }
        until("the zombie to end", HEALED, || match case.kubernetes.pids(NAMESPACE, "db-b-2").is_empty() {
            true => Ok(()),
            false => Err(case.kubernetes.output("db-b-2").lines().last().unwrap_or_default().to_owned()),
        });
        await_more_writes(loads, 5);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_disk_that_is_wiped_under_a_living_machine_is_replaced() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        case.kubernetes.kill_and_wipe(NAMESPACE, "db-c-2", "data-db-c-2");
        case.report("wiped disk", case.await_replaced("db-c-2"));
        await_more_writes(loads, 5);
    });
    let found = case.events();
    assert!(found.iter().any(|event| event == "ReplacementCompleted"), "{found:?}");
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn removed_instance_whose_pod_joins_again_is_cleaned_up() {
    if !inside() {
        return;
    }
    let case = Case::small();
    let witness = case.clients().remove(0);
    let member = || {
        let nodes = witness.get("/api/v1/status/cluster")?.json()["data"]["nodes"].take();
        let is_wiped = |node: &&Value| node["address"].as_str().is_some_and(|it| it.starts_with("db-c-1."));
        nodes.as_array().into_iter().flatten().find(is_wiped).cloned().ok_or(nodes.to_string())
    };
    let old = member().unwrap()["id"].take();

    // Without an operator, the pod is still there when its node is removed.
    case.kill_operator();
    case.kubernetes.kill_and_wipe(NAMESPACE, "db-c-1", "data-db-c-1");
    let removal = json!({"node": old, "lost": true}).to_string();
    until("the removal", HEALED, || {
        let answer = witness.send("POST", "/api/v1/admin/cluster/remove", &[], removal.as_bytes())?;
        (answer.status == 200).then_some(()).ok_or(answer.body)
    });
    until("a new node", HEALED, || (member()?["id"] != old).then_some(()).ok_or("the old one".into()));

    case.start_operator();
    case.await_replaced("db-c-1");
    assert_eq!(case.members(), ["db-a-1", "db-b-1", "db-c-2"]);
    assert!(member().is_err(), "the standby is still a member");
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_volume_whose_folder_is_gone_from_a_living_machine_is_named_and_replaced() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        case.kubernetes.remove_folder(NAMESPACE, "data-db-c-2");
        case.delete_pod("db-c-2");
        case.await_status("the volume to be named", |status| {
            message(status, "Degraded").starts_with("its volume is not on the machine: MountVolume")
        });
        case.report("folder of a volume gone", case.await_replaced("db-c-2"));
        await_more_writes(loads, 5);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_disk_that_fails_under_a_process_is_replaced() {
    if !inside() {
        return;
    }
    let case = Case::on(three_zones());
    let disks = ["b1", "b2", "b3"].map(|host| (host, case.kubernetes.device(host)));
    case.create(NAME, spec());
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        let machine = case.machine("db-b-2");
        let (_, disk) = disks.iter().find(|(host, _)| *host == machine).expect("it is in zone b");
        disk.fail();
        case.await_status("the disk to be the reason", |status| {
            message(status, "Degraded").starts_with("its disk has failed: ")
        });
        case.report("disk that fails", case.await_replaced("db-b-2"));
        await_more_writes(loads, 5);
    });
    let before = case.members();
    assert_eq!(before, ["db-a-1", "db-a-2", "db-b-1", "db-b-3", "db-c-1", "db-c-2"]);
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_newcomer_that_is_lost_while_it_gets_its_copies_is_replaced_too() {
    if !inside() {
        return;
    }
    let mut spec = spec();
    spec["groups"][0]["nodes"] = json!(1);
    let case = Case::with(spec);
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 50);
        case.destroy("db-a-1");
        let began = Instant::now();
        // Throttle the transfer so that the test can act while it runs.
        case.kubernetes.slow(NAMESPACE, "db-a-2", 256);
        case.await_status("the newcomer to get copies", |status| {
            let list = status["replacements"].as_array();
            list.is_some_and(|list| {
                list.iter().any(|one| one["new"] == "db-a-2" && one["step"] == "Bootstrapping")
            })
        });
        case.destroy("db-a-2");
        case.await_replaced("db-a-2");
        case.report("two machines one after the other", began.elapsed());
        await_more_writes(loads, 5);
    });
    assert_eq!(case.members(), ["db-a-3", "db-b-1", "db-b-2", "db-c-1", "db-c-2"]);
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn replacement_resumes_after_repeated_operator_kills() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        case.destroy("db-b-1");
        let began = Instant::now();
        let mut steps = Vec::new();
        // Kill the operator after every observable state change.
        while steps.len() < 20 && began.elapsed() < HEALED {
            let step = case.status()["replacements"][0]["step"].as_str().unwrap_or("none").to_owned();
            let claims: Vec<String> = case.claims().into_keys().collect();
            let state = format!("{step}; claims {claims:?}, pods {:?}", case.members());
            if steps.last() != Some(&state) {
                steps.push(state);
                case.restart_operator();
            }
            if claims.contains(&"db-b-3".into()) && !claims.contains(&"db-b-1".into()) {
                break;
            }
            thread::park_timeout(Duration::from_millis(50));
        }
        println!("an operator was killed at each of {} steps: {steps:#?}", steps.len());
        case.await_replaced("db-b-1");
        case.report("replacement by operators that are killed", began.elapsed());
        assert!(steps.len() >= 3, "{steps:?}");
    });
    assert_eq!(case.members(), ["db-a-1", "db-a-2", "db-b-2", "db-b-3", "db-c-1", "db-c-2"]);
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_zone_without_power_is_waited_for_heals_in_the_others_and_is_welcome_back() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    let before = case.claims().into_keys().collect::<Vec<_>>();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        case.kubernetes.power("b", false);
        let began = Instant::now();
        case.await_status("the outage to be reported", |status| {
            condition(status, "ReplacementBlocked") == "True"
        });
        // Two zones still have at least three nodes, so each shard gets three replicas again.
        case.await_status("copies to be made in the other zones", |_| {
            let status = |client: &Client| {
                client.get("/api/v1/status/cluster").ok().map(|answer| answer.json()["data"].clone())
            };
            case.clients().iter().filter_map(status).any(|status| status["shards"]["min_copies"] == 3)
        });
        case.report("zone lost, healed in the others", began.elapsed());
        assert_eq!(case.claims().into_keys().collect::<Vec<_>>(), before, "{}", case.diagnostics());
        await_more_writes(loads, 5);
        case.kubernetes.power("b", true);
        case.report("zone back", case.await_ready());
    });
    assert_eq!(case.claims().into_keys().collect::<Vec<_>>(), before, "{}", case.diagnostics());
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn rollout_continues_after_a_lost_instance_is_replaced() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        let began = Instant::now();
        case.change(json!({"image": "sarsen:2"}));
        case.await_status("the first pod to be changed", |status| status["groups"][0]["updated"] == 1);
        case.destroy("db-c-1");
        // The cluster is ready only after the whole rollout, which can outlast one timeout.
        for group in 0..3_usize {
            case.await_status("a group to be updated", |status| status["groups"][group]["updated"] == 2);
        }
        case.await_replaced("db-c-1");
        case.await_ready();
        case.report("rolling change with a loss in it", began.elapsed());
        await_more_writes(loads, 5);
    });
    for (name, pod) in case.pods() {
        let image = pod.spec.and_then(|spec| spec.containers[0].image.clone());
        assert_eq!(image.as_deref(), Some("sarsen:2"), "{name}");
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_machine_that_reboots_without_the_folder_of_its_volume_is_replaced() {
    if !inside() {
        return;
    }
    // The reboot must be shorter than the time after which Kubernetes evicts the pod.
    let case = Case::ready(Parameters { toleration: HEALED, ..Parameters::default() }, small_spec());
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        let (machine, uid) = (case.machine("db-b-1"), case.uids()["db-b-1"].clone());
        // Hold the replacement, to see the pod that shows the loss.
        case.change(json!({"failurePolicy": {"mode": "Manual"}}));
        case.kubernetes.lose(&machine, Disk::Kept);
        case.kubernetes.remove_folder(NAMESPACE, "data-db-b-1");
        case.kubernetes.restore(&machine);
        case.await_status("the volume to be named", |status| {
            message(status, "Degraded").starts_with("its volume is not on the machine: MountVolume")
        });
        let pod = case.object("Pod", "db-b-1");
        assert_eq!(pod["metadata"]["uid"], uid);
        assert_eq!(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 255);
        case.change(json!({"failurePolicy": {"mode": "Automatic"}}));
        case.await_replaced("db-b-1");
        await_more_writes(loads, 5);
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_machine_that_is_rebuilt_under_its_name_needs_no_spare() {
    if !inside() {
        return;
    }
    let zones = ["a", "b", "c"].map(|zone| (zone.to_owned(), 1)).to_vec();
    let case = Case::ready(Parameters { zones, ..Parameters::default() }, small_spec());
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        case.kubernetes.replace_machine("b1");
        case.report("machine rebuilt, no spare", case.await_replaced("db-b-1"));
        await_more_writes(loads, 5);
    });
    assert_eq!(case.machine("db-b-2"), "b1");
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn with_default_settings_a_lost_machine_is_replaced_after_a_minute() {
    if !inside() {
        return;
    }
    let mut spec = spec();
    spec.as_object_mut().expect("a spec").retain(|field, _| field != "failurePolicy" && field != "rollout");
    spec["config"] = json!({"limits": {"disk_free_min": "1MiB"}});
    let case = Case::ready(three_zones(), spec);
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        let began = Instant::now();
        case.destroy("db-b-1");
        case.await_status("the replacement to start", |_| case.claims().contains_key("db-b-3"));
        let waited = began.elapsed();
        assert!(waited >= Duration::from_secs(60), "the grace period was only {waited:?}");
        case.report("machine lost, default settings", waited + case.await_replaced("db-b-1"));
        await_more_writes(loads, 5);
    });
}
