//! The whole-node simulator: real nodes and tools on a simulated operating system. `tests/README.md` explains its use.

// Rust's own entry point would make every thread examine its real stack.
#![no_main]

#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
#[path = "."]
mod supported {
    pub(crate) mod cli;
    pub(crate) mod os;
    pub(crate) mod programs;
    pub(crate) mod trials;
}
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
use supported::{cli, os, programs, trials};

#[cfg(not(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu")))]
mod cli {
    pub(crate) fn run() -> i32 {
        eprintln!("the simulator needs x86-64 Linux with glibc");
        2
    }
}

#[expect(unsafe_code, reason = "the C runtime calls it")]
#[unsafe(no_mangle)]
extern "C" fn main() -> i32 {
    cli::run()
}
