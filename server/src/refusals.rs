//! The record of the answers after which senders drop their data.
//!
//! There is one entry for each cause and namespace, so neither many senders nor stray requests displace one. The entries of
//! all nodes are combined before they are judged, because a load balancer spreads one sender's requests.

use api::{Client, Refusal, RefusalCause as Cause};
use database::NamespaceId;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

pub const CAUSES: [Cause; 8] = {
    use Cause::*;
    [Credentials, Tls, Handshake, Route, Namespace, Format, Limit, Samples]
};

/// Time without a refusal after which an entry is forgotten.
const LIFETIME: Duration = Duration::from_secs(300);
/// Maximum number of entries for existing namespaces, and for other names. Further ones are recorded without a namespace.
const ENTRIES_MAX: usize = 100;
/// Maximum number of senders that an entry names.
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
    pub sender: Client,
    pub route: &'a str,
    pub error: &'a str,
}

type Key = (&'static str, Option<String>);

#[derive(Default)]
pub struct Refusals {
    entries: Mutex<BTreeMap<Key, Entry>>,
    /// Number of requests since the start, by cause.
    totals: Mutex<BTreeMap<&'static str, u64>>,
}

struct Entry {
    id: Option<NamespaceId>,
    first: Instant,
    last: Instant,
    /// Time of the last request of a blocked sender.
    last_blocked: Instant,
    refusal: Refusal,
}

impl Entry {
    fn report(&self) -> Refusal {
        let still_repeats = self.last_blocked.elapsed() <= RETRY_MAX;
        let current = |sender: &Client| Client { blocked: sender.blocked && still_repeats, ..sender.clone() };
        Refusal {
            senders: self.refusal.senders.iter().map(current).collect(),
            first_seconds_ago: self.first.elapsed().as_secs(),
            last_seconds_ago: self.last.elapsed().as_secs(),
            ..self.refusal.clone()
        }
    }
}

impl Refusals {
    pub fn record(&self, Refused { cause, namespace, mut id, sender, route, error }: Refused) {
        *self.totals.lock().entry(cause.word()).or_default() += 1;
        let now = Instant::now();
        let mut entries = self.entries.lock();
        entries.retain(|_, entry| now < entry.last + LIFETIME);
        let mut key = (cause.word(), namespace.map(printable));
        // Invented names must not take the room of real namespaces.
        let alike = entries.values().filter(|entry| entry.id.is_some() == id.is_some());
        if !entries.contains_key(&key) && alike.count() >= ENTRIES_MAX {
            key.1 = None;
            id = None;
        }

        let refusal = Refusal {
            cause,
            namespace: key.1.clone(),
            requests: 1,
            senders: vec![sender],
            route: printable(route),
            error: printable(error),
            fix: fix(cause).to_owned(),
            ..Refusal::default()
        };
        if entries.get(&key).is_some_and(|entry| has_ended(&entry.report(), 0)) {
            entries.remove(&key);
        }
        let entry = entries.entry(key).or_insert(Entry {
            id: None,
            first: now,
            last: now,
            last_blocked: now,
            refusal: Refusal::default(),
        });
        if entry.refusal.requests == 0 {
            log(&refusal);
        }
        entry.id = id;
        entry.last = now;
        if refusal.senders[0].blocked {
            entry.last_blocked = now;
        }
        add(&mut entry.refusal, refusal);
    }

    /// Returns this node's entries, for [`combine`].
    pub fn list(&self) -> Vec<Refusal> {
        let entries = self.entries.lock();
        let recent = entries.values().filter(|entry| entry.last.elapsed() < LIFETIME);
        Vec::from_iter(recent.map(Entry::report))
    }

    /// Forgets the entries of the namespaces that have been deleted.
    pub fn retain(&self, exists: impl Fn(&NamespaceId) -> bool) {
        self.entries.lock().retain(|_, entry| entry.id.as_ref().is_none_or(&exists));
    }

    pub fn total(&self, cause: Cause) -> u64 {
        self.totals.lock().get(cause.word()).copied().unwrap_or(0)
    }
}

fn log(refusal: &Refusal) {
    let cause = refusal.cause.word();
    match refusal.cause {
        // These errors are logged where they arise.
        Cause::Handshake => {}
        Cause::Limit | Cause::Samples => {
            tracing::warn!(cause, route = refusal.route, "samples of {} were rejected", refusal.senders[0]);
        }
        _ => tracing::warn!(cause, "a write was refused, and repetitions are not logged: {refusal}"),
    }
}

/// Combines and judges the entries of all nodes. Lasting ones come first.
pub fn combine(mut parts: Vec<Refusal>) -> Vec<Refusal> {
    parts.sort_by_key(|part| Reverse(part.last_seconds_ago));
    let mut all = BTreeMap::<Key, Refusal>::new();
    for part in parts {
        add(all.entry((part.cause.word(), part.namespace.clone())).or_default(), part);
    }
    let mut all = Vec::from_iter(all.into_values().map(|one| Refusal { lasting: is_lasting(&one), ..one }));
    all.sort_by_key(|one| Reverse((drops_requests(one), one.lasting, one.requests)));
    all
}

/// Returns whether senders keep losing whole requests.
pub fn drops_requests(refusal: &Refusal) -> bool {
    refusal.lasting && !matches!(refusal.cause, Cause::Handshake | Cause::Samples)
}

/// Adds requests that are `later` than those in `all`. If those had ended, the count starts again.
fn add(all: &mut Refusal, later: Refusal) {
    let earlier = std::mem::replace(all, later);
    if has_ended(&earlier, all.first_seconds_ago) {
        return;
    }
    all.requests += earlier.requests;
    all.first_seconds_ago = all.first_seconds_ago.max(earlier.first_seconds_ago);
    for sender in earlier.senders {
        let is_same = |known: &Client| *known == Client { blocked: known.blocked, ..sender.clone() };
        if all.senders.len() < SENDERS_MAX && !all.senders.iter().any(is_same) {
            all.senders.push(sender);
        }
    }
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

fn fix(cause: Cause) -> &'static str {
    match cause {
        Cause::Credentials => "give the sender a current token with the role `write` for its namespace",
        Cause::Tls => "change the sender's URL, and give it the CA certificate",
        Cause::Handshake => "check the client's URL and certificates",
        Cause::Route => "correct the sender's URL; remote write goes to /api/v1/write",
        Cause::Namespace => "if the name is wrong, correct the sender's URL or `X-Scope-OrgID`",
        Cause::Format | Cause::Unknown => "check the sender's protocol and its data",
        Cause::Limit => "raise the limit, or correct the sender's requests or its clock",
        Cause::Samples => "correct or drop these series at the sender, or raise the limit that they exceed",
    }
}

/// Returns the beginning of the first line of a client's text, without control characters.
pub fn printable(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    line.chars().filter(|one| !one.is_control()).take(TEXT_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn over_a_limit(sender: Client) -> Refused<'static> {
        Refused { cause: Cause::Limit, namespace: None, id: None, sender, route: "", error: "" }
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
            combine(parts.iter().map(part).collect())[0].lasting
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
            lasting.push(combine(refusals.list())[0].lasting);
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
            marks.push(combine(refusals.list())[0].senders.iter().any(|sender| sender.blocked));
            tokio::time::advance(Duration::from_secs(40)).await;
        }
        assert_eq!(marks, [true, true, false]);
    }

    #[test]
    fn record_is_bounded_and_counts_every_request() {
        let refusals = Refusals::default();
        for number in 0..1_000 {
            refusals.record(Refused {
                cause: Cause::Namespace,
                namespace: Some(&number.to_string()),
                id: None,
                sender: Client { address: number.to_string(), ..Client::default() },
                route: &"\x1b/".repeat(number),
                error: "first\nsecond",
            });
        }
        let all = combine(refusals.list());
        assert_eq!(all.len(), ENTRIES_MAX + 1);
        assert_eq!(all.iter().map(|one| one.requests).sum::<u64>(), 1_000);
        assert_eq!((all[0].senders.len(), &*all[0].error), (SENDERS_MAX, "first"));
        assert_eq!(all[0].route, "/".repeat(TEXT_CHARS_MAX));
    }
}
