//! Abnormal conditions of this node. The status, readiness, metrics and `/` endpoints all report this one list.
//!
//! To add a condition, add it to the table below and give it a message. Either compute the message in [`now`], or have
//! the task that detects the condition call [`Noticed::set`] and [`Noticed::clear`].

use crate::app::{App, Phase};
use crate::{clock, security};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

macro_rules! conditions {
    ($($(#[doc = $doc:literal])+ $name:ident = $word:literal,)+) => {
        /// An abnormal state that an operator should know about.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Condition {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Condition {
            pub const ALL: &[Condition] = &[$(Condition::$name,)+];

            /// Returns the condition's name in JSON and metrics.
            pub fn word(self) -> &'static str {
                match self {
                    $(Condition::$name => $word,)+
                }
            }
        }
    };
}

conditions! {
    /// No writes are taken. Queries are answered.
    ReadOnly = "read_only",
    /// This machine's clock disagrees with other evidence.
    ClockDoubted = "clock_doubted",
    /// The retention was made shorter a short time ago, and what that hides can still be brought back.
    RetentionShortened = "retention_shortened",
    /// Samples on this node's disk are damaged or missing.
    Damage = "damage",
    /// A thread panicked, and its work was begun anew.
    WorkRestarted = "work_restarted",
    /// The HTTP port is on a network and lets every client do everything.
    Unauthenticated = "unauthenticated",
    /// Connections between nodes are not encrypted.
    Unencrypted = "unencrypted",
    /// A certificate from a file ends soon, or has ended.
    CertificateExpiring = "certificate_expiring",
    /// Files with certificates or credentials have changed, and cannot be used.
    CredentialsInvalid = "credentials_invalid",
}

/// Active conditions. Each has a one-sentence message, without a full stop, that gives the problem, cause and fix.
pub type Conditions = BTreeMap<Condition, String>;

/// Conditions reported by background tasks.
#[derive(Debug, Default)]
pub struct Noticed(Mutex<Conditions>);

impl Noticed {
    /// Marks `condition` as active, replacing any earlier message.
    pub fn set(&self, condition: Condition, sentence: impl Into<String>) {
        self.0.lock().insert(condition, sentence.into());
    }

    pub fn clear(&self, condition: Condition) {
        self.0.lock().remove(&condition);
    }
}

/// Returns the active conditions. Cheap enough to call on every `/-/ready` probe.
pub fn now(app: &App) -> Conditions {
    let mut all = app.noticed.0.lock().clone();
    all.extend(security::conditions(app));
    all.extend(app.clock.doubt().map(|doubt| (Condition::ClockDoubted, clock::sentence(doubt))));
    if let Some(db) = app.opened() {
        all.extend(db.engine.read_only().map(|why| (Condition::ReadOnly, why)));
        all.extend(damage(&model::Replica::damage(&*db.engine)).map(|what| (Condition::Damage, what)));
    }
    all
}

/// Returns a one-line description of the node's state.
pub fn reason(phase: &Phase, conditions: &Conditions) -> String {
    match (phase, conditions.get(&Condition::ReadOnly)) {
        (Phase::Ready, Some(why)) => {
            format!("read-only: queries are answered and writes are refused, since {why}")
        }
        _ => phase.reason(),
    }
}

/// Summarizes the damage, if any. Entries are deduplicated, because one damaged location may affect many shards.
fn damage(found: &[model::Damage]) -> Option<String> {
    let places: BTreeSet<&str> = found.iter().map(|damage| damage.what.as_str()).collect();
    let first = places.first()?;
    let more = match places.len() {
        1 => String::new(),
        count => format!("; and {} more, which `sarsen status` lists", count - 1),
    };
    Some(format!("samples on this node's disk are damaged or missing: {first}{more}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn what_background_work_notices_is_listed_until_it_is_taken_back() {
        let app = App::new(Config::default());
        assert_eq!(now(&app), Conditions::new());
        app.noticed.set(Condition::ClockDoubted, "an hour ahead");
        app.noticed.set(Condition::ClockDoubted, "two hours ahead");
        assert_eq!(now(&app), [(Condition::ClockDoubted, "two hours ahead".to_string())].into());
        app.noticed.clear(Condition::ClockDoubted);
        assert_eq!(now(&app), Conditions::new());
    }
}
