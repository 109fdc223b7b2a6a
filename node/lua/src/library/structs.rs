//! The `struct` library, which packs values in the layout of C structs.

use std::ffi::c_int;

use mlua_sys as ffi;

use crate::vm::exchange::{Exchange, set_function};
use crate::vm::raw;
use crate::vm::raw::State;
use crate::vm::scratch::Output;

/// Maximum integer width in bytes.
const INTEGER_MAX: usize = 32;
/// Default alignment of `!`, in bytes.
const ALIGN_MAX: usize = 8;

pub(super) unsafe fn install(state: State, globals: c_int, exchange: *mut Exchange) {
    // SAFETY: the new table stays on top of the stack until it is stored in `globals`.
    unsafe {
        ffi::lua_createtable(state, 0, 3);
        set_function(state, exchange, b"pack", pack);
        set_function(state, exchange, b"unpack", unpack);
        set_function(state, exchange, b"size", size);
        raw::set(state, globals, b"struct");
    }
}

/// One item of a format string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Field {
    Integer {
        is_signed: bool,
    },
    Pad,
    Float,
    Double,
    /// A fixed-length string. `c0` uses the string's length when packing, and the previous value when unpacking.
    Chars,
    /// A NUL-terminated string.
    Text,
    /// An endianness or alignment option, or a space. Occupies no bytes.
    Setting,
}

/// A format string parser that tracks endianness and alignment.
struct Format<'a> {
    rest: &'a [u8],
    big_endian: bool,
    align: usize,
}

enum FormatError {
    Option(u8),
    Other(String),
}

impl Format<'_> {
    fn new(text: &[u8]) -> Format<'_> {
        let end = text.iter().position(|byte| *byte == 0);
        Format {
            rest: &text[..end.unwrap_or(text.len())],
            big_endian: cfg!(target_endian = "big"),
            align: 1,
        }
    }

    fn number(&mut self, default: usize) -> Result<usize, FormatError> {
        if !self.rest.first().is_some_and(u8::is_ascii_digit) {
            return Ok(default);
        }
        let mut n = 0_i32;
        while let Some((digit @ b'0'..=b'9', rest)) = self.rest.split_first() {
            let more = n
                .checked_mul(10)
                .and_then(|n| n.checked_add(i32::from(digit - b'0')));
            n = more.ok_or_else(|| FormatError::Other("integral size overflow".into()))?;
            self.rest = rest;
        }
        Ok(n as usize)
    }

    /// Returns the next field, its size and the padding that it needs at `position`.
    fn next(&mut self, position: usize) -> Option<Result<(Field, usize, usize), FormatError>> {
        let (option, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(self.field(*option).map(|(field, size)| {
            let unit = size.min(self.align);
            let padding = match field {
                Field::Chars => 0,
                _ if unit == 0 => 0,
                _ => (unit - (position & (unit - 1))) & (unit - 1),
            };
            (field, size, padding)
        }))
    }

    fn field(&mut self, option: u8) -> Result<(Field, usize), FormatError> {
        let is_signed = option.is_ascii_lowercase();
        let integer = |size| Ok((Field::Integer { is_signed }, size));
        match option {
            b'b' | b'B' => integer(1),
            b'h' | b'H' => integer(2),
            b'l' | b'L' => integer(8),
            b'T' => integer(8),
            b'i' | b'I' => match self.number(4)? {
                size @ ..=INTEGER_MAX => integer(size),
                size => Err(FormatError::Other(format!(
                    "integral size {size} is larger than limit of {INTEGER_MAX}"
                ))),
            },
            b'x' => Ok((Field::Pad, 1)),
            b'f' => Ok((Field::Float, 4)),
            b'd' => Ok((Field::Double, 8)),
            b'c' => Ok((Field::Chars, self.number(1)?)),
            b's' => Ok((Field::Text, 0)),
            b' ' => Ok((Field::Setting, 0)),
            b'>' | b'<' => {
                self.big_endian = option == b'>';
                Ok((Field::Setting, 0))
            }
            b'!' => {
                let align = self.number(ALIGN_MAX)?;
                if !align.is_power_of_two() {
                    return Err(FormatError::Other(format!(
                        "alignment {align} is not a power of 2"
                    )));
                }
                self.align = align;
                Ok((Field::Setting, 0))
            }
            other => Err(FormatError::Option(other)),
        }
    }
}

unsafe fn raise_format_error(state: State, error: FormatError) -> ! {
    // SAFETY: the callees drop the message before raising the error.
    unsafe {
        match error {
            FormatError::Option(option) => {
                let option = char::from(option);
                raw::bad_argument_owned(state, 1, format!("invalid format option '{option}'"))
            }
            FormatError::Other(reason) => raw::fail(state, reason),
        }
    }
}

fn write_integer(n: u64, size: usize, big_endian: bool, out: &mut Output<'_>) {
    let byte = |i: usize| if i < 8 { (n >> (8 * i)) as u8 } else { 0 };
    match big_endian {
        true => out.extend((0..size).rev().map(byte)),
        false => out.extend((0..size).map(byte)),
    }
}

fn read_integer(bytes: &[u8], big_endian: bool, is_signed: bool) -> f64 {
    let add = |n: u64, byte: &u8| n << 8 | u64::from(*byte);
    let n = match big_endian {
        true => bytes.iter().fold(0, add),
        false => bytes.iter().rev().fold(0, add),
    };
    if !is_signed {
        return n as f64;
    }
    let unused = 64 - 8 * bytes.len().clamp(1, 8);
    ((n << unused) as i64 >> unused) as f64
}

unsafe extern "C-unwind" fn pack(state: State) -> c_int {
    // SAFETY: the VM owns the buffer, so argument errors may be raised at any point.
    unsafe {
        let mut format = Format::new(raw::check_string(state, 1));
        // Makes errors report a missing argument as nil, for compatibility.
        ffi::lua_pushnil(state);
        let out = &mut Output::new(state);
        let mut argument = 2;
        while let Some(field) = format.next(out.bytes().len()) {
            let (field, size, padding) = match field {
                Ok(field) => field,
                Err(error) => raise_format_error(state, error),
            };
            out.extend(std::iter::repeat_n(0, padding));
            match field {
                Field::Integer { .. } => {
                    let x = ffi::luaL_checknumber(state, argument);
                    let n = if x < 0.0 {
                        raw::to_integer(x) as u64
                    } else {
                        x as u64
                    };
                    write_integer(n, size, format.big_endian, out);
                }
                Field::Float => {
                    let x = ffi::luaL_checknumber(state, argument) as f32;
                    write_integer(u64::from(x.to_bits()), 4, format.big_endian, out);
                }
                Field::Double => {
                    let x = ffi::luaL_checknumber(state, argument);
                    write_integer(x.to_bits(), 8, format.big_endian, out);
                }
                Field::Chars | Field::Text => {
                    let text = raw::check_string(state, argument);
                    let size = if size == 0 { text.len() } else { size };
                    let Some(text) = text.get(..size) else {
                        raw::bad_argument(state, argument + 1, c"string too short");
                    };
                    out.extend_from_slice(text);
                    if field == Field::Text {
                        out.push(0);
                    }
                }
                Field::Pad => out.push(0),
                Field::Setting => {}
            }
            argument += c_int::from(!matches!(field, Field::Pad | Field::Setting));
        }
        out.push_string();
    }
    1
}

unsafe extern "C-unwind" fn unpack(state: State) -> c_int {
    // SAFETY: format and data stay on the stack, and nothing must be dropped.
    unsafe {
        let mut format = Format::new(raw::check_string(state, 1));
        let data = raw::check_string(state, 2);
        let offset = ffi::luaL_optinteger(state, 3, 1);
        if offset < 1 {
            raw::bad_argument(state, 3, c"offset must be 1 or greater");
        }
        let (mut position, mut count) = (offset as usize - 1, 0);
        while let Some(field) = format.next(position) {
            let (field, mut size, padding) = match field {
                Ok(field) => field,
                Err(error) => raise_format_error(state, error),
            };
            position = position.saturating_add(padding);
            ffi::luaL_checkstack_(state, 2, c"too many results".as_ptr());
            if field == Field::Chars && size == 0 {
                if count == 0 || ffi::lua_isnumber(state, -1) == 0 {
                    ffi::luaL_error(state, c"format 'c0' needs a previous size".as_ptr());
                }
                size = ffi::lua_tonumber(state, -1) as usize;
                ffi::lua_pop(state, 1);
                count -= 1;
            }
            let bytes = data.get(position..).and_then(|rest| rest.get(..size));
            let Some(bytes) = bytes else {
                raw::bad_argument(state, 2, c"data string too short");
            };
            match field {
                Field::Integer { is_signed } => {
                    ffi::lua_pushnumber(state, read_integer(bytes, format.big_endian, is_signed));
                }
                Field::Float => {
                    let bits = read_integer(bytes, format.big_endian, false) as u32;
                    ffi::lua_pushnumber(state, f64::from(f32::from_bits(bits)));
                }
                Field::Double => {
                    let mut bits: [u8; 8] = bytes.try_into().unwrap_or_default();
                    if format.big_endian {
                        bits.reverse();
                    }
                    ffi::lua_pushnumber(state, f64::from_le_bytes(bits));
                }
                Field::Chars => raw::push(state, bytes),
                Field::Text => {
                    let rest = &data[position..];
                    let Some(length) = rest.iter().position(|byte| *byte == 0) else {
                        ffi::luaL_error(state, c"unfinished string in data".as_ptr());
                        return 0;
                    };
                    raw::push(state, &rest[..length]);
                    size = length + 1;
                }
                Field::Pad | Field::Setting => count -= 1,
            }
            (position, count) = (position + size, count + 1);
        }
        ffi::lua_pushnumber(state, (position + 1) as f64);
        count + 1
    }
}

unsafe extern "C-unwind" fn size(state: State) -> c_int {
    // SAFETY: the format stays on the stack.
    unsafe {
        let mut format = Format::new(raw::check_string(state, 1));
        let mut position = 0_usize;
        while let Some(field) = format.next(position) {
            match field {
                Ok((Field::Text, ..)) => {
                    raw::bad_argument(state, 1, c"option 's' has no fixed size")
                }
                Ok((Field::Chars, 0, _)) => {
                    raw::bad_argument(state, 1, c"option 'c0' has no fixed size")
                }
                Ok((_, size, padding)) => position = position.saturating_add(size + padding),
                Err(error) => raise_format_error(state, error),
            }
        }
        ffi::lua_pushnumber(state, position as f64);
    }
    1
}
