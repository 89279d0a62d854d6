//! Orders writes against deletions, so that rows from before a deletion are not stored after it.
//!
//! ```text
//! deletion   announce ─► apply to the replica ─► accept the view
//! write      check the fence and append, in one step; then send under a view from before the check
//! ```
//!
//! Rows that pass the check are in the local replica before the deletion is applied. Peers either apply the deletion
//! later, or refuse the view's epoch, and the next attempt checks again.

use cluster_core::view::View;
use model::{Busy, Deletion, Error};
use parking_lot::{Mutex, RwLock};
use std::sync::{Arc, OnceLock};

/// A position in the sequence of users' deletions. A deletion stays in memory while a cursor is before it.
#[derive(Clone, Default)]
pub struct DeletionCursor(Arc<OnceLock<(Arc<Deletion>, DeletionCursor)>>);

impl DeletionCursor {
    /// Returns the deletions after this position that have been announced so far.
    pub fn later(&self) -> impl Iterator<Item = &Arc<Deletion>> {
        std::iter::successors(self.0.get(), |(_, next)| next.0.get()).map(|(deletion, _)| deletion)
    }

    /// Moves past the deletions up to the number `last`, and returns them.
    pub fn advance(&mut self, last: i64) -> Vec<Arc<Deletion>> {
        let mut passed = Vec::new();
        while let Some((deletion, next)) = self.0.get().filter(|(next, _)| next.number <= last).cloned() {
            passed.push(deletion);
            *self = next;
        }
        passed
    }
}

impl Drop for DeletionCursor {
    /// Frees a long sequence without recursion.
    fn drop(&mut self) {
        let unlink = |cursor: &mut DeletionCursor| Arc::get_mut(&mut cursor.0)?.take();
        let mut link = unlink(self);
        while let Some((_, mut next)) = link {
            link = unlink(&mut next);
        }
    }
}

/// The deletions that make a write fail with [`Busy::ConcurrentDeletion`].
#[derive(Clone, Default)]
pub enum Fence {
    #[default]
    None,
    /// A later deletion of this namespace.
    Namespace(DeletionCursor, Arc<str>),
    /// Any later deletion.
    Any(DeletionCursor),
}

impl Fence {
    fn is_crossed(&self) -> bool {
        match self {
            Fence::None => false,
            Fence::Namespace(cursor, name) => cursor.later().any(|one| one.ends_namespace(name)),
            Fence::Any(cursor) => cursor.later().next().is_some(),
        }
    }
}

/// The node's end of the sequence.
#[derive(Default)]
pub(super) struct Announcements {
    /// The position of the current view.
    accepted: Mutex<DeletionCursor>,
    /// Held for reading during an append, and for writing during an announcement.
    appends: RwLock<()>,
}

impl Announcements {
    pub fn cursor(&self) -> DeletionCursor {
        self.accepted.lock().clone()
    }

    /// Announces the deletions of `view` after the number `accepted`. Blocks until running appends have finished.
    pub fn announce(&self, accepted: i64, view: &View) {
        let mut end = self.cursor();
        let last = end.advance(i64::MAX).last().map_or(accepted, |last| last.number);
        for deletion in view.deletions.iter().filter(|one| one.number > last && !one.is_expiry()) {
            let _exclusive = self.appends.write();
            end = end.0.get_or_init(|| (deletion.clone(), DeletionCursor::default())).1.clone();
        }
    }

    /// Records that the current view has the deletions up to the number `last`.
    pub fn accept(&self, last: i64) {
        self.accepted.lock().advance(last);
    }

    /// Runs `append` unless `fence` is crossed. No deletion is announced meanwhile.
    pub fn unless_crossed<T>(&self, fence: &Fence, append: impl FnOnce() -> T) -> Result<T, Error> {
        let _shared = self.appends.read();
        if fence.is_crossed() { Err(Error::Busy(Busy::ConcurrentDeletion)) } else { Ok(append()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_core::placement::{NodeId, Placement};

    fn view(deletions: impl IntoIterator<Item = Deletion>) -> View {
        let numbered =
            deletions.into_iter().zip(1..).map(|(one, number)| Arc::new(Deletion { number, ..one }));
        View {
            deletions: numbered.collect(),
            ..View::at_rest(1, NodeId(1), &[], 1, Placement::empty(1).unwrap())
        }
    }

    #[test]
    fn fence_is_crossed_by_deletions_that_its_view_lacks() {
        let announcements = Announcements::default();
        let deletion = Deletion::of_namespace("a");
        let view = view([Deletion::expiry(deletion.selectors.clone(), 5), deletion]);
        let crossed = |cursor: &DeletionCursor| {
            let [a, b] = ["a", "b"].map(|name| Fence::Namespace(cursor.clone(), name.into()));
            [a, b, Fence::Any(cursor.clone())]
                .map(|fence| announcements.unless_crossed(&fence, || ()).is_err())
        };
        let before = announcements.cursor();
        assert_eq!(crossed(&before), [false; 3]);
        announcements.announce(0, &view);
        let during = announcements.cursor();
        // A deletion that cannot be applied is announced again.
        announcements.announce(0, &view);
        announcements.accept(2);
        assert_eq!(before.later().map(|one| one.number).collect::<Vec<_>>(), [2]);
        assert_eq!([crossed(&before), crossed(&during)], [[true, false, true]; 2]);
        assert_eq!(crossed(&announcements.cursor()), [false; 3]);
    }

    #[test]
    fn long_sequence_is_freed_with_its_last_cursor() {
        let announcements = Announcements::default();
        let cursor = announcements.cursor();
        announcements.announce(0, &view(vec![Deletion::of_namespace("a"); 200_000]));
        announcements.accept(i64::MAX);
        let last = Arc::downgrade(cursor.later().last().unwrap());
        drop(cursor);
        assert!(last.upgrade().is_none());
    }
}
