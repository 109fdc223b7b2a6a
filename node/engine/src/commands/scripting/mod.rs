//! Commands for Lua scripts and functions.
//!
//! A handler only resolves the code to run and stores it in `call.compound`. The command thread then runs it, as it
//! does the commands queued for EXEC.

pub mod eval;
pub mod function;
pub mod script;
