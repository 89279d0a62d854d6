//! A simulated machine: its disk, its network link, and the kubelet logic that manages its pods.
//!
//! `step` checks processes and timers, starts and stops processes, and returns the requests to make as effects. It
//! makes no requests itself, so it keeps working when the kubelet is cut off from the API server.

use super::launch::{Facts, launch, termination_path};
use super::network::Network;
use super::parameters::Parameters;
use super::probe::{self, KINDS, Kind, Tally};
use super::process::Files;
use super::record::{Container, End, Ending, Process, Record};
use super::status;
use super::termination::Termination;
use super::world::is_over;
use ::tests::log::Log;
use ::tests::namespaces::attempt;
use k8s_openapi::api::core::v1::{Container as Spec, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Delay before retrying an operation that depends on another component.
const RETRY: Duration = Duration::from_secs(1);
/// Minimum time between SIGTERM and SIGKILL, even if the preStop hook used up the grace period.
const TERM_MIN: Duration = Duration::from_secs(2);
/// Extra time after the pods' grace period for a machine that is shutting down to report their final status.
const FINAL_STATUS_GRACE: Duration = Duration::from_secs(5);

/// The state of a kubelet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kubelet {
    Working,
    /// The kubelet cannot reach the API server. Its pods keep running.
    Silent,
    /// The machine is off.
    Off,
}

/// A graceful shutdown in progress. The pods terminate before the machine powers off.
#[derive(Debug)]
pub struct Shutdown {
    /// Deadline for powering off.
    pub off_at: Instant,
    /// Whether the node has been reported as not ready.
    pub is_told: bool,
}

/// A simulated machine.
#[derive(Debug)]
pub struct Host {
    /// The node name, which is also its hostname label.
    pub name: String,
    pub zone: String,
    /// Host number, starting at 1. It is the third octet of its pods' IP addresses.
    pub number: usize,
    /// Identifies the machine. It changes when the machine is replaced under the same name.
    pub machine_id: String,
    /// Directory for the host's local volumes and the kubelet's files.
    pub dir: PathBuf,
    pub kubelet: Kubelet,
    /// Whether the host is connected to the network.
    pub is_plugged: bool,
    /// Number of boots. The node registers once per boot.
    pub boot: u64,
    pub shutdown: Option<Shutdown>,
    /// The node reports memory pressure until this time.
    pub pressure_until: Option<Instant>,
    /// The host's pods, by uid.
    pub records: BTreeMap<String, Record>,
}

/// The external inputs of [`Host::step`].
pub struct Environment<'a> {
    /// Monotonic time.
    pub now: Instant,
    /// Wall clock time.
    pub clock: Timestamp,
    pub parameters: &'a Parameters,
    /// Path of the shared hosts file.
    pub hosts: &'a Path,
    pub logs: &'a Mutex<Vec<Log>>,
}

/// A request that the kubelet must make on behalf of [`Host::step`].
#[derive(Debug)]
pub enum Effect {
    /// Fetch the pod's ConfigMaps and Secrets, and prepare its volumes.
    Resolve(Pod),
    /// Update the pod's status.
    Report(Pod, Value),
    /// Delete the object of a pod that has terminated.
    Remove(Pod),
    /// Record an event for the pod, with this reason and message.
    Tell(Pod, &'static str, String),
    /// Probe a container.
    Ask {
        /// The pod's uid.
        uid: String,
        container: String,
        /// The container's restart count, which identifies the process being probed.
        start: u32,
        kind: Kind,
        /// `address:port`.
        address: String,
        path: String,
        /// Timeout for the request.
        bound: Duration,
    },
    /// Run the pod's preStop hooks.
    Hook {
        /// The pod's uid.
        uid: String,
        /// `address:port` and path of each request.
        requests: Vec<(String, String)>,
        /// Timeout for each request.
        bound: Duration,
    },
}

impl Host {
    /// Returns the directory of the host's local volumes.
    pub fn disk(&self) -> PathBuf {
        self.dir.join("disk")
    }

    /// Returns the scratch directory of a pod.
    pub fn scratch(&self, uid: &str) -> PathBuf {
        self.dir.join("pods").join(uid)
    }

    /// Returns the IP address that the host reports.
    pub fn ip(&self) -> String {
        format!("10.244.{}.1", self.number)
    }

    /// Returns whether the kubelet can reach the API server.
    pub fn is_connected(&self) -> bool {
        self.kubelet == Kubelet::Working && self.is_plugged
    }

    /// Returns whether the host reports memory pressure.
    pub fn is_under_pressure(&self, now: Instant) -> bool {
        self.pressure_until.is_some_and(|until| now < until)
    }

    /// Returns the reason for rejecting a new pod, or `None` to admit it.
    fn refusal(&self, pod: &Pod, now: Instant) -> Option<Termination> {
        let quality = pod.status.as_ref().and_then(|status| status.qos_class.as_deref());
        match &self.shutdown {
            Some(_) => Some(Termination::refused_by_shutdown()),
            None => (self.is_under_pressure(now) && quality == Some("BestEffort"))
                .then(Termination::refused_by_pressure),
        }
    }

    /// Updates the records from the API server's list of the pods bound to this host.
    pub fn hear(&mut self, pods: &[Arc<Pod>], now: Instant) {
        for record in self.records.values_mut() {
            record.is_gone = true;
        }
        for pod in pods {
            let uid = pod.uid().unwrap_or_default();
            match self.records.get_mut(&uid) {
                Some(record) => {
                    record.is_gone = false;
                    record.pod = Pod::clone(pod);
                }
                None if is_over(pod) && pod.metadata.deletion_timestamp.is_none() => {}
                None => {
                    let mut record = Record::new(Pod::clone(pod));
                    record.termination = self.refusal(pod, now);
                    self.records.insert(uid, record);
                }
            }
        }
    }

    /// Reconciles all of the host's pods once, and returns the requests to make.
    pub fn step(&mut self, network: &mut Network, around: &Environment) -> Vec<Effect> {
        if self.kubelet == Kubelet::Off {
            return vec![];
        }
        let (is_connected, is_plugged, ip) = (self.is_connected(), self.is_plugged, self.ip());
        let mut effects = vec![];
        let mut over = vec![];
        for (uid, record) in &mut self.records {
            let scratch = self.dir.join("pods").join(uid);
            reap(record, around);
            let is_deleted = record.pod.metadata.deletion_timestamp.is_some();
            if is_deleted || record.is_gone || record.is_over() {
                effects.extend(end(record, around));
                let status = (is_connected && !record.is_gone)
                    .then(|| status::report(record, &ip, around.clock))
                    .flatten();
                let is_told = status.is_none();
                if let Some(status) = status.filter(|_| !record.is_talking) {
                    record.is_talking = true;
                    effects.push(Effect::Report(record.pod.clone(), status));
                }
                if record.is_running() || record.ending.as_ref().is_some_and(|ending| ending.is_hooked) {
                    continue;
                }
                if let Some(sandbox) = record.sandbox.take()
                    && let Err(failure) = network.detach(&sandbox)
                {
                    eprintln!("{}: {failure}", self.name);
                }
                if record.is_gone {
                    // Leftover files are harmless.
                    let _ = fs::remove_dir_all(&scratch);
                    over.push(uid.clone());
                } else if is_deleted
                    && is_connected
                    && is_told
                    && let Some(ending) = &mut record.ending
                    && ending.remove_at.is_none_or(|at| around.now >= at)
                {
                    ending.remove_at = Some(around.now + RETRY);
                    effects.push(Effect::Remove(record.pod.clone()));
                }
                continue;
            }
            if record.facts.is_none() {
                let is_due = record.retry_at.is_none_or(|at| around.now >= at);
                if is_connected && is_due && !record.is_talking {
                    record.is_talking = true;
                    record.retry_at = Some(around.now + RETRY / 4);
                    effects.push(Effect::Resolve(record.pod.clone()));
                }
            } else if let Err(failure) = begin(record, self.number, is_plugged, &scratch, network, around) {
                record.trouble = Some(("CreatePodSandboxError".into(), failure));
            }
            // Skip probes while unplugged. A real kubelet could still reach its pods, but could not report the results.
            if is_plugged {
                effects.extend(ask(uid, record, around));
            }
            if is_connected
                && !record.is_talking
                && let Some(status) = status::report(record, &ip, around.clock)
            {
                record.is_talking = true;
                effects.push(Effect::Report(record.pod.clone(), status));
            }
        }
        for uid in over {
            self.records.remove(&uid);
        }
        if self
            .shutdown
            .as_ref()
            .is_some_and(|shutdown| around.now >= shutdown.off_at || self.is_done(shutdown))
        {
            self.power_off(network, around.clock);
        }
        effects
    }

    /// Starts a graceful shutdown. Pods get at most `grace` to terminate, and then the machine powers off.
    pub fn shut_down(&mut self, now: Instant, grace: Duration) {
        self.shutdown = Some(Shutdown { off_at: now + grace + FINAL_STATUS_GRACE, is_told: false });
        for record in self.records.values_mut().filter(|record| !record.is_over()) {
            record.terminate(Termination::shut_down(grace), now);
        }
    }

    /// Returns whether a shutdown is complete: all pods have stopped and, if the API server is reachable, are reported.
    fn is_done(&self, shutdown: &Shutdown) -> bool {
        let is_ended = |record: &Record| {
            !record.is_running() && !record.ending.as_ref().is_some_and(|ending| ending.is_hooked)
        };
        let is_told = |record: &Record| record.has_failed() || is_over(&record.pod) || record.is_gone;
        self.records.values().all(is_ended)
            && (!self.is_connected() || shutdown.is_told && self.records.values().all(is_told))
    }

    /// Handles a probe result. Results for an earlier process of the container are ignored.
    pub fn answered(&mut self, uid: &str, name: &str, start: u32, kind: Kind, is_good: bool, now: Instant) {
        let Some(record) = self.records.get_mut(uid) else { return };
        let (grace, specs) = (record.grace(), record.specs());
        let Some(spec) = specs.iter().find(|spec| spec.name == name) else { return };
        let Some(container) = record.containers.get_mut(name) else { return };
        let Some(process) = container.process.as_mut().filter(|process| process.start == start) else {
            return;
        };
        let Some(probe) = kind.of(spec) else { return };
        let Some(verdict) =
            container.probes.get_mut(&kind).and_then(|tally| tally.answer(is_good, probe, now))
        else {
            return;
        };
        match (kind, verdict) {
            (Kind::Readiness, verdict) => container.is_ready = verdict,
            (Kind::Startup, true) => {
                container.is_started = true;
                container.is_ready = spec.readiness_probe.is_none();
            }
            (Kind::Liveness, true) => {}
            (Kind::Startup | Kind::Liveness, false) => signal_stop(process, now + grace),
        }
    }

    /// Stops the machine immediately. Its disk is kept.
    pub fn power_off(&mut self, network: &mut Network, clock: Timestamp) {
        self.kubelet = Kubelet::Off;
        (self.shutdown, self.pressure_until) = (None, None);
        for record in self.records.values_mut() {
            record.lose_power(clock);
            if let Some(sandbox) = record.sandbox.take()
                && let Err(failure) = network.detach(&sandbox)
            {
                eprintln!("{}: {failure}", self.name);
            }
        }
    }
}

/// Kills processes that are past their deadline, records exits, and schedules restarts.
fn reap(record: &mut Record, around: &Environment) {
    let policy = record
        .pod
        .spec
        .as_ref()
        .and_then(|spec| spec.restart_policy.clone())
        .unwrap_or_else(|| "Always".into());
    let name = format!(
        "{}_{}({})",
        record.pod.name_any(),
        record.pod.namespace().unwrap_or_default(),
        record.pod.uid().unwrap_or_default()
    );
    let is_ending = record.ending.is_some();
    for spec in record.specs() {
        let Some(container) = record.containers.get_mut(&spec.name) else { continue };
        let Some(process) = &mut container.process else { continue };
        if process.kill_at.is_some_and(|at| around.now >= at) {
            // The process may have exited already.
            let _ = process.child.kill();
        }
        let Ok(Some(exit)) = process.child.try_wait() else { continue };
        let end = End::of(&spec, process, exit, around.clock);
        let ran = around.now - process.since;
        let may_restart = policy == "Always" || policy == "OnFailure" && end.code != 0;
        container.process = None;
        container.ended(end);
        if !may_restart || is_ending {
            continue;
        }
        if ran >= around.parameters.backoff_reset {
            container.delay = Duration::ZERO;
        }
        container.not_before = Some(around.now + container.delay);
        if !container.delay.is_zero() {
            let message = format!(
                "back-off {:?} restarting failed container={} pod={name}",
                container.delay, spec.name
            );
            container.waiting = Some(("CrashLoopBackOff".into(), message));
            container.last = container.end.take();
        }
        container.delay =
            (container.delay * 2).clamp(around.parameters.backoff, around.parameters.backoff_max);
    }
}

fn signal_stop(process: &mut Process, deadline: Instant) {
    if process.kill_at.is_none() {
        process.kill_at = Some(deadline);
        // The process may have exited already, but its pid cannot be reused until it is reaped.
        let _ = attempt(&format!("kill -TERM {}", process.child.id()));
    }
}

/// Advances a pod's termination: preStop hooks, then SIGTERM, then SIGKILL.
fn end(record: &mut Record, around: &Environment) -> Vec<Effect> {
    let Some(ending) = &mut record.ending else {
        let grace = record.grace();
        let requests: Vec<(String, String)> = if record.is_running() { hooks(record) } else { vec![] };
        let is_hooked = !requests.is_empty();
        let deadline = around.now + grace;
        record.ending = Some(Ending { deadline, is_hooked, is_told: false, remove_at: None });
        let uid = record.pod.uid().unwrap_or_default();
        let hook = is_hooked.then_some(Effect::Hook { uid, requests, bound: grace });
        let event = record.termination.as_ref().and_then(|termination| {
            Some(Effect::Tell(record.pod.clone(), termination.reason, termination.note()?.into()))
        });
        return hook.into_iter().chain(event).collect();
    };
    ending.is_hooked &= around.now < ending.deadline;
    let is_told = std::mem::replace(&mut ending.is_told, !ending.is_hooked);
    if ending.is_told && !is_told {
        let deadline = ending.deadline.max(around.now + TERM_MIN);
        for container in record.containers.values_mut() {
            if let Some(process) = &mut container.process {
                signal_stop(process, deadline);
            }
        }
    }
    vec![]
}

fn hooks(record: &Record) -> Vec<(String, String)> {
    let Some(sandbox) = &record.sandbox else { return vec![] };
    let specs = record.specs();
    let hooks = specs.iter().filter_map(|spec| {
        let get = spec.lifecycle.as_ref()?.pre_stop.as_ref()?.http_get.as_ref()?;
        probe::target(get, spec, &sandbox.ip)
    });
    hooks.collect()
}

/// Starts the containers that are due to run, and stops those whose image has changed.
fn begin(
    record: &mut Record,
    host: usize,
    is_plugged: bool,
    scratch: &Path,
    network: &mut Network,
    around: &Environment,
) -> Result<(), String> {
    let policy = record.pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()).unwrap_or("Always");
    let is_to_start = |container: &Container| {
        let is_final = policy == "Never"
            || policy == "OnFailure" && container.end.as_ref().is_some_and(|end| end.code == 0);
        container.process.is_none()
            && !(is_final && container.end.is_some())
            && container.not_before.is_none_or(|at| around.now >= at)
    };
    let due: Vec<String> = record
        .containers
        .iter()
        .filter(|(_, container)| is_to_start(container))
        .map(|(name, _)| name.clone())
        .collect();
    let (grace, specs, pod) = (record.grace(), record.specs(), record.pod.clone());
    for spec in &specs {
        let Some(container) = record.containers.get_mut(&spec.name) else { continue };
        if let Some(process) = &mut container.process
            && Some(&process.image) != spec.image.as_ref()
        {
            signal_stop(process, around.now + grace);
        }
    }
    if due.is_empty() {
        return Ok(());
    }
    if record.sandbox.is_none() {
        record.sandbox = Some(network.attach(host, is_plugged)?);
    }
    record.trouble = None;
    let (Some(facts), Some(sandbox)) = (&mut record.facts, &record.sandbox) else { return Ok(()) };
    facts.pod_ip.clone_from(&sandbox.ip);
    for spec in specs.iter().filter(|spec| due.contains(&spec.name)) {
        let Some(container) = record.containers.get_mut(&spec.name) else { continue };
        if let Err((reason, message)) =
            start(&pod, spec, container, facts, &sandbox.namespace, scratch, around)
        {
            let is_known = container.waiting.as_ref().is_some_and(|(known, _)| known.contains("ImagePull"));
            container.waiting = Some(match reason.as_str() {
                "ErrImagePull" if is_known => {
                    let image = spec.image.as_deref().unwrap_or_default();
                    ("ImagePullBackOff".into(), format!("Back-off pulling image \"{image}\": {message}"))
                }
                _ => (reason, message),
            });
            container.not_before = Some(around.now + RETRY);
        }
    }
    Ok(())
}

fn start(
    pod: &Pod,
    spec: &Spec,
    container: &mut Container,
    facts: &Facts,
    namespace: &str,
    scratch: &Path,
    around: &Environment,
) -> Result<(), (String, String)> {
    let launch = launch(pod, spec, facts, &around.parameters.images)?;
    let is_again = container.end.is_some() || container.last.is_some();
    let start = container.restarts + u32::from(is_again);
    let own = |what: &str| scratch.join(format!("{}.{start}.{what}", spec.name));
    let files = Files {
        root: scratch.join(format!("{}.root", spec.name)),
        log: own("log"),
        termination: own("end"),
        script: own("sh"),
        hosts: around.hosts.into(),
    };
    let child = launch
        .start(namespace, &files, &termination_path(spec).to_string_lossy())
        .map_err(|error| ("RunContainerError".to_string(), error.to_string()))?;
    around.logs.lock().push(Log::open(&files.log).expect("the log was just created"));
    container.restarts = start;
    let process = Process {
        is_out_of_memory: false,
        child,
        started: around.clock,
        since: around.now,
        log: files.log,
        termination: files.termination,
        image: spec.image.clone().unwrap_or_default(),
        start,
        kill_at: None,
    };
    container.began(process, spec, around.now);
    Ok(())
}

/// Returns the probes that are due.
fn ask(uid: &str, record: &mut Record, around: &Environment) -> Vec<Effect> {
    let specs = record.specs();
    let Some(ip) = record.sandbox.as_ref().map(|sandbox| sandbox.ip.clone()) else { return vec![] };
    let mut effects = vec![];
    for spec in &specs {
        let Some(container) = record.containers.get_mut(&spec.name) else { continue };
        let Some(start) = container.process.as_ref().map(|process| process.start) else { continue };
        for kind in KINDS {
            let Some(probe) = kind.of(spec) else { continue };
            let request = probe.http_get.as_ref().and_then(|get| probe::target(get, spec, &ip));
            let Some((address, path)) = request else { continue };
            let is_its_time = (kind == Kind::Startup) != container.is_started;
            let tally = container.probes.entry(kind).or_insert_with(|| Tally::new(probe, around.now));
            if is_its_time && tally.ask(around.now) {
                effects.push(Effect::Ask {
                    uid: uid.into(),
                    container: spec.name.clone(),
                    start,
                    kind,
                    address,
                    path,
                    bound: probe::timeout(probe),
                });
            }
        }
    }
    effects
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn a_machine_that_lacks_memory_refuses_only_pods_that_ask_for_nothing() {
        let now = Instant::now();
        let mut host = Host {
            name: "a1".into(),
            zone: "a".into(),
            number: 1,
            machine_id: String::new(),
            dir: PathBuf::new(),
            kubelet: Kubelet::Working,
            is_plugged: true,
            boot: 1,
            shutdown: None,
            pressure_until: Some(now + RETRY),
            records: BTreeMap::new(),
        };
        let pod = |uid: &str, quality: &str| {
            let pod = json!({"metadata": {"uid": uid}, "spec": {"containers": []}, "status": {"qosClass": quality}});
            Arc::new(from_value(pod).expect("a pod"))
        };
        let mut pods = vec![pod("none", "BestEffort"), pod("some", "Burstable")];
        host.hear(&pods, now);
        pods.push(pod("later", "BestEffort"));
        host.hear(&pods, now + RETRY);
        let is_refused = |uid: &str| host.records[uid].termination.is_some();
        assert_eq!(["none", "some", "later"].map(is_refused), [true, false, false]);
    }
}
