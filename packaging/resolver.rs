//! Name lookups in a static program. The programs that run outside a container share this file.

/// Keeps a static C library to its built-in sources of names. It would otherwise load the modules that `/etc/nsswitch.conf` names, and
/// crash in them. Call it first in `main`.
pub fn use_built_in_sources() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    #[expect(
        unsafe_code,
        reason = "both arguments are C strings that live for ever, and no other thread runs yet"
    )]
    for (database, sources) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
        }
        // It fails only for a database that it does not know.
        unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
    }
}
