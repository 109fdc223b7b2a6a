//! `redis.register_function`, which libraries call during FUNCTION LOAD.

use std::ffi::c_int;

use mlua_sys as ffi;

use crate::vm::errors::raise;
use crate::vm::exchange::{Chunk, Exchange, RegisteredFunction};
use crate::vm::heap::Heap;
use crate::vm::raw;
use crate::vm::raw::State;

/// The error for an invalid library or function name.
const BAD_NAME: &str = "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

/// `register_function(name, callback)` or `register_function{function_name = .., callback = .., flags = .., description = ..}`
pub(crate) unsafe extern "C-unwind" fn register(state: State) -> c_int {
    // SAFETY: values that need dropping exist only in `record_function`, which never raises.
    unsafe {
        let count = ffi::lua_gettop(state);
        if !(1..=2).contains(&count) {
            raise(
                state,
                "wrong number of arguments to redis.register_function",
            );
        }
        if count == 1 {
            unpack_named_args(state);
        } else if ffi::lua_type(state, 2) != ffi::LUA_TFUNCTION {
            raise(
                state,
                "second argument to redis.register_function must be a function",
            );
        }
        if ffi::lua_isstring(state, 1) == 0 {
            raise(
                state,
                "first argument to redis.register_function must be a string",
            );
        }
        ffi::lua_settop(state, 4);
        // Coerce numbers to strings.
        raw::check_string(state, 1);
        if ffi::lua_type(state, 4) != ffi::LUA_TNIL {
            raw::check_string(state, 4);
        }
        ffi::lua_pushvalue(state, 2);
        let handle = ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX);
        if let Err(reason) = record_function(state, handle) {
            ffi::luaL_unref(state, ffi::LUA_REGISTRYINDEX, handle);
            raise(state, reason);
        }
        0
    }
}

/// Converts the named-argument table to positional arguments: name, callback, flags, description.
unsafe fn unpack_named_args(state: State) {
    // SAFETY: the table stays at index 1 until its fields are copied, and all error messages are static.
    unsafe {
        if ffi::lua_type(state, 1) != ffi::LUA_TTABLE {
            raise(
                state,
                "calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).",
            );
        }
        ffi::lua_settop(state, 5);
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, 1) != 0 {
            let index = match raw::string(state, -2) {
                Some(b"function_name") => 2,
                Some(b"callback") => 3,
                Some(b"flags") => 4,
                Some(b"description") => 5,
                _ => raise(state, "unknown argument given to redis.register_function"),
            };
            let is_valid = match index {
                2 | 5 => ffi::lua_isstring(state, -1) != 0,
                3 => ffi::lua_type(state, -1) == ffi::LUA_TFUNCTION,
                _ => ffi::lua_type(state, -1) == ffi::LUA_TTABLE,
            };
            if !is_valid {
                raise(
                    state,
                    match index {
                        2 => {
                            "function_name argument given to redis.register_function must be a string"
                        }
                        3 => {
                            "callback argument given to redis.register_function must be a function"
                        }
                        4 => {
                            "flags argument to redis.register_function must be a table representing function flags"
                        }
                        _ => {
                            "description argument given to redis.register_function must be a string"
                        }
                    },
                );
            }
            ffi::lua_replace(state, index);
        }
        if ffi::lua_type(state, 2) == ffi::LUA_TNIL {
            raise(
                state,
                "redis.register_function must get a function name argument",
            );
        }
        if ffi::lua_type(state, 3) == ffi::LUA_TNIL {
            raise(
                state,
                "redis.register_function must get a callback argument",
            );
        }
        ffi::lua_remove(state, 1);
    }
}

unsafe fn record_function(state: State, handle: c_int) -> Result<(), &'static str> {
    // SAFETY: strings stay on the stack while they are copied; nothing here raises an error.
    unsafe {
        let exchange = Exchange::of(state);
        let Some(registered) = &mut exchange.registered else {
            return Err("redis.register_function can only be called on FUNCTION LOAD command");
        };
        let name = raw::string(state, 1).unwrap_or_default();
        if !is_valid_name(name) {
            return Err(BAD_NAME);
        }
        if registered.iter().any(|other| other.name == name) {
            return Err("Function already exists in the library");
        }
        let mut flags = Vec::new();
        if ffi::lua_type(state, 3) == ffi::LUA_TTABLE {
            for i in 1.. {
                ffi::lua_rawgeti_(state, 3, i);
                let flag = raw::string(state, -1).map(<[u8]>::to_vec);
                let is_end = ffi::lua_type(state, -1) == ffi::LUA_TNIL;
                ffi::lua_pop(state, 1);
                match flag {
                    Some(flag) if FLAGS.contains(&flag.as_slice()) => flags.push(flag),
                    None if is_end => break,
                    _ => return Err("unknown flag given"),
                }
            }
        }
        let description = raw::string(state, 4);
        let flag_bytes = flags.iter().map(|flag| size_of_val(flag) + flag.len());
        exchange.registered_bytes +=
            name.len() + description.map_or(0, <[u8]>::len) + flag_bytes.sum::<usize>();
        if exchange.registered_bytes > Heap::of(state).limit() {
            return Err("not enough memory");
        }
        registered.push(RegisteredFunction {
            name: name.to_vec(),
            chunk: Chunk(handle),
            description: description.map(<[u8]>::to_vec),
            flags,
        });
        Ok(())
    }
}

/// Flags accepted by functions and scripts.
pub const FLAGS: [&[u8]; 5] = [
    b"no-writes",
    b"allow-oom",
    b"allow-stale",
    b"no-cluster",
    b"allow-cross-slot-keys",
];

/// Returns whether `name` is a valid library or function name.
pub fn is_valid_name(name: &[u8]) -> bool {
    let is_valid = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    !name.is_empty() && name.iter().all(is_valid)
}
