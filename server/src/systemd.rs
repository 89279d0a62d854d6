//! Tells systemd how the node is, for a unit of `Type=notify`. Without systemd it does nothing.

pub use sd_notify::NotifyState::{Ready, Status, Stopping};

/// Sends these states. A failure is logged, since the node works without systemd.
pub fn notify(states: &[sd_notify::NotifyState]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "systemd cannot be reached at NOTIFY_SOCKET");
    }
}
