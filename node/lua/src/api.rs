//! The `redis` table (alias `server`): `redis.call` and related functions.
//!
//! Lua raises errors with `longjmp`, which skips Rust destructors.

use std::ffi::c_int;
use std::io::{Cursor, Write};

use almandine_protocol::{Version, number};
use mlua_sys as ffi;

use crate::vm::errors::{push_error, raise};
use crate::vm::exchange::{Dialect, Exchange, LogLevel, ServerInfo, Step, set_function};
use crate::vm::heap::Heap;
use crate::vm::interrupt::killed_message;
use crate::vm::raw::{Function, State};
use crate::vm::{raw, to_lua};

/// The API functions available to both EVAL scripts and function libraries.
const FUNCTIONS: [(&[u8], Function); 9] = [
    (b"call", call),
    (b"pcall", pcall),
    (b"log", log),
    (b"setresp", setresp),
    (b"set_repl", set_repl),
    (b"error_reply", error_reply),
    (b"status_reply", status_reply),
    (b"sha1hex", sha1hex),
    (b"acl_check_cmd", acl_check_cmd),
];

/// Legacy functions available only to EVAL scripts.
const EVAL_ONLY_FUNCTIONS: [(&[u8], Function); 3] = [
    (b"replicate_commands", replicate_commands),
    (b"breakpoint", breakpoint),
    (b"debug", debug),
];

const LOG_LEVELS: [(&[u8], LogLevel); 4] = [
    (b"LOG_DEBUG", LogLevel::Debug),
    (b"LOG_VERBOSE", LogLevel::Verbose),
    (b"LOG_NOTICE", LogLevel::Notice),
    (b"LOG_WARNING", LogLevel::Warning),
];

/// Propagation flags for `redis.set_repl`.
const REPL_FLAGS: [(&[u8], u8); 5] = [
    (b"REPL_NONE", 0),
    (b"REPL_AOF", 1),
    (b"REPL_SLAVE", 2),
    (b"REPL_REPLICA", 2),
    (b"REPL_ALL", 3),
];

/// Populates the `redis` table on top of the stack.
///
/// # Safety
/// The exchange must outlive the VM.
pub(crate) unsafe fn fill(
    state: State,
    exchange: *mut Exchange,
    dialect: Dialect,
    server_info: ServerInfo,
) {
    // SAFETY: each function gets the exchange that it reads as its first upvalue.
    unsafe {
        let extra: &[_] = match dialect {
            Dialect::Scripts => &EVAL_ONLY_FUNCTIONS,
            Dialect::Functions => &[],
        };
        for (name, function) in FUNCTIONS.iter().chain(extra) {
            set_function(state, exchange, name, *function);
        }
        for (name, flags) in REPL_FLAGS {
            set_number(state, name, f64::from(flags));
        }
        fill_constants(state, server_info);
    }
}

/// Populates the table on top of the stack with the API available during FUNCTION LOAD.
///
/// # Safety
/// As for [`fill`].
pub(crate) unsafe fn fill_for_loading(
    state: State,
    exchange: *mut Exchange,
    server_info: ServerInfo,
) {
    // SAFETY: as in `fill`.
    unsafe {
        set_function(state, exchange, b"log", log);
        set_function(
            state,
            exchange,
            b"register_function",
            crate::functions::register,
        );
        fill_constants(state, server_info);
    }
}

unsafe fn fill_constants(state: State, server_info: ServerInfo) {
    let [major, minor, patch] = server_info.redis_version;
    // On the stack, because a Lua error does not run destructors.
    let mut version = Cursor::new([0; "255.255.255".len()]);
    write!(version, "{major}.{minor}.{patch}").expect("the buffer fits any version");
    let version = &version.get_ref()[..version.position() as usize];
    // SAFETY: the target table is on top of the stack.
    unsafe {
        for (name, level) in LOG_LEVELS {
            set_number(state, name, f64::from(level as u8));
        }
        for (name, text) in [
            (b"REDIS_VERSION".as_slice(), version),
            (b"SERVER_NAME", server_info.server_name.as_bytes()),
            (b"SERVER_VERSION", server_info.server_version.as_bytes()),
        ] {
            raw::push(state, text);
            raw::set(state, -2, name);
        }
        set_number(
            state,
            b"REDIS_VERSION_NUM",
            f64::from(u32::from_be_bytes([0, major, minor, patch])),
        );
    }
}

unsafe fn set_number(state: State, name: &[u8], n: f64) {
    // SAFETY: the target table is on top of the stack.
    unsafe {
        ffi::lua_pushnumber(state, n);
        raw::set(state, -2, name);
    }
}

unsafe extern "C-unwind" fn call(state: State) -> c_int {
    // SAFETY: on failure, `run_command` leaves the error on top of the stack.
    unsafe {
        if !run_command(state) {
            ffi::lua_error(state);
        }
        1
    }
}

unsafe extern "C-unwind" fn pcall(state: State) -> c_int {
    // SAFETY: `run_command` always pushes one value.
    unsafe {
        run_command(state);
        1
    }
}

/// Yields to the server to run a command, then pushes its reply. Returns false for an error reply.
unsafe fn run_command(state: State) -> bool {
    // SAFETY: no reference to the exchange is held across the yield.
    unsafe {
        if let Err(reason) = build_request(state) {
            push_error(state, reason.as_bytes(), false);
            return false;
        }
        let exchange: *mut Exchange = Exchange::of(state);
        Exchange::suspend(exchange, Step::Command);
        let exchange = &mut *exchange;
        if exchange.is_killed {
            raise(state, killed_message(exchange.dialect));
        }
        let is_error = exchange.reply.first() == Some(&b'-');
        if to_lua::push(state, &exchange.reply).is_none() {
            push_error(
                state,
                b"The command's reply cannot be converted to a Lua value",
                false,
            );
            return false;
        }
        !is_error
    }
}

/// Raises `not enough memory` if a copy of the arguments could exceed the memory limit: a script can pass one long string
/// thousands of times.
unsafe fn check_argument_bytes(state: State) {
    /// Upper bound for the text of a number or a separator.
    const NUMBER_MAX: usize = 32;
    // SAFETY: only lengths are read, and nothing must be dropped.
    unsafe {
        let length = |index| raw::string(state, index).map_or(0, <[u8]>::len) + NUMBER_MAX;
        let bytes: usize = (1..=ffi::lua_gettop(state)).map(length).sum();
        if bytes > Heap::of(state).limit() {
            raw::out_of_memory(state);
        }
    }
}

/// Copies the arguments into the request.
unsafe fn build_request(state: State) -> Result<(), &'static str> {
    // SAFETY: strings stay on the stack while they are copied.
    unsafe {
        let (exchange, count) = (Exchange::of(state), ffi::lua_gettop(state));
        if count == 0 {
            return Err("Please specify at least one argument for this redis lib call");
        }
        check_argument_bytes(state);
        let request = &mut exchange.request;
        request.clear();
        for index in 1..=count {
            if let Some(text) = raw::string(state, index) {
                request.push(text);
                continue;
            }
            if ffi::lua_type(state, index) != ffi::LUA_TNUMBER {
                return Err("Lua redis lib command arguments must be strings or integers");
            }
            let (x, start) = (ffi::lua_tonumber(state, index), request.bytes.len());
            match raw::exact_integer(x) {
                Some(n) => {
                    let mut digits = itoa::Buffer::new();
                    request.bytes.extend_from_slice(digits.format(n).as_bytes());
                }
                None => number::write_double(&mut request.bytes, x),
            }
            request.end_argument(start);
        }
        Ok(())
    }
}

unsafe extern "C-unwind" fn acl_check_cmd(state: State) -> c_int {
    // SAFETY: as in `run_command`.
    unsafe {
        if let Err(reason) = build_request(state) {
            raise(state, reason);
        }
        let exchange: *mut Exchange = Exchange::of(state);
        Exchange::suspend(exchange, Step::Permission);
        let reply = &(*exchange).reply;
        if reply.first() == Some(&b'-') {
            let end = reply.len().saturating_sub(2);
            push_error(state, &reply[..end], false);
            ffi::lua_error(state);
        }
        ffi::lua_pushboolean(state, c_int::from(reply.as_slice() == b":1\r\n"));
        1
    }
}

unsafe extern "C-unwind" fn log(state: State) -> c_int {
    // SAFETY: strings stay on the stack while they are copied, and the exchange reference is not used after the yield.
    unsafe {
        let count = ffi::lua_gettop(state);
        if count < 2 {
            raise(state, "redis.log() requires two arguments or more.");
        }
        if ffi::lua_isnumber(state, 1) == 0 {
            raise(state, "First argument must be a number (log level).");
        }
        let level = ffi::lua_tonumber(state, 1);
        let known = LOG_LEVELS
            .iter()
            .find(|(_, known)| f64::from(*known as u8) == level.trunc());
        let Some((_, level)) = known else {
            raise(state, "Invalid log level.");
        };
        check_argument_bytes(state);
        let exchange = Exchange::of(state);
        exchange.text.clear();
        for index in 2..=count {
            if index > 2 {
                exchange.text.push(b' ');
            }
            match ffi::lua_type(state, index) {
                ffi::LUA_TNUMBER => {
                    let (x, digits) = (ffi::lua_tonumber(state, index), &mut [0; 64]);
                    exchange
                        .text
                        .extend_from_slice(raw::format_general(x, 14, digits));
                }
                _ => {
                    let text = raw::string(state, index).unwrap_or_default();
                    exchange.text.extend_from_slice(text);
                }
            }
        }
        Exchange::suspend(exchange, Step::Log(*level));
        0
    }
}

unsafe extern "C-unwind" fn setresp(state: State) -> c_int {
    // SAFETY: only a setting changes.
    unsafe {
        if ffi::lua_gettop(state) != 1 {
            raise(state, "redis.setresp() requires one argument.");
        }
        Exchange::of(state).script_version = match ffi::lua_tonumber(state, 1) {
            2.0 => Version::Resp2,
            3.0 => Version::Resp3,
            _ => raise(state, "RESP version must be 2 or 3."),
        };
        0
    }
}

unsafe extern "C-unwind" fn set_repl(state: State) -> c_int {
    // SAFETY: only a setting changes.
    unsafe {
        if ffi::lua_gettop(state) != 1 {
            raise(state, "redis.set_repl() requires one argument.");
        }
        match raw::to_integer(ffi::lua_tonumber(state, 1)) {
            flags @ 0..=3 => Exchange::of(state).repl_targets = flags as u8,
            _ => raise(
                state,
                "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
            ),
        }
        0
    }
}

unsafe extern "C-unwind" fn error_reply(state: State) -> c_int {
    // SAFETY: the text is copied into the VM's buffer, so nothing needs dropping.
    unsafe {
        let text = raw::string(state, 1).filter(|_| ffi::lua_gettop(state) == 1);
        let Some(text) = text else {
            push_error(state, b"wrong number or type of arguments", false);
            return 1;
        };
        let exchange = Exchange::of(state);
        exchange.text.clear();
        if text.first() != Some(&b'-') {
            exchange.text.push(b'-');
        }
        exchange.text.extend_from_slice(text);
        push_error(state, &exchange.text, false);
        1
    }
}

unsafe extern "C-unwind" fn status_reply(state: State) -> c_int {
    // SAFETY: only pushes a new table with one string field.
    unsafe {
        if ffi::lua_gettop(state) != 1 || ffi::lua_type(state, 1) != ffi::LUA_TSTRING {
            push_error(state, b"wrong number or type of arguments", false);
            return 1;
        }
        ffi::lua_createtable(state, 0, 1);
        ffi::lua_pushvalue(state, 1);
        raw::set(state, -2, b"ok");
        1
    }
}

unsafe extern "C-unwind" fn sha1hex(state: State) -> c_int {
    // SAFETY: the digest is in a stack array, so nothing needs dropping.
    unsafe {
        if ffi::lua_gettop(state) != 1 {
            raise(state, "wrong number of arguments");
        }
        let mut length = 0;
        let start = ffi::lua_tolstring(state, 1, &raw mut length);
        let text = match start.is_null() {
            true => &[][..],
            false => std::slice::from_raw_parts(start.cast(), length),
        };
        let mut digits = [0; 40];
        hex(&sha1_smol::Sha1::from(text).digest().bytes(), &mut digits);
        raw::push(state, &digits);
        1
    }
}

fn hex(bytes: &[u8; 20], digits: &mut [u8; 40]) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    for ([high, low], byte) in digits.as_chunks_mut().0.iter_mut().zip(bytes) {
        *high = DIGITS[usize::from(byte >> 4)];
        *low = DIGITS[usize::from(byte & 15)];
    }
}

/// Returns true, because effects replication is always enabled.
unsafe extern "C-unwind" fn replicate_commands(state: State) -> c_int {
    // SAFETY: one value is pushed.
    unsafe { ffi::lua_pushboolean(state, 1) };
    1
}

/// Returns false, because there is no Lua debugger.
unsafe extern "C-unwind" fn breakpoint(state: State) -> c_int {
    // SAFETY: one value is pushed.
    unsafe { ffi::lua_pushboolean(state, 0) };
    1
}

/// Does nothing, because there is no Lua debugger.
unsafe extern "C-unwind" fn debug(_: State) -> c_int {
    0
}
