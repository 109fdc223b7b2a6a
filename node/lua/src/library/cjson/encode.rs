//! `cjson.encode`

use std::ffi::c_int;

use mlua_sys as ffi;

use super::{NonFinite, Settings, settings};
use crate::vm::raw;
use crate::vm::raw::State;
use crate::vm::scratch::Output;

pub(super) unsafe extern "C-unwind" fn encode(state: State) -> c_int {
    // SAFETY: the VM owns the buffer, and `write` raises only out-of-memory errors.
    unsafe {
        if ffi::lua_gettop(state) != 1 {
            raw::bad_argument(state, 1, c"expected 1 argument");
        }
        let mut out = Output::new(state);
        if let Err(reason) = write(state, settings(state), 0, &mut out) {
            raw::fail(state, reason);
        }
        out.push_string();
    }
    1
}

fn cannot_serialize(kind: &str, reason: &str) -> Result<(), String> {
    Err(format!("Cannot serialise {kind}: {reason}"))
}

/// Encodes the value on top of the stack without popping it.
unsafe fn write(
    state: State,
    settings: &Settings,
    depth: i32,
    out: &mut Output<'_>,
) -> Result<(), String> {
    // SAFETY: only out-of-memory errors are raised: stack space is checked, and `lua_next` gets valid keys.
    unsafe {
        match ffi::lua_type(state, -1) {
            ffi::LUA_TSTRING => write_string(raw::string(state, -1).unwrap_or_default(), out),
            ffi::LUA_TNUMBER => return write_number(ffi::lua_tonumber(state, -1), settings, out),
            ffi::LUA_TBOOLEAN => match ffi::lua_toboolean(state, -1) {
                0 => out.extend_from_slice(b"false"),
                _ => out.extend_from_slice(b"true"),
            },
            ffi::LUA_TTABLE => return write_table(state, settings, depth + 1, out),
            ffi::LUA_TNIL => out.extend_from_slice(b"null"),
            ffi::LUA_TLIGHTUSERDATA if ffi::lua_touserdata(state, -1).is_null() => {
                out.extend_from_slice(b"null");
            }
            _ => return cannot_serialize(raw::type_name(state, -1), "type not supported"),
        }
        Ok(())
    }
}

unsafe fn write_table(
    state: State,
    settings: &Settings,
    depth: i32,
    out: &mut Output<'_>,
) -> Result<(), String> {
    // SAFETY: as for `write`.
    unsafe {
        if depth > settings.encode_max_depth || ffi::lua_checkstack(state, 4) == 0 {
            return Err(format!("Cannot serialise, excessive nesting ({depth})"));
        }
        match array_length(state, settings)? {
            Some(length) if length > 0 => {
                out.push(b'[');
                for i in 1..=length {
                    if i > 1 {
                        out.push(b',');
                    }
                    ffi::lua_rawgeti_(state, -1, i);
                    write(state, settings, depth, out)?;
                    ffi::lua_pop(state, 1);
                }
                out.push(b']');
            }
            _ => write_object(state, settings, depth, out)?,
        }
        Ok(())
    }
}

unsafe fn write_object(
    state: State,
    settings: &Settings,
    depth: i32,
    out: &mut Output<'_>,
) -> Result<(), String> {
    // SAFETY: as for `write`.
    unsafe {
        out.push(b'{');
        let mut is_first = true;
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, -2) != 0 {
            if !is_first {
                out.push(b',');
            }
            is_first = false;
            match ffi::lua_type(state, -2) {
                ffi::LUA_TNUMBER => {
                    out.push(b'"');
                    write_number(ffi::lua_tonumber(state, -2), settings, out)?;
                    out.extend_from_slice(b"\":");
                }
                ffi::LUA_TSTRING => {
                    write_string(raw::string(state, -2).unwrap_or_default(), out);
                    out.push(b':');
                }
                _ => {
                    let kind = raw::type_name(state, -2);
                    return cannot_serialize(kind, "table key must be a number or string");
                }
            }
            write(state, settings, depth, out)?;
            ffi::lua_pop(state, 1);
        }
        out.push(b'}');
        Ok(())
    }
}

/// Returns the highest index of the table on top of the stack, or `None` if it must be encoded as an object.
unsafe fn array_length(state: State, settings: &Settings) -> Result<Option<c_int>, String> {
    // SAFETY: as for `write`.
    unsafe {
        let (mut max_index, mut count) = (0.0_f64, 0_i32);
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, -2) != 0 {
            ffi::lua_pop(state, 1);
            let key = match ffi::lua_type(state, -1) {
                ffi::LUA_TNUMBER => ffi::lua_tonumber(state, -1),
                _ => 0.0,
            };
            if key < 1.0 || key.floor() != key {
                ffi::lua_pop(state, 1);
                return Ok(None);
            }
            (max_index, count) = (max_index.max(key), count.saturating_add(1));
        }
        let bound = f64::from(count) * f64::from(settings.sparse_ratio);
        if settings.sparse_ratio > 0
            && max_index > bound
            && max_index > f64::from(settings.sparse_safe)
        {
            return match settings.sparse_convert {
                true => Ok(None),
                false => cannot_serialize("table", "excessively sparse array").map(|()| None),
            };
        }
        // Lua array indexes are limited to `c_int`.
        Ok((max_index < f64::from(c_int::MAX)).then_some(max_index as c_int))
    }
}

fn write_number(x: f64, settings: &Settings, out: &mut Output<'_>) -> Result<(), String> {
    if !x.is_finite() {
        match settings.encode_invalid {
            NonFinite::Error => return cannot_serialize("number", "must not be NaN or Inf"),
            NonFinite::Null => {
                out.extend_from_slice(b"null");
                return Ok(());
            }
            NonFinite::AsText => {}
        }
    }
    match raw::exact_integer(x) {
        // Fast path with the same output as `%.14g`.
        Some(n) if n.unsigned_abs() < 100_000_000_000_000 && n != 0 && settings.precision == 14 => {
            out.extend_from_slice(itoa::Buffer::new().format(n).as_bytes());
        }
        _ => out.extend_from_slice(raw::format_general(x, settings.precision, &mut [0; 64])),
    }
    Ok(())
}

fn write_string(text: &[u8], out: &mut Output<'_>) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    out.push(b'"');
    let mut plain = 0;
    for (i, byte) in text.iter().enumerate() {
        let short = match byte {
            b'"' | b'\\' | b'/' => *byte,
            8 => b'b',
            b'\t' => b't',
            b'\n' => b'n',
            12 => b'f',
            b'\r' => b'r',
            0..32 | 127 => 0,
            _ => continue,
        };
        out.extend_from_slice(&text[plain..i]);
        plain = i + 1;
        match short {
            0 => {
                out.extend_from_slice(b"\\u00");
                out.push(DIGITS[usize::from(byte >> 4)]);
                out.push(DIGITS[usize::from(byte & 15)]);
            }
            _ => out.extend_from_slice(&[b'\\', short]),
        }
    }
    out.extend_from_slice(&text[plain..]);
    out.push(b'"');
}
