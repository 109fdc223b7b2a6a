//! Name lookups in a static binary.
#![expect(unsafe_code, reason = "NSS is a C API")]

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Makes a static glibc ignore `nsswitch.conf`. It would load the host's NSS modules, and those of systemd crash it.
pub(crate) fn use_built_in_services() {
    if !cfg!(target_feature = "crt-static") {
        return;
    }
    for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
        // SAFETY: both arguments are static C strings. The call fails only for an unknown database.
        unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
    }
}
