//! Starts cluster operations and reports their progress.
//!
//! Every operation is a job ([`cluster_core::jobs`]). Once committed, it runs independently of the client. A change first
//! catches up with the control plane, so that it is not validated against a stale view.

use super::Cluster;
use crate::Error;
use api::{OperationRequest, Throttle};
use cluster_core::health::Problem;
use cluster_core::jobs::{Job, Kind as Operation, Outlook, Preview, Stage, Step};
use cluster_core::placement::{NodeId, Resource};
use cluster_core::state::{Command, Outcome};
use cluster_core::usage::Fullest;
use cluster_core::view::{Health, Peer, View};
use cluster_node::Status;

/// Maximum number of finished jobs in the cluster status.
const FINISHED_SHOWN_MAX: usize = 8;
/// Maximum length of a requester's name, in characters. Longer names are truncated.
const BY_CHARS_MAX: usize = 60;

impl Cluster {
    /// Returns the moves that an operation such as `drain` would make.
    pub async fn plan_operation(
        &self,
        operation: &str,
        request: &OperationRequest,
    ) -> Result<api::Plan, Error> {
        let view = self.env.cluster.view();
        let (kind, _, preview) = self.preview(&view, operation, request).await?;
        let limit = view.move_bytes_per_second.unwrap_or(self.env.cluster.copying_limit());
        Ok(plan(&self.env.cluster.status(), view.epoch(), limit, &kind, &preview))
    }

    pub async fn start_operation(
        &self,
        command_id: Option<&[u8]>,
        operation: &str,
        request: &OperationRequest,
    ) -> Result<api::JobAnswer, Error> {
        self.env.cluster.catch_up().await?;
        let (kind, lost, Preview { copies, bytes, shortfall, shortage, .. }) =
            self.preview(&self.env.cluster.view(), operation, request).await?;
        let by = request.by.as_deref().unwrap_or("http").chars().take(BY_CHARS_MAX).collect();
        let (epoch, at_ms) = (request.epoch, self.now_ms());
        let command = Command::StartJob { kind, lost, epoch, at_ms, by, copies, bytes };
        let mut answer = self.propose_job(command_id, command).await?;
        // The leader has not yet reported on a new job.
        if let Some(job) = answer.job.as_mut() {
            let view = self.env.cluster.view();
            let hindrance = kind.coming().and_then(|node| {
                let peer = view.nodes.get(&node)?;
                let problem = if peer.health == Health::Down { Problem::Down } else { peer.sickness()? };
                Some(format!("node {node} ({}) {}", peer.address, problem.predicates().0))
            });
            let shortfall = shortfall.filter(|_| kind.empties().is_some() && !lost);
            let shortage = shortage.map(|shortage| format!("the cluster has {shortage}"));
            job.waits_for = shortfall.or(hindrance).or(shortage).or(job.waits_for.take());
        }
        Ok(answer)
    }

    /// Validates an operation. Returns it, whether its leaving node is lost, and its moves.
    async fn preview(
        &self,
        view: &View,
        operation: &str,
        request: &OperationRequest,
    ) -> Result<(Operation, bool, Preview), Error> {
        let kind = kind(view, operation, request)?;
        let lost = request.lost || matches!(kind, Operation::Heal(_));
        if lost {
            check_is_down(view, &kind)?;
        }
        Ok((kind, lost, self.env.cluster.preview(kind, lost).await?))
    }

    /// Limits the rate at which each node copies shards.
    pub async fn throttle(&self, command_id: Option<&[u8]>, throttle: &Throttle) -> Result<(), Error> {
        if throttle.bytes_per_second == Some(0) {
            let text = "a rate of 0 would stop all copying; pause the jobs instead (`sarsen jobs pause ID`)";
            return Err(Error::Invalid(text.to_owned()));
        }
        let bytes_per_second = throttle.bytes_per_second.unwrap_or(0);
        self.env.cluster.propose_once(command_id, Command::ThrottleMoves { bytes_per_second }).await?;
        Ok(())
    }

    pub async fn jobs(&self) -> Vec<api::Job> {
        let status = self.newest_status().await;
        status
            .view
            .jobs
            .iter()
            .map(|(id, job)| describe_job(*id, job, &status.view, &status.outlook))
            .collect()
    }

    pub async fn job(&self, id: &str) -> Result<api::Job, Error> {
        let status = self.newest_status().await;
        let (id, job) = find_job(&status.view, id)?;
        Ok(describe_job(id, job, &status.view, &status.outlook))
    }

    /// Applies the step `pause`, `resume` or `cancel` to a job.
    pub async fn change_job(
        &self,
        command_id: Option<&[u8]>,
        id: &str,
        step: &str,
    ) -> Result<api::JobAnswer, Error> {
        let step = match step {
            "pause" => Step::Pause,
            "resume" => Step::Resume,
            "cancel" => Step::Cancel,
            _ => {
                return Err(Error::NotFound(format!(
                    "unknown job action {step:?}; expected pause, resume or cancel"
                )));
            }
        };
        self.env.cluster.catch_up().await?;
        let (id, revision) = find_job(&self.env.cluster.view(), id).map(|(id, job)| (id, job.revision))?;
        self.propose_job(command_id, Command::ChangeJob { id, revision, step, at_ms: self.now_ms() }).await
    }

    /// Proposes `command`, and returns the job that it started or changed.
    async fn propose_job(
        &self,
        command_id: Option<&[u8]>,
        command: Command,
    ) -> Result<api::JobAnswer, Error> {
        let Outcome::Record { id, .. } = self.env.cluster.propose_once(command_id, command).await? else {
            return Ok(api::JobAnswer::default());
        };
        let status = self.env.cluster.status();
        // If many jobs have finished, this job may already have been pruned.
        let job = status.view.jobs.get(&id).map(|job| describe_job(id, job, &status.view, &status.outlook));
        Ok(api::JobAnswer {
            job: Some(job.unwrap_or(api::Job { id, ..api::Job::default() })),
            warnings: Vec::new(),
        })
    }

    /// Returns the cluster status after trying to catch up. Does not wait if no leader is known.
    async fn newest_status(&self) -> Status {
        if self.env.cluster.view().leader.is_some() {
            // Without an answer from the leader, the local view is the best there is.
            let _ = self.env.cluster.catch_up().await;
        }
        self.env.cluster.status()
    }

    pub(super) fn now_ms(&self) -> u64 {
        u64::try_from(self.env.clock().now().0).unwrap_or(0)
    }
}

/// Returns an example of an operation's request, for error messages.
fn example(operation: &str) -> &'static str {
    match operation {
        "replace" => r#"{"old":"OLD-ID","new":"NEW-ID","dry_run":false,"lost":false,"epoch":null}"#,
        "rebalance" => r#"{"dry_run":false,"epoch":null}"#,
        "replication-factor" => r#"{"factor":3,"dry_run":false,"epoch":null}"#,
        "remove" => r#"{"node":"ID","dry_run":false,"lost":false,"epoch":null}"#,
        _ => r#"{"node":"ID","dry_run":false,"epoch":null}"#,
    }
}

fn kind(view: &View, operation: &str, request: &OperationRequest) -> Result<Operation, Error> {
    let node = |given: &Option<String>| match given {
        Some(given) => find(view, given),
        None => Err(Error::Invalid(format!("no node given; expected a body such as {}", example(operation)))),
    };
    let kind = match operation {
        "add" => Operation::Add(node(&request.node)?),
        "drain" => Operation::Drain(node(&request.node)?),
        "heal" => Operation::Heal(node(&request.node)?),
        "remove" => Operation::Remove(node(&request.node)?),
        "replace" => Operation::Replace { old: node(&request.old)?, new: node(&request.new)? },
        "rebalance" => Operation::Rebalance,
        "replication-factor" => {
            let to = request.factor.ok_or_else(|| {
                Error::Invalid(format!("no factor given; expected a body such as {}", example(operation)))
            })?;
            Operation::ReplicationFactor { from: view.replication_factor, to }
        }
        _ => {
            return Err(Error::NotFound(format!(
                "unknown operation {operation:?}; expected add, drain, heal, remove, replace, rebalance or replication-factor"
            )));
        }
    };
    let given = [
        ("node", request.node.is_some()),
        ("old", request.old.is_some()),
        ("new", request.new.is_some()),
        ("factor", request.factor.is_some()),
    ];
    let needed: &[&str] = match kind {
        Operation::Replace { .. } => &["old", "new"],
        Operation::ReplicationFactor { .. } => &["factor"],
        Operation::Rebalance => &[],
        _ => &["node"],
    };
    if let Some((name, _)) = given.iter().find(|(name, is_given)| *is_given && !needed.contains(name)) {
        return Err(Error::Invalid(format!(
            "invalid parameter {name:?}: `{operation}` takes {}",
            example(operation)
        )));
    }
    match request.lost && !matches!(kind, Operation::Remove(_) | Operation::Replace { .. }) {
        true => Err(Error::Invalid("only a node that is removed or replaced can be `lost`".to_owned())),
        false => Ok(kind),
    }
}

/// Resolves a node's id, a prefix of the id, one of its addresses (also as a URL), or its host. The match must be unique.
pub(super) fn find(view: &View, given: &str) -> Result<NodeId, Error> {
    let place = given.split_once("://").map_or(given, |(_, rest)| rest.trim_end_matches('/'));
    let is_at = |address: &str| {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        [address, host, host.trim_matches(['[', ']'])].iter().any(|name| name.eq_ignore_ascii_case(place))
    };
    let is_named = |id: &NodeId, addresses: &[&str]| {
        !place.is_empty() && (id.to_string().starts_with(given) || addresses.iter().copied().any(is_at))
    };
    let members = view.nodes.iter().filter(|(id, peer)| is_named(id, &[&peer.address, &peer.http_address]));
    let mut found: Vec<(&NodeId, &String)> = members.map(|(id, peer)| (id, &peer.address)).collect();
    // A retried request may name a node that has been removed since.
    if found.is_empty() {
        let gone = view.gone.iter().map(|(id, gone)| (id, &gone.address));
        found.extend(gone.filter(|(id, address)| is_named(id, &[address])));
    }
    let list = |nodes: &[(&NodeId, &String)]| {
        nodes.iter().map(|(id, address)| format!("{id} ({address})")).collect::<Vec<_>>().join(", ")
    };
    match found[..] {
        [(id, _)] => Ok(*id),
        [] => {
            let all: Vec<_> = view.nodes.iter().map(|(id, peer)| (id, &peer.address)).collect();
            Err(Error::NotFound(format!("there is no node {given:?}; there are {}", list(&all))))
        }
        _ => found.iter().map(|(id, _)| **id).find(|id| id.to_string() == given).ok_or_else(|| {
            Error::Invalid(format!(
                "{given:?} is ambiguous: it matches {}; give more of the id, or the address with its port",
                list(&found)
            ))
        }),
    }
}

/// Refuses to declare the leaving node lost unless it is down. A reachable node should hand over its replicas first,
/// which a sick one does when it is healed.
fn check_is_down(view: &View, kind: &Operation) -> Result<(), Error> {
    let Some(node) = kind.leaving() else { return Ok(()) };
    match view.nodes.get(&node) {
        Some(peer) if matches!(kind, Operation::Heal(_)) && peer.sickness().is_some() => Ok(()),
        Some(peer) if peer.health == Health::Suspect => Err(Error::Conflict(format!(
            "node {node} ({}) has been unreachable for only a few seconds; retry when `sarsen status` shows it as down",
            peer.address
        ))),
        Some(peer) if peer.health == Health::Up => Err(Error::Conflict(format!(
            "node {node} ({}) answers, so it cannot be declared lost: drain it, or remove or replace it without `lost`, so \
                 that its copies are taken over first; or stop the node first",
            peer.address
        ))),
        _ => Ok(()),
    }
}

fn find_job<'a>(view: &'a View, id: &str) -> Result<(u64, &'a Job), Error> {
    let found = id.parse().ok().and_then(|id| Some((id, view.jobs.get(&id)?)));
    found.ok_or_else(|| {
        let ids: Vec<String> = view.jobs.keys().map(ToString::to_string).collect();
        let there = if ids.is_empty() { "none yet".to_owned() } else { ids.join(", ") };
        Error::NotFound(format!("there is no job {id:?}; there are {there}"))
    })
}

/// Returns the active jobs and the most recent finished jobs, for the cluster status.
pub fn recent(status: &Status) -> Vec<api::Job> {
    let finished = status.view.jobs.values().filter(|job| !job.is_active()).count();
    let mut skip = finished.saturating_sub(FINISHED_SHOWN_MAX);
    let shown = status.view.jobs.iter().filter(|(_, job)| {
        let hidden = !job.is_active() && skip > 0;
        skip -= usize::from(hidden);
        !hidden
    });
    shown.map(|(id, job)| describe_job(*id, job, &status.view, &status.outlook)).collect()
}

/// Returns the total amount of copying that remains, for the cluster status.
pub fn remaining(status: &Status) -> api::Moves {
    let Outlook { copies, bytes, bytes_per_s, .. } = *status.outlook;
    let limit = status.view.move_bytes_per_second;
    let eta_s = (bytes_per_s > 0 && bytes > 0).then(|| bytes.div_ceil(bytes_per_s));
    let pace = known(bytes_per_s);
    api::Moves { copies, bytes, bytes_per_second: pace, eta_s, limit_bytes_per_second: limit }
}

/// Maps 0, which means unknown, to `None`.
fn known(number: u64) -> Option<u64> {
    (number > 0).then_some(number)
}

/// Returns the reasons why copies fail repeatedly.
pub(super) fn copy_failures(view: &View) -> impl Iterator<Item = String> {
    let failure =
        |peer: &Peer| Some(format!("{} {}; retrying", peer.address, peer.verdict.copy_failure.as_ref()?));
    view.nodes.values().filter_map(failure).take(Outlook::WAITS_MAX)
}

fn describe_job(id: u64, job: &Job, view: &View, outlook: &Outlook) -> api::Job {
    let active = job.is_active();
    let progress = outlook.of(id).filter(|_| active);
    let waits = progress.map_or("", |progress| progress.waits.as_str());
    let phase = match (&job.stage, waits) {
        (Stage::Running, "") if progress.is_some_and(|progress| progress.copies == 0) => "finishing",
        (Stage::Running, "") => "copying",
        (Stage::Running, _) => "waiting",
        (stage, _) => stage.word(),
    };
    let (copies_left, bytes_left) = progress.map(|progress| (progress.copies, progress.bytes)).unzip();
    let percent = match (&job.stage, progress) {
        (Stage::Done, _) => Some(100.0),
        (_, progress) => progress.map(|progress| f64::from(progress.permille) / 10.0),
    };
    let node = |node: Option<NodeId>| node.map(|node| node.to_string());
    let failed = match &job.stage {
        Stage::Failed(why) => Some(why.clone()),
        _ => None,
    };
    api::Job {
        id,
        kind: job.kind.word().to_owned(),
        what: job.kind.to_string(),
        leaving: node(job.kind.leaving()),
        coming: node(job.kind.coming()),
        state: api::JobState::from_word(job.stage.word()),
        phase: phase.to_owned(),
        percent,
        copies: job.copies.max(copies_left.unwrap_or(0)),
        copies_left,
        bytes: job.bytes.max(bytes_left.unwrap_or(0)),
        bytes_left,
        bytes_per_second: progress.and_then(|progress| known(progress.bytes_per_s)),
        eta_s: progress.filter(|_| job.stage == Stage::Running).and_then(|progress| progress.eta_s),
        waits_for: Some(waits.to_owned())
            .filter(|waits| !waits.is_empty())
            .or_else(|| progress.and(copy_failures(view).next())),
        error: failed,
        by: job.by.clone(),
        created_ms: job.created_ms,
        finished_ms: known(job.finished_ms),
        revision: job.revision,
    }
}

/// Converts an operation's preview to the API type, and estimates its duration.
fn plan(status: &Status, epoch: u64, limit: u64, kind: &Operation, preview: &Preview) -> api::Plan {
    let node = |node: Option<NodeId>| node.map(|node| node.to_string());
    let moves = preview.moves.iter().zip(1..).map(|(step, order)| api::PlannedMove {
        order,
        shard: step.shard.0,
        from: node(step.from),
        to: node(step.to),
        why: step.reason.to_string(),
        bytes: step.bytes,
        step: step.step as u64 + 1,
        live_copies: step.live,
    });
    let measured = status.outlook.bytes_per_s;
    let (expected_s, expected_by) = match preview.bytes {
        0 if preview.copies == 0 => (Some(0), api::Estimate::NothingIsCopied),
        0 => (None, api::Estimate::Unknown),
        bytes if measured > 0 => (Some(bytes.div_ceil(measured)), api::Estimate::Measured),
        _ if limit > 0 => (Some(preview.bytes_to_one.div_ceil(limit)), api::Estimate::Limit),
        _ => (None, api::Estimate::Unknown),
    };
    api::Plan {
        kind: kind.word().to_owned(),
        what: kind.to_string(),
        epoch: Some(epoch),
        moves: moves.collect(),
        copies: preview.copies,
        bytes: preview.bytes,
        fewest_live_copies: preview.fewest_live,
        expected_s,
        expected_by,
        limit_bytes_per_second: limit,
        other_moves: preview.others,
        stranded_shards: preview.stranded.iter().map(|shard| shard.0).collect(),
        shortfall: preview.shortfall.clone(),
        leaving: node(kind.leaving()),
        fullest: status.usage.fullest_with(&preview.held).map(|Fullest { node, resource, share }| {
            api::Fullest {
                node: node.to_string(),
                resource: match resource {
                    Resource::Disk => api::Resource::Disk,
                    Resource::Series => api::Resource::Series,
                },
                share,
            }
        }),
        warnings: Vec::from_iter(
            preview.shortage.as_ref().map(|shortage| format!("the job would wait, with {shortage}")),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_core::jobs::Progress;
    use cluster_core::placement::{Domain, Node, NodeState, Placement};
    use serde_json::{Value, json};
    use std::assert_matches;
    use std::num::NonZeroU32;

    /// Returns a view of three healthy nodes with the given ids.
    fn view(ids: [u128; 3]) -> View {
        let (capacity, state) = (NonZeroU32::MIN, NodeState::Up);
        let nodes = ids.map(|id| Node { id: NodeId(id), domain: Domain::default(), capacity, state });
        View::at_rest(1, nodes[0].id, &nodes, 3, Placement::empty(8).unwrap())
    }

    fn job_json(id: u64, job: &Job, outlook: &Outlook) -> Value {
        json!(describe_job(id, job, &view([1, 2, 3]), outlook))
    }

    #[test]
    fn failing_copy_is_reported_with_its_node() {
        let mut view = view([1, 2, 3]);
        view.nodes.get_mut(&NodeId(2)).unwrap().verdict.copy_failure = Some("cannot copy".to_owned());
        assert_eq!(Vec::from_iter(copy_failures(&view)), ["node-2:7421 cannot copy; retrying"]);
    }

    #[test]
    fn a_node_is_named_by_as_much_of_its_id_as_tells_it_from_others() {
        let view = view([0xabc1, 0xabc2, 0xabc]);
        assert_eq!(find(&view, "abc1").unwrap(), NodeId(0xabc1));
        assert_eq!(find(&view, "abc").unwrap(), NodeId(0xabc), "an id in full");
        for (given, is_ambiguous, words) in [
            ("ab", true, "give more of the id"),
            ("", false, "there are abc (node-abc:7421), abc1"),
            ("9", false, "no node \"9\""),
        ] {
            let error = find(&view, given).unwrap_err();
            assert_matches!(
                (&error, is_ambiguous),
                (Error::Invalid(_), true) | (Error::NotFound(_), false),
                "{error:?}"
            );
            assert!(error.to_string().contains(words), "{error:?}");
        }
    }

    #[test]
    fn a_node_is_named_by_an_address_or_a_host_that_is_unique() {
        let mut view = view([0xa1, 0xb2, 0xc3]);
        for (peer, (host, port)) in
            view.nodes.values_mut().zip([("db", 7420), ("db", 7430), ("[fd00::3]", 7420)])
        {
            (peer.address, peer.http_address) = (format!("{host}:{}", port + 1), format!("{host}:{port}"));
        }
        for given in ["db:7431", "DB:7430", "https://db:7430/"] {
            assert_eq!(find(&view, given).unwrap(), NodeId(0xb2), "{given}");
        }
        for given in ["[fd00::3]:7421", "[fd00::3]", "fd00::3"] {
            assert_eq!(find(&view, given).unwrap(), NodeId(0xc3), "{given}");
        }
        assert!(find(&view, "db").unwrap_err().to_string().contains("a1 (db:7421), b2 (db:7431); give"));
        for given in ["db:742", "http://"] {
            assert_matches!(find(&view, given), Err(Error::NotFound(_)), "{given}");
        }
        // One node's host is the prefix of another node's id.
        view.nodes.get_mut(&NodeId(0xc3)).unwrap().address = "a:7421".to_owned();
        assert_matches!(find(&view, "a"), Err(Error::Invalid(_)));
    }

    #[test]
    fn who_answers_is_not_lost() {
        let mut view = view([1, 2, 3]);
        view.nodes.get_mut(&NodeId(3)).unwrap().health = Health::Down;
        let error = check_is_down(&view, &Operation::Remove(NodeId(2))).unwrap_err();
        assert_matches!(error, Error::Conflict(_));
        assert!(check_is_down(&view, &Operation::Replace { old: NodeId(3), new: NodeId(2) }).is_ok());
        let request = OperationRequest { node: Some("2".into()), lost: true, ..OperationRequest::default() };
        assert!(kind(&view, "drain", &request).unwrap_err().to_string().contains("removed or replaced"));
        assert_eq!(kind(&view, "remove", &request).unwrap(), Operation::Remove(NodeId(2)));
        assert!(kind(&view, "rebalance", &request).unwrap_err().to_string().contains("parameter \"node\""));
        assert!(kind(&view, "replace", &request).unwrap_err().to_string().contains("OLD-ID"));
        assert_matches!(kind(&view, "explode", &request), Err(Error::NotFound(_)));
    }

    #[test]
    fn a_job_says_how_far_it_is_and_for_what_it_waits() {
        let by = "ada".to_owned();
        let kind = Operation::Drain(NodeId(2));
        let (copies, bytes) = (8, 800);
        let job = Job {
            revision: 1,
            kind,
            stage: Stage::Running,
            created_ms: 5,
            finished_ms: 0,
            by,
            copies,
            bytes,
        };
        let progress = Progress {
            id: 7,
            copies: 2,
            bytes: 200,
            permille: 750,
            bytes_per_s: 10,
            eta_s: Some(20),
            ..Progress::default()
        };
        let outlook = |waits: &str| Outlook {
            jobs: vec![Progress { waits: waits.into(), ..progress.clone() }],
            ..Outlook::default()
        };
        let goes_on = job_json(7, &job, &outlook(""));
        assert_eq!(
            (&goes_on["phase"], &goes_on["percent"], &goes_on["eta_s"]),
            (&json!("copying"), &json!(75.0), &json!(20))
        );
        assert_eq!(job_json(7, &job, &outlook("node 3"))["phase"], "waiting");
        // No leader has reported its progress yet.
        assert_eq!(job_json(8, &job, &outlook(""))["percent"], Value::Null);
        let paused = job_json(7, &Job { stage: Stage::Paused, ..job.clone() }, &outlook(""));
        assert_eq!((&paused["phase"], &paused["eta_s"]), (&json!("paused"), &Value::Null));
        let done = job_json(7, &Job { stage: Stage::Done, finished_ms: 9, ..job }, &outlook("node 3"));
        assert_eq!(
            (&done["phase"], &done["percent"], &done["waits_for"]),
            (&json!("done"), &json!(100.0), &Value::Null)
        );
    }
}
