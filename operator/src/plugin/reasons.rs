//! Suggested fixes for deferrals.

/// Returns the suggested fix for a deferral [reason](crate::plan::Reason). `about` names the affected instance, group
/// or cluster.
pub fn way_out(reason: &str, about: &str) -> Option<String> {
    let text = match reason {
        "Grace" => {
            format!("it passes; if you know that the instance is lost: kubectl sarsen replace {about}")
        }
        "Starting" => format!("it passes, mostly; what the pod says: kubectl sarsen why {about}"),
        "Manual" => format!("bring the machine back, or: kubectl sarsen replace {about}"),
        reason => always(reason)?.to_owned(),
    };
    Some(text)
}

fn always(reason: &str) -> Option<&'static str> {
    Some(match reason {
        "Busy" => "it passes",
        "Paused" => {
            "set spec.paused and spec.rollout.paused to false, and take off the annotation sarsen.dev/pause"
        }
        "Off" => "set spec.failurePolicy.mode to Automatic or Manual",
        "NoCapacity" => "add a machine to the zone, or make room",
        "DatabaseSilent" => "bring machines back with their disks, and look at the pods that do not run",
        "LeaseHeld" => {
            "it passes within a minute; if not, look for a second operator, which `sarsen status` names"
        }
        "QuorumLost" => "bring one of the machines back, with its disk",
        "TooManyAway" => "find out what connects the machines that are away",
        "ZoneAway" => "bring the zone back, or wait for spec.failurePolicy.zoneLossGrace",
        "NetworkVolume" => {
            "switch the old machine off for good, and taint it with node.kubernetes.io/out-of-service"
        }
        "RolloutStuck" => "look at the changed pod, and correct the specification",
        "Refused" => "do what the message says, such as a larger quota; it is asked for again by itself",
        "Drill" => "it passes; to end it, delete the drill",
        "SpecInvalid" => "correct the specification",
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
            assert!(way_out(reason, "metrics-a-1").is_some(), "{reason}");
        }
    }
}
