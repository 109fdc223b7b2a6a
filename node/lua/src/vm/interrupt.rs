//! Suspends long-running scripts and aborts killed ones.

use std::time::Instant;

use mlua_sys as ffi;

use super::errors;
use super::exchange::{Dialect, Exchange, Step};
use super::raw::State;

/// The Lua debug hook, called periodically while a script runs.
pub(crate) unsafe extern "C-unwind" fn watch(state: State, _: *mut ffi::lua_Debug) {
    // SAFETY: no reference to the exchange is held while the script is suspended.
    unsafe {
        let exchange: *mut Exchange = Exchange::of_machine(state);
        if must_end(exchange) {
            end(state, exchange);
        }
    }
}

/// Yields if the deadline has passed, then returns whether the script must abort. Slow library functions call this
/// periodically.
///
/// # Safety
/// As for [`Exchange::suspend`].
pub(crate) unsafe fn must_end(exchange: *mut Exchange) -> bool {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let until = (*exchange).until;
        let is_late = until.is_some_and(|until| Instant::now() >= until);
        if is_late && (*exchange).declared.is_some() {
            return true;
        }
        if is_late && !(*exchange).is_killed {
            Exchange::stop(exchange, Step::Pause);
        }
        (*exchange).is_killed
    }
}

/// Raises the error for a killed script or a library load timeout.
///
/// # Safety
/// As for [`errors::raise`].
pub(crate) unsafe fn end(state: State, exchange: *mut Exchange) -> ! {
    // SAFETY: guaranteed by the caller.
    unsafe {
        if !(*exchange).is_killed {
            errors::raise(state, "FUNCTION LOAD timeout");
        }
        // Run the hook on every line from now on, so that the script cannot catch the error and continue.
        ffi::lua_sethook(state, Some(watch), ffi::LUA_MASKLINE, 0);
        errors::raise(state, killed((*exchange).dialect))
    }
}

/// Returns the error message for a killed script.
pub(crate) fn killed(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::Scripts => "Script killed by user with SCRIPT KILL...",
        Dialect::Functions => "Script killed by user with FUNCTION KILL...",
    }
}
