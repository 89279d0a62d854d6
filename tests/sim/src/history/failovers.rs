//! Follows the elections of pairs, and finds the backlogs that arrive during a failover.

use super::driver::{Driver, Effect};
use super::excuse::Excuse;
use super::reference::{Fate, Key, MINUTE, SCRAPE, SECOND};
use std::ops::RangeInclusive;

/// Time in which the nodes learn of a failover, or of the elected replica's progress.
const SPREAD: i64 = 5 * SECOND;
/// Number of samples from which the interval of a series is known, and the time in which they count.
const REGULAR_MIN: usize = 3;
const REGULAR_TIME: i64 = 10 * MINUTE;

/// The recent events of the pair in one namespace.
#[derive(Clone, Default)]
pub(super) struct Failovers {
    elected: Option<String>,
    /// The replica that was replaced last, and the time of that.
    replaced: Option<(String, i64)>,
    backlogs: Vec<Backlog>,
}

/// An acknowledged request with several scrapes of a series whose interval was unknown.
#[derive(Clone)]
struct Backlog {
    replica: char,
    /// The times at which a failover can have missed the request.
    unnoticed: RangeInclusive<i64>,
    scrapes: RangeInclusive<i64>,
}

impl Driver {
    /// Records the election in the newest view.
    pub fn follow_election(&mut self, ns: &str) {
        let now = self.now();
        let elected = self.view.details.of(ns).elections.values().next().map(|one| one.replica.clone());
        let former = std::mem::replace(&mut self.tenant(ns).failovers.elected, elected.clone());

        if let Some((former, _)) = former.zip(elected).filter(|(former, elected)| former != elected) {
            self.count_if(true, Effect::Failover);
            self.tenant(ns).failovers.replaced = Some((former, now));
            self.allow_overlap(ns);
        }
    }

    /// Records an acknowledged request of a replica, by its oldest sample and the time of its newest.
    pub fn follow_backlog(&mut self, ns: &str, replica: char, oldest: Key, newest: i64, began: i64) {
        let (series, time) = oldest;
        let earlier = self.model(ns).samples.range((series, time - REGULAR_TIME)..oldest);
        let regular = earlier
            .filter(|((_, own), sample)| (time - own) % SCRAPE == 0 && !matches!(sample.fate, Fate::Gone(_)));
        if newest == time || regular.count() >= REGULAR_MIN {
            return;
        }

        let unnoticed = began - SPREAD..=self.now() + SPREAD;
        self.tenant(ns).failovers.backlogs.push(Backlog { replica, unnoticed, scrapes: time..=newest });
        self.allow_overlap(ns);
    }

    /// Lets both replicas be stored at the times of a backlog whose sender was replaced meanwhile.
    fn allow_overlap(&mut self, ns: &str) {
        let Failovers { replaced: Some((former, time)), backlogs, .. } = &mut self.tenant(ns).failovers
        else {
            return;
        };
        let is_missed = |one: &mut Backlog| former.starts_with(one.replica) && one.unnoticed.contains(time);
        let missed = Vec::from_iter(backlogs.extract_if(.., is_missed).map(|one| one.scrapes));

        self.is_binding(Excuse::YoungBacklog.when(!missed.is_empty()));
        self.model(ns).overlaps.extend(missed);
    }
}
