//! Failure drills: the operator takes down a node and then a zone, and reports how the database coped.

use super::losses::await_more_writes;
use super::*;
use tests::manual::{Page, Terminal};
use tests::namespaces::inside;

/// Age of the first samples that the test loads write.
const DAY_MS: i64 = 86_400_000;

impl Case {
    fn drills(&self) -> Api<DynamicObject> {
        let kind = ApiResource::from_gvk_with_plural(
            &GroupVersionKind::gvk("sarsen.dev", "v1alpha1", "SarsenDrill"),
            "sarsendrills",
        );
        Api::namespaced_with(self.kubernetes.client(), NAMESPACE, &kind)
    }

    pub fn create_drill(&self, name: &str, spec: Value) {
        let object = json!({
            "apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenDrill", "metadata": {"name": name}, "spec": spec,
        });
        let object: DynamicObject = serde_json::from_value(object).expect("an object");
        let api = self.drills();
        self.kubernetes.must(async move { api.create(&PostParams::default(), &object).await });
    }

    fn drill(&self, name: &str) -> DynamicObject {
        let (api, name) = (self.drills(), name.to_owned());
        self.kubernetes.must(async move { api.get(&name).await })
    }

    /// Waits until a drill has passed and its finalizer is removed, and returns the report of its run.
    pub fn await_passed(&self, name: &str) -> Value {
        until(&format!("drill {name} to pass"), HEALED, || {
            let drill = self.drill(name);
            let status = &drill.data["status"];
            let result = status["runs"][0]["result"].as_str().unwrap_or("none");
            assert!(["none", "Running", "Passed"].contains(&result), "{status:#}\n{}", self.diagnostics());
            match condition(status, "Passed") == "True" && drill.finalizers().is_empty() {
                true => Ok(status["runs"][0].clone()),
                false => Err(format!("{status:#}\n{}", self.diagnostics())),
            }
        })
    }
}

/// Waits until the loads have written past the time range that a drill compares, so that the range no longer changes.
pub fn await_range_written(loads: &[Load]) {
    until("the range to be written", HEALED, || {
        let written = |load: &Load| load.start + (load.acknowledged() - 1) * load.step;
        match loads.iter().all(|load| written(load) > now_ms() - DAY_MS + 10_000) {
            true => Ok(()),
            false => Err("not yet".into()),
        }
    });
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn a_node_and_then_a_zone_are_lost_on_purpose_and_the_report_says_how_that_went() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    let check = json!({"age": "1d", "span": "1h"});
    case.under_load(|loads| {
        await_range_written(loads);
        // Run the manual's example, adapted to this database and to the range that has samples.
        let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/operate/drills.md"));
        case.kubernetes.control.kubeconfig(&terminal.path("kubeconfig"));
        terminal.fill("-n sarsen", format!("-n {NAMESPACE}"));
        terminal.fill("metrics", NAME);
        terminal.fill("lose: Node", format!("lose: Node, group: b, check: {check}"));
        terminal.run(page.through("apply"));
        let run = case.await_passed("first");
        terminal.run(page.rest());
        println!("REPORT drill of a node: {run:#}");
        assert_eq!((&run["instances"], &run["hadMajority"]), (&json!(["db-b-1"]), &json!(true)));
        assert!(run["secondsToSafety"].is_u64() && run["copiesMin"].as_u64() >= Some(2), "{run:#}");
        // A zero digest would mean that the drill compared no samples.
        assert_ne!(run["data"]["before"].as_str().expect("a digest"), "0".repeat(32));
        assert!(case.pods().contains_key("db-b-3") && !case.pods().contains_key("db-b-1"));

        case.await_ready();
        let before: Vec<String> = case.claims().into_keys().collect();
        case.create_drill(
            "zone",
            json!({"cluster": NAME, "lose": "Zone", "group": "c", "duration": "40s", "check": check}),
        );
        until("the zone to be away", HEALED, || {
            match case.pods().keys().any(|name| name.starts_with("db-c-")) {
                false => Ok(()),
                true => Err(case.diagnostics()),
            }
        });
        // A restarted operator resumes the drill once the old lease has expired.
        case.restart_operator();
        await_more_writes(loads, 5);
        let run = case.await_passed("zone");
        println!("REPORT drill of a zone: {run:#}");
        assert_eq!((&run["copiesMin"], &run["hadMajority"]), (&json!(2), &json!(true)));
        assert!(run["secondsToSafety"].as_u64() >= Some(40), "{run:#}");
        let after = case.claims();
        assert!(after.keys().all(|name| before.contains(name)), "nothing was replaced: {:?}", after.keys());
        assert!(after.values().all(|claim| !claim.annotations().contains_key("sarsen.dev/drill")));
    });
    case.await_ready();
}
