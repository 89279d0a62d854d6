//! Bugs that tests plant on purpose, to prove that their checks detect them.
//!
//! Each bug is a [`plant!`] statement in the code that it breaks. Without the feature `enabled`, the statement expands to
//! nothing, so a file without those statements is the shipped code. With it, each thread can have one active bug.

mod bugs;

pub use bugs::Bug;
use std::cell::Cell;

thread_local! {
    static ACTIVE: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Activates one bug on the current thread, or none.
pub fn activate(bug: Option<Bug>) {
    ACTIVE.set(bug);
}

#[inline]
pub fn is_active(bug: Bug) -> bool {
    ACTIVE.get() == Some(bug)
}

/// While a bug is active and the optional condition holds, runs a statement or shadows a variable:
///
/// ```text
/// plant!(SkipFetch, return);
/// plant!(RetryAtOne if attempts > 0, let consistency = Consistency::One);
/// ```
#[cfg(feature = "enabled")]
#[macro_export]
macro_rules! plant {
    ($bug:ident $(if $condition:expr)?, let $name:ident = $value:expr) => {
        let $name = if $crate::is_active($crate::Bug::$bug) $(&& $condition)? { $value } else { $name };
    };
    ($bug:ident $(if $condition:expr)?, $action:expr) => {
        if $crate::is_active($crate::Bug::$bug) $(&& $condition)? {
            $action;
        }
    };
}

#[cfg(not(feature = "enabled"))]
#[macro_export]
macro_rules! plant {
    ($($ignored:tt)*) => {};
}
