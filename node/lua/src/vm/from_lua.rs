//! Converts a script's return value to a RESP reply.

use std::ffi::c_int;

use almandine_protocol::{Reply, Version};
use mlua_sys as ffi;

use super::errors::{ReplyErrors, is_counted};
use super::heap::Heap;
use super::raw;
use super::raw::State;

/// Encodes and pops the top value. Raises `not enough memory` if the reply exceeds the memory limit, which can happen
/// when tables refer to one value many times.
///
/// # Safety
/// The stack must not be empty, and no live value may need dropping.
pub(crate) unsafe fn write(
    state: State,
    reply: &mut Reply<'_>,
    errors: &mut ReplyErrors,
    script_version: Version,
) {
    // SAFETY: only out-of-memory errors are raised: stack space is checked, and `lua_next` gets valid keys.
    unsafe {
        // Tables that share their elements would otherwise be traversed for ever, because the reply no longer grows.
        if reply.has_overflowed() {
            return ffi::lua_pop(state, 1);
        }
        let length = raw::string(state, -1).map_or(0, <[u8]>::len);
        if reply.position() + length > Heap::of(state).limit() {
            raw::out_of_memory(state);
        }
        if ffi::lua_checkstack(state, 4) == 0 {
            reply.error(b"ERR reached lua stack limit");
            ffi::lua_pop(state, 1);
            return;
        }
        match ffi::lua_type(state, -1) {
            ffi::LUA_TSTRING => reply.bulk(raw::string(state, -1).unwrap_or_default()),
            ffi::LUA_TNUMBER => reply.integer(raw::to_integer(ffi::lua_tonumber(state, -1))),
            ffi::LUA_TBOOLEAN => match (ffi::lua_toboolean(state, -1) != 0, script_version) {
                (yes, Version::Resp3) => reply.boolean(yes),
                (true, Version::Resp2) => reply.integer(1),
                (false, Version::Resp2) => reply.null(),
            },
            ffi::LUA_TTABLE => write_table(state, reply, errors, script_version),
            _ => reply.null(),
        }
        ffi::lua_pop(state, 1);
    }
}

/// Field names and Lua types that give a table a special reply type. The first match wins.
const FORMS: [(&[u8], c_int, Form); 7] = [
    (b"err", ffi::LUA_TSTRING, Form::Error),
    (b"ok", ffi::LUA_TSTRING, Form::Status),
    (b"double", ffi::LUA_TNUMBER, Form::Double),
    (b"big_number", ffi::LUA_TSTRING, Form::BigNumber),
    (b"verbatim_string", ffi::LUA_TTABLE, Form::Verbatim),
    (b"map", ffi::LUA_TTABLE, Form::Map),
    (b"set", ffi::LUA_TTABLE, Form::Set),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Error,
    Status,
    Double,
    BigNumber,
    Verbatim,
    Map,
    Set,
}

unsafe fn write_table(
    state: State,
    reply: &mut Reply<'_>,
    errors: &mut ReplyErrors,
    script_version: Version,
) {
    // SAFETY: each pushed field is popped.
    unsafe {
        for (name, kind, form) in FORMS {
            let is_written = raw::get(state, -1, name) == kind
                && write_form(state, reply, errors, script_version, form);
            ffi::lua_pop(state, 1);
            if is_written {
                return;
            }
        }
        write_array(state, reply, errors, script_version);
    }
}

/// Encodes the field on top of the stack without popping it. Returns false if it is not valid for `form`.
unsafe fn write_form(
    state: State,
    reply: &mut Reply<'_>,
    errors: &mut ReplyErrors,
    script_version: Version,
    form: Form,
) -> bool {
    // SAFETY: the caller checked the type.
    unsafe {
        let text = raw::string(state, -1).unwrap_or_default();
        match form {
            Form::Error => {
                let text = without_line_ends(before_nul(text));
                errors.add(text, is_counted(state, -2));
                reply.error(text);
            }
            Form::Status => reply.simple(&one_line(before_nul(text))),
            Form::Double => reply.double(ffi::lua_tonumber(state, -1)),
            Form::BigNumber => reply.big_number(&one_line(text)),
            Form::Verbatim => return write_verbatim(state, reply),
            Form::Map => write_pairs(state, reply, errors, script_version, true),
            Form::Set => write_pairs(state, reply, errors, script_version, false),
        }
        true
    }
}

/// Truncates at the first NUL, as Redis does for errors and simple strings.
fn before_nul(text: &[u8]) -> &[u8] {
    let end = text.iter().position(|byte| *byte == 0);
    &text[..end.unwrap_or(text.len())]
}

/// Strips trailing line breaks, as Redis does for errors.
fn without_line_ends(text: &[u8]) -> &[u8] {
    let last = text.iter().rposition(|byte| !b"\r\n".contains(byte));
    &text[..last.map_or(0, |last| last + 1)]
}

fn one_line(text: &[u8]) -> Vec<u8> {
    let blank = |byte: &u8| {
        if matches!(byte, b'\r' | b'\n') {
            b' '
        } else {
            *byte
        }
    };
    text.iter().map(blank).collect()
}

/// `{format = 'txt', string = 'text'}`
unsafe fn write_verbatim(state: State, reply: &mut Reply<'_>) -> bool {
    // SAFETY: both fields stay on the stack while they are read.
    unsafe {
        raw::get(state, -1, b"format");
        raw::get(state, -2, b"string");
        let both = raw::string(state, -2).zip(raw::string(state, -1));
        if let Some((format, text)) = both {
            let mut name = [b' '; 3];
            let length = format.len().min(3);
            name[..length].copy_from_slice(&format[..length]);
            reply.verbatim(&name, text);
        }
        ffi::lua_pop(state, 2);
        both.is_some()
    }
}

/// Encodes the table on top of the stack as a map, or its keys as a set.
unsafe fn write_pairs(
    state: State,
    reply: &mut Reply<'_>,
    errors: &mut ReplyErrors,
    script_version: Version,
    is_map: bool,
) {
    // SAFETY: `lua_next` gets back the key that it returned.
    unsafe {
        let (header, mut count) = (reply.reserve(), 0);
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, -2) != 0 {
            ffi::lua_pushvalue(state, -2);
            write(state, reply, errors, script_version);
            match is_map {
                true => write(state, reply, errors, script_version),
                false => ffi::lua_pop(state, 1),
            }
            count += 1;
        }
        match is_map {
            true => reply.fill_map(header, count),
            false => reply.fill_set(header, count),
        }
    }
}

unsafe fn write_array(
    state: State,
    reply: &mut Reply<'_>,
    errors: &mut ReplyErrors,
    script_version: Version,
) {
    // SAFETY: each element is popped by `write`.
    unsafe {
        let header = reply.reserve();
        let mut count: c_int = 0;
        loop {
            ffi::lua_rawgeti_(state, -1, count + 1);
            if ffi::lua_type(state, -1) == ffi::LUA_TNIL {
                ffi::lua_pop(state, 1);
                break;
            }
            write(state, reply, errors, script_version);
            count += 1;
        }
        reply.fill_array(header, count as usize);
    }
}
