//! `cmsgpack.pack`

use std::ffi::c_int;

use mlua_sys as ffi;

use crate::vm::raw;
use crate::vm::raw::State;
use crate::vm::scratch::Output;

/// Tables nested deeper than this are encoded as nil, which bounds cyclic tables.
const DEPTH_MAX: usize = 16;

/// Encodes all arguments into one string.
pub(super) unsafe extern "C-unwind" fn pack(state: State) -> c_int {
    // SAFETY: the VM owns the buffer, and `write` raises only out-of-memory errors.
    unsafe {
        let count = ffi::lua_gettop(state);
        if count == 0 {
            raw::bad_argument(state, 0, c"MessagePack pack needs input.");
        }
        let mut out = Output::new(state);
        ffi::luaL_checkstack_(state, 2, c"in function mp_pack".as_ptr());
        for index in 1..=count {
            ffi::lua_pushvalue(state, index);
            write(state, 0, &mut out);
            ffi::lua_pop(state, 1);
        }
        out.push_string();
    }
    1
}

/// Encodes the value on top of the stack without popping it.
unsafe fn write(state: State, depth: usize, out: &mut Output<'_>) {
    // SAFETY: stack space is checked, and `lua_next` gets valid keys.
    unsafe {
        match ffi::lua_type(state, -1) {
            ffi::LUA_TSTRING => write_string(raw::string(state, -1).unwrap_or_default(), out),
            ffi::LUA_TBOOLEAN => out.push(0xc2 + u8::from(ffi::lua_toboolean(state, -1) != 0)),
            ffi::LUA_TNUMBER => write_number(ffi::lua_tonumber(state, -1), out),
            ffi::LUA_TTABLE if depth < DEPTH_MAX && ffi::lua_checkstack(state, 4) != 0 => {
                write_table(state, depth, out);
            }
            _ => out.push(0xc0),
        }
    }
}

unsafe fn write_table(state: State, depth: usize, out: &mut Output<'_>) {
    // SAFETY: as for `write`.
    unsafe {
        if is_array(state) {
            let length = ffi::lua_objlen(state, -1);
            write_length(length, [0x90, 16], [None, Some(0xdc), Some(0xdd)], out);
            for i in 1..=length {
                ffi::lua_rawgeti_(state, -1, i as c_int);
                write(state, depth + 1, out);
                ffi::lua_pop(state, 1);
            }
            return;
        }
        let mut count = 0;
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, -2) != 0 {
            ffi::lua_pop(state, 1);
            count += 1;
        }
        write_length(count, [0x80, 16], [None, Some(0xde), Some(0xdf)], out);
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, -2) != 0 {
            ffi::lua_pushvalue(state, -2);
            write(state, depth + 1, out);
            ffi::lua_pop(state, 1);
            write(state, depth + 1, out);
            ffi::lua_pop(state, 1);
        }
    }
}

/// Returns whether the keys of the table on top of the stack are exactly `1..=n`.
unsafe fn is_array(state: State) -> bool {
    // SAFETY: as for `write`.
    unsafe {
        let (mut count, mut max_index) = (0.0, 0.0_f64);
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, -2) != 0 {
            ffi::lua_pop(state, 1);
            let key = match ffi::lua_type(state, -1) {
                ffi::LUA_TNUMBER => ffi::lua_tonumber(state, -1),
                _ => 0.0,
            };
            if key <= 0.0 || f64::from(key as i32) != key {
                ffi::lua_pop(state, 1);
                return false;
            }
            (count, max_index) = (count + 1.0, max_index.max(key));
        }
        count == max_index
    }
}

/// Writes a length. One below `bound` goes into the low bits of the type byte `tag`. A larger one follows its type
/// byte; `tags` has those for lengths of 1, 2 and 4 bytes.
fn write_length(length: usize, [tag, bound]: [u8; 2], tags: [Option<u8>; 3], out: &mut Output<'_>) {
    let [byte, short, long] = tags;
    if length < usize::from(bound) {
        out.push(tag | length as u8);
    } else if let (Some(byte), Ok(length)) = (byte, u8::try_from(length)) {
        out.extend_from_slice(&[byte, length]);
    } else if let (Some(short), Ok(length)) = (short, u16::try_from(length)) {
        out.push(short);
        out.extend_from_slice(&length.to_be_bytes());
    } else if let Some(long) = long {
        out.push(long);
        out.extend_from_slice(&(length as u32).to_be_bytes());
    }
}

fn write_string(text: &[u8], out: &mut Output<'_>) {
    write_length(
        text.len(),
        [0xa0, 32],
        [Some(0xd9), Some(0xda), Some(0xdb)],
        out,
    );
    out.extend_from_slice(text);
}

fn write_number(x: f64, out: &mut Output<'_>) {
    let Some(n) = raw::exact_integer(x) else {
        let narrow = x as f32;
        if f64::from(narrow) == x {
            out.push(0xca);
            out.extend_from_slice(&narrow.to_be_bytes());
        } else {
            out.push(0xcb);
            out.extend_from_slice(&x.to_be_bytes());
        }
        return;
    };
    let bytes = n.to_be_bytes();
    let (tag, length) = match n {
        -32..0x80 => return out.push(n as u8),
        0x80..0x100 => (0xcc, 1),
        0x100..0x1_0000 => (0xcd, 2),
        0x1_0000..0x1_0000_0000 => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -0x80..-32 => (0xd0, 1),
        -0x8000..-0x80 => (0xd1, 2),
        -0x8000_0000..-0x8000 => (0xd2, 4),
        _ => (0xd3, 8),
    };
    out.push(tag);
    out.extend_from_slice(&bytes[8 - length..]);
}
