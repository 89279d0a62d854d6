//! Controls the autopilot, which rebuilds the replicas of lost nodes unless it is paused or an external operator holds
//! the lease.

use super::Cluster;
use crate::Error;
use api::LeaseRequest;
use cluster_core::state::Command;
use cluster_node::Status;

const HOLDER_CHARS_MAX: usize = 60;

fn lease_command(LeaseRequest { holder, ttl_s }: LeaseRequest) -> Result<Command, Error> {
    if holder.is_empty() || holder.chars().count() > HOLDER_CHARS_MAX || holder.contains(char::is_control) {
        return Err(Error::Invalid(format!(
            "the name of a lease holder must have 1 to {HOLDER_CHARS_MAX} printable characters"
        )));
    }
    Ok(Command::HoldLease { holder, ttl_ms: ttl_s.saturating_mul(1000) })
}

impl Cluster {
    pub fn autopilot(&self) -> api::Autopilot {
        describe(&self.env.cluster.status())
    }

    pub async fn pause_autopilot(
        &self,
        command_id: Option<&[u8]>,
        paused: bool,
    ) -> Result<api::Autopilot, Error> {
        self.env.cluster.propose_once(command_id, Command::PauseAutopilot { paused }).await?;
        Ok(self.autopilot())
    }

    pub async fn hold_lease(
        &self,
        command_id: Option<&[u8]>,
        lease: LeaseRequest,
    ) -> Result<api::Autopilot, Error> {
        self.env.cluster.propose_once(command_id, lease_command(lease)?).await?;
        Ok(self.autopilot())
    }
}

/// Returns the autopilot's state in API form. The cluster status includes it too.
pub fn describe(status: &Status) -> api::Autopilot {
    let lease = status.view.lease.as_ref();
    let held = &status.outlook.held;
    api::Autopilot {
        paused: status.view.autopilot_paused,
        lease: lease.map(|(holder, ttl_ms)| api::Lease { holder: holder.clone(), ttl_s: ttl_ms / 1000 }),
        held: (!held.is_empty()).then(|| held.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_has_a_holder_that_can_be_shown() {
        let hold = |holder: &str, ttl_s| lease_command(LeaseRequest { holder: holder.into(), ttl_s });
        let asked = hold("operator/0", 30).unwrap();
        assert_eq!(asked, Command::HoldLease { holder: "operator/0".into(), ttl_ms: 30_000 });
        for holder in ["", "a\u{1b}[2J", &"é".repeat(HOLDER_CHARS_MAX + 1)] {
            assert!(hold(holder, 30).unwrap_err().to_string().contains("printable"), "{holder:?}");
        }
    }
}
