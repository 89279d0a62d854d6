//! Checks for the decoders of untrusted bytes, from senders, other nodes or a possibly corrupt disk.
//!
//! Each module has two functions. `check` asserts the invariants that hold for any input, and returns whether the input
//! was accepted. `seeds` returns valid encodings for the initial corpus. The targets in `fuzz_targets/` run the checks
//! indefinitely. The system tests (`tests/tests/it/decoders.rs`) run them briefly, without instrumentation.

pub mod arrivals;
pub mod backup_jobs;
pub mod compression;
pub mod control_message;
pub mod control_state;
pub mod damage_file;
pub mod exemplars;
pub mod fragment;
pub mod frame;
pub mod graphite;
pub mod handshake;
pub mod hints;
pub mod identity;
pub mod influx;
pub mod node_file;
pub mod otlp;
pub mod placement;
pub mod raft_log;
pub mod raft_message;
pub mod read;
pub mod repair;
pub mod rows;
pub mod write_frame;

/// The check and seeds for one decoder.
pub struct Decoder {
    /// Name of the module and of its fuzz target.
    pub name: &'static str,
    /// Returns whether the input was accepted, and panics if an invariant is violated.
    pub check: fn(&[u8]) -> bool,
    /// Returns inputs that `check` accepts.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

macro_rules! all {
    ($($name:ident)*) => {
        pub const ALL: &[Decoder] =
            &[$(Decoder { name: stringify!($name), check: $name::check, seeds: $name::seeds }),*];
    };
}

all! {
    arrivals backup_jobs control_message control_state damage_file exemplars fragment frame handshake hints identity
    node_file placement raft_log raft_message read repair rows write_frame
    compression graphite influx otlp
}

/// Runs the decoder of a sender's format, and asserts that its batch is consistent. Returns whether all input was accepted.
fn check_batch(
    decode: impl FnOnce(
        &mut model::Batch,
        model::SeriesKey,
        &ingest::Limits,
    ) -> Result<ingest::store::Decoded, ingest::Refusal>,
) -> bool {
    let (mut batch, key) = (model::Batch::default(), model::SeriesKey([1, 2, 3, 4]));
    let limits = ingest::Limits { batch_bytes_max: 1 << 20, ..Default::default() };
    let Ok(decoded) = decode(&mut batch, key, &limits) else { return false };
    assert!(batch.memory() <= 4 * limits.batch_bytes_max);
    assert!(batch.starts.is_empty() || batch.starts.len() == batch.timestamps.len());
    for series in &batch.series {
        let labels = batch.labels(series);
        assert_eq!(series.id, key.hash(labels));
        assert!(model::labels::Pairs::new(labels).map(|(name, _)| name).is_sorted());
        assert!(
            !batch.values[series.floats()].is_empty() || !batch.histograms[series.histograms()].is_empty()
        );
    }
    batch.histograms.iter().for_each(|row| row.histogram.validate().expect("a valid histogram"));
    decoded.problems.is_empty()
}

/// Encodes a list of byte strings as one input, each prefixed with a two-byte length.
fn join(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
    let mut all = Vec::new();
    for part in parts {
        let part = part.as_ref();
        all.extend_from_slice(&(part.len() as u16).to_le_bytes());
        all.extend_from_slice(part);
    }
    all
}

/// Splits an input written by [`join`]. A length that exceeds the input takes the remaining bytes.
fn parts(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (len, rest) = bytes.split_first_chunk()?;
        let (part, behind) = rest.split_at(rest.len().min(usize::from(u16::from_le_bytes(*len))));
        bytes = behind;
        Some(part)
    })
}

/// Appends the checksum line that ends each small file in the data directory, so that mutations reach the parser.
fn sealed(body: &[u8]) -> Vec<u8> {
    let mut text = body.to_vec();
    text.extend_from_slice(format!("crc32 = {:08x}\n", crc32fast::hash(body)).as_bytes());
    text
}

/// Removes the checksum line.
fn unsealed(text: &[u8]) -> Vec<u8> {
    let end = text.len() - "crc32 = 00000000\n".len();
    text[..end].to_vec()
}

/// Returns node `me`'s view of a cluster with two nodes, two shards and a replication factor of two.
fn view(me: u128) -> cluster_core::view::View {
    use cluster_core::placement::{Node, NodeId, NodeState, Placement, Policy, compute};
    use cluster_core::view::View;
    use std::num::{NonZeroU8, NonZeroU32};

    let node = |id| Node {
        id: NodeId(id),
        domain: format!("z{id}").parse().expect("a path"),
        capacity: NonZeroU32::MIN,
        state: NodeState::Up,
    };
    let nodes = [node(1), node(2)];
    let policy = Policy { replication_factor: NonZeroU8::new(2).expect("not zero"), shards: 2 };
    let empty = Placement::empty(2).expect("a power of two");
    let placement = empty.adopt(&compute(&empty, &nodes, &policy).expect("there is room"));
    View { leader: Some(NodeId(1)), ..View::at_rest(CLUSTER, NodeId(me), &nodes, 2, placement) }
}

/// The cluster id used by [`view`].
const CLUSTER: u128 = 7;
