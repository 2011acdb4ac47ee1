//! The sources from which the C library takes the names of hosts, users and groups.

/// Restricts lookups to the files in /etc and to DNS. A static program would otherwise load the
/// plugins that nsswitch.conf names, which belong to another C library and crash it. Must be called
/// before the first thread starts.
#[allow(unsafe_code, reason = "the C library has no other interface")]
pub fn use_no_plugins() {
    #[cfg(target_env = "gnu")]
    {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
        }
        let files = [c"passwd", c"group", c"initgroups", c"services"].map(|it| (it, c"files"));
        for (database, sources) in files.into_iter().chain([(c"hosts", c"files dns")]) {
            // SAFETY: <nss.h> declares the function like this, and both strings are static.
            unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
        }
    }
}
