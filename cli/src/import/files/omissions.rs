//! The parts of a source that could not be imported.

use super::store::{Error, Result};
use crate::import::progress;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The first cause for each part, such as a block.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Omissions(BTreeMap<String, String>);

impl Omissions {
    pub fn add(&mut self, part: &str, cause: String) {
        if !self.0.contains_key(part) {
            progress::warn(format_args!("cannot import all of {part}: {cause}"));
            self.0.insert(part.to_owned(), cause);
        }
    }

    /// Records damage to `part` and returns `None`, or passes on any other result.
    pub fn tolerate<T>(&mut self, part: &str, result: Result<T>) -> anyhow::Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(Error::Fatal(error)) => Err(error),
            Err(Error::Damage(cause)) => {
                self.add(part, cause);
                Ok(None)
            }
        }
    }

    pub fn has(&self, part: &str) -> bool {
        self.0.contains_key(part)
    }

    pub fn remove(&mut self, part: &str) {
        self.0.remove(part);
    }

    pub fn extend(&mut self, more: Omissions) {
        self.0.extend(more.0);
    }

    pub fn lines(&self) -> Vec<String> {
        self.0.iter().map(|(part, cause)| format!("{part}: {cause}")).collect()
    }
}
