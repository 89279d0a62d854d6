//! Primitives for the cluster's binary formats: little-endian integers and varint length prefixes.
//!
//! A [`Reader`] treats its input as untrusted and checks every length against the remaining bytes before allocating.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

mod layout;
mod shared;

pub use layout::{Fixed, Plain, Rest, Wire};
pub use shared::Shared;

use crate::placement::NodeId;
use model::{Input, Shard, varint};

/// A decoding error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed {what}; it was written by another program, or is corrupt")]
pub struct Malformed {
    /// Name of the structure being decoded.
    pub what: &'static str,
}

/// A [`NodeId`] in a protobuf message.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Id {
    #[prost(fixed64, tag = "1")]
    high: u64,
    #[prost(fixed64, tag = "2")]
    low: u64,
}

impl Id {
    pub fn of(node: &NodeId) -> Id {
        Id::new(node.0)
    }

    pub fn new(number: u128) -> Id {
        Id { high: (number >> 64) as u64, low: number as u64 }
    }

    pub fn get(&self) -> u128 {
        u128::from(self.high) << 64 | u128::from(self.low)
    }

    pub fn node(&self) -> NodeId {
        NodeId(self.get())
    }
}

/// Appends values to a buffer.
pub struct Writer(pub Vec<u8>);

impl Default for Writer {
    /// Preallocates enough for the short control plane messages, which are the most frequent.
    fn default() -> Writer {
        Writer(Vec::with_capacity(128))
    }
}

impl Writer {
    pub fn put(&mut self, value: &impl Wire) {
        value.write_to(self);
    }

    #[inline]
    pub fn u8(&mut self, value: u8) {
        self.0.push(value);
    }

    #[inline]
    pub fn u64(&mut self, value: u64) {
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    #[inline]
    pub fn u128(&mut self, value: u128) {
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    #[inline]
    pub fn varint(&mut self, value: u64) {
        varint::put(&mut self.0, value);
    }

    #[inline]
    pub fn count(&mut self, value: usize) {
        self.varint(value as u64);
    }

    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.0.extend_from_slice(bytes);
    }

    /// Appends a protobuf message with its length.
    pub fn message(&mut self, message: &impl prost::Message) {
        self.bytes(&message.encode_to_vec());
    }
}

/// Reads values from the front of a slice.
#[derive(Clone)]
pub struct Reader<'a> {
    input: Input<'a>,
    what: &'static str,
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8], what: &'static str) -> Reader<'a> {
        Reader { input: Input(bytes), what }
    }

    #[inline]
    pub fn malformed(&self) -> Malformed {
        Malformed { what: self.what }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        self.input.array().ok_or(self.malformed())
    }

    #[inline]
    pub fn u8(&mut self) -> Result<u8, Malformed> {
        Ok(u8::from_le_bytes(self.array()?))
    }

    #[inline]
    pub fn u64(&mut self) -> Result<u64, Malformed> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    #[inline]
    pub fn u128(&mut self) -> Result<u128, Malformed> {
        Ok(u128::from_le_bytes(self.array()?))
    }

    /// Reads a varint. Only the shortest form is accepted, so that encodings are canonical.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, Malformed> {
        self.input.strict_varint().ok_or(self.malformed())
    }

    /// Reads an element count. Elements take at least one byte each, so it must not exceed the remaining bytes.
    #[inline]
    pub fn count(&mut self) -> Result<usize, Malformed> {
        let count = usize::try_from(self.varint()?).map_err(|_| self.malformed())?;
        if count > self.input.0.len() {
            return Err(self.malformed());
        }
        Ok(count)
    }

    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let count = self.count()?;
        self.input.take(count).ok_or(self.malformed())
    }

    /// Reads a protobuf message with its length. Only the canonical encoding is accepted, so a field that this release
    /// does not know is never dropped silently.
    pub fn message<T: prost::Message + Default>(&mut self) -> Result<T, Malformed> {
        let bytes = self.bytes()?;
        T::decode(bytes).ok().filter(|message| message.encode_to_vec() == bytes).ok_or(self.malformed())
    }

    pub fn varint_u32(&mut self) -> Result<u32, Malformed> {
        u32::try_from(self.varint()?).map_err(|_| self.malformed())
    }

    pub fn shard(&mut self) -> Result<Shard, Malformed> {
        u16::try_from(self.varint()?).map(Shard).map_err(|_| self.malformed())
    }

    pub fn bool(&mut self) -> Result<bool, Malformed> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.malformed()),
        }
    }

    pub fn string(&mut self) -> Result<String, Malformed> {
        std::str::from_utf8(self.bytes()?).map(str::to_owned).map_err(|_| self.malformed())
    }

    /// Reads a count followed by that many elements.
    pub fn list<T>(
        &mut self,
        mut one: impl FnMut(&mut Reader<'a>) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let count = self.count()?;
        let mut all = Vec::with_capacity(count.min(16));
        for _ in 0..count {
            all.push(one(self)?);
        }
        Ok(all)
    }

    pub fn get<T: Wire>(&mut self) -> Result<T, Malformed> {
        T::read_from(self)
    }

    /// Reads a value that must end the input.
    pub fn last<T: Wire>(mut self) -> Result<T, Malformed> {
        let value = self.get()?;
        self.end().map(|()| value)
    }

    /// Reads a version byte, which must be `version`.
    pub fn version(&mut self, version: u8) -> Result<(), Malformed> {
        if self.u8()? == version { Ok(()) } else { Err(self.malformed()) }
    }

    pub fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.input.0)
    }

    /// Fails if any input remains.
    pub fn end(&self) -> Result<(), Malformed> {
        if self.input.0.is_empty() { Ok(()) } else { Err(self.malformed()) }
    }
}
