//! Script errors (tables with `err`, `source` and `line` fields) and their conversion to error replies.

use std::ffi::{CStr, c_int};

use mlua_sys as ffi;

use super::exchange::Exchange;
use super::raw;
use super::raw::State;

/// The field of an error table that is true if INFO errorstats already includes the error.
const IS_COUNTED: &[u8] = b"ignore_error_stats_update";
/// The first word of an error is its code only if it is shorter than this, as in Redis.
const CODE_LIMIT: usize = 31;

/// The errors in a script's reply, for INFO errorstats and commandstats.
#[derive(Debug, Default)]
pub(crate) struct ReplyErrors {
    /// The codes that have yet to be counted, each followed by a space. `None` if the reply has no error.
    codes: Option<String>,
}

impl ReplyErrors {
    /// Describes a reply that is a single error.
    pub(crate) fn single(text: &[u8], is_counted: bool) -> Self {
        let mut errors = ReplyErrors::default();
        errors.add(text, is_counted);
        errors
    }

    pub(crate) fn add(&mut self, text: &[u8], is_counted: bool) {
        let codes = self.codes.get_or_insert_default();
        if is_counted {
            return;
        }
        let end = text.iter().take(CODE_LIMIT).position(|byte| *byte == b' ');
        let code = end.map_or(b"ERR".as_slice(), |end| &text[..end]);
        // The code becomes part of an INFO field's name.
        codes.push_str(&String::from_utf8_lossy(code).replace(['#', ':', '\r', '\n'], "_"));
        codes.push(' ');
    }

    pub(crate) fn codes(&self) -> Option<impl Iterator<Item = &str>> {
        Some(self.codes.as_ref()?.split_terminator(' '))
    }
}

/// Whether the value at `index` is an error table that INFO errorstats already includes.
///
/// # Safety
/// `index` must be valid, and the stack must have a free slot.
pub(crate) unsafe fn is_counted(state: State, index: c_int) -> bool {
    // SAFETY: the field is read only from a table, and is popped.
    unsafe {
        if ffi::lua_type(state, index) != ffi::LUA_TTABLE {
            return false;
        }
        raw::get(state, index, IS_COUNTED);
        let is_counted = ffi::lua_toboolean(state, -1) != 0;
        ffi::lua_pop(state, 1);
        is_counted
    }
}

/// Pushes an error table. `-CODE text` keeps its code; any other text gets `ERR`. `is_counted` marks the error as
/// already counted in INFO errorstats.
///
/// # Safety
/// The stack must have four free slots, and no live value may need dropping.
pub(crate) unsafe fn push_error(state: State, text: &[u8], is_counted: bool) {
    // SAFETY: only modifies the table created here.
    unsafe {
        ffi::lua_createtable(state, 0, 2);
        match text.strip_prefix(b"-") {
            Some(text) if text.contains(&b' ') => raw::push(state, without_line_end(text)),
            rest => {
                raw::push(state, b"ERR ");
                raw::push(state, without_line_end(rest.unwrap_or(text)));
                ffi::lua_concat(state, 2);
            }
        }
        raw::set(state, -2, b"err");
        if is_counted {
            // Already counted in INFO errorstats.
            ffi::lua_pushboolean(state, 1);
            raw::set(state, -2, IS_COUNTED);
        }
    }
}

fn without_line_end(mut text: &[u8]) -> &[u8] {
    while let [rest @ .., b'\r' | b'\n'] = text {
        text = rest;
    }
    text
}

/// Raises an error table. The error handler adds the source position.
///
/// # Safety
/// As for [`push_error`].
pub(crate) unsafe fn raise(state: State, text: &str) -> ! {
    // SAFETY: the error is on top of the stack.
    unsafe {
        push_error(state, text.as_bytes(), false);
        ffi::lua_error(state)
    }
}

/// Message handler for uncaught errors, which records their source and line.
pub(crate) unsafe extern "C-unwind" fn error_handler(state: State) -> c_int {
    // SAFETY: Lua fills `frame` before it is read, and its strings are copied immediately.
    unsafe {
        if ffi::lua_type(state, 1) != ffi::LUA_TTABLE {
            ffi::lua_createtable(state, 0, 3);
            raw::push(state, b"ERR ");
            push_text(state, 1);
            ffi::lua_concat(state, 2);
            raw::set(state, -2, b"err");
            ffi::lua_replace(state, 1);
        }
        let mut frame = std::mem::zeroed::<ffi::lua_Debug>();
        // Attribute an error raised by a C function to its caller.
        for level in 1..3 {
            if ffi::lua_getstack(state, level, &raw mut frame) == 0 {
                break;
            }
            ffi::lua_getinfo(state, c"Sl".as_ptr(), &raw mut frame);
            if CStr::from_ptr(frame.what).to_bytes() != b"C" {
                break;
            }
        }
        if !frame.source.is_null() {
            raw::push(state, CStr::from_ptr(frame.source).to_bytes());
            raw::set(state, 1, b"source");
            ffi::lua_pushnumber(state, f64::from(frame.currentline));
            raw::set(state, 1, b"line");
        }
        ffi::lua_settop(state, 1);
        1
    }
}

/// Pushes a string form of the value at `index`, without calling metamethods.
unsafe fn push_text(state: State, index: c_int) {
    // SAFETY: each branch pushes one string.
    unsafe {
        match ffi::lua_type(state, index) {
            ffi::LUA_TSTRING | ffi::LUA_TNUMBER => {
                ffi::lua_pushvalue(state, index);
                ffi::lua_tolstring(state, -1, std::ptr::null_mut());
            }
            ffi::LUA_TBOOLEAN => match ffi::lua_toboolean(state, index) {
                0 => raw::push(state, b"false"),
                _ => raw::push(state, b"true"),
            },
            ffi::LUA_TNIL | ffi::LUA_TNONE => raw::push(state, b"nil"),
            _ => raw::push(state, raw::type_name(state, index).as_bytes()),
        }
    }
}

/// Formats the error on top of the stack into `exchange.text`, without a leading `-`. Appends the source position
/// unless a library is loading.
///
/// # Safety
/// The stack must not be empty.
pub(crate) unsafe fn describe(state: State, exchange: &mut Exchange) {
    // SAFETY: only fields of a table are read, and texts copied before they are popped.
    unsafe {
        exchange.text.clear();
        if ffi::lua_type(state, -1) != ffi::LUA_TTABLE {
            // The handler could not allocate an error table.
            let reason = raw::string(state, -1).unwrap_or(b"execution failure");
            exchange
                .text
                .extend_from_slice(b"ERR Error running script ");
            exchange.text.extend_from_slice(&exchange.name);
            exchange.text.extend_from_slice(b", ");
            exchange
                .text
                .extend_from_slice(&reason[..reason.len().min(100)]);
            return;
        }
        if !write_field(state, b"err", &mut exchange.text) {
            exchange.text.extend_from_slice(b"ERR unknown error");
        }
        // Truncate at the first NUL, like a C string.
        let end = exchange.text.iter().position(|byte| *byte == 0);
        exchange.text.truncate(end.unwrap_or(exchange.text.len()));
        if exchange.registered.is_some() {
            return;
        }
        let before = exchange.text.len();
        exchange.text.extend_from_slice(b" script: ");
        exchange.text.extend_from_slice(&exchange.name);
        exchange.text.extend_from_slice(b", on ");
        let has_source = write_field(state, b"source", &mut exchange.text);
        exchange.text.push(b':');
        let has_line = write_field(state, b"line", &mut exchange.text);
        exchange.text.push(b'.');
        if !has_source || !has_line {
            exchange.text.truncate(before);
        }
    }
}

/// Writes a field of the table on top, if it is a string or a number.
unsafe fn write_field(state: State, name: &[u8], out: &mut Vec<u8>) -> bool {
    // SAFETY: the field is popped after its bytes were copied.
    unsafe {
        let kind = raw::get(state, -1, name);
        let found = match kind {
            ffi::LUA_TSTRING => {
                out.extend_from_slice(raw::string(state, -1).unwrap_or_default());
                true
            }
            ffi::LUA_TNUMBER => {
                let x = ffi::lua_tonumber(state, -1);
                out.extend_from_slice(raw::format_general(x, 14, &mut [0; 64]));
                true
            }
            _ => false,
        };
        ffi::lua_pop(state, 1);
        found
    }
}
