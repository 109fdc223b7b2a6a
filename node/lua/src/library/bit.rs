//! The `bit` library: 32-bit bitwise operations.

use std::ffi::c_int;

use mlua_sys as ffi;

use super::set_library;
use crate::vm::raw;
use crate::vm::raw::{Function, State};

const FUNCTIONS: [(&[u8], Function); 12] = [
    (b"tobit", tobit),
    (b"tohex", tohex),
    (b"bnot", bnot),
    (b"band", band),
    (b"bor", bor),
    (b"bxor", bxor),
    (b"lshift", lshift),
    (b"rshift", rshift),
    (b"arshift", arshift),
    (b"rol", rol),
    (b"ror", ror),
    (b"bswap", bswap),
];

pub(super) unsafe fn install(state: State, globals: c_int) {
    // SAFETY: guaranteed by the caller.
    unsafe { set_library(state, globals, b"bit", &FUNCTIONS) }
}

/// Returns argument `index`, rounded to the nearest integer, modulo 2^32.
unsafe fn argument(state: State, index: c_int) -> u32 {
    /// 2^52 + 2^51. Adding it to a double leaves the integer part in the low mantissa bits.
    const SHIFT: f64 = 6_755_399_441_055_744.0;
    // SAFETY: nothing needs dropping if the argument check raises an error.
    let x = unsafe { ffi::luaL_checknumber(state, index) };
    (x + SHIFT).to_bits() as u32
}

unsafe fn push_result(state: State, n: u32) -> c_int {
    // SAFETY: one value is pushed.
    unsafe { ffi::lua_pushnumber(state, f64::from(n as i32)) };
    1
}

unsafe extern "C-unwind" fn tobit(state: State) -> c_int {
    // SAFETY: see `argument`.
    unsafe { push_result(state, argument(state, 1)) }
}

unsafe extern "C-unwind" fn bnot(state: State) -> c_int {
    // SAFETY: see `argument`.
    unsafe { push_result(state, !argument(state, 1)) }
}

unsafe extern "C-unwind" fn bswap(state: State) -> c_int {
    // SAFETY: see `argument`.
    unsafe { push_result(state, argument(state, 1).swap_bytes()) }
}

unsafe fn fold(state: State, apply: fn(u32, u32) -> u32) -> c_int {
    // SAFETY: see `argument`.
    unsafe {
        let mut n = argument(state, 1);
        for index in 2..=ffi::lua_gettop(state) {
            n = apply(n, argument(state, index));
        }
        push_result(state, n)
    }
}

unsafe extern "C-unwind" fn band(state: State) -> c_int {
    // SAFETY: see `argument`.
    unsafe { fold(state, |a, b| a & b) }
}

unsafe extern "C-unwind" fn bor(state: State) -> c_int {
    // SAFETY: see `argument`.
    unsafe { fold(state, |a, b| a | b) }
}

unsafe extern "C-unwind" fn bxor(state: State) -> c_int {
    // SAFETY: see `argument`.
    unsafe { fold(state, |a, b| a ^ b) }
}

unsafe fn shift(state: State, apply: fn(u32, u32) -> u32) -> c_int {
    // SAFETY: see `argument`.
    unsafe {
        let (n, by) = (argument(state, 1), argument(state, 2) & 31);
        push_result(state, apply(n, by))
    }
}

unsafe extern "C-unwind" fn lshift(state: State) -> c_int {
    // SAFETY: see `argument`.
    unsafe { shift(state, |n, by| n << by) }
}

unsafe extern "C-unwind" fn rshift(state: State) -> c_int {
    // SAFETY: see `argument`.
    unsafe { shift(state, |n, by| n >> by) }
}

unsafe extern "C-unwind" fn arshift(state: State) -> c_int {
    // SAFETY: see `argument`.
    unsafe { shift(state, |n, by| ((n as i32) >> by) as u32) }
}

unsafe extern "C-unwind" fn rol(state: State) -> c_int {
    // SAFETY: see `argument`.
    unsafe { shift(state, u32::rotate_left) }
}

unsafe extern "C-unwind" fn ror(state: State) -> c_int {
    // SAFETY: see `argument`.
    unsafe { shift(state, u32::rotate_right) }
}

/// `tohex(n, digits)`: a negative digit count selects uppercase.
unsafe extern "C-unwind" fn tohex(state: State) -> c_int {
    // SAFETY: the digits are in a stack array, so nothing needs dropping.
    unsafe {
        let mut n = argument(state, 1);
        let count = match ffi::lua_type(state, 2) <= ffi::LUA_TNIL {
            true => 8,
            false => argument(state, 2) as i32,
        };
        let digits = if count < 0 {
            b"0123456789ABCDEF"
        } else {
            b"0123456789abcdef"
        };
        let mut text = [0; 8];
        let count = (count.unsigned_abs() as usize).min(text.len());
        for digit in text[..count].iter_mut().rev() {
            *digit = digits[(n & 15) as usize];
            n >>= 4;
        }
        raw::push(state, &text[..count]);
        1
    }
}
