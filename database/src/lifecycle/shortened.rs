//! Warns about data that a change of the settings hides, while the change can still be undone.

use super::Retention;
use crate::namespace::{Config, Lifetimes, Namespace, Snapshot};
use crate::read::survey;
use api::{Problem, ProblemKind};
use common::setting::{self, Bytes, Setting};
use common::time::{millis, print_duration_ms, print_rfc3339};
use model::Timestamp;
use std::sync::Arc;
use std::time::Duration;
use storage::{Amount, Loss, LoweredLimits, Removal};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between counts of the hidden data, which read the disk.
const RECOUNT: Duration = Duration::from_secs(60);
/// Maximum number of namespaces whose hidden data is counted.
const NAMESPACES_MAX: usize = 10;
const PURGE: &str = "`sarsen ns purge` frees the space now";

/// Everything that the warning depends on, apart from time.
#[derive(Clone, PartialEq)]
pub(super) struct Causes {
    /// The namespaces that have changed lately.
    namespaces: Vec<Version>,
    former_retention_ms: Option<Option<i64>>,
    /// The former size limit, and the time before which data exceeds the new one.
    former_bytes: Option<(Option<u64>, Timestamp)>,
    cleaned: i64,
}

/// A namespace that is compared by identity. Holding it keeps a later version from getting the same address.
#[derive(Clone)]
struct Version(Arc<Namespace>);

impl PartialEq for Version {
    fn eq(&self, other: &Version) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Retention {
    /// Returns the warnings, unless they are outdated.
    pub(crate) fn hidden_data(&self) -> Vec<Problem> {
        let Some((causes, problems)) = self.warning.lock().clone() else { return Vec::new() };
        if Some(causes) == self.causes() { problems } else { Vec::new() }
    }

    /// Returns `None` if nothing has changed lately.
    fn causes(&self) -> Option<Causes> {
        let snapshot = self.catalog.snapshot();
        let lowered = self.env.engine.shortened();
        let changed =
            snapshot.namespaces.iter().filter(|one| !self.former(&snapshot, one, lowered).is_empty());
        let namespaces = Vec::from_iter(changed.cloned().map(Version));
        (!namespaces.is_empty() || lowered.is_some()).then(|| Causes {
            namespaces,
            former_retention_ms: lowered.and_then(|all| all.retention_ms).map(|limit| limit.was),
            former_bytes: lowered.and_then(|all| all.bytes).map(|limit| (limit.was, limit.before)),
            cleaned: self.env.engine.cleaned(),
        })
    }

    pub(crate) async fn count_hidden_samples(self: Arc<Self>) {
        let mut counted = (None, Duration::ZERO);
        loop {
            let causes = self.causes();
            if causes.is_some() && (causes != counted.0 || self.env.now() >= counted.1 + RECOUNT) {
                counted = (causes.clone(), self.env.now());
                let retention = self.clone();
                let problems = self.env.blocking("hidden samples", move || retention.describe_hidden()).await;
                *self.warning.lock() = causes.zip(problems.ok());
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the settings of a namespace during the grace period, oldest first, each with the running time that is left
    /// to return to it. After a restart, they may be unknown.
    fn former(
        &self,
        snapshot: &Snapshot,
        namespace: &Namespace,
        lowered: Option<LoweredLimits>,
    ) -> Vec<(Option<Config>, u64)> {
        let grace_ms = millis(self.env.settings().retention_grace).unsigned_abs();
        let running_ms = self.env.clock().running_ms();
        let mut former = namespace.tenant.former.lock();
        former.retain(|(_, until_ms)| until_ms.saturating_add(grace_ms) > running_ms);
        if !snapshot.has_several()
            && namespace.horizon.is_none()
            && namespace.config.retention_rules.is_empty()
            && namespace.config.rollups.is_empty()
        {
            // The storage keeps this history itself.
            let Some(lowered) = lowered.and_then(|all| all.retention_ms) else { return Vec::new() };
            let retention = lowered.was.map_or(setting::Retention::Forever, setting::Retention::Millis);
            return vec![(Some(Config { retention, ..namespace.config.clone() }), lowered.left_ms)];
        }
        let known = former
            .iter()
            .map(|(config, until_ms)| (Some(config.clone()), until_ms.saturating_add(grace_ms) - running_ms));
        let round = snapshot.view.details.round.as_ref().filter(|round| round.is_waiting(namespace.name()));
        let left_ms = round
            .map(|round| grace_ms.saturating_sub(round.ran_ms))
            .or_else(|| Some(lowered?.retention_ms?.left_ms));
        let is_unknown =
            former.is_empty() && namespace.tenant.predates_start.load(std::sync::atomic::Ordering::Relaxed);
        known.chain(left_ms.filter(|_| is_unknown).map(|left_ms| (None, left_ms))).collect()
    }

    /// Blocks.
    fn describe_hidden(&self) -> Vec<Problem> {
        let snapshot = self.catalog.snapshot();
        let lowered = self.env.engine.shortened();
        let describe = |one: &Arc<Namespace>| {
            self.former(&snapshot, one, lowered)
                .into_iter()
                .find_map(|(config, left_ms)| self.describe_change(one, config, left_ms))
        };
        let mut problems =
            Vec::from_iter(snapshot.namespaces.iter().filter_map(describe).take(NAMESPACES_MAX + 1));
        if let Some(last) = problems.get_mut(NAMESPACES_MAX) {
            *last = Problem::new(ProblemKind::RetentionShortened, "more namespaces have hidden data", PURGE);
        }

        problems.extend(lowered.and_then(|all| {
            let lowered = all.bytes?;
            let Amount { samples, oldest, .. } = self.env.engine.amount_before(lowered.before);
            let cause = format!(
                "`retention_bytes` was lowered: {samples} samples from {} on exceed it, and are removed for good after {} of running time",
                print_rfc3339(oldest?.0),
                print_minutes(lowered.left_ms),
            );
            let was = lowered.was.map_or("0".to_owned(), |was| Bytes(was).print());
            let fix = format!("setting it back to {was} keeps them; {PURGE}");
            Some(Problem::new(ProblemKind::RetentionShortened, cause, fix).with_reason("retention_bytes"))
        }));
        problems
    }

    fn describe_change(
        &self,
        namespace: &Namespace,
        former: Option<Config>,
        left_ms: u64,
    ) -> Option<Problem> {
        let name = namespace.name();
        let now_ms = self.env.clock().cut_off(Some(0))?;
        let lifetimes = namespace.lifetimes(Some(now_ms));
        let removal = match &former {
            Some(config) => {
                Lifetimes::at(name, config, namespace.horizon, Some(now_ms)).change_to(&lifetimes)
            }
            // This includes data that had expired before the change.
            None => Removal {
                before: Vec::from_iter(lifetimes.replaced_samples()),
                after: lifetimes.hidden(),
                horizon: namespace.horizon.unwrap_or(i64::MIN),
                ..Removal::default()
            },
        };
        let shards = self.env.shards_of(self.env.cluster.me());
        let losses = self.env.engine.measure(&removal, &shards, survey::ROWS_MAX / 10);
        let loss = Some(Loss::of_parts(losses.into_values(), shards.len()))
            .filter(|loss| loss.lost + loss.summaries > 0)?;
        let cause = if former.is_some() {
            "the retention was shortened"
        } else {
            "a retention was set or changed before the last start"
        };
        let undo = former.map_or("a longer retention".to_owned(), |config| {
            format!("`{}`", config.command_from(name, &namespace.config))
        });
        let cause = format!(
            "{cause}: `{name}` loses, on this node, {}. They are removed for good after {} of running time",
            survey::describe(name, &loss),
            print_minutes(left_ms)
        );
        let fix = format!("{undo} brings them back; {PURGE}");
        Some(Problem::new(ProblemKind::RetentionShortened, cause, fix).in_namespace(name))
    }
}

fn print_minutes(ms: u64) -> String {
    print_duration_ms(i64::try_from(ms / 60_000 * 60_000).unwrap_or(i64::MAX).max(60_000))
}
