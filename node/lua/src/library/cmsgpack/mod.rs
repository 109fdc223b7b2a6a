//! The `cmsgpack` library, compatible with lua-cmsgpack 0.4.

mod pack;
mod unpack;

use mlua_sys as ffi;

use crate::vm::exchange::{Exchange, set_function};
use crate::vm::raw;
use crate::vm::raw::{Function, State};

const FUNCTIONS: [(&[u8], Function); 4] = [
    (b"pack", pack::pack),
    (b"unpack", unpack::unpack),
    (b"unpack_one", unpack::unpack_one),
    (b"unpack_limit", unpack::unpack_limit),
];

const CONSTANTS: [(&[u8], &[u8]); 3] = [
    (b"_NAME", b"cmsgpack"),
    (b"_VERSION", b"lua-cmsgpack 0.4.0"),
    (b"_DESCRIPTION", b"MessagePack C implementation for Lua"),
];

pub(super) unsafe fn install(state: State, globals: std::ffi::c_int, exchange: *mut Exchange) {
    // SAFETY: the new table stays on top of the stack until it is stored in `globals`.
    unsafe {
        ffi::lua_createtable(state, 0, 8);
        for (name, function) in FUNCTIONS {
            set_function(state, exchange, name, function);
        }
        for (name, text) in CONSTANTS {
            raw::push(state, text);
            raw::set(state, -2, name);
        }
        raw::set(state, globals, b"cmsgpack");
    }
}
