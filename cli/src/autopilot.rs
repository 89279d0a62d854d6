//! `sarsen cluster autopilot …`: shows, pauses and resumes the automatic healing of lost nodes.

use crate::args::{AutopilotCommand, Remote};
use crate::output::{Output, print_json, read};
use crate::{http, node_names};
use serde_json::json;

const PATH: &str = "/api/v1/admin/cluster/autopilot";

pub fn run(command: &AutopilotCommand) -> anyhow::Result<()> {
    let pause = |remote: &Remote, paused: bool| {
        http::send("POST", &remote.url, PATH, &[], Some(&json!(api::PauseRequest { paused })))
    };
    let (remote, answer) = match command {
        AutopilotCommand::Status(remote) => (remote, http::get(&remote.url, PATH, &[])?),
        AutopilotCommand::Pause(remote) => (remote, pause(remote, true)?),
        AutopilotCommand::Resume(remote) => (remote, pause(remote, false)?),
    };
    if remote.output == Output::Json {
        return print_json(&answer);
    }
    let still = inactive_reasons(&read(&answer)?);
    if still.is_empty() {
        println!(
            "on: a node that is down or sick for longer than node_loss_grace is declared lost, and its copies are rebuilt on other nodes"
        );
        return Ok(());
    }
    let names = node_names::fetch_names(remote)?;
    still.iter().for_each(|why| println!("{}", node_names::shorten_ids(why, &names)));
    Ok(())
}

/// Returns the reasons why the autopilot will not declare nodes lost. Empty if it is active.
pub fn inactive_reasons(autopilot: &api::Autopilot) -> Vec<String> {
    let mut reasons = Vec::new();
    let held = autopilot.held.as_ref();
    let paused = autopilot.paused;
    if let Some(held) = held {
        reasons.push(format!(
            "a node has been away or sick for longer than node_loss_grace, and its copies are not made elsewhere: {held}"
        ));
    } else if paused {
        reasons.push(
            "paused: no node is declared lost, however long it is down; resume with `sarsen cluster autopilot resume`"
                .to_owned(),
        );
    }
    // Automatic healing can be blocked by both a pause and an external lease holder. The node's explanation (`held`)
    // then names only the pause, so report the lease too.
    if let Some(lease) = autopilot.lease.as_ref().filter(|_| held.is_none() || paused) {
        let api::Lease { holder, ttl_s } = lease;
        reasons.push(format!(
            "stands by: {holder} holds the lease and heals this cluster; the lease expires {ttl_s} s after its last renewal"
        ));
    }
    reasons
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn it_says_why_it_does_nothing_and_nothing_when_it_would() {
        let lease = json!({ "holder": "operator", "ttl_s": 30 });
        let told = |paused: bool, lease: &Value, held: Option<&str>| {
            inactive_reasons(&read(&json!({ "paused": paused, "lease": lease, "held": held })).unwrap())
                .join("\n")
        };
        assert_eq!(told(false, &Value::Null, None), "");
        // Older nodes send no autopilot status, which deserializes to the default value.
        assert_eq!(inactive_reasons(&api::Autopilot::default()), [""; 0]);
        insta::assert_snapshot!(told(true, &lease, None), @r"
        paused: no node is declared lost, however long it is down; resume with `sarsen cluster autopilot resume`
        stands by: operator holds the lease and heals this cluster; the lease expires 30 s after its last renewal
        ");
        insta::assert_snapshot!(told(false, &lease, Some("operator holds the lease")), @"a node has been away or sick for longer than node_loss_grace, and its copies are not made elsewhere: operator holds the lease");
    }
}
