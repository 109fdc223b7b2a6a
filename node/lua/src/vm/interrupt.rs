//! Suspends long-running scripts and aborts killed ones.

use std::time::Instant;

use mlua_sys as ffi;

use super::errors;
use super::exchange::{Dialect, Exchange, Step};
use super::raw::State;

/// The Lua debug hook, called periodically while a script runs.
pub(crate) unsafe extern "C-unwind" fn hook(state: State, _: *mut ffi::lua_Debug) {
    // SAFETY: no reference to the exchange is held while the script is suspended.
    unsafe {
        let exchange: *mut Exchange = Exchange::from_registry(state);
        if should_abort(exchange) {
            abort(state, exchange);
        }
    }
}

/// Yields if the deadline has passed, then returns whether the script must abort. Slow library functions call this
/// periodically.
///
/// # Safety
/// As for [`Exchange::suspend`].
pub(crate) unsafe fn should_abort(exchange: *mut Exchange) -> bool {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let deadline = (*exchange).deadline;
        let expired = deadline.is_some_and(|deadline| Instant::now() >= deadline);
        // `registered` is set only during FUNCTION LOAD, which times out instead of yielding.
        if expired && (*exchange).registered.is_some() {
            return true;
        }
        if expired && !(*exchange).is_killed {
            Exchange::suspend(exchange, Step::Pause);
        }
        (*exchange).is_killed
    }
}

/// Raises the error for a killed script or a library load timeout.
///
/// # Safety
/// As for [`errors::raise`].
pub(crate) unsafe fn abort(state: State, exchange: *mut Exchange) -> ! {
    // SAFETY: guaranteed by the caller.
    unsafe {
        if !(*exchange).is_killed {
            errors::raise(state, "FUNCTION LOAD timeout");
        }
        // Run the hook on every line from now on, so that the script cannot catch the error and continue.
        ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKLINE, 0);
        errors::raise(state, killed_message((*exchange).dialect))
    }
}

/// Returns the error message for a killed script.
pub(crate) fn killed_message(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::Scripts => "Script killed by user with SCRIPT KILL...",
        Dialect::Functions => "Script killed by user with FUNCTION KILL...",
    }
}
