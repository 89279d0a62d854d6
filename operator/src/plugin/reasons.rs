//! Suggested fixes for deferrals.

/// Returns the suggested fix for a deferral [reason](crate::plan::Reason). `about` names the affected instance, group
/// or cluster.
pub fn suggested_fix(reason: &str, about: &str) -> Option<String> {
    let text = match reason {
        "Grace" => {
            format!("wait, or if you know that the instance is lost: kubectl sarsen replace {about}")
        }
        "Starting" => format!("wait, or check the pod: kubectl sarsen why {about}"),
        "PodFailing" => format!("fix the cause in the message; for its Events: kubectl sarsen why {about}"),
        "Manual" => format!("bring the machine back, or: kubectl sarsen replace {about}"),
        reason => general_advice(reason)?.to_owned(),
    };
    Some(text)
}

fn general_advice(reason: &str) -> Option<&'static str> {
    Some(match reason {
        "Busy" => "wait",
        "Headroom" => "wait, or raise spec.groups[].nodes to add instances at once",
        "Paused" => {
            "set spec.paused and spec.rollout.paused to false, and remove the annotation sarsen.dev/pause"
        }
        "Off" => "set spec.failurePolicy.mode to Automatic or Manual",
        "NoCapacity" => "add a machine to the zone, or make room",
        "DatabaseSilent" => "bring machines back with their disks, and check the pods that are not running",
        "LeaseHeld" => "wait a minute, then look for a second operator, which `sarsen status` names",
        "QuorumLost" => {
            "bring one of the machines back, with its disk; if the disks are gone for good, run `kubectl sarsen accept-loss`"
        }
        "Impaired" => "fix the node in the message; for a full volume, raise spec.storage.size",
        "TooManyAway" => "look for a common cause, such as a network failure",
        "ZoneAway" => "bring the zone back, or wait for spec.failurePolicy.zoneLossGrace",
        "NetworkVolume" => {
            "shut the old machine down permanently, and taint it with node.kubernetes.io/out-of-service"
        }
        "RolloutStuck" => "correct the spec, or take the change back",
        "RestartBlocked" => "do as the message says, and do not delete the pod before",
        "Restoring" => "wait, unless the message says that the restore is incomplete",
        "Refused" => "fix the cause in the message, such as a quota; the request is retried automatically",
        "Drill" => "wait, or delete the drill to end it",
        "SpecInvalid" => "correct the spec",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_of_the_manual_has_a_way_out() {
        let manual = include_str!("../../../docs/reference/operator-status.md");
        let table = manual.split("### Reasons to wait").nth(1).expect("the table of reasons");
        let rows =
            table.split("\n\n").find(|part| part.starts_with("| reason")).expect("rows").lines().skip(2);
        let reasons: Vec<&str> = rows.filter_map(|row| row.split('`').nth(1)).collect();
        assert!(reasons.len() > 10, "{reasons:?}");
        for reason in reasons {
            assert!(suggested_fix(reason, "metrics-a-1").is_some(), "{reason}");
        }
    }
}
