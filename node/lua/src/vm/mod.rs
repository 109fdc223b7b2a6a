//! Low-level support for the functions that Lua calls.
//!
//! ```text
//!   raw.rs     C API wrappers              exchange.rs   state shared by server and script
//!   errors.rs  script errors               interrupt.rs  yielding and killing
//!   to_lua.rs  RESP to Lua values          from_lua.rs   Lua values to RESP
//!   heap.rs    allocator and memory limit  scratch.rs    output buffer for libraries, within that limit
//! ```

pub(crate) mod errors;
pub(crate) mod exchange;
pub(crate) mod from_lua;
pub(crate) mod heap;
pub(crate) mod interrupt;
pub(crate) mod raw;
pub(crate) mod scratch;
pub(crate) mod to_lua;
