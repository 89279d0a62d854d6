//! Caches credential checks and throttles password guessing.
//!
//! Uncached credentials from one address are verified one at a time. A failure delays the next attempt even if that
//! attempt is correct, because a fast response to a correct guess would defeat the delay. Cached credentials skip the
//! queue, so an attacker does not slow down a legitimate client at the same address.

use super::accounts::{Account, Accounts, Fingerprint, fingerprint};
use super::web::Holder;
use quick_cache::sync::Cache;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Delay after a failed attempt.
const PAUSE: Duration = Duration::from_millis(500);
/// Maximum time to wait in a verification queue.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Number of verification queues. Addresses are hashed onto them.
const QUEUES: usize = 256;
/// Maximum number of cached results, each keyed by address and credentials.
const KNOWN_MAX: usize = 16_384;
/// Number of revoked passwords and tokens from which those of earlier reloads are forgotten.
const REVOKED_MAX: usize = 10_000;

/// The reason why credentials were rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Wrong,
    /// The credentials were not checked, because the wait in the queue timed out.
    TooManyFailures,
}

/// Accounts with their result cache and throttling state. Rebuilt whenever the accounts change.
pub(super) struct Logins {
    pub accounts: Arc<Accounts>,
    /// The accounts that reloads have removed. They admit no client, and tell whose sender still uses them.
    revoked: OnceLock<Arc<Accounts>>,
    known: Cache<(IpAddr, Fingerprint), Holder>,
    /// Earliest time of the next attempt in each queue.
    queues: Vec<Mutex<Instant>>,
    spread: RandomState,
    /// Limits bcrypt to one core.
    core: Arc<Semaphore>,
}

impl Logins {
    pub fn new(accounts: Accounts) -> Logins {
        let now = Instant::now();
        Logins {
            accounts: accounts.into(),
            revoked: OnceLock::new(),
            known: Cache::new(KNOWN_MAX),
            queues: (0..QUEUES).map(|_| Mutex::new(now)).collect(),
            spread: RandomState::new(),
            core: Semaphore::new(1).into(),
        }
    }

    /// Remembers the accounts that `before` has or had, and that these lack.
    pub fn inherit(&self, before: &Logins) {
        let mut revoked = Accounts::default();
        if let Some(earlier) = before.revoked.get().filter(|earlier| earlier.count() < REVOKED_MAX) {
            revoked.add_removed(earlier, &self.accounts);
        }
        revoked.add_removed(&before.accounts, &self.accounts);
        self.revoked.get_or_init(|| revoked.into());
    }

    /// Returns the account identified by an `Authorization` header sent from the address `from`.
    pub async fn check(&self, from: IpAddr, header: &[u8]) -> Result<Account, Failure> {
        let key = (network(from), fingerprint(header));
        let holder = match self.known.get(&key) {
            Some(known) => known,
            None => self.verify(key, header).await?,
        };
        if let Holder::Valid(account) = holder {
            return Ok(account);
        }
        sleep(PAUSE).await;
        Err(Failure::Wrong)
    }

    /// Returns the result that [`Logins::check`] has cached.
    pub fn known(&self, from: IpAddr, header: &[u8]) -> Holder {
        self.known.get(&(network(from), fingerprint(header))).unwrap_or(Holder::Unchecked)
    }

    async fn verify(&self, key: (IpAddr, Fingerprint), header: &[u8]) -> Result<Holder, Failure> {
        let queue = &self.queues[self.spread.hash_one(key.0) as usize % QUEUES];
        let mut next = timeout(WAIT_MAX, queue.lock()).await.map_err(|_| Failure::TooManyFailures)?;
        if let Some(known) = self.known.get(&key) {
            return Ok(known);
        }
        sleep_until(*next).await;
        let core = self.core.clone().acquire_owned().await.expect("BUG: never closed");
        // Set the delay before verifying, so that a client cannot avoid it by disconnecting.
        *next = Instant::now() + PAUSE;
        let accounts = self.accounts.clone();
        let revoked = self.revoked.get().cloned().unwrap_or_default();
        let header = header.to_vec();
        let verifying = tokio::task::spawn_blocking(move || {
            let _core = core;
            let revoked =
                || Some(Holder::Invalid(revoked.verify(&header)?, "the password or token has been revoked"));
            accounts.verify(&header).map(Holder::Valid).or_else(revoked).unwrap_or(Holder::Unknown)
        });
        let holder = verifying.await.map_err(|_| Failure::TooManyFailures)?;
        match holder {
            Holder::Valid(_) => *next = Instant::now(),
            _ => tracing::warn!(from = %key.0, "a client sent wrong credentials"),
        }
        self.known.insert(key, holder.clone());
        Ok(holder)
    }
}

/// Returns the address to throttle by. IPv6 addresses are reduced to their /64, because one machine can own all of it.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::accounts::Role;

    #[tokio::test(start_paused = true)]
    async fn guesses_take_turns_and_a_working_client_beside_them_does_not_wait() {
        let mut accounts = Accounts::default();
        accounts.add_token("sender", "working", Role::Write.into(), None).unwrap();
        accounts.add_token("admin", "guess99", Role::Admin.into(), None).unwrap();
        let (logins, from) = (Arc::new(Logins::new(accounts)), IpAddr::from([192, 0, 2, 1]));
        assert_eq!(logins.check(from, b"Bearer working").await.unwrap().roles(), Role::Write.into());
        let mut guesses = tokio::task::JoinSet::new();
        for number in 0..100 {
            let logins = logins.clone();
            guesses
                .spawn(async move { logins.check(from, format!("Bearer guess{number}").as_bytes()).await });
        }
        assert_eq!(guesses.join_next().await.unwrap().unwrap(), Err(Failure::Wrong));
        let before = Instant::now();
        assert!(logins.check(from, b"Bearer working").await.is_ok() && Instant::now() == before);
        let outcomes = guesses.join_all().await;
        assert!(outcomes.iter().all(Result::is_err), "the right guess got no turn");
        let tried = outcomes.iter().filter(|outcome| **outcome == Err(Failure::Wrong)).count();
        assert!((9..=12).contains(&tried), "{tried}");
    }
}
