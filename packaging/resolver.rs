//! Host name resolution in a statically linked binary. Shared by the programs that run outside a container.

/// Restricts a statically linked glibc to its built-in NSS services. It would otherwise load the modules listed in
/// `/etc/nsswitch.conf`, and crash in them. Call this first in `main`.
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
        // The call fails only for an unknown NSS database name.
        unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
    }
}
