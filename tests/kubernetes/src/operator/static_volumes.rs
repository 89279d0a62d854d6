//! The smallest real installation: three machines with one static volume of 2 GiB each, no spare, and a DNS server that
//! caches.

use super::losses::await_more_writes;
use super::*;
use crate::nodes::device::Device;
use crate::nodes::{CLASS_STATIC, Disk};
use tests::namespaces::inside;

const INSTANCES: [&str; 3] = ["db-a-1", "db-b-1", "db-c-1"];

/// Starts to create the database, and returns it with the disks of the machines `a1`, `b1` and `c1`.
fn install() -> (Case, [Device; 3]) {
    let zones = ["a", "b", "c"].map(|zone| (zone.to_owned(), 1)).to_vec();
    let case = Case::on(Parameters { zones, dns_ttl: Duration::from_secs(20), ..Parameters::default() });
    let disks = ["a1", "b1", "c1"].map(|host| case.kubernetes.static_volume(host));
    let mut spec = small_spec();
    spec["storage"]["storageClassName"] = CLASS_STATIC.into();
    // The default reserve must fit the volume.
    spec["config"] = json!({"self_scrape_interval": "0", "repair_interval": "2s"});
    case.create(NAME, spec);
    (case, disks)
}

impl Case {
    /// Reboots the machine `b1`, and runs `meanwhile` while it is off.
    fn reboot(&self, meanwhile: impl FnOnce()) {
        self.kubernetes.lose("b1", Disk::Kept);
        meanwhile();
        self.kubernetes.restore("b1");
    }

    fn node_id(&self, instance: &str) -> String {
        self.claims()[instance].annotations()["sarsen.dev/node-id"].clone()
    }

    /// Waits until the cluster is ready and `so` holds, and asserts that the status raises no alarm meanwhile.
    fn await_quietly(&self, what: &str, so: impl Fn() -> bool) {
        self.await_status(what, |status| {
            let is_alarm = status["phase"] == "Unavailable"
                || status["replacements"].as_array().is_some_and(|list| !list.is_empty())
                || status.to_string().contains("accept-loss");
            assert!(!is_alarm, "{what}: {status:#}");
            condition(status, "Ready") == "True" && so()
        });
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn install_rollout_and_drain_raise_no_alarm() {
    if !inside() {
        return;
    }
    let (case, _disks) = install();
    case.await_quietly("the install", || true);
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        let before = case.uids();
        let is_new = |name: &str| case.uids().get(name).is_some_and(|uid| *uid != before[name]);
        case.change(json!({"image": "sarsen:2"}));
        case.await_quietly("the rollout", || INSTANCES.into_iter().all(is_new));

        let evicted = case.uids()["db-b-1"].clone();
        case.kubernetes.cordon("b1", true);
        until("an eviction", HEALED, || case.evict("db-b-1").map_err(|code| code.to_string()));
        case.await_status("a pending pod", |_| case.uids().get("db-b-1").is_some_and(|uid| *uid != evicted));
        case.kubernetes.cordon("b1", false);
        case.await_quietly("the drain", || case.clients().len() == 3 && case.is_whole().is_ok());
    });
    let warnings = case.own_events().filter(|event| event.type_.as_deref() == Some("Warning"));
    assert_eq!(Vec::from_iter(warnings.filter_map(|event| event.message)), [""; 0]);
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn unmounted_disk_serves_again_and_an_empty_one_is_refilled() {
    if !inside() {
        return;
    }
    let (case, [_a, disk, _c]) = install();
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        let first = case.node_id("db-b-1");
        case.reboot(|| disk.unmount());
        case.await_cause("kubectl -n default annotate pvc data-db-b-1 sarsen.dev/refill=true");
        case.await_status("the pod to make room", |_| case.events().contains(&"MachineVacated".into()));
        case.reboot(|| disk.mount());
        case.await_status("the instance to serve", |_| case.clients().len() == 3);
        case.report("disk mounted again", case.await_ready());
        assert_eq!(case.node_id("db-b-1"), first);

        case.reboot(|| {
            disk.unmount();
            disk.format();
            disk.mount();
        });
        let began = Instant::now();
        case.await_status("the refill", |_| case.events().contains(&"RefillCompleted".into()));
        case.report("empty disk", began.elapsed());
        assert_ne!(case.node_id("db-b-1"), first);
        case.await_ready();
        await_more_writes(loads, 5);
    });
    assert_eq!(Vec::from_iter(case.claims().into_keys()), INSTANCES);
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn pod_that_is_cut_off_or_dead_leaves_the_service() {
    if !inside() {
        return;
    }
    let (case, _disks) = install();
    case.await_ready();
    case.under_load(|loads| {
        await_more_writes(loads, 5);
        case.kubernetes.cut_off(NAMESPACE, "db-c-1", &INSTANCES[..2], true);
        let began = Instant::now();
        case.await_status("the pod to leave the Service", |_| case.clients().len() == 2);
        await_more_writes(loads, 5);
        case.report("cut off", began.elapsed());
        case.kubernetes.cut_off(NAMESPACE, "db-c-1", &INSTANCES[..2], false);
        case.await_ready();

        case.kubernetes.lose("b1", Disk::Kept);
        case.await_status("the gate to close", |_| {
            let pod = case.object("Pod", "db-b-1");
            [operator::api::names::GATE, "Ready"]
                .iter()
                .all(|kind| condition(&pod["status"], kind) == "False")
        });
        case.kubernetes.restore("b1");
        case.await_status("the pod to return", |_| case.clients().len() == 3);
        case.await_ready();
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn kill_for_memory_is_named_with_its_fix() {
    if !inside() {
        return;
    }
    let (case, _disks) = install();
    case.await_ready();
    case.await_status("the cause", |status| {
        case.kubernetes.kill_for_memory(NAMESPACE, "db-b-1");
        ["OOMKilled", "resources.limits.memory"].iter().all(|words| status.to_string().contains(words))
    });
    case.await_ready();
}
