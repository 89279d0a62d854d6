//! Retention: [`history`] decides which time has expired, [`size`] applies the size limit, and [`expiry`] deletes the
//! data.

pub(super) mod expiry;
pub(super) mod history;
pub(super) mod size;
