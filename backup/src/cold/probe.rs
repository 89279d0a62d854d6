//! Tries a location from every node: a write, a ranged read and a deletion.
//!
//! Each node also reads an object of the asking node, which proves that they share the location and the key.

use super::Tier;
use super::bucket::MARKER;
use super::peers::{About, Question};
use crate::cipher::{self, Cipher, SALT_BYTES};
use crate::control::shorten;
use crate::format::Marker;
use crate::service::NOT_TRIED;
use crate::store::{self, Store};
use crate::{Error, Result, location};
use cluster_node::Subject;
use model::{Lane, Shard};
use object_store::{ObjectStoreExt, PutMode};
use prost::Message;
use std::collections::BTreeMap;
use std::ops::Range;

/// Timeout for a node to try a location.
const TIMEOUT_MS: u64 = 15_000;
const CONTENT: &[u8] = b"This object tests a location of Sarsen's cold tier, and can be deleted.";
const RANGE: Range<u64> = 5..20;

#[derive(Clone, Message)]
pub(super) struct Trial {
    #[prost(string, tag = "1")]
    location: String,
    /// Identifies the object of the asking node.
    #[prost(fixed64, tag = "2")]
    token: u64,
    /// The time before which blocks would go cold.
    #[prost(sint64, tag = "3")]
    before_ms: i64,
}

#[derive(Message)]
pub(super) struct Outcome {
    #[prost(string, optional, tag = "1")]
    error: Option<String>,
    /// The size of each shard's local blocks that would go cold.
    #[prost(btree_map = "uint32, uint64", tag = "2")]
    old_bytes: BTreeMap<u32, u64>,
}

/// The result of a trial from all nodes.
pub(super) struct Tried {
    pub nodes: u32,
    /// Size of one copy of the local blocks that would go cold.
    pub bytes: u64,
    pub warnings: Vec<String>,
}

fn name(token: u64) -> String {
    format!("trial-{token:016x}")
}

fn write(store: &Store, token: u64) -> Result<()> {
    let name = name(token);
    let bytes = match &store.secret {
        Some(secret) => {
            let mut cipher = Cipher::new(secret, &name);
            [cipher.seal(Some(CONTENT)), cipher.seal(None)].concat()
        }
        None => CONTENT.to_vec(),
    };
    store.put_plain(&name, &bytes, PutMode::Overwrite)
}

fn read(store: &Store, token: u64) -> Result<()> {
    let name = name(token);
    let objects = store.objects();
    let path = name.as_str().into();
    let get = |range| match store.control.wait(objects.get_range(&path, range))? {
        Err(object_store::Error::NotFound { .. }) => Err(store
            .denial("an object that another node has written is absent; all nodes must share the location")),
        got => store.wait(std::future::ready(got)),
    };

    let found = match &store.secret {
        Some(secret) => {
            let frames = get(cipher::sealed_range(&RANGE, CONTENT.len() as u64))?;
            Cipher::new(secret, &name).open_range(&get(0..SALT_BYTES as u64)?, &RANGE, &frames).ok()
        }
        None => Some(get(RANGE)?.into()),
    };
    match found.as_deref() == Some(&CONTENT[RANGE.start as usize..RANGE.end as usize]) {
        true => Ok(()),
        false => {
            Err(store.denial("an object reads differently; set the same `backup_key_file` on every node"))
        }
    }
}

impl Tier {
    /// Connects with the key of this node.
    fn connect(&self, location: &str) -> Result<Store> {
        let access = &self.backups.parts.access;
        let mut store = Store::connect(&location::normalize(location)?, access, self.backups.control())?;
        store.secret = access.secret().map_err(|why| store.denial(why))?;
        Ok(store)
    }

    pub(super) fn try_location(&self, trial: &Trial) -> Outcome {
        let attempt = || {
            self.check_outside_data(&trial.location)?;
            let store = self.connect(&trial.location)?;
            read(&store, trial.token)?;
            let own = self.node().random() as u64;
            write(&store, own)?;
            store.remove(vec![name(own).into()])
        };

        let old_bytes = |shard: u32| {
            let blocks = self.engine().local_blocks_of(Shard(shard as u16));
            let old = blocks
                .iter()
                .filter(|block| Lane::of(block.span) == Lane::Samples && block.range.max.0 < trial.before_ms);
            (shard, old.map(|block| block.bytes).sum())
        };
        Outcome {
            error: attempt().err().map(|error| shorten(&error)),
            old_bytes: (0..self.shards.count()).map(old_bytes).collect(),
        }
    }

    /// Fails if a node that answers cannot use the location. Leaves nothing there.
    pub(super) fn try_everywhere(&self, location: &str, before_ms: i64) -> Result<Tried> {
        let store = self.connect(location)?;
        let trial = Trial { location: location.to_owned(), token: self.node().random() as u64, before_ms };
        write(&store, trial.token)?;

        let question = Question { about: Some(About::Location(trial.clone())) }.encode_to_vec();
        let answers = store.control.wait(self.node().ask_peers(Subject::Cold, &question, TIMEOUT_MS));
        let own = self.try_location(&trial);
        store.remove(vec![name(trial.token).into()])?;

        let view = self.node().view();
        let others = answers?
            .into_iter()
            .map(|(node, answer)| (node, answer.and_then(|bytes| Outcome::decode(bytes).ok())));
        let mut tried = Tried { nodes: 0, bytes: 0, warnings: Vec::new() };
        let mut by_shard = BTreeMap::<u32, u64>::new();
        for (node, outcome) in [(view.me, Some(own))].into_iter().chain(others) {
            let address = view.address_of(node);
            let Some(outcome) = outcome else {
                tried.warnings.push(format!("{address} {NOT_TRIED}"));
                continue;
            };
            if let Some(error) = outcome.error {
                return Err(Error::Conflict(format!("the node at {address}: {error}")));
            }

            tried.nodes += 1;
            for (shard, bytes) in outcome.old_bytes {
                let largest = by_shard.entry(shard).or_default();
                *largest = bytes.max(*largest);
            }
        }
        Ok(Tried { bytes: by_shard.values().sum(), ..tried })
    }

    /// Fails if a location has something else than a cold tier with this node's key. Returns whether it has its marker.
    pub(super) fn check_contents(&self, location: &str) -> Result<bool> {
        let mut store = self.connect(location)?;
        let secret = store.secret.take();
        for (name, what) in
            [(crate::format::MARKER, "has backups"), ("identity", "is a data directory or a snapshot")]
        {
            if store.get(name, |_| Ok(()))?.is_some() {
                return Err(Error::Invalid(format!(
                    "{location} {what}; the cold tier needs a location of its own"
                )));
            }
        }

        match store.get_message::<Marker>(MARKER) {
            Ok(Some(marker)) => {
                marker.choose_secret(MARKER, secret, true).map(|_| true).map_err(|why| store.denial(why))
            }
            Ok(None) | Err(Error::Damaged { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(super) fn write_marker(&self, location: &str) -> Result<()> {
        let store = self.connect(location)?;
        let marker = Marker::new(MARKER, self.node().random() as u64, store.secret.as_deref());
        store.put_plain(MARKER, &store::encode(MARKER, &marker), PutMode::Overwrite)
    }
}
