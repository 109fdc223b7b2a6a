//! Converts RESP replies to Lua values. Errors and status replies become single-field tables; null becomes `false` in
//! RESP2 and `nil` in RESP3.

use std::ffi::c_int;

use mlua_sys as ffi;

use super::raw::State;
use super::{errors, raw};

/// Pushes the first reply in `bytes` and returns its encoded length. Returns `None` if it is incomplete, possibly
/// leaving partial values on the stack.
///
/// # Safety
/// No live value may need dropping, and `bytes` must not change during the call.
pub(crate) unsafe fn push(state: State, bytes: &[u8]) -> Option<usize> {
    // SAFETY: every branch pushes one value and pops its temporaries.
    unsafe {
        if ffi::lua_checkstack(state, 6) == 0 {
            errors::raise(state, "reached lua stack limit");
        }
        let (kind, rest) = bytes.split_first()?;
        let line = rest.iter().position(|byte| *byte == b'\r')?;
        let text = rest.get(..line)?;
        let end = 1 + line + 2;
        match kind {
            b':' => ffi::lua_pushnumber(state, integer(text)? as f64),
            b'$' => return push_bulk(state, bytes, integer(text)?, end),
            b'*' | b'>' => return push_array(state, bytes, integer(text)?, end),
            b'+' => push_field(state, b"ok", text),
            b'-' => errors::push_error(state, bytes.get(..=line)?, true),
            b'_' => ffi::lua_pushnil(state),
            b'#' => ffi::lua_pushboolean(state, c_int::from(text == b"t")),
            b',' => {
                ffi::lua_createtable(state, 0, 1);
                ffi::lua_pushnumber(state, double(text)?);
                raw::set(state, -2, b"double");
            }
            b'(' => push_field(state, b"big_number", text),
            b'=' => return push_verbatim(state, bytes, integer(text)?, end),
            b'%' => return push_map(state, bytes, integer(text)?, end),
            b'~' => return push_set(state, bytes, integer(text)?, end),
            // Skip attributes; scripts see only the reply that follows them.
            b'|' => {
                let mut at = end;
                for _ in 0..integer(text)? * 2 {
                    at += push(state, bytes.get(at..)?)?;
                    ffi::lua_pop(state, 1);
                }
                return Some(at + push(state, bytes.get(at..)?)?);
            }
            _ => return None,
        }
        Some(end)
    }
}

unsafe fn push_field(state: State, name: &[u8], text: &[u8]) {
    // SAFETY: only pushes a new table with one string field.
    unsafe {
        ffi::lua_createtable(state, 0, 1);
        raw::push(state, text);
        raw::set(state, -2, name);
    }
}

unsafe fn push_bulk(state: State, bytes: &[u8], length: i64, start: usize) -> Option<usize> {
    // SAFETY: the bytes are copied by Lua.
    unsafe {
        let Ok(length) = usize::try_from(length) else {
            ffi::lua_pushboolean(state, 0);
            return Some(start);
        };
        raw::push(state, bytes.get(start..start + length)?);
        Some(start + length + 2)
    }
}

unsafe fn push_verbatim(state: State, bytes: &[u8], length: i64, start: usize) -> Option<usize> {
    // SAFETY: the outer table is below the inner one.
    unsafe {
        let end = start + usize::try_from(length).ok()?;
        let payload = bytes.get(start..end)?;
        ffi::lua_createtable(state, 0, 1);
        ffi::lua_createtable(state, 0, 2);
        raw::push(state, payload.get(4..)?);
        raw::set(state, -2, b"string");
        raw::push(state, payload.get(..3)?);
        raw::set(state, -2, b"format");
        raw::set(state, -2, b"verbatim_string");
        Some(end + 2)
    }
}

unsafe fn push_array(state: State, bytes: &[u8], count: i64, start: usize) -> Option<usize> {
    // SAFETY: the table is below each element.
    unsafe {
        let Ok(count) = c_int::try_from(count) else {
            return None;
        };
        if count < 0 {
            ffi::lua_pushboolean(state, 0);
            return Some(start);
        }
        let mut at = start;
        ffi::lua_createtable(state, count, 0);
        for i in 1..=count {
            at += push(state, bytes.get(at..)?)?;
            ffi::lua_rawseti_(state, -2, i);
        }
        Some(at)
    }
}

unsafe fn push_map(state: State, bytes: &[u8], count: i64, start: usize) -> Option<usize> {
    // SAFETY: the two tables are below each pair.
    unsafe {
        let mut at = start;
        ffi::lua_createtable(state, 0, 1);
        ffi::lua_createtable(state, 0, c_int::try_from(count).ok()?);
        for _ in 0..count {
            at += push(state, bytes.get(at..)?)?;
            at += push(state, bytes.get(at..)?)?;
            ffi::lua_rawset(state, -3);
        }
        raw::set(state, -2, b"map");
        Some(at)
    }
}

unsafe fn push_set(state: State, bytes: &[u8], count: i64, start: usize) -> Option<usize> {
    // SAFETY: as in `push_map`.
    unsafe {
        let mut at = start;
        ffi::lua_createtable(state, 0, 1);
        ffi::lua_createtable(state, 0, c_int::try_from(count).ok()?);
        for _ in 0..count {
            at += push(state, bytes.get(at..)?)?;
            ffi::lua_pushboolean(state, 1);
            ffi::lua_rawset(state, -3);
        }
        raw::set(state, -2, b"set");
        Some(at)
    }
}

fn integer(text: &[u8]) -> Option<i64> {
    let (is_negative, digits) = match text.strip_prefix(b"-") {
        Some(digits) => (true, digits),
        None => (false, text),
    };
    let mut n = 0_i64;
    for digit in digits {
        n = n
            .wrapping_mul(10)
            .wrapping_add(i64::from(digit.wrapping_sub(b'0')));
    }
    Some(if is_negative { n.wrapping_neg() } else { n })
}

fn double(text: &[u8]) -> Option<f64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}
