//! Lua 5.1 for scripts and functions: the sandbox, Redis's libraries and conversion between RESP and Lua values.
//!
//! ```text
//!   runtime.rs     runs one script at a time in a coroutine, which yields when it needs the server
//!      ├── sandbox.rs    read-only globals
//!      ├── api.rs        redis.call and related functions
//!      ├── functions.rs  redis.register_function
//!      ├── library/      cjson, cmsgpack, struct, bit, math.random and restricted standard functions
//!      └── vm/           C API wrappers, shared state, value conversion
//! ```
//!
//! Lua itself is compiled from `vendor/`, whose README lists the patches.
//!
//! Architecture invariant: this crate knows nothing of commands or keys. Every request from a script is a [`Step`], so
//! Lua borrows no server state, and the caller may keep a script suspended indefinitely.
#![expect(
    unsafe_code,
    reason = "the raw Lua C API gives errors the script's position and adds no call overhead"
)]

mod api;
mod functions;
mod library;
mod runtime;
mod sandbox;
mod vm;

pub use functions::{FLAGS, is_valid_name};
pub use runtime::{Invocation, LoadError, LuaVm};
pub use vm::exchange::{Chunk, Dialect, LogLevel, RegisteredFunction, Request, ServerInfo, Step};
