//! `cmsgpack.unpack`, `unpack_one` and `unpack_limit`.

use std::ffi::c_int;

use mlua_sys as ffi;

use crate::vm::raw;
use crate::vm::raw::State;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DecodeError {
    Truncated,
    Format,
    TooDeep,
}

/// `unpack(bytes)`: returns all values.
pub(super) unsafe extern "C-unwind" fn unpack(state: State) -> c_int {
    // SAFETY: see `read`.
    unsafe { read(state, None, 0) }
}

/// `unpack_one(bytes, offset)`: returns the next offset and one value.
pub(super) unsafe extern "C-unwind" fn unpack_one(state: State) -> c_int {
    // SAFETY: see `read`.
    unsafe {
        let offset = ffi::luaL_optinteger(state, 2, 0);
        ffi::lua_settop(state, 1);
        read(state, Some(1), offset as i64)
    }
}

/// `unpack_limit(bytes, count, offset)`: returns the next offset and up to `count` values.
pub(super) unsafe extern "C-unwind" fn unpack_limit(state: State) -> c_int {
    // SAFETY: see `read`.
    unsafe {
        let limit = ffi::luaL_checkinteger(state, 2);
        let offset = ffi::luaL_optinteger(state, 3, 0);
        ffi::lua_settop(state, 1);
        read(state, Some(limit as i64), offset as i64)
    }
}

unsafe fn read(state: State, limit: Option<i64>, offset: i64) -> c_int {
    // SAFETY: the input stays at stack index 1, and nothing needs dropping when an error is raised.
    unsafe {
        let bytes = raw::check_string(state, 1);
        if offset < 0 || limit.is_some_and(|limit| limit < 0) {
            let length = bytes.len();
            let message =
                format!("Invalid request to unpack with offset of {offset} and limit of {length}.");
            raw::fail(state, message);
        }
        let Some(mut rest) = bytes.get(offset as usize..) else {
            let length = bytes.len();
            let message = format!("Start offset {offset} greater than input length {length}.");
            raw::fail(state, message);
        };
        let mut count: c_int = 0;
        while !rest.is_empty() && limit.is_none_or(|limit| i64::from(count) < limit) {
            ffi::luaL_checkstack_(
                state,
                4,
                c"too many return values at once; use unpack_one or unpack_limit instead.".as_ptr(),
            );
            match push(state, &mut rest) {
                Ok(()) => count += 1,
                Err(DecodeError::Truncated) => raw::fail(state, "Missing bytes in input.".into()),
                Err(DecodeError::Format) => raw::fail(state, "Bad data format in input.".into()),
                Err(DecodeError::TooDeep) => {
                    ffi::luaL_error(
                        state,
                        c"stack overflow (in function mp_decode_to_lua)".as_ptr(),
                    );
                }
            }
        }
        if limit.is_none() {
            return count;
        }
        let next = match rest.is_empty() {
            true => -1.0,
            false => (bytes.len() - rest.len()) as f64,
        };
        ffi::lua_pushnumber(state, next);
        ffi::lua_insert(state, 2);
        count + 1
    }
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Result<&'a [u8], DecodeError> {
    let (taken, tail) = rest
        .split_at_checked(length)
        .ok_or(DecodeError::Truncated)?;
    *rest = tail;
    Ok(taken)
}

/// Reads a big-endian integer of `length` bytes.
fn number(rest: &mut &[u8], length: usize) -> Result<u64, DecodeError> {
    let bytes = take(rest, length)?;
    Ok(bytes.iter().fold(0, |n, byte| n << 8 | u64::from(*byte)))
}

/// Decodes and pushes the next value in `rest`.
unsafe fn push(state: State, rest: &mut &[u8]) -> Result<(), DecodeError> {
    // SAFETY: the caller reserved stack space, so only out-of-memory errors are raised.
    unsafe {
        let tag = take(rest, 1)?[0];
        let x = match tag {
            0..0x80 => f64::from(tag),
            0xe0.. => f64::from(tag as i8),
            0xcc => number(rest, 1)? as f64,
            0xcd => number(rest, 2)? as f64,
            0xce => number(rest, 4)? as f64,
            // lua-cmsgpack decodes uint64 as signed.
            0xcf | 0xd3 => number(rest, 8)? as i64 as f64,
            0xd0 => f64::from(number(rest, 1)? as i8),
            0xd1 => f64::from(number(rest, 2)? as i16),
            0xd2 => f64::from(number(rest, 4)? as i32),
            0xca => f64::from(f32::from_bits(number(rest, 4)? as u32)),
            0xcb => f64::from_bits(number(rest, 8)?),
            _ => return push_other(state, tag, rest),
        };
        ffi::lua_pushnumber(state, x);
        Ok(())
    }
}

unsafe fn push_other(state: State, tag: u8, rest: &mut &[u8]) -> Result<(), DecodeError> {
    // SAFETY: as for `push`.
    unsafe {
        let string = |rest: &mut &[u8], length| {
            raw::push(state, take(rest, length)?);
            Ok(())
        };
        match tag {
            0xc0 => ffi::lua_pushnil(state),
            0xc2 | 0xc3 => ffi::lua_pushboolean(state, c_int::from(tag == 0xc3)),
            0xa0..0xc0 => return string(rest, usize::from(tag & 31)),
            0xd9..=0xdb => {
                let length = number(rest, 1 << (tag - 0xd9))?;
                return string(rest, length as usize);
            }
            0x90..0xa0 => return push_array(state, u64::from(tag & 15), rest),
            0xdc | 0xdd => {
                let count = number(rest, 2 << (tag - 0xdc))?;
                return push_array(state, count, rest);
            }
            0x80..0x90 => return push_map(state, u64::from(tag & 15), rest),
            0xde | 0xdf => {
                let count = number(rest, 2 << (tag - 0xde))?;
                return push_map(state, count, rest);
            }
            _ => return Err(DecodeError::Format),
        }
        Ok(())
    }
}

unsafe fn push_array(state: State, count: u64, rest: &mut &[u8]) -> Result<(), DecodeError> {
    // SAFETY: as for `push`.
    unsafe {
        if ffi::lua_checkstack(state, 4) == 0 {
            return Err(DecodeError::TooDeep);
        }
        ffi::lua_createtable(state, 0, 0);
        for i in 1..=count {
            push(state, rest)?;
            ffi::lua_rawseti_(state, -2, i as c_int);
        }
        Ok(())
    }
}

unsafe fn push_map(state: State, count: u64, rest: &mut &[u8]) -> Result<(), DecodeError> {
    // SAFETY: as for `push`.
    unsafe {
        if ffi::lua_checkstack(state, 4) == 0 {
            return Err(DecodeError::TooDeep);
        }
        ffi::lua_createtable(state, 0, 0);
        for _ in 0..count {
            push(state, rest)?;
            let is_key = match ffi::lua_type(state, -1) {
                ffi::LUA_TNIL => false,
                ffi::LUA_TNUMBER => !ffi::lua_tonumber(state, -1).is_nan(),
                _ => true,
            };
            push(state, rest)?;
            if !is_key {
                return Err(DecodeError::Format);
            }
            ffi::lua_rawset(state, -3);
        }
        Ok(())
    }
}
