//! The libraries that Redis bundles, and restricted replacements for standard Lua functions.
//!
//! The exchange (`Exchange`) is the state that the server shares with the running script. An upvalue is a value that a
//! Lua closure captures.

mod bit;
pub(crate) mod cjson;
mod cmsgpack;
pub(crate) mod guards;
pub(crate) mod patterns;
pub(crate) mod random;
mod strings;
mod structs;

use std::ffi::c_int;

use mlua_sys as ffi;

use crate::vm::exchange::Exchange;
use crate::vm::raw;
use crate::vm::raw::{Function, State};

/// Installs all libraries in the table at `globals`.
///
/// # Safety
/// The standard libraries must be loaded in the VM's original globals, and the exchange must outlive the VM.
pub(crate) unsafe fn install(state: State, globals: c_int, exchange: *mut Exchange) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        bit::install(state, globals);
        cjson::install(state, globals, exchange);
        cmsgpack::install(state, globals, exchange);
        structs::install(state, globals, exchange);
        random::install(state, globals, exchange);
        strings::install(state, globals, exchange);
        guards::install(state, globals);
    }
}

/// Installs a library whose functions have no upvalues.
unsafe fn set_library(state: State, globals: c_int, name: &[u8], functions: &[(&[u8], Function)]) {
    // SAFETY: the new table stays on top of the stack until it is stored in `globals`.
    unsafe {
        ffi::lua_createtable(state, 0, functions.len() as c_int);
        for (name, function) in functions {
            ffi::lua_pushcclosure(state, *function, 0);
            raw::set(state, -2, name);
        }
        raw::set(state, globals, name);
    }
}
