//! The operations that only a cluster uses. [`operations`] implements [`model::Replica`], and [`sealed`] implements
//! [`model::SealedBlocks`].

pub(super) mod digests;
mod forget;
mod operations;
pub(super) mod sealed;
