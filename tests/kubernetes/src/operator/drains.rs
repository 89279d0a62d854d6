//! Draining Kubernetes nodes: pods are evicted one at a time, only when that is safe, and return with their data.

use super::*;
use kube::api::EvictParams;
use tests::namespaces::inside;

impl Case {
    /// Evicts a pod as `kubectl drain` does. Returns the HTTP status if the eviction is refused.
    pub fn evict(&self, name: &str) -> Result<(), u16> {
        self.request_eviction(name, PostParams::default())
    }

    fn request_eviction(&self, name: &str, post_options: PostParams) -> Result<(), u16> {
        let api: Api<Pod> = Api::namespaced(self.kubernetes.client(), NAMESPACE);
        let name = name.to_owned();
        let parameters = EvictParams { post_options, ..EvictParams::default() };
        match self.kubernetes.wait(async move { api.evict(&name, &parameters).await }) {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) => Err(status.code),
            Err(error) => panic!("the API server: {error}"),
        }
    }

    /// Destroys a machine in `zone`, and asserts that evictions are refused until its copies are rebuilt. Returns their
    /// number.
    fn request_evictions_during_replacement(&self, zone: &str) -> usize {
        let newcomer = format!("db-{zone}-3");
        self.destroy(&format!("db-{zone}-1"));
        // Throttle the transfer so that the test can act while it runs.
        self.kubernetes.slow(NAMESPACE, &newcomer, 512);
        self.await_status("copies to be made", |status| {
            status["replacements"].as_array().is_some_and(|list| {
                list.iter().any(|one| one["new"] == newcomer && one["step"] == "Bootstrapping")
            })
        });
        let mut refused = 0;
        // The disruption budget must block evictions while replicas are missing, even between two batches of moves.
        for name in ["db-a-2", "db-b-2", &newcomer, "db-c-2"].into_iter().cycle() {
            // The last request may be granted, and must not disturb what follows.
            let answer = self.request_eviction(name, PostParams { dry_run: true, ..PostParams::default() });
            if self.is_whole().is_ok() {
                break;
            }
            assert_eq!(answer, Err(429), "{name}: {}", self.diagnostics());
            refused += 1;
        }
        self.await_ready();
        refused
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn one_pod_at_a_time_is_evicted_and_a_cordoned_machine_is_waited_for() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    let uids = |case: &Case| {
        case.claims().into_iter().map(|(name, claim)| (name, claim.uid())).collect::<BTreeMap<_, _>>()
    };
    let (claims, pods) = (uids(&case), case.uids());
    case.under_load(|_| {
        until("an eviction to be allowed", HEALED, || case.evict("db-a-1").map_err(|code| code.to_string()));
        for other in ["db-a-2", "db-b-1"] {
            assert_eq!(case.evict(other), Err(429), "{other} while db-a-1 is away");
        }
        let back = case.await_status("the pod to come back", |status| {
            condition(status, "Ready") == "True"
                && case.uids().get("db-a-1").is_some_and(|uid| *uid != pods["db-a-1"])
        });
        assert_eq!(back["ready"], "6/6");
        case.await_ready();
        assert_eq!(uids(&case), claims, "with its claim");

        // Cordon first, as a drain does. The new pod cannot be scheduled, because its volume is on that machine.
        let machine = case.machine("db-b-1");
        case.kubernetes.cordon(&machine, true);
        until("an eviction to be allowed", HEALED, || case.evict("db-b-1").map_err(|code| code.to_string()));
        let way_out = format!(
            "db-b-1 waits for machine {machine}, which holds its volume and is cordoned: kubectl uncordon {machine}, or, if it does not come back, \
             kubectl annotate pvc data-db-b-1 sarsen.dev/replace=true"
        );
        case.await_status("the suggested fix", |status| status["message"] == way_out.as_str());
        assert_eq!(case.evict("db-c-1"), Err(429), "while db-b-1 is away");
        case.kubernetes.cordon(&machine, false);
        case.await_ready();
        assert_eq!(uids(&case), claims, "nothing was replaced");
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn no_machine_is_drained_while_copies_are_missing() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    let mut losses = 0;
    case.under_load(|loads| {
        losses::await_more_writes(loads, 50);
        let mut refused = 0;
        // On a busy machine, the copies may be made before enough evictions are requested. Another zone then follows.
        for zone in ["b", "a", "c"] {
            if refused < 4 {
                refused += case.request_evictions_during_replacement(zone);
                losses += 1;
            }
        }
        assert!(refused >= 4, "{refused} evictions were asked for");
        println!("{refused} evictions were refused while copies were missing");
    });
    let events = case.events();
    let completed = events.iter().filter(|reason| *reason == "ReplacementCompleted").count();
    assert_eq!(completed, losses, "{events:?}");
}
