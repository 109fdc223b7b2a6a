//! The read-only global environment of scripts.
//!
//! Lua 5.1 has no read-only tables, so scripts get an empty proxy for each shared table. `__index` forwards reads and
//! `__newindex` rejects writes. Functions that bypass metatables (`rawset`, `next`, `table.insert`, ...) recognize a
//! proxy by a marker that scripts cannot forge. For a script's own tables, the only overhead is one metatable check.

use std::ffi::{c_int, c_void};

use mlua_sys as ffi;

use crate::vm::errors::push_error;
use crate::vm::exchange::{Dialect, Exchange, ServerInfo};
use crate::vm::raw;
use crate::vm::raw::{Function, State, call_wrapped};
use crate::{api, library};

/// Standard globals that are copied into the sandbox.
const GLOBALS: [&[u8]; 17] = [
    b"_VERSION",
    b"assert",
    b"coroutine",
    b"error",
    b"gcinfo",
    b"getmetatable",
    b"ipairs",
    b"math",
    b"rawequal",
    b"select",
    b"string",
    b"table",
    b"tonumber",
    b"tostring",
    b"type",
    b"unpack",
    b"xpcall",
];

/// `(library, name)` of the functions that write or read their table argument without consulting its metatable.
const RAW_WRITERS: [(&[u8], &[u8]); 6] = [
    (b"", b"rawset"),
    (b"", b"setmetatable"),
    (b"table", b"insert"),
    (b"table", b"remove"),
    (b"table", b"setn"),
    (b"table", b"sort"),
];
const RAW_READERS: [(&[u8], &[u8]); 2] = [(b"", b"rawget"), (b"", b"next")];

/// The address of this static marks proxy tables. Its distinct value keeps it from being merged with another static.
static PROXY_MARKER: u8 = 2;

/// Installs the sandbox as the globals of `state`, and pushes the real table behind the proxy.
///
/// # Safety
/// The base, `string`, `table`, `math` and `os` libraries must be loaded, and the exchange must outlive the VM.
pub(crate) unsafe fn build(
    state: State,
    exchange: *mut Exchange,
    dialect: Dialect,
    server_info: ServerInfo,
) {
    // SAFETY: the new globals table stays at index `globals` throughout.
    unsafe {
        ffi::lua_createtable(state, 0, 40);
        let globals = ffi::lua_gettop(state);
        for name in GLOBALS {
            raw::get(state, ffi::LUA_GLOBALSINDEX, name);
            raw::set(state, globals, name);
        }
        for (library, name) in RAW_WRITERS {
            guard(state, globals, library, name, guarded_write);
        }
        for (library, name) in RAW_READERS {
            guard(state, globals, library, name, guarded_read);
        }
        library::install(state, globals, exchange);
        set_pairs(state, globals);

        ffi::lua_createtable(state, 0, 24);
        api::fill(state, exchange, dialect, server_info);
        ffi::lua_pushvalue(state, -1);
        raw::set(state, globals, b"server");
        raw::set(state, globals, b"redis");

        protect_libraries(state, globals);
        protect_strings(state, globals);
        reject_missing_fields(state, globals);
        // Stack: globals, proxy.
        push_proxy(state, globals);
        ffi::lua_pushvalue(state, -1);
        raw::set(state, globals, b"_G");
        ffi::lua_replace(state, ffi::LUA_GLOBALSINDEX);
    }
}

/// Pushes the globals used during FUNCTION LOAD: only a reduced `redis` table with `register_function`.
///
/// # Safety
/// As for [`build`], which must have been called.
pub(crate) unsafe fn push_loading_globals(
    state: State,
    exchange: *mut Exchange,
    server_info: ServerInfo,
) {
    // SAFETY: the stack holds the globals, then `redis`, then its proxy.
    unsafe {
        ffi::lua_createtable(state, 0, 2);
        let globals = ffi::lua_gettop(state);
        ffi::lua_createtable(state, 0, 12);
        api::fill_for_loading(state, exchange, server_info);
        reject_missing_fields(state, -1);
        push_proxy(state, -1);
        ffi::lua_pushvalue(state, -1);
        raw::set(state, globals, b"server");
        raw::set(state, globals, b"redis");
        ffi::lua_pop(state, 1);
        reject_missing_fields(state, globals);
    }
}

/// Swaps the table behind the globals proxy with the one on top of the stack.
///
/// # Safety
/// The sandbox must be installed, and the top value must be a table.
pub(crate) unsafe fn swap_globals(state: State) {
    // SAFETY: the proxy's metatable has the real globals as `__index`.
    unsafe {
        ffi::lua_getmetatable(state, ffi::LUA_GLOBALSINDEX);
        let metatable = ffi::lua_gettop(state);
        raw::get(state, metatable, b"__index");
        ffi::lua_insert(state, metatable - 1);
        // Stack: old globals, new globals, metatable.
        ffi::lua_pushvalue(state, metatable);
        raw::set(state, metatable + 1, b"__index");
        ffi::lua_pop(state, 2);
    }
}

/// Pushes a read-only proxy for the table at `index`.
unsafe fn push_proxy(state: State, index: c_int) {
    // SAFETY: only modifies the two tables created here.
    unsafe {
        let real = raw::absolute(state, index);
        ffi::lua_createtable(state, 0, 0);
        ffi::lua_createtable(state, 0, 4);
        ffi::lua_pushvalue(state, real);
        raw::set(state, -2, b"__index");
        ffi::lua_pushcclosure(state, reject_write, 0);
        raw::set(state, -2, b"__newindex");
        ffi::lua_pushboolean(state, 0);
        raw::set(state, -2, b"__metatable");
        ffi::lua_pushlightuserdata(state, proxy_marker());
        ffi::lua_pushvalue(state, real);
        ffi::lua_rawset(state, -3);
        ffi::lua_setmetatable(state, -2);
    }
}

fn proxy_marker() -> *mut c_void {
    (&raw const PROXY_MARKER).cast_mut().cast()
}

/// If the value at `index` is a proxy, pushes its real table and returns true.
unsafe fn push_real(state: State, index: c_int) -> bool {
    // SAFETY: all temporary values are popped.
    unsafe {
        if ffi::lua_getmetatable(state, index) == 0 {
            return false;
        }
        ffi::lua_pushlightuserdata(state, proxy_marker());
        ffi::lua_rawget_(state, -2);
        ffi::lua_remove(state, -2);
        let is_proxy = ffi::lua_type(state, -1) == ffi::LUA_TTABLE;
        if !is_proxy {
            ffi::lua_pop(state, 1);
        }
        is_proxy
    }
}

unsafe fn protect_libraries(state: State, globals: c_int) {
    const LIBRARIES: [&[u8]; 11] = [
        b"bit",
        b"cjson",
        b"cmsgpack",
        b"coroutine",
        b"math",
        b"os",
        b"redis",
        b"server",
        b"string",
        b"struct",
        b"table",
    ];
    // SAFETY: each library is a table in `globals`.
    unsafe {
        for name in LIBRARIES {
            raw::get(state, globals, name);
            push_proxy(state, -1);
            raw::set(state, globals, name);
            ffi::lua_pop(state, 1);
        }
    }
}

/// Makes the string metatable read-only.
unsafe fn protect_strings(state: State, globals: c_int) {
    // SAFETY: loading the `string` library created the string metatable.
    unsafe {
        raw::push(state, b"");
        ffi::lua_getmetatable(state, -1);
        ffi::lua_createtable(state, 0, 1);
        raw::get(state, globals, b"string");
        raw::set(state, -2, b"__index");
        push_proxy(state, -1);
        raw::set(state, -3, b"__metatable");
        ffi::lua_pop(state, 3);
    }
}

/// Makes reading a missing field of the table at `index` raise an error.
unsafe fn reject_missing_fields(state: State, index: c_int) {
    // SAFETY: the value at `index` is a table, and its metatable is created here.
    unsafe {
        let table = raw::absolute(state, index);
        ffi::lua_createtable(state, 0, 1);
        ffi::lua_pushcclosure(state, missing_field, 0);
        raw::set(state, -2, b"__index");
        ffi::lua_setmetatable(state, table);
    }
}

unsafe extern "C-unwind" fn missing_field(state: State) -> c_int {
    // SAFETY: Lua copies the name into the message.
    unsafe {
        ffi::luaL_error(
            state,
            c"Script attempted to access nonexistent global variable '%s'".as_ptr(),
            ffi::lua_tolstring(state, 2, std::ptr::null_mut()),
        )
    }
}

/// The `__newindex` metamethod of proxies.
unsafe extern "C-unwind" fn reject_write(state: State) -> c_int {
    // SAFETY: the message is a static C string.
    unsafe { ffi::luaL_error(state, c"Attempt to modify a readonly table".as_ptr()) }
}

/// Replaces a standard function with `wrapper`, which gets the original as its first upvalue.
unsafe fn guard(state: State, globals: c_int, library: &[u8], name: &[u8], wrapper: Function) {
    // SAFETY: the containing table is below the closure on the stack.
    unsafe {
        let is_global = library.is_empty();
        if is_global {
            ffi::lua_pushvalue(state, globals);
        } else {
            raw::get(state, globals, library);
        }
        let table = ffi::lua_gettop(state);
        let source = if is_global {
            ffi::LUA_GLOBALSINDEX
        } else {
            table
        };
        raw::get(state, source, name);
        ffi::lua_pushcclosure(state, wrapper, 1);
        raw::set(state, table, name);
        ffi::lua_pop(state, 1);
    }
}

unsafe extern "C-unwind" fn guarded_write(state: State) -> c_int {
    // SAFETY: the original function is never called on a proxy.
    unsafe {
        if push_real(state, 1) {
            push_error(state, b"Attempt to modify a readonly table", false);
            ffi::lua_error(state);
        }
        call_wrapped(state)
    }
}

unsafe extern "C-unwind" fn guarded_read(state: State) -> c_int {
    // SAFETY: the script receives only the real table's contents, never the table itself.
    unsafe {
        if push_real(state, 1) {
            ffi::lua_replace(state, 1);
        }
        call_wrapped(state)
    }
}

/// Installs a `pairs` that returns the guarded `next` for proxies and the original for other tables.
unsafe fn set_pairs(state: State, globals: c_int) {
    // SAFETY: both upvalues are on the stack when the closure is created.
    unsafe {
        raw::get(state, ffi::LUA_GLOBALSINDEX, b"next");
        raw::get(state, globals, b"next");
        ffi::lua_pushcclosure(state, pairs, 2);
        raw::set(state, globals, b"pairs");
    }
}

unsafe extern "C-unwind" fn pairs(state: State) -> c_int {
    // SAFETY: three values are pushed.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        let next = match push_real(state, 1) {
            true => ffi::lua_upvalueindex(2),
            false => ffi::lua_upvalueindex(1),
        };
        ffi::lua_pushvalue(state, next);
        ffi::lua_pushvalue(state, 1);
        ffi::lua_pushnil(state);
        3
    }
}
