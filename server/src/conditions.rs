//! What a person must know of this node beyond "it runs". Status, readiness, metrics and the page at `/` all read this one list.
//!
//! A new condition is one more line of the table below, and a sentence. Either [`now`] asks for the sentence, or the work that notices the
//! condition says it with [`Noticed::set`] and takes it back with [`Noticed::clear`].

use crate::app::{App, Phase};
use crate::{clock, security};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

macro_rules! conditions {
    ($($(#[doc = $doc:literal])+ $name:ident = $word:literal,)+) => {
        /// Something that is not as it should be.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Condition {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Condition {
            /// All that there can be.
            pub const ALL: &[Condition] = &[$(Condition::$name,)+];

            /// Its name in JSON and metrics.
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

/// The conditions that are so. Each has one sentence without a full stop: what is so, why, and what ends it.
pub type Conditions = BTreeMap<Condition, String>;

/// Conditions that background work has noticed.
#[derive(Debug, Default)]
pub struct Noticed(Mutex<Conditions>);

impl Noticed {
    /// It is so from now on. A later sentence takes the place of an earlier one.
    pub fn set(&self, condition: Condition, sentence: impl Into<String>) {
        self.0.lock().insert(condition, sentence.into());
    }

    /// It is not so any more.
    pub fn clear(&self, condition: Condition) {
        self.0.lock().remove(&condition);
    }
}

/// What is so at this moment. Cheap enough for every probe of `/-/ready`.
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

/// What the node says of itself in one sentence.
pub fn reason(phase: &Phase, conditions: &Conditions) -> String {
    match (phase, conditions.get(&Condition::ReadOnly)) {
        (Phase::Ready, Some(why)) => {
            format!("read-only: queries are answered and writes are refused, since {why}")
        }
        _ => phase.reason(),
    }
}

/// One place may concern many shards.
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
