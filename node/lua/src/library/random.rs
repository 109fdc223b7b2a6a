//! `math.random`, which yields the same sequence for a seed on every platform.

use std::ffi::c_int;

use mlua_sys as ffi;

use crate::vm::exchange::{Exchange, rng_state_for_seed, set_function};
use crate::vm::raw;
use crate::vm::raw::State;

/// The generator's largest output.
const MAX: u64 = i32::MAX as u64;

pub(super) unsafe fn install(state: State, globals: c_int, exchange: *mut Exchange) {
    // SAFETY: `math` is loaded, and the exchange outlives the VM.
    unsafe {
        raw::get(state, globals, b"math");
        set_function(state, exchange, b"random", random);
        set_function(state, exchange, b"randomseed", randomseed);
        ffi::lua_pop(state, 1);
    }
}

/// The linear congruential generator of `lrand48`, as in Redis.
fn next_random(rng: &mut u64) -> u64 {
    *rng = rng.wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB) & 0xFFFF_FFFF_FFFF;
    *rng >> 17
}

unsafe extern "C-unwind" fn randomseed(state: State) -> c_int {
    // SAFETY: nothing needs dropping if the argument check raises an error.
    unsafe {
        let seed = ffi::luaL_checknumber(state, 1);
        Exchange::of(state).rng = rng_state_for_seed(raw::to_integer(seed));
    }
    0
}

unsafe extern "C-unwind" fn random(state: State) -> c_int {
    // SAFETY: raises errors before anything is pushed.
    unsafe {
        let x = (next_random(&mut Exchange::of(state).rng) % MAX) as f64 / MAX as f64;
        let result = match ffi::lua_gettop(state) {
            0 => x,
            1 => {
                let max = ffi::luaL_checkinteger(state, 1);
                if max < 1 {
                    raw::bad_argument(state, 1, c"interval is empty");
                }
                (x * max as f64).floor() + 1.0
            }
            2 => {
                let (min, max) = (
                    ffi::luaL_checkinteger(state, 1),
                    ffi::luaL_checkinteger(state, 2),
                );
                if min > max {
                    raw::bad_argument(state, 2, c"interval is empty");
                }
                (x * (max as f64 - min as f64 + 1.0)).floor() + min as f64
            }
            _ => {
                ffi::luaL_error(state, c"wrong number of arguments".as_ptr());
                0.0
            }
        };
        ffi::lua_pushnumber(state, result);
    }
    1
}
