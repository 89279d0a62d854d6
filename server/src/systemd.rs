//! Reports the node's state to systemd, for a `Type=notify` unit. Does nothing without systemd.

pub use sd_notify::NotifyState::{Ready, Status, Stopping};

/// Sends `states` to systemd. A failure is only logged, because the node works without systemd.
pub fn notify(states: &[sd_notify::NotifyState]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "systemd cannot be reached at NOTIFY_SOCKET");
    }
}
