//! Applies changes to the state of [backups](crate::backups).

use super::*;
use crate::backups::Change;
use model::Deletion;

impl State {
    pub(super) fn change_backups(&mut self, change: &Change) -> Result<Outcome, Refusal> {
        self.require(Feature::Details)?;
        let mut backups = self.details.backups.clone().unwrap_or_default();
        let outcome = backups.apply(change)?;
        Arc::make_mut(&mut self.details).backups = Some(backups);
        Ok(outcome)
    }

    pub(super) fn note_deletion_for_backups(&mut self, bytes: &[u8]) {
        if self.details.backups.is_some() && Deletion::decode(1, bytes).is_some_and(|one| !one.is_expiry()) {
            let may_defer = self.has(Feature::AtomicChanges);
            Arc::make_mut(&mut self.details)
                .backups
                .iter_mut()
                .for_each(|all| all.note_deletion(bytes, may_defer));
        }
    }
}
