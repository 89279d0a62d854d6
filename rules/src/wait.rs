//! Decides whether a group waits for samples. It needs a known [`Cause`], and each cause gives one bounded wait.

use database::Arrivals;
use planted::plant;
use query::ast::{BinaryOp, Expr, Kind};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Minimum delay of a turn that counts as an outage.
pub const OUTAGE_MIN_MS: i64 = 30_000;
/// Maximum length of an outage that counts.
pub const OUTAGE_MAX_MS: i64 = 86_400_000;
/// Maximum time after an outage in which senders may still back off.
const BACKOFF_MAX_MS: i64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Outage,
    Refusal,
    Failover,
    Backlog,
    Silence,
    Input,
}

impl Cause {
    pub fn text(self) -> &'static str {
        match self {
            Cause::Outage => "the cluster was down",
            Cause::Refusal => "writes are refused",
            Cause::Failover => "a pair of senders fails over",
            Cause::Backlog => "a sender works off a backlog",
            Cause::Silence => "the namespace receives nothing",
            Cause::Input => "a rule that it reads has failed or is behind",
        }
    }
}

/// The reason why the input of a rule is incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    pub cause: Cause,
    pub since_ms: i64,
    /// Whether the input has no current samples at all.
    pub is_blind: bool,
}

/// The waits of one turn.
#[derive(Default)]
pub struct Waits {
    /// The wait of every rule that reads samples.
    pub namespace: Option<Wait>,
    /// The recorded metrics that lack an earlier turn.
    pub behind: BTreeSet<String>,
}

/// The knowledge from which the bounds of a group's waits follow.
#[derive(Default)]
pub struct Causes {
    /// The last time at which a turn was stored.
    served_ms: Option<i64>,
    /// The last time in which no turn could be stored. Every node finds the same from the gaps between checkpoints.
    outage: Option<Range<i64>>,
    /// The start of each cause that persists.
    since: BTreeMap<Cause, i64>,
}

impl Causes {
    /// Returns the outage that ends if a turn is stored at `now_ms`.
    fn gap(&self, now_ms: i64, interval_ms: i64) -> Option<Range<i64>> {
        let due_ms = self.served_ms? + interval_ms;
        (OUTAGE_MIN_MS..OUTAGE_MAX_MS).contains(&(now_ms - due_ms)).then_some(due_ms..now_ms)
    }

    /// Records that a turn was stored at `now_ms`.
    pub fn serve(&mut self, now_ms: i64, interval_ms: i64) {
        self.outage = self.gap(now_ms, interval_ms).or(self.outage.take());
        self.served_ms = self.served_ms.max(Some(now_ms));
    }

    /// Records that this node has taken the group over. If no node remembers a write from before the last turn, all of
    /// them have restarted since.
    pub fn resume(&mut self, arrivals: &Arrivals, now_ms: i64) {
        if let Some(served_ms) = self.served_ms
            && !arrivals.has_any(0..served_ms.max(now_ms - 2 * BACKOFF_MAX_MS))
        {
            // A wait lasts as long as its outage did. The one that ends later counts.
            let ends_later = |last: &Range<i64>| 2 * last.end - last.start > 2 * now_ms - served_ms;
            self.outage = self.outage.take().filter(ends_later).or(Some(served_ms.min(now_ms)..now_ms));
        }
    }

    pub fn end(&mut self, cause: Cause) {
        self.since.remove(&cause);
    }

    /// Records whether a cause is present, and since when. Returns its start, unless it has lasted for `bound_ms`.
    pub fn bound(&mut self, cause: Cause, since_ms: Option<i64>, now_ms: i64, bound_ms: i64) -> Option<i64> {
        let Some(since_ms) = since_ms else {
            self.end(cause);
            return None;
        };
        let since_ms = *self.since.entry(cause).or_insert(since_ms);
        (now_ms - since_ms < bound_ms).then_some(since_ms)
    }

    fn after_outage(
        &self,
        arrivals: &Arrivals,
        now_ms: i64,
        interval_ms: i64,
        bound_ms: i64,
    ) -> Option<Wait> {
        let Range { start, end } = self.gap(now_ms, interval_ms).or(self.outage.clone())?;
        let length_ms = end - start;
        plant!(ForgetOutages, return None);
        // If senders were served meanwhile, only this group was interrupted.
        if arrivals.has_any(start + length_ms / 4..end - length_ms / 4) {
            return None;
        }
        let is_blind = arrivals.last_ms() < end - length_ms / 4;
        let wait_ms = if is_blind { length_ms } else { length_ms.min(BACKOFF_MAX_MS) };
        (now_ms - end < wait_ms.min(bound_ms)).then_some(Wait {
            cause: Cause::Outage,
            since_ms: start,
            is_blind,
        })
    }

    /// Returns the wait for the samples of the namespace's senders.
    pub fn wait(
        &mut self,
        arrivals: &Arrivals,
        now_ms: i64,
        interval_ms: i64,
        bound_ms: i64,
    ) -> Option<Wait> {
        let mut waits = Vec::from_iter(self.after_outage(arrivals, now_ms, interval_ms, bound_ms));
        let silent_ms = arrivals.due_ms().filter(|due_ms| *due_ms <= now_ms);
        plant!(IgnoreSilence, let silent_ms = None);
        for (cause, since_ms, is_blind) in [
            (Cause::Refusal, (arrivals.refused_ms > arrivals.last_ms()).then_some(arrivals.refused_ms), true),
            (Cause::Failover, arrivals.is_failing_over(now_ms).then_some(now_ms), false),
            (Cause::Backlog, arrivals.has_backlog(now_ms).then_some(now_ms), false),
            (Cause::Silence, silent_ms, true),
        ] {
            let since_ms = self.bound(cause, since_ms, now_ms, bound_ms);
            waits.extend(since_ms.map(|since_ms| Wait { cause, since_ms, is_blind }));
        }
        Some(Wait { is_blind: waits.iter().any(|wait| wait.is_blind), ..*waits.first()? })
    }
}

/// Returns whether a lack of samples can give `expr` a result, as in `absent(up)` or `sum(rate(x[1m])) < 1`.
pub fn detects_absence(expr: &Expr) -> bool {
    let detects = match &expr.kind {
        Kind::Call(call) => ["absent", "absent_over_time", "time"].contains(&call.function.name),
        Kind::Binary(node) => match node.op {
            BinaryOp::Unless => true,
            BinaryOp::Less | BinaryOp::LessEqual => combines_samples(&node.lhs),
            BinaryOp::Greater | BinaryOp::GreaterEqual | BinaryOp::Sub => combines_samples(&node.rhs),
            BinaryOp::Equal | BinaryOp::NotEqual => combines_samples(expr),
            _ => false,
        },
        _ => false,
    };
    detects || expr.children().into_iter().any(detects_absence)
}

/// Returns whether a value of `expr` depends on several samples, and so may shrink if some are missing.
fn combines_samples(expr: &Expr) -> bool {
    matches!(expr.kind, Kind::Aggregate(_) | Kind::Matrix(_) | Kind::Subquery(_))
        || expr.children().into_iter().any(combines_samples)
}
