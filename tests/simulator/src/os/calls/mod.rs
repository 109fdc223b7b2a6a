//! The replaced functions of the C library. The linker prefers the program's definitions to those of glibc.
//!
//! Each has the contract of the original, which is what makes its pointers valid. Variadic ones are declared with their
//! longest list of arguments, which on x86-64 is passed in the same registers.

#![expect(unused_unsafe, reason = "only some bodies use pointers")]

use std::ffi::{c_int, c_void};

use super::Outcome;

/// Defines functions whose bodies return an [`Outcome`]. Outside the simulation they call the originals.
macro_rules! replace {
    ($(fn $name:ident($($arg:ident: $kind:ty),* $(,)?) -> $result:ty $body:block)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($arg: $kind),*) -> $result {
            unsafe fn simulate($($arg: $kind),*) -> crate::os::Outcome<$result> {
                // SAFETY: the caller follows the contract of the original.
                unsafe { $body }
            }
            // SAFETY: the same, and the original has this signature.
            unsafe {
                if crate::os::IS_INSIDE.load(std::sync::atomic::Ordering::Relaxed) {
                    return super::to_c(simulate($($arg),*));
                }
                let original = libc::dlsym(libc::RTLD_NEXT, concat!(stringify!($name), "\0").as_ptr().cast());
                std::mem::transmute::<super::Address, unsafe extern "C" fn($($kind),*) -> $result>(original)($($arg),*)
            }
        }
    )*};
}

mod files;
mod io;
mod paths;
mod sockets;
mod threads;

type Address = *mut c_void;

/// A return type of C, and the value that means an error.
trait Returned {
    const FAILURE: Self;
}

impl Returned for c_int {
    const FAILURE: Self = -1;
}

impl Returned for i64 {
    const FAILURE: Self = -1;
}

impl Returned for isize {
    const FAILURE: Self = -1;
}

impl Returned for usize {
    const FAILURE: Self = usize::MAX;
}

impl<T> Returned for *mut T {
    const FAILURE: Self = std::ptr::null_mut();
}

fn to_c<T: Returned>(outcome: Outcome<T>) -> T {
    outcome.unwrap_or_else(|errno| {
        // SAFETY: every thread has this variable.
        unsafe { *libc::__errno_location() = errno };
        T::FAILURE
    })
}
