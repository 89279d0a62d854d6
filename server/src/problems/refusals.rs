//! The record of the answers after which senders drop their data, or have to wait.
//!
//! There is one group for each reason, namespace and owner, so neither many senders nor stray requests displace one. Within
//! a group, each sender is logged and forgotten by itself. The records of all nodes are combined before they are judged,
//! because a load balancer spreads one sender's requests.

use api::{Client, Refusal, RefusalCause as Cause};
use common::terminal::is_control;
use database::NamespaceId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The causes after which senders drop their data.
pub const CAUSES: [Cause; 8] = {
    use Cause::*;
    [Credentials, Tls, Handshake, Route, Namespace, Format, Limit, Samples]
};

/// Time without a refusal after which an entry is forgotten.
const LIFETIME: Duration = Duration::from_secs(300);
/// Maximum number of groups for existing namespaces, and for other names. Further ones are recorded without a namespace.
const GROUPS_MAX: usize = 100;
/// Number of groups from which further ones are also recorded without their owners.
const OWNED_GROUPS_MAX: usize = 4 * GROUPS_MAX;
/// Maximum number of senders of a group that are logged. All further ones share one entry.
const LOGGED_MAX: usize = 10;
/// Maximum number of senders that a refusal names.
const SENDERS_MAX: usize = 3;
/// Maximum length of a text that comes from a client.
const TEXT_CHARS_MAX: usize = 240;
/// Number of requests, and the time that they must span, from which refusals are lasting.
const LASTING_REQUESTS: u64 = 5;
const LASTING_S: u64 = 20;
/// Minimum time without a refusal after which they have ended.
const ENDED_S: u64 = 60;
/// Maximum time between two attempts of a blocked sender. vmagent waits for a minute, and a tenth more at random.
const RETRY_MAX: Duration = Duration::from_secs(70);

/// One refused request.
pub struct Refused<'a> {
    pub cause: Cause,
    pub namespace: Option<&'a str>,
    /// The id of that namespace, if it exists.
    pub id: Option<NamespaceId>,
    /// See [`Record::owners`].
    pub owners: Vec<String>,
    /// See [`api::Problem::reason`].
    pub reason: &'static str,
    pub sender: Client,
    pub route: &'a str,
    pub error: &'a str,
    pub fix: &'static str,
}

/// The refusals of one group on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The namespaces whose clients may see the refusal. It is empty if only administrators may.
    pub owners: Vec<String>,
    pub reason: String,
    /// Whether the requests name a namespace that does not exist. Their owners must not learn that.
    pub names_no_namespace: bool,
    pub refusal: Refusal,
}

impl Record {
    /// Converts the refusal of a node of 0.4.0, which does not tell whose credentials a sender has.
    pub fn of_older_node(refusal: Refusal) -> Record {
        let was_admitted = matches!(refusal.cause, Cause::Format | Cause::Limit | Cause::Samples);
        let is_own = was_admitted || refusal.senders.iter().all(|sender| sender.user.is_none());
        Record {
            owners: Vec::from_iter(refusal.namespace.clone().filter(|_| is_own)),
            reason: refusal.cause.word().to_owned(),
            names_no_namespace: false,
            refusal,
        }
    }

    /// Adds the facts that only administrators may see.
    pub fn reveal(&mut self) {
        if self.names_no_namespace && self.refusal.cause == Cause::Credentials {
            self.refusal.error += ", and there is no such namespace";
        }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    cause: Cause,
    reason: &'static str,
    namespace: Option<String>,
    owners: Vec<String>,
}

#[derive(Default)]
pub struct Refusals {
    groups: Mutex<BTreeMap<Key, Group>>,
    /// Number of requests since the start, by cause.
    totals: Mutex<BTreeMap<Cause, u64>>,
}

#[derive(Default)]
struct Group {
    id: Option<NamespaceId>,
    entries: Vec<Entry>,
}

/// The refusals of one sender, or of all senders that are not logged.
struct Entry {
    is_shared: bool,
    first: Instant,
    last: Instant,
    /// The last request, with the number of all.
    refusal: Refusal,
}

impl Entry {
    fn report(&self) -> Refusal {
        let mut refusal = Refusal {
            first_seconds_ago: self.first.elapsed().as_secs(),
            last_seconds_ago: self.last.elapsed().as_secs(),
            ..self.refusal.clone()
        };
        refusal.senders[0].blocked &= self.last.elapsed() <= RETRY_MAX;
        refusal
    }
}

impl Group {
    /// Adds one request. Returns whether its sender is new, and has an entry of its own.
    fn add(&mut self, mut refusal: Refusal) -> bool {
        let now = Instant::now();
        let is_own =
            |entry: &Entry| !entry.is_shared && is_same(&entry.refusal.senders[0], &refusal.senders[0]);
        self.entries.retain(|entry| !is_own(entry) || !has_ended(&entry.report(), 0));

        let is_shared = self.entries.iter().filter(|entry| !entry.is_shared).count() >= LOGGED_MAX;
        let found = self.entries.iter().position(is_own);
        let Some(index) =
            found.or_else(|| self.entries.iter().position(|entry| entry.is_shared && is_shared))
        else {
            self.entries.push(Entry { is_shared, first: now, last: now, refusal });
            return !is_shared;
        };

        // The entries stay in the order of their last requests.
        let entry = self.entries.remove(index);
        refusal.requests += entry.refusal.requests;
        self.entries.push(Entry { last: now, refusal, ..entry });
        false
    }
}

impl Refusals {
    pub fn record(&self, refused: Refused) {
        let Refused { cause, namespace, mut id, owners, reason, sender, route, error, fix } = refused;
        *self.totals.lock().entry(cause).or_default() += 1;
        let mut groups = self.groups.lock();
        expire(&mut groups);

        let mut key = Key { cause, reason, namespace: namespace.map(printable), owners };
        // Invented names must not take the room of real namespaces.
        let alike = groups.values().filter(|group| group.id.is_some() == id.is_some());
        if !groups.contains_key(&key) && alike.count() >= GROUPS_MAX {
            key.namespace = None;
            id = None;
        }
        if !groups.contains_key(&key) && groups.len() >= OWNED_GROUPS_MAX {
            key.owners.clear();
        }

        let refusal = Refusal {
            cause,
            namespace: key.namespace.clone(),
            requests: 1,
            senders: vec![sender],
            route: printable(route),
            error: printable(error),
            fix: fix.to_owned(),
            ..Refusal::default()
        };
        let group = groups.entry(key).or_default();
        group.id = id;
        if group.add(refusal.clone()) {
            log(&refusal);
        }
    }

    /// Returns this node's records, for [`combine`].
    pub fn list(&self) -> Vec<Record> {
        let mut groups = self.groups.lock();
        expire(&mut groups);
        let record = |(key, group): (&Key, &Group)| {
            let mut refusal = Refusal::default();
            group.entries.iter().for_each(|entry| add(&mut refusal, entry.report()));
            let names_no_namespace = key.namespace.is_some() && group.id.is_none();
            Record { owners: key.owners.clone(), reason: key.reason.to_owned(), names_no_namespace, refusal }
        };
        groups.iter().map(record).collect()
    }

    /// Forgets the groups of the namespaces that have been deleted.
    pub fn retain(&self, exists: impl Fn(&NamespaceId) -> bool) {
        self.groups.lock().retain(|_, group| group.id.as_ref().is_none_or(&exists));
    }

    pub fn total(&self, cause: Cause) -> u64 {
        self.totals.lock().get(&cause).copied().unwrap_or(0)
    }
}

fn expire(groups: &mut BTreeMap<Key, Group>) {
    let now = Instant::now();
    groups.retain(|_, group| {
        group.entries.retain(|entry| now < entry.last + LIFETIME);
        !group.entries.is_empty()
    });
}

fn log(refusal: &Refusal) {
    let cause = refusal.cause.word();
    let Refusal { route, namespace, senders, .. } = refusal;
    match refusal.cause {
        // The errors of the next three are logged as problems, or where they arise.
        Cause::Handshake => {}
        Cause::Limit | Cause::Samples => {
            tracing::warn!(cause, route, namespace, "samples of {} were rejected", senders[0])
        }
        Cause::Throttled => tracing::info!(route, namespace, "writes of {} have to wait", senders[0]),
        _ => tracing::warn!(cause, "a write was refused, and repetitions are not logged: {refusal}"),
    }
}

/// Combines and judges the records of all nodes. Lasting ones come first.
pub fn combine(mut parts: Vec<Record>) -> Vec<Record> {
    parts.sort_by_key(|part| Reverse(part.refusal.last_seconds_ago));
    let mut all = BTreeMap::<_, Record>::new();
    for part in parts {
        let key =
            (part.refusal.cause, part.refusal.namespace.clone(), part.reason.clone(), part.owners.clone());
        let known = all.entry(key).or_insert_with(|| Record { refusal: Refusal::default(), ..part.clone() });
        add(&mut known.refusal, part.refusal);
    }

    let mut all = Vec::from_iter(all.into_values());
    all.iter_mut().for_each(|one| one.refusal.lasting = is_lasting(&one.refusal));
    all.sort_by_key(|Record { refusal, .. }| {
        Reverse((drops_requests(refusal), refusal.lasting, refusal.requests))
    });
    all
}

/// Like [`combine`], with one refusal for each namespace and each of the [`CAUSES`].
pub fn losses(parts: Vec<Record>) -> Vec<Refusal> {
    let losses = parts.into_iter().filter(|part| part.refusal.cause != Cause::Throttled);
    let alike = losses.map(|part| Record { refusal: part.refusal, ..Record::default() });
    combine(alike.collect()).into_iter().map(|record| record.refusal).collect()
}

/// Returns whether senders keep losing whole requests.
pub fn drops_requests(refusal: &Refusal) -> bool {
    refusal.lasting && !matches!(refusal.cause, Cause::Handshake | Cause::Samples | Cause::Throttled)
}

/// Adds requests that are `later` than those in `all`. If those had ended, the count starts again.
fn add(all: &mut Refusal, later: Refusal) {
    let earlier = std::mem::replace(all, later);
    if has_ended(&earlier, all.first_seconds_ago) {
        return;
    }
    all.requests += earlier.requests;
    all.first_seconds_ago = all.first_seconds_ago.max(earlier.first_seconds_ago);

    // A sender that has stopped must not be named beside the error of one that goes on.
    let gap_s = earlier.last_seconds_ago.saturating_sub(all.last_seconds_ago);
    if gap_s > pause_max_s(&earlier).unwrap_or(ENDED_S) {
        return;
    }
    for sender in earlier.senders {
        if all.senders.len() < SENDERS_MAX && !all.senders.iter().any(|known| is_same(known, &sender)) {
            all.senders.push(sender);
        }
    }
}

fn is_same(known: &Client, sender: &Client) -> bool {
    *known == Client { blocked: known.blocked, ..sender.clone() }
}

/// Returns the longest pause of refusals that have recurred for a while: two of their usual turns.
fn pause_max_s(refusal: &Refusal) -> Option<u64> {
    let span_s = refusal.first_seconds_ago.saturating_sub(refusal.last_seconds_ago);
    let has_recurred = refusal.requests >= LASTING_REQUESTS && span_s >= LASTING_S;
    has_recurred.then(|| ENDED_S.max(2 * span_s / (refusal.requests - 1)))
}

fn is_lasting(refusal: &Refusal) -> bool {
    pause_max_s(refusal).is_some_and(|pause_s| refusal.last_seconds_ago <= pause_s)
}

/// Returns whether lasting refusals had already ended `seconds_ago`.
fn has_ended(refusal: &Refusal, seconds_ago: u64) -> bool {
    pause_max_s(refusal).is_some_and(|pause_s| refusal.last_seconds_ago.saturating_sub(seconds_ago) > pause_s)
}

/// Returns the usual fix for a cause.
pub fn fix(cause: Cause) -> &'static str {
    match cause {
        Cause::Credentials => "give the sender a current token with the role `write` for its namespace",
        Cause::Tls => "change the sender's URL, and give it the CA certificate",
        Cause::Handshake => "check the client's URL and certificates",
        Cause::Route => "correct the sender's URL; remote write goes to /api/v1/write",
        Cause::Namespace => {
            "if the name is wrong, correct the sender's URL, its `X-Scope-OrgID` or the `namespaces` of its token"
        }
        Cause::Format | Cause::Unknown => "check the sender's protocol and its data",
        Cause::Limit => "raise the limit, or correct the sender's requests or its clock",
        Cause::Samples => "correct or drop these series at the sender, or raise the limit that they exceed",
        Cause::Throttled => "raise the limit, or send fewer samples",
    }
}

/// Returns the beginning of the first line of a client's text, without control characters.
pub fn printable(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    line.chars().filter(|one| !is_control(*one)).take(TEXT_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn over_a_limit(sender: Client) -> Refused<'static> {
        let cause = Cause::Limit;
        Refused {
            cause,
            namespace: None,
            id: None,
            owners: Vec::new(),
            reason: "",
            sender,
            route: "",
            error: "",
            fix: "",
        }
    }

    fn at(address: impl ToString) -> Client {
        Client { address: address.to_string(), ..Client::default() }
    }

    #[test]
    fn refusals_are_lasting_while_they_recur_on_any_nodes() {
        let is_lasting = |parts: &[[u64; 3]]| {
            let part = |&[requests, first_seconds_ago, last_seconds_ago]: &[u64; 3]| Refusal {
                requests,
                first_seconds_ago,
                last_seconds_ago,
                ..Refusal::default()
            };
            losses(parts.iter().map(part).map(Record::of_older_node).collect())[0].lasting
        };
        assert!(!is_lasting(&[[1, 0, 0]]), "a stray request");
        assert!(!is_lasting(&[[500, 12, 10]]), "a short burst");
        assert!(is_lasting(&[[2, 25, 10], [2, 20, 5], [2, 15, 0]]), "a sender behind a load balancer");
        assert!(is_lasting(&[[5, 600, 120]]), "a sender with an interval of two minutes");
        assert!(!is_lasting(&[[500, 600, 61]]), "a sender that was corrected");
        assert!(!is_lasting(&[[500, 600, 90], [1, 0, 0]]), "a stray request after that");
    }

    #[tokio::test(start_paused = true)]
    async fn stray_request_does_not_continue_refusals_that_have_ended() {
        let refusals = Refusals::default();
        let mut lasting = Vec::new();
        for pause_s in [0, 5, 5, 5, 5, 90] {
            tokio::time::advance(Duration::from_secs(pause_s)).await;
            refusals.record(over_a_limit(Client::default()));
            lasting.push(losses(refusals.list())[0].lasting);
        }
        assert_eq!(lasting, [false, false, false, false, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn sender_is_blocked_only_while_it_repeats() {
        let refusals = Refusals::default();
        let mut marks = Vec::new();
        for (address, blocked) in [("mended", true), ("other", false), ("other", false)] {
            let sender = Client { address: address.into(), blocked, ..Client::default() };
            refusals.record(over_a_limit(sender));
            marks.push(losses(refusals.list())[0].senders.iter().any(|sender| sender.blocked));
            tokio::time::advance(Duration::from_secs(40)).await;
        }
        assert_eq!(marks, [true, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn stray_client_is_not_named_beside_a_sender_that_goes_on() {
        let refusals = Refusals::default();
        refusals.record(over_a_limit(at("stray")));
        let mut named = Vec::new();
        for _ in 0..3 {
            tokio::time::advance(Duration::from_secs(30)).await;
            refusals.record(over_a_limit(at("sender")));
            named.push(losses(refusals.list())[0].senders.len());
        }
        assert_eq!(named, [2, 2, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn each_sender_is_logged_once_and_a_fleet_within_a_bound() {
        let mut group = Group::default();
        let mut add = |number: usize| {
            group.add(Refusal { requests: 1, senders: vec![at(number)], ..Refusal::default() })
        };
        assert_eq!([0, 1, 0, 1].map(&mut add), [true, true, false, false]);
        assert_eq!((0..1_000).filter(|number| add(*number)).count(), LOGGED_MAX - 2);
        assert_eq!(group.entries.iter().map(|entry| entry.refusal.requests).sum::<u64>(), 1_004);
    }

    #[test]
    fn record_is_bounded_and_counts_every_request() {
        let refusals = Refusals::default();
        for number in 0..1_000 {
            refusals.record(Refused {
                cause: Cause::Namespace,
                namespace: Some(&number.to_string()),
                route: &"\x1b\u{202e}/".repeat(number),
                error: "first\nsecond",
                ..over_a_limit(at(number))
            });
        }
        let all = losses(refusals.list());
        assert_eq!(all.len(), GROUPS_MAX + 1);
        assert_eq!(all.iter().map(|one| one.requests).sum::<u64>(), 1_000);
        assert_eq!((all[0].senders.len(), &*all[0].error), (SENDERS_MAX, "first"));
        assert_eq!(all[0].route, "/".repeat(TEXT_CHARS_MAX));
    }
}
