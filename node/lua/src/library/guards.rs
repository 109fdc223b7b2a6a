//! Restricted versions of the Lua 5.1 functions that a malicious script could use to compromise the process.

use std::ffi::c_int;
use std::mem::MaybeUninit;

use mlua_sys as ffi;

use crate::vm::exchange::Exchange;
use crate::vm::heap::Heap;
use crate::vm::raw;
use crate::vm::raw::{Function, State, call_wrapped};

/// First byte of precompiled Lua bytecode.
pub(crate) const BYTECODE_MARKER: u8 = 0x1b;

pub(super) unsafe fn install(state: State, globals: c_int) {
    // SAFETY: the standard libraries are loaded in the VM's original globals.
    unsafe {
        let functions: [(&[u8], Function); 4] = [
            (b"pcall", pcall),
            (b"collectgarbage", collectgarbage),
            (b"load", load),
            (b"loadstring", loadstring),
        ];
        for (name, function) in functions {
            raw::get(state, ffi::LUA_GLOBALSINDEX, name);
            ffi::lua_pushcclosure(state, function, 1);
            raw::set(state, globals, name);
        }
        // Expose only `os.clock`.
        raw::get(state, ffi::LUA_GLOBALSINDEX, b"os");
        ffi::lua_createtable(state, 0, 1);
        raw::get(state, -2, b"clock");
        raw::set(state, -2, b"clock");
        raw::set(state, globals, b"os");
        ffi::lua_pop(state, 1);
    }
}

/// Wraps `pcall` to return an error table's message as a string, which existing scripts expect.
unsafe extern "C-unwind" fn pcall(state: State) -> c_int {
    // SAFETY: the results or the error replace the function and its arguments on the stack.
    unsafe {
        ffi::luaL_checkany(state, 1);
        let arguments = ffi::lua_gettop(state) - 1;
        let succeeded = ffi::lua_pcall(state, arguments, ffi::LUA_MULTRET, 0) == ffi::LUA_OK;
        if !succeeded {
            // The error may have interrupted an encoder such as `cjson.encode`. Free its buffer, which counts toward
            // the script's memory limit.
            Exchange::from_registry(state)
                .scratch
                .release(Heap::of(state));
        }
        // The results may fill the stack.
        ffi::luaL_checkstack_(state, 1, c"too many results".as_ptr());
        if !succeeded && ffi::lua_type(state, -1) == ffi::LUA_TTABLE {
            raw::get(state, -1, b"err");
            match ffi::lua_isstring(state, -1) {
                0 => ffi::lua_pop(state, 1),
                _ => ffi::lua_replace(state, -2),
            }
        }
        ffi::lua_pushboolean(state, c_int::from(succeeded));
        ffi::lua_insert(state, 1);
        ffi::lua_gettop(state)
    }
}

/// Lets scripts query memory and trigger collection, but not reconfigure the shared collector.
unsafe extern "C-unwind" fn collectgarbage(state: State) -> c_int {
    // SAFETY: either `call_guarded` runs Lua's original `collectgarbage`, or a number is pushed.
    unsafe {
        match raw::string(state, 1) {
            Some(b"stop" | b"restart" | b"setpause" | b"setstepmul") => {
                ffi::lua_pushnumber(state, 0.0);
                1
            }
            _ => call_wrapped(state),
        }
    }
}

unsafe extern "C-unwind" fn loadstring(state: State) -> c_int {
    // SAFETY: the source stays at stack index 1.
    unsafe {
        raw::check_string(state, 1);
        compile(state, 1, 2)
    }
}

/// `load(function, name)`: concatenates all pieces first, so that no script code runs inside the parser.
unsafe extern "C-unwind" fn load(state: State) -> c_int {
    // SAFETY: the `luaL_Buffer` uses only stack slots above the arguments.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TFUNCTION);
        ffi::lua_settop(state, 2);
        let mut source = MaybeUninit::<ffi::luaL_Buffer>::uninit();
        let source = source.as_mut_ptr();
        ffi::luaL_buffinit(state, source);
        loop {
            ffi::lua_pushvalue(state, 1);
            ffi::lua_call(state, 0, 1);
            match ffi::lua_type(state, -1) {
                ffi::LUA_TNIL => break,
                ffi::LUA_TSTRING if ffi::lua_objlen(state, -1) == 0 => break,
                ffi::LUA_TSTRING | ffi::LUA_TNUMBER => ffi::luaL_addvalue(source),
                _ => {
                    ffi::luaL_error(state, c"reader function must return a string".as_ptr());
                }
            }
        }
        ffi::lua_pop(state, 1);
        ffi::luaL_pushresult(source);
        if ffi::lua_type(state, 2) == ffi::LUA_TNIL {
            raw::push(state, b"=(load)");
            ffi::lua_replace(state, 2);
        }
        compile(state, 3, 2)
    }
}

/// Compiles the source at stack index `text`. The chunk name is the string at `name`, or else the source itself.
unsafe fn compile(state: State, text: c_int, name: c_int) -> c_int {
    // SAFETY: text and name stay on the stack until the parser is done.
    unsafe {
        let source = raw::check_string(state, text);
        let is_named = ffi::lua_type(state, name) > ffi::LUA_TNIL;
        let name = raw::check_string(state, if is_named { name } else { text });
        if source.first() == Some(&BYTECODE_MARKER) {
            ffi::lua_pushnil(state);
            raw::push(state, b"compiled chunks cannot be loaded");
            return 2;
        }
        push_chunk(state, source, name)
    }
}

/// Pushes the compiled function, or `nil` and an error message. Returns the number of values pushed.
///
/// # Safety
/// `source` and `name` must stay valid and be followed by a NUL.
unsafe fn push_chunk(state: State, source: &[u8], name: &[u8]) -> c_int {
    // SAFETY: `name` is NUL-terminated.
    unsafe {
        let name = name.as_ptr().cast();
        match ffi::luaL_loadbuffer(state, source.as_ptr().cast(), source.len(), name) {
            ffi::LUA_OK => 1,
            _ => {
                ffi::lua_pushnil(state);
                ffi::lua_insert(state, -2);
                2
            }
        }
    }
}
