//! The `cjson` library, compatible with lua-cjson 2.1 in options, output and errors.

mod decode;
mod encode;

use std::ffi::{c_int, c_void};

use mlua_sys as ffi;

use crate::vm::exchange::Exchange;
use crate::vm::raw;
use crate::vm::raw::{Function, State};

const FUNCTIONS: [(&[u8], Function); 10] = [
    (b"encode", encode::encode),
    (b"decode", decode::decode),
    (b"new", new),
    (b"encode_sparse_array", encode_sparse_array),
    (b"encode_max_depth", encode_max_depth),
    (b"decode_max_depth", decode_max_depth),
    (b"encode_number_precision", encode_number_precision),
    (b"encode_keep_buffer", encode_keep_buffer),
    (b"encode_invalid_numbers", encode_invalid_numbers),
    (b"decode_invalid_numbers", decode_invalid_numbers),
];

/// The options of one `cjson` instance.
#[derive(Debug, Clone, Copy)]
struct Settings {
    /// Encode excessively sparse arrays as objects instead of failing.
    sparse_convert: bool,
    /// Maximum ratio of highest index to element count; 0 disables the check.
    sparse_ratio: i32,
    /// Arrays up to this length are never considered too sparse.
    sparse_safe: i32,
    encode_max_depth: i32,
    decode_max_depth: i32,
    /// Significant digits of encoded numbers.
    precision: i32,
    keep_buffer: bool,
    encode_invalid: NonFinite,
    /// Whether the decoder accepts NaN, infinities and hexadecimal numbers.
    decode_invalid: bool,
}

/// How NaN and infinities are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NonFinite {
    Error,
    AsText,
    Null,
}

const DEFAULT: Settings = Settings {
    sparse_convert: false,
    sparse_ratio: 2,
    sparse_safe: 10,
    encode_max_depth: 1000,
    decode_max_depth: 1000,
    precision: 14,
    keep_buffer: true,
    encode_invalid: NonFinite::Error,
    decode_invalid: true,
};

pub(super) unsafe fn install(state: State, globals: c_int, exchange: *mut Exchange) {
    // SAFETY: `raw::set` pops the table that `push_library` pushes.
    unsafe {
        (*exchange).json = push_library(state, exchange).cast();
        raw::set(state, globals, b"cjson");
    }
}

/// Restores the default options of the instance that all scripts share.
pub(crate) fn reset(exchange: &mut Exchange) {
    // SAFETY: `install` set the pointer, and the library lives as long as the VM.
    unsafe { exchange.json.cast::<Settings>().write(DEFAULT) }
}

/// Pushes a new instance with independent options.
unsafe fn push_library(state: State, exchange: *mut Exchange) -> *mut Settings {
    // SAFETY: the settings are plain data in a userdata that each function keeps alive as an upvalue.
    unsafe {
        ffi::lua_createtable(state, 0, 16);
        let library = ffi::lua_gettop(state);
        let settings = ffi::lua_newuserdata(state, size_of::<Settings>()).cast::<Settings>();
        settings.write(DEFAULT);
        for (name, function) in FUNCTIONS {
            ffi::lua_pushlightuserdata(state, exchange.cast());
            ffi::lua_pushvalue(state, library + 1);
            ffi::lua_pushcclosure(state, function, 2);
            raw::set(state, library, name);
        }
        ffi::lua_pop(state, 1);
        ffi::lua_pushlightuserdata(state, std::ptr::null_mut::<c_void>());
        raw::set(state, library, b"null");
        raw::push(state, b"cjson");
        raw::set(state, library, b"_NAME");
        raw::push(state, b"2.1.0");
        raw::set(state, library, b"_VERSION");
        settings
    }
}

/// Returns the options of the running function's instance.
unsafe fn settings<'a>(state: State) -> &'a mut Settings {
    // SAFETY: `push_library` stored the settings as the second upvalue.
    unsafe { &mut *ffi::lua_touserdata(state, ffi::lua_upvalueindex(2)).cast::<Settings>() }
}

unsafe extern "C-unwind" fn new(state: State) -> c_int {
    // SAFETY: the exchange is the first upvalue.
    unsafe {
        let exchange: *mut Exchange = Exchange::of(state);
        push_library(state, exchange);
    }
    1
}

/// Pads the arguments to `count` with `nil`. Raises an error if there are more.
unsafe fn pad_arguments(state: State, count: c_int) {
    // SAFETY: only adjusts the stack top.
    unsafe {
        if ffi::lua_gettop(state) > count {
            raw::bad_argument(state, count + 1, c"found too many arguments");
        }
        ffi::lua_settop(state, count);
    }
}

/// Sets an integer option from argument `index`, if given, and pushes its value.
unsafe fn number_option(state: State, index: c_int, setting: *mut i32, (min, max): (i32, i32)) {
    // SAFETY: the caller passes a valid `setting` pointer.
    unsafe {
        if ffi::lua_type(state, index) > ffi::LUA_TNIL {
            let value = ffi::luaL_checkinteger(state, index);
            match i32::try_from(value) {
                Ok(value) if (min..=max).contains(&value) => *setting = value,
                _ => raw::bad_argument_owned(
                    state,
                    index,
                    format!("expected integer between {min} and {max}"),
                ),
            }
        }
        ffi::lua_pushnumber(state, f64::from(*setting));
    }
}

/// Sets a boolean option from argument `index` (`true`, `false`, `"on"` or `"off"`), if given, and pushes its value.
unsafe fn bool_option(state: State, index: c_int, setting: *mut bool) {
    // SAFETY: the caller passes a valid `setting` pointer.
    unsafe {
        if ffi::lua_type(state, index) > ffi::LUA_TNIL {
            *setting = match (ffi::lua_type(state, index), raw::string(state, index)) {
                (ffi::LUA_TBOOLEAN, _) => ffi::lua_toboolean(state, index) != 0,
                (_, Some(b"on")) => true,
                (_, Some(b"off")) => false,
                _ => raw::bad_argument(state, index, c"invalid option"),
            };
        }
        ffi::lua_pushboolean(state, c_int::from(*setting));
    }
}

unsafe extern "C-unwind" fn encode_sparse_array(state: State) -> c_int {
    // SAFETY: the settings upvalue is valid, and three results are pushed.
    unsafe {
        pad_arguments(state, 3);
        let settings: *mut Settings = settings(state);
        bool_option(state, 1, &raw mut (*settings).sparse_convert);
        number_option(state, 2, &raw mut (*settings).sparse_ratio, (0, i32::MAX));
        number_option(state, 3, &raw mut (*settings).sparse_safe, (0, i32::MAX));
    }
    3
}

unsafe extern "C-unwind" fn encode_max_depth(state: State) -> c_int {
    // SAFETY: the settings upvalue is valid, and one result is pushed.
    unsafe {
        pad_arguments(state, 1);
        number_option(
            state,
            1,
            &raw mut settings(state).encode_max_depth,
            (1, i32::MAX),
        );
    }
    1
}

unsafe extern "C-unwind" fn decode_max_depth(state: State) -> c_int {
    // SAFETY: the settings upvalue is valid, and one result is pushed.
    unsafe {
        pad_arguments(state, 1);
        number_option(
            state,
            1,
            &raw mut settings(state).decode_max_depth,
            (1, i32::MAX),
        );
    }
    1
}

unsafe extern "C-unwind" fn encode_number_precision(state: State) -> c_int {
    // SAFETY: the settings upvalue is valid, and one result is pushed.
    unsafe {
        pad_arguments(state, 1);
        number_option(state, 1, &raw mut settings(state).precision, (1, 14));
    }
    1
}

unsafe extern "C-unwind" fn encode_keep_buffer(state: State) -> c_int {
    // SAFETY: the settings upvalue is valid, and one result is pushed.
    unsafe {
        pad_arguments(state, 1);
        bool_option(state, 1, &raw mut settings(state).keep_buffer);
    }
    1
}

unsafe extern "C-unwind" fn decode_invalid_numbers(state: State) -> c_int {
    // SAFETY: the settings upvalue is valid, and one result is pushed.
    unsafe {
        pad_arguments(state, 1);
        bool_option(state, 1, &raw mut settings(state).decode_invalid);
    }
    1
}

unsafe extern "C-unwind" fn encode_invalid_numbers(state: State) -> c_int {
    // SAFETY: the settings upvalue is valid, and one result is pushed.
    unsafe {
        pad_arguments(state, 1);
        let setting = &raw mut settings(state).encode_invalid;
        if raw::string(state, 1) == Some(b"null") {
            *setting = NonFinite::Null;
        } else {
            let mut is_on = *setting == NonFinite::AsText;
            let was_null = *setting == NonFinite::Null && ffi::lua_type(state, 1) <= ffi::LUA_TNIL;
            bool_option(state, 1, &raw mut is_on);
            if !was_null {
                *setting = if is_on {
                    NonFinite::AsText
                } else {
                    NonFinite::Error
                };
                return 1;
            }
            ffi::lua_pop(state, 1);
        }
        raw::push(state, b"null");
    }
    1
}
