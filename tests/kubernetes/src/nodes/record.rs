//! A kubelet's local state for a pod and its containers. It is kept on the host and does not need the API server.

use super::launch::{Facts, Trouble};
use super::network::Sandbox;
use super::probe::{KINDS, Kind, Tally};
use super::termination::Termination;
use super::world::is_over;
use k8s_openapi::api::core::v1::{Container as Spec, Pod};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

/// Maximum size of the log tail that is used when a process leaves no termination message.
const MESSAGE_BYTES_MAX: usize = 2048;
const MESSAGE_LINES_MAX: usize = 80;

/// The state of a pod on its host.
#[derive(Debug)]
pub struct Record {
    /// The pod object as last received from the API server.
    pub pod: Pod,
    /// The pod's configuration and volumes, once resolved.
    pub facts: Option<Facts>,
    pub sandbox: Option<Sandbox>,
    /// Containers by name.
    pub containers: BTreeMap<String, Container>,
    /// The error that prevents the pod from starting.
    pub trouble: Option<Trouble>,
    /// Set once the pod starts terminating.
    pub ending: Option<Ending>,
    /// Set if the kubelet itself has evicted, shut down or rejected the pod.
    pub termination: Option<Termination>,
    /// Whether the pod object has been removed from the API server.
    pub is_gone: bool,
    /// The status that was last sent.
    pub sent: Option<Value>,
    /// Whether a resolve or status request for the pod is in flight.
    pub is_talking: bool,
    /// Time of the next attempt to resolve `facts`.
    pub retry_at: Option<Instant>,
    /// Current backoff between failed attempts to resolve `facts`.
    pub delay: Duration,
}

/// The state of one container of a pod.
#[derive(Debug, Default)]
pub struct Container {
    pub process: Option<Process>,
    /// The exit of the most recent process, reported as `state.terminated`.
    pub end: Option<End>,
    /// The previous exit, reported as `lastState`.
    pub last: Option<End>,
    pub restarts: u32,
    /// The reason why the container is not running.
    pub waiting: Option<Trouble>,
    /// Earliest time of the next start.
    pub not_before: Option<Instant>,
    /// Restart backoff to apply after the next exit.
    pub delay: Duration,
    /// Whether the container is running and has passed its startup probe, if it has one.
    pub is_started: bool,
    /// Whether the container has started and passes its readiness probe, if it has one.
    pub is_ready: bool,
    pub probes: BTreeMap<Kind, Tally>,
}

/// The running process of a container.
#[derive(Debug)]
pub struct Process {
    /// Whether the process was killed for exceeding its memory limit.
    pub is_out_of_memory: bool,
    pub child: Child,
    /// Wall clock start time, for the pod status.
    pub started: Timestamp,
    /// Monotonic start time, for measuring the run time.
    pub since: Instant,
    /// File that receives stdout and stderr.
    pub log: PathBuf,
    /// File that receives the termination message.
    pub termination: PathBuf,
    pub image: String,
    /// The container's restart count at this start. Used to discard probe results of earlier processes.
    pub start: u32,
    /// Deadline for SIGKILL, set when SIGTERM is sent.
    pub kill_at: Option<Instant>,
}

/// The exit of a container process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    /// The exit code, or 128 plus the number of the signal that killed the process.
    pub code: i32,
    /// `Completed`, `Error`, or `Unknown` after a power loss.
    pub reason: String,
    /// The termination message.
    pub message: String,
    pub started: Timestamp,
    pub finished: Timestamp,
}

/// The progress of a pod's termination.
#[derive(Clone, Debug)]
pub struct Ending {
    /// End of the grace period, at which remaining processes are killed.
    pub deadline: Instant,
    /// Whether a preStop hook is running.
    pub is_hooked: bool,
    /// Whether SIGTERM has been sent.
    pub is_told: bool,
    /// Time of the next attempt to delete the pod object.
    pub remove_at: Option<Instant>,
}

impl Record {
    /// Creates the record of a pod that has not been started.
    pub fn new(pod: Pod) -> Record {
        let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        let containers = containers.map(|container| (container.name.clone(), Container::default())).collect();
        Record {
            pod,
            facts: None,
            sandbox: None,
            containers,
            trouble: None,
            ending: None,
            termination: None,
            is_gone: false,
            sent: None,
            is_talking: false,
            retry_at: None,
            delay: Duration::ZERO,
        }
    }

    /// Returns the specs of the pod's containers.
    pub fn specs(&self) -> Vec<Spec> {
        self.pod.spec.as_ref().map(|spec| spec.containers.clone()).unwrap_or_default()
    }

    /// Returns whether any container still has a process.
    pub fn is_running(&self) -> bool {
        self.containers.values().any(|container| container.process.is_some())
    }

    /// Returns the pod's effective termination grace period.
    pub fn grace(&self) -> Duration {
        let spec = self.pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
        let seconds = self.pod.metadata.deletion_grace_period_seconds.or(spec).unwrap_or(30);
        // Like the real kubelet, allow one second even if the grace period is zero.
        let own = Duration::from_secs(seconds.max(1).unsigned_abs());
        self.termination.as_ref().map_or(own, |termination| own.min(termination.grace))
    }

    /// Returns whether the pod must not run again. Its object may still exist for a long time.
    pub fn is_over(&self) -> bool {
        self.termination.is_some() || is_over(&self.pod)
    }

    /// Returns whether phase `Failed` has been reported to the API server.
    pub fn has_failed(&self) -> bool {
        self.sent.as_ref().is_some_and(|sent| sent["phase"] == "Failed")
    }

    /// Terminates the pod permanently. If it is already terminating, caps its deadline at the new grace period.
    pub fn terminate(&mut self, termination: Termination, now: Instant) {
        if let Some(ending) = &mut self.ending {
            ending.deadline = ending.deadline.min(now + termination.grace);
            for process in self.containers.values_mut().filter_map(|container| container.process.as_mut()) {
                process.kill_at = process.kill_at.map(|at| at.min(ending.deadline));
            }
        }
        self.termination = Some(termination);
    }

    /// Simulates a power loss: kills all processes and records their exit reason as unknown.
    pub fn lose_power(&mut self, now: Timestamp) {
        // The kubelet mounts the volumes again after the reboot.
        self.facts = None;
        // Restart the pod after the reboot, unless it was already reported as failed.
        if !self.has_failed() {
            (self.ending, self.termination, self.sent) = (None, None, None);
        }
        for container in self.containers.values_mut() {
            if let Some(mut process) = container.process.take() {
                // The process may have exited already.
                let _ = process.child.kill();
                let _ = process.child.wait();
                container.ended(End {
                    code: 255,
                    reason: "Unknown".into(),
                    message: String::new(),
                    started: process.started,
                    finished: now,
                });
            }
            container.not_before = None;
            container.delay = Duration::ZERO;
        }
    }
}

impl Container {
    /// Records that the container's process has started.
    pub fn began(&mut self, process: Process, spec: &Spec, now: Instant) {
        self.last = self.end.take().or(self.last.take());
        self.waiting = None;
        self.is_started = spec.startup_probe.is_none();
        self.is_ready = self.is_started && spec.readiness_probe.is_none();
        let probes = KINDS.into_iter().filter_map(|kind| Some((kind, Tally::new(kind.of(spec)?, now))));
        self.probes = probes.collect();
        self.process = Some(process);
    }

    /// Records that the container's process has exited.
    pub fn ended(&mut self, end: End) {
        self.end = Some(end);
        self.is_ready = false;
        self.is_started = false;
        self.probes.clear();
    }
}

impl End {
    /// Builds the exit record of a process, including its termination message.
    pub fn of(spec: &Spec, process: &Process, exit: ExitStatus, clock: Timestamp) -> End {
        let code = exit.code().unwrap_or_else(|| 128 + exit.signal().unwrap_or(0));
        let mut message = fs::read_to_string(&process.termination).unwrap_or_default();
        let falls_back = spec.termination_message_policy.as_deref() == Some("FallbackToLogsOnError");
        if message.is_empty() && falls_back && code != 0 {
            message = tail(&String::from_utf8_lossy(&fs::read(&process.log).unwrap_or_default()));
        }
        let reason = match code {
            _ if process.is_out_of_memory => "OOMKilled",
            0 => "Completed",
            _ => "Error",
        };
        End { code, reason: reason.into(), message, started: process.started, finished: clock }
    }
}

/// Returns the end of a log, within the size limits of a termination message.
fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().rev().take(MESSAGE_LINES_MAX).collect();
    let text = lines.into_iter().rev().collect::<Vec<_>>().join("\n");
    let mut from = text.len().saturating_sub(MESSAGE_BYTES_MAX);
    while !text.is_char_boundary(from) {
        from += 1;
    }
    text[from..].to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_of_a_log_fits_a_status_and_keeps_whole_letters() {
        assert_eq!(tail("one\ntwo\n"), "one\ntwo");
        let long = "ä\n".repeat(200);
        assert_eq!(tail(&long).lines().count(), MESSAGE_LINES_MAX);
        let wide = format!("x{}", "ä".repeat(MESSAGE_BYTES_MAX));
        let end = tail(&wide);
        assert!(end.len() <= MESSAGE_BYTES_MAX && end.chars().all(|letter| letter == 'ä'));
    }
}
