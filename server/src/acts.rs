//! The record of what administrators have done: `docs/format/acts.md`.
//!
//! Each node keeps all acts in a file, and nodes merge their records. That needs no leader and no feature version, so
//! it also covers the acts with which a broken or half-upgraded cluster is mended. Merging is a union that keeps the
//! newest acts, so all nodes arrive at the same record in any order.

use api::Act;
use database::LocalNode;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of acts.
const ACTS_MAX: usize = 2_000;
/// Maximum number of acts of one user at one route, so that a busy program does not displace the others.
const ALIKE_MAX: usize = 200;
const LINE_PREFIX: &str = "act = ";

#[derive(Default)]
pub struct Acts {
    record: Mutex<Record>,
    /// The digest of the file, once it has been read. The lock is held while the file is written.
    saved: tokio::sync::Mutex<Option<u64>>,
}

#[derive(Default)]
struct Record {
    acts: BTreeSet<Act>,
    /// It is 0 without acts.
    digest: u64,
}

impl Acts {
    /// Returns the acts, oldest first.
    pub fn list(&self) -> Vec<Act> {
        self.record.lock().acts.iter().cloned().collect()
    }

    pub fn digest(&self) -> u64 {
        self.record.lock().digest
    }

    pub fn merge(&self, more: impl IntoIterator<Item = Act>) {
        let mut record = self.record.lock();
        record.acts.extend(more);

        let mut alike = BTreeMap::<_, usize>::new();
        let has_room = |act: &Act| {
            let count = alike.entry((act.user.clone(), act.route.clone())).or_default();
            *count += 1;
            *count <= ALIKE_MAX
        };
        record.acts =
            std::mem::take(&mut record.acts).into_iter().rev().filter(has_room).take(ACTS_MAX).collect();
        record.digest = digest(&record.acts);
    }

    /// Reads the file if it has not been read yet, and writes it if there are new acts.
    pub async fn save(&self, node: &LocalNode) {
        let mut saved = self.saved.lock().await;
        if saved.is_none() {
            let acts = parse(&node.saved_acts().await.unwrap_or_default());
            *saved = Some(digest(&acts));
            self.merge(acts);
        }

        let digest = self.digest();
        if *saved != Some(digest) {
            match node.save_acts(render(&self.list())).await {
                Ok(()) => *saved = Some(digest),
                Err(error) => tracing::debug!(%error, "cannot save the record of acts"),
            }
        }
    }
}

fn digest(acts: &BTreeSet<Act>) -> u64 {
    let key = model::SeriesKey::of_cluster(0);
    let of_act = |act: &Act| {
        act.time_ms ^ key.hash(act.node.as_bytes()).0 as u64 ^ key.hash(act.changes.as_bytes()).0 as u64
    };
    acts.iter().map(of_act).fold(0, u64::wrapping_add)
}

fn render(acts: &[Act]) -> String {
    let line =
        |act| format!("{LINE_PREFIX}{}\n", serde_json::to_string(act).expect("BUG: an act is not JSON"));
    acts.iter().map(line).collect()
}

fn parse(text: &str) -> BTreeSet<Act> {
    text.lines().filter_map(|line| serde_json::from_str(line.strip_prefix(LINE_PREFIX)?).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn act(time_ms: u64, user: u64) -> Act {
        Act { time_ms, user: Some(user.to_string()), changes: "a\nb".to_owned(), ..Act::default() }
    }

    #[test]
    fn busy_program_does_not_displace_the_acts_of_others() {
        let acts = Acts::default();
        acts.merge([act(0, 1)]);
        acts.merge((1..10_000).map(|time_ms| act(time_ms, 2)));
        assert_eq!((acts.list().len(), &acts.list()[0]), (ALIKE_MAX + 1, &act(0, 1)));
    }

    #[test]
    fn file_of_the_first_version_is_read() {
        let line = r#"act = {"time_ms":7,"user":"ada","address":"192.0.2.1","node":"0a","route":"POST /-/reload","namespace":null,"changes":"reloaded"}"#;
        let acts = Vec::from_iter(parse(&format!("later = 1\n{line}\n")));
        assert_eq!(acts[0].to_string(), "`ada` at 192.0.2.1: reloaded");
        assert_eq!(render(&acts), format!("{line}\n"));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]
        #[test]
        fn nodes_agree_on_a_bounded_record_in_any_order(
            all in prop::collection::vec((0..100_000_u64, 0..14_u64), 0..5_000),
            part_len in 200..2_000_usize,
        ) {
            let all = Vec::from_iter(all.into_iter().map(|(time_ms, user)| act(time_ms, user)));
            let [forwards, backwards] = <[Acts; 2]>::default();
            all.chunks(part_len).for_each(|part| forwards.merge(part.to_vec()));
            all.rchunks(part_len).for_each(|part| backwards.merge(parse(&render(part))));

            prop_assert!(forwards.list() == backwards.list() && forwards.list().len() <= ACTS_MAX);
            prop_assert_eq!(forwards.digest(), backwards.digest());
        }
    }
}
